"""The bug fixes since 0.15.0 that have changed feature values. When you add a correction, increment `REVISION`."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from ...extraction import ExtractorCore
from ...messages import Message
from ...outputs.provenance import REVISION_KEY, get_revision
from ...results import Features
from .clip_defects import (
    fills_short_segments,
    had_overlapping_windows,
    has_predictions,
    lacks_short_segments,
    reads_through_jpeg,
    saved_overlapping_windows,
    was_decoded,
)
from .input_defects import (
    BROADCAST_SUFFIXES,
    UNCHECKED_SUFFIXES,
    applies_container_crop,
    corrects_audio,
    cropped_off_chroma_grid,
    detects_shots,
    had_high_rate,
    had_hole,
    had_losses,
    had_other_audio,
    had_other_frames,
    had_variable_rate,
    has_constant_rate,
    has_draft,
    has_other_quality,
    has_own_shorter_side,
    has_trained_rate,
    lost_moved_streams,
    lost_narrow_pixels,
    measures_quality,
    misread_joined_parts,
    reads_frames,
    was_cropped,
    was_variable,
)
from .video_probe import VideoProbe


@dataclass(frozen=True)
class Correction:
    """A bug fix that changed computed values, with the checks that find the saved outputs that it affects.

    Attributes:
        revision: The first `REVISION` that has the correction.
        defect: What older releases did, for the error.
        applies: Whether the correction concerns an extractor's model and settings. Must be fast. None if it
            concerns all models.
        changes: Whether the correction changes a given output. By default, it changes all outputs of the model.
        suffixes: The file suffixes of the videos that may be affected. By default, any video may be.
        concerns: Whether the correction concerns an output with this metadata. It may read only the settings and
            the names of the source's fields, because the answer is cached by these.
    """

    revision: int
    defect: str
    applies: Callable[[ExtractorCore], bool] | None
    changes: Callable[[VideoProbe, Features], bool] | None = None
    suffixes: tuple[str, ...] = ("",)
    concerns: Callable[[Mapping[str, Any]], bool] = lambda metadata: True


CORRECTIONS = (
    Correction(
        13,
        Message("{container_crop} shifted or ruined the colors"),
        applies_container_crop,
        cropped_off_chroma_grid,
        concerns=was_cropped,
    ),
    Correction(
        13,
        "it skipped the parts of a broadcast that have other stream IDs",
        None,
        lost_moved_streams,
        BROADCAST_SUFFIXES,
    ),
    Correction(
        14, "it ignored the shape, fields, colors or times that the source declares", reads_frames, had_other_frames
    ),
    Correction(14, "it left out a microphone, or read another audio stream", corrects_audio, had_other_audio),
    Correction(14, "it lost the detail of narrow pixels", has_draft, lost_narrow_pixels),
    Correction(14, "it counted frames at a variable frame rate", has_trained_rate, had_variable_rate),
    Correction(
        15, "it took a late frame for a variable rate", has_trained_rate, has_constant_rate, concerns=was_variable
    ),
    Correction(15, "it gave wrong times to a hole or to what follows it", None, had_hole, concerns=had_losses),
    Correction(15, "it did not notice a hole in the file", None, had_hole, UNCHECKED_SUFFIXES),
    Correction(
        15, "it misread the audio or the colors of joined parts", None, misread_joined_parts, BROADCAST_SUFFIXES
    ),
    Correction(14, "it missed dissolves at a high frame rate", detects_shots, had_high_rate),
    Correction(14, "it misjudged the sharpness or the borders", measures_quality, has_other_quality),
    Correction(14, "it took the model's own setting shorter_side as a size for the decoder", has_own_shorter_side),
    Correction(15, "it did not compress the frames as JPEG, as BMT does", reads_through_jpeg, concerns=was_decoded),
    Correction(15, "it weighted the center of a large crop more than its edges", saved_overlapping_windows),
    Correction(
        15, "its predictions weighted the center of a large crop more", had_overlapping_windows, has_predictions
    ),
    Correction(15, "it left out the segments that are shorter than a clip", fills_short_segments, lacks_short_segments),
)


def list_missing_corrections(extractor: ExtractorCore | None, metadata: Mapping[str, Any]) -> list[Correction]:
    """Return the corrections that may change a stored output whose settings match the extractor's.

    Without an extractor, return only those that concern all models.
    """
    if not metadata.get("weights") and REVISION_KEY not in metadata.get("versions", {}):  # another tool's output
        return []
    revision = get_revision(metadata.get("versions", {}))
    newer = (
        correction for correction in CORRECTIONS if correction.revision > revision and correction.concerns(metadata)
    )
    path = metadata.get("source", {}).get("path", "").lower()
    return [
        correction
        for correction in newer
        if path.endswith(correction.suffixes)
        if correction.applies is None or (extractor is not None and correction.applies(extractor))
    ]
