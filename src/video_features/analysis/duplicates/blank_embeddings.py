"""Embed solid colors and silence, so that saved embeddings of blank content can be recognized and ignored."""

from __future__ import annotations

import tempfile
import wave
from contextlib import suppress
from pathlib import Path

import numpy as np

from ...errors import MediaError
from ...extraction import Extractor
from ...models.loading import build_extractor, load_extractor
from ...outputs.provenance import Provenance
from ...results import Features
from ...results.vectors import Vectors, l2_normalize, to_vectors
from ..saved_model import restore_model_settings

BLANK_COLORS = [*((level,) * 3 for level in (0, 8, 16, 32, 64, 128, 192, 255)), (255, 0, 0), (0, 255, 0), (0, 0, 255)]
CLIP_LENGTHS = (1, 17, 33, 65, 129, 513)  # frames; tried in turn until the model yields an embedding
SILENT_SECONDS, SAMPLE_RATE = 31, 16_000
# These depend on the videos or the device of the original run.
RUN_SPECIFIC_SETTINGS = ("extraction_total", "video_stream", "audio_stream", "precision", "tf32")


def compute_blank_embeddings(provenance: Provenance, key: str) -> Vectors:
    """Return unit vectors (n, D). Raises VideoFeaturesError if the model cannot be loaded or yields none."""
    restored = restore_model_settings(provenance)
    settings = {name: value for name, value in restored.items() if name not in RUN_SPECIFIC_SETTINGS}
    extractor = load_extractor(build_extractor(provenance.feature, {**settings, "batch_size": 1}))
    fps = settings.get("extraction_fps") or 25
    blanks = (
        [_embed_silence(extractor)] if extractor.audio else [_embed_color(extractor, rgb, fps) for rgb in BLANK_COLORS]
    )
    return l2_normalize(np.concatenate([to_vectors(features, key, slice(1)) for features in blanks]))


def _embed_color(extractor: Extractor, rgb: tuple[int, ...], fps: float) -> Features:
    frames = np.broadcast_to(np.full((240, 320, 3), rgb, np.uint8), (CLIP_LENGTHS[-1], 240, 320, 3))
    for count in CLIP_LENGTHS[:-1]:
        with suppress(MediaError):
            return extractor.extract(frames[:count], source_fps=fps)
    return extractor.extract(frames, source_fps=fps)


def _embed_silence(extractor: Extractor) -> Features:
    with tempfile.TemporaryDirectory() as folder:
        with wave.open(path := str(Path(folder, "silence.wav")), "wb") as file:
            file.setparams((1, 2, SAMPLE_RATE, 0, "NONE", ""))
            file.writeframes(bytes(2 * SAMPLE_RATE * SILENT_SECONDS))
        return extractor.extract(path)
