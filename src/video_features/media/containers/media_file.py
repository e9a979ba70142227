"""The FFmpeg-based source: selects a file's streams and plans the decoding passes over it."""

from collections.abc import Collection, Iterator
from contextlib import closing
from dataclasses import replace
from fractions import Fraction
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any

from ...errors import MediaError
from ..audio.audio_track import AudioFileTrack
from ..audio.joined_parts import may_have_offsets
from ..audio.merged_track import MergedAudioTrack
from ..checks.damage import DamagedFrameHandler
from ..identification.identity import Identity
from ..seeking.frame_times import read_frame_times
from ..seeking.seek import FramesOrError, decode_from
from ..seeking.seek_points import decode_from_seek_point
from ..seeking.sparse_decoding import decode_sparsely
from ..source import (
    DEFAULT_READ_OPTIONS,
    AudioChunk,
    Frame,
    FramePredicate,
    FramesFrom,
    IndexPredicate,
    ReadOptions,
    SourceWarnings,
    Track,
)
from ..timeline.segments import Segment
from ..timeline.timestamps import FrameTimes
from ..video.video_track import VideoFileTrack
from .container import AvInput, Container
from .file_track import AnyFileTrack, FileTrack, TrackSamples, decode_track, decode_tracks
from .late_audio import open_with_late_audio
from .stream_selection import find_quiet_microphones, select_audio_streams, select_video_stream

if TYPE_CHECKING:
    from av.audio.stream import AudioStream
    from av.stream import Stream
    from av.video.stream import VideoStream


class MediaFile:
    """A file in any format that FFmpeg reads. Implements `MediaSource`."""

    container_class = Container
    audio_track_class = AudioFileTrack

    def __init__(
        self,
        file: AvInput,
        identity: Identity,
        segment: Segment | None = None,
        warnings: SourceWarnings | None = None,
        *,
        source_fps: float | None = None,
    ) -> None:
        self.identity = identity
        self.segment = segment
        self.location = identity.location
        self.container = self.container_class(file, identity, warnings, source_fps=source_fps)
        self.warnings = self.container.warnings
        self.warnings.segment = segment or Segment()
        # Cache the streams and tracks, so that callers with equal options share a track, which is decoded only once.
        self._video_streams: dict[str | None, VideoStream] = {}
        self._audio_streams: dict[tuple[str | None, str | None, bool], list[AudioStream]] = {}
        self._video_tracks: dict[tuple[int, ReadOptions], VideoFileTrack] = {}
        self._audio_tracks: dict[tuple[int, ReadOptions], AudioFileTrack] = {}
        self._has_been_read = False

    def __enter__(self) -> MediaFile:
        return self

    def __exit__(self, *exc_info: object) -> None:
        tracks: list[AnyFileTrack] = [*self._video_tracks.values(), *self._audio_tracks.values()]
        for track in tracks:
            track.close()
        self._video_streams.clear()
        self._audio_streams.clear()
        vars(self).pop("_audio_container", self.container).handle.close()
        self.container.close()

    @property
    def video(self) -> VideoFileTrack:
        return self.frame_track(DEFAULT_READ_OPTIONS)

    @property
    def audio(self) -> AudioFileTrack:
        return self.sound_track(DEFAULT_READ_OPTIONS)

    def frame_track(self, options: ReadOptions) -> VideoFileTrack:
        selector = options.video_stream
        conversion = replace(
            options, video_stream=None, audio_stream=None, ignores_roles=False, channels=DEFAULT_READ_OPTIONS.channels
        )
        if selector not in self._video_streams:
            self._video_streams[selector] = select_video_stream(self.container, selector)
        stream = self._video_streams[selector]
        key = stream.index, conversion
        if key not in self._video_tracks:
            self._video_tracks[key] = VideoFileTrack(self.container, stream, conversion)
        return self._video_tracks[key]

    def sound_track(self, options: ReadOptions) -> AudioFileTrack:
        container = self.container if options.ignores_roles else self._audio_container
        choice = options.audio_stream, options.video_stream, options.ignores_roles
        if choice not in self._audio_streams:
            self._audio_streams[choice] = select_audio_streams(container, options)
        stream, *others = self._audio_streams[choice]
        merged = tuple(other.index for other in others)
        quiet = find_quiet_microphones(container, stream, options)
        # The other options concern frames.
        decoding = ReadOptions(salvage=options.salvage, merged_streams=merged, quiet_streams=quiet)
        if options.ignores_roles and may_have_offsets(container, stream):  # the ffmpeg command appends their samples
            decoding = replace(decoding, ignores_roles=True)
        key = stream.index, decoding
        if key not in self._audio_tracks:
            track_class = MergedAudioTrack if merged or quiet else self.audio_track_class
            self._audio_tracks[key] = track_class(container, stream, decoding)
        return self._audio_tracks[key]

    @cached_property
    def _audio_container(self) -> Container:
        return open_with_late_audio(self.container) or self.container

    def read_frame_times(self, options: ReadOptions) -> FrameTimes:
        return read_frame_times(self.frame_track(options))

    def samples(
        self, tracks: Collection[Track], wants: FramePredicate | None = None, *, in_step: bool = False
    ) -> Iterator[tuple[Track, Frame | AudioChunk | MediaError]]:
        """Decode the tracks, and yield (track, sample). See `MediaSource.samples` for the arguments.

        From its first damaged frame on, a video track goes through a `DamagedFrameHandler`. The caller may remove a
        track from `tracks` at any time to stop reading it.
        """
        handlers = self._create_initial_handlers(tracks)
        try:
            for samples in self._passes(tracks, wants, in_step=in_step):
                for track, sample in samples:
                    has_damage = isinstance(sample, Frame) and (sample.is_damaged or sample.precedes_error)
                    if has_damage and isinstance(track, VideoFileTrack):
                        handlers.setdefault(track, DamagedFrameHandler(track, self.segment))
                    if track in handlers and not isinstance(sample, AudioChunk):
                        yield from _while_requested(track, tracks, handlers[track].push(sample))
                    elif track in tracks:
                        yield track, sample
                    del sample  # free a large frame before the next one is decoded
            for track, handler in handlers.items():
                yield from _while_requested(track, tracks, handler.finish())
        finally:
            for handler in handlers.values():
                handler.close()

    def _create_initial_handlers(self, tracks: Collection[Track]) -> dict[VideoFileTrack, DamagedFrameHandler]:
        """Return handlers for the tracks that need a `DamagedFrameHandler` from their first frame on.

        With `damaged="drop"`, the handler keeps the last intact frame as a replacement. With GPU decoding, the handler
        switches to the CPU if the GPU fails.
        """
        return {
            track: DamagedFrameHandler(track, self.segment)
            for track in tracks
            if isinstance(track, VideoFileTrack) and (track.options.damaged == "drop" or track.options.gpu is not None)
        }

    def _passes(
        self, tracks: Collection[Track], wants: FramePredicate | None, *, in_step: bool
    ) -> Iterator[TrackSamples]:
        """Yield one iterator of samples for each pass over the file.

        `wants` selects the frames that are needed. `in_step` asks for the tracks to be read together, which rules out
        seeking. The caller may remove a track from `tracks` at any time to stop reading it.

        First, each track that can seek gets its own pass. The other tracks then share a sequential pass. Finally, the
        file is reopened for each track that could not take part in the shared pass.
        """
        pending = [track for track in tracks if isinstance(track, FileTrack)]
        if not in_step and not self.container.is_live:
            for track in pending.copy():
                # If seeking works, this removes the track from `pending`.
                yield self._read_with_seeking(track, tracks, wants, pending)
        for track in pending.copy():  # audio that is declared late comes first, so that no frames wait for it
            if track.container is not self.container:
                pending.remove(track)
                with track.reopen() as reopened:
                    yield _while_requested(track, tracks, decode_track(reopened))
        # A stream has one decoder, so further tracks of the same stream (with other options) need their own passes.
        shared: dict[Stream, AnyFileTrack] = {}
        if not self._has_been_read:
            for track in pending:
                shared.setdefault(track.stream, track)
        if shared:
            self._has_been_read = True
            yield decode_tracks(self.container, tracks, shared.values())
        for track in pending:
            if track in tracks and shared.get(track.stream) is not track:
                with track.reopen() as reopened:
                    yield _while_requested(track, tracks, decode_track(reopened))

    def _read_with_seeking(
        self,
        track: AnyFileTrack,
        tracks: Collection[Track],
        wants: FramePredicate | None,
        pending: list[AnyFileTrack],
    ) -> TrackSamples:
        """Yield a track's frames, seeking past unneeded frames. If this works, remove the track from `pending`.

        Yields nothing if the entire video must be decoded. Audio never seeks, because its decoder state, resampling and
        gap filling depend on all previous samples. It is read from the beginning in a later pass.
        """
        if not isinstance(track, VideoFileTrack) or not track.can_start_at_keyframes:
            return
        for reader in self._list_seeking_readers(track, tracks, wants):
            with closing(reader):
                frame = next(reader, None)
                if frame is None:  # a reader yields nothing if it cannot reproduce a full decode exactly
                    continue
                if track.options.damaged == "drop" and isinstance(frame, Frame) and frame.is_damaged:
                    continue  # replacing this frame needs the previous frame, which the reader has skipped
                pending.remove(track)
                yield track, frame
                del frame  # free a large frame before the next one is decoded
                yield from _while_requested(track, tracks, reader)
                return

    def _list_seeking_readers(
        self, track: VideoFileTrack, tracks: Collection[Track], wants: FramePredicate | None
    ) -> list[FramesOrError]:
        """Return the frame generators to try, fastest first.

        `decode_sparsely` skips frames that `wants` rejects. The other readers only skip to the first needed frame.
        """
        start = Fraction(0) if self.segment is None else self.segment.start
        first_needed = start
        # "drop" and "fail" must see every frame.
        can_skip_frames = track.options.damaged == "keep" and track.can_start_at_keyframes
        claim_container = partial(self._claim_container, tracks)
        readers = []
        if isinstance(wants, FramesFrom):
            can_replay = track.kept_frames and not self._has_been_read  # which is faster than a seek
            if not can_replay:
                first_needed = max(start, wants.seconds)
        elif wants is not None and can_skip_frames:
            # A reader that asks for frames by index may stay open for long, so its decoder must end with the pass.
            claim = (lambda: False) if isinstance(wants, IndexPredicate) else claim_container
            readers.append(decode_sparsely(track, self.segment, wants, claim))
        if start:
            readers.append(decode_from(track, start))
        if first_needed:
            readers.append(decode_from_seek_point(track, first_needed, claim_container))
        return readers

    def _claim_container(self, tracks: Collection[Track]) -> bool:
        """Reserve the container for a pass that seeks. Returns False if it has been read, or another track needs it."""
        if self._has_been_read or len(tracks) > 1:
            return False
        self._has_been_read = True
        return True


def _while_requested(track: Track, tracks: Collection[Track], samples: Iterator[Any]) -> TrackSamples:
    """Yield (track, sample) until the caller removes the track from `tracks`."""
    while track in tracks:
        sample = next(samples, None)
        if sample is None:
            return
        yield track, sample
        del sample  # free a large frame before the next one is decoded
