"""Creates the sink that a run's settings ask for."""

from pathlib import Path

from ..errors import OutputError, SettingsError, describe_os_error
from ..messages import Message
from ..settings import RunSettings
from .base import NullSink, Sink
from .datasets.dataset_sink import DatasetSink
from .file_sink import FileSink
from .formats import DatasetFormat, find_format

DEFAULT_FORMAT = "save_numpy"


def create_sink(run: RunSettings, *, cache_listings: bool = False, writes_copies: bool = False) -> Sink:
    """Create the output folder and its sink. See `FileSink` for the keyword arguments.

    Raises SettingsError if `output_path` is missing, and OutputError if it is not writable.
    """
    if not run.writes_files:
        return NullSink()
    if run.output_path is None:
        raise SettingsError(Message("{on_extraction} needs an {output_path}"))
    format = find_format(run.on_extraction or DEFAULT_FORMAT)
    if isinstance(run.output_path, Path):
        try:
            run.output_path.mkdir(parents=True, exist_ok=True)
        except FileExistsError as error:
            raise OutputError(
                Message("{output_path}: is a file", output_path=run.output_path), hints=["give a folder"]
            ) from error
        except OSError as error:
            raise OutputError(
                Message("{output_path}: cannot be written ({})", describe_os_error(error), output_path=run.output_path)
            ) from error
    if isinstance(format, DatasetFormat):
        return DatasetSink(run.output_path, format, verify=run.verify, cache_listings=cache_listings)
    return FileSink(
        run.output_path,
        format,
        overwrite=run.overwrite,
        verify=run.verify,
        cache_listings=cache_listings,
        writes_copies=writes_copies,
    )
