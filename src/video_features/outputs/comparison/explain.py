"""Turns differences into messages. Nothing is decided here."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from ..._utils.option_names import ALL_ALIASES
from ...messages import AnyHint, Hint, Message, Setting, either, join_messages
from ...model_info.trained_inputs import get_trained_rate, turns_off_auto_step
from ...settings.player_defaults import AS_STORED_VALUES, AUTO, resolve_auto
from ...settings.reference_config import IGNORE_CLONE_HINT
from ...settings.vision_language_settings import COLUMN_ORDER, SERVED
from ...weights.resolve import RAFT_ORIGINALS
from ..code_versions import get_code_settings, has_other_scheme, is_same_code, signatures_agree
from ..model_signature import hash_parts, list_changed_parts
from ..provenance import OutputMetadata, Provenance
from ..stored_texts import Configuration, ContentKind, WeightsName, get_content_kind
from .differences import FAST, RESULTS, SERVED_MODEL, TIME_STEPS, Difference, diff

MAX_NAMED_SETTINGS = 3
SHOWN_HASH_DIGITS = 12
SOURCE_FPS = "source_fps"
OTHER_WEIGHTS = "other weights"
OVERWRITE_HINT = Hint("set {overwrite} to replace the outputs", overwrite=True)
ASSUME_UNCHANGED_HINT = Hint(
    "set {assume_unchanged} if the change does not affect the saved features", assume_unchanged=True
)
# The hint names no option, because the folder is `output_path` in a config file but `output` in `convert`.
OTHER_FOLDER_HINT = Hint("choose another output folder")
CONFLICT_HINTS = either(OTHER_FOLDER_HINT, OVERWRITE_HINT)
SEED_HINT = "if a layer has random weights, such as an unused head, call torch.manual_seed before building the model"
RECOMPUTE_HINT = Hint("in any case, recompute once, in another output folder or with {overwrite}", overwrite=True)


def format_values(difference: Difference) -> tuple[str, str]:
    """Return both values of a difference as short texts."""
    if difference.name == RESULTS:
        return "one", "another"
    length = None if WeightsName.parse(difference.name) is None else SHOWN_HASH_DIGITS
    first, other = ("the default" if value is None else str(value)[:length] for value in difference[1:3])
    return first, other


def describe_difference(difference: Difference) -> str:
    """Return a phrase for two outputs, such as `extraction_fps (1.0 and 2.0)`."""
    if difference.name == RESULTS:
        return RESULTS
    subject = "code or configuration" if difference.name == "configuration" else difference.name
    return f"{subject} ({' and '.join(format_values(difference))})"


def name_variants(provenances: Sequence[Provenance]) -> list[str]:
    """Name each of several settings of one model by the values in which it differs from the others, as in `fps=1`."""
    names: list[str] = []
    for provenance in provenances:
        values = {}
        for other in provenances:
            for difference in _drop_implied(diff(provenance, other), provenance, other):
                name = ALL_ALIASES.get(difference.name, difference.name)
                values[name] = _describe_value(difference.first)[:SHOWN_HASH_DIGITS]
        text = " ".join(f"{name}={value}" for name, value in sorted(values.items()))
        names.append(f"{text} ({len(names) + 1})".lstrip() if not text or text in names else text)
    return names


def explain_conflict(
    differences: Sequence[Difference], stored: OutputMetadata, current: Provenance, *, from_clone: bool = False
) -> Message:
    """Say how a saved output differs from a run, as in "was extracted with other settings (…)".

    `from_clone` means that some settings come from the config in a clone of v-iashin/video_features.
    """
    by_name = {difference.name: difference for difference in differences}
    settings = _select_settings(differences)
    if settings:
        return _explain_settings(settings, stored, current, from_clone=from_clone)
    if SERVED_MODEL in by_name:
        return Message(
            "was written by the server's model {}, and its replies now name {}",
            stored.provenance.served_model,
            current.served_model,
            hints=[either("serve the first model again", *CONFLICT_HINTS)],
        )
    if FAST in by_name:
        keep = Hint("set {fast} to keep the features", fast=True)
        return Message("was extracted with {fast}", hints=[either(keep, *CONFLICT_HINTS)])
    return _describe_other_behavior(stored.provenance, current)


def _select_settings(differences: Sequence[Difference]) -> list[Difference]:
    return [one for one in differences if one.name not in (FAST, SERVED_MODEL, RESULTS, TIME_STEPS)]


def _explain_settings(
    differences: Sequence[Difference], stored: OutputMetadata, current: Provenance, *, from_clone: bool
) -> Message:
    saved = stored.provenance
    if saved.measures and current.measures:
        other_source = _describe_other_source(saved, current)
        if other_source is not None:
            return other_source
        differences = [one for one in differences if one.name != COLUMN_ORDER]  # it is not an option
        if not differences:
            hint = either("give them in that order to resume", *CONFLICT_HINTS)
            order = saved.settings.get(COLUMN_ORDER)
            return Message("was extracted with the questions in another order ({})", order, hints=[hint])
    changed_parts = _describe_changed_parts(saved, current)
    hints: list[AnyHint] = [CONFLICT_HINTS]
    if _has_other_tensors(saved, current) and not _has_moved_weights(saved, current):  # they may differ at every start
        remedy = "compute them in load_model" if stored.is_from_video_model else "load them from a file"
        hints.append(
            "if you did not change the weights, first call torch.manual_seed before building the model, and if the "
            f"script computes tensors, such as prompt embeddings, {remedy}"
        )
    if _concern_only_code(differences, current):
        return _explain_other_code(saved, current, changed_parts, hints)
    if changed_parts:  # the digest in `configuration` differs because of these parts, even if they are tensors
        differences = [one for one in differences if one.name != "configuration"]
    changes = _describe_changed_settings(differences, saved, current)
    if changes == [OTHER_WEIGHTS] and changed_parts:
        return Message("was extracted with {} ({})", OTHER_WEIGHTS, changed_parts, hints=hints)
    if changed_parts:
        changes.append(changed_parts)
    else:
        if from_clone:
            hints.append(IGNORE_CLONE_HINT)
        if OTHER_WEIGHTS in changes:
            hints += _suggest_original_raft(saved, current)
    return Message("was extracted with other settings ({})", join_messages(", ", changes), hints=hints)


def _explain_other_code(stored: Provenance, current: Provenance, changed_parts: str, hints: list[AnyHint]) -> Message:
    evidence_of_change = _find_objection(stored, current)
    if has_other_scheme(stored, current) and not evidence_of_change:
        adopt = Hint("if you have not edited the model since, run once with {assume_unchanged}", assume_unchanged=True)
        return Message(
            "was saved by 0.15 or older, so the model's code cannot be compared", hints=[either(adopt, *CONFLICT_HINTS)]
        )
    subject = Message("was extracted with other code or attributes ({})", changed_parts or _describe_code(current))
    if evidence_of_change:
        return Message("{}, and {}", subject, evidence_of_change, hints=hints)
    return Message("{}", subject, hints=[either(ASSUME_UNCHANGED_HINT, *CONFLICT_HINTS)])


def may_assume_unchanged(differences: Sequence[Difference], stored: Provenance, current: Provenance) -> bool:
    """Return whether to offer `assume_unchanged`: only the model's code differs, and its results seem unchanged."""
    settings = [one for one in _select_settings(differences) if not one.is_correction]  # these are checked later
    return bool(settings) and _concern_only_code(settings, current) and not _find_objection(stored, current)


def _concern_only_code(differences: Sequence[Difference], current: Provenance) -> bool:
    """Return whether a user's model differs in nothing but the digests of its code."""
    if current.code is None:
        return False
    configuration = Configuration.parse(current.settings["configuration"], current.code.digest)
    for name, first, other, *_ in differences:
        if name not in get_code_settings(current) or first is None or other is None:
            return False
        if name == "configuration" and not configuration.has_same_model(first):
            return False
    return True


def list_changed_settings(differences: Sequence[Difference]) -> list[Difference]:
    """Return the settings to mention. Changing `segments` also adds or removes settings such as `shots.threshold`."""
    changed = sorted(_select_settings(differences), key=lambda difference: difference.name)
    if any(difference.name == "segments" for difference in changed):
        return [difference for difference in changed if "." not in difference.name]
    return changed


def is_implied_by_as_stored(settings: Mapping[str, Any], key: str) -> bool:
    """Return whether a correction, such as `tone_map` or `shots.tone_map`, has the value that "auto" would give it."""
    segmenter, dot, name = key.rpartition(".")
    if name not in AS_STORED_VALUES:
        return False
    as_stored = settings.get(f"{segmenter}{dot}as_stored", False)
    return bool(settings.get(key) == resolve_auto({"as_stored": as_stored, name: AUTO}).get(name, AUTO))


def _drop_implied(differences: Sequence[Difference], stored: Provenance, current: Provenance) -> list[Difference]:
    """`as_stored` stands for the corrections that follow it, and a model's corrections for those of its segmenter."""
    changed = {
        one.name: one
        for one in list_changed_settings(differences)
        if not all(is_implied_by_as_stored(side.requested_settings, one.name) for side in (stored, current))
    }
    return [one for name, one in changed.items() if not ("." in name and name.rpartition(".")[2] in changed)]


def _describe_changed_settings(differences: Sequence[Difference], stored: Provenance, current: Provenance) -> list[str]:
    named = _drop_implied(differences, stored, current)
    changes = []
    for name, old, new, *_ in named:
        if name == "frame_step":
            old, new = old or _get_implied_step(stored), new or _get_implied_step(current)
        changes.append(_describe_change(name, old, new))
    changes = list(dict.fromkeys(changes))
    if len(changes) > MAX_NAMED_SETTINGS:
        changes = [*changes[:MAX_NAMED_SETTINGS], "…"]
    return changes


def _get_implied_step(provenance: Provenance) -> int | None:
    """A model whose default is "auto" records `frame_step=1` as None."""
    has_auto_step = get_trained_rate(provenance.feature, provenance.model_name) is not None
    return 1 if has_auto_step and not turns_off_auto_step(provenance.settings) else None


def _describe_other_source(stored: Provenance, current: Provenance) -> Message | None:
    """Return a message if only one of two sets of captions or answers comes from a server."""
    was_served, is_served = (one.settings.get("configuration") == SERVED for one in (stored, current))
    if was_served == is_served:
        return None
    if was_served:
        return Message(
            "was extracted through a server", hints=[either(Hint("give {server} to resume"), *CONFLICT_HINTS)]
        )
    return Message(
        "was extracted with a local model", hints=[either(Hint("remove {server} to resume"), *CONFLICT_HINTS)]
    )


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


def _describe_other_behavior(stored: Provenance, current: Provenance) -> Message:
    """Describe a user's model with the same code and settings, but with other time steps or results."""
    time_steps = _describe_changed_time_steps(stored, current)
    if time_steps:
        return Message("was extracted with other time steps ({})", time_steps, hints=[CONFLICT_HINTS])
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
    if setting == "weights" or WeightsName.parse(key) is not None:
        return OTHER_WEIGHTS
    if setting == "configuration":
        return "another configuration of the model, or other code"
    if setting == "as_stored":
        return Message("{} was {}", Setting(key), "on and is off" if old else "off and is on")
    if get_content_kind(old) is ContentKind.FILE:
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
    if get_content_kind(value) is ContentKind.TABLE:
        return "a table"
    return str(value).removesuffix(".0") if isinstance(value, float) else str(value)
