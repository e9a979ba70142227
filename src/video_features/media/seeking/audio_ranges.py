"""Decodes and resamples a time range of an audio track, without decoding the audio before it.

    packets    h h h . . . . . . . . . . . . . . p p p r r r r r r . . . .
               the head, which shows             pre-roll, and the range
               where samples and frames start

The samples lie at the same times as in a full decode, unless the skipped packets have gaps or overlaps. A full decode
ignores gaps and overlaps up to `MIN_AUDIO_GAP_SECONDS`, whereas a seek follows the timestamps.
"""

import logging
import math
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from fractions import Fraction
from itertools import chain, islice, pairwise
from typing import TYPE_CHECKING

import av
import numpy as np
import numpy.typing as npt

from ..._utils.logs import log_and_ignore
from ...errors import MediaError
from ..audio.audio_track import FORMATS_WITHOUT_TIMESTAMPS, AudioFileTrack
from ..audio.downmix import Downmixer
from ..audio.merged_track import MergedAudioTrack
from ..audio.resampling import StreamResampler
from ..containers.container import get_time_base, iter_packets
from ..containers.ffmpeg_calls import FFMPEG_ERRORS
from ..containers.file_track import decode_track
from ..source import AudioChunk
from ..timeline.segments import Segment
from ..timeline.timestamps import MIN_AUDIO_GAP_SECONDS
from .seek import SEEKABLE_AUDIO_FORMATS

if TYPE_CHECKING:
    from av.packet import Packet
    from av.stream import Stream

log = logging.getLogger(__name__)

Samples = npt.NDArray[np.float32]  # (n,) if mono, else (n, channels)

MIN_SEEK_SECONDS = 2  # if a range starts earlier than this, decode from the start instead of seeking
PREROLL_SECONDS = Fraction(1, 2)  # decoders and the resampler need earlier samples to settle
# An MP3 frame keeps part of its data in earlier frames (the bit reservoir). Below this sample rate, frames can be so
# small that the data lies two seconds back.
MIN_MPEG1_RATE = 32_000
MP3_RESERVOIR_SECONDS = 2
HEAD_PACKETS = 8
# Name prefixes of the codecs whose output is accurate again within PREROLL_SECONDS after a seek.
SEEKABLE_CODECS = ("aac", "ac3", "alac", "dts", "eac3", "flac", "mp2", "mp3", "opus", "pcm_", "vorbis")
# For formats without timestamps, the bits of a packet's first three bytes that hold the sync word and the sample rate.
RATE_MASKS = {"aac": 0xFFF63C, "mp3": 0xFFFE0C}
# The frames of these codecs have a fixed length, so a timestamp that misses a frame's start by about a millisecond has
# been rounded: by the file that it was remuxed from, or by FFmpeg, which interpolates the timestamps of MPEG-TS.
FIXED_FRAME_CODECS = ("aac", "ac3", "dts", "eac3", "mp2", "mp3")
MILLISECOND = Fraction(1, 1000)
VORBIS_FRAME_STEP = 64  # Vorbis frames differ in length, but are multiples of this many samples


@dataclass(frozen=True)
class _AudioPass:
    """A decoding pass that has yielded its first chunk."""

    first: AudioChunk
    rest: Iterator[AudioChunk | MediaError]
    origin: Fraction  # the time of the track's first sample
    skipped: int  # how many samples of the track precede `first`

    def iter_chunks(self, on_chunk: Callable[[AudioChunk], object]) -> Iterator[AudioChunk]:
        for chunk in chain([self.first], self.rest):
            if isinstance(chunk, MediaError):
                raise chunk
            on_chunk(chunk)
            yield chunk


@dataclass(frozen=True)
class _FrameGrid:
    """The sample positions at which a track's audio frames start.

    Used to recover the exact position from a rounded timestamp, such as Matroska's milliseconds.
    """

    origin: Fraction  # the time of the track's first sample
    rate: int  # Hz
    first_frame_samples: int  # the first frame may be shortened by the encoder delay
    frame_samples: int
    tick_seconds: Fraction  # the coarsest unit to which timestamps may have been rounded

    def find_sample(self, seconds: Fraction) -> int:
        """Return the index of the first sample of the frame with this timestamp."""
        estimate = (seconds - self.origin) * self.rate
        frames = round((estimate - self.first_frame_samples) / self.frame_samples)
        on_grid = self.first_frame_samples + frames * self.frame_samples
        # The timestamp, the origin and the encoder delay may each be off by half a tick.
        is_rounding_error = abs(on_grid - estimate) <= 1.5 * self.tick_seconds * self.rate
        return on_grid if is_rounding_error else round(estimate)


def read_audio_range(
    track: AudioFileTrack,
    segment: Segment,
    rate: int,
    mixer: Downmixer | None,
    on_chunk: Callable[[AudioChunk], object],
) -> Samples:
    """Return a segment's samples at `rate` Hz. If the audio starts later than the segment, silence is prepended.

    Args:
        mixer: Mixes the channels to mono. If None, all channels are kept.
        on_chunk: Called with each decoded chunk.

    Raises:
        MediaError: The segment cannot be decoded.
    """
    with _open_pass(track, segment.start) as audio:
        source_rate = audio.first.rate
        # The resampled samples must fall on the same times as in a full decode. So prepend `lead_in` silent samples,
        # back to the last instant at which an input sample and an output sample coincide.
        lead_in = audio.skipped % (source_rate // math.gcd(source_rate, rate))
        position = (audio.skipped - lead_in) * rate // source_rate  # in output samples, from the track's first sample
        first = math.ceil((segment.start - audio.origin) * rate)
        stop = sys.maxsize if segment.end is None else math.ceil((segment.end - audio.origin) * rate)
        parts: list[Samples] = []
        for block in _resample(audio.iter_chunks(on_chunk), rate, mixer, lead_in):
            part = block[max(0, first - position) : max(0, stop - position)]
            if len(part):
                parts.append(part)
            position += len(block)
            if position >= stop:
                break
    if len({part.shape[1:] for part in parts}) > 1:
        raise MediaError(
            f"{track.container.location}: the number of audio channels changes",
            hints=["read the audio as mono, or read a shorter time range"],
        )
    channel_shape = parts[0].shape[1:] if parts else block.shape[1:]
    # `first` is negative if the segment starts before the audio.
    silent_samples = len(range(first, min(0, stop)))
    return np.concatenate([np.zeros((silent_samples, *channel_shape), np.float32), *parts])


def _resample(chunks: Iterator[AudioChunk], rate: int, mixer: Downmixer | None, lead_in: int) -> Iterator[Samples]:
    """Yield the chunks at `rate` Hz, after `lead_in` input samples of silence."""
    resampler = StreamResampler(rate)
    for index, chunk in enumerate(chunks):
        samples = chunk.waveform if mixer is None else mixer.mix(chunk)
        if index == 0:
            samples = np.concatenate([np.zeros((lead_in, *samples.shape[1:]), np.float32), samples])
        yield from resampler.push(samples, chunk.rate)
    yield from resampler.flush()


@contextmanager
def _open_pass(track: AudioFileTrack, seconds: Fraction) -> Iterator[_AudioPass]:
    """Start decoding shortly before `seconds` or, if that would be inexact, at the start of the track."""
    seconds = min(seconds, track.end_seconds or seconds)
    if isinstance(track, MergedAudioTrack) and track.container.is_cheap_to_scan:
        with ExitStack() as stack:
            merged = _open_merged_pass(track, seconds, stack)
            if merged is not None:
                yield merged
                return
    if track.stream.codec_context.codec.canonical_name == "mp3" and track.rate < MIN_MPEG1_RATE:
        seconds -= MP3_RESERVOIR_SECONDS  # at low sample rates, a frame's data may lie this far back
    if seconds - track.start_seconds >= MIN_SEEK_SECONDS and _can_skip_packets(track):
        with track.reopen() as reopened:
            audio = None
            with log_and_ignore(FFMPEG_ERRORS, log, "Decoding the audio from its start"):
                audio = _start_before(reopened, seconds)
            if audio is not None:
                yield audio
                reopened.cancel()  # reports gaps and peaks
                return
    with track.reopen() as reopened:
        chunks = decode_track(reopened)
        first = next(chunks)
        if isinstance(first, MediaError):
            raise first
        yield _AudioPass(first, chunks, origin=first.seconds, skipped=0)
        reopened.cancel()


def _open_merged_pass(track: MergedAudioTrack, seconds: Fraction, stack: ExitStack) -> _AudioPass | None:
    """Seek in each of the merged streams. Returns None if one of them has to start elsewhere."""
    passes = []
    origins = []
    for single in track.single_tracks:
        audio = stack.enter_context(_open_pass(single, seconds))
        if not audio.skipped or audio.first.seconds > seconds:
            return None
        origins.append(round(audio.origin * track.rate))
        passes.append((origins[-1] + audio.skipped, audio.iter_chunks(lambda chunk: None)))
    chunks = track.merge_passes(passes)
    first = next(chunks, None)
    if first is None:
        return None
    origin = min(origins[: track.channels])  # the quiet streams come last
    return _AudioPass(first, chunks, Fraction(origin, track.rate), round(first.seconds * track.rate) - origin)


def _can_skip_packets(track: AudioFileTrack) -> bool:
    file_format = track.container.format
    if isinstance(track, MergedAudioTrack):  # the packets are skipped in one stream only
        return False
    if file_format in FORMATS_WITHOUT_TIMESTAMPS and file_format not in RATE_MASKS:
        return False
    return bool(track.stream.codec_context.codec.canonical_name.startswith(SEEKABLE_CODECS))


def _start_before(track: AudioFileTrack, seconds: Fraction) -> _AudioPass | None:
    """Start decoding an unread track about `PREROLL_SECONDS` before `seconds`.

    Returns None if the exact sample position cannot be determined there.
    """
    container = track.container
    first_packets = _read_head(track)
    # The grid holds the sample positions at which audio frames start. It is used to recover an exact position from a
    # rounded timestamp.
    grid = _measure_frame_grid(track, first_packets)
    if grid is None:
        return None
    target = seconds - PREROLL_SECONDS - Fraction(grid.frame_samples, grid.rate)
    target_ticks = container.start_ticks(track.stream) + math.floor(target / get_time_base(track.stream))
    if container.format in SEEKABLE_AUDIO_FORMATS:
        # Seek in the default stream, because Matroska indexes only the video. The seek lands on a video keyframe, which
        # may be much earlier than the target.
        container.handle.seek(int((target + container.clock_start) * av.time_base))
        for packet in iter_packets(container.handle, track.stream):
            if packet.pts is None or packet.pts + (packet.duration or 0) >= target_ticks:
                break
    elif not _skip_gapless_packets(track, first_packets[-1], target_ticks):
        return None
    is_ogg_vorbis = container.format == "ogg" and track.decoder.codec.canonical_name == "vorbis"
    chunks = _decode_ogg_vorbis(track) if is_ogg_vorbis else decode_track(track)
    first = next(chunks)
    # Give up if decoding fails, if the sample rate has changed, or if less than half of the preroll is left.
    if isinstance(first, MediaError) or first.rate != grid.rate or first.seconds > seconds - PREROLL_SECONDS / 2:
        return None
    return _AudioPass(first, chunks, grid.origin, skipped=grid.find_sample(first.seconds))


def _read_head(track: AudioFileTrack) -> list[Packet[Stream]]:
    """Return any packets that an edit list hides at the start of a track, and the first few audible packets."""
    packets = iter_packets(track.container.handle, track.stream)
    head = []
    for packet in packets:
        head.append(packet)
        if not packet.is_discard:
            break
    return [*head, *islice(packets, HEAD_PACKETS)]


def _measure_frame_grid(track: AudioFileTrack, head: list[Packet[Stream]]) -> _FrameGrid | None:
    """Find the sample positions at which audio frames start, by decoding `head`, the track's first packets.

    The decoder is reset afterwards. Returns None if the packets yield too few frames with timestamps.
    """
    frames = [frame for packet in head for frame in track.decoder.decode(packet)]
    track.decoder.flush_buffers()
    if len(frames) < 2 or frames[0].pts is None:
        return None
    # Leave out the first frame, which the encoder delay may have shortened.
    frame_samples = math.gcd(*(frame.samples for frame in frames[1:]))
    if track.decoder.codec.canonical_name == "vorbis":
        frame_samples = math.gcd(frame_samples, VORBIS_FRAME_STEP)
    # The coarsest unit to which the timestamps may have been rounded, in this file or before it was remuxed.
    tick_seconds = get_time_base(track.stream)
    if track.decoder.codec.canonical_name.startswith(FIXED_FRAME_CODECS):
        tick_seconds = max(tick_seconds, MILLISECOND)
    return _FrameGrid(
        origin=track.container.to_seconds(track.stream, frames[0].pts),
        rate=frames[0].sample_rate,
        first_frame_samples=frames[0].samples,
        frame_samples=frame_samples,
        tick_seconds=tick_seconds,
    )


def _skip_gapless_packets(track: AudioFileTrack, previous: Packet[Stream], target_ticks: int) -> bool:
    """Read the packets after `previous` up to a timestamp, without decoding them.

    This replaces seeking in formats whose files can be concatenated, where the same timestamp may occur twice. Returns
    False if the timestamps jump, the sample rate or codec parameters change, or the file ends too early.
    """
    tolerance_ticks = math.floor(MIN_AUDIO_GAP_SECONDS / get_time_base(track.stream))
    mask = RATE_MASKS.get(track.container.format, 0)  # selects the sample rate in a packet's header
    rate_bits = _read_header_bits(previous, mask)
    end_ticks = (previous.pts or 0) + (previous.duration or 0)
    for packet in iter_packets(track.container.handle, track.stream):
        if packet.pts is None or abs(packet.pts - end_ticks) > tolerance_ticks:
            return False
        if packet.has_sidedata("new_extradata"):  # the decoder would miss its new parameters
            return False
        if mask and _read_header_bits(packet, mask) != rate_bits:
            return False
        end_ticks = packet.pts + (packet.duration or 0)
        if end_ticks >= target_ticks:
            return True
    return False


def _decode_ogg_vorbis(track: AudioFileTrack) -> Iterator[AudioChunk | MediaError]:
    """Decode from the next packet that starts where the previous packet ends.

    Only such a packet has an exact timestamp. If a short Vorbis block follows a long block, FFmpeg's timestamp for it
    is several milliseconds late.
    """
    for previous, packet in pairwise(iter_packets(track.container.handle, track.stream)):
        if packet.pts == (previous.pts or 0) + (previous.duration or 0):
            track.decoder.decode(previous)  # each frame is the overlap of two packets
            yield from track.decode(packet)
            break
    yield from decode_track(track)


def _read_header_bits(packet: Packet[Stream], mask: int) -> int:
    return int.from_bytes(bytes(packet)[:3], "big") & mask
