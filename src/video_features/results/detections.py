"""The convention for detections: the arrays `box` and `keypoints`, in pixels of the frames that the model has read."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

BOX = "box"  # (N, 4): left, top, right, bottom
KEYPOINTS = "keypoints"  # (N, K, 2): x, y


def list_detection_keys(shapes: Mapping[str, Sequence[int]]) -> list[str]:
    """Return the keys of the arrays that follow the convention. Other names and shapes are never interpreted."""
    keys = []
    if BOX in shapes and tuple(shapes[BOX][1:]) == (4,):
        keys.append(BOX)
    if KEYPOINTS in shapes and tuple(shapes[KEYPOINTS][2:]) == (2,):
        keys.append(KEYPOINTS)
    return keys
