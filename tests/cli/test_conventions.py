"""All commands follow one convention for their options, and each agrees with its Python function."""

from __future__ import annotations

import inspect
import pickle
import pydoc
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click
import numpy as np
import pytest

import video_features
from support.media.media_files import gray_frames, write_video
from support.outputs.viewer_run import write_features
from video_features import SegmentRow, SettingsError
from video_features.cli.main import cli
from video_features.models import registry
from video_features.runner.request import Request
from video_features.settings import RunSettings
from video_features.settings.parsing import get_setting_names

# {command: its function}
FUNCTIONS = {
    "extract clip": "extract",
    "extract r21d": "extract",
    "extract raft": "extract",
    "embed-text": "embed_text",
    "convert": "convert",
    "push": "push",
    "status": "status",
    "cut": "cut",
    "search": "search",
    "table": "table",
    "classify": "classify",
    "compare": "compare",
    "duplicates": "find_duplicates",
}
WITHOUT_FUNCTION = {"models", "weights", "cache", "doctor", "config", "view", "recipes", "demo"}
WITHOUT_OUTPUT = {"models", "weights", "cache", "doctor", "recipes", "status", "push"}  # `push` has a repository
WITH_FOLDER = ["convert", "push", "status", "view", "search", "table", "classify", "duplicates"]
WITH_JSON = ["search", "table", "classify", "compare", "duplicates", "status"]

PRINTING_OPTIONS = {"--json", "--quiet", "--log-json", "--profile", "--verbose"}
# Options that are another function in Python: `plan`, `read_list`, or the caller's own reading of a file.
OTHER_FUNCTIONS = {
    "extract": {"--dry-run", "--from-list", "--video-root", "--precut", "--config"},
    "embed_text": {"--queries"},
}

# {command: {released spelling: current spelling}}
RELEASED_OPTIONS = {
    "extract clip": {
        "--output-path": "--output",
        "--model-name": "--model",
        "--extraction-fps": "--fps",
        "--on-extraction": "--format",
        "--file-with-video-paths": "--from-list",
        "--colours": "--colors",
    },
    "extract raft": {"--finetuned-on": "--model"},
    "extract clip,r21d": {"--clip.model-name": "--clip.model", "--r21d.extraction-fps": "--r21d.fps"},
    "convert": {"--to": "--format", "--into": "--output"},
    "cut": {"--into": "--output"},
    "view": {"--export": "--output"},
    "demo": {"--output-path": "--output"},
    "embed-text": {"--model-name": "--model"},
    "doctor": {"--model-name": "--model"},
    "weights list": {"--model-name": "--model"},
    "weights fetch": {"--model-name": "--model"},
    "weights verify": {"--model-name": "--model"},
    "search": {"--save": "--output"},
    "table": {"--save": "--output"},
    "classify": {"--save": "--output"},
    "compare": {"--save-summary": "--output"},
    "duplicates": {"--save-to": "--output"},
}


def find_command(words: str) -> click.Command:
    name, _, subcommand = words.partition(" ")
    command: Any = cli.commands[name]
    return command.resolve_command(click.Context(command), [subcommand])[1] if subcommand else command


def iter_visible_options(words: str) -> Iterator[click.Option]:
    options = (param for param in find_command(words).params if isinstance(param, click.Option))
    return (option for option in options if not option.hidden and option.opts not in (["-h"], ["--help"]))


def list_long_names(option: click.Option) -> list[str]:
    return [name for name in option.opts if name.startswith("--")]


def get_function(words: str) -> Callable[..., Any]:
    """Return a command's function as it is defined, without its released keywords."""
    return inspect.unwrap(getattr(video_features, FUNCTIONS[words]))


def list_commands() -> list[str]:
    return ["extract clip" if name == "extract" else name for name in cli.commands]


def test_every_command_is_covered() -> None:
    assert set(list_commands()) <= FUNCTIONS.keys() | WITHOUT_FUNCTION


@pytest.mark.parametrize("words", list_commands())
def test_the_destination_is_output(words: str) -> None:
    spellings = [option.opts for option in iter_visible_options(words) if {"-o", "--output"} & set(option.opts)]
    assert spellings == ([] if words in WITHOUT_OUTPUT else [["-o", "--output"]])
    if spellings and words in FUNCTIONS:
        assert "output" in inspect.signature(get_function(words)).parameters


@pytest.mark.parametrize("words", sorted({*list_commands(), *RELEASED_OPTIONS}))
def test_an_option_has_one_long_name(words: str) -> None:
    assert [option.opts for option in iter_visible_options(words) if len(list_long_names(option)) != 1] == []


@pytest.mark.parametrize("words", FUNCTIONS)
def test_each_option_has_a_keyword_of_its_name(words: str) -> None:
    function = get_function(words)
    keywords = set(inspect.signature(function).parameters)
    if "settings" in keywords:
        for feature in words.split()[1:] or ["clip", "embeddinggemma"]:
            keywords.update(get_setting_names(registry.family(feature).Settings))
        keywords.update(get_setting_names(RunSettings))
    names = {list_long_names(option)[0] for option in iter_visible_options(words)}
    names -= PRINTING_OPTIONS | OTHER_FUNCTIONS.get(function.__name__, set())
    assert {name for name in names if name.removeprefix("--").replace("-", "_") not in keywords} == set()


@pytest.mark.parametrize("words", WITH_FOLDER)
def test_the_features_folder_comes_first_and_is_called_folder(words: str) -> None:
    argument = next(param for param in find_command(words).params if isinstance(param, click.Argument))
    assert (argument.name, argument.human_readable_name) == ("folder", "FOLDER")
    if words in FUNCTIONS:
        assert next(iter(inspect.signature(get_function(words)).parameters)) == "folder"


@pytest.mark.parametrize("words", FUNCTIONS)
def test_functions_show_no_progress_by_default(words: str) -> None:
    progress = inspect.signature(get_function(words)).parameters.get("progress")
    if progress is not None:
        assert progress.default is (words == "cut"), "only `cut` keeps its released default, which is True"


@pytest.mark.parametrize("words", WITH_JSON)
def test_results_can_be_printed_as_json(words: str) -> None:
    assert any(option.opts == ["--json"] and option.is_flag for option in iter_visible_options(words))


@pytest.mark.parametrize("words", RELEASED_OPTIONS)
def test_released_options_parse_but_are_not_listed(words: str) -> None:
    command = find_command(words)
    help_text = command.get_help(click.Context(command, terminal_width=10_000, max_content_width=10_000))

    def parse(*arguments: str) -> dict[str, Any]:
        return command.make_context(words, list(arguments), resilient_parsing=True).params

    for released, current in RELEASED_OPTIONS[words].items():
        assert parse(released, "csv") == parse(current, "csv") != parse()
        assert not re.search(rf"{re.escape(released)}(?![\w-])", help_text)


def test_short_and_released_keywords_select_the_same_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    def stop(request: Request) -> None:
        raise LookupError(request)

    def parse(**keywords: Any) -> Request:
        with pytest.raises(LookupError) as error:
            video_features.extract("a.mp4", "resnet", **keywords)
        return error.value.args[0]

    monkeypatch.setattr("video_features.api.Job", stop)
    short = parse(model="resnet18", fps=2, output="out", format="pickle", colors="tagged")
    released = parse(
        model_name="resnet18", extraction_fps=2, output_path="out", on_extraction="save_pickle", colours="tagged"
    )
    assert short == released != parse()
    with pytest.raises(SettingsError, match="output and output_path are the same setting"):
        video_features.extract("a.mp4", "resnet", output="a", output_path="b")


def test_released_keywords_of_functions_work(tmp_path: Path) -> None:
    video = write_video(tmp_path / "a.mp4", gray_frames(5))
    run = tmp_path / "run"
    write_features(run, video, "clip", np.eye(2, dtype=np.float32), "ViT-B_32")
    (converted,) = video_features.convert(output_path=run, to="pickle", into=tmp_path / "copy")
    (again,) = video_features.convert(folder=run, format="pickle", output=tmp_path / "copy")
    assert (converted.status, again.status) == ("done", "skipped")
    rows = [SegmentRow(str(video), 0, 0.1)]
    assert video_features.cut(rows, into=tmp_path / "clips", progress=False)[0].status == "done"
    assert video_features.cut(rows, output=tmp_path / "clips", progress=False)[0].status == "skipped"
    push, target = video_features.push, "hf://datasets/me/videos"
    assert push(output_path=run, target=target, dry_run=True) == push(folder=run, target=target, dry_run=True)


@pytest.mark.parametrize("name", sorted({*FUNCTIONS.values(), "load", "plan"}))
def test_help_shows_no_released_keywords(name: str) -> None:
    text = pydoc.plain(pydoc.render_doc(getattr(video_features, name)))
    signature = text[text.index(f"\n{name}(") : text.index(") -> ")]
    released = r"\b(output_path|to|into|save_to|save_summary|scores|model_name|extraction_fps|on_extraction)[:=]"
    assert re.findall(released, signature) == []


def test_signatures_have_the_released_keywords() -> None:
    assert {"model_name", "extraction_fps", "output_path"} <= set(inspect.signature(video_features.extract).parameters)
    bound = inspect.signature(video_features.convert).bind(output_path="a", to="pickle", into="b")
    assert bound.args == ("a", "pickle", "b")


@pytest.mark.parametrize("name", sorted(set(FUNCTIONS.values())))
def test_functions_can_be_pickled(name: str) -> None:
    function = getattr(video_features, name)
    assert pickle.loads(pickle.dumps(function)) is function
