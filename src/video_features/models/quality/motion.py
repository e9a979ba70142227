"""Splits the change between two frames into camera motion and object motion.

1. Corners are tracked from the first frame to the second. The transform that most of them follow is the camera's.
2. The second frame is warped back by that transform. After a pan or zoom over a still image, it equals the first.
3. Wherever the two still differ, dense optical flow gives the motion of objects.
4. If even the flow does not make them alike, the frames are unrelated, as at a cut.
"""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

import cv2
import numpy as np
import numpy.typing as npt

from .gray_frames import ActiveImage, Gray, get_scaled_size, resize

Floats = npt.NDArray[np.float32]

SHORTER_SIDE = 144  # pixels; the other lengths in this file refer to this size
PATCH = (7, 7)  # differences are averaged over patches, to suppress noise
NOISE_LEVELS = 2.5  # of 255; compression alone changes a patch by less
MISALIGNMENT = 0.15  # pixels; resampling alone shifts an edge by less
MAX_CORNERS, CORNER_DISTANCE = 150, 10  # spread out, so that the largest area wins and not the most detailed one
MAX_ROUND_TRIP_ERROR = 1.0  # pixels, for a corner that is tracked forward and back
TRACKING_WINDOW = (16, 16)
TRACKING_CRITERIA = (cv2.TERM_CRITERIA_COUNT | cv2.TERM_CRITERIA_EPS, 10, 0.02)  # iterations, pixels
MIN_TRACKS = 10
MIN_BACKGROUND_SHARE = 0.25  # of the frame; tracks within a smaller area are an object on a plain background


class Change(NamedTuple):
    """The change between two frames.

    Attributes:
        camera: The mean displacement that the camera causes, in shorter sides of the frame.
        objects: The mean displacement that remains, in the same unit.
        correlation: How well motion explains the change, up to 1. Unrelated frames stay below about 0.3.
    """

    camera: float = 0.0
    objects: float = 0.0
    is_frozen: bool = False
    correlation: float = 1.0


def measure_change(before: ActiveImage, after: ActiveImage) -> Change:
    """Compare the area that is within the black bars of both frames, in the four steps of this module's docstring."""
    shared = before.area.intersect(after.area)
    crops = [shared.relative_to(frame.area).crop(frame.pixels) for frame in (before, after)]
    size = get_scaled_size(crops[0], SHORTER_SIDE)
    first, second = (cv2.GaussianBlur(resize(crop, size), (3, 3), 0) for crop in crops)
    if not _find_differences(first, second, misalignment=0).any():
        return Change(is_frozen=True)

    pixels = np.dstack(np.meshgrid(*(np.arange(side, dtype=np.float32) for side in size)))  # (h, w, 2): x, y
    camera = _estimate_camera(first, _match_exposure(second, aligned=second, reference=first))
    # Undo the camera's motion. The first warp only serves to estimate the change of exposure more accurately.
    moved = cv2.perspectiveTransform(pixels, camera)
    aligned = _warp(second, moved, fill=first)
    aligned = _warp(_match_exposure(second, aligned, first), moved, fill=first)
    objects = 0.0
    differs = _find_differences(first, aligned, MISALIGNMENT)
    if differs.any():
        flow = _compute_flow(first, aligned)
        objects = _mean_length(flow * differs[..., None])  # without a visible change, flow is only a guess
        aligned = _warp(aligned, pixels + flow, fill=first)
    return Change(_mean_length(moved - pixels), objects, correlation=_correlate_details(first, aligned))


def _match_exposure(image: Gray, aligned: Gray, reference: Gray) -> Gray:
    """Scale an image by the gain from its aligned version to the reference. Fades and flicker are not motion."""
    gains = (reference[::4, ::4] + 0.5) / (aligned[::4, ::4] + 0.5)
    return cv2.convertScaleAbs(image, alpha=float(np.median(gains)))


def _estimate_camera(first: Gray, second: Gray) -> npt.NDArray[np.float64]:
    """Return the (3, 3) homography that moves the background, or the identity if there is too little of it."""
    starts, ends = _track_corners(first, second)
    if len(starts) < MIN_TRACKS or cv2.contourArea(cv2.convexHull(starts)) < MIN_BACKGROUND_SHARE * first.size:
        return np.eye(3)
    similarity, _ = cv2.estimateAffinePartial2D(starts, ends, method=cv2.LMEDS)
    homography, _ = cv2.findHomography(starts, ends, cv2.LMEDS, maxIters=100)
    camera = np.eye(3) if similarity is None else np.vstack([similarity, [0, 0, 1]])
    if homography is None:
        return camera
    # A turning camera needs the homography, which could also absorb object motion. So it has to fit much better.
    similarity_error = _median_distance(cv2.perspectiveTransform(starts, camera), ends)
    homography_error = _median_distance(cv2.perspectiveTransform(starts, homography), ends)
    return homography if 2 * homography_error < similarity_error else camera


def _median_distance(first: Floats, second: Floats) -> float:
    return float(np.median(np.linalg.norm(first - second, axis=-1)))


def _track_corners(first: Gray, second: Gray) -> tuple[Floats, Floats]:
    """Return the positions in both frames, (n, 1, 2) each, of the corners that can be tracked there and back."""
    starts = cv2.goodFeaturesToTrack(first, MAX_CORNERS, qualityLevel=0.001, minDistance=CORNER_DISTANCE)
    if starts is None:
        return np.empty((0, 1, 2), np.float32), np.empty((0, 1, 2), np.float32)
    track = partial(cv2.calcOpticalFlowPyrLK, winSize=TRACKING_WINDOW, criteria=TRACKING_CRITERIA)
    ends, found, _ = track(first, second, starts, None)
    returns, found_again, _ = track(second, first, ends, None)
    round_trip_error = np.linalg.norm(returns - starts, axis=-1)
    is_reliable = (found & found_again).astype(bool) & (round_trip_error < MAX_ROUND_TRIP_ERROR)
    return starts[is_reliable[:, 0]], ends[is_reliable[:, 0]]


def _warp(image: Gray, positions: Floats, fill: Gray) -> Gray:
    """Sample an image at (h, w, 2) positions. Positions outside the image get the value of `fill`."""
    return cv2.remap(image, positions, None, cv2.INTER_LINEAR, dst=fill.copy(), borderMode=cv2.BORDER_TRANSPARENT)


def _find_differences(first: Gray, second: Gray, misalignment: float) -> npt.NDArray[np.bool_]:
    """Return where two images differ by more than noise and a shift of `misalignment` pixels explain."""
    difference = cv2.absdiff(first, second).astype(np.float32)
    if misalignment:
        gradient_y = cv2.Sobel(first, cv2.CV_32F, 0, 1, scale=1 / 8)
        gradient_x = cv2.Sobel(first, cv2.CV_32F, 1, 0, scale=1 / 8)
        difference -= misalignment * _length(gradient_y, gradient_x)
    return cv2.blur(difference, PATCH) > NOISE_LEVELS


def _compute_flow(first: Gray, second: Gray) -> Floats:
    algorithm = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_FAST)  # not thread-safe, but cheap to create
    algorithm.setFinestScale(1)
    algorithm.setPatchSize(6)  # small patches allow a deeper pyramid, and so faster objects
    algorithm.setPatchStride(3)
    algorithm.setVariationalRefinementIterations(0)
    return algorithm.calc(first, second, None)


def _length(x: Floats, y: Floats) -> Floats:
    return np.sqrt(x * x + y * y)  # the last bit of `cv2.magnitude` depends on memory alignment


def _mean_length(vectors: Floats) -> float:
    return float(_length(*cv2.split(vectors)).mean()) / SHORTER_SIDE


def _correlate_details(first: Gray, second: Gray) -> float:
    """Return the correlation of two high-pass filtered images. It is 1 if neither has any detail."""
    a, b = (cv2.subtract(image, cv2.blur(image, PATCH), dtype=cv2.CV_32F) for image in (first, second))
    return float((2 * (a * b).mean() + 1) / ((a * a).mean() + (b * b).mean() + 1))
