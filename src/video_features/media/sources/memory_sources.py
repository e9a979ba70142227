"""Sources without a path: the bytes of a video file, a pipe, or a torchcodec decoder."""

import hashlib
import io
import logging
import sys
from abc import ABC, abstractmethod
from collections.abc import Mapping
from functools import cached_property
from pathlib import PureWindowsPath
from typing import Any

import numpy as np
import numpy.typing as npt

from ..._utils.logs import warn_if_slow
from ...errors import MediaError, SettingsError
from ...storage.paths.locations import display_location
from .pipe_formats import JPEG_START, read_pipe_head

log = logging.getLogger(__name__)

PIPE_LOCATION = "pipe"  # what messages call a pipe
UNSTREAMABLE_PIPE_WARNING = (
    "pipe: its data so far is in no format that can be decoded while it arrives, so there may be no results until it "
    "ends; for a live stream, write NUT or MPEG-TS: ffmpeg -i INPUT -c copy -f nut -"
)
WHOLE_PIPE_WARNING = (
    "pipe: there are no results until it ends; for a live stream, pass the pipe itself to extractor.iter_extract"
)


class MemoryVideo(ABC):
    """A video that has no path. Like an array, it is identified by a digest of its content.

    Attributes:
        name: The stem of the file that it came from, if that is known.
        is_from_pipe: Whether it came from a file object that cannot seek.
    """

    name = ""
    is_from_pipe = False
    size_bytes: int | None = None

    @abstractmethod
    def compute_sha256(self) -> str: ...


class EncodedVideo(MemoryVideo):
    def __init__(self, content: bytes, path: object = None, *, is_from_pipe: bool = False) -> None:
        self.is_from_pipe = is_from_pipe
        self.content = content
        self.size_bytes = len(content)
        self.name = PureWindowsPath(display_location(path)).stem if isinstance(path, str) else ""

    def compute_sha256(self) -> str:
        return hashlib.sha256(self.content).hexdigest()


class DecoderVideo(MemoryVideo):
    """A torchcodec `VideoDecoder`. It does not expose its file, so the video is identified by its decoded frames."""

    def __init__(self, decoder: Any) -> None:
        self.decoder = decoder
        self._can_compare_times = True

    def __reduce__(self) -> Any:
        raise SettingsError("a VideoDecoder cannot be sent to another process", hints=["pass its path or its bytes"])

    def read_frame(self, index: int) -> tuple[npt.NDArray[np.uint8], float, float]:
        """Return a frame (H, W, 3), its presentation time and its duration."""
        frame = self.decoder.get_frame_at(index)
        rgb = frame.data.cpu().numpy()
        if rgb.dtype != np.uint8:
            raise MediaError(f"expected a VideoDecoder that returns uint8, found {rgb.dtype}")
        if rgb.shape[-1] != 3:
            rgb = rgb.transpose(1, 2, 0)
        return np.ascontiguousarray(rgb), frame.pts_seconds, frame.duration_seconds

    @cached_property
    def frame_boundaries(self) -> list[float]:
        """The start of each frame, and the end of the last, in seconds. Decodes as few frames as possible."""
        if "_scan" in vars(self):
            return self._scan[1]
        count = len(self.decoder)
        starts: list[float] = []
        for index in range(count - 1):
            seconds = self._guess_start(starts)
            starts.append(self.decoder.get_frame_at(index).pts_seconds if seconds is None else seconds)
        _, seconds, duration = self.read_frame(count - 1)
        return [*starts, seconds, seconds + duration]

    def _guess_start(self, earlier: list[float]) -> float | None:
        """Return the start of the next frame if it follows after the same interval as before, give or take a tick.

        torchcodec returns a time only with a decoded frame, but it can compare a time with its index of the packets.
        That function is private, so all frames are decoded if it fails.
        """
        if len(earlier) < 2 or not self._can_compare_times:
            return None
        try:
            has_start = sys.modules["torchcodec._core"]._test_frame_pts_equality
            numerator, denominator = self.decoder.metadata.time_base.as_integer_ratio()
            ticks = round((2 * earlier[-1] - earlier[-2]) * denominator / numerator)
            for guess in (ticks, ticks + 1, ticks - 1):
                seconds = float(guess * numerator / denominator)
                if has_start(self.decoder._decoder, frame_index=len(earlier), pts_seconds_to_test=seconds):
                    return seconds
        except (KeyError, AttributeError, TypeError, RuntimeError) as error:  # as with seek_mode="approximate"
            log.debug("Decoding all frames to find their times: %s", error)
            self._can_compare_times = False
        return None

    @cached_property
    def _scan(self) -> tuple[str, list[float]]:
        """The SHA-256 and the frame boundaries, from one pass over all frames."""
        digest = hashlib.sha256()
        times = [0.0]
        for index in range(len(self.decoder)):
            rgb, seconds, duration = self.read_frame(index)
            digest.update(rgb.data)
            times[-1:] = [seconds, seconds + duration]  # this frame's start replaces the previous frame's end
        digest.update(repr(times).encode())
        return digest.hexdigest(), times

    def compute_sha256(self) -> str:
        return self._scan[0]


class Pipe(MemoryVideo):
    """A binary file that cannot seek, whose `head` has already been read."""

    def __init__(self, file: Any, head: bytes) -> None:
        if isinstance(file, io.BufferedReader) and isinstance(file.raw, io.FileIO):
            # Switch to the unbuffered file. A buffered read holds a lock while it waits for data, which would keep the
            # caller from closing a stalled pipe or exiting.
            head += file.read1()
            self._buffered_file = file  # keep a reference: garbage collection would close the raw file
            file = file.raw
        self.is_mjpeg = head.startswith(JPEG_START)
        self._head = head
        self._read = getattr(file, "read1", file.read)

    def read_available(self, size: int) -> bytes:
        data, self._head = self._head[:size], self._head[size:]
        return data or self._read(size)

    def compute_sha256(self) -> str:
        raise MediaError("a pipe that is read while it arrives has no digest")


def convert_pipe(value: Any) -> Any:
    """Convert a pipe to a `Pipe` if its format can be streamed, or else read all of it. Other values pass through."""
    if not _is_binary_file(value) or (hasattr(value, "seekable") and value.seekable()):
        return value
    # Wait for the first byte before starting the warning's timer, because the writer may just be slow to start.
    first_byte = value.read(1)
    if not first_byte:
        raise MediaError(f"{PIPE_LOCATION}: it ended without any data", hints=["did the program that writes it fail?"])
    with warn_if_slow(log, UNSTREAMABLE_PIPE_WARNING):
        head = read_pipe_head(value, first_byte)
        if head.can_stream:
            return Pipe(value, head.content)
        return EncodedVideo(head.content + value.read(), is_from_pipe=True)


def convert_memory_video(value: Any) -> Any:
    """Convert bytes, a binary file, `{"bytes", "path"}` or a decoder to a source. Other values pass through."""
    # Hugging Face `datasets` keeps the original `{"bytes", "path"}` value on the decoders that it returns.
    value = getattr(value, "_hf_encoded", value)
    if isinstance(value, Mapping) and "bytes" in value and value.keys() <= {"bytes", "path"}:
        if isinstance(value["bytes"], bytes | bytearray | memoryview):
            return EncodedVideo(bytes(value["bytes"]), value.get("path"))
        if value["bytes"] is None:
            return value.get("path")
    if isinstance(value, bytes | bytearray | memoryview):
        return EncodedVideo(bytes(value))
    if hasattr(value, "get_frame_at") and hasattr(value, "metadata"):  # torchcodec's VideoDecoder
        return DecoderVideo(value)
    if _is_binary_file(value):
        return _read_whole(value)
    return value


def _is_binary_file(value: Any) -> bool:
    """Return True for a file object in binary mode. A text file is treated as an iterable of paths instead."""
    return callable(getattr(value, "read", None)) and not hasattr(value, "__fspath__") and value.read(0) == b""


def _read_whole(file: Any) -> EncodedVideo:
    """Read from the start if the file can seek, and leave its position as it was."""
    path = getattr(file, "name", None)
    try:
        position = file.tell()
        file.seek(0)
    except AttributeError, OSError:  # the file cannot seek, like a pipe or an HTTP response
        with warn_if_slow(log, WHOLE_PIPE_WARNING):
            return EncodedVideo(file.read(), path, is_from_pipe=True)
    content = file.read()
    file.seek(position)
    return EncodedVideo(content, path)
