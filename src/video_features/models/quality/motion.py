"""Splits the change between two frames into camera motion and object motion.

1. Corners are tracked from the first frame to the second. The transform that fits most corners is the camera motion.
2. The second frame is warped back by that transform. After a pan or zoom over a still image, it equals the first.
3. Wherever the two still differ, dense optical flow gives the motion of objects.
4. If even the flow does not make them alike, the frames are unrelated, as at a cut.
"""

from functools import partial
from typing import NamedTuple

import cv2
import numpy as np
import numpy.typing as npt

from .gray_frames import ActiveImage, Gray, get_scaled_size, resize

Floats = npt.NDArray[np.float32]

# Frames are resized to this shorter side for comparison. All pixel lengths in this file refer to the resized frames.
SHORTER_SIDE = 144
PATCH = (7, 7)  # differences are averaged over patches, to suppress noise
NOISE_LEVELS = 2.5  # a change of up to this many gray levels (of 255) is treated as compression noise
MISALIGNMENT = 0.15  # a shift of up to this many pixels is treated as a resampling error
# Tracked corners are kept some pixels apart, so that the camera motion is estimated from the largest area of the frame
# and not from the most textured area.
MAX_CORNERS, CORNER_DISTANCE = 150, 10
MAX_ROUND_TRIP_ERROR = 1.0  # pixels, for a corner that is tracked forward and back
TRACKING_WINDOW = (16, 16)
TRACKING_CRITERIA = (cv2.TERM_CRITERIA_COUNT | cv2.TERM_CRITERIA_EPS, 10, 0.02)  # iterations, pixels
MIN_TRACKS = 10
# If the tracked corners span a smaller fraction of the frame, they belong to an object on a plain background.
MIN_BACKGROUND_SHARE = 0.25


class Change(NamedTuple):
    """The change between two frames.

    Attributes:
        camera: The mean pixel displacement due to camera motion, as a fraction of the frame's shorter side.
        objects: The mean pixel displacement after removing the camera motion, in the same unit.
        correlation: How well motion explains the change, up to 1. Unrelated frames stay below about 0.3.
    """

    camera: float = 0.0
    objects: float = 0.0
    is_frozen: bool = False
    correlation: float = 1.0


def measure_change(before: ActiveImage, after: ActiveImage) -> Change:
    """Measure the camera motion and the object motion between two frames, ignoring their black bars.

    The camera motion is estimated and undone first. The optical flow that remains is the motion of objects.
    """
    shared_area = before.area.intersect(after.area)
    crops = [shared_area.relative_to(frame.area).crop(frame.pixels) for frame in (before, after)]
    size = get_scaled_size(crops[0], SHORTER_SIDE)
    first, second = (cv2.GaussianBlur(resize(crop, size), (3, 3), 0) for crop in crops)
    if not _find_differences(first, second, misalignment=0).any():
        return Change(is_frozen=True)

    positions = np.dstack(np.meshgrid(*(np.arange(side, dtype=np.float32) for side in size)))  # (h, w, 2): x, y
    camera = _estimate_camera(first, _match_exposure(second, aligned=second, reference=first))
    # Undo the camera's motion. The first warp only serves to estimate the change of exposure more accurately.
    moved_positions = cv2.perspectiveTransform(positions, camera)
    aligned = _warp(second, moved_positions, fill=first)
    aligned = _warp(_match_exposure(second, aligned, first), moved_positions, fill=first)
    object_motion = 0.0
    differs = _find_differences(first, aligned, MISALIGNMENT)
    if differs.any():
        flow = _compute_flow(first, aligned)
        object_motion = _mean_length(flow * differs[..., None])  # without a visible change, flow is only a guess
        aligned = _warp(aligned, positions + flow, fill=first)
    return Change(
        _mean_length(moved_positions - positions), object_motion, correlation=_correlate_details(first, aligned)
    )


def _match_exposure(image: Gray, aligned: Gray, reference: Gray) -> Gray:
    """Scale the brightness of `image` to match `reference`, so that fades and flicker do not count as motion.

    The factor is estimated from `aligned`, which is `image` warped to line up with `reference`.
    """
    # Every fourth pixel is enough. Adding 0.5 avoids dividing by zero.
    gains = (reference[::4, ::4] + 0.5) / (aligned[::4, ::4] + 0.5)
    return cv2.convertScaleAbs(image, alpha=float(np.median(gains)))


def _estimate_camera(first: Gray, second: Gray) -> npt.NDArray[np.float64]:
    """Return the background's motion as a (3, 3) homography, or the identity if too little can be tracked."""
    starts, ends = _track_corners(first, second)
    # The tracked corners count as background only if there are enough of them, spread over enough of the frame.
    if len(starts) < MIN_TRACKS or cv2.contourArea(cv2.convexHull(starts)) < MIN_BACKGROUND_SHARE * first.size:
        return np.eye(3)
    similarity, _ = cv2.estimateAffinePartial2D(starts, ends, method=cv2.LMEDS)
    homography, _ = cv2.findHomography(starts, ends, cv2.LMEDS, maxIters=100)
    camera = np.eye(3) if similarity is None else np.vstack([similarity, [0, 0, 1]])
    if homography is None:
        return camera
    # Only the homography can describe a turning camera, but it is flexible enough to absorb object motion too. So
    # prefer it to the similarity transform (shift, rotation and zoom) only if it halves the error.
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
    """Return a mask of the pixels where two images differ.

    Differences that noise or a shift of up to `misalignment` pixels could cause are ignored.
    """
    difference = cv2.absdiff(first, second).astype(np.float32)
    if misalignment:
        gradient_y = cv2.Sobel(first, cv2.CV_32F, 0, 1, scale=1 / 8)
        gradient_x = cv2.Sobel(first, cv2.CV_32F, 1, 0, scale=1 / 8)
        difference -= misalignment * _length(gradient_y, gradient_x)
    return cv2.blur(difference, PATCH) > NOISE_LEVELS


def _compute_flow(first: Gray, second: Gray) -> Floats:
    algorithm = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_FAST)  # not thread-safe, but cheap to create
    algorithm.setFinestScale(1)
    algorithm.setPatchSize(6)  # small patches allow more pyramid levels, which can follow faster objects
    algorithm.setPatchStride(3)
    algorithm.setVariationalRefinementIterations(0)
    return algorithm.calc(first, second, None)


def _length(x: Floats, y: Floats) -> Floats:
    return np.sqrt(x * x + y * y)  # `cv2.magnitude` is not reproducible: its rounding depends on memory alignment


def _mean_length(vectors: Floats) -> float:
    return float(_length(*cv2.split(vectors)).mean()) / SHORTER_SIDE


def _correlate_details(first: Gray, second: Gray) -> float:
    """Return the correlation of two high-pass filtered images. It is 1 if neither has any detail."""
    a, b = (cv2.subtract(image, cv2.blur(image, PATCH), dtype=cv2.CV_32F) for image in (first, second))
    return float((2 * (a * b).mean() + 1) / ((a * a).mean() + (b * b).mean() + 1))
