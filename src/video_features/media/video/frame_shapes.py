"""The shape of a video's frames at given times. It changes with the resolution, and with a rotation in the stream."""

import logging
from bisect import bisect_left
from collections.abc import Sequence
from fractions import Fraction
from itertools import chain
from typing import cast

import av
from av.video.codeccontext import VideoCodecContext
from av.video.frame import VideoFrame

from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ..containers.container import get_same_stream
from ..containers.ffmpeg_calls import FFMPEG_ERRORS
from ..open_source import open_source
from ..rendering.alpha import decode_first_frame
from ..rendering.side_data import UPRIGHT, read_display_layout
from ..source import Frame, ReadOptions, iter_samples
from ..timeline.segments import Segment
from .video_track import VideoFileTrack

log = logging.getLogger(__name__)


def measure_frames(
    location: str, options: ReadOptions, times: Sequence[float], fps: float | None
) -> list[tuple[int, int]]:
    """Return the height and width of the frames that are displayed at ascending times. Raises MediaError.

    `fps` is the frame rate of a source that has none. Usually, only keyframes are decoded.
    """
    with open_source(location, fps=fps or 1) as source:
        source.warnings.is_quiet = True  # the extraction has reported them
        track = source.frame_track(options)
        if isinstance(track, VideoFileTrack) and _has_first_shape(track, times[0], times[-1]):
            return [next(iter_samples(source, track)).shape] * len(times)
    return _measure_each_frame(location, options, times, fps)


def has_stream_rotation(track: VideoFileTrack) -> bool:
    """Return whether the first frame is rotated or mirrored by SEI messages in the stream, which browsers ignore."""
    if track.codec not in ("h264", "hevc"):
        return False
    # Unlike the stream's own decoder, a new one lacks the container's rotation.
    decoder = cast(VideoCodecContext, av.CodecContext.create(track.codec, "r"))
    decoder.extradata = track.stream.codec_context.extradata
    with log_and_ignore(FFMPEG_ERRORS, log, "Assuming no rotation"), track.container.reopen() as reopened:
        packets = reopened.handle.demux(get_same_stream(reopened.handle, track.stream))
        for frame in chain.from_iterable(map(decoder.decode, packets)):
            return read_display_layout(frame).orientation != UPRIGHT
    return False


def _has_first_shape(track: VideoFileTrack, start: float, end: float) -> bool:
    """Return whether the keyframes show that all frames of a time range have the shape of the video's first frame."""

    def describe(frame: VideoFrame) -> tuple[int, int, int]:
        return frame.width, frame.height, frame.rotation

    if has_stream_rotation(track):  # it applies to single frames
        return False
    expected = describe(decode_first_frame(track.container, track.stream))
    reaches_start = False
    with log_and_ignore(FFMPEG_ERRORS, log, "Measuring each frame"), track.container.reopen() as reopened:
        stream = get_same_stream(reopened.handle, track.stream)
        stream.codec_context.skip_frame = "NONKEY"
        reopened.handle.seek(int((start + track.container.clock_start) * av.time_base))
        for keyframe in reopened.handle.decode(stream):
            if keyframe.pts is None or describe(keyframe) != expected:
                return False
            seconds = track.container.to_seconds(track.stream, keyframe.pts)
            reaches_start |= seconds <= start  # a seek may land too late
            if seconds >= end:
                break
        return reaches_start
    return False


def _measure_each_frame(
    location: str, options: ReadOptions, times: Sequence[float], fps: float | None
) -> list[tuple[int, int]]:
    """A time after the last frame gets the shape of that frame."""

    def is_wanted(start: Fraction, end: Fraction) -> bool:
        position = bisect_left(times, start)
        return position < len(times) and times[position] < end

    shapes: list[tuple[int, int]] = []
    segment = Segment(Fraction(max(0.0, times[0])).limit_denominator(1000))
    with open_source(location, fps=fps or 1, segment=segment) as source:
        source.warnings.is_quiet = True
        track = source.frame_track(options)
        for _, frame in source.samples([track], is_wanted):
            if isinstance(frame, Frame) and is_wanted(frame.seconds, frame.end_seconds):
                shapes += [frame.shape] * (bisect_left(times, frame.end_seconds) - len(shapes))
            if len(shapes) == len(times):
                return shapes
    if not shapes:
        raise MediaError(f"{source.location}: no frame at {times[0]:g} s")
    return shapes + shapes[-1:] * (len(times) - len(shapes))
