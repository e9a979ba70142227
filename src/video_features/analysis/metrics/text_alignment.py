"""Video-text alignment (CLIP score, CLAP score), and reading the texts.

CLIPScore: Hessel et al., 2021, https://arxiv.org/abs/2104.08718, scaled as in torchmetrics 1.9.0
"""

import io
import json
from collections.abc import Iterable, Mapping
from contextlib import suppress

import numpy as np

from ...errors import SettingsError, short_repr
from ...inputs.tables.cells import cell_text
from ...inputs.tables.table_readers import read_limited_text, read_text_rows
from ...messages import Hint
from ...models.loading import build_extractor
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.videos.saved_videos import split_path
from ...results.vectors import Vectors, l2_normalize
from ..saved_model import restore_model_settings
from ..search.text_embeddings import TEXT_BATCH_SIZE, TextEmbedder
from .base import MetricContext, PerVideoMetric

VIDEO_COLUMNS = ("video", "path", "file", "name", "id")
TEXT_COLUMNS = ("text", "prompt", "caption")


class ClapScore(PerVideoMetric):
    name = "clap_score"
    model_word = "clap"  # expected in the model's name
    formula = "the mean over videos of the mean cosine similarity between their embeddings and their text"
    is_distance = False
    higher_is_better = True
    bounds = (-1, 1)

    def __init__(self, context: MetricContext) -> None:
        """Embed each distinct text once, with the text encoder of the model that embedded the videos."""
        super().__init__(context)
        provenance = context.provenance
        texts = sorted(set(context.texts.values()))
        if not texts:
            raise SettingsError(
                f"{self.name} needs a text per video",
                hints=[Hint("pass {texts} with columns video and text", texts="FILE")],
            )
        if not provenance.weights:
            raise SettingsError(f"{self.name}: the outputs have no metadata that names their model; extract them again")
        encode = TextEmbedder(build_extractor(provenance.feature, restore_model_settings(provenance, context.example)))
        batches = [encode(texts[start : start + TEXT_BATCH_SIZE]) for start in range(0, len(texts), TEXT_BATCH_SIZE)]
        self._embeddings = dict(zip(texts, l2_normalize(np.concatenate(batches, dtype=np.float64)), strict=True))

    def score_video(self, video: SavedOutput, blocks: Iterable[Vectors]) -> tuple[float, int] | None:
        """Return the scaled mean cosine with the video's text, and a weight of 1: all videos count equally."""
        if video not in self.context.texts:  # optional for reference videos
            return None
        text_embedding = self._embeddings[self.context.texts[video]]
        total = sum(float((l2_normalize(block) @ text_embedding).sum()) for block in blocks)
        scale = self.bounds[1]  # 100 for CLIP
        return scale * total / video.count_measured(self.context.key), 1

    def deviations(self) -> tuple[str, ...]:
        if self.model_word in self.context.provenance.model_label.lower():
            return ()
        return (f"the model's name does not identify it as {self.model_word.upper()}",)


class ClipScore(ClapScore):
    name = "clip_score"
    model_word = "clip"
    formula = f"100 times {ClapScore.formula}"
    bounds = (-100, 100)


def match_texts(index: OutputIndex, texts: Mapping[str, str]) -> dict[SavedOutput, str]:
    """Return the text of each output, given the texts by video name.

    A name may match several videos, such as one video per seed. If several names match a video, the most specific wins.
    """
    matches = index.match_all(name for name, text in texts.items() if text.strip())

    def get_specificity(name: str) -> tuple[bool, bool, int, int]:
        # A foreign name is a path that shares only its last components with the video's path.
        return matches[name].is_exact, not matches[name].is_foreign, len(split_path(name)), len(name)

    matched = {}
    for name in sorted(matches, key=get_specificity):  # more specific names come later, and overwrite
        for video in matches[name].videos:
            matched.update(dict.fromkeys(video.outputs.values(), texts[name]))
    return matched


def read_texts(file: str) -> dict[str, str]:
    """Read {video: text} from CSV, JSON or JSON Lines. Raises SettingsError if the file is malformed."""
    content = read_limited_text(file)
    # A JSON object maps videos to texts, unless it has a text column: then it is a single row of JSON Lines.
    with suppress(ValueError, RecursionError, AttributeError):
        mapping = json.loads(content)
        if all(isinstance(text, str) for text in mapping.values()) and not mapping.keys() & set(TEXT_COLUMNS):
            return mapping
    try:
        return _parse_text_rows(content)
    except SettingsError as error:
        raise SettingsError(f"{file}: expected the columns video and text, with one text per video ({error})") from None


def _parse_text_rows(content: str) -> dict[str, str]:
    texts: dict[str, str] = {}
    for row in read_text_rows(io.StringIO(content), is_name=lambda text: False):
        cells = {name.strip().lower(): cell for name, cell in row.cells.items()}
        video = next((cells[name] for name in VIDEO_COLUMNS if name in cells), None)
        text = next((cells[name] for name in TEXT_COLUMNS if name in cells), None)
        if video is None or not isinstance(text, str):
            raise SettingsError(f"{row.place}: found {short_repr(row.cells)}")
        if texts.setdefault(cell_text(video), text) != text:
            raise SettingsError(f"{row.place}: {video} already has a different text")
    return texts
