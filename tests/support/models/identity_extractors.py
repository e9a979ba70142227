"""Extractors that return their input, pixels or audio samples, so that the embeddings show what was read."""

from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
from torch import Tensor, nn

from video_features import Features
from video_features.extraction import ExtractorCore, Stream
from video_features.extraction.extractor import run_extractors
from video_features.media import open_source
from video_features.media.timeline.segments import Segment
from video_features.media.timeline.windows import AudioWindow, Window
from video_features.runtimes.devices import Device
from video_features.settings import FeatureSettings, FrameSettings
from video_features.weights import Weights

TENTH = Fraction(1, 10)
ONE = Window()


class Unchanged(nn.Module):
    def forward(self, batch: Tensor) -> tuple[Tensor, None]:
        return batch.flatten(1), None


def extractor(
    folder: Path,
    settings: FeatureSettings,
    *,
    window: Window = ONE,
    audio: AudioWindow | None = None,
    preprocess: Any = np.array,
) -> ExtractorCore:
    """Return an extractor whose embeddings are its input: pixels (window · H · W · 3), 0 … 255, or audio samples."""
    weights = folder / "none.pth"
    weights.touch()
    stream = Stream(
        key="given",
        model="given",
        weights=Weights(path=weights),
        build_model=lambda path: Unchanged(),
        embedding_shape=(),
        preprocess=preprocess,
        window=window,
        collate=np.stack,
    )
    made = ExtractorCore(feature="given", settings=settings, streams=[stream], audio=audio)
    return made.load_on(Device("cpu"))


def frames(folder: Path, **settings: Any) -> ExtractorCore:
    return extractor(folder, FrameSettings(batch_size=16, **settings))


def samples(folder: Path, *, hop: Fraction = TENTH, tail: str = "drop") -> ExtractorCore:
    """Return an extractor whose embeddings are 1600 samples, 0.1 s at 16 kHz."""
    window = AudioWindow(rate=16_000, frame=Window(1, 1), frames=1600, step_seconds=hop, tail=tail)
    return extractor(folder, FeatureSettings(batch_size=8), audio=window)


def extracted(
    source: Any, segment: Segment | None, *extractors: ExtractorCore, fps: float | None = None
) -> list[Features]:
    with open_source(source, segment=segment, fps=fps) as opened:
        assert opened.segment == segment
        results = run_extractors(opened, extractors)
    for result in results:
        if isinstance(result, Exception):
            raise result
    return [result for result in results if isinstance(result, Features)]
