"""The `Sink` interface, through which a run saves features, and `NullSink`, which saves nothing."""

from collections.abc import Callable
from dataclasses import dataclass, fields, replace
from typing import IO, Any, Protocol

from ..results import Features
from ..storage import Storage
from ..storage.paths.locations import Location
from .buffers import Staging
from .file_names import ExtraFiles
from .provenance import OutputMetadata, Provenance
from .readers.base import SavedOutput
from .source_metadata import SourceMetadata


@dataclass(frozen=True)
class SinkResult:
    """Features and the files that hold them, if any."""

    features: Features
    files: tuple[Location, ...]


@dataclass(frozen=True)
class ExistingOutput:
    """Metadata that a sink found under an output name.

    The metadata has not been compared with the run's settings yet, and the files have not been checked for damage.

    Attributes:
        location: The sidecar file or shard that holds the metadata.
        metadata: The stored metadata.
        open: Checks the integrity of the output and returns it, or raises DamagedError. Returns None if the output was
            saved in another format or without the requested extra files.
        local_folder: The real path of the folder at which the video's relative path starts. None in object storage.
        is_deleted: Returns whether the output's main file, which has its first array, has been deleted.
    """

    location: Location
    metadata: OutputMetadata
    open: Callable[[], SinkResult | None]
    local_folder: str | None = None
    is_deleted: Callable[[], bool] | None = None


@dataclass(frozen=True)
class BareArrays:
    """Array files that already exist where a video's output would be saved, but have no sidecar file.

    Attributes:
        output: Reads the arrays. The first of its `files` holds feature values.
        is_native: Whether this package wrote them, for example in an interrupted run.
    """

    output: SavedOutput
    is_native: bool


class Sink(Protocol):
    """Saves features one video at a time, and reports what is already saved.

    In all methods, `name` is the video's output name: `a` for `a.mp4`, or `folder/a` with `layout=mirror`.

    A sink does not decide whether a video is done. `runner.resume` decides that by calling `find`, `find_bare_arrays`
    and `check_name`.
    """

    @property
    def root(self) -> Location | None:
        """The output folder or URL, or None if the sink writes no files."""

    @property
    def storage(self) -> Storage | None:
        """The storage at `root`, or None if the sink writes no files."""

    def find(self, name: str, provenance: Provenance, extras: ExtraFiles) -> ExistingOutput | None:
        """Look up the metadata that is saved under a name.

        Raises:
            DamagedError: The file that holds the metadata is damaged.
            OutputError: The storage cannot be read, or the name is too long.
        """

    def find_bare_arrays(self, name: str, provenance: Provenance) -> BareArrays | None:
        """Look for array files that have no sidecar, and that `write` would replace.

        Call this method after `find` has returned None.

        Raises:
            DamagedError: The arrays or their sidecar are damaged.
        """

    def check_name(self, name: str, provenance: Provenance, extras: ExtraFiles) -> None:
        """Check that an output can be written under a name.

        Raises:
            OutputError: A file name would be too long, or would collide with a file of another video.
        """

    def get_marker_name(self, name: str, provenance: Provenance) -> str:
        """Return the name in `storage` of the file that is written last, which marks the output as complete."""

    def stage(self, name: str, provenance: Provenance, extras: ExtraFiles) -> Staging:
        """Return a staging area that collects the features of one video during extraction."""

    def write(self, name: str, features: Features, staging: Staging) -> SinkResult:
        """Save the features of one video, parts of which may already be in `staging`.

        Raises:
            OutputError: Writing failed.
        """

    def retract(self, name: str, provenance: Provenance) -> None:
        """Remove the output that `write` has just saved under a name."""

    def is_intact(self, output: SavedOutput) -> bool:
        """Check a saved output for damage. Return True if it is intact, and False if it is not in this sink's format.

        Raises:
            OutputError: The output is damaged or inaccessible.
        """

    def update_source(self, name: str, provenance: Provenance, source: SourceMetadata) -> None:
        """Atomically replace what a finished output records about its video, for example after the video has moved.

        Also save `provenance.counts_as`, which declares edited versions of a user's model to be the same model.

        Raises:
            OutputError: The output is damaged, or writing failed.
        """

    def to_lazy_features(self, name: str, features: Features) -> Features:
        """Return saved features in a lazy form, which reads the arrays from the files on first access."""


class NullSink:
    """A sink that writes nothing. Only the caller receives the features."""

    root = storage = None

    def find(self, name: str, provenance: Provenance, extras: ExtraFiles) -> ExistingOutput | None:
        return None

    def find_bare_arrays(self, name: str, provenance: Provenance) -> BareArrays | None:
        return None

    def check_name(self, name: str, provenance: Provenance, extras: ExtraFiles) -> None:
        pass

    def get_marker_name(self, name: str, provenance: Provenance) -> str:
        return ""

    def stage(self, name: str, provenance: Provenance, extras: ExtraFiles) -> Staging:
        return Staging()

    def write(self, name: str, features: Features, staging: Staging) -> SinkResult:
        return SinkResult(features, ())

    def retract(self, name: str, provenance: Provenance) -> None:
        pass

    def is_intact(self, output: SavedOutput) -> bool:
        return False

    def update_source(self, name: str, provenance: Provenance, source: SourceMetadata) -> None:
        pass

    def to_lazy_features(self, name: str, features: Features) -> Features:
        return features


def write_copy(
    sink: Sink, name: str, features: Features, metadata: OutputMetadata, preview: IO[bytes] | None = None
) -> SinkResult:
    """Save a copy of another output's features under `name`, with the given metadata. Raises OutputError."""
    shapes = {key: list(shape) for key, shape in features.shapes.items()}
    record = replace(metadata, shapes=shapes).as_json()
    # Pass the arrays as a plain dict. Given `LazyArrays`, the sink would move the original files instead of copying
    # them.
    copy = copy_features(features, values=dict(features.values), record=record)
    with sink.stage(name, metadata.provenance, ExtraFiles()) as staging:
        if preview is not None:
            staging.copy_preview(preview)
        return sink.write(name, copy, staging)


def copy_features(features: Features, **changes: Any) -> Features:
    """Like `dataclasses.replace`, which does not work for lazy features."""
    return Features(**{field.name: getattr(features, field.name) for field in fields(Features)} | changes)
