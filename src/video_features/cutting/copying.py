"""Copies the clips of one source without re-encoding: one pass indexes the packets, and a second writes them."""

import logging
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from av.packet import Packet

from .._utils.logs import log_and_ignore
from .._utils.signals import raise_if_stopped
from ..errors import MediaError
from ..media import MediaSource
from ..media.audio.audio_track import AudioFileTrack
from ..media.audio.stream_probes import complete_times, read_packets_start
from ..media.containers.container import get_stream, get_time_base, iter_packets
from ..media.containers.ffmpeg_calls import FFMPEG_ERRORS, ffmpeg_error_text
from ..media.encoding.remuxing import REENCODE_HINT, CopyPlanner, CopyRange, Remuxer, choose_suffix
from ..media.losses import MAX_LOSS_SECONDS, MAX_LOST_SHARE
from ..media.parsers.h264 import NalParser
from ..media.seeking.seek import DELIVERY_CODECS, can_start_at, is_seekable
from ..media.seeking.stream_start import find_first_dependent_keyframe
from ..media.timeline.timestamps import MIN_AUDIO_GAP_SECONDS
from ..media.video.video_track import VideoFileTrack
from .clip import ClipTask, CutResult, WrittenClip
from .clip_encoder import empty_range_error

if TYPE_CHECKING:
    from av.stream import Stream

log = logging.getLogger(__name__)

MARGIN_SECONDS = 2  # a clip's packets may be stored this long before its start
MIN_SEEK_SECONDS = 30  # for a shorter gap between clips, keep reading instead of seeking
ERASED_BYTES = 16  # no compressed frame starts with this many zeros
H264_IDR_SLICE = 5  # the NAL unit type of a keyframe after which nothing refers to earlier frames


@dataclass
class _Copy:
    task: ClipTask
    span: CopyRange
    path: Path
    remuxer: Remuxer | None = None
    num_erased: int = 0  # video packets
    num_erased_in_a_row: int = 0


class CopyingPass:
    """Copies time ranges of one video into clips, without re-encoding.

    Raises MediaError if the video's packets cannot be indexed, or if no output container supports its codecs.
    """

    def __init__(
        self, source: MediaSource, video: VideoFileTrack, audio: AudioFileTrack | None, create_path: Callable[[], Path]
    ) -> None:
        self._source, self._video, self._audio = source, video, audio
        self._planner = CopyPlanner(video, audio)
        self._create_path = create_path
        self._suffix = choose_suffix(video, audio, create_path(), self._planner.list_unfit_suffixes())
        self._waiting: deque[_Copy] = deque()
        self._active: list[_Copy] = []
        self._video_until = Fraction(0)  # how far each stream has been read
        self._audio_until = Fraction(0) if audio is None else audio.start_seconds

    def run(self, tasks: Sequence[ClipTask]) -> Iterator[CutResult]:
        """Stream-copy all clips in one pass over the source, and yield each clip when it is finished.

        `tasks` are sorted by start. Clips may overlap, so each packet goes to all active clips.
        """
        for task in tasks:
            try:
                span = self._planner.plan(task.segment)
                if span is None:
                    raise empty_range_error(self._source, "frame", self._video.end_seconds)
                self._waiting.append(_Copy(task, span, self._create_path()))
            except MediaError as error:
                yield task, error
        try:
            for packet in self._read_packets():
                raise_if_stopped()
                self._note_time(packet)  # also moves clips that are about to start from `_waiting` to `_active`
                for clip in self._active.copy():
                    yield from self._advance(clip, packet)
            # The source has ended, so finish all remaining clips.
            self._active += self._waiting
            for clip in self._active.copy():
                yield from self._advance(clip, None)
        finally:
            for clip in self._active:
                _discard(clip)

    def _read_packets(self) -> Iterator[Packet[Stream]]:
        """Yield the packets until all clips have ended, seeking over long gaps between clips."""
        video = self._video
        handle = video.container.handle
        packets = self._demux()
        last_seek = Fraction(0)
        while self._active or self._waiting:
            if not self._active and is_seekable(video):
                target_seconds = self._waiting[0].span.start_seconds - MARGIN_SECONDS
                current_seconds = max(last_seek, self._video_until)
                if target_seconds - current_seconds > MIN_SEEK_SECONDS:
                    start_ticks = video.container.start_ticks(video.stream)
                    ticks = start_ticks + int(target_seconds / get_time_base(video.stream))
                    handle.seek(ticks, stream=video.stream)
                    packets = self._demux()
                    last_seek = target_seconds
            packet = next(packets, None)
            if packet is None:
                return
            if packet.size and packet.pts is not None:
                yield packet

    def _demux(self) -> Iterator[Packet[Stream]]:
        container = self._video.container
        if self._audio is None:
            return iter_packets(container.handle, self._video.stream)
        packets = iter_packets(container.handle, self._video.stream, self._audio.stream)
        return complete_times(container, self._audio.stream, packets)

    def _note_time(self, packet: Packet[Stream]) -> None:
        """Record how far the packet's stream has been read, and activate clips that start within `MARGIN_SECONDS`."""
        stream = get_stream(packet)
        seconds = self._video.container.to_seconds(stream, packet.pts or 0)
        if stream.type == "video":
            self._video_until = max(self._video_until, seconds)
        else:
            self._audio_until = max(self._audio_until, seconds)
        while self._waiting and self._waiting[0].span.start_seconds - MARGIN_SECONDS <= max(seconds, Fraction(0)):
            self._active.append(self._waiting.popleft())

    def _advance(self, copy: _Copy, packet: Packet[Stream] | None) -> Iterator[CutResult]:
        """Write a packet to a clip, and yield the result if the clip is finished or fails.

        A `packet` of None means that the source has ended.
        """
        try:
            if copy.remuxer is None:
                copy.remuxer = Remuxer(copy.path, self._suffix, copy.span, self._video, self._audio)
            remuxer = copy.remuxer
            if packet is not None:
                self._write(remuxer, copy, packet)
                if remuxer.missing_packets or not self._has_all_audio(copy.span):
                    return  # the clip needs more packets
            result: CutResult = copy.task, self._finish(copy, remuxer)
        except (MediaError, OSError) as error:
            _discard(copy)
            result = copy.task, error
        except Exception as error:  # PyAV raises errors of many types
            _discard(copy)
            result = copy.task, self._error(f"its streams cannot be copied ({ffmpeg_error_text(error)})")
        self._active.remove(copy)
        yield result

    def _write(self, remuxer: Remuxer, copy: _Copy, packet: Packet[Stream]) -> None:
        span = copy.span
        if get_stream(packet).type != "video":
            remuxer.add_audio(packet)
            return
        # With an edit list, the first packet may not be a keyframe.
        if packet.pts == span.first_pts and packet.is_keyframe:
            self._check_keyframe(packet)
        if not any(memoryview(packet)[:ERASED_BYTES]) and self._video.codec in DELIVERY_CODECS:
            seconds = self._video.container.to_seconds(self._video.stream, packet.pts or 0)
            if span.start_seconds <= seconds < span.end_seconds:
                self._note_erased_frame(copy, seconds)
        else:
            copy.num_erased_in_a_row = 0
        remuxer.add_video(packet)

    def _note_erased_frame(self, copy: _Copy, seconds: Fraction) -> None:
        """Raise MediaError if the loss exceeds the limits of decoding."""
        video = self._video
        copy.num_erased += 1
        copy.num_erased_in_a_row += 1
        is_gap = copy.num_erased_in_a_row > max(Fraction(1), MAX_LOSS_SECONDS * video.fps)
        if is_gap or copy.num_erased > MAX_LOST_SHARE * video.frame_count():
            cause = f"{self._source.location}: damage has erased the frames before {float(seconds):.2f} s"
            video.raise_unless_salvaging(MediaError(cause))
        self._source.warnings.add("a copied clip has frames that were erased by damage", hints=[REENCODE_HINT])

    def _check_keyframe(self, packet: Packet[Stream]) -> None:
        """Raise MediaError if a file cannot start with this packet."""
        parser = NalParser.from_stream(self._video.stream)
        if parser is not None and not parser.is_hevc and not parser.find_first(bytes(packet), H264_IDR_SLICE):
            raise self._error("this range starts in an open GOP, so browsers could not play a copy")
        if self._video.codec in DELIVERY_CODECS and not can_start_at(self._video, [packet]):
            raise self._error("the keyframe before this range cannot be decoded on its own")
        seconds = self._video.container.to_seconds(self._video.stream, packet.pts or 0)
        if self._dependent_seconds is not None and seconds >= self._dependent_seconds:
            raise self._error("this range cannot be decoded correctly without the video's first frame")

    @cached_property
    def _dependent_seconds(self) -> Fraction | None:
        return find_first_dependent_keyframe(self._video)

    def _has_all_audio(self, span: CopyRange) -> bool:
        if self._audio is None or self._audio_until >= span.audio_end_seconds:
            return True
        if self._audio.end_seconds is None:
            return False
        # Stop waiting once the video is well past the audio's declared end, unless the audio has outlasted that end.
        limit = self._audio.end_seconds + MARGIN_SECONDS
        return self._video_until > limit and self._audio_until <= limit

    def _finish(self, copy: _Copy, remuxer: Remuxer) -> WrittenClip:
        """Close a stream-copied clip's file, check it and describe it. Warns if the clip lacks audio."""
        if remuxer.missing_packets:
            raise self._error("some packets of this range were not found")
        remuxer.finish()
        span = copy.span
        fault = remuxer.find_fault()
        if fault is not None:
            raise self._error(f"a {self._suffix} copy of this range {fault}")
        if remuxer.audio_error_seconds >= MIN_AUDIO_GAP_SECONDS:
            self._source.warnings.add(
                f"the audio of the clip {copy.task.name} starts {float(remuxer.audio_error_seconds):.2f} s off, "
                f"because a {self._suffix} file cannot start within an audio packet",
                hints=[REENCODE_HINT],
            )
        elif not remuxer.has_audio and self._has_audio_at(span.start_seconds):
            self._source.warnings.add(
                "a copied clip is silent, as no audio has timestamps in its range", hints=[REENCODE_HINT]
            )
        start, end = float(span.start_seconds), float(span.audio_end_seconds)
        # The seconds that stream copying has added before and after the requested range.
        widened = float(span.widened_seconds[0]), float(span.widened_seconds[1])
        return WrittenClip(copy.path, self._suffix, start, end, len(span.frame_seconds), widened)

    def _has_audio_at(self, seconds: Fraction) -> bool:
        audio = self._audio
        if audio is None or not audio.start_seconds <= seconds < (audio.end_seconds or 0):
            return False
        return read_packets_start(audio.container, audio.stream) <= seconds  # FFmpeg declares no start that is late

    def _error(self, cause: str) -> MediaError:
        return MediaError(f"{self._source.location}: {cause}", hints=[REENCODE_HINT])


def _discard(copy: _Copy) -> None:
    with log_and_ignore(FFMPEG_ERRORS, log, "Cannot close %s", copy.path):
        if copy.remuxer is not None:
            copy.remuxer.close()
        copy.path.unlink(missing_ok=True)
