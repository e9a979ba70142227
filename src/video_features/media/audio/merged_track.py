"""Reads several mono streams as the channels of one recording, as cameras store their microphones in MXF and MOV."""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from fractions import Fraction
from typing import TYPE_CHECKING, cast

import numpy as np
import numpy.typing as npt

from ...errors import MediaError
from ...messages import Hint
from ..checks.skipped_bytes import SkippedBytes
from ..containers.container import Container, get_same_stream
from ..source import AudioChunk, ReadOptions
from .audio_track import MIN_CHUNK_SECONDS, AudioFileTrack
from .unused_streams import Content, is_silent, judge_streams

if TYPE_CHECKING:
    from av.audio.stream import AudioStream
    from av.packet import Packet
    from av.stream import Stream

# Muxers keep their streams within this distance. A stream that lags further has paused or ended.
MAX_LAG_SECONDS = 10


class MergedAudioTrack(AudioFileTrack):
    """Has one channel for `stream`, and one for each of `options.merged_streams`. All have the same sample rate.

    Wherever one of `options.quiet_streams` has audio, it is added with the weight of a channel. So the gain of the
    channels does not depend on the rest of the file.
    """

    def __init__(self, container: Container, stream: AudioStream, options: ReadOptions) -> None:
        super().__init__(container, stream, options)
        single = replace(options, merged_streams=(), quiet_streams=())
        self._channels: dict[int, _Channel] = {}
        for index in (stream.index, *options.merged_streams, *options.quiet_streams):
            track = AudioFileTrack(container, cast("AudioStream", container.handle.streams[index]), single)
            self._channels[index] = _Channel(track, is_quiet=index in options.quiet_streams)
        # Another track of the same pass may decode one of these streams too, so they need their own decoders.
        with container.probe() as handle:
            for channel in self._channels.values():
                channel.track.decoder = get_same_stream(handle, channel.track.stream).codec_context
        self._main_channels = [channel for channel in self._channels.values() if not channel.is_quiet]
        self.channels = len(self._main_channels)
        if self.channels > 1:
            self.layout = f"{self.channels} channels"
        self._position: int | None = None  # of the next sample, where sample 0 is at 0 s

    @property
    def single_tracks(self) -> list[AudioFileTrack]:
        return [channel.track for channel in self._channels.values()]

    def decode(self, packet: Packet[Stream]) -> Iterator[AudioChunk]:
        channel = self._channels[packet.stream_index]
        channel.extend(channel.track.decode(packet))
        stops = [one.stop for one in self._channels.values() if one.stop is not None]
        main_stops = [one.stop for one in self._main_channels if one.stop is not None]
        if main_stops:
            overdue = max(main_stops) - MAX_LAG_SECONDS * self.rate
            has_all_streams = len(stops) == len(self._channels)
            yield from self._take_until(max(overdue, min(stops)) if has_all_streams else overdue)

    def finish(self, file_end: Fraction) -> Iterator[AudioChunk]:
        errors = []
        for channel in self._channels.values():
            try:
                channel.extend(channel.track.finish(file_end))
            except MediaError as error:
                errors.append(error)
        stops = [channel.stop for channel in self._main_channels if channel.stop is not None]
        if stops:
            yield from self._take_until(max(stops), is_last=True)
        if errors:
            raise errors[0]

    def flush_after_error(self, error: Exception) -> Iterator[AudioChunk]:
        for channel in self._channels.values():
            channel.extend(channel.track.flush_after_error(error))
        return iter(())

    def note_skipped_bytes(self, skipped: SkippedBytes) -> None:
        self._channels[self.stream.index].track.note_skipped_bytes(skipped)

    def list_final_warnings(self) -> list[str]:
        return [warning for channel in self._main_channels for warning in channel.track.list_final_warnings()]

    def close(self) -> None:
        super().close()
        for channel in self._channels.values():
            channel.track.close()

    def _take_until(self, stop: int, *, is_last: bool = False) -> Iterator[AudioChunk]:
        """Yield the samples before `stop`, in chunks of the usual length."""
        length = round(MIN_CHUNK_SECONDS * self.rate)
        first = self._position
        if first is None:
            first = min(channel.pieces[0][0] for channel in self._main_channels if channel.pieces)
        while stop - first >= (1 if is_last else length):
            self._position = end = min(stop, first + length)
            yield self._stack(list(self._channels.values()), first, end)
            first = end

    def merge_passes(self, passes: Sequence[tuple[int, Iterator[AudioChunk]]]) -> Iterator[AudioChunk]:
        """Merge passes over the `single_tracks` from their latest start. Each has the index of its first sample."""
        channels = [_Channel(channel.track, is_quiet=channel.is_quiet) for channel in self._channels.values()]
        for channel, (start, _) in zip(channels, passes, strict=True):
            channel.stop = start
        first = max(start for start, _ in passes)
        while True:
            stop = first + round(MIN_CHUNK_SECONDS * self.rate)
            for channel, (_, chunks) in zip(channels, passes, strict=True):
                channel.extend_until(stop, chunks)
            stop = min(stop, max(channel.stop or 0 for channel in channels if not channel.is_quiet))
            if stop <= first:
                return
            yield self._stack(channels, first, stop)
            first = stop

    def _stack(self, channels: Sequence[_Channel], first: int, stop: int) -> AudioChunk:
        waveform = np.stack([channel.take(first, stop) for channel in channels if not channel.is_quiet], axis=1)
        for channel in channels:
            if channel.is_quiet and channel.pieces:
                waveform += channel.take(first, stop)[:, None] / self.channels
                index = channel.track.stream.index
                self.container.warnings.add(f"audio stream {index} is mostly silent, and is added where it has audio")
        times = Fraction(first, self.rate), Fraction(stop, self.rate)
        return AudioChunk(*times, self.rate, waveform=waveform, layout=self.layout, warnings=self.container.warnings)


def have_same_audio(first: AudioFileTrack, second: AudioFileTrack) -> bool:
    """Return whether two tracks of a file give the same samples. Their quiet streams are decoded whole for this."""
    return _identify_audio(first) == _identify_audio(second)


def _identify_audio(track: AudioFileTrack) -> tuple[int, ReadOptions]:
    quiet = [stream for stream in track.container.handle.streams.audio if stream.index in track.options.quiet_streams]
    contents = judge_streams(track.container, quiet, reads_all=True)
    heard = tuple(index for index, content in contents.items() if content is not Content.SILENCE)
    return track.stream.index, replace(track.options, quiet_streams=heard)


class _Channel:
    """The decoded samples of one stream, which wait for those of the other streams."""

    def __init__(self, track: AudioFileTrack, *, is_quiet: bool) -> None:
        self.track = track
        self.is_quiet = is_quiet  # if so, silent chunks are dropped, because their noise would add up
        self.pieces: deque[tuple[int, npt.NDArray[np.float32]]] = deque()  # (index of the first sample, samples)
        self.stop: int | None = None  # the end of the decoded samples

    def extend(self, chunks: Iterable[AudioChunk]) -> None:
        for chunk in chunks:
            if chunk.rate != self.track.rate:
                raise MediaError(
                    f"{self.track.container.location}: one of its mono streams changes the sample rate",
                    hints=[Hint("{audio_stream} selects a single stream")],
                )
            first = round(chunk.seconds * chunk.rate) if self.stop is None else self.stop  # chunks have no gaps
            if not (self.is_quiet and is_silent(chunk)):
                self.pieces.append((first, chunk.waveform.mean(axis=1)))
            self.stop = first + len(chunk.waveform)

    def extend_until(self, stop: int, chunks: Iterator[AudioChunk]) -> None:
        while (self.stop or 0) < stop:
            chunk = next(chunks, None)
            if chunk is None:
                return
            self.extend([chunk])

    def take(self, first: int, stop: int) -> npt.NDArray[np.float32]:
        """Return the samples [first, stop), with silence where the stream has none, and forget the earlier ones."""
        taken = np.zeros(stop - first, np.float32)
        while self.pieces:
            start, samples = self.pieces[0]
            since, until = max(first, start), min(stop, start + len(samples))
            if since < until:
                taken[since - first : until - first] = samples[since - start : until - start]
            if start + len(samples) > stop:
                break
            self.pieces.popleft()
        return taken
