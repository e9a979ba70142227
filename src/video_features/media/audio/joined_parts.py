"""Finds the times of the audio in MPEG streams that were joined, and whose clock starts again in each part.

The frames of each part follow those of the previous part. The audio must move by the same offset, because it is
rarely exactly as long as the video:

    stored    video 0----4 0----4     audio 0-----4.1 0-----4.1
    read      video 0----4 4----8     audio 0-----4.1 4-----8.1      the overlap is trimmed
"""

import logging
from dataclasses import dataclass
from fractions import Fraction
from itertools import accumulate, pairwise
from typing import TYPE_CHECKING

from av.stream import Disposition

from ..._utils.logs import log_and_ignore
from ..._utils.signals import raise_if_stopped
from ..containers.container import Container, get_time_base, iter_packets, once_per_stream
from ..containers.ffmpeg_calls import FFMPEG_ERRORS, ratio_to_fraction
from ..timeline.timestamps import CLOCK_RESET_SECONDS, DEFAULT_FPS

if TYPE_CHECKING:
    from av.audio.stream import AudioStream
    from av.packet import Packet
    from av.stream import Stream
    from av.video.stream import VideoStream

log = logging.getLogger(__name__)

JOINABLE_FORMATS = {"hls", "mpeg", "mpegts"}


@dataclass
class _Part:
    """The packets of one stream between two resets of its clock. Times are in ticks."""

    first_packet: int  # its number among the packets of both streams
    last_dts: int
    start: int
    end: int
    has_keyframe: bool


@once_per_stream
def find_audio_offsets(container: Container, stream: AudioStream) -> list[Fraction]:
    """Return the seconds to add to the timestamps after each reset of the audio's clock, or [] if no video has any.

    Reads all packets of the file.
    """
    video = _find_video(container, stream)
    if video is None or container.format not in JOINABLE_FORMATS or container.is_live:
        return []
    parts: dict[int, list[_Part]] = {video.index: [], stream.index: []}
    frame_ticks = round(1 / (ratio_to_fraction(video.guessed_rate) or DEFAULT_FPS) / get_time_base(video))
    with container.reopen() as reopened, log_and_ignore(FFMPEG_ERRORS, log, "The scan for joined parts ended early"):
        handle = reopened.handle
        for number, packet in enumerate(iter_packets(handle, *(handle.streams[index] for index in parts))):
            raise_if_stopped()
            _add_packet(parts[packet.stream_index], packet, number, frame_ticks)
    video_parts = [part for part in parts[video.index] if part.has_keyframe]
    if len(video_parts) < 2:
        return []
    steps = (earlier.end - later.start for earlier, later in pairwise(video_parts))
    offsets = [ticks * get_time_base(video) for ticks in accumulate(steps, initial=0)]
    return [offsets[_find_nearest(video_parts, part)] for part in parts[stream.index][1:]]


def may_have_offsets(container: Container, stream: AudioStream) -> bool:
    """Return False if `find_audio_offsets` finds none. A remote file is not read for this."""
    if container.format not in JOINABLE_FORMATS:
        return False
    return not container.is_cheap_to_scan or bool(find_audio_offsets(container, stream))


def _find_video(container: Container, audio: AudioStream) -> VideoStream | None:
    """Return the first video stream that shares the audio's clock, which is that of its program."""
    programs = [{stream.index for stream in program.streams} for program in container.handle.programs]
    own = next((program for program in programs if audio.index in program), None)
    videos = (video for video in container.handle.streams.video if not video.disposition & Disposition.attached_pic)
    return next((video for video in videos if own is None or video.index in own), None)


def _add_packet(parts: list[_Part], packet: Packet[Stream], number: int, default_ticks: int) -> None:
    """Extend the last part by a packet, or start a new one."""
    pts = packet.dts if packet.pts is None else packet.pts
    if pts is None or not packet.size or packet.time_base is None:
        return
    dts = pts if packet.dts is None else packet.dts
    end = pts + (packet.duration or default_ticks)
    if not parts or (parts[-1].last_dts - dts) * ratio_to_fraction(packet.time_base) > CLOCK_RESET_SECONDS:
        parts.append(_Part(number, dts, pts, end, packet.is_keyframe))
    part = parts[-1]
    part.last_dts = dts
    part.end = max(part.end, end)
    part.has_keyframe |= packet.is_keyframe
    part.start = min(part.start, pts)


def _find_nearest(video_parts: list[_Part], audio_part: _Part) -> int:
    """Return the number of the video's part that starts closest to an audio part in the file."""
    distances = [abs(part.first_packet - audio_part.first_packet) for part in video_parts]
    return distances.index(min(distances))
