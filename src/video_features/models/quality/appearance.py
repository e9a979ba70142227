"""The measures of a single frame: sharpness, brightness, contrast and borders."""

from __future__ import annotations

from typing import NamedTuple

import cv2
import numpy as np
import numpy.typing as npt

from .gray_frames import ActiveImage

REBLUR_SIGMA = 1.25  # pixels: 0.5% of the shorter side
NOISE_ENERGY = 0.05  # (levels per pixel)²; the rounding to 8 bits must not make a blank frame look sharp


class Appearance(NamedTuple):
    sharpness: float
    brightness: float
    contrast: float
    borders: float


def measure_appearance(frame: ActiveImage) -> Appearance:
    image = frame.pixels.astype(np.float32)
    mean, deviation = (statistic.item() / 255 for statistic in cv2.meanStdDev(image))
    return Appearance(_measure_sharpness(image), mean, deviation, 1 - frame.area.share)


def _measure_sharpness(image: npt.NDArray[np.float32]) -> float:
    """Return the share of the gradient energy that a slight blur removes. A blurry image has little to lose.

    Unlike the variance of the Laplacian, this ratio does not depend on contrast or on the number of edges. For edges
    with a Gaussian profile of width σ, it is 1 − σ / √(σ² + REBLUR_SIGMA²).
    """
    energy = _measure_gradient_energy(image)
    remaining = _measure_gradient_energy(cv2.GaussianBlur(image, (0, 0), REBLUR_SIGMA))
    return max(0.0, energy - remaining) / (energy + NOISE_ENERGY)


def _measure_gradient_energy(image: npt.NDArray[np.float32]) -> float:
    gradients = (cv2.Sobel(image, cv2.CV_32F, dx, 1 - dx, scale=1 / 8) for dx in (0, 1))
    return sum(cv2.norm(gradient, cv2.NORM_L2SQR) for gradient in gradients) / image.size
