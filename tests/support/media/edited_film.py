"""A film edited together from real footage, so that its transitions are known."""

from typing import NamedTuple

import av
import numpy as np
import numpy.typing as npt

from video_features.cli.demo import packaged_video

Frames = npt.NDArray[np.uint8]
SHOT = 28  # frames between two transitions
# The first frame of each take. bikes has its own cuts, before the frames 30, 76, 137, 187 and 242.
TAKES = [
    ("bikes", 77),
    ("bigbuckbunny", 0),
    ("bikes", 138),
    ("carphone_pristine", 0),
    ("bikes", 188),
    ("bigbuckbunny", 60),
]
EDITS = [("cut", 0), ("dissolve", 8), ("cut", 0), ("dip", 16), ("cut", 0), ("dissolve", 12)] * 2


class Edit(NamedTuple):
    """A transition. Frames `first` to `stop` belong to neither shot; for a cut, both are the next shot's first."""

    kind: str
    first: int
    stop: int


def small_frames(name: str, width: int = 48, height: int = 27) -> Frames:
    """All frames of a video, resized by FFmpeg as by TransNetV2's authors."""
    with av.open(str(packaged_video(name))) as container:
        frames = container.decode(video=0)
        return np.stack(
            [frame.reformat(width, height, "rgb24", interpolation="BICUBIC").to_ndarray() for frame in frames]
        )


def edited() -> tuple[Frames, list[Edit]]:
    videos = {name: small_frames(name) for name in dict(TAKES)}
    takes = [videos[name][first:] for name, first in (*TAKES, *TAKES[2:], *TAKES[:3])]
    film, edits, rest = list(takes[0][:SHOT]), [], takes[0][SHOT:]
    for (kind, length), take in zip(EDITS, takes[1:], strict=True):
        edits.append(Edit(kind, len(film), len(film) + length))
        for k in range(length):
            share = (k + 1) / (length + 1)
            old, new = (1 - share, share) if kind == "dissolve" else (max(0, 1 - 3 * share), max(0, 3 * share - 2))
            film.append((old * rest[k] + new * take[k]).astype(np.uint8))
        film += list(take[length : length + SHOT])
        rest = take[length + SHOT :]
    return np.stack(film), edits
