"""Detects finished outputs whose video an older release decoded incorrectly."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ...errors import MediaError, failure_reason
from ...extraction import Extractor
from ...extraction.stream import count_embeddings
from ...inputs.videos import Task
from ...media import MediaSource
from ...outputs.provenance import DECODER_VERSION
from ...storage.locations import is_remote
from .legacy_ranges import find_changed_range, has_legacy_ranges
from .video_probe import VideoProbe

MIN_STEP_RATIO = 0.95  # stored / expected embeddings; headers may be slightly off
WAV_LIKE_FORMATS = {"wav", "w64", "aiff"}  # FFmpeg's names for a WAV file whose header we have replaced


def may_have_decoding_defect(task: Task, metadata: Mapping[str, Any]) -> bool:
    """Return True if an output is worth checking. Remote videos and other tools' outputs (no `weights`) never are."""
    is_legacy = metadata.get("source", {}).get("reader") != DECODER_VERSION or has_legacy_ranges(metadata)
    return "weights" in metadata and is_legacy and not is_remote(task.video.path)


def find_decoding_defect(probe: VideoProbe, metadata: Mapping[str, Any]) -> str | None:
    """Describe what an older release got wrong, judging by the video's header and timestamps, or return None."""
    has_legacy_decoder = metadata.get("source", {}).get("reader") != DECODER_VERSION
    try:
        with probe.task.open(probe.source_fps) as source:
            if has_legacy_decoder and (defect := _find_header_defect(source, probe.extractor, metadata)):
                return defect
            if has_legacy_ranges(metadata) and (segment := find_changed_range(source, probe.extractor, metadata)):
                return f"it selected wrong frames for the range {segment.describe()}"
            return None
    except MediaError as error:  # the video is rejected today, for example because it is encrypted
        path = probe.task.video.shown
        return failure_reason(error, path).removeprefix(f"{path}: ")
    except Exception:  # no evidence of a defect
        return None


def _find_header_defect(source: MediaSource, extractor: Extractor, metadata: Mapping[str, Any]) -> str | None:
    sampler = extractor.sampler(source)
    track: Any = sampler.track
    fps, stored_fps = getattr(track, "fps", None), metadata["source"].get("fps")
    if fps is None:  # audio
        has_wrapped_size = (source.identity.size_bytes or 0) >> 32 > 0  # older releases handled files above 4 GiB
        if track.container.format in WAV_LIKE_FORMATS and not track.container.is_local and not has_wrapped_size:
            return "it trusted an inaccurate audio header"
        is_length_known = track.is_length_stated
    else:
        if stored_fps and getattr(track, "fields", None) is not None and not 0.8 < stored_fps / float(fps) < 1.25:
            return f"it assumed {stored_fps:g} fps instead of {float(fps):g}"
        gaps = getattr(track, "gaps", None)  # gaps yield no embeddings; None for stills, whose decoding is unchanged
        is_length_known = bool(getattr(extractor.settings, "extraction_fps", None) and gaps and not gaps.may_exist)
    if not is_length_known:
        return None
    stored = min(shape[0] for shape in metadata["shapes"].values())
    expected = count_embeddings(extractor.streams, sampler, sampler.expected_count())
    return f"{stored} embeddings instead of {expected}" if stored < MIN_STEP_RATIO * expected - 1 else None
