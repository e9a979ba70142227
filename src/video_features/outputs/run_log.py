"""The run log: which runs wrote to an output folder, and the outcome of each video."""

import json
import logging
import os
import socket
import time
import uuid
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cache, cached_property, partial
from operator import itemgetter
from pathlib import Path
from typing import Any, NamedTuple

from .._utils.logs import log_and_ignore
from ..errors import OutputError, WriteError, describe_os_error, format_exception, redact_urls
from ..media.video_spec import Video, create_listed_video
from ..messages import Message, to_message
from ..results import Outcome
from ..settings import RunSettings
from ..settings.config_files import ConfigSnapshot
from ..settings.parsing import parse_settings
from ..storage import open_storage
from ..storage.atomic_write import short_hash
from ..storage.paths.locations import Location, absolute_path, display_location, parse_location, to_stored_location
from .code_versions import CodeVersions
from .file_names import ExtraFiles
from .formats import check_format
from .metadata_format import NewerFormatError
from .provenance import Provenance
from .relocation import Relocation
from .run_files import read_run_bytes, read_run_files

log = logging.getLogger(__name__)

OUTCOMES_LOG = "outcomes"
CONFIGS_FOLDER = "configs"
RUNS_FOLDER = ".video_features/runs"
CLAIMS_FOLDER = ".video_features/claims"
WRITE_EVERY_SECONDS, WRITE_EVERY_LINES = 30.0, 1000  # for object storage
PROBE_BYTES = 1 << 20  # a disk with less free space counts as full
MAX_WANTED_VIDEOS = 20_000  # a run with more videos parses the whole log, because filtering would save little
RECORDED_SETTINGS = ("on_extraction", "layout", "input_root", "source_fps")
KEY_FIELDS = ("path", "start_seconds", "end_seconds", "id")  # the items of `Video.recorded_key`
VideoKey = tuple[Any, ...]


class WorkerAddress(NamedTuple):
    """A worker process. `Outcome.worker` holds its text: `HOST:PID`."""

    host: str
    pid: int

    def __str__(self) -> str:
        return f"{self.host}:{self.pid}"

    @classmethod
    def from_this_process(cls) -> WorkerAddress:
        return cls(socket.gethostname(), os.getpid())

    @classmethod
    def parse(cls, worker: str) -> WorkerAddress | None:
        host, _, pid = worker.rpartition(":")
        return cls(host, int(pid)) if host else None


def outcome_to_log_entry(outcome: Outcome, video: Video, model: str) -> dict[str, Any]:
    """Return the line of `outcomes.jsonl` for an outcome."""
    key = dict(zip(KEY_FIELDS, video.recorded_key(), strict=True))
    if video.is_in_memory:
        key["path"] = None  # a later run cannot locate an in-memory array
    worker = WorkerAddress.parse(outcome.worker) or WorkerAddress.from_this_process()
    reason = to_message(outcome.reason)
    entry = {"time": datetime.now(UTC).isoformat(timespec="milliseconds"), **outcome.as_json()}
    # Keep its hints and setting names, so that they can be rendered as CLI options or as Python arguments.
    if not reason.is_plain:
        entry["reason_parts"] = reason.as_json()
    entry["model_name"] = model
    entry.update(key)
    entry["host"] = worker.host
    entry["process"] = worker.pid
    return entry


class LoggedOutcome(NamedTuple):
    """The fields of a log entry that are kept in memory. `is_new` means logged after the first `RunLog.read`."""

    status: str
    reason: str
    error: str
    location: str
    is_new: bool
    fault: str = ""


class RunLog:
    """The log that all runs with the same output folder or URL share. Writing methods raise WriteError.

    outcomes.jsonl               one line per outcome; `outcomes/*.jsonl` in object storage
    .video_features/runs/*.json  the features, settings and videos of each run
    .video_features/runs/*.end   the length of a streamed list; empty until its run has reached the end
    .video_features/claims/      which process is working on which video
    configs/*.yaml               the settings of each run, for `--config`
    """

    def __init__(self, root: Location) -> None:
        self._storage = open_storage(root)
        self._is_local = isinstance(root, Path)
        self._buffered: list[dict[str, Any]] = []
        self._written_at = time.monotonic()
        self._read_offset = 0
        self._run_file = ""
        self._new_run_file: str | None = None  # None if an identical run was already registered
        self._end_file: str | None = None  # set only if the registered run streams its input list
        self._latest = defaultdict[tuple[str, str], dict[VideoKey, LoggedOutcome]](dict)  # by feature and model
        self._wanted_paths: set[bytes] | None = None  # JSON-encoded, to filter lines without parsing them
        self.has_read = False  # whether `read` has been called

    def exists(self) -> bool:
        """Return whether any outcome has been logged."""
        if self._is_local:
            return self._exists_locally(f"{OUTCOMES_LOG}.jsonl")
        return bool(self._storage.list_folder(OUTCOMES_LOG))

    def append(self, lines: Iterable[dict[str, Any]]) -> None:
        """Append entries. Processes on any host may do so concurrently.

        Writes to object storage are buffered, so a killed process loses its last 30 s of entries, but no outputs.
        """
        self._buffered += lines
        is_due = time.monotonic() - self._written_at > WRITE_EVERY_SECONDS
        if self._is_local or is_due or len(self._buffered) >= WRITE_EVERY_LINES:
            self.close()

    def close(self) -> None:
        """Flush buffered entries."""
        lines, self._buffered = self._buffered, []
        self._written_at = time.monotonic()
        if lines:
            self._storage.append(OUTCOMES_LOG, "".join(f"{json.dumps(line)}\n" for line in lines).encode())

    def register_run(self, run: RunMetadata, *, replaces: bool = False) -> None:
        """Record a run. With `replaces`, remove the run that this object registered before."""
        content = run.as_json()
        name = f"{RUNS_FOLDER}/{short_hash(json.dumps(content), 16)}.json"
        # A run that streams its video list writes the number of videos to an end file when it finishes.
        if run.videos is None:
            self._end_file = _get_end_file(name)
            self._storage.write(self._end_file, b"")  # the list may have grown since the last run
        # `unregister_run` may remove the run file only if it did not exist before this call.
        self._new_run_file = None if self._exists_locally(name) else name
        content["started_at"] = datetime.now(UTC).isoformat()  # copying a folder changes the files' times
        if isinstance(self._storage.root, Path):
            content["root"] = str(absolute_path(self._storage.root))
        self._storage.write(name, json.dumps(content).encode())
        if replaces and self._run_file not in ("", name):
            self._storage.remove([self._run_file])
        self._run_file = name

    def register_end(self, num_videos: int) -> None:
        """Record that the registered run has processed all videos of its streamed list."""
        if self._end_file is not None:
            self._storage.write(self._end_file, str(num_videos).encode())

    def unregister_run(self) -> None:
        """Undo `register_run` for a run that ended before its first outcome, unless another process may need it."""
        claims = self._storage.local_path(CLAIMS_FOLDER)
        runs = self._storage.local_path(RUNS_FOLDER)
        if self._new_run_file is None or claims is None or runs is None:
            return
        if self.exists() or self._storage.list_folder(CLAIMS_FOLDER):  # another process is or was at work
            return
        self._storage.remove([self._new_run_file, _get_end_file(self._new_run_file)])
        for folder in (claims, runs, runs.parent):
            with suppress(OSError):  # not empty
                folder.rmdir()

    def save_config(self, config: ConfigSnapshot) -> None:
        """Write `configs/NAME.yaml`. Equal settings give the same file, whichever process writes it."""
        name = f"{CONFIGS_FOLDER}/{config.name}"
        content = config.as_text().encode()
        try:
            if self._exists_locally(name) and self._storage.read(name).strip(b"\0"):  # a power failure leaves zeros
                return
        except (OSError, OutputError) as error:
            log.debug("Rewriting %s, because it cannot be read: %s", name, error)
        self._storage.write(name, content)

    def _exists_locally(self, name: str) -> bool:
        """Return whether a local file exists.

        Always False in object storage, where a check costs as much as a write.
        """
        return self._is_local and self._storage.size(name) is not None

    def list_runs(self) -> list[RunMetadata]:
        """Return the runs, latest first, each without the videos of later runs with the same settings.

        Raises OutputError if there are none.
        """
        files = self._storage.stat_files(RUNS_FOLDER)
        stats = {name: stat for name, stat in files.items() if name.endswith(".json")}
        if not stats:
            raise OutputError(
                f"{display_location(self._storage.root)}: no run of video-features has written here; give the "
                "output folder of `extract -o`, by default `output`"
            )
        versions = CodeVersions(self._storage)  # which versions of a user's code count as the same model
        parse_header = cache(partial(RunMetadata.parse, root=self._storage.root, versions=versions))
        runs = []
        for file in read_run_files(self._storage, stats):
            num_videos = file.num_videos
            if _get_end_file(file.name) in files:
                num_videos = self._read_streamed_count(_get_end_file(file.name))
            with log_and_ignore((ValueError, KeyError, TypeError, AttributeError), log, "%s is damaged", file.name):
                videos = None
                if file.videos is not None:
                    videos = [create_listed_video(*_parse_video_key(key)) for key in file.videos]
                folders = list(map(parse_location, file.folders))
                started_at = datetime.fromtimestamp(file.started_at, UTC)
                run = parse_header(file.header)
                runs.append(replace(run, videos=videos, folders=folders, started_at=started_at, num_videos=num_videos))
        if not runs:
            folder = display_location(self._storage.location(RUNS_FOLDER))
            raise OutputError(f"{folder}: the metadata of the runs cannot be read; run `extract` again to rewrite it")
        return runs

    def _read_streamed_count(self, end_file: str) -> int | None:
        """Return the length of a streamed list. The file is empty until its run has finished."""
        count = read_run_bytes(self._storage, end_file) or b""
        return int(count) if count.isdigit() else None

    def check_can_write(self) -> None:
        """Raise WriteError if the output location is full or no longer writable."""
        probe = f"{RUNS_FOLDER}/{uuid.uuid4().hex}.tmp"
        try:
            self._storage.write(probe, bytes(PROBE_BYTES))
        except WriteError as error:
            cause = describe_os_error(error.__cause__ or error)
            raise WriteError(
                f"{display_location(self._storage.root)}: nothing can be written there any more ({cause}), so the run "
                "stops; finished outputs are kept, and the same command continues with the rest"
            ) from error
        with log_and_ignore(WriteError, log, "Leaving %s in place", probe):  # a bucket may deny only deletes
            self._storage.remove([probe])

    def get_latest_outcome(
        self, feature: str, model: str, video: Video, *, reread: bool = True
    ) -> LoggedOutcome | None:
        """Return the latest outcome that any process has logged for a video, or None.

        Without `reread`, entries since the last `read` are not seen.
        """
        if reread or not self.has_read:
            self.read()
        return self._latest[feature, model].get(video.recorded_key())

    def list_failed_videos(self, features: Iterable[Provenance]) -> list[Video]:
        """Return the videos whose latest outcome is a failure for any of the features, at their current paths."""
        outcomes = dict(self._iter_videos(features))
        runs = self._list_local_runs()
        run_by_path = {video.path: run for run in reversed(runs) for video in run.videos or ()}
        failed = []
        for video, outcome in outcomes.items():
            if outcome.status == "failed":
                moved = run_by_path.get(video.path, runs[0]).relocate(video) if runs else video
                if moved == video or moved not in outcomes:
                    failed.append(moved)
        return list(dict.fromkeys(failed))

    def locate_checkpoint(self, path: str) -> str:
        """Return the current path of a recorded checkpoint. The caller compares its hash."""
        if Path(path).exists():
            return path
        places = (run.relocation.locate(path) for run in self._list_local_runs() if run.relocation is not None)
        return next((place for place in places if Path(place).exists()), path)

    def _list_local_runs(self) -> list[RunMetadata]:
        if self._is_local:
            with log_and_ignore(OutputError, log, "Cannot follow a move of the project"):
                return self.list_runs()
        return []

    def list_logged_videos(self, feature: Provenance) -> list[Video]:
        return [video for video, _ in self._iter_videos([feature])]

    def restrict_to(self, videos: Sequence[Video]) -> None:
        """Make `read` skip the log entries of other videos, so that a long log does not slow down a small run."""
        if len(videos) <= MAX_WANTED_VIDEOS and not any(video.is_in_memory for video in videos):
            self._wanted_paths = {json.dumps(video.recorded_key()[0]).encode() for video in videos}

    def read(self) -> None:
        """Read the entries that were appended since the last call, skipping damaged lines."""
        is_new = self.has_read  # entries that appear after the first call count as new
        self.has_read = True
        if is_new and not self._is_local:  # in object storage, processes do not wait for each other's outcomes
            return
        # The outcomes of finished videos are mostly equal, so they share one object, which saves memory.
        finished: dict[LoggedOutcome, LoggedOutcome] = {}
        for text in self._storage.iter_appended_lines(OUTCOMES_LOG, self._read_offset):
            self._read_offset += len(text)
            if self._wanted_paths is not None and not _may_have_path(text, self._wanted_paths):
                continue
            try:
                line = json.loads(text)
                outcome = _parse_outcome(line, is_new)
                if not outcome.location:  # a finished video, whose location is not kept
                    outcome = finished.setdefault(outcome, outcome)
                key = _parse_video_key(_get_key_fields(line))
                self._latest[line["feature"], line["model_name"]][key] = outcome
            except (ValueError, KeyError, TypeError) as error:
                log.debug("Skipping a damaged line of the run log: %s", format_exception(error))

    def _iter_videos(self, features: Iterable[Provenance]) -> Iterator[tuple[Video, LoggedOutcome]]:
        """Yield each video that has a path once, with its latest outcome. A failure of any feature takes precedence."""
        self.read()
        wanted = [(provenance.feature, provenance.model_name) for provenance in features]
        outcomes: dict[VideoKey, LoggedOutcome] = {}
        for model in wanted:
            for key, outcome in self._latest[model].items():
                # The key starts with the video's path, which is None for an in-memory array.
                if key[0] is not None:
                    previous = outcomes.setdefault(key, outcome)
                    if outcome.status == "failed" and previous.status != "failed":
                        outcomes[key] = outcome
        return ((create_listed_video(*key), outcome) for key, outcome in outcomes.items())


def _may_have_path(line: bytes, paths: set[bytes]) -> bool:
    """Return whether a log line may be about one of these JSON-encoded paths, without parsing the line."""
    path = line.rpartition(b'"path": ')[2].partition(b', "start_seconds"')[0]
    return path in paths or b"://" in path  # legacy logs spell URLs differently, so every URL may match


def _get_end_file(run_file: str) -> str:
    return run_file.removesuffix(".json") + ".end"


_get_key_fields = itemgetter(*KEY_FIELDS)


def _parse_outcome(line: dict[str, Any], is_new: bool) -> LoggedOutcome:
    """Parse a log entry. To save memory, the reason and location of a finished video are dropped."""
    status = line["status"]
    if status in ("done", "skipped"):
        return LoggedOutcome(status, "", "", "", is_new)
    reason, location = _parse_reason(line), display_location(line["location"])
    return LoggedOutcome(status, reason, line["error"], location, is_new, line.get("fault", ""))


def _parse_reason(line: dict[str, Any]) -> str:
    if "reason_parts" in line:
        return Message.from_json(line["reason_parts"]).map_text(redact_urls)
    return redact_urls(line["reason"])


def _parse_video_key(items: Iterable[Any]) -> VideoKey:
    path, *others = items
    if path is not None:
        path = to_stored_location(path)  # legacy logs have URLs with credentials
    return path, *others


@dataclass(frozen=True)
class RunMetadata:
    """The features, settings and videos of a run.

    Attributes:
        settings: Only the RECORDED_SETTINGS are saved.
        videos: In-memory arrays are not saved. None if the list is streamed, as it may be too long to save.
        started_at: When the run last started. Set only when read from the run log.
        folders: The input folders. When the run started, `videos` included all of their videos.
        names: The name that selected each of `features`. Empty in legacy files.
        list_digest: Distinguishes the runs of different streamed list files. It is not read back.
        num_videos: The length of the whole list; of a streamed list, if the run has ended. Set only when read.
        extras: The files that the run writes beside the arrays, by `model_label`. Empty in legacy files.
        relocation: Finds the run's paths after the project has moved. Set only when read.
    """

    features: list[Provenance]
    settings: RunSettings
    videos: list[Video] | None
    started_at: datetime | None = None
    folders: Sequence[Location] = ()
    names: Sequence[str] = ()
    list_digest: str = ""
    num_videos: int | None = None
    extras: dict[str, ExtraFiles] = field(default_factory=dict)
    relocation: Relocation | None = None

    def relocate(self, video: Video) -> Video:
        """Return one of the run's videos with its current path."""
        path = video.path if self.relocation is None else self.relocation.locate(video.path)
        return video if path == video.path else create_listed_video(path, *video.key()[1:])

    @cached_property
    def relocated(self) -> RunMetadata:
        """The run with the current paths of its folders and videos."""

        def locate(folder: Location) -> Location:
            if self.relocation is None or not isinstance(folder, Path):
                return folder
            return Path(self.relocation.locate(str(folder)))

        settings = self.settings
        if settings.input_root is not None:
            settings = replace(settings, input_root=locate(settings.input_root))
        videos = None if self.videos is None else list(map(self.relocate, self.videos))
        return replace(self, settings=settings, videos=videos, folders=list(map(locate, self.folders)))

    def get_recorded_settings(self) -> dict[str, str]:
        """Return the settings that determine where the outputs are and what they contain."""
        values = {name: getattr(self.settings, name) for name in RECORDED_SETTINGS}
        settings = {name: display_location(str(value)) for name, value in values.items() if value is not None}
        if isinstance(self.settings.input_root, Path):
            settings["input_root"] = str(self.settings.input_root.absolute())
        return settings

    def as_json(self) -> dict[str, Any]:
        videos = None
        if self.videos is not None:
            videos = [list(video.recorded_key()) for video in self.videos if not video.is_in_memory]
        has_model_names = any(
            name != provenance.feature for name, provenance in zip(self.names, self.features, strict=False)
        )
        extras = {label: vars(files) for label, files in self.extras.items() if files != ExtraFiles()}

        # The run file is named after a hash of this JSON, so the order of keys matters, and empty fields are omitted.
        content: dict[str, Any] = {"made_by": [feature.as_json() for feature in self.features]}
        if has_model_names:
            content["extractor_names"] = list(self.names)
        content["settings"] = self.get_recorded_settings()
        if extras:
            content["extras"] = extras
        content["videos"] = videos
        if self.list_digest:
            content["list"] = self.list_digest
        if self.folders:
            content["folders"] = list(map(display_location, self.folders))
        if self.settings.recursive:
            content["recursive"] = True
        return content

    @classmethod
    def parse(cls, header: str, root: Location, versions: CodeVersions) -> RunMetadata:
        """Parse the features and settings of a run file below `root`."""
        data = json.loads(header)
        try:
            features = [versions.apply(Provenance.from_json(feature)) for feature in data["made_by"]]
        except NewerFormatError as error:
            raise error.at(display_location(root)) from None
        values = {**data["settings"], "output_path": root, "recursive": data.get("recursive", False)}
        settings = parse_settings(RunSettings, values, owner="the run")
        check_format(settings.on_extraction)
        names = list(map(str, data.get("extractor_names", ())))
        extras = {label: ExtraFiles(**files) for label, files in data.get("extras", {}).items()}
        return cls(features, settings, None, names=names, extras=extras, relocation=Relocation(root, data.get("root")))
