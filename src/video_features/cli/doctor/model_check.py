"""Checks that a model downloads, loads and runs."""

from __future__ import annotations

import math
import tempfile
from pathlib import Path

import av
import numpy as np

from ...analysis.search.text_embeddings import TextEmbedder
from ...api import load
from ...errors import VideoFeaturesError, WeightsError
from ...extraction import Extractor
from ...models import registry
from ...runtimes.fallbacks import record_fallbacks
from ...settings import SettingsError
from ...settings.parsing import get_model_name, get_model_setting

FPS = 25
HEIGHT, WIDTH = 240, 320
SAMPLE_RATE = 16_000


def check_model(feature: str, options: dict[str, str]) -> str:
    """Run a model and its text encoder, and describe the results. A fallback to PyTorch counts as an error."""
    with record_fallbacks() as fallbacks:
        extractor = load(feature, **_settings(feature, options))  # type: ignore[arg-type]
        description = _check_extraction(extractor) + _check_text_encoder(extractor)
    if fallbacks:
        raise VideoFeaturesError(f"works, but off the fast path: {'. '.join(dict.fromkeys(fallbacks))}")
    return description


def _check_text_encoder(extractor: Extractor) -> str:
    if not any(stream.load_text_encoder for stream in extractor.streams[:1]):
        return ""
    try:
        encode = TextEmbedder(extractor)
    except (SettingsError, WeightsError) as error:  # extraction does not need the tokenizer
        return f"; its text encoder is unavailable: {error}"
    return f"; text → {encode(['a dog jumps over a fence']).shape}"


def _check_extraction(extractor: Extractor) -> str:
    with tempfile.TemporaryDirectory() as folder:
        clip = Path(folder, "clip.mp4")
        _write_clip(clip, _seconds_for_one_embedding(extractor))
        features = extractor.extract(clip)  # raises on NaN and infinity
    streams = extractor.all_streams()
    models = ", ".join(dict.fromkeys(stream.model for stream in streams))
    shapes = ", ".join(f"{key} {values.shape}" for key, values in features.values.items())
    if not streams:
        return shapes
    return f"{models} → {shapes} with {extractor.get_runner(streams[0]).model.runtime.name}"


def _settings(feature: str, options: dict[str, str]) -> dict[str, str]:
    """Map `--model` to the family's model setting. A family without a default model gets its first example."""
    family, settings = registry.family(feature), dict(options)
    setting, model = get_model_setting(family.Settings), settings.pop("model_name", None)
    if setting is None:
        if model is not None:
            raise SettingsError(f"{feature} has no choice of models: leave --model out")
        return settings
    if model is None and get_model_name(family.Settings) == "":
        card = registry.card(feature)
        model = (card.shown if card and card.shown else family.list_models())[0]
    return settings if model is None else {**settings, setting: model}


def _seconds_for_one_embedding(extractor: Extractor) -> float:
    if extractor.audio is not None:
        return extractor.audio.size / extractor.audio.rate + 0.1
    frames = max(stream.frames_per_embedding for stream in extractor.streams)
    return (frames + 1) / (getattr(extractor.settings, "extraction_fps", None) or FPS)


def _write_clip(path: Path, seconds: float) -> None:
    """Write a moving color pattern with a tone, in codecs that every FFmpeg build has."""
    y, x = np.mgrid[:HEIGHT, :WIDTH]
    pattern = np.stack([x, y, x ^ y], axis=-1).astype(np.uint8)
    tone = 0.3 * np.sin(2 * np.pi * 440 * np.arange(math.ceil(seconds * SAMPLE_RATE)) / SAMPLE_RATE)
    with av.open(str(path), "w") as container:
        video = container.add_stream("mpeg4", rate=FPS, width=WIDTH, height=HEIGHT)
        audio = container.add_stream("aac", rate=SAMPLE_RATE, layout="mono")
        for index in range(math.ceil(seconds * FPS)):
            frame = av.VideoFrame.from_ndarray(np.roll(pattern, 2 * index, axis=1), format="rgb24")
            container.mux(video.encode(frame))
        samples = av.AudioFrame.from_ndarray(tone[None].astype(np.float32), format="fltp", layout="mono")
        samples.sample_rate, samples.pts = SAMPLE_RATE, 0
        container.mux([*audio.encode(samples), *audio.encode(), *video.encode()])
