"""Warnings about behavior that a user may not expect, each logged once per run. No notice changes an outcome."""

import logging
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import is_dataclass

from .._utils.hints import can_follow
from .._utils.logs import PACKAGE
from ..errors import escape_unprintable, pluralize
from ..extraction import ExtractorCore
from ..extraction.filler_notice import is_mostly_padding
from ..extraction.truncation_notice import describe_truncation
from ..messages import Hint, Message, Setting, either, to_message
from ..outputs.datasets.dataset_sink import DatasetSink
from ..outputs.file_names import get_model_folder
from ..outputs.readers.index import describe_paths
from ..results import Outcome
from ..runtimes.devices import Device
from ..settings import FeatureSettings
from ..settings.feature_settings import is_fast
from ..settings.origins import Origin, SettingOrigins
from ..settings.parsing import get_setting_names
from ..settings.reference_config import limit_i3d_step
from ..settings.sampling_choices import list_unused_settings
from ..storage.paths.locations import display_location, join_location
from .request import Request
from .resume.conflicts import NameClash
from .resume.other_formats import OtherFormatNotice
from .resume.short_windows import ShortWindowsNotice
from .resume.unverified_outputs import UnverifiedOutputsNotice
from .resume.update_decision import Action, Decision, Verb
from .run_context import RunContext
from .uncorrected_inputs import UncorrectedInputs

log = logging.getLogger(__name__)


class RunNotices:
    """Watches the decisions and outcomes of a run, and warns about results that may surprise the user."""

    def __init__(self, request: Request, context: RunContext) -> None:
        self._run = request.run
        self._provenance = context.provenance
        self._reproduces_other_code = request.has_reference_inputs or request.recipe is not None
        self._uncorrected = UncorrectedInputs()
        self._unverified = UnverifiedOutputsNotice(context, request.recipe)
        self._other_format = OtherFormatNotice(context)
        self._short_windows = ShortWindowsNotice(context)
        self._without_checkpoint = {
            name
            for name, one in context.provenance.items()
            if one.code and not one.weights and not one.code.covers_weights and not one.loaded_tensors
        }
        self._num_kept = 0
        self._num_truncated = 0
        self._short_videos = Counter[str]()  # by extractor name
        self._has_replaced = False
        self._writes_dataset = isinstance(context.sink, DatasetSink)
        self._num_renamed = 0
        # The actions that overwrite the outputs of other files, by (location, extractor name), and these files' paths.
        self._planned_displacements: dict[tuple[str, str], Action] = {}
        self._displaced_namesakes = set[str]()
        self._displaced_originals = set[str]()

    def add_decision(self, decision: Decision) -> None:
        self._unverified.add(decision)
        self._other_format.add(decision)
        if decision.origin is not None and any(action.verb is Verb.COPY for action in decision.actions.values()):
            self._num_renamed += 1
        for name, action in decision.actions.items():
            if action.displaced_path is not None:
                self._planned_displacements[decision.task.location, name] = action
            had_outputs = action.match is not None or action.damage is not None
            if had_outputs and action.verb in (Verb.EXTRACT, Verb.COPY):
                self._has_replaced = True

    def add_outcome(self, outcome: Outcome) -> None:
        if self._reproduces_other_code and outcome.status == "done" and outcome.features is not None:
            self._uncorrected.add(outcome.location, outcome.features)
        if outcome.status == "done" and outcome.features is not None:
            self._short_videos[outcome.extractor_name] += bool(outcome.features.record["source"].get("short_clips"))
        self._num_truncated += outcome.num_truncated
        self._short_windows.add(outcome)
        action = self._planned_displacements.pop((outcome.location, outcome.extractor_name), None)
        if action is not None and action.displaced_path is not None and outcome.status == "done":
            if action.match is NameClash.OTHER_VIDEO:
                self._displaced_namesakes.add(action.displaced_path)
            else:
                self._displaced_originals.add(action.displaced_path)
        if outcome.status == "skipped":
            self._num_kept += 1
            if outcome.extractor_name in self._without_checkpoint:
                self._without_checkpoint.remove(outcome.extractor_name)
                _warn_about_untracked_files(outcome.extractor_name)

    def finish(self, *, is_alone: bool, has_set_aside: bool) -> None:
        """Log the warnings that depend on the whole run. `is_alone` means that no other job shares the folder."""
        if self._displaced_namesakes:
            _warn_about_displaced_namesakes(self._displaced_namesakes)
        if self._displaced_originals:
            _warn_about_displaced_originals(self._displaced_originals)
        self._uncorrected.warn()
        if self._num_truncated:
            log.warning(describe_truncation(self._num_truncated))
        if self._short_videos.total():
            _warn_about_short_videos(self._short_videos)
        self._short_windows.finish()
        if self._run.prune:  # with `overwrite`, this keeps a folder up to date, and there may be nothing to replace
            return
        has_replaced = self._has_replaced or has_set_aside
        if self._run.overwrite and self._num_kept and not has_replaced and (is_alone or self._run.shard):
            self._warn_about_kept_outputs()
        if self._num_renamed and self._writes_dataset:
            count = pluralize(self._num_renamed, "renamed video")
            hint = Hint("{prune} on the videos' folder removes the old rows", prune=True)
            log.warning(Message("other readers of the dataset also find {} under the old name", count, hints=[hint]))

    def _warn_about_kept_outputs(self) -> None:
        """Warn that `overwrite` has recomputed nothing, because the saved outputs already match the run."""
        assert self._run.output_path is not None
        folders = [join_location(self._run.output_path, get_model_folder(one)) for one in self._provenance.values()]
        where = escape_unprintable(" and ".join(map(display_location, folders)))
        hint = either(f"to recompute, delete the outputs from {where}", "choose another output folder")
        log.warning(
            Message(
                "{overwrite} replaces only outputs that do not match the run, so it kept {}",
                pluralize(self._num_kept, "output"),
                overwrite=True,
                hints=[hint],
            )
        )


def _warn_about_short_videos(counts: Mapping[str, int]) -> None:
    listed = ", ".join(f"{pluralize(count, 'video')} for {name}" for name, count in counts.items() if count)
    cause = Message("shorter than a clip, whole or in a segment, so frames are repeated: {}", listed)
    log.warning(to_message(cause, hints=[Hint("{tail} leaves out what is too short", tail="drop")]))


def _warn_about_displaced_originals(paths: Collection[str]) -> None:
    log.warning(
        Message(
            "{overwrite} has replaced the outputs of {}, which is unchanged, with those of a different file at the "
            "same relative path",
            describe_paths(paths),
            overwrite=True,
            hints=[
                "this is expected if you replaced the video in a copy of the project",
                "if you moved the outputs instead, extract the original again into another folder",
            ],
        )
    )


def _warn_about_displaced_namesakes(paths: Collection[str]) -> None:
    hint = Hint(
        "to keep videos with equal names apart, use a new output folder with {layout} and {input_root}",
        layout="mirror",
        input_root="DIR",
    )
    log.warning(
        Message(
            "{overwrite} has replaced the outputs of {} with those of another video of the same name",
            describe_paths(paths),
            overwrite=True,
            hints=[hint],
        )
    )


def _warn_about_untracked_files(name: str) -> None:
    cause = (
        f"{name}: skipped outputs have the same code and settings, "
        "but files that the model loads itself are not compared"
    )
    hint = "for a new output folder, declare a checkpoint, a config file or a folder as `weights = Weights(path=…)`"
    log.warning(Message("{}", cause, hints=[hint]))


def warn_about_stride_gaps(request: Request, extractors: Iterable[ExtractorCore]) -> None:
    """Warn if a recipe, a config or a `key=value` command keeps a stride that is longer than the given clips."""
    for extractor in extractors:
        name = extractor.name
        if name in request.loaded:  # `load` has warned already
            continue
        if not _has_default_stride(request, name) or not _has_stride_gaps(extractor):
            continue
        shared = extractor.settings.shared
        size = shared.stack_size
        step = shared.step_size
        assert size is not None and step is not None  # or there would be no gaps
        key = f"{name}.step_size" if len(request.features) > 1 else "step_size"
        hints = [Hint("give {} to leave no gaps", Setting(key, size))]
        # The reference tool limits the stride of I3D only. For its other models, it leaves the same gaps.
        if extractor.feature == "i3d" and limit_i3d_step(step, size) < step:
            hints.append(Hint("{} for the clips of v-iashin/video_features", Setting(key, limit_i3d_step(step, size))))
        hints.append(Hint("{} to keep the gaps", Setting(key, step)))
        cause = Message(
            "{}: with {stack_size}, the default stride skips {} of every {} frames",
            name,
            step - size,
            step,
            stack_size=size,
        )
        log.warning(to_message(cause, hints=[either(*hints)]))


def _has_default_stride(request: Request, name: str) -> bool:
    """Return whether the stride is the model's default, or comes from a config or recipe with another clip length."""
    step_origin = request.origins.get(name, "step_size")
    if step_origin is Origin.DEFAULT or request.features[name].shared.step_size is None:  # `null` selects the default
        return True
    if step_origin is Origin.CLONE and name == "i3d":  # `read_clone_config` has already fitted it to the clips
        return False
    return request.origins.get(name, "stack_size") > step_origin


def _has_stride_gaps(extractor: ExtractorCore) -> bool:
    settings = extractor.settings
    shared = settings.shared
    size = shared.stack_size
    step = shared.step_size
    if size is None or step is None or step <= size:
        return False
    if shared.first_clip or "step_size" in list_unused_settings(settings):
        return False
    if any(is_mostly_padding(stream) for stream in extractor.streams):  # the clips need a fix, not the stride
        return False
    total = shared.extraction_total
    is_single_clip = total is not None and all(total <= stream.frames_per_embedding for stream in extractor.streams)
    return not is_single_clip


def describe_idle_tensor_cores(extractor: ExtractorCore, device: Device, origins: SettingOrigins) -> Message | None:
    """Return a hint if `fast` would use tensor cores that an extractor leaves idle."""
    if device.type != "cuda" or is_fast(extractor.settings) or extractor.settings.tf32:
        return None
    # `fast` keeps these, also if they come from a saved config.
    if origins.is_given_to_any("precision") or origins.is_given_to_any("tf32"):
        return None
    number_format = extractor.fast_choices.choose_format(device)
    hint = Hint("{fast} uses this GPU's tensor cores ({}), with nearly the same results", number_format, fast=True)
    if number_format is None or not can_follow(hint):
        return None
    return Message("{} runs in fp32; {}", extractor.name, hint)


def warn_about_unused_prompts(request: Request) -> None:
    if not request.run.show_pred and any(map(_has_prompts, request.features.values())):
        hint = Hint("add {show_pred} to rank the prompts for each time step", show_pred=True)
        log.warning(Message("the prompts of {pred_texts} are not used, because predictions are off", hints=[hint]))


def _has_prompts(settings: FeatureSettings) -> bool:
    """Return whether our `pred_texts` is set. A plug-in's own setting with this name does not count."""
    if not getattr(settings, "pred_texts", None):
        return False
    built_in = (cls for cls in type(settings).__mro__ if cls.__module__.startswith(f"{PACKAGE}."))
    return any(is_dataclass(cls) and "pred_texts" in get_setting_names(cls) for cls in built_in)
