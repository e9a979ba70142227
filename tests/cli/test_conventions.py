"""All commands follow one convention for their options, and each agrees with its Python function."""

import inspect
import pickle
from collections.abc import Callable, Iterator
from typing import Any

import click
import pytest

import video_features
from video_features import SettingsError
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
    """Return a command's function as it is defined."""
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


@pytest.mark.parametrize("words", sorted({*list_commands(), "extract clip,r21d", "weights list", "weights fetch"}))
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


def test_short_and_long_keywords_select_the_same_settings(monkeypatch: pytest.MonkeyPatch) -> None:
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


@pytest.mark.parametrize("name", sorted(set(FUNCTIONS.values())))
def test_functions_can_be_pickled(name: str) -> None:
    function = getattr(video_features, name)
    assert pickle.loads(pickle.dumps(function)) is function
