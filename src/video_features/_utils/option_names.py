"""Maps settings to their command-line options and to their short aliases, such as `fps` for `extraction_fps`."""

from collections.abc import Iterable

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


def find_spellings(written: Iterable[str]) -> dict[str, str]:
    """Return {setting: the name under which the user gave it}, for the settings that have several names.

    `written` has the user's keywords, config keys or options, such as `fps`, `clip.model_name` or `--from-list`.
    """
    # `clip.model_name` becomes `model_name`, and `--from-list` becomes `from_list`.
    names = {word.rpartition(".")[2].lstrip("-").replace("-", "_") for word in written}
    spellings = {}
    for setting, alias in ALL_ALIASES.items():
        if setting in names:
            spellings[setting] = setting
        elif alias in names:
            spellings[setting] = alias
    return spellings
