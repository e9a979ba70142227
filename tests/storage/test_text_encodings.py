"""Every reader of user-supplied text accepts the common encodings and line endings."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from support.text_forms import READABLE, REFUSED
from video_features import SettingsError
from video_features.analysis.search.text_embeddings import _read_queries
from video_features.cli.reference import dotlist_to_request, parse_dotlist
from video_features.cli.runs import config
from video_features.settings.recipes import find_recipe


@dataclass(frozen=True)
class Reader:
    """A reader of text files: `read` must return `expected` for every encoding of `text`."""

    name: str
    text: str
    read: Callable[[Path], Any]
    expected: Any


SETTINGS = "feature: clip\npaths: [café.mp4]\npred_texts:\n  - a café\n  - a dog\n"
QUERIES = {1: "a café", 2: "a dog"}


def _read_config(path: Path) -> Any:
    found = config.load_config_file(str(path))
    return found.features, found.paths, found.settings


def _read_dotlist(path: Path) -> Any:
    request = dotlist_to_request(parse_dotlist([f"config={path}"]))
    return list(request.features), list(request.videos), request.features["clip"].pred_texts  # type: ignore[attr-defined]


def _read_recipe(path: Path) -> Any:
    recipe = find_recipe(path)
    return recipe.about, recipe.settings


READERS = {
    "extract --config": Reader(
        "run.yaml", SETTINGS, _read_config, (["clip"], ("café.mp4",), {"pred_texts": ["a café", "a dog"]})
    ),
    "main.py config=": Reader("run.yaml", SETTINGS, _read_dotlist, (["clip"], ["café.mp4"], ("a café", "a dog"))),
    "a recipe": Reader(
        "mine.yaml",
        "about: Of a café\nfeature: timm\ntimm:\n  model_name: café\n",
        _read_recipe,
        ("Of a café", {"timm.model_name": "café"}),
    ),
    "embed-text --queries": Reader(
        "queries.jsonl",
        "".join(json.dumps({"qid": qid, "query": text}, ensure_ascii=False) + "\n" for qid, text in QUERIES.items()),
        lambda path: {int(qid): text for qid, text in _read_queries(str(path)).items()},
        QUERIES,
    ),
}


@pytest.mark.parametrize("form", READABLE)
@pytest.mark.parametrize("reader", READERS.values(), ids=READERS)
def test_supported_encodings_are_read(reader: Reader, form: str, tmp_path: Path) -> None:
    (path := tmp_path / reader.name).write_bytes(READABLE[form](reader.text))
    assert reader.read(path) == reader.expected


@pytest.mark.parametrize("form", REFUSED)
@pytest.mark.parametrize("reader", READERS.values(), ids=READERS)
def test_another_encoding_is_refused_in_one_line(reader: Reader, form: str, tmp_path: Path) -> None:
    (path := tmp_path / reader.name).write_bytes(REFUSED[form](reader.text))
    with pytest.raises(
        SettingsError, match=rf"{reader.name}: (line \d: not UTF-8|not valid) text.*; save it as UTF-8"
    ) as raised:
        reader.read(path)
    assert "\n" not in str(raised.value)
