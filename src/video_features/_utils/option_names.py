"""Maps settings to their command-line options and to their short aliases, such as `fps` for `extraction_fps`."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from ..messages import ALIASES

# RAFT selects its model with `finetuned_on`, so `model` is an alias of that setting too.
ALL_ALIASES = {**ALIASES, "finetuned_on": ALIASES["model_name"]}
HELP_FLAGS = ("-h", "--help")
BOOLEANS = {"true": True, "yes": True, "on": True, "1": True, "false": False, "no": False, "off": False, "0": False}


def to_option(name: str) -> str:
    """Return `--batch-size` for `batch_size`."""
    return f"--{name.replace('_', '-')}"


def preferred_option(setting: str) -> str:
    """Return the option that messages suggest for a setting, such as `--fps` for `extraction_fps`."""
    return to_option(ALIASES.get(setting, setting))


def find_spellings(written: Iterable[str], former_names: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return {setting: the name under which the user gave it}, for the settings that have several names.

    Args:
        written: The user's keywords, config keys or options, such as `fps`, `clip.model_name` or `--save-to`.
        former_names: {former name: current name}, for the renamed arguments of one function or command.
    """
    # `clip.model_name` becomes `model_name`, and `--save-to` becomes `save_to`.
    names = {word.rpartition(".")[2].lstrip("-").replace("-", "_") for word in written}
    spellings = {}
    for setting, alias in ALL_ALIASES.items():
        if setting in names:
            spellings[setting] = setting
        elif alias in names:
            spellings[setting] = alias
    for former, current in (former_names or {}).items():
        if former in names:
            spellings[current] = former
            # If the current name is itself an alias, the setting behind it gets the same spelling.
            spellings |= {setting: former for setting, alias in ALIASES.items() if alias == current}
    return spellings
