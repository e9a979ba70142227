"""Reads from an audio stream's packets what its header lacks: whether there are any, their format and their end.

FFmpeg probes only the first seconds of a file. A camera may declare audio and record none, and a broadcast's audio may
start much later than its video.
"""

import logging
from collections.abc import Iterable, Iterator
from fractions import Fraction
from typing import TYPE_CHECKING, NamedTuple

from ..._utils.logs import log_and_ignore
from ..._utils.signals import raise_if_stopped
from ..containers.container import (
    TRANSPORT_STREAM_FORMATS,
    Container,
    get_same_stream,
    get_stream,
    get_time_base,
    iter_packets,
    once_per_stream,
)
from ..containers.ffmpeg_calls import FFMPEG_ERRORS

if TYPE_CHECKING:
    from av.audio.stream import AudioStream
    from av.container import InputContainer
    from av.packet import Packet
    from av.stream import Stream

log = logging.getLogger(__name__)

FORMATS_WITHOUT_AUDIO_HEADER = {"hls", "mpeg", "mpegts"}  # FFmpeg takes the sample rate from the first packet


class _AudioFormat(NamedTuple):
    rate: int
    layout: str
    frame_samples: int


def is_empty(container: Container, stream: AudioStream) -> bool:
    """Return whether a video declares this stream, but has no packet of it. Reads the file up to the first packet."""
    context = stream.codec_context
    if container.is_live or context is None or not container.handle.streams.video:
        return False
    if len(stream.index_entries) and container.format != "flv":  # which also indexes the codec's configuration
        return False
    has_fixed_rate = context.codec.canonical_name == "opus"
    if container.format in FORMATS_WITHOUT_AUDIO_HEADER and context.sample_rate and not has_fixed_rate:
        return False
    return _lacks_packets(container, stream)


@once_per_stream
def _lacks_packets(container: Container, stream: AudioStream) -> bool:
    with container.probe() as handle:
        return next(_iter_own_packets(handle, stream), None) is None
    return False  # the file is damaged, which decoding reports


def complete_format(container: Container, stream: AudioStream) -> None:
    """Give a stream without a sample rate or channels those of its first frame."""
    context = stream.codec_context
    if container.is_live or (context.sample_rate and context.channels):
        return
    first = _decode_format(container, stream)
    if first is not None:
        context.sample_rate, context.layout = first.rate, first.layout


def complete_times(
    container: Container, stream: AudioStream, packets: Iterable[Packet[Stream]]
) -> Iterator[Packet[Stream]]:
    """Yield packets of any streams, and fill in the times of a transport stream's audio.

    If the audio starts late, FFmpeg does not know how long a packet lasts, and times only the first one of each group.
    """
    previous_pts = None
    next_pts = None
    for packet in packets:
        if container.format in TRANSPORT_STREAM_FORMATS and packet.size and packet.stream_index == stream.index:
            first = None if packet.duration else _decode_format(container, stream)
            if first is not None:
                packet.duration = round(Fraction(first.frame_samples, first.rate) / get_time_base(stream))
            if packet.pts in (None, previous_pts):
                packet.pts = next_pts
            previous_pts = packet.pts
            next_pts = None if packet.pts is None else packet.pts + (packet.duration or 0)
        yield packet


@once_per_stream
def _decode_format(container: Container, stream: AudioStream) -> _AudioFormat | None:
    with container.probe() as handle:
        decoder = get_same_stream(handle, stream).codec_context
        for packet in _iter_own_packets(handle, stream):
            with log_and_ignore(FFMPEG_ERRORS, log, "Skipping a packet that cannot be decoded"):
                for frame in decoder.decode(packet):
                    return _AudioFormat(frame.sample_rate, frame.layout.name, frame.samples)
    return None


@once_per_stream
def read_packets_start(container: Container, stream: AudioStream) -> Fraction:
    """Return the start of a stream's first packet in seconds, or 0 if it has no timestamp."""
    with container.probe() as handle:
        first = next(_iter_own_packets(handle, stream), None)
        if first is not None and first.pts is not None:
            return container.to_seconds(stream, first.pts)
    return Fraction(0)


@once_per_stream
def read_packets_end(container: Container, stream: AudioStream) -> Fraction:
    """Return the end of a stream's last packet in seconds. Reads the whole file."""
    end_ticks = container.start_ticks(stream)
    with container.probe() as handle:
        for packet in _iter_own_packets(handle, stream):
            if packet.pts is not None:
                end_ticks = max(end_ticks, packet.pts + (packet.duration or 0))
    return container.to_seconds(stream, end_ticks)


def _iter_own_packets(handle: InputContainer, stream: AudioStream) -> Iterator[Packet[Stream]]:
    for packet in iter_packets(handle):  # all streams, so that a long search can be interrupted
        raise_if_stopped()
        if packet.size and get_stream(packet).index == stream.index:
            yield packet
