"""Compares the metadata of a stored output with a run, and explains how they differ."""

from __future__ import annotations

import os
import re
from collections.abc import Collection
from datetime import UTC, datetime
from enum import Enum, auto
from pathlib import Path
from typing import Any

from ...errors import redact_location
from ...media.file_kinds import RAW_H26X_SUFFIXES
from ...media.identification.fingerprint import Content, is_same_content, may_be_same_content
from ...media.timeline.segments import Segment
from ...messages import AnyHint, Hint, Message, Setting, either, join_messages, to_message
from ...outputs.code_versions import (
    get_code_settings,
    has_other_scheme,
    is_same_code,
    list_equivalent_settings,
    signatures_agree,
)
from ...outputs.comparability import is_decoding_correction
from ...outputs.legacy_revisions import RAW_STREAM_REVISION
from ...outputs.model_signature import hash_parts, list_changed_parts
from ...outputs.provenance import OutputMetadata, Provenance, SourceMetadata, get_revision
from ...outputs.readers.videos.saved_videos import FileState, get_file_state, get_fingerprint, locate_video
from ...settings.column_map import NO_ID_HINT
from ...settings.reference_config import IGNORE_CLONE_HINT
from ...settings.vision_language_settings import COLUMN_ORDER, SERVED
from ...storage.file_versions import is_unchanged
from ...storage.paths.spellings import StoredSpellings, fold_name
from ...weights.resolve import RAFT_ORIGINALS
from ..corrections import align_legacy_settings
from .resume_options import is_implied_by_as_stored, list_changed_settings

MAX_NAMED_SETTINGS = 3
OTHER_WEIGHTS = "other weights"
OVERWRITE_HINT = Hint("set {overwrite} to replace the outputs", overwrite=True)
ASSUME_UNCHANGED_HINT = Hint(
    "set {assume_unchanged} if the change does not affect the saved features", assume_unchanged=True
)
# The hint names no option, because the folder is `output_path` in a config file but `output` in `convert`.
CONFLICT_HINTS = either("choose another output folder", OVERWRITE_HINT)
SEED_HINT = "if a layer has random weights, such as an unused head, call torch.manual_seed before building the model"
RECOMPUTE_HINT = Hint("in any case, recompute once, in another output folder or with {overwrite}", overwrite=True)


class SourceMatch(Enum):
    """How a video relates to the video that an output was extracted from."""

    SAME = auto()
    TOUCHED = auto()  # the same path and content, with another modification time
    MOVED = auto()  # the same content at another path
    CHANGED = auto()  # the same place in the project with other content, or with content that cannot be verified
    OTHER_VIDEO = auto()
    OTHER_SEGMENT = auto()


def compare_sources(
    stored: SourceMetadata, current: SourceMetadata, content: Content, output_folder: str | None = None
) -> SourceMatch:
    """Return how a video (`current`) relates to the video that an output was extracted from (`stored`).

    The video's `content` is read only if the path or the modification time differs. `output_folder` is where the
    output is now, which shows where its video is in a copy of the project.
    """
    path = redact_location(stored.path)  # legacy metadata may contain credentials
    has_same_size_and_time = is_unchanged(stored, current)
    is_published_url = not current.is_local and has_same_size_and_time and _is_public_path_of(stored, current.path)
    if path == current.path or is_published_url:
        if has_same_size_and_time:
            match = SourceMatch.SAME
        else:
            match = SourceMatch.TOUCHED if is_same_content(stored, content) else SourceMatch.CHANGED
    elif has_same_size_and_time and _is_same_file(path, current.path):
        # Two paths lead to the same file. If a symlink or a different spelling is the reason, report a move, so that
        # the stored path is updated. Older releases recorded a symlink's target instead of its own path.
        has_link = os.path.realpath(current.path) != current.path or Path(path).is_symlink()
        is_respelled = fold_name(path) == fold_name(current.path)
        match = SourceMatch.MOVED if has_link or is_respelled else SourceMatch.SAME
    # Without a stored SHA-256, only sampled bytes are compared, so `_is_original_of` must confirm the match.
    elif is_same_content(stored, content) and (stored.sha256 is not None or _is_original_of(stored, content)):
        match = SourceMatch.MOVED
    # The same path in another spelling, or the same place in a copy of the project.
    elif StoredSpellings().is_same_path(path, current.path) or _is_place_of(stored, current.path, output_folder):
        match = SourceMatch.CHANGED
    else:
        return SourceMatch.OTHER_VIDEO
    return match if stored.has_segment(current.segment) else SourceMatch.OTHER_SEGMENT


def _is_public_path_of(stored: SourceMetadata, url: str) -> bool:
    """Return whether `push` may have shortened this URL to the stored path. A URL has no time and no hash."""
    return stored.modified_ns is None and url.endswith(f"/{stored.path.removeprefix('./')}")


def _is_place_of(stored: SourceMetadata, path: str, output_folder: str | None) -> bool:
    location = locate_video(stored, output_folder, in_full=False)
    return path == location.path or path in location.iter_new_paths()


def _is_original_of(stored: SourceMetadata, content: Content) -> bool:
    """Return whether a stored source that has no SHA-256 is the file from which `content` was moved or copied.

    The caller has already compared the size, modification time and sampled bytes. If the stored file is gone,
    that comparison is accepted as proof. If the file still exists, both files are hashed in full.
    """
    if not stored.is_local:  # a downloaded output, whose original is on another machine
        return True
    state = get_file_state(stored.path, stored)
    original = get_fingerprint(stored.path) if state is FileState.PRESENT else None
    if original is None:
        return state is FileState.MISSING
    return original.sha256 is not None and original.sha256 == content.sha256


def _is_same_file(path: str, other: str) -> bool:
    try:
        return os.path.samefile(path, other)  # noqa: PTH121
    # The caller falls back to comparing the contents.
    except OSError, ValueError:
        return False


def describe_source_conflict(
    match: SourceMatch,
    stored: SourceMetadata,
    current: SourceMetadata,
    content: Content,
    *,
    has_id: bool,
    displaced_path: str | None,
) -> str | None:
    """Return an error message, unless the stored output belongs to this video.

    `has_id` means that an ID names the output. `displaced_path` is from `find_displaced_video`.
    """
    id_hints = [NO_ID_HINT] if has_id else []
    if match is SourceMatch.OTHER_VIDEO:
        rename_hint = Hint("give its folder with {recursive}", recursive=True)
        if current.path.startswith("array sha256:"):  # in memory, and so in no folder
            rename_hint = Hint("give each video its own name, as in {}", 'extract({"upload-2": video}, …)')
        return Message(
            "the outputs of this name belong to another video, {}",
            redact_location(stored.path),
            hints=[either(rename_hint, *CONFLICT_HINTS), *id_hints],
        )
    if match is SourceMatch.OTHER_SEGMENT:
        return Message(
            "the outputs of this name belong to another segment: expected {}, found {}",
            _describe_segment(current.segment),
            _describe_segment(stored.segment),
            hints=[OVERWRITE_HINT if has_id else either("give each segment an id", OVERWRITE_HINT), *id_hints],
        )
    if match is SourceMatch.CHANGED:
        if displaced_path is not None:
            return Message(
                "has changed since it was extracted, or the outputs were moved here without their video ({}, which is "
                "unchanged)",
                displaced_path,
                hints=[CONFLICT_HINTS],
            )
        verb = "may have" if _may_be_only_touched(stored, content) else "has"
        return Message(
            "{} changed since it was extracted (then {}, now {})",
            verb,
            _describe_file(stored),
            _describe_file(current),
            hints=[Hint("set {overwrite} to extract the features again", overwrite=True)],
        )
    return None


def find_displaced_video(
    match: SourceMatch, stored: SourceMetadata, current: SourceMetadata, content: Content, output_folder: str | None
) -> str | None:
    """Return the existing file, if any, that would lose its output if the `current` video replaced that output.

    For a CHANGED video, either the video was replaced in a copy of the project, or the outputs were moved beside a
    different video. The files look the same in both cases.
    """
    if match is SourceMatch.OTHER_VIDEO:
        location = locate_video(stored, output_folder, in_full=False)
        return location.unchanged_path or (location.path if location.state is FileState.REPLACED else None)
    if match is SourceMatch.CHANGED and stored.path != current.path and not _may_be_only_touched(stored, content):
        location = locate_video(stored, output_folder, in_full=True)
        return location.unchanged_path if location.state is FileState.REPLACED else None
    return None


def _may_be_only_touched(stored: SourceMetadata, content: Content) -> bool:
    """Without a stored hash, a file with the same size and sampled bytes may only have a new timestamp."""
    return stored.sha256 is None and may_be_same_content(stored, content)


def describe_settings_conflict(
    stored: OutputMetadata,
    provenance: Provenance,
    source: SourceMetadata,
    *,
    overwrite: bool = False,
    from_clone: bool = False,
    ignored: Collection[str] = (),
) -> str | None:
    """Return an error message if an output has other settings or weights than a run, apart from the `ignored` ones.

    `from_clone` means that some settings come from the config in a clone of v-iashin/video_features.
    """
    old, new = align_settings(stored.provenance, provenance, overwrite=overwrite, ignored=ignored)
    if source.fps is not None:  # set only for sources without their own frame rate, such as images
        if source.fps != stored.source.fps and may_have_collapsed_rate(stored):
            return Message(
                "was extracted with another {source_fps}, or by an older release that read this raw stream incorrectly",
                hints=[CONFLICT_HINTS],
            )
        old["source_fps"], new["source_fps"] = stored.source.fps, source.fps
    if old == new and stored.provenance.has_other_served_model(provenance):
        return Message(
            "was written by the server's model {}, and its replies now name {}",
            stored.provenance.served_model,
            provenance.served_model,
            hints=[either("serve the first model again", *CONFLICT_HINTS)],
        )
    if old == new and stored.provenance.is_approximation_of(provenance):
        return Message(
            "was extracted with {fast}",
            hints=[
                either(
                    Hint("set {fast} to keep the features", fast=True),
                    Hint("set {overwrite} to compute them exactly", overwrite=True),
                )
            ],
        )
    if old == new:  # a user's model may give other results even with equal settings
        return _describe_other_behavior(stored.provenance, provenance)
    if stored.provenance.measures and provenance.measures:
        other_source = _describe_other_source(old, new)
        if other_source is not None:
            return other_source
        order = old.pop(COLUMN_ORDER, None)  # not an option, so the message must not list it as one
        new.pop(COLUMN_ORDER, None)
        if old == new:
            hint = either("give them in that order to resume", *CONFLICT_HINTS)
            return Message("was extracted with the questions in another order ({})", order, hints=[hint])
    changed_model_parts = _describe_changed_parts(stored.provenance, provenance)
    hints: list[AnyHint] = [CONFLICT_HINTS]
    has_moved_weights = _has_moved_weights(stored.provenance, provenance)
    if _has_other_tensors(stored.provenance, provenance) and not has_moved_weights:  # they may differ at every start
        remedy = "compute them in load_model" if stored.is_from_video_model else "load them from a file"
        hints.append(
            "if you did not change the weights, first call torch.manual_seed before building the model, and if the "
            f"script computes tensors, such as prompt embeddings, {remedy}"
        )
    if _are_same_except_for_code(old, new, provenance):
        evidence_of_change = _find_objection(stored.provenance, provenance)
        if has_other_scheme(stored.provenance, provenance) and not evidence_of_change:
            adopt = Hint(
                "if you have not edited the model since, run once with {assume_unchanged}", assume_unchanged=True
            )
            return Message(
                "was saved by 0.15 or older, so the model's code cannot be compared",
                hints=[either(adopt, *CONFLICT_HINTS)],
            )
        subject = Message(
            "was extracted with other code or attributes ({})", changed_model_parts or _describe_code(provenance)
        )
        if evidence_of_change:
            return Message("{}, and {}", subject, evidence_of_change, hints=hints)
        return Message("{}", subject, hints=[either(ASSUME_UNCHANGED_HINT, *CONFLICT_HINTS)])
    if changed_model_parts:  # the digest in `configuration` differs because of these parts, even if they are tensors
        old, new = old | {"configuration": None}, new | {"configuration": None}
    # Name the values that the comparison omits, because today's defaults may differ from them.
    defaults = stored.provenance.uncompared_defaults
    old, new = defaults | old, defaults | new
    changes = _describe_changed_settings(old, new)
    if changes == [OTHER_WEIGHTS] and changed_model_parts:
        return Message("was extracted with {} ({})", OTHER_WEIGHTS, changed_model_parts, hints=hints)
    if changed_model_parts:
        changes.append(changed_model_parts)
    else:
        if from_clone:
            hints.append(IGNORE_CLONE_HINT)
        if OTHER_WEIGHTS in changes:
            hints += _suggest_original_raft(stored.provenance, provenance)
    return Message("was extracted with other settings ({})", join_messages(", ", changes), hints=hints)


def _describe_other_source(old: dict[str, Any], new: dict[str, Any]) -> Message | None:
    """Return a message if only one of two sets of captions or answers comes from a server."""
    was_served, is_served = (settings.get("configuration") == SERVED for settings in (old, new))
    if was_served == is_served:
        return None
    if was_served:
        return Message(
            "was extracted through a server", hints=[either(Hint("give {server} to resume"), *CONFLICT_HINTS)]
        )
    return Message(
        "was extracted with a local model", hints=[either(Hint("remove {server} to resume"), *CONFLICT_HINTS)]
    )


def may_have_collapsed_rate(stored: OutputMetadata) -> bool:
    """Older releases saved a raw stream's rate as measured from wrong frame times, so it must not be suggested."""
    is_raw_stream = stored.source.path.lower().endswith(RAW_H26X_SUFFIXES)
    return is_raw_stream and get_revision(stored.provenance.versions) < RAW_STREAM_REVISION


def differs_only_in_code(stored: Provenance, current: Provenance) -> bool:
    """Return whether `assume_unchanged` applies: only the model's code differs, and its results seem unchanged."""
    if stored.model_label != current.model_label:
        return False
    corrections = [name for name in stored.settings | current.settings if is_decoding_correction(name)]
    old, new = align_settings(stored, current, overwrite=False, ignored=corrections)  # their effect is checked later
    return old != new and _are_same_except_for_code(old, new, current) and not _find_objection(stored, current)


def align_settings(
    stored: Provenance, current: Provenance, *, overwrite: bool, ignored: Collection[str] = ()
) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the stored and the current settings, without the differences that are not conflicts."""
    # `unlinked` describes the code that actually ran, and not a version that it was declared equivalent to.
    old, new = align_legacy_settings(stored.unlinked, current.unlinked, overwrite=overwrite)
    if old == new:
        return old, new
    for name in (*list_equivalent_settings(stored, current), *ignored):
        old.pop(name, None)
        new.pop(name, None)
    return old, new


def _are_same_except_for_code(old: dict[str, Any], new: dict[str, Any], current: Provenance) -> bool:
    """Return whether the compared settings of a user's model differ in nothing but the digests of its code."""
    if current.code is None or "configuration" not in old or old.keys() != new.keys():
        return False
    # `configuration` contains the digest of the code, and possibly the digest of a checkpoint's config. Only the
    # characters of the code's digest may differ.
    before, digest, after = new["configuration"].partition(current.code.digest)
    if not re.fullmatch(re.escape(before) + "." * len(digest) + re.escape(after), str(old["configuration"])):
        return False
    return all(old[name] == new[name] for name in new.keys() - get_code_settings(current).keys())


def _find_objection(stored: Provenance, current: Provenance) -> str:
    """Return the evidence that an edit of a user's model has changed its outputs, or "" if there is none."""
    time_steps = _describe_changed_time_steps(stored, current)
    if time_steps:
        return f"with other time steps ({time_steps})"
    if not signatures_agree(stored, current):
        return "the model now gives other results"
    if _has_moved_weights(stored, current):
        return "the weights of a module in memory cannot be compared with those of a file"
    had_checkpoint_for_code = get_code_settings(stored).keys() != get_code_settings(current).keys()
    if _has_other_tensors(stored, current) or had_checkpoint_for_code:
        return "with other weights"
    return ""


def _has_moved_weights(stored: Provenance, current: Provenance) -> bool:
    """Return whether a module in memory has become a model file, or the reverse. Their digests cover other bytes."""
    return any(stored.weights.get(key, new).has_file != new.has_file for key, new in current.weights.items())


def _has_other_tensors(stored: Provenance, current: Provenance) -> bool:
    """Return whether the weights differ that a user's module or class holds in memory."""
    for key, weights in current.weights.items():
        if not weights.has_file and stored.weights.get(key, weights).sha256 != weights.sha256:
            return True
    if stored.code is None or current.code is None:
        return False
    had_other_extractor = stored.code.checkpoints not in ("", current.code.checkpoints)
    return had_other_extractor or stored.code.tensors != current.code.tensors


def _describe_other_behavior(stored: Provenance, current: Provenance) -> str | None:
    """Return an error message if a user's model with the same code and settings has other time steps or results."""
    time_steps = _describe_changed_time_steps(stored, current)
    if time_steps:
        return Message("was extracted with other time steps ({})", time_steps, hints=[CONFLICT_HINTS])
    if signatures_agree(stored, current):
        return None
    cause = _describe_changed_parts(stored, current) or "it may read other files or variables, or have random weights"
    return Message("was extracted with a model that gives other results ({})", cause, hints=[SEED_HINT, RECOMPUTE_HINT])


def _describe_changed_time_steps(stored: Provenance, current: Provenance) -> str:
    if stored.code is None or current.code is None:
        return ""
    old, new = stored.code.time_steps, current.code.time_steps
    changed = [name for name in old | new if old.get(name) != new.get(name)]
    return ", ".join(
        f"{name} was {_describe_value(old.get(name))} and is {_describe_value(new.get(name))}" for name in changed
    )


def add_resume_hint(conflict: str, hint: Hint | None) -> Message:
    """Put the hint before the usual alternatives, which are another folder and `overwrite`."""
    message = to_message(conflict)
    if hint is None:
        return message
    hints = [either(hint, *group) if group == CONFLICT_HINTS else group for group in message.hints]
    return Message.from_parts(message.parts, hints)


def _suggest_original_raft(stored: Provenance, current: Provenance) -> list[Hint]:
    """Name RAFT's file in a clone of v-iashin/video_features, which a run uses only while no download is cached."""
    names = [name for name, _ in RAFT_ORIGINALS.values()]
    in_use = {weights.sha256 for weights in current.weights.values()}
    setting = "weights.raft" if stored.feature == "i3d" else "weights"
    return [
        Hint("to resume with RAFT's original checkpoint, give {}", Setting(setting, weights.file))
        for weights in stored.weights.values()
        if Path(weights.file).name in names and weights.sha256 not in in_use
    ]


def _describe_changed_settings(old: dict[str, Any], new: dict[str, Any]) -> list[str]:
    changed = list_changed_settings(old, new)
    # `as_stored` stands for the corrections that follow it, and a model's corrections for those of its segmenter.
    changed = [key for key in changed if not (is_implied_by_as_stored(old, key) and is_implied_by_as_stored(new, key))]
    changed = [key for key in changed if not ("." in key and key.rpartition(".")[2] in changed)]
    changes = list(dict.fromkeys(_describe_change(key, old.get(key), new.get(key)) for key in changed))
    if len(changes) > MAX_NAMED_SETTINGS:
        changes = [*changes[:MAX_NAMED_SETTINGS], "…"]
    return changes


def _describe_changed_parts(stored: Provenance, current: Provenance) -> str:
    """Name the files, tensors and attributes in which a user's model differs from the stored model, if known."""
    if current.code is None or (is_same_code(stored, current) and signatures_agree(stored, current)):
        return ""
    if has_other_scheme(stored, current):
        return ""
    old_python, new_python = (one.versions.get("python", "").rpartition(".")[0] for one in (stored, current))
    if current.code.details and old_python not in ("", new_python):  # a model file has no details: its text is hashed
        return f"Python was {old_python} and is {new_python}, so the code cannot be compared"
    names = list_changed_parts(current.code.part_names, _get_part_hashes(current), _get_part_hashes(stored))
    names = [name for name in names if name != "read_ahead"]
    details = current.code.details
    if stored.code is not None and stored.code.detail_hashes:
        names = [name for name in names if name not in details]
        for digests in details.values():
            changed = list_changed_parts(list(digests), hash_parts(digests), stored.code.detail_hashes)
            names += [name for name in changed if name not in names]
    else:
        names = [f"{name} or a value that it uses" if len(details.get(name, ())) > 1 else name for name in names]
    if not names:
        return ""
    more = " and more" if len(names) > MAX_NAMED_SETTINGS else ""
    return f"changed: {', '.join(names[:MAX_NAMED_SETTINGS])}{more}"


def _get_part_hashes(provenance: Provenance) -> str:
    if provenance.code is not None and provenance.code.part_hashes:
        return provenance.code.part_hashes
    return next((signature.part_hashes for signature in provenance.signatures.values()), "")


def _describe_code(current: Provenance) -> str:
    """Name the model's file or the model, for an error message that cannot say which part of the code changed."""
    names = () if current.code is None else current.code.part_names
    if names and names[0].endswith(".py"):
        return f"in {names[0]} or a module that it imports"
    return f"in the model {current.feature}"


def _describe_change(key: str, old: Any, new: Any) -> str:
    """Describe a changed setting. Values that are saved as digests are left out."""
    setting = key.rpartition(".")[2]
    if setting == "weights" or "weights of " in key:
        return OTHER_WEIGHTS
    if setting == "configuration":
        return "another configuration of the model, or other code"
    if setting == "as_stored":
        return Message("{} was {}", Setting(key), "on and is off" if old else "off and is on")
    if re.fullmatch("file [0-9a-f]{16}", str(old)):  # see `TrackedModel.file_settings`
        return Message("{} had a file with other content", Setting(key))
    old_text, new_text = _describe_value(old), _describe_value(new)
    # Two different segment tables are both described as "a table".
    if old_text == new_text:
        return Message("{} had another table", Setting(key))
    return Message("{} was {} and is {}", Setting(key), old_text, new_text)


def _describe_value(value: Any) -> str:
    if value is None:
        return "not set"
    if isinstance(value, list):
        return ",".join(map(_describe_value, value))
    # A segment table is stored as "table <digest>".
    if isinstance(value, str) and value.startswith("table "):
        return "a table"
    return str(value).removesuffix(".0") if isinstance(value, float) else str(value)


def _describe_file(source: SourceMetadata) -> str:
    if source.modified_ns is None:
        return f"{source.size_bytes} bytes"
    modified = datetime.fromtimestamp(source.modified_ns / 1e9, UTC)
    return f"{source.size_bytes} bytes written {modified:%Y-%m-%d %H:%M:%S.%f} UTC"


def _describe_segment(segment: Segment | None) -> str:
    return "the whole video" if segment is None else segment.describe()
