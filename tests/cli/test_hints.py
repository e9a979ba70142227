"""Every hint in an error or warning names only options that the running command has."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import click
import numpy as np
import pytest
from click.testing import CliRunner

import video_features
from support.viewer_run import write_features
from video_features._utils.hints import CommandOptions
from video_features.cli.error_handling import get_command_options
from video_features.cli.extract import extract
from video_features.cli.main import cli
from video_features.models import registry

SOURCE = Path(video_features.__file__).parent
# The commands that show the messages of a module, by the start of its path. The first match counts. All other modules
# are shared: any command may show their messages.
OWNERS = {
    "api.py": "extract",
    "analysis/classification/": "classify",
    "analysis/duplicates/comparability": None,
    "analysis/duplicates/": "duplicates",
    "analysis/metrics/": "compare",
    "analysis/search/text_embeddings": None,
    "analysis/search/": "search",
    "analysis/table/": "table",
    "cli/cut": "cut",
    "cli/embed_text": "embed-text",
    "cli/export": "convert push",
    "cli/main": "view",
    "cli/config": "extract config",
    **{f"cli/{name}": name for name in cli.commands if name != "config"},
    "cli/": "extract",
    "outputs/export/segment_exports": "convert",
    "cutting/": "cut",
    "runner/engines/": "extract",
    "runner/job": "extract",
    "settings/recipes/": "extract",
    "settings/run_settings": "extract",
    "viewer/": "view",
}
OPTION = re.compile(r"(?<![\w-])--[a-z][a-z0-9-]*")
COMMAND_LINE = re.compile(r"`[^`]*`|\b(video-features|pip install|nvidia-smi) [^;\n]*")
ADVICE = re.compile(
    r"\b(?:set|give|use|remove|add|pass|raise|lower|omit) (?:an? |another )?([a-z]+_[a-z_]+|[a-z]+(?==))"
)
HELP_CALLS = ("option", "Option", "argument", "command", "setting", "field", "_file_option", "_choice_option")


@cache
def list_options(name: str) -> frozenset[str]:
    """Return the options of a command; for `extract`, those of all features."""
    command = cli.commands[name]
    commands = [command, *getattr(command, "commands", {}).values()]
    if command is extract:
        context = click.Context(extract)
        commands += filter(None, (extract.resolve_command(context, [feature])[1] for feature in registry.names()))
    params = (param for one in commands for param in one.params)
    # `--no-isolate` exists only if isolation is the default, which the tests turn off.
    always = {"--help", "--no-isolate"} if command is extract else {"--help"}
    return frozenset({*always, *(option for param in params for option in (*param.opts, *param.secondary_opts))})


def iter_texts(node: ast.AST) -> Iterator[ast.expr]:
    """Yield the strings and f-strings, except for docstrings and help texts."""
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
        return
    if isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2] in HELP_CALLS:
        return
    if isinstance(node, ast.JoinedStr) or (isinstance(node, ast.Constant) and isinstance(node.value, str)):
        yield node
    for child in ast.iter_child_nodes(node):
        if not (isinstance(node, ast.JoinedStr) and isinstance(child, ast.Constant)):
            yield from iter_texts(child)


def render(node: ast.expr, variables: dict[str, ast.expr]) -> str:
    """Return a string's text, with that of the variables in it, and X for other values."""
    if isinstance(node, ast.Constant):
        return str(node.value)
    if isinstance(node, ast.JoinedStr):
        return "".join(render(part, variables) for part in node.values)
    if isinstance(node, ast.FormattedValue):
        return render(node.value, variables)
    if isinstance(node, ast.IfExp):
        return max(render(node.body, variables), render(node.orelse, variables), key=len)
    if isinstance(node, ast.Name) and node.id in variables:
        return render(variables[node.id], {})
    return "X"


@cache
def list_messages() -> list[tuple[str, str]]:
    """Return (place, text) for each sentence in the source. One that is only a part of a message gets a cause."""
    messages = []
    for path in sorted(SOURCE.rglob("*.py")):
        tree = ast.parse(path.read_text(encoding="utf-8"))
        variables, whole = {}, set()
        for node in ast.walk(tree):
            if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name):
                variables[node.targets[0].id] = node.value
            elif isinstance(node, ast.Call) and re.search(r"Error$|^log\.|warn|warnings\.", ast.unparse(node.func)):
                whole.update(node.args[:1])
        for text in iter_texts(tree):
            if " " in (message := render(text, variables)):
                place = f"{path.relative_to(SOURCE).as_posix()}:{text.lineno}"
                messages.append((place, message if text in whole else f"cause; {message.removeprefix('; ')}"))
    return messages


def get_owners(place: str) -> list[str]:
    return (next((names for start, names in OWNERS.items() if place.startswith(start)), None) or "").split()


def find_unknown_options(message: str, options: frozenset[str]) -> set[str]:
    return set(OPTION.findall(COMMAND_LINE.sub("", message))) - options


@pytest.mark.slow
def test_the_hints_of_a_command_name_its_own_options() -> None:
    wrong = []
    for place, message in list_messages():
        # In shared code, the option must at least exist.
        options = frozenset().union(*map(list_options, get_owners(place) or cli.commands))
        if unknown := find_unknown_options(message, options):
            wrong.append(f"{place}: {unknown} in {message}")
    assert not wrong, "\n".join(wrong)


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(cli.commands.keys() - {"extract"}))
def test_shared_hints_are_fitted_to_each_command(name: str) -> None:
    command = get_command_options(cli.commands[name])
    assert command is not None
    wrong = []
    for place, message in list_messages():
        shown = command.remove_foreign_hints(message)
        if get_owners(place) == [name] and shown != message:
            wrong.append(f"{place}: loses a hint in {message}")
        elif not get_owners(place):
            advised = " ".join(f"{setting}=" for setting in ADVICE.findall(COMMAND_LINE.sub("", shown)))
            if find_unknown_options(shown, list_options(name)) or command.find_foreign(advised):
                wrong.append(f"{place}: put the hint after a semicolon in {shown}")
    assert not wrong, "\n".join(wrong)


@pytest.mark.slow
def test_quoted_commands_have_their_options() -> None:
    wrong = []
    for place, message in list_messages():
        for quoted in COMMAND_LINE.finditer(message):
            name = quoted[0].strip("`").removeprefix("video-features ").partition(" ")[0]
            if name in cli.commands and set(OPTION.findall(quoted[0])) - list_options(name):
                wrong.append(f"{place}: {quoted[0]}")
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        ("dark; bit_depth=10 (--bit-depth 10) scales it; see the manual", "dark; see the manual"),
        ("two tracks; audio_stream selects another", "two tracks"),
        ("no rate: set bit_depth, such as 10", "no rate"),
        ("they differ (bit_depth=8 (a); channels=left)", None),
        ("no such column; there are path, bit_depth and id", None),
        ("silent; use channels=left", "silent"),
        ("taken; choose another folder, or set overwrite (--overwrite)", "taken; choose another folder"),
        ("needs a model (--model), such as a", "needs a model, such as a"),
        ("missing; give --video-root DIR", None),
        ("old; run `video-features extract --overwrite`", None),
        ("a --b; bit_depth.mp4: no such file; see x/--c or 'a --d'", None),
    ],
)
def test_only_foreign_hints_are_removed(message: str, expected: str | None) -> None:
    command = CommandOptions(frozenset({"--video-root"}), frozenset({"audio_stream", "bit_depth", "channels"}))
    assert command.remove_foreign_hints(message) == (expected or message)


@pytest.mark.parametrize("options", [[], ["--log-json"]])
def test_cut_reports_a_failure_without_the_options_of_extract(tmp_path: Path, options: list[str]) -> None:
    (tmp_path / "empty").mkdir()
    (tmp_path / "parts.csv").write_text(f"path,start_seconds,end_seconds\n{tmp_path / 'empty'},0,1\n")
    done = CliRunner().invoke(cli, ["cut", str(tmp_path / "parts.csv"), "--into", str(tmp_path / "clips"), *options])
    assert "no images" in done.output and not OPTION.findall(done.output)


def test_convert_reports_a_conflict_without_the_options_of_extract(tmp_path: Path) -> None:
    for name in ("one", "two"):
        write_features(tmp_path / name, tmp_path / name / "a.mp4", "clip", np.eye(2, dtype=np.float32), "ViT-B_32")
        done = CliRunner().invoke(cli, ["convert", str(tmp_path / name), "--to", "npy", "-o", str(tmp_path / "out")])
    assert "another video" in done.output and set(OPTION.findall(done.output)) == {"--overwrite"}
