"""Renders optical flow as an MP4 video, with each frame above its color-coded flow."""

import logging
from collections import deque
from fractions import Fraction
from pathlib import Path

import av
import numpy as np
import PIL.Image
from av.container import OutputContainer

from .._utils.logs import log_and_ignore
from ..errors import WriteError, describe_os_error
from ..media import RGB, Frame
from ..media.encoding.video_encoder import VideoEncoder, open_output
from ..results.flow_image import flow_to_image
from .buffers import Array, OutputBuffer

log = logging.getLogger(__name__)

CODECS = ("libx264", "mpeg4")  # in order of preference; an FFmpeg build may lack the first
NOMINAL_FPS = Fraction(25)  # the codecs require a rate, but playback follows the pts


class FlowPreviewWriter:
    """An `OutputBuffer` that passes flow on to `buffer` and also encodes it as an MP4 file.

    Flow k is displayed below frame k, at that frame's time. See `flow_to_image` for the colors.
    """

    def __init__(self, path: Path, buffer: OutputBuffer) -> None:
        self.path = path
        self._buffer = buffer
        self._pending_frames: deque[Frame] = deque()  # frames whose flow has not been computed yet
        self._container: OutputContainer | None = None
        self._encoder: VideoEncoder | None = None

    def add_frame(self, frame: Frame) -> None:
        self._pending_frames.append(frame)

    def append(self, flow: Array) -> None:
        self._buffer.append(flow)
        frame = self._pending_frames.popleft()
        image = av.VideoFrame.from_ndarray(self._render(frame.rgb, flow), format="rgb24")
        try:
            if self._encoder is None:
                self._encoder = self._open(image.width, image.height)
            self._encoder.write(image, frame.seconds, frame.end_seconds)
        except (av.error.FFmpegError, OSError) as error:
            raise self._write_error(error) from error

    def finish(self, count: int) -> Array | Path:
        assert self._container is not None and self._encoder is not None
        try:
            self._encoder.finish()
            self._container.close()
        except (av.error.FFmpegError, OSError) as error:
            raise self._write_error(error) from error
        return self._buffer.finish(count)

    def close(self) -> None:
        if self._container is not None:
            with log_and_ignore((av.error.FFmpegError, OSError), log, "Cannot close the preview"):
                self._container.close()

    def _open(self, width: int, height: int) -> VideoEncoder:
        self.path.parent.mkdir(parents=True, exist_ok=True)
        self._container = open_output(self.path)
        codec = next(name for name in CODECS if name in av.codecs_available)
        return VideoEncoder(self._container, av.VideoFrame(width, height, "yuv420p"), NOMINAL_FPS, codec=codec)

    @staticmethod
    def _render(rgb: RGB, flow: Array) -> RGB:
        """Stack a frame and its (2, h, w) flow to (2 h, w, 3). An odd w is padded, as the codecs need even sizes."""
        height, width = flow.shape[1:]
        frame = np.asarray(PIL.Image.fromarray(rgb).resize((width, height), PIL.Image.Resampling.BILINEAR))
        return np.pad(np.concatenate([frame, flow_to_image(flow)]), ((0, 0), (0, width % 2), (0, 0)), mode="edge")

    def _write_error(self, error: Exception) -> WriteError:
        reason = describe_os_error(error)
        return WriteError(f"{self.path.parent}: the preview cannot be written ({reason})")
