"""The type of a setting decides what a value means, wherever it is written: `yes`, `12:30`, `007`, `null`."""

import itertools
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from video_features import SettingsError
from video_features.cli.reference import dotlist_to_request, parse_dotlist
from video_features.cli.runs import config
from video_features.runner.request import Request
from video_features.settings.parsing import parse_settings

Resolved = tuple[Any, Any]  # the settings of the run, and of the feature


def by_option(feature: str, name: str, written: str, folder: Path) -> Resolved:
    return _resolved(feature, {name: written})


def by_file(feature: str, name: str, written: str, folder: Path) -> Resolved:
    (file := folder / "run.yaml").write_text(f"feature: {feature}\n{name}: {written}\n", encoding="utf-8")
    return _resolved(feature, config.load_config_file(str(file)).settings)


def by_section(feature: str, name: str, written: str, folder: Path) -> Resolved:
    (file := folder / "run.yaml").write_text(f"feature: {feature}\n{feature}:\n  {name}: {written}\n", encoding="utf-8")
    return _resolved(feature, config.load_config_file(str(file)).settings)


def by_recipe(feature: str, name: str, written: str, folder: Path) -> Resolved:
    (file := folder / "mine.yaml").write_text(f"feature: {feature}\n{name}: {written}\n", encoding="utf-8")
    return _resolved(feature, {"recipe": file})


def by_dotlist(feature: str, name: str, written: str, folder: Path) -> Resolved:
    return _parts(
        dotlist_to_request(parse_dotlist([f"feature_type={feature}", "video_paths=a.mp4", f"{name}={written}"]))
    )


def by_dotlist_config(feature: str, name: str, written: str, folder: Path) -> Resolved:
    (file := folder / "run.yml").write_text(f"feature_type: {feature}\n{name}: {written}\n", encoding="utf-8")
    return _parts(dotlist_to_request(parse_dotlist([f"config={file}", "video_paths=a.mp4"])))


def _resolved(feature: str, settings: dict[str, Any]) -> Resolved:
    return _parts(Request.from_settings(feature, settings))


def _parts(request: Request) -> Resolved:
    (settings,) = request.features.values()
    return request.run, settings


FEATURE_SOURCES = (by_option, by_file, by_section, by_recipe, by_dotlist, by_dotlist_config)
RUN_SOURCES = (by_option, by_file, by_dotlist, by_dotlist_config)
QUOTING_SOURCES = (by_file, by_dotlist, by_dotlist_config)  # a shell takes the quotes away from an option

TEXTS = {
    "[yes, no]": ("yes", "no"),
    "[on, off, true, y]": ("on", "off", "true", "y"),
    "[a dog, null, none]": ("a dog", "null", "none"),
    "[12:30, 7:45]": ("12:30", "7:45"),
    "[007, 1.10, 1_000, 0x10, 1e3]": ("007", "1.10", "1_000", "0x10", "1e3"),
    "[2026-12-21, 2026-99-99]": ("2026-12-21", "2026-99-99"),
    "[note: a dog, a cat]": ("note: a dog", "a cat"),
    "[what is it?, who? me, a cat]": ("what is it?", "who? me", "a cat"),
    "[\"rain, hail\", 'a, b']": ("rain, hail", "a, b"),
    "['it''s a dog', \"a \\\"big\\\" dog\"]": ("it's a dog", 'a "big" dog'),
    "[the cat's toy, a dog]": ("the cat's toy", "a dog"),
    "['tis a dog, the dogs' toy]": ("'tis a dog", "the dogs' toy"),
    "['don't', \"a 5\" disc\"]": ("don't", 'a 5" disc'),
    '["big" dog, 5" disc]': ('"big" dog', '5" disc'),
    "[#1, the #1 dog, C#]": ("#1", "the #1 dog", "C#"),
    "[@home, 5 %, %5, `x`, - a, | c]": ("@home", "5 %", "%5", "`x`", "- a", "| c"),
    "[> b, *d*, & co, !, !wow]": ("> b", "*d*", "& co", "!", "!wow"),
    "[a [MASK] dog, a {big} cat]": ("a [MASK] dog", "a {big} cat"),
    "[ein Hund, 犬, 🐕, a\u2028b]": ("ein Hund", "犬", "🐕", "a\u2028b"),
    "[a dog]": ("a dog",),
    "a dog": ("a dog",),
    "12:30": ("12:30",),
}


@pytest.mark.sample(quick=33, ci=33)
@pytest.mark.parametrize("written", TEXTS)
@pytest.mark.parametrize("way", FEATURE_SOURCES)
def test_list_items_are_kept_verbatim(way: Callable[..., Resolved], written: str, tmp_path: Path) -> None:
    assert way("clip", "pred_texts", written, tmp_path)[1].pred_texts == TEXTS[written]


def test_lists_may_span_several_lines(tmp_path: Path) -> None:
    lines = """
  - yes  # a comment
  - 12:30
  - 'null'
  - note: a dog  # a comment
  - what is it?
  - 'tis a cat
  - "big" dog"""
    texts = ("yes", "12:30", "null", "note: a dog", "what is it?", "'tis a cat", '"big" dog')
    others = ("yes", "a dog and a cat", "what is it?")
    in_brackets = "[\n  yes,  # the first [of 3]\n  # no,\n  a dog and\n  a cat,\n  what is it?  # the last\n  ]"
    for way in (by_file, by_recipe, by_dotlist_config):
        assert way("clip", "pred_texts", lines, tmp_path)[1].pred_texts == texts
        assert way("clip", "pred_texts", in_brackets, tmp_path)[1].pred_texts == others


@pytest.mark.parametrize(
    ("ways", "feature", "name", "values", "meaning"),
    [
        (
            RUN_SOURCES,
            "clip",
            "output_path",
            ["2026-12-21", "1_000", "0x10", "1e3", "007", "12:30", "yes", "1.10"],
            Path,
        ),
        (FEATURE_SOURCES, "clip", "weights", ["2026-12-21", "1_000", "no"], Path),
        (FEATURE_SOURCES, "timm", "model_name", ["1.10", "007", "1e3", "12:30", "on", "2026-12-21"], str),
        (FEATURE_SOURCES, "vggish", "audio_stream", ["no", "1"], str),  # no: Norwegian
        (QUOTING_SOURCES, "clip", "output_path", ["'null'"], lambda written: Path("null")),
        (QUOTING_SOURCES, "timm", "model_name", ['"null"'], lambda written: "null"),
        (QUOTING_SOURCES, "clip", "extraction_fps", ["'null'", "~"], lambda written: None),
        (FEATURE_SOURCES, "clip", "extraction_fps", ["null", "none", "NULL"], lambda written: None),
        (FEATURE_SOURCES, "clip", "extraction_fps", ["30000/1001"], lambda written: 30000 / 1001),
        (FEATURE_SOURCES, "clip", "extraction_fps", ["1e-2", ".01", "0.01", "1/100"], lambda written: 0.01),
        (
            FEATURE_SOURCES,
            "clip",
            "extraction_total",
            ["16", "016", "0x10", "1_6", "16.0", "1.6e1"],
            lambda written: 16,
        ),
        (RUN_SOURCES, "clip", "stall_limit_seconds", ["90.5", "1:30.5", "00:01:30.5"], lambda written: 90.5),
        (RUN_SOURCES, "clip", "show_pred", ["yes", "on", "true", "True", "TRUE", "1"], lambda written: True),
        (RUN_SOURCES, "clip", "show_pred", ["no", "off", "false", "Off", "0"], lambda written: False),
    ],
)
def test_values_are_parsed_by_the_type_of_the_setting(
    ways: tuple[Callable[..., Resolved], ...],
    feature: str,
    name: str,
    values: list[str],
    meaning: Callable[[str], Any],
    tmp_path: Path,
) -> None:
    for way, written in itertools.product(ways, values):
        run, own = way(feature, name, written, tmp_path)
        found, expected = getattr(run if hasattr(run, name) else own, name), meaning(written)
        assert (found, type(found)) == (expected, type(expected)), f"{way.__name__}: {written}"


@pytest.mark.parametrize("written", ["[a dog", "[a dog, [a cat]]", "[a,, b]", "[]", "[a dog, {a: b, c: d}]"])
@pytest.mark.parametrize("way", [by_option, by_dotlist])
def test_malformed_lists_are_rejected(way: Callable[..., Resolved], written: str, tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match=r"pred_texts must be a list, such as \"\[a dog, a cat\]\", got"):
        way("clip", "pred_texts", written, tmp_path)


def test_booleans_in_a_string_list_are_rejected() -> None:
    with pytest.raises(SettingsError, match=r"pred_texts must be a list, .*got \[True, False\]"):
        Request.from_settings("clip", {"pred_texts": [True, False]})


def test_an_item_that_is_a_comment_is_refused(tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match=r"pred_texts must be a list, .*got \['a dog', None\]"):
        by_file("clip", "pred_texts", "\n  - a dog\n  - #1", tmp_path)


def test_merge_keys_and_tags_keep_their_yaml_meaning(tmp_path: Path) -> None:
    (file := tmp_path / "run.yaml").write_text(
        "clip: &shared {batch_size: !!int 4, extraction_fps: ~}\nresnet:\n  <<: *shared\n  model_name: resnet18\n"
    )
    assert config.load_config_file(str(file), ["clip", "resnet"]).settings == {
        "clip.batch_size": 4,
        "clip.extraction_fps": None,
        "resnet.batch_size": 4,
        "resnet.extraction_fps": None,
        "resnet.model_name": "resnet18",
    }


@dataclass
class PluginSettings:
    scales: tuple[float, ...] = (1.0,)
    sizes: dict[str, int] | None = None


def test_list_of_numbers() -> None:
    for given in ("[0.5, 1/4, 2]", [0.5, 0.25, 2]):
        assert parse_settings(PluginSettings, {"scales": given}, owner="mine").scales == (0.5, 0.25, 2.0)
    with pytest.raises(SettingsError, match="scales must be a list of numbers"):
        parse_settings(PluginSettings, {"scales": "[big]"}, owner="mine")


def test_unsupported_type_is_named() -> None:
    with pytest.raises(SettingsError, match=r"sizes has the type dict\[str, int\]"):
        parse_settings(PluginSettings, {"sizes": {"a": 1}}, owner="mine")
