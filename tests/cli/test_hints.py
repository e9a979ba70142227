"""Messages name only options that the running command has, and leave users' text whole."""

import ast
import csv
import json
import re
import string
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import click
import numpy as np
import pytest
from click.testing import CliRunner
from PIL import Image

import video_features
from support.media.media_files import gray_frames, write_video
from support.outputs.viewer_run import write_features
from support.running import run_cli
from video_features._utils.hints import EXTRACT, render
from video_features._utils.logs import get_record_message
from video_features._utils.option_names import preferred_option, to_option
from video_features.cli.main import cli
from video_features.cli.runs.extract import extract
from video_features.models import registry

SOURCE = Path(video_features.__file__).parent
COMMAND_FOLDERS = ("cli", "cli/analysis", "cli/resources", "cli/runs")
# The commands that show the messages of a module of `cli`, by the start of its path. The first match counts.
OWNERS = {
    "__main__.py": "doctor",
    "cli/analysis/embed_text": "embed-text",
    "cli/runs/export": "convert push",
    "cli/main": "view",
    "cli/doctor/published_check": "extract",  # its table compares the modes of `extract`
    "cli/runs/config": "extract config",
    **{f"{folder}/{name}": name for folder in COMMAND_FOLDERS for name in cli.commands if name != "config"},
    "cli/": "extract",
}
OPTION = re.compile(r"(?<![\w-])(?:--[a-z][a-z0-9-]*|-[or]\b)")
COMMAND_LINE = re.compile(r"`[^`]*`|\b(video-features|pip install|nvidia-smi) [^;\n]*")
COMMAND_FRAGMENTS = (" --model X", "view --output")  # quoted as part of a command by the code that uses them
HELP_CALLS = ("option", "Option", "argument", "command", "_file_option", "_choice_option")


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
    """Yield the strings and f-strings, except for docstrings and the help texts of click."""
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
        return
    if isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2] in HELP_CALLS:
        return
    if isinstance(node, ast.JoinedStr) or (isinstance(node, ast.Constant) and isinstance(node.value, str)):
        yield node
    for child in ast.iter_child_nodes(node):
        if not (isinstance(node, ast.JoinedStr) and isinstance(child, ast.Constant)):
            yield from iter_texts(child)


def get_text(node: ast.expr) -> str:
    """Return a string's text, with X for the values in it."""
    if isinstance(node, ast.JoinedStr):
        return "".join(map(get_text, node.values))
    return str(node.value) if isinstance(node, ast.Constant) else "X"


@cache
def parse_source() -> dict[str, ast.Module]:
    return {path.relative_to(SOURCE).as_posix(): ast.parse(path.read_bytes()) for path in sorted(SOURCE.rglob("*.py"))}


def list_messages() -> list[tuple[str, str]]:
    """Return (place, text) for each sentence in the source."""
    texts = [
        (f"{name}:{node.lineno}", get_text(node)) for name, tree in parse_source().items() for node in iter_texts(tree)
    ]
    return [(place, text) for place, text in texts if " " in text]


def iter_template_calls() -> Iterator[tuple[str, ast.Call]]:
    for name, tree in parse_source().items():
        for node in ast.walk(tree):
            if name != "messages.py" and isinstance(node, ast.Call) and ast.unparse(node.func) in ("Hint", "Message"):
                yield f"{name}:{node.lineno}", node


def test_only_a_command_spells_options_by_hand_and_only_its_own() -> None:
    wrong = []
    for place, message in list_messages():
        owners = next((names.split() for start, names in OWNERS.items() if place.startswith(start)), [])
        own_options = frozenset().union(*map(list_options, owners))
        if message not in COMMAND_FRAGMENTS and set(OPTION.findall(COMMAND_LINE.sub("", message))) - own_options:
            wrong.append(f"{place}: {message}")
    assert not wrong, "\n".join(wrong)


def test_templates_are_literals_whose_fields_match_their_arguments() -> None:
    options = frozenset().union(*map(list_options, cli.commands))
    for place, call in iter_template_calls():
        template, *values = call.args
        assert isinstance(template, ast.Constant), place
        fields = [name for _, name, _, _ in string.Formatter().parse(str(template.value))]
        if not any(isinstance(value, ast.Starred) for value in values):
            assert fields.count("") == len(values), place
        assert {keyword.arg for keyword in call.keywords} <= {*fields, "hints"}, place
        for name in set(filter(None, fields)) - {"sample_rate", "transform"}:  # keywords of `load(module)`
            assert options & {preferred_option(name), to_option(f"no_{name}")}, f"{place}: {name}"


def test_quoted_commands_have_their_options() -> None:
    wrong = []
    for place, message in list_messages():
        for quoted in COMMAND_LINE.finditer(message):
            name = quoted[0].strip("`").removeprefix("video-features ").partition(" ")[0]
            if name in cli.commands and set(OPTION.findall(quoted[0])) - list_options(name):
                wrong.append(f"{place}: {quoted[0]}")
    assert not wrong, "\n".join(wrong)


@pytest.fixture
def workspace(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, installed_families: None) -> None:
    monkeypatch.chdir(tmp_path)
    video = write_video(tmp_path / "a.mp4", gray_frames(5))
    write_features(tmp_path / "run", video, "clip", np.eye(2, dtype=np.float32), "ViT-B_32")


def run_with_name(line: str, name: str = "") -> str:
    """Run a command with `name` in place of each `@`, and return what it prints."""
    return run_cli(*[word.replace("@", name) for word in line.split()]).output


def write_inputs(name: str) -> None:
    Path(f"{name}.mp4").write_bytes(b"not a video" * 100)
    tables = {"paths.csv": [f"{name}.mp4", 0, 1, "x"], "cells.csv": ["a.mp4", name, 1, "x"]}
    for file, row in tables.items():
        with Path(file).open("w", newline="", encoding="utf-8") as opened:
            csv.writer(opened).writerows([["path", "start_seconds", "end_seconds", "label"], row])


AWKWARD_NAME = "Gym (--fps) {tail} 5%s: use weights safely; set overwrite, or --tail pad"
if sys.platform == "win32":
    AWKWARD_NAME = AWKWARD_NAME.replace(":", "")
NOT_A_VIDEO, NOT_A_TIME = "not a video", "must be a time"
# {command line: a part of the cause}. `cache` and `demo` take no input.
FAILURES = {
    "extract colour @.mp4": NOT_A_VIDEO,
    "extract colour @.mp4 --dry-run": NOT_A_VIDEO,
    "extract colour @.mp4 --log-json": NOT_A_VIDEO,
    "extract colour a.mp4 --from-list paths.csv": NOT_A_VIDEO,
    "extract colour --from-list cells.csv": NOT_A_TIME,
    "extract colour a.mp4 --segments @.csv": "no such file",
    "cut paths.csv -o clips": NOT_A_VIDEO,
    "cut paths.csv -o clips --log-json": NOT_A_VIDEO,
    "cut cells.csv -o clips": NOT_A_TIME,
    "classify run --labels cells.csv": NOT_A_TIME,
    "classify run --labels paths.csv": "no saved features",
    "table run --segments cells.csv": NOT_A_TIME,
    "table run --segments paths.csv": "none of the table's videos",
    "view run --segments cells.csv -o page": NOT_A_TIME,
    "view run --video @.mp4 -o page": "no saved features",
    "search run --like @.jpg": "no such file",
    "search @ dog": "no such",
    "compare run @": "no such",
    "convert @ --format pickle -o copy": "no such",
    "duplicates run --against @": "no such",
    "embed-text clip --queries @.jsonl": "no such file",
    "push @ hf://datasets/me/videos --dry-run": "no such",
    "status @": "no run",
    "config colour -o @.mp4/run.yaml": "is not a folder",
    "recipes @.yaml": "no such file",
    "models @": "unknown",
    "weights fetch resnet --model @": "unknown",
    "doctor resnet --weights @.pt": "no such weights file",
}


def test_each_command_is_given_awkward_text() -> None:
    assert {line.split()[0] for line in FAILURES} == cli.commands.keys() - {"cache", "demo"}


@pytest.mark.sample(quick=7, ci=7)
@pytest.mark.usefixtures("workspace")
@pytest.mark.parametrize("line", FAILURES)
def test_awkward_text_changes_nothing_else_in_a_message(line: str) -> None:
    messages = []
    for name in ("an ordinary name", AWKWARD_NAME):
        write_inputs(name)
        printed = re.sub(r'"elapsed_seconds": [\d.]+', "", run_with_name(line, name))
        messages.append([text.replace(name, "@") for text in printed.splitlines() if name in text])
    ordinary, awkward = messages
    assert awkward == ordinary
    assert any(FAILURES[line] in text for text in awkward), printed


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.usefixtures("workspace")
@pytest.mark.parametrize("isolate", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_hints_reach_python_the_log_and_status(isolate: bool, caplog: pytest.LogCaptureFixture) -> None:
    Image.new("I;16", (32, 32), 16000).save("dark.png")
    Path(AWKWARD_NAME).mkdir()
    for index in range(2):
        Image.new("RGB", (32, 32)).save(Path(AWKWARD_NAME, f"{index}.png"))
    done, failed = video_features.extract(["dark.png", AWKWARD_NAME], "colour", output="out", isolate=isolate)
    assert done.status == "done", done.reason

    (record,) = (record for record in caplog.records if "nearly black" in record.getMessage())
    assert "bit_depth=14" in done.warnings[0]
    assert "bit_depth=14" in record.getMessage()
    assert "--bit-depth 14" in render(get_record_message(record), EXTRACT)
    cause = "a folder of images has no frame rate of its own"
    assert failed.reason == f"{AWKWARD_NAME}: {cause}; set source_fps, such as 25"
    (state,) = video_features.status("out")
    write_inputs("damaged")
    (clip,) = video_features.cut("paths.csv", output="clips", progress=False)
    texts = [failed.reason, failed.as_json()["reason"], *done.warnings, *state.failed, clip.reason]
    (plan,) = video_features.plan("missing.mp4", "quality")
    texts.append(plan.reasons["quality"])
    assert set(map(type, texts)) == {str}  # `yaml.safe_dump` rejects a subclass
    assert f"{cause}; set --source-fps, such as 25" in run_with_name("status out")
    assert f"{cause}; set --source-fps, such as 25" in run_with_name("status out --json")

    log = Path("out/outcomes.jsonl")
    entries = [json.loads(line) for line in log.read_text(encoding="utf-8").splitlines()]
    for entry in entries:
        entry.pop("reason_parts", None)  # as older releases wrote it
    log.write_text("".join(f"{json.dumps(entry)}\n" for entry in entries), encoding="utf-8")
    assert f"{cause}; set source_fps, such as 25" in run_with_name("status out")


@pytest.mark.parametrize("options", [[], ["--log-json"]])
def test_cut_reports_a_failure_without_the_options_of_extract(tmp_path: Path, options: list[str]) -> None:
    (tmp_path / "empty").mkdir()
    (tmp_path / "parts.csv").write_text(f"path,start_seconds,end_seconds\n{tmp_path / 'empty'},0,1\n")
    done = CliRunner().invoke(cli, ["cut", str(tmp_path / "parts.csv"), "--output", str(tmp_path / "clips"), *options])
    assert "no videos or frames" in done.output and not OPTION.findall(done.output)


def test_convert_reports_a_conflict_without_the_options_of_extract(tmp_path: Path) -> None:
    for name in ("one", "two"):
        write_features(tmp_path / name, tmp_path / name / "a.mp4", "clip", np.eye(2, dtype=np.float32), "ViT-B_32")
        done = CliRunner().invoke(
            cli, ["convert", str(tmp_path / name), "--format", "npy", "-o", str(tmp_path / "out")]
        )
    assert "another video" in done.output and set(OPTION.findall(done.output)) == {"--overwrite"}
