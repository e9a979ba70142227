"""Detects videos that an older release decoded incorrectly, from their headers and timestamps."""

import math
import re
from collections.abc import Mapping
from itertools import islice
from typing import Any

from ...errors import MediaError, failure_reason, strip_location
from ...extraction import ExtractorCore
from ...extraction.stream import count_embeddings
from ...inputs.tasks import Task
from ...media import MediaSource, open_source
from ...outputs.source_metadata import DECODER_VERSION
from ...results import Features
from ...storage.paths.locations import is_remote
from .time_ranges import find_changed_range, has_legacy_ranges
from .video_probe import VideoProbe

# An output is defective if it has less than this share of the expected embeddings. Headers may be slightly off.
MIN_STEP_RATIO = 0.95
WAV_LIKE_FORMATS = {"wav", "w64", "aiff"}  # FFmpeg's names for a WAV file whose header we have replaced

# The tolerated ratio between the stored and the actual frame rate. A misread rate is off by more, such as 2×.
MAX_FPS_RATIO = 1.25
CHECKED_FRAMES = 32  # enough to reach the first B-frames
MAX_WAV_BYTES = 2**32 - 1  # the size field of a WAV header has 32 bits
# At this rate or more, the first sampled frame lies in the first second, where x264 by default has no second keyframe.
MIN_DENSE_FPS = 0.5
FIRST_PILLOW_TO_DROP_SHARED_TAGS = (13, 1)
BROADCAST_SUFFIXES = (".m2t", ".m2ts", ".m3u", ".m3u8", ".mpeg", ".mpg", ".mts", ".tp", ".trp", ".ts")


def may_have_decoding_defect(task: Task, metadata: Mapping[str, Any]) -> bool:
    """Return whether an output was decoded by older code. Remote videos and other tools' outputs are not checked."""
    return "weights" in metadata and has_legacy_reading(metadata) and not is_remote(task.video.path)


def has_legacy_reading(metadata: Mapping[str, Any]) -> bool:
    return metadata.get("source", {}).get("reader") != DECODER_VERSION or has_legacy_ranges(metadata)


def find_decoding_defect(probe: VideoProbe, metadata: Mapping[str, Any]) -> str | None:
    """Describe what an older release got wrong, judging by the video's header and timestamps, or return None."""
    has_legacy_decoder = metadata.get("source", {}).get("reader") != DECODER_VERSION
    try:
        with probe.task.open(probe.source_fps) as source:
            if has_legacy_decoder:
                defect = _find_header_defect(source, probe.extractor, metadata)
                if defect:
                    return defect
            if has_legacy_ranges(metadata):
                segment = find_changed_range(source, probe.extractor, metadata)
                if segment:
                    return f"it selected wrong frames for the range {segment.describe()}"
            return None
    except MediaError as error:  # the video is rejected today, for example because it is encrypted
        path = probe.task.video.shown
        return str(strip_location(failure_reason(error, path), path))
    except Exception:  # no evidence of a defect
        return None


def _find_header_defect(source: MediaSource, extractor: ExtractorCore, metadata: Mapping[str, Any]) -> str | None:
    """Describe how the stored frame rate or number of embeddings contradicts the video's header, or return None."""
    sampler = extractor.sampler(source)
    track: Any = sampler.track
    fps = getattr(track, "fps", None)
    stored_fps = metadata["source"].get("fps")
    if fps is None:  # audio
        if _has_inaccurate_wav_header(source, track):
            return "it trusted an inaccurate audio header"
        is_length_known = track.is_length_stated
    else:
        is_field_coded = getattr(track, "fields", None) is not None
        if stored_fps and is_field_coded and not 1 / MAX_FPS_RATIO < stored_fps / float(fps) < MAX_FPS_RATIO:
            return f"it assumed {stored_fps:g} fps instead of {float(fps):g}"
        # A gap in the timestamps yields no embeddings, so the count is predictable only without gaps. Image sequences
        # have no `gaps` attribute, and need no check because their decoding has not changed.
        gaps = getattr(track, "gaps", None)
        is_length_known = bool(extractor.settings.shared.extraction_fps and gaps and not gaps.may_exist)
    if not is_length_known:
        return None
    stored = min(shape[0] for shape in metadata["shapes"].values())
    expected = count_embeddings(extractor.streams, sampler, sampler.expected_count())
    min_plausible = MIN_STEP_RATIO * expected - 1  # allows one more missing embedding, for rounding
    if stored < min_plausible:
        return f"{stored} embeddings instead of {expected}"
    return None


def _has_inaccurate_wav_header(source: MediaSource, track: Any) -> bool:
    """Whether the decoder has to replace the header of a WAV file, which older releases trusted."""
    if (source.identity.size_bytes or 0) > MAX_WAV_BYTES:  # older releases already handled a size field that overflows
        return False
    return track.container.format in WAV_LIKE_FORMATS and not track.container.is_local


def had_guessed_times(probe: VideoProbe, features: Features) -> bool:
    """Return whether the decoder now corrects the first frames' timestamps. Older releases used FFmpeg's guesses."""
    from ...media.video.video_track import VideoFileTrack  # imports FFmpeg

    if is_remote(probe.task.video.path) or "fps" not in features.record["source"]:
        return False
    with open_source(probe.task.video.source, identity=probe.task.identity) as source:
        track = source.frame_track(probe.extractor.read_options)
        if not isinstance(track, VideoFileTrack):
            return False
        return any(track.timing.decoding_times.has_corrected for _ in islice(source.samples({track}), CHECKED_FRAMES))


def may_be_raw_stream(metadata: Mapping[str, Any]) -> bool:
    """Return whether an output's video declares no duration. Cameras write raw streams under any suffix, even .mp4."""
    source = metadata.get("source", {})
    return "duration_seconds" in source and source["duration_seconds"] is None


def had_collapsed_times(probe: VideoProbe, features: Features) -> bool:
    """Return whether an output reaches the frames of a raw stream to which older releases gave almost no duration."""
    # These modules import FFmpeg.
    from ...media.containers.container import iter_packets
    from ...media.video.frame_timing import is_placeholder_duration
    from ...media.video.video_track import VideoFileTrack

    with probe.task.open(probe.source_fps) as source:
        track = source.frame_track(probe.extractor.read_options)
        if not isinstance(track, VideoFileTrack) or not track.needs_source_fps:
            return False
        ends = [end for _, end in features.record["source"].get("segments") or []] or [probe.task.video.end_seconds]
        num_frames = None if None in ends else math.ceil(max(ends) * track.fps)
        packets = islice(iter_packets(track.container.handle, track.stream), num_frames)
        return any(is_placeholder_duration(track.container, packet.duration) for packet in packets)


def lost_shared_palette(probe: VideoProbe, features: Features) -> bool:
    """Return whether a TIFF's pages share a palette, and the output's version of Pillow discarded it when seeking."""
    from ...media.formats.tiff import TiffStack  # imports Pillow and FFmpeg

    version = features.record.get("versions", {}).get("pillow", "")
    if tuple(map(int, re.findall(r"\d+", version))) < FIRST_PILLOW_TO_DROP_SHARED_TAGS:
        return False
    with probe.task.open(probe.source_fps) as source:
        return isinstance(source, TiffStack) and source.has_shared_palette()


def applies_container_crop(extractor: ExtractorCore) -> bool:
    return extractor.read_options.container_crop


def was_cropped(metadata: Mapping[str, Any]) -> bool:
    """Return whether an output has `container_crop`. One without it counts as done if its video declares no crop."""
    return bool(metadata.get("settings", {}).get("container_crop"))


def cropped_off_chroma_grid(probe: VideoProbe, features: Features) -> bool:
    """Return whether the container's crop starts between two color samples."""
    # These modules import FFmpeg.
    from ...media.rendering.alpha import decode_first_frame
    from ...media.rendering.chroma_grid import is_on_chroma_grid
    from ...media.rendering.container_crop import NO_MARGINS, find_container_crop
    from ...media.video.video_track import VideoFileTrack

    options = probe.extractor.read_options
    with probe.task.open(probe.source_fps) as source:
        track = source.frame_track(options)
        if not isinstance(track, VideoFileTrack):
            return False
        margins = find_container_crop(track.container, track.stream)
        if margins == NO_MARGINS:
            return False
        frame = decode_first_frame(track.container, track.stream)
    is_interlaced = bool(frame.interlaced_frame) and options.deinterlace is not True
    return not is_on_chroma_grid(frame.format, margins.left, margins.top, is_interlaced=is_interlaced)


def lost_moved_streams(probe: VideoProbe, features: Features) -> bool:
    """Return whether a broadcast changes the ID of a stream that the model reads, within the output's range."""
    # These modules import FFmpeg.
    from ...media.containers.file_track import FileTrack
    from ...media.containers.stream_ids import list_moved_packets, reaches_any

    if is_remote(probe.task.video.path):
        return False
    with probe.open_header() as source:
        tracks = [track for track in probe.extractor.sampler(source).tracks if isinstance(track, FileTrack)]
        moved = [seconds for track in tracks for seconds in list_moved_packets(track)]
    segment = probe.task.video.segment
    return bool(moved) if segment is None else reaches_any(segment, moved)


def could_seek(extractor: ExtractorCore) -> bool:
    """Return whether older releases seeked in the video for this extractor."""
    takes_audio = extractor.audio is not None or extractor.audio_rate is not None
    return not takes_audio and extractor.read_options.deinterlace is not True


def may_skip_first_keyframe(metadata: Mapping[str, Any]) -> bool:
    """Return whether an output has a time range, or so few frames that none may lie between the first two keyframes."""
    source, settings = metadata.get("source", {}), metadata.get("settings", {})
    if "segment" in source or "segments" in source:
        return True
    has_low_rate = (settings.get("extraction_fps") or MIN_DENSE_FPS) < MIN_DENSE_FPS
    return has_low_rate or any(settings.get(name) for name in ("extraction_total", "every", "steps"))


def skipped_first_keyframe(probe: VideoProbe, features: Features) -> bool:
    """Return whether the video's first keyframe is needed for later frames, and the output may not include it."""
    # These modules import FFmpeg.
    from ...media.seeking.seek import is_seekable
    from ...media.seeking.stream_start import find_first_dependent_keyframe
    from ...media.video.video_track import VideoFileTrack

    if is_remote(probe.task.video.path):
        return False
    with open_source(probe.task.video.source, identity=probe.task.identity) as source:
        track = source.frame_track(probe.extractor.read_options)
        if not isinstance(track, VideoFileTrack):
            return False
        if not is_seekable(track) and not probe.extractor.settings.shared.keyframes:
            return False  # seeking in other formats has always begun with the first keyframe
        seconds = find_first_dependent_keyframe(track)
    return seconds is not None and bool(seconds < features.end_seconds[0])
