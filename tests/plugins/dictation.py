"""`speech` without a model: the level of each half second of audio is the number of a word."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

import numpy as np
import numpy.typing as npt

from plugins.colour import build_identity
from video_features.extraction import StreamFields
from video_features.extraction.time_steps import EmbeddingSpan, TimedEmbedding
from video_features.models.base import AudioModel
from video_features.settings import AudioSettings
from video_features.weights import Weights

if TYPE_CHECKING:
    from torch import nn

RATE, WORD_SAMPLES = 16_000, 8_000
LEVEL_PER_WORD = 1000  # of 16-bit samples
SILENCE = ""
MARKUP = ('"quoted"', "<b>bold</b>", "<img src=x onerror=alert(1)>", "a&amp;b", "-->", "{\\an8}", "two\n\nlines", "42")
VOCABULARY = (SILENCE, "Hello,", "world.", "Good", "bye!", "Déjà", "vu?", "你好", "世界。", " Python", "🙂", *MARKUP)


def dictate(words: Sequence[str]) -> npt.NDArray[np.int16]:
    """Return audio, int16 (n, 1), in which word k lasts from k / 2 to (k + 1) / 2 seconds."""
    levels = np.array([LEVEL_PER_WORD * VOCABULARY.index(word) for word in words], np.int16)
    return np.repeat(levels, WORD_SAMPLES)[:, None]


class WordJoiner:
    def push(self, window: TimedEmbedding) -> Iterator[TimedEmbedding]:
        if word := VOCABULARY[round(float(window.value[0]) * 32768 / LEVEL_PER_WORD)]:
            span = EmbeddingSpan(window.span.seconds, window.span.end_seconds, text=word)
            yield TimedEmbedding(span, np.array([0.75], np.float32))

    def finish(self) -> Iterator[TimedEmbedding]:
        return iter(())


class Dictation(AudioModel):
    name = "speech"
    dimension = 1
    sample_rate = RATE
    window_seconds = WORD_SAMPLES / RATE
    weights: ClassVar = {"dictation": Weights(path=Path(__file__))}
    selects_model = False

    class Settings(AudioSettings):
        per: ClassVar[None] = None

    def transform(self, samples: npt.NDArray[np.float32]) -> npt.NDArray[np.float32]:
        return np.array([np.median(samples)], np.float32)

    def build_model(self, checkpoint: Path) -> nn.Module:
        return build_identity(checkpoint)

    def get_stream_fields(self) -> StreamFields:
        return {**super().get_stream_fields(), "join": WordJoiner, "has_texts": True}
