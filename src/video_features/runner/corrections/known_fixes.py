"""The bug fixes that have changed computed feature values. When you add a correction, increment `REVISION`."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from ...extraction import ExtractorCore
from ...media.parsers.tiff_pages import TIFF_SUFFIXES
from ...messages import Message
from ...outputs.legacy_revisions import PWC_WARP_REVISION, PYTORCH_I3D_REVISION, RAW_STREAM_REVISION
from ...outputs.provenance import REVISION_KEY, get_revision
from ...results import Features
from .decoding_defects import (
    BROADCAST_SUFFIXES,
    applies_container_crop,
    could_seek,
    cropped_off_chroma_grid,
    had_collapsed_times,
    had_guessed_times,
    lost_moved_streams,
    lost_shared_palette,
    may_be_raw_stream,
    may_skip_first_keyframe,
    skipped_first_keyframe,
    was_cropped,
)
from .family_defects import (
    dropped_last_frames,
    had_other_clip_length,
    had_other_rotary_grid,
    had_other_task,
    had_overlapping_windows,
    had_reference_padding,
    had_unaligned_warp,
    has_predictions,
    has_pytorch_i3d_checkpoint,
    is_swin_22k,
    is_videoprism_with_texts,
    may_follow_i3d_checkpoint,
    reads_through_jpeg,
    saved_overlapping_windows,
    takes_task_from_checkpoint,
    uses_padded_tencrop,
    was_decoded,
)
from .input_defects import (
    UNCHECKED_SUFFIXES,
    corrects_audio,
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
    lost_narrow_pixels,
    measures_quality,
    misread_joined_parts,
    reads_frames,
    was_variable,
)
from .pipeline_defects import (
    compares_pixels,
    fills_short_segments,
    had_padded_crop,
    had_wrong_sizes,
    has_other_end,
    has_rounded_integers,
    lacks_short_segments,
    lacks_unit_length,
    pools_frames_with_audio,
    pools_numbers_with_unit_vectors,
    pools_predictions,
    pools_unit_vectors,
    returns_integers,
    skipped_changed_frames,
    took_window_for_clip,
)
from .recomputed_outputs import (
    differs_when_recomputed,
    had_guessed_layout,
    had_wrong_conversion,
    is_repeatable_custom_model,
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
        concerns: Whether the correction concerns an output with this metadata. It may read only the settings, the
            names of the source's fields, and whether the source has a duration, because the answer is cached by these.
    """

    revision: int
    defect: str
    applies: Callable[[ExtractorCore], bool] | None
    changes: Callable[[VideoProbe, Features], bool] | None = None
    suffixes: tuple[str, ...] = ("",)
    concerns: Callable[[Mapping[str, Any]], bool] = lambda metadata: True


CORRECTIONS = (
    Correction(2, "it did not pad clips as TensorFlow does", had_reference_padding),
    Correction(2, Message("it padded frames with black to fill {crop_size}"), had_padded_crop),
    Correction(2, "it resized or cropped frames to other sizes than requested", had_wrong_sizes),
    Correction(2, "it did not normalize the pooled embeddings", pools_unit_vectors, lacks_unit_length),
    Correction(2, Message("{min_change} skipped frames with small edits"), compares_pixels, skipped_changed_frames),
    Correction(2, "it ignored the language or task of the checkpoint", takes_task_from_checkpoint, had_other_task),
    Correction(PWC_WARP_REVISION, "PWC-Net warped without align_corners", had_unaligned_warp),
    Correction(
        PYTORCH_I3D_REVISION,
        "it ran a checkpoint of pytorch-i3d with the padding or epsilon of another implementation",
        may_follow_i3d_checkpoint,
        has_pytorch_i3d_checkpoint,
    ),
    Correction(5, "it gave frames wrong times", None, had_guessed_times, (".asf", ".avi", ".divx", ".wmv")),
    Correction(
        5, "it saved another tensor, or mixed up its axes or frames", had_guessed_layout, differs_when_recomputed
    ),
    Correction(5, "its conversion to OpenVINO was inexact or stale", is_repeatable_custom_model, had_wrong_conversion),
    Correction(5, "it rounded the model's integers", returns_integers, has_rounded_integers),
    Correction(5, "it dropped the frames after the last full clip", uses_padded_tencrop, dropped_last_frames),
    Correction(
        5,
        "it read the whole file for a segment that passes its end",
        lambda extractor: extractor.table is not None,
        took_window_for_clip,
    ),
    Correction(6, "it saved the predictions of the middle input instead of their mean", pools_predictions),
    Correction(7, "its predictions have wrong class names; the embeddings are correct", is_swin_22k, has_predictions),
    Correction(8, "its time range may end with the audio instead of the video", pools_frames_with_audio, has_other_end),
    Correction(
        8,
        "it may have skipped the video's first frame, which the decoder needs for all later frames",
        could_seek,
        skipped_first_keyframe,
        concerns=may_skip_first_keyframe,
    ),
    Correction(8, "it rescaled the means of single numbers along with the embeddings", pools_numbers_with_unit_vectors),
    Correction(9, Message("it ran the model with its config's clip length, not {stack_size}"), had_other_clip_length),
    Correction(9, Message("it placed the tokens by its config's crop, not {crop_size}"), had_other_rotary_grid),
    Correction(
        9,
        "it did not normalize the prompts of its predictions; the embeddings are correct",
        is_videoprism_with_texts,
        has_predictions,
    ),
    Correction(
        RAW_STREAM_REVISION,
        "it gave the frames after the 50th almost no duration",
        None,
        had_collapsed_times,
        concerns=may_be_raw_stream,
    ),
    Correction(11, "it read pages that share a palette as black", None, lost_shared_palette, TIFF_SUFFIXES),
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
