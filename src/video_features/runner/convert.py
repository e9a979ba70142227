"""`convert`: a resumable run that rewrites saved outputs in another format."""

import logging
import sys
from collections import defaultdict
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import closing
from itertools import chain
from os import PathLike, fspath
from pathlib import Path

from tqdm import tqdm

from .._utils.hints import names_unsupported_libraries
from .._utils.logs import log_traceback
from ..errors import SettingsError, VideoFeaturesError, failure_reason
from ..messages import Hint, Setting, name_choices
from ..outputs.base import Sink, write_copy
from ..outputs.comparison.one_kind import Example, ExampleComparer, check_one_kind
from ..outputs.comparison.policies import COMBINE
from ..outputs.datasets.dataset_sink import DatasetSink
from ..outputs.datasets.packer import BackgroundPacker, create_background_packer
from ..outputs.export.segment_exports import Per, export_segments
from ..outputs.file_names import ExtraFiles, get_model_folder
from ..outputs.formats import SEGMENT_FORMATS, list_format_names, normalize_format
from ..outputs.provenance import OutputMetadata
from ..outputs.readers.base import SavedOutput
from ..outputs.readers.guard_inputs import folder_inputs
from ..outputs.readers.index import OutputIndex, open_any_folder
from ..outputs.readers.replaced_videos import ReplacedVideos
from ..outputs.readers.videos.relation import Relation
from ..outputs.set_aside import ReplacedOutputs, list_replaced_folders, lock_model_folder, set_aside
from ..outputs.sink_factory import create_sink
from ..results import Outcome
from ..results.selectors import name_models
from ..results.vectors import is_flow
from ..settings import RunSettings
from ..settings.parsing import check_not_empty
from ..storage.atomic_write import remove_stale_temporaries
from ..storage.paths.locations import Location, display_location, parse_location
from ..storage.write_guard import WriteGuard, warn_if_named_like_a_file
from .lazy_run import Run
from .recipe_withdrawal import group_names_by_model, withdraw_from_recipes
from .resume.known_videos import list_permitted_outputs
from .resume.missing_namesakes import is_of_missing_namesake
from .resume.update_decision import Verb, WantedOutput, decide

log = logging.getLogger(__name__)


@names_unsupported_libraries
def convert(
    folder: str | PathLike[str],
    format: str,
    output: str | PathLike[str],
    *,
    overwrite: bool = False,
    verify: bool = False,
    per: Per | None = None,
    feature: str | None = None,
) -> Run:
    """Convert the finished outputs in a folder to another format, and yield an outcome for each.

    Conversions are resumable: outputs that are already converted are skipped. An output that cannot be read or written,
    or does not match its checksum, fails without stopping the others.

    If a video's recorded path has changed since the last conversion, the path in the copy is updated. Outputs that are
    saved under a video's former name are converted too, but an export of segments lists each video only once. An export
    leaves out the videos that have been replaced since their extraction.

    Examples:
        ```python
        for outcome in convert("features", "parquet", "features-parquet"):
            print(outcome.location, outcome.status)
        ```

    Args:
        folder: The output folder of a run, or a folder inside it, as a local path or a URL. It is not modified.
            Outputs of the reference tool, v-iashin/video_features, are supported.
        format: Any format that `extract` saves, such as "parquet", "numpy" or that of a plug-in. Shots and texts
            (speech, captions or those of your model) can be exported as segment tables ("csv", "json"), texts as
            subtitles ("srt", "vtt") or one text file per video ("txt"), and shots as timelines ("edl", "otio"). A
            table or timeline that you have edited is not rewritten.
        output: The folder or URL to write to.
        overwrite: Replace outputs in `output` that come from other settings or another video, and subtitle or text
            files that you have edited or written. Such a file, or an edited copy, is first renamed to `NAME.edited`.
        verify: Read the outputs in `output` in full, and convert damaged ones again.
        per: Export one row or cue per "shot", "sentence" or "word". With `per`, "parquet" writes a segment table.
        feature: Convert only this feature or model. It chooses between several kinds of text. By default, transcripts
            are exported if there are any.

    Raises:
        SettingsError: The format is unknown, one folder contains the other, there are no shots or texts to export, or
            `feature` is needed to choose between texts.
        OutputError: `folder` does not exist, or `output` is not writable.
    """
    check_not_empty(Setting("folder"), fspath(folder))
    check_not_empty(Setting("output"), fspath(output))
    source, target = parse_location(folder), parse_location(output)
    # `convert` either rewrites the features in another format, or exports a table of segments. A format that can do
    # both, such as "parquet", exports a table only if `per` says what its rows are.
    is_export = per is not None or (format in SEGMENT_FORMATS and f"save_{format}" not in list_format_names())
    # Converted features could overwrite a source that lies inside the target. Exported segments may go there.
    if _is_inside(target, source) or (_is_inside(source, target) and not is_export):
        raise SettingsError(
            f"{display_location(target)}: give a folder outside of {display_location(source)}, which is never modified"
        )
    index = open_any_folder(source)
    index.warn_about_unfinished()
    index.warn_about_missing()
    outputs = [output for output in index.outputs if output.matches(feature)]
    if feature is not None and not outputs:
        hints = [Hint("use {}", name_choices("feature", name_models(index.features)))] if index.features else []
        raise SettingsError(f"{index.name} has no feature {feature!r}", hints=hints)
    if is_export:
        guard = WriteGuard(folder_inputs(source))
        replaced = ReplacedVideos(index, expects_all=True)
        outcomes = export_segments(
            outputs, format, target, guard, replaced, per=per, overwrite=overwrite, feature=feature
        )
        replaced.warn("not exported")
        return _as_run(outcomes, target)
    index.warn_about_changed()  # each copy says which content it was extracted from
    if format == "print":
        format = "save_print"  # printing is no conversion, so let it be reported as an unknown format
    on_extraction = normalize_format(format)
    run = RunSettings(output_path=target, on_extraction=on_extraction, overwrite=overwrite, verify=verify)
    warn_if_named_like_a_file(target)
    for label in dict.fromkeys(output.model_label for output in outputs):
        index.check_one_kind(label)
    differing = _list_differing_in_target(outputs, index.name, run)
    outputs += _list_fitting_former_outputs(index, outputs)
    sink = create_sink(run, cache_listings=True, writes_copies=True)
    return _as_run(_replace_all(outputs, differing, sink, run), target)


def _group_by_label(outputs: Iterable[SavedOutput]) -> dict[str, list[SavedOutput]]:
    by_label = defaultdict[str, list[SavedOutput]](list)
    for output in outputs:
        by_label[output.model_label].append(output)
    return by_label


def _list_fitting_former_outputs(index: OutputIndex, outputs: Sequence[SavedOutput]) -> list[SavedOutput]:
    """Return the outputs under former names of videos that hold the same kind of value as the `outputs`."""
    fitting = []
    former = _group_by_label(index.former_outputs)
    for label, copied in _group_by_label(outputs).items():
        if former[label]:
            comparer = ExampleComparer(check_one_kind(copied, index.name), COMBINE)
            fitting += [one for one in former[label] if comparer.find_conflict(Example.from_output(one)) is None]
    return fitting


def _list_differing_in_target(outputs: Sequence[SavedOutput], source: str, run: RunSettings) -> list[SavedOutput]:
    """Return the target's outputs that `overwrite` sets aside. Raises OutputError if another kind would remain."""
    assert run.output_path is not None
    by_label = _group_by_label(outputs)
    saved, _ = list_permitted_outputs(run, [get_model_folder(copied[0].provenance) for copied in by_label.values()])
    differing = []
    for label, in_target in _group_by_label(saved).items():
        copied = by_label.get(label)
        if not copied:
            continue
        names = {output.name for output in copied} if run.overwrite else set()
        check_one_kind(
            [*(one for one in in_target if one.name not in names), *copied], display_location(run.output_path)
        )
        comparer = ExampleComparer(check_one_kind(copied, source), COMBINE)
        replaced = (one for one in in_target if one.name in names and one.provenance.is_known)
        sources = {output.name: output.metadata.source for output in copied if output.name in names}
        for one in replaced:
            is_other_kind = comparer.find_conflict(Example.from_output(one)) is not None
            if is_other_kind or is_of_missing_namesake(one, sources[one.name], sources[one.name]):
                differing.append(one)
    return differing


def _replace_all(
    outputs: Sequence[SavedOutput], differing: Sequence[SavedOutput], sink: Sink, run: RunSettings
) -> Iterator[Outcome]:
    """Set the `differing` outputs aside, convert, and delete each old output that has got a new one."""
    storage = sink.storage
    assert storage is not None
    own_folders = set[str]()
    for of_model in _group_by_label(differing).values():
        model_folder = get_model_folder(of_model[0].provenance)
        with (
            withdraw_from_recipes(group_names_by_model(of_model), run),
            lock_model_folder(storage, model_folder, run.claim_seconds),
        ):
            own_folders.add(set_aside(storage, model_folder, of_model, {}))
    sidecars = (storage.local_path(sink.get_marker_name(output.name, output.provenance)) for output in outputs)
    remove_stale_temporaries(*filter(None, sidecars))
    dated_folders = list_replaced_folders(storage)
    replaced = {
        label: [
            ReplacedOutputs(storage, dated, get_model_folder(first.provenance), is_own=dated in own_folders)
            for dated in dated_folders
        ]
        for label, (first, *_) in _group_by_label(outputs).items()
    }
    with closing(_convert_all(outputs, sink, run)) as outcomes:
        for outcome, output in zip(outcomes, outputs, strict=True):
            if outcome.status != "failed":
                for old in replaced[output.model_label]:
                    old.remove_superseded(output.name, output.metadata.source)
            yield outcome
    for old in chain.from_iterable(replaced.values()):
        old.finish(run.claim_seconds)


def _as_run(outcomes: Iterator[Outcome], target: Location) -> Run:
    def start(shows_progress: bool) -> Iterator[Outcome]:
        if not shows_progress or sys.stderr is None:
            return outcomes
        return iter(tqdm(outcomes, unit=" outputs", leave=False, delay=1))

    return Run("convert", start, target)


def _is_inside(inner: Location, outer: Location) -> bool:
    if isinstance(inner, Path) and isinstance(outer, Path):
        if inner.resolve().is_relative_to(outer.resolve()):
            return True
        # The same folder may have another letter case, or be mounted twice.
        folders = (inner.resolve(), *inner.resolve().parents)
        return outer.exists() and any(folder.exists() and folder.samefile(outer) for folder in folders)
    return f"{inner}/".startswith(f"{outer}/")


def _convert_all(outputs: Iterable[SavedOutput], sink: Sink, run: RunSettings) -> Generator[Outcome]:
    """Convert each output. For a dataset format such as Parquet, also pack the copies into shards in the background."""
    packers: dict[str, BackgroundPacker | None] = {}
    try:
        for output in outputs:
            # The empty defaults are for metadata that lacks these two keys. No arrays are read here.
            metadata = OutputMetadata.from_json({"weights": {}, "shapes": {}, **output.metadata_json})
            outcome = _convert_output(output, metadata, sink, run.overwrite).with_name(output.name)
            model = metadata.provenance.model_label
            if model not in packers:
                packers[model] = create_background_packer(sink, [metadata.provenance], run.claim_seconds)
            packer = packers[model]
            if packer is not None:
                packer.add(outcome)
            yield outcome
        for packer in packers.values():
            if packer is not None:
                packer.finish()
    finally:
        for packer in packers.values():
            if packer is not None:
                packer.close()


def _convert_output(output: SavedOutput, metadata: OutputMetadata, sink: Sink, overwrite: bool) -> Outcome:
    """Copy one output into the sink, unless the sink already has it. An error becomes a failed outcome."""
    location = output.source
    try:
        # Compare with what the sink already has under this name. A conflict is returned as `action.error`.
        wanted = WantedOutput(sink, output.name, metadata.provenance, metadata.source)
        action = decide(wanted.inspect(overwrite=overwrite), overwrite=overwrite)
        if action.error is not None:
            raise action.error
        reason = "already converted"
        if action.verb is Verb.UPDATE:  # the copy exists, but its metadata about the video is outdated
            if action.match is not Relation.SAME:
                reason += "; updated the path and the modification time of the video"
            sink.update_source(output.name, metadata.provenance, metadata.source)
            action = decide(wanted.inspect())
        # The sink already has an up-to-date copy.
        if action.output is not None:
            return Outcome(location, output.feature, "skipped", reason, action.output.features, action.output.files)
        # Verify the original, or else damaged data would get a new, valid checksum in the copy.
        features = output.load(verify=True)
        if isinstance(sink, DatasetSink):
            step_shapes = [
                None if is_flow(shape, metadata.provenance.settings) else shape[1:]  # flow has the video's size
                for shape in features.shapes.values()
            ]
            sink.check_compatible(metadata.provenance, step_shapes, ExtraFiles(), has_texts=features.texts is not None)
        copy = write_copy(sink, output.name, features, metadata)
        return Outcome(location, output.feature, "done", "", copy.features, copy.files)
    except VideoFeaturesError as error:
        log_traceback(log, f"{location} failed", error)
        return Outcome(location, output.feature, "failed", failure_reason(error, location), error=type(error).__name__)
