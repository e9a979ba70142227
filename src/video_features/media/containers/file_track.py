"""The base class of a file's audio and video tracks: decodes packets and checks that no data is missing."""

import logging
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from fractions import Fraction
from functools import cached_property
from itertools import chain
from typing import TYPE_CHECKING, Any, ClassVar, Final, Self

import av.error

from ..._utils.logs import log_and_ignore
from ..._utils.process import leak_after_fork
from ...errors import MediaError, raise_if_out_of_resources
from ...storage.file_versions import is_unchanged_at
from ..checks.broadcast_changes import create_id_filter
from ..checks.encryption import EncryptionGuard
from ..checks.skipped_bytes import (
    MAX_HEADER_BYTES,
    SkipDetector,
    SkippedBytes,
    has_unread_end,
    has_unread_fragments,
)
from ..checks.truncation import can_prove_truncation, is_truncated, measure_unfilled_end
from ..losses import SALVAGE_HINT, LossWarning, LostRange
from ..source import DEFAULT_READ_OPTIONS, AudioChunk, Frame, ReadOptions, SourceWarnings, Track, TrackMetadata
from .container import MP4, Container, get_same_stream, get_time_base, has_side_data, iter_packets
from .ffmpeg_calls import FFMPEG_ERRORS, decoding_error, ffmpeg_error_text

if TYPE_CHECKING:
    from av.audio.stream import AudioStream
    from av.index import IndexEntries
    from av.packet import Packet
    from av.stream import Stream
    from av.video.stream import VideoStream

log = logging.getLogger(__name__)

TrackSamples = Iterator[tuple[Track, Frame | AudioChunk | MediaError]]

# Without proof that bytes are missing, a stream may end this many seconds before its declared end.
MAX_MISSING_SECONDS = 1
# The seconds that may be undecodable at the start or end of a stream, because recordings are often cut mid-packet.
MAX_LOST_SECONDS = Fraction(1, 4)
END_ROUNDING_SECONDS = Fraction(1, 40)  # an intact stream may end this early: less than a frame, or one AAC packet
MAX_INDEX_MISMATCH_SAMPLES = 2  # the durations in an MP4 file's index and header may differ by this many samples
BROADCAST_FORMATS = {"mpeg", "mpegts"}  # packet loss is normal here, so MAX_LOST_SECONDS is skipped mid-stream too


@dataclass(frozen=True)
class IndexSummary:
    """A stream as the file's index describes it."""

    count: int  # displayed samples
    ticks: int  # their total duration
    is_edited: bool  # an edit list hides more than the encoder delay, at the start or in the middle


class FileTrack[S, StreamT: VideoStream | AudioStream]:
    """One pass over a PyAV stream. Implements `Track`. Raises MediaError if FFmpeg has no decoder for the stream.

    Undecodable data is skipped with a warning, within the limits in `media/losses.py`. With the option `salvage`, and
    in a live stream, there are no limits.
    """

    kind: ClassVar[str]  # "video" or "audio", for messages
    sample_noun: ClassVar[str]  # "frame" or "sample", for messages

    def __init__(self, container: Container, stream: StreamT, options: ReadOptions = DEFAULT_READ_OPTIONS) -> None:
        if stream.codec_context is None:
            raise MediaError(f"{container.location}: FFmpeg has no decoder for the {self.kind} stream")
        if not stream.codec_context.is_open:  # another track may have decoded the stream
            # Frame threading adds one frame of latency per thread, so live streams use only slice threading.
            stream.codec_context.thread_type = "SLICE" if container.is_live else "AUTO"
        leak_after_fork(self)  # the decoder has threads
        self.container = container
        self.stream: Final = stream
        self.options = options
        self.decoded_until: Fraction | None = None  # seconds; None before the first sample
        self.has_read_all_packets = False  # if True, only the buffered samples and the final checks remain
        self.is_salvaged = False  # True once more was lost than the limits allow
        self.start_ticks = container.start_ticks(stream)
        self._error: Exception | None = None  # the first error after the last decoded sample
        self._failed_pts: int | None = None  # the PTS of the packet that caused the error
        self._latest_pts = self.start_ticks  # of the packet that is displayed last so far
        self._last_tick = self.start_ticks  # the end of that packet
        self._last_packet: Packet[Stream] | None = None
        self._read_failed = False  # the file could not be read to its end
        self._has_timestamps = True  # False if the file has none and FFmpeg generates them
        self._id_filter = create_id_filter(container, stream)

    @property
    def start_seconds(self) -> Fraction:
        start = self.container.get_first_pts(self.stream)
        # If the container has no start, the stream's start is FFmpeg's guess. In Matroska with B-frames, that guess is
        # a few frames late, which can be many seconds in a slideshow.
        return Fraction(0) if start is None or self.container.handle.start_time is None else self.to_seconds(start)

    @property
    def end_seconds(self) -> Fraction | None:
        return self.declared_end() or self.container.end_seconds

    @property
    def is_end_estimated(self) -> bool:
        """True if the end is only FFmpeg's estimate, so that ending earlier does not count as truncation."""
        return False

    @property
    def is_length_stated(self) -> bool:
        raise NotImplementedError

    def describe(self) -> TrackMetadata:
        raise NotImplementedError

    def declared_end(self) -> Fraction | None:
        """Return the end of the stream in seconds according to the file's header, if it declares one."""
        stream = self.stream
        if self.container.has_placeholder_length:
            return None
        if self.container.format == "avi" and stream.frames:  # FFmpeg only estimates a truncated AVI's duration
            return stream.frames * get_time_base(stream)
        ticks = stream.duration if self.index_summary is None else self.index_summary.ticks
        if ticks and ticks > 0 and stream.time_base:
            return self.start_seconds + Fraction(ticks * stream.time_base)
        try:  # Matroska: a tag with the end on the container's clock, such as 00:00:05.312000000
            hours, minutes, seconds = stream.metadata.get("DURATION", "").split(":")
            return int(hours) * 3600 + int(minutes) * 60 + Fraction(seconds) - self.container.clock_start
        except ValueError:
            return None

    @cached_property
    def index_summary(self) -> IndexSummary | None:
        """The stream's length according to the MP4 sample index, or None if the header's length can be used.

        The header can be wrong: in a fragmented file it may cover only the first fragment, an edit list may hide
        samples, and some muxers write the duration in the wrong time base.
        """
        stream = self.stream
        entries = stream.index_entries
        if self.container.format != MP4 or len(entries) < 2:
            return None
        span = entries[-1].timestamp - entries[0].timestamp
        sample_ticks = Fraction(span, len(entries) - 1)  # the average duration of a sample
        indexed_ticks = span + sample_ticks
        header_ticks = stream.duration or 0
        if not stream.frames and indexed_ticks + sample_ticks / 2 < header_ticks:
            return None  # the index of a fragmented file (DASH) that grows as the fragments are read
        has_same_duration = abs(indexed_ticks - header_ticks) <= MAX_INDEX_MISMATCH_SAMPLES * sample_ticks
        if has_same_duration and len(entries) == stream.frames:
            return None
        return self._summarize_visible_entries(entries, sample_ticks)

    def _summarize_visible_entries(self, entries: IndexEntries, sample_ticks: Fraction) -> IndexSummary | None:
        """Summarize the index entries that no edit list hides, or return None if all entries are hidden."""
        visible = [index for index, entry in enumerate(entries) if not entry.is_discard]
        if not visible:
            return None
        first, last = visible[0], visible[-1]
        ticks = entries[last].timestamp - entries[first].timestamp + sample_ticks
        hides_middle = len(visible) < last - first + 1
        hides_start = first * sample_ticks * get_time_base(self.stream) > MAX_LOST_SECONDS
        return IndexSummary(len(visible), round(ticks), is_edited=hides_middle or hides_start)

    @contextmanager
    def reopen(self, warnings: SourceWarnings | None = None) -> Iterator[Self]:
        """Open the same stream at the beginning of the file, independently of this track.

        The new track reports to `warnings`, by default the source's.
        """
        with self.container.reopen(warnings=warnings) as reopened:
            yield type(self)(reopened, get_same_stream(reopened.handle, self.stream), self.options)

    def decode(self, packet: Packet[Stream]) -> Iterator[S]:
        """Yield the samples that a packet completes. Raises MediaError if it is encrypted or too much data was lost.

        A decoding error is not raised at once. It is kept in `_error` until the next decoded sample shows how much data
        was lost. A live stream only reports the error.
        """
        if self._id_filter is not None and not self._id_filter.accepts(packet):
            return
        if packet.size:  # an empty packet only flushes the decoder
            self._last_packet = packet
            # Durations may be stored in decoding order. A reordered packet then gets the length of an earlier pause.
            if packet.pts is not None and self._has_timestamps and packet.pts >= self._latest_pts:
                self._latest_pts = packet.pts
                self._last_tick = packet.pts + (packet.duration or 0)
        may_be_encrypted = self.encryption_guard.spans or has_side_data(packet)
        if may_be_encrypted:
            yield from self._raise_if_encrypted(packet)
        if self.container.is_live and packet.is_corrupt and self.container.format in BROADCAST_FORMATS:
            self._report_live_fault(f"a packet of the {self.kind} is incomplete", "probably packet loss")
        try:
            for decoded in self._decode_packet(packet):
                if self._error is not None:
                    self._check_loss(decoded.pts)
                yield from self._to_samples(decoded)
        except FFMPEG_ERRORS as error:
            raise_if_out_of_resources(self.container.location, error, is_audio=self.kind == "audio")
            if self.container.is_live:
                detail = f"it is skipped ({ffmpeg_error_text(error)})"
                self._report_live_fault(f"a packet of the {self.kind} cannot be decoded", detail)
            elif self._id_filter is None or self._id_filter.accepts(packet, has_failed=True):
                self._note_error(error, packet)

    def _note_error(self, error: Exception, packet: Packet[Stream]) -> None:
        if self._error is None:
            self._error = error
            self._failed_pts = packet.pts

    def note_skipped_bytes(self, skipped: SkippedBytes) -> None:
        """Called before `decode` if the demuxer has skipped damaged bytes to reach the packet."""
        if skipped.is_estimate:
            start = self.to_seconds(skipped.before.ticks)
            self.warn_about_loss(
                f"the times of the {self.kind} after {float(start):.2f} s are estimates, because the file is damaged "
                "there and has no index"
            )

    def note_resync(self) -> None:
        """Called if the demuxer has searched many bytes without finding a packet."""

    def _report_live_fault(self, kind: str, detail: str) -> None:
        self.container.live_faults.report(kind, self.decoded_until or Fraction(0), detail)

    def _decode_packet(self, packet: Packet[Stream]) -> Iterable[Any]:
        frames: list[Any] = self.decoder.decode(packet)
        return frames

    def _raise_if_encrypted(self, packet: Packet[Stream]) -> Iterator[S]:
        """If the packet is encrypted, yield the samples before it and raise MediaError."""
        reason = self.encryption_guard.error_message(packet)
        if reason is not None:
            error = MediaError(reason)
            yield from self.flush_after_error(error)
            yield from self._flush()
            raise error

    def flush_after_error(self, error: Exception) -> Iterator[S]:
        """Drain the decoder after a read error. `finish` later decides whether to raise or tolerate the error."""
        with log_and_ignore(FFMPEG_ERRORS, log, "The decoder cannot be drained"):
            for decoded in self.decoder.decode(None):
                yield from self._to_samples(decoded)
        self._error = self._error or error
        self._read_failed = True

    def close(self) -> None:
        """Free the decoder, with its threads and buffers. PyAV does so only when nothing refers to the stream."""
        self._last_packet = self._id_filter = None
        for name in ("stream", "decoder", "encryption_guard"):
            vars(self).pop(name, None)

    def cancel(self) -> None:
        """Called instead of `finish` when the caller stops reading early."""

    def finish(self, file_end: Fraction) -> Iterator[S]:
        """Yield the remaining samples. `file_end` is the end of the last packet of any stream, in seconds."""
        yield from self._flush()
        self._check_end(file_end)

    def _check_end(self, file_end: Fraction) -> None:
        """Raise MediaError if nothing was decoded or the stream ends too early."""
        location = self.container.location
        declared_end = self.declared_end()
        end = self.decoded_until
        if end is None and self._error is not None:
            raise decoding_error(location, end, self._error)
        if end is None:
            raise MediaError(f"{location}: no {self.sample_noun} in the {self.kind} stream could be decoded")
        if share := measure_unfilled_end(self.container, self._last_packet):
            self._warn_about_unfilled_end(share)
        if self._error is not None:  # decoding failed, and no later sample was decoded
            expected_end = max(self._packets_end, declared_end or 0)
            if self._is_data_missing(expected_end, end, self._end_tolerance):
                self._salvage_up_to(end, decoding_error(location, end, self._error))
            self._warn_skipped(f"from {float(end):.2f} s on")
            has_all_packets = self._packets_end + END_ROUNDING_SECONDS >= expected_end
            if self.is_salvaged or (has_all_packets and end + MAX_LOST_SECONDS < (declared_end or 0)):
                return
        if self._id_filter is not None and self._id_filter.continues_as_other_program():
            self.warn_about_loss(f"the {self.kind} after {float(end):.2f} s is not read: another program begins there")
        if has_unread_fragments(self.container):
            self.warn_about_loss(f"the {self.kind} after {float(end):.2f} s is lost: FFmpeg stops at a damaged place")
        if declared_end is None:  # use the end of the container, which any of its streams may reach
            declared_end = self.container.end_seconds
            if end + MAX_MISSING_SECONDS < (declared_end or 0) <= file_end and self.lacks_bytes():
                self.warn_about_loss(f"the file is damaged or truncated: the {self.kind} ends at {float(end):.2f} s")
            end = max(end, self._exclude_partial_packet(file_end))
        if declared_end is not None and not self.is_end_estimated:
            self._check_reaches_declared_end(end, declared_end, file_end)

    def _exclude_partial_packet(self, file_end: Fraction) -> Fraction:
        """Return where a file ends without its incomplete last packet, whose duration FFmpeg only sometimes guesses."""
        last = self._last_packet
        if last is None or not last.is_corrupt or file_end != self._packets_end:
            return file_end
        return self.to_seconds(self._latest_pts)

    def _warn_about_unfilled_end(self, share: float) -> None:
        self.warn_about_loss(
            f"the {self.kind} ends at {float(self.decoded_until or 0):.2f} s, and the last {share:.0%} of the file is "
            "unreadable: it has only zeros, as in an unfinished download"
        )

    @property
    def _end_tolerance(self) -> Fraction | int:
        """How many seconds at the end may be undecodable. An estimated end may include data that is not audio."""
        return MAX_MISSING_SECONDS if self.is_end_estimated else MAX_LOST_SECONDS

    def raise_unless_salvaging(self, error: MediaError) -> None:
        """Raise the error for a loss beyond the limits. `salvage` accepts the loss, unless the file has changed."""
        has_changed_codec = self._id_filter is not None and self._id_filter.has_changed_codec  # the file is intact
        if not self.options.salvage and not has_changed_codec:
            raise MediaError(error, hints=[SALVAGE_HINT])
        identity = self.container.identity
        is_plain_file = identity.local_path is not None and identity.packed is None and self.container.format != "hls"
        if is_plain_file and not is_unchanged_at(identity.address, identity):
            raise MediaError(f"{identity.location}: changed while it was being read", hints=["run the command again"])
        self.is_salvaged = True

    def _salvage_up_to(self, end: Fraction, error: MediaError) -> None:
        self.raise_unless_salvaging(error)
        self.container.warnings.salvaged_ends[self.kind] = end

    def _check_reaches_declared_end(self, end: Fraction, declared: Fraction, file_end: Fraction) -> None:
        """Compare the time at which decoding ended with the end that the header declares, both in seconds.

        A shortfall of up to `MAX_LOST_SECONDS` causes at most a warning. A larger shortfall raises MediaError if the
        file is missing data and is not salvaged, and is otherwise a warning.
        """
        if end + END_ROUNDING_SECONDS >= declared:
            return
        if end + MAX_LOST_SECONDS >= declared:
            # A fragmented file does not declare its missing fragments, so the loss may be larger than it seems.
            if self.lacks_bytes():
                self.warn_about_loss(f"the file is truncated: the {self.kind} ends at {float(end):.2f} s")
            return
        ends_early = f"ends at {float(end):.2f} s of the declared {float(declared):.2f} s"
        if self.lacks_bytes() or self._is_data_missing(declared, end, MAX_MISSING_SECONDS):
            self._salvage_up_to(end, MediaError(f"{self.container.location}: truncated: it {ends_early}"))
            self.warn_about_loss(f"the file is truncated: the {self.kind} {ends_early}")
        elif file_end + MAX_LOST_SECONDS < declared and has_unread_end(self.container, self._last_packet):
            self.warn_about_loss(f"the {self.kind} {ends_early}")
        else:
            self.container.warnings.add(f"the {self.kind} {ends_early}")

    def warn_about_loss(self, warning: str) -> None:
        self.container.warnings.add(LossWarning(warning, self.kind))

    def lacks_bytes(self) -> bool:
        """Return whether the structure of the file proves that its end is missing."""
        return can_prove_truncation(self.container) and is_truncated(self.container, self._last_packet)

    def _is_data_missing(self, declared: Fraction | int, end: Fraction, tolerance: Fraction | int) -> bool:
        """Return whether more than `tolerance` seconds are really missing. The header alone is not trusted."""
        if end + tolerance >= declared:
            return False
        # Without timestamps, the size of the loss cannot be measured, so assume that it is too large.
        if self._error is not None and not self._has_timestamps:
            return True
        has_undecoded_packets = end + tolerance < self._packets_end
        return has_undecoded_packets or self._read_failed or is_truncated(self.container, self._last_packet)

    def _check_loss(self, ticks: int | None) -> None:
        """Check how much data a decoding error has cost. `ticks` is the PTS of the next sample that was decoded."""
        assert self._error is not None
        if ticks is not None and self._failed_pts is not None and ticks < self._failed_pts:
            return  # decoders delay their output: this sample comes from a packet before the one that failed
        loss_start = self.start_seconds if self.decoded_until is None else self.decoded_until
        loss_end = self._packets_end if ticks is None else self.to_seconds(ticks)
        if self._is_loss_normal and loss_end - loss_start <= MAX_LOST_SECONDS:
            self._skip_loss(loss_start, loss_end)
        else:
            self._limit_loss(loss_start, None if ticks is None else loss_end)

    @property
    def _is_loss_normal(self) -> bool:
        """Whether a short loss is to be expected here: at either end of the stream, or anywhere in a broadcast."""
        if self.decoded_until is None or self.container.format in BROADCAST_FORMATS:
            return True
        declared_end = self.declared_end()
        return declared_end is not None and self.decoded_until + MAX_LOST_SECONDS >= declared_end

    def _limit_loss(self, start: Fraction, end: Fraction | None) -> None:
        """Clear the error, or raise MediaError if too much is lost. `end` is None if there are no timestamps."""
        raise NotImplementedError

    def _skip_loss(self, start: Fraction, end: Fraction) -> None:
        self.container.warnings.skipped_ranges.add(LostRange(self.kind, start, end))
        self._warn_skipped(f"from {float(start):.2f} s to {float(end):.2f} s")

    def _warn_skipped(self, where: str) -> None:
        """Warn about an undecodable range and clear the error."""
        assert self._error is not None
        text = ffmpeg_error_text(self._error)
        self.warn_about_loss(f"the {self.kind} {where} cannot be decoded ({text}) and is skipped")
        self._error = self._failed_pts = None

    @cached_property
    def decoder(self) -> Any:
        """PyAV's codec context, or a replacement with the same interface."""
        return self.stream.codec_context

    @cached_property
    def encryption_guard(self) -> EncryptionGuard:
        return EncryptionGuard(self.container, self.stream)

    @property
    def _packets_end(self) -> Fraction:
        """The end of the packets that have been read, in seconds, whether or not they could be decoded."""
        return self.to_seconds(self._last_tick)

    def to_seconds(self, ticks: int) -> Fraction:
        return (ticks - self.start_ticks) * self.time_base

    @cached_property
    def time_base(self) -> Fraction:
        return get_time_base(self.stream)

    def _to_samples(self, decoded: Any) -> Iterable[S]:
        """Return the samples that become complete with one of PyAV's decoded frames."""
        raise NotImplementedError

    def _flush(self) -> Iterator[S]:
        """Yield the samples that `_to_samples` has held back."""
        return iter(())


AnyFileTrack = FileTrack[Any, "VideoStream | AudioStream"]


def decode_tracks(
    container: Container,
    tracks: Collection[Track],
    active: Collection[AnyFileTrack],
    already_read: Iterable[Packet[Stream]] = (),
) -> TrackSamples:
    """Decode the `active` tracks, each of a different stream, in one pass from the container's current position.

    Yields (track, sample), or (track, error) when a track fails. `tracks` holds the tracks that the caller still wants:
    the caller cancels a track by removing it during iteration. Raises MediaError if the container cannot be read.
    The pass starts with `already_read`, the packets right before the current position.
    """
    reading: dict[Stream | None, AnyFileTrack] = {track.stream: track for track in active}
    ends: dict[Stream, int] = {}  # by stream, the end of its latest packet in ticks; `iter_packets` keeps it up to date
    detectors = {track: SkipDetector.create(container, track.stream) for track in active}
    merging = {index: one for one in active for index in one.options.merged_streams + one.options.quiet_streams}
    bytes_before = 0  # see `PacketPlace`
    read_error: Exception | None = None

    def note_resync() -> None:
        for track in reading.values():
            track.note_resync()

    try:
        # Demux all streams, so that a video that is shorter than its audio does not count as truncated.
        for packet in chain(already_read, iter_packets(container.handle, ends=ends, on_resync=note_resync)):
            receivers = []
            track = reading.get(packet.stream)
            if track is not None:
                detector = detectors[track]
                if detector is not None and (skipped := detector.check(packet, bytes_before)):
                    track.note_skipped_bytes(skipped)
                receivers.append(track)
            if merging and (track := merging.get(packet.stream_index)) and track.stream in reading:
                receivers.append(track)
            for track in receivers:
                try:
                    for sample in track.decode(packet):
                        yield track, sample
                        del sample  # free a large frame before the next one is decoded
                except MediaError as error:
                    del reading[track.stream]
                    yield track, error
            bytes_before += packet.size + MAX_HEADER_BYTES
            for stream, track in list(reading.items()):
                if track not in tracks:
                    reading.pop(stream).cancel()
            if not reading:
                return
    except av.error.InvalidDataError as error:  # for example, a truncated file
        read_error = error
    except FFMPEG_ERRORS as error:
        raise decoding_error(container.location, container.latest_seconds(ends), error) from error
    for track in reading.values():
        yield from _finish_track(track, container.latest_seconds(ends), read_error)


def _finish_track(track: AnyFileTrack, file_end: Fraction, read_error: Exception | None) -> TrackSamples:
    """Yield a track's buffered samples at the end of the file.

    If the track is incomplete, the last item is a MediaError, which is yielded instead of raised.
    """
    track.has_read_all_packets = True
    held = () if read_error is None else track.flush_after_error(read_error)
    try:
        for sample in chain(held, track.finish(file_end)):
            yield track, sample
            del sample  # free a large frame before the next one is decoded
    except MediaError as error:
        yield track, error


def decode_track(track: AnyFileTrack, already_read: Iterable[Packet[Stream]] = ()) -> Iterator[Any]:
    """Yield every sample of one track from the container's current position.

    If decoding fails, the last item is a MediaError, which is yielded instead of raised.
    """
    return (sample for _, sample in decode_tracks(track.container, [track], [track], already_read))
