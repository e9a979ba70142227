"""The checks that refuse a run before it extracts anything."""

import glob
import os
from collections.abc import Iterable, Sequence
from pathlib import Path

from ...errors import MediaError, SettingsError
from ...extraction import ExtractorCore
from ...extraction.extractor import has_local_weights
from ...extraction.probing.probe import get_probe
from ...extraction.stream import list_outputs
from ...inputs.similar_files import FileSuggester
from ...inputs.videos import VideoInputs
from ...media import identify
from ...media.sources.source_paths import source_exists
from ...messages import Hint, Message, Setting, to_message
from ...outputs.datasets.dataset_sink import DatasetSink
from ...outputs.file_names import get_model_folder
from ...outputs.provenance import Provenance, get_recorded_settings
from ...outputs.run_log import RunLog
from ...outputs.sink_factory import create_sink
from ...settings import RunSettings
from ...storage.paths.locations import URL_PREFIX
from ..request import Request


def check_can_retry(run: RunSettings) -> None:
    path = run.output_path
    if run.retry_failed and path is not None and not RunLog(path).exists():
        raise SettingsError(
            Message("{retry_failed}: no outcomes are recorded in {}", path), hints=[Hint("check the {output_path}")]
        )


def check_needs_no_files(run: RunSettings, extractors: Sequence[ExtractorCore]) -> None:
    """For a run that writes no files, raise SettingsError if a setting needs an output folder."""
    if any(extractor.extras.preview for extractor in extractors):
        raise SettingsError(
            Message(
                "{preview} writes a video next to the features, so it needs an {output_path} and a format with "
                "files per video, such as numpy"
            )
        )
    for name in ("retry_failed", "prune"):
        if getattr(run, name):
            raise SettingsError(
                Message("{} needs the {output_path} of the previous run, and any format but print", Setting(name))
            )


def check_distinct_folders(request: Request, extractors: Iterable[ExtractorCore]) -> None:
    """Raise SettingsError if two models would be saved in one folder, like the checkpoints `a/best` and `b/best`."""
    if not request.run.writes_files:
        return
    first_names: dict[str, str] = {}
    for extractor in extractors:
        folder = get_model_folder(_describe_without_weights(extractor))
        first = first_names.setdefault(folder.casefold(), extractor.name)
        if first != extractor.name:
            raise SettingsError(
                f"{first} and {extractor.name} would both be saved in {folder}",
                hints=[Hint("extract one of them in another run, with another {output_path}")],
            )


def check_fits_dataset(extractor: ExtractorCore, sink: DatasetSink, *, overwrite: bool) -> None:
    """Fail before any download if the dataset format cannot hold an extractor's outputs."""
    # A callable shape depends on the size of the frames.
    shapes = [
        None if callable(stream.output_shape) else stream.output_shape for stream in list_outputs(extractor.streams)
    ]
    probes = [get_probe(stream) for stream in extractor.streams]
    if None not in shapes and any(probe is not None and not probe.has_fixed_size for probe in probes):
        # The model's output shape may vary between videos, so the sink checks each video's shapes when writing.
        shapes = []
    sink.check_compatible(
        _describe_without_weights(extractor),
        shapes,
        extractor.extras,
        has_texts=extractor.has_texts,
        overwrite=overwrite,
    )


def check_no_broken_shards(run: RunSettings, extractors: Iterable[ExtractorCore]) -> None:
    """For a dry run, raise OutputError if a dataset has a shard that is a broken link, as the run itself does."""
    if not run.writes_files or not isinstance(run.output_path, Path) or not run.output_path.is_dir():
        return
    sink = create_sink(run)
    if isinstance(sink, DatasetSink):
        for extractor in extractors:
            sink.get_dataset(_describe_without_weights(extractor)).shards.check_no_broken_links()


def list_model_folders(extractors: Iterable[ExtractorCore]) -> list[str]:
    """Return the folders of the extractors' outputs, relative to the output root."""
    return [get_model_folder(_describe_without_weights(extractor)) for extractor in extractors]


def _describe_without_weights(extractor: ExtractorCore) -> Provenance:
    return Provenance(extractor.feature, get_recorded_settings(extractor.settings), {}, {})


def check_inputs_before_download(paths: VideoInputs, extractors: Sequence[ExtractorCore]) -> None:
    """Raise MediaError if no input file exists, so that a mistyped path does not start a download of weights."""
    items = [paths] if isinstance(paths, (str, os.PathLike)) else paths
    # An iterator is not checked, because that would consume it.
    if not isinstance(items, (list, tuple)) or not items:
        return
    if not all(has_local_weights(extractor) for extractor in extractors) and all(map(_is_missing_file, items)):
        try:
            identify(items[0])  # raises the usual error for a missing file
        except MediaError as error:
            raise MediaError(FileSuggester().annotate(to_message(error), str(items[0]))) from error


def _is_missing_file(item: object) -> bool:
    if not isinstance(item, (str, os.PathLike)):
        return False
    path = os.fspath(item)
    return not (URL_PREFIX.match(path) or glob.has_magic(path) or source_exists(path))
