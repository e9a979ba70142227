"""How well each video fits its text, and the file that has the texts.

CLIPScore: Hessel et al., 2021, https://arxiv.org/abs/2104.08718, scaled as in torchmetrics 1.9.0
"""

from __future__ import annotations

import csv
import io
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import product
from pathlib import PureWindowsPath
from typing import Any
from unicodedata import normalize

import numpy as np

from ..errors import SettingsError
from ..features.vectors import Vectors, unit
from ..runs.request import Request
from ..runs.saved import SavedVideo, settings_of
from ..runs.texts import QUERIES_AT_ONCE, load_text_encoder
from ..text_files import read_text
from .base import Inputs, MeanOfVideos

VIDEO_COLUMNS, TEXT_COLUMNS = ("video", "path", "file", "name", "id"), ("text", "prompt", "caption")


class ClapScore(MeanOfVideos):
    name = "clap_score"
    formula = "the mean over videos of the mean cosine similarity between their rows and their text"
    is_distance = False
    bounds = (-1, 1)

    def __init__(self, inputs: Inputs) -> None:
        super().__init__(inputs)
        if not inputs.texts:
            raise SettingsError(
                f"{self.name} needs a text for each video: give --texts FILE, with the columns video and text"
            )
        encode = load_text_encoder(Request.of(inputs.made_by.feature, settings_of(inputs.made_by)))
        texts = sorted(set(inputs.texts.values()))
        batches = [encode(texts[start : start + QUERIES_AT_ONCE]) for start in range(0, len(texts), QUERIES_AT_ONCE)]
        self._directions = dict(zip(texts, unit(np.concatenate(batches, dtype=np.float64)), strict=True))

    def of_video(self, video: SavedVideo, blocks: Iterable[Vectors]) -> tuple[float, int] | None:
        if video not in self.inputs.texts:  # of the reference
            return None
        direction = self._directions[self.inputs.texts[video]]
        return self.bounds[1] * sum(float((unit(block) @ direction).sum()) for block in blocks) / video.rows, 1


class ClipScore(ClapScore):
    name = "clip_score"
    formula = f"100 times {ClapScore.formula}"
    bounds = (-100, 100)


def texts_of(videos: Sequence[SavedVideo], texts: Mapping[str, str]) -> dict[SavedVideo, str]:
    """Return the text of each video that has one, by the name of its outputs or by the end of its path."""
    by_parts, found = {_parts(name): text for name, text in texts.items() if text.strip()}, {}
    for video in videos:
        path = _parts(video.source)
        names = (_parts(video.name), *(path[start:] for start in range(len(path))))
        if text := next(filter(None, map(by_parts.get, names)), None):
            found[video] = text
    return found


def _parts(name: str) -> tuple[str, ...]:
    return PureWindowsPath(normalize("NFC", name)).parts  # knows both kinds of slashes


def read_texts(file: str) -> dict[str, str]:
    """Read {video: text} from CSV, JSON or JSON Lines. Raises SettingsError."""
    for rows in _readings(read_text(file, file).strip()):
        found: dict[str, str] = {}
        for number, row in enumerate(rows, 1):
            cells = {str(name).strip().lower(): "" if cell is None else str(cell).strip() for name, cell in row.items()}
            columns = next((pair for pair in product(VIDEO_COLUMNS, TEXT_COLUMNS) if cells.keys() >= {*pair}), None)
            if columns is None:
                break
            video, text = (cells[column] for column in columns)
            if any(row.get(None, ())):
                raise SettingsError(f"{file}, row {number}: more cells than columns; put a text with commas in quotes")
            if found.setdefault(video, text) != text:
                raise SettingsError(f"{file}, row {number}: {video} has another text before; give each video one")
        if found:
            return found
    raise SettingsError(
        f'{file}: expected a table with the columns video and text, or JSON such as {{"a.mp4": "a dog"}}'
    )


def _readings(content: str) -> Iterator[list[dict[Any, Any]]]:
    """Yield the rows of a text, for each form that it may have."""
    lines = [line for line in content.split("\n") if line.strip()]
    for text in (f"[{','.join(lines)}]", content):
        with suppress(ValueError, RecursionError):
            found = json.loads(text)
            if isinstance(found, dict):
                yield [{"video": video, "text": own} for video, own in found.items() if isinstance(own, str)]
            elif isinstance(found, list):
                yield [row for row in found if isinstance(row, dict)]
    for separator in ",\t;|":
        with suppress(csv.Error):
            yield list(csv.DictReader(io.StringIO(content), delimiter=separator, skipinitialspace=True))
