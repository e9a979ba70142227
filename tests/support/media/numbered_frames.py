"""Frames that carry their index in their pixels, and a shot detector that cuts where a test says."""

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from plugins import colour
from video_features.media.timeline.shot_boundaries import Transition
from video_features.models import shots
from video_features.weights import Weights

BITS = 8


def numbered(count: int) -> list[Any]:
    """Return frames with one black or white stripe for each bit of their index, which survives lossy codecs."""
    bits = (np.arange(count)[:, None] >> np.arange(BITS) & 1).astype(np.uint8)
    return list(np.broadcast_to(255 * bits.repeat(8, axis=1)[:, None, :, None], (count, 32, 8 * BITS, 3)).copy())


def read_index(rgb: Any) -> Any:
    return np.array([(rgb[16, 4::8, 1] > 127) @ (1 << np.arange(BITS))], np.float32)


def cut_before(monkeypatch: pytest.MonkeyPatch, cuts: Sequence[int]) -> None:
    """Replace TransNet V2 by a detector that finds a cut before each of these frames."""
    build = shots.Shots.build

    def without_model(settings: shots.Settings, **options: Any) -> Any:
        extractor = build(settings, **options)
        stream = extractor.streams[0]
        extractor.streams = [
            stream.changed(build_model=colour.build_identity, preprocess=lambda rgb: np.zeros(3, "f4"))
        ]
        return extractor

    def transitions(frames: Sequence[Any], threshold: float) -> list[Transition]:
        return [Transition(k, k, k, 1) for k in cuts if k < len(frames)]

    monkeypatch.setattr(shots.Shots, "build", without_model)
    monkeypatch.setattr(shots.Shots, "select_checkpoint", lambda self: Weights(path=Path(__file__)))
    monkeypatch.setattr(shots, "find_transitions", transitions)
