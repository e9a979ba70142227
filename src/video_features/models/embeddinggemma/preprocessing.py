"""EmbeddingGemma's image and audio preprocessing in NumPy.

Frames keep their aspect ratio, so their number of patches varies. Each frame is padded to the maximum number of tokens,
and audio to the full window length. All videos then have the same input shape, so the model is converted to OpenVINO
only once.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt

from ...extraction import RGB, ImageTransform
from .._library_transforms import PROBE_SIZES

Floats = npt.NDArray[np.float32]

PADDING = -1  # the position of a padding patch


@dataclass(frozen=True)
class Patchifier:
    """Cuts a frame, uint8 (H, W, 3), into patches, float32 (patches, 3 · patch_size² + 2).

    Each row holds the pixels of one patch, followed by the patch's (x, y) position.

    The patches that are pooled into one token are adjacent. With `kernel=2`, their order is:

        0 1 4 5
        2 3 6 7
    """

    max_tokens: int
    patch_size: int
    kernel: int  # patches per side of a token

    def __call__(self, rgb: RGB) -> Floats:
        patch, kernel = self.patch_size, self.kernel
        rows, columns = self._get_token_grid(*rgb.shape[:2])
        size = rows * kernel * patch, columns * kernel * patch
        resized = ImageTransform(resize=size, interpolation="bicubic", backend="pytorch", keeps_levels=True)(rgb)
        pixels = resized.reshape(3, rows, kernel, patch, columns, kernel, patch).transpose(1, 4, 2, 5, 3, 6, 0)
        row, column, y, x = np.indices((rows, columns, kernel, kernel)).reshape(4, -1)
        patches = np.zeros(self.shape, np.float32)
        patches[: len(x), :-2] = pixels.reshape(len(x), -1) * np.float32(1 / 255)
        patches[: len(x), -2:] = np.stack([column * kernel + x, row * kernel + y], axis=1)
        patches[len(x) :, -2:] = PADDING
        return patches

    @property
    def shape(self) -> tuple[int, int]:
        return self.max_tokens * self.kernel**2, 3 * self.patch_size**2 + 2

    def _get_token_grid(self, height: int, width: int) -> tuple[int, int]:
        """Return the largest token grid (rows, columns) with the frame's aspect ratio and at most `max_tokens`."""
        side = self.kernel * self.patch_size
        scale = math.sqrt(self.max_tokens * side**2 / (height * width))
        rows, columns = math.floor(scale * height / side), math.floor(scale * width / side)
        if rows == 0:
            return 1, self.max_tokens
        if columns == 0:
            return self.max_tokens, 1
        return rows, columns

    def matches(self, processor: Any) -> bool:
        """Whether transformers' image or video processor gives the same patches for random images."""
        options = {"do_sample_frames": False} if hasattr(processor, "do_sample_frames") else {}
        for size in PROBE_SIZES:
            rgb = np.random.default_rng(0).integers(0, 256, (*size, 3), np.uint8)
            batch = processor(rgb[None], max_soft_tokens=self.max_tokens, return_tensors="np", **options)
            pixels, positions = list(batch.values())[:2]
            expected = np.concatenate([pixels[0], positions[0]], axis=1)
            actual, expected = _sort_by_position(self(rgb)), _sort_by_position(expected)
            if actual.shape != expected.shape or not np.allclose(actual, expected, rtol=0, atol=1e-6):
                return False
        return True


@dataclass(frozen=True)
class LogMelSpectrogram:
    """Maps mono audio, float32 (n,), to log-mel frames, float32 (frames, bands)."""

    frame_length: int
    hop_length: int
    floor: float
    filters: npt.NDArray[np.float64]  # (frequencies, bands)

    def __call__(self, samples: Floats) -> Floats:
        # Drop the last sample, because transformers emits a spectrogram frame only if one more sample follows it.
        padded = np.pad(samples, (self.frame_length // 2, 0))[:-1]
        frames = np.lib.stride_tricks.sliding_window_view(padded, self.frame_length)[:: self.hop_length]
        taper = np.hanning(self.frame_length + 1)[:-1].astype(np.float32)
        magnitudes = np.abs(np.fft.rfft(frames * taper, 2 * (len(self.filters) - 1)))
        return np.log(magnitudes @ self.filters + self.floor).astype(np.float32)

    def with_mask(self, window_size: int, samples: Floats) -> Floats:
        """Return the spectrogram of `samples`, padded as if the audio were `window_size` samples long.

        An extra last band serves as the mask: it is 0 for padding, and 1 elsewhere.
        """
        frames = np.pad(self(samples), ((0, 0), (0, 1)), constant_values=1)
        return np.pad(frames, ((0, window_size // self.hop_length - len(frames)), (0, 0)))

    def matches(self, extractor: Any) -> bool:
        """Whether transformers' feature extractor gives the same frames for noise."""
        noise = np.random.default_rng(0).normal(0, 0.1, 17_000).astype(np.float32)
        batch = extractor([noise], return_tensors="np")
        expected = batch["input_features"][0][batch["input_features_mask"][0]]
        actual = self(noise)
        return actual.shape == expected.shape and np.allclose(actual, expected, rtol=0, atol=1e-4)


def collate_frames(frames: Sequence[Floats]) -> list[npt.NDArray[Any]]:
    """Results of `Patchifier` → pixels (T, patches, 3 · patch_size²) and int64 positions (T, patches, 2)."""
    clip = np.stack(frames)
    return [clip[..., :-2], clip[..., -2:].astype(np.int64)]


def pack_frame_and_audio(patchify: Patchifier, frame: tuple[RGB, Floats]) -> Floats:
    """Join a frame's patches and its audio into one flat array."""
    rgb, samples = frame
    return np.concatenate([patchify(rgb).ravel(), samples])


def collate_frames_and_audio(
    patchify: Patchifier, spectrogram: LogMelSpectrogram, frames: Sequence[Floats]
) -> list[npt.NDArray[Any]]:
    """Unpack the results of `pack_frame_and_audio` into the clip's pixels, patch positions and spectrogram."""
    size = math.prod(patchify.shape)
    samples = np.concatenate([frame[size:] for frame in frames])
    patches = [frame[:size].reshape(patchify.shape) for frame in frames]
    return [*collate_frames(patches), spectrogram.with_mask(len(samples), samples)]


def _sort_by_position(patches: Floats) -> Floats:
    """Sort patches by y and then x, which are their last two columns."""
    return patches[np.lexsort(patches[:, -2:].T)]
