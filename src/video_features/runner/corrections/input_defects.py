"""Detects the outputs for which older releases gave a model wrong frames, wrong audio or a wrong frame rate."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import numpy as np

from ...errors import MediaError, NotApplicableError
from ...extraction import ExtractorCore, ImageTransform
from ...extraction.extractor import run_or_raise
from ...extraction.sampling.visual_sampler import VisualSampler
from ...media import Track, iter_samples
from ...results import Features
from ...results.quality_measures import QUALITY
from ...results.vectors import SHOTS
from ...settings.sampling_choices import SamplingChoices
from ...settings.shared import is_shared
from ...storage.paths.locations import is_remote
from .video_probe import VideoProbe

BROADCAST_SUFFIXES = (".m2t", ".m2ts", ".m3u", ".m3u8", ".mpeg", ".mpg", ".mts", ".tp", ".trp", ".ts")
UNCHECKED_SUFFIXES = (".asf", ".mxf", ".oga", ".ogg", ".ogv", ".opus", ".wma", ".wmv")  # their holes went unreported
QUALITY_TOLERANCE = 1e-3  # of measures from 0 to 1, which may be stored as float16


def _list_models(extractor: ExtractorCore, name: str) -> list[ExtractorCore]:
    """Return the model and its segmenter, as far as they have the setting `name`."""
    models = [extractor] if extractor.segmenter is None else [extractor, extractor.segmenter]
    return [model for model in models if is_shared(model.settings, name)]


def reads_frames(extractor: ExtractorCore) -> bool:
    return bool(_list_models(extractor, "video_stream"))


def corrects_audio(extractor: ExtractorCore) -> bool:
    settings = [model.settings.shared for model in _list_models(extractor, "audio_stream")]
    return any(not one.as_stored or one.channels == "auto" for one in settings)


def had_other_frames(probe: VideoProbe, features: Features) -> bool:
    from ...media.legacy_readings import find_frame_change, is_refused_now  # imports FFmpeg

    with probe.open_header() as source:
        source.warnings.is_quiet = True
        for model in _list_models(probe.extractor, "video_stream"):
            options = model.read_options
            try:
                if find_frame_change(source, options) is not None:
                    return True
            except MediaError:
                if is_refused_now(source, options):
                    return True
    return False


def had_other_audio(probe: VideoProbe, features: Features) -> bool:
    from ...media.legacy_readings import has_other_audio_streams, omitted_microphones  # imports FFmpeg

    with probe.open_header() as source:
        source.warnings.is_quiet = True
        for model in _list_models(probe.extractor, "audio_stream"):
            options = model.read_options
            with suppress(NotApplicableError):
                if has_other_audio_streams(source, options) or omitted_microphones(source, options):
                    return True
    return False


def has_own_shorter_side(extractor: ExtractorCore) -> bool:
    """Return whether a user's model of frames has a setting whose name older releases read as `decoded_side`."""
    return extractor.audio is None and getattr(extractor.settings, "shorter_side", None) is not None


def has_draft(extractor: ExtractorCore) -> bool:
    shared = extractor.settings.shared
    has_transform = any(isinstance(stream.preprocess, ImageTransform) for stream in extractor.all_streams())
    return has_transform and not shared.as_stored and bool(shared.square_pixels)


def lost_narrow_pixels(probe: VideoProbe, features: Features) -> bool:
    """Return whether the model now gets columns of the first frame that square pixels used to merge."""
    from ...media.video.video_track import VideoFileTrack  # imports FFmpeg

    options = probe.extractor.read_options
    with probe.open_header() as source:
        track = source.frame_track(options)
        if not isinstance(track, VideoFileTrack) or (track.stream.sample_aspect_ratio or 1) == 1:
            return False
    with probe.task.open(probe.source_fps) as source:
        source.warnings.is_quiet = True
        sampler = probe.extractor.sampler(source)
        assert isinstance(sampler, VisualSampler)
        frame = sampler.reframe(next(iter_samples(source, sampler.track)))
        transforms = (stream.preprocess for stream in probe.extractor.all_streams())
        drafts = (
            transform.select_source(frame)[0] for transform in transforms if isinstance(transform, ImageTransform)
        )
        return any(draft.shape[1] > frame.shape[1] for draft in drafts)


def has_trained_rate(extractor: ExtractorCore) -> bool:
    return SamplingChoices.from_settings(extractor.settings).trained_rate is not None


def had_variable_rate(probe: VideoProbe, features: Features) -> bool:
    from ...media.video.variable_rate import is_known_variable  # imports FFmpeg

    with probe.open_header() as source:
        source.warnings.is_quiet = True
        return is_known_variable(probe.extractor.sampler(source).track)


def was_variable(metadata: Mapping[str, Any]) -> bool:
    return "variable_rate" in metadata.get("source", {})


def has_constant_rate(probe: VideoProbe, features: Features) -> bool:
    return not had_variable_rate(probe, features)


def had_losses(metadata: Mapping[str, Any]) -> bool:
    return "losses" in metadata.get("source", {})


def _any_track(probe: VideoProbe, check: Callable[[Track], bool]) -> bool:
    """Return whether any track that the model reads passes a check. A remote video is not read for this."""
    if is_remote(probe.task.video.path):
        return False
    with probe.open_header() as source:
        source.warnings.is_quiet = True
        return any(map(check, probe.extractor.sampler(source).tracks))


def had_hole(probe: VideoProbe, features: Features) -> bool:
    # These modules import FFmpeg.
    from ...media.containers.file_track import FileTrack
    from ...media.legacy_scans import has_skipped_bytes

    return _any_track(probe, lambda track: isinstance(track, FileTrack) and has_skipped_bytes(track))


def misread_joined_parts(probe: VideoProbe, features: Features) -> bool:
    # These modules import FFmpeg.
    from ...media.audio.audio_track import AudioFileTrack
    from ...media.audio.joined_parts import find_audio_offsets
    from ...media.legacy_scans import has_inherited_tags
    from ...media.video.video_track import VideoFileTrack

    def is_affected(track: Track) -> bool:
        if isinstance(track, AudioFileTrack):
            return not track.options.ignores_roles and bool(find_audio_offsets(track.container, track.stream))
        return isinstance(track, VideoFileTrack) and has_inherited_tags(track)

    return _any_track(probe, is_affected)


def detects_shots(extractor: ExtractorCore) -> bool:
    detector = extractor.segmenter or extractor
    return detector.feature == SHOTS and not detector.settings.shared.as_stored


def had_high_rate(probe: VideoProbe, features: Features) -> bool:
    from ...models.shots.high_rates import choose_step

    detector = probe.extractor.segmenter or probe.extractor
    with probe.open_header() as source:
        return choose_step(source.frame_track(detector.read_options).fps) > 1


def measures_quality(extractor: ExtractorCore) -> bool:
    return extractor.feature == QUALITY and extractor.tracked is None


def has_other_quality(probe: VideoProbe, features: Features) -> bool:
    """Measure the video again, since only its pixels tell. That takes no model."""
    with probe.task.open(probe.source_fps) as source:
        source.warnings.is_quiet = True
        current = run_or_raise(probe.extractor, source)
    old, new = features.measures, current.measures
    return any(
        old[name].shape != new[name].shape or not np.allclose(old[name], new[name], rtol=0, atol=QUALITY_TOLERANCE)
        for name in ("sharpness", "borders")
    )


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
