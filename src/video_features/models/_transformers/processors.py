"""Converts transformers' image, video and audio processors to NumPy, so that preprocessing imports no model library.

Image and video processors become an `ImageTransform`. If resizing with PIL matches the processor to within 1 of 255
intensity levels, PIL is used, so that embeddings stay the same as in earlier releases. Otherwise the processor's own
resizing, usually PyTorch's, is reproduced bit for bit.

The audio formulas follow `transformers.audio_utils` and the feature extractors of each architecture:
https://github.com/huggingface/transformers/tree/main/src/transformers/models.
"""

from collections.abc import Callable, Mapping
from dataclasses import asdict, replace
from functools import partial
from typing import Any

import numpy as np
import numpy.typing as npt

from ...errors import one_line_message
from ...extraction import RGB, ImageTransform
from ...runtimes.fallbacks import Conversion, ConversionError, cacheable_conversion, report_fallback, unwrap_conversion
from ...settings import ResizeSettings
from .._library_transforms import PROBE_SIZES, build_image_transform
from . import CHAT_MODEL_HINT, UNSUPPORTED_MODEL_HINTS, UnsupportedArchitectureError

LEVELS = 256  # the number of values that a uint8 pixel can have
PIL_FILTERS = {0: "nearest", 1: "lanczos", 2: "bilinear", 3: "bicubic"}
CONVNEXT_WARP_SIDE = 384  # from this size on, ConvNeXt resizes to a square instead of cropping
GRAY_IMAGE = np.full((256, 256, 3), 128, np.uint8)

Floats = npt.NDArray[np.floating[Any]]

MIN_POWER = 1e-10  # anything quieter counts as silence
AUDIO_TOLERANCE = 1e-4  # relative to the largest value; a feature extractor may compute in float32, with PyTorch
WHISPER_DYNAMIC_RANGE = 8  # in powers of ten below the loudest value
# Kaldi's defaults at 16 kHz, in samples: frames of 25 ms, every 10 ms
KALDI_FRAME, KALDI_HOP, KALDI_FFT_SIZE = 400, 160, 512
KALDI_PREEMPHASIS = 0.97
POVEY_EXPONENT = 0.85  # Kaldi's default window is this power of a Hann window
INT16_SCALE = 2**15


def inspect_image_processor(processor: Any) -> dict[str, Any]:
    """Return the processor's output "size" (h, w), and the result of `describe_image_processor` as "transform"."""
    try:
        _, height, width = apply_image_processor(processor, GRAY_IMAGE).shape
    except (ValueError, TypeError) as error:  # Qwen2-VL's returns a list of patches, and LLaVA-NeXT's several tiles
        cause = (
            f"this architecture is not supported: its {type(processor).__name__} does not return one image per frame"
        )
        raise UnsupportedArchitectureError(cause, hints=[CHAT_MODEL_HINT, *UNSUPPORTED_MODEL_HINTS]) from error
    return {"size": [height, width], "transform": describe_image_processor(processor)}


@cacheable_conversion
def describe_image_processor(processor: Any) -> dict[str, Any]:
    """Return the fields of an `ImageTransform` that matches the processor, as verified on random images."""
    name = type(processor).__name__
    try:
        generic = _parse_processor(processor)  # from the options that all processors have
        specific = _apply_model_options(generic, processor)  # with the architecture's own options too
    except (AttributeError, KeyError, TypeError, ValueError) as error:
        raise ConversionError(f"{name} is not supported ({one_line_message(error)})") from error
    images = [np.random.default_rng(0).integers(0, LEVELS, (*size, 3), np.uint8) for size in PROBE_SIZES]
    probes = [(rgb, apply_image_processor(processor, rgb)) for rgb in images]
    # (transform, allowed error in uint8 intensity levels), in order of preference. The first candidate may be off by
    # one level, because earlier releases used it and their embeddings must not change.
    candidates = [(generic, 1), (replace(specific, backend="pytorch"), 0), (specific, 0)]
    for transform, levels in candidates:
        if all(_is_within(levels, transform, rgb, expected) for rgb, expected in probes):
            return asdict(transform)
    raise ConversionError(f"{name} could not be reproduced on test images")


def build_processor_transform(
    conversion: Conversion, load_processor: Callable[[], Any], settings: ResizeSettings | None = None
) -> Callable[[RGB], npt.NDArray[Any]]:
    """Build the converted image transform. If the conversion has failed, use transformers' processor instead."""
    return build_image_transform(conversion, lambda: partial(apply_image_processor, load_processor()), settings)


def apply_image_processor(processor: Any, rgb: RGB, **overrides: Any) -> Floats:
    """Apply the library's processor to a frame: uint8 (H, W, 3) → float32 (3, h, w)."""
    options = {"input_data_format": "channels_last", "return_tensors": "pt", **overrides}
    if hasattr(processor, "do_sample_frames"):  # a video processor
        outputs = processor(rgb[None], **options, do_sample_frames=False)
    else:
        outputs = processor([rgb], **options)
    batch = np.asarray(next(iter(outputs.values())), np.float32)  # the pixels, whose key depends on the processor
    return batch.reshape(batch.shape[-3:])  # drop the batch and time axes


def build_audio_transform(name: str, options: Mapping[str, Any]) -> Callable[[Floats], npt.NDArray[np.float32]]:
    """Build the transform, float32 (n,) → model input, from the result of `describe_audio_processor`."""
    arguments = {key: np.array(value) if key == "filters" else value for key, value in options.items()}
    _, transform = AUDIO_TRANSFORMS[name]
    return lambda samples: np.asarray(transform(samples, **arguments), np.float32)


def build_extractor_transform(
    conversion: Conversion, load_extractor: Callable[[], Any]
) -> Callable[[Floats], npt.NDArray[np.float32]]:
    """Build the converted audio transform. If the conversion has failed, use transformers' feature extractor."""
    try:
        return build_audio_transform(**unwrap_conversion(conversion))
    except ConversionError as error:
        report_fallback(f"{error}; preprocessing with transformers, which takes seconds to import")
        return partial(apply_audio_processor, load_extractor())


@cacheable_conversion
def describe_audio_processor(extractor: Any, model_type: str) -> dict[str, Any]:
    """Return the name and options of the NumPy transform that matches the feature extractor, as verified on noise."""
    name = model_type if model_type in AUDIO_TRANSFORMS else "waveform"
    read_options, _ = AUDIO_TRANSFORMS[name]
    try:
        options = read_options(extractor)
        for seconds in (1.0, 3.3):  # two arbitrary durations, which need different amounts of padding
            noise = np.random.default_rng(0).normal(0, 0.1, round(seconds * extractor.sampling_rate)).astype(np.float32)
            actual = build_audio_transform(name, options)(noise)
            expected = apply_audio_processor(extractor, noise)
            tolerance = AUDIO_TOLERANCE * np.abs(expected).max()
            if actual.shape != expected.shape or np.abs(actual - expected).max() > tolerance:
                raise ConversionError(f"{type(extractor).__name__} could not be reproduced on test audio")
    except (AttributeError, TypeError, ValueError) as error:
        raise ConversionError(f"{type(extractor).__name__} is not supported ({one_line_message(error)})") from error
    return {"name": name, "options": options}


def apply_audio_processor(extractor: Any, samples: Floats) -> npt.NDArray[np.float32]:
    """Apply the library's feature extractor to mono audio: float32 (n,) in [-1, 1] → model input."""
    batch = extractor(samples, sampling_rate=extractor.sampling_rate, return_tensors="np")
    return np.asarray(batch[extractor.model_input_names[0]][0], np.float32)


def _parse_processor(processor: Any) -> ImageTransform:
    """Build an `ImageTransform` from the resize, crop and normalization options that all processors have."""
    size, crop = processor.size, processor.crop_size
    fields: dict[str, Any] = {"rounds_centre_down": True}
    if processor.do_resize:
        if size.get("longest_edge") or size.get("max_height"):
            raise ValueError("it limits the longer side of images")
        short = size.get("shortest_edge")
        fields["resize"] = (short,) if short else (size["height"], size["width"])
        fields["interpolation"] = PIL_FILTERS[int(processor.resample)]
    if processor.do_center_crop:
        fields["crop"] = (crop["height"], crop["width"])
    # Rescaling and normalization become a lookup table: the processor's output for a ramp of all pixel values.
    ramp = np.tile(np.arange(LEVELS, dtype=np.uint8)[:, None], (LEVELS, 1, 3))  # (H, W, 3); column x has the value x
    # Keep one row of the output: (3, LEVELS).
    values = apply_image_processor(processor, ramp, do_resize=False, do_center_crop=False)[:, 0]
    return ImageTransform(**fields, values=tuple(map(tuple, values.astype(float).tolist())))


def _apply_model_options(transform: ImageTransform, processor: Any) -> ImageTransform:
    """Apply the options that are specific to an architecture. ResNet, RegNet and CvT use ConvNeXt's processor."""
    transform = replace(transform, is_bgr=bool(getattr(processor, "do_flip_channel_order", False)))
    if not transform.resize:
        return transform
    side = transform.resize[0]
    # These processors resize to more than the declared size, and then crop the center (LeViT: 224 of 256 pixels).
    match type(processor).__name__.partition("ImageProcessor")[0]:
        case "ConvNext" if side >= CONVNEXT_WARP_SIDE:
            return replace(transform, resize=(side, side))
        case "ConvNext":
            return replace(transform, resize=(int(side / processor.crop_pct),), crop=(side, side))
        case "PoolFormer" if processor.crop_pct:
            return replace(transform, resize=(int(side / processor.crop_pct),))
        case "Levit" if len(transform.resize) == 1:
            return replace(transform, resize=(int(256 / 224 * side),))
    return transform


def _is_within(levels: int, transform: ImageTransform, rgb: RGB, expected: Floats) -> bool:
    """Return whether `transform(rgb)` differs from `expected` by at most `levels` uint8 intensity levels."""
    # The size of one intensity level after normalization, per channel. The 0.01 below allows for rounding errors.
    step = np.abs(np.diff(transform.values, axis=1)).max(axis=1)[:, None, None]
    actual = transform(rgb)
    return actual.shape == expected.shape and bool((np.abs(actual - expected) <= (levels + 0.01) * step).all())


def _normalize_waveform(samples: Floats, *, normalize: bool) -> Floats:
    return (samples - samples.mean()) / np.sqrt(samples.var() + 1e-7) if normalize else samples


def _whisper_spectrogram(samples: Floats, *, length: int, size: int, hop: int, filters: Floats) -> Floats:
    """Log-mel spectrogram (bands, frames). Short audio is padded with silence."""
    bands = np.log10(_centered_mel_power(samples, length, size, hop, filters)[:-1])
    return (np.maximum(bands, bands.max() - WHISPER_DYNAMIC_RANGE).T + 4) / 4  # to about [-1, 1]


def _clap_spectrogram(samples: Floats, *, length: int, size: int, hop: int, copies: int, filters: Floats) -> Floats:
    """Mel spectrogram in decibels (copies, frames, bands). Short audio is repeated as often as it fits, then padded."""
    repeated = np.tile(samples, length // len(samples))
    return np.stack([10 * np.log10(_centered_mel_power(repeated, length, size, hop, filters))] * copies)


def _ast_spectrogram(samples: Floats, *, frames: int, mean: float, std: float, filters: Floats) -> Floats:
    """Kaldi-style filter bank features (frames, bands), zero-padded before normalization."""
    bands = _kaldi_filter_bank(samples, np.hanning(KALDI_FRAME), filters)[:frames]
    return (np.pad(bands, ((0, frames - len(bands)), (0, 0))) - mean) / (2 * std)


def _w2v_bert_spectrogram(samples: Floats, *, stride: int, filters: Floats) -> Floats:
    """Kaldi-style filter bank features, normalized per band and stacked: (frames // stride, stride · bands)."""
    bands = _kaldi_filter_bank(samples * INT16_SCALE, np.hanning(KALDI_FRAME) ** POVEY_EXPONENT, filters)
    normalized = (bands - bands.mean(axis=0)) / np.sqrt(bands.var(axis=0, ddof=1) + 1e-7)
    steps = len(bands) // stride
    return normalized[: steps * stride].reshape(steps, -1)


def _kaldi_filter_bank(samples: Floats, taper: Floats, filters: Floats) -> Floats:
    """Log-mel energies (frames, bands)."""
    windows = np.lib.stride_tricks.sliding_window_view(samples.astype(np.float64), KALDI_FRAME)[::KALDI_HOP]
    centered = windows - windows.mean(axis=1, keepdims=True)
    emphasized = centered - KALDI_PREEMPHASIS * np.concatenate([centered[:, :1], centered[:, :-1]], axis=1)
    power = _mel_power(emphasized, taper, KALDI_FFT_SIZE, filters)
    return np.log(np.maximum(power, np.finfo(np.float32).eps))


def _centered_mel_power(samples: Floats, length: int, size: int, hop: int, filters: Floats) -> Floats:
    """Mel power (T, bands) of audio zero-padded to `length`, from a centered, reflect-padded STFT."""
    padded = np.pad(samples, (0, length - len(samples)))
    reflected = np.pad(padded.astype(np.float64), size // 2, mode="reflect")
    windows = np.lib.stride_tricks.sliding_window_view(reflected, size)[::hop]
    return np.maximum(_mel_power(windows, np.hanning(size + 1)[:-1], size, filters), MIN_POWER)


def _mel_power(windows: Floats, taper: Floats, fft_size: int, filters: Floats) -> Floats:
    """Windows (T, n), taper (n,) and filters (fft_size / 2 + 1, bands) → power (T, bands)."""
    return np.abs(np.fft.rfft(windows * taper, fft_size)) ** 2 @ filters


# {model type: (function that reads options from a feature extractor, NumPy transform that takes these options)}. Other
# model types use the entry "waveform".
AUDIO_TRANSFORMS: dict[str, tuple[Callable[[Any], dict[str, Any]], Callable[..., Floats]]] = {
    "waveform": (lambda extractor: {"normalize": bool(extractor.do_normalize)}, _normalize_waveform),
    "wav2vec2-bert": (
        lambda extractor: {"stride": extractor.stride, "filters": extractor.mel_filters.tolist()},
        _w2v_bert_spectrogram,
    ),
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
