"""Finds the clips that a bug of an older release has affected, from their source."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

import numpy as np

from ..media import Frame, FrameTrack, MediaSource
from ..media.audio.audio_track import AudioFileTrack
from ..media.audio.merged_track import have_same_audio
from ..media.containers.file_track import FileTrack
from ..media.containers.stream_ids import list_moved_packets, reaches_any
from ..media.encoding.spatial_tags import read_spatial_tags
from ..media.formats.tiff import TiffStack
from ..media.legacy_readings import find_frame_change, has_other_audio_streams
from ..media.rendering.render_plan import NEARLY_SQUARE_TOLERANCE
from ..media.source import iter_samples
from ..media.video.video_track import VideoFileTrack
from .clip import ClipTask, CutSettings
from .clip_encoder import is_interlaced


@dataclass(frozen=True)
class LegacyClipChecker:
    """Names what the clips of one source have lost. `video` and `audio` are the tracks that this release selects."""

    source: MediaSource
    video: FrameTrack | None
    audio: AudioFileTrack | None
    settings: CutSettings
    open_again: Callable[[], MediaSource]

    def find_faults(self, tasks: Sequence[ClipTask], revision: int) -> dict[ClipTask, str]:
        if revision < 1:  # only 0.1.0 and earlier builds, whose bugs are not detected one by one
            return dict.fromkeys(tasks, "format of every source")
        fault = self._find_content_fault() if revision < 2 else None
        if revision < 3 and self.settings.audio and has_other_audio_streams(self.source, self.settings.read_options):
            fault = fault or "audio streams"
        fault = fault or self._find_picture_fault(is_legacy=revision < 3)
        if fault is not None:
            return dict.fromkeys(tasks, fault)
        if revision >= 2:
            return {}
        faults = dict.fromkeys(self._list_without_last_audio(tasks), "audio after the last frame")
        return faults | dict.fromkeys(self._list_with_moved_streams(tasks), "streams whose IDs change")

    def _find_content_fault(self) -> str | None:
        if isinstance(self.source, TiffStack) and self.source.is_hyperstack:
            return "time points of the stack"
        legacy_options = replace(self.settings.read_options, ignores_roles=True)
        if self.audio is not None:
            legacy_audio = self.source.sound_track(legacy_options)
            assert isinstance(legacy_audio, AudioFileTrack)
            if not have_same_audio(legacy_audio, self.audio):
                return "main audio"
        if not isinstance(self.video, VideoFileTrack):
            return None
        tags = read_spatial_tags(self.video, self.audio)
        if tags.ambisonics is not None:
            return "ambisonic tag"
        # A copy lost its tags only in a MOV file, and a box has no projection.
        is_mov = self.source.location.lower().endswith(".mov")
        kept_tags = (self.settings.copy and not is_mov) or self.settings.box is not None
        return "360° or stereo tags" if (tags.spherical or tags.stereo) and not kept_tags else None

    def _find_picture_fault(self, *, is_legacy: bool) -> str | None:
        """Name a correction that a clip lacks, if it is from an older release or was cut before it got a text."""
        settings, video = self.settings, self.video
        if video is None or settings.copy or settings.as_stored:
            return None
        fault = self._find_frame_change() if is_legacy else None
        if fault is not None and (fault != "color primaries" or settings.is_for_training or settings.tone_map):
            return fault
        first = next(iter_samples(self.source, video))
        decoded = first.decoded()
        if is_legacy and settings.background is None and self._has_transparency(first):
            return "transparency"
        if decoded is None:
            return None
        if is_interlaced(first) and not settings.deinterlace:
            is_reordered = decoded.is_transposed or 0 in decoded.mirrored
            has_shifted_fields = settings.region is not None and settings.region.y % 2 == 1
            if settings.is_for_training or (is_legacy and (is_reordered or has_shifted_fields or settings.tone_map)):
                return "field order"
        if not settings.is_for_training:
            return None
        if decoded.hdr_colors is not None and settings.tone_map is None:
            return "colors for a trainer"
        is_stereo = isinstance(video, VideoFileTrack) and read_spatial_tags(video, None).stereo is not None
        has_other_shape = is_stereo or abs(decoded.pixel_aspect - 1) > NEARLY_SQUARE_TOLERANCE
        return "shape for a trainer" if has_other_shape and settings.size is None else None

    def _find_frame_change(self) -> str | None:
        with self.open_again() as source:  # the check consumes its packets
            return find_frame_change(source, self.settings.read_options)

    def _has_transparency(self, first: Frame) -> bool:
        video = self.video
        assert video is not None
        if not isinstance(video, VideoFileTrack):
            opaque = self.source.frame_track(replace(self.settings.read_options, background=None))
            return not np.array_equal(first.rgb, next(iter_samples(self.source, opaque)).rgb)
        decoded = first.decoded()
        if decoded is None or not video.converter.may_composite(decoded.pixels):
            return decoded is None
        return any(frame.decoded() is None for frame in iter_samples(self.source, video))

    def _list_without_last_audio(self, tasks: Sequence[ClipTask]) -> list[ClipTask]:
        if self.audio is None or self.video is None or self.settings.frames is not None:
            return []
        video_end = self.video.end_seconds
        if isinstance(self.video, VideoFileTrack) and self.video.declared_end() is None:  # that is the file's end
            video_end = self.source.read_frame_times(self.settings.read_options).end
        if video_end is None:
            return []
        late = [task for task in tasks if not task.segment.ends_by(video_end)]
        return late if late and self.audio.find_end_after(video_end) is not None else []

    def _list_with_moved_streams(self, tasks: Sequence[ClipTask]) -> list[ClipTask]:
        tracks = [track for track in (self.video, self.audio) if isinstance(track, FileTrack)]
        moves = [seconds for track in tracks for seconds in list_moved_packets(track)]
        return [task for task in tasks if reaches_any(task.segment, moves)]
