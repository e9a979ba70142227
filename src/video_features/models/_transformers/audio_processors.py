"""NumPy versions of transformers' audio feature extractors, so that preprocessing does not import the library.

The formulas follow `transformers.audio_utils` and the feature extractors of Whisper, CLAP, AST and wav2vec 2.0:
https://github.com/huggingface/transformers/tree/main/src/transformers/models.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import numpy as np
import numpy.typing as npt

from ...errors import one_line_message
from ...runtimes.fallbacks import Conversion, ConversionError, cacheable_conversion, report_fallback, unwrap_conversion

Floats = npt.NDArray[np.floating[Any]]

MIN_POWER = 1e-10  # anything quieter counts as silence
TOLERANCE = 1e-4  # relative to the largest value; a feature extractor may compute in float32, with PyTorch


def build_audio_transform(name: str, options: Mapping[str, Any]) -> Callable[[Floats], npt.NDArray[np.float32]]:
    """Build the transform, float32 (n,) → model input, from the result of `describe_audio_processor`."""
    arguments = {key: np.array(value) if key == "filters" else value for key, value in options.items()}
    return lambda samples: np.asarray(AUDIO_TRANSFORMS[name][1](samples, **arguments), np.float32)


def build_extractor_transform(
    conversion: Conversion, load_extractor: Callable[[], Any]
) -> Callable[[Floats], npt.NDArray[np.float32]]:
    """Like `build_audio_transform`, with the library's feature extractor as the fallback."""
    try:
        return build_audio_transform(**unwrap_conversion(conversion))
    except ConversionError as error:
        report_fallback(f"{error}; preprocessing with transformers, which takes seconds to import")
        return partial(apply_audio_processor, load_extractor())


@cacheable_conversion
def describe_audio_processor(extractor: Any, model_type: str) -> dict[str, Any]:
    """Describe the transform that reproduces the feature extractor on noise."""
    name = model_type if model_type in AUDIO_TRANSFORMS else "waveform"
    try:
        options = AUDIO_TRANSFORMS[name][0](extractor)
        for seconds in (1.0, 3.3):
            noise = np.random.default_rng(0).normal(0, 0.1, round(seconds * extractor.sampling_rate)).astype(np.float32)
            actual, expected = build_audio_transform(name, options)(noise), apply_audio_processor(extractor, noise)
            if actual.shape != expected.shape or np.abs(actual - expected).max() > TOLERANCE * np.abs(expected).max():
                raise ConversionError(f"{type(extractor).__name__} could not be reproduced on test audio")
    except (AttributeError, TypeError, ValueError) as error:
        raise ConversionError(f"{type(extractor).__name__} is not supported ({one_line_message(error)})") from error
    return {"name": name, "options": options}


def apply_audio_processor(extractor: Any, samples: Floats) -> npt.NDArray[np.float32]:
    """Apply the library's feature extractor to mono audio: float32 (n,) in [-1, 1] → model input."""
    batch = extractor(samples, sampling_rate=extractor.sampling_rate, return_tensors="np")
    return np.asarray(batch[extractor.model_input_names[0]][0], np.float32)


def _normalize_waveform(samples: Floats, *, normalize: bool) -> Floats:
    return (samples - samples.mean()) / np.sqrt(samples.var() + 1e-7) if normalize else samples


def _whisper_spectrogram(samples: Floats, *, length: int, size: int, hop: int, filters: Floats) -> Floats:
    """Log-mel spectrogram (bands, frames). Short audio is padded with silence."""
    bands = np.log10(_centered_mel_power(samples, length, size, hop, filters)[:-1])
    return (np.maximum(bands, bands.max() - 8).T + 4) / 4


def _clap_spectrogram(samples: Floats, *, length: int, size: int, hop: int, copies: int, filters: Floats) -> Floats:
    """Mel spectrogram in decibels (copies, frames, bands). Short audio is repeated as often as it fits, then padded."""
    repeated = np.tile(samples, length // len(samples))
    return np.stack([10 * np.log10(_centered_mel_power(repeated, length, size, hop, filters))] * copies)


def _ast_spectrogram(samples: Floats, *, frames: int, mean: float, std: float, filters: Floats) -> Floats:
    """Kaldi-style filter bank features (frames, bands), zero-padded before normalization."""
    windows = np.lib.stride_tricks.sliding_window_view(samples.astype(np.float64), 400)[::160][:frames]
    centered = windows - windows.mean(axis=1, keepdims=True)
    emphasized = centered - 0.97 * np.concatenate([centered[:, :1], centered[:, :-1]], axis=1)
    bands = np.log(np.maximum(_mel_power(emphasized, np.hanning(400), 512, filters), np.finfo(np.float32).eps))
    return (np.pad(bands, ((0, frames - len(bands)), (0, 0))) - mean) / (2 * std)


def _centered_mel_power(samples: Floats, length: int, size: int, hop: int, filters: Floats) -> Floats:
    """Mel power (T, bands) of audio zero-padded to `length`, from a centered, reflect-padded STFT."""
    padded = np.pad(samples, (0, length - len(samples)))
    reflected = np.pad(padded.astype(np.float64), size // 2, mode="reflect")
    windows = np.lib.stride_tricks.sliding_window_view(reflected, size)[::hop]
    return np.maximum(_mel_power(windows, np.hanning(size + 1)[:-1], size, filters), MIN_POWER)


def _mel_power(windows: Floats, taper: Floats, fft_size: int, filters: Floats) -> Floats:
    """Windows (T, n), taper (n,) and filters (fft_size / 2 + 1, bands) → power (T, bands)."""
    return np.abs(np.fft.rfft(windows * taper, fft_size)) ** 2 @ filters


# {model type: (reads the options from a feature extractor, applies them)}. Unlisted types use "waveform".
AUDIO_TRANSFORMS: dict[str, tuple[Callable[[Any], dict[str, Any]], Callable[..., Floats]]] = {
    "waveform": (lambda extractor: {"normalize": bool(extractor.do_normalize)}, _normalize_waveform),
    "whisper": (
        lambda extractor: {
            "length": extractor.n_samples,
            "size": extractor.n_fft,
            "hop": extractor.hop_length,
            "filters": extractor.mel_filters.tolist(),
        },
        _whisper_spectrogram,
    ),
    "clap": (
        lambda extractor: {
            "length": extractor.nb_max_samples,
            "size": extractor.fft_window_size,
            "hop": extractor.hop_length,
            "copies": 4 if extractor.truncation == "fusion" else 1,
            "filters": (
                extractor.mel_filters if extractor.truncation == "fusion" else extractor.mel_filters_slaney
            ).tolist(),
        },
        _clap_spectrogram,
    ),
    "audio-spectrogram-transformer": (
        lambda extractor: {
            "frames": extractor.max_length,
            "mean": extractor.mean if extractor.do_normalize else 0.0,
            "std": extractor.std if extractor.do_normalize else 0.5,
            "filters": extractor.mel_filters.tolist(),
        },
        _ast_spectrogram,
    ),
}
