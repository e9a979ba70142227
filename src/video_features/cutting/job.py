"""`cut`, and the job behind it: plans a file for each row, skips finished clips, and cuts the rest source by source."""

import logging
import os
from collections import Counter, defaultdict
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing
from dataclasses import asdict, replace
from functools import cache, partial
from pathlib import Path
from typing import Any, Literal

from av.error import FFmpegError

from .._utils.hints import names_unsupported_libraries
from .._utils.logs import log_and_ignore, log_traceback
from .._utils.printable import PrintableList
from .._utils.signals import raise_if_stopped, raise_on_interrupt
from ..errors import MediaError, OutputError, SettingsError, WriteError, escape_unprintable, failure_reason, pluralize
from ..inputs.scanning.archive_scan import sort_by_archive
from ..inputs.tasks import Task, explain_empty_range
from ..media import Identity, identify
from ..media.containers.ffmpeg_calls import ffmpeg_error_text
from ..media.encoding.video_encoder import DISK_ERRNOS
from ..media.timeline.timestamps import DEFAULT_FPS
from ..media.video_spec import Video, create_listed_video, has_empty_range
from ..messages import Hint, Message, Setting, either, to_message
from ..outputs.export.text_files import CutOffCaptions
from ..outputs.readers.videos.video_names import list_stems
from ..outputs.segments import SEGMENT_COLUMNS, Header, SegmentRow
from ..results import Outcome
from ..runner.engines.base import Observer
from ..runner.progress import ProgressObserver
from ..runtimes.devices import DeviceLabel
from ..settings.parsing import check_not_empty
from ..storage.paths.locations import display_location, is_remote, parse_location, to_local_path
from ..storage.paths.spellings import fold_name
from ..storage.write_guard import WriteGuard
from .clip import DEFAULT_CRF, DEFAULT_PRESET, Clip, ClipStatus, ClipTask, CutSettings, TooShort, WrittenClip
from .clip_folder import ClipFolder, assign_names, open_clip_folder
from .clip_sources import SOURCE_VERSION, ClipSources, FileEntry
from .clip_texts import check_text_column, shorten_cut_off_captions
from .report import format_clips
from .source_cutter import SourceCutter
from .table_input import TableInput, read_rows, suggest_video_root

log = logging.getLogger(__name__)

IndexedClips = Iterator[tuple[int, Clip]]  # with the position of the row in the table

WORKER = "cut"
# Saved with each clip. A clip with a lower revision, or none, is checked for the bugs of older releases.
REVISION = {"revision": 3}
TRAINING_KEY = "for training"  # saved as True with a clip that has the corrections for a trainer


@names_unsupported_libraries
def cut(
    table: TableInput,
    *,
    output: str | os.PathLike[str],
    copy: bool = False,
    fps: float | None = None,
    size: int | str | None = None,
    frames: int | None = None,
    crf: float = DEFAULT_CRF,
    preset: str = DEFAULT_PRESET,
    audio: bool = True,
    audio_stream: int | str | None = None,
    video_stream: int | str | None = None,
    deinterlace: bool = False,
    background: str | None = None,
    box: Sequence[int] | str | None = None,
    tone_map: Literal["mobius", "hable"] | None = None,
    as_stored: bool = False,
    salvage: bool = False,
    text_column: str | None = None,
    overwrite: bool = False,
    prune: bool = False,
    source_fps: float | None = None,
    video_root: str | os.PathLike[str] | None = None,
    precut: bool | None = None,
    column_map: Mapping[str, str] | str | None = None,
    progress: bool = True,
) -> list[Clip]:
    """Write a file for each row of a segment table, and a `metadata.csv` that lists the files with the other columns.

    A clip has exactly the frames that `extract` selects for its row, as H.264 with AAC audio in MP4. A source without
    video gives FLAC files. Multichannel and floating-point audio get a codec that preserves their channels and levels,
    which may need MOV or WAV. Files are named after the `id` column, or else the source and the times. Finished clips
    are skipped, and a source that fails does not stop the others.

    Args:
        table: The path or URL of a table, a DataFrame, a `SegmentTable`, or rows such as the hits of `search`.
        output: The local output folder.
        copy: Copy the streams without re-encoding. Clips are widened to keyframes; see `Clip.widened_seconds`.
        fps: The frame rate of the clips. By default, all frames are kept with their original timing.
        size: The shorter side in pixels, or "WIDTHxHEIGHT", which scales and then crops the center.
        frames: The number of frames to keep from the start of each time range. Shorter ranges are skipped, not padded.
        crf: The quality of x264, from 0 (lossless) to 51.
        preset: The speed of x264, from "ultrafast" to "veryslow". Slower presets give smaller files.
        audio: Keep the audio.
        audio_stream: The audio stream to keep: its index in ffprobe, or its language, such as "eng". By default, the
            main audio.
        video_stream: The video stream to keep, selected like `audio_stream`.
        deinterlace: Deinterlace every frame with FFmpeg's yadif filter. By default, interlaced frames are deinterlaced
            with `size`, `fps` or `text_column`, and wherever their field order would be lost.
        background: The color behind transparent pixels: a CSS name such as "white", or "#rrggbb". By default, middle
            gray.
        box: Keep only this region of the displayed frame: (left, top, width, height) in pixels. It comes before `size`.
        tone_map: Convert HDR frames to 8-bit SDR with this curve, as `extract` does. By default, "mobius" with `size`,
            `fps` or `text_column`; otherwise, HDR stays HDR.
        as_stored: Apply none of the corrections of `extract`, except those that other arguments ask for.
        salvage: Cut a time range however much of it is lost to damage or truncation.
        text_column: Write each row's cell in this column as a text file beside its clip, with the clip's stem. A file
            that you have edited is kept, and `metadata.csv` gets its text. Its row fails only if the cell changes too.
        overwrite: Replace clips that were cut from another source or range, or with other settings. Clips that `cut`
            did not write are never replaced. An edited text file is renamed to `NAME.txt.edited` if its clip gets other
            footage, or its cell has changed.
        prune: Remove the clips that `cut` wrote into the folder and that the table no longer has, with their text files
            unless you have edited those, and log their names. Without `prune`, a warning counts such clips.
        source_fps: The frame rate of image folders and of raw streams that declare none, such as MJPEG. It also
            applies to a table that has frame numbers but no `fps` column.
        video_root: The folder or URL that the table's paths are relative to. A video that was moved is searched for in
            this folder.
        precut: Whether each file is already trimmed to its row's time range, and should be read in full. By default,
            this is detected from the files' durations.
        column_map: The columns of the table's file or DataFrame, if they cannot be guessed. See `read_list`.
        progress: Show a progress bar on standard error.

    Returns:
        One `Clip` for each row, in the order of the table. Check their `status`.

    Raises:
        SettingsError: A setting or the table is invalid.
        OutputError: The folder cannot be written, or has a `metadata.csv` that `cut` did not write.
    """
    settings = CutSettings(
        copy=copy,
        fps=fps,
        size=size,
        frames=frames,
        crf=crf,
        preset=preset,
        audio=audio,
        source_fps=source_fps,
        audio_stream=audio_stream,
        video_stream=video_stream,
        deinterlace=deinterlace,
        background=background,
        box=box,
        tone_map=tone_map,
        as_stored=as_stored,
        salvage=salvage,
    )
    job = CutJob(
        table,
        output,
        settings,
        overwrite=overwrite,
        prune=prune,
        video_root=video_root,
        precut=precut,
        column_map=column_map,
        text_column=text_column,
    )
    observer = ProgressObserver(job.num_sources) if progress else Observer()
    clips = dict(job.run(observer))
    failed = [clip for clip in clips.values() if clip.status == "failed"]
    if failed:
        log.warning("%s failed; the first: %s", pluralize(len(failed), "row"), failed[0].reason)
    return PrintableList([clips[index] for index in range(len(clips))], format_clips)


class CutJob:
    """One run of `cut`. The constructor reads the table, and raises SettingsError if it is invalid.

    Attributes:
        removed: The clips that `prune` has removed.
        num_unlisted: The number of clips that remain in the folder after the run, but match no row of the table.
    """

    def __init__(
        self,
        table: TableInput,
        output: str | os.PathLike[str],
        settings: CutSettings,
        *,
        overwrite: bool = False,
        prune: bool = False,
        video_root: str | os.PathLike[str] | None = None,
        precut: bool | None = None,
        column_map: Mapping[str, str] | str | None = None,
        text_column: str | None = None,
    ) -> None:
        """Read the table, and plan one task per clip, grouped by source video. Nothing is written yet."""
        check_not_empty(Setting("output"), os.fspath(output))
        folder = parse_location(output)
        if not isinstance(folder, Path):
            raise SettingsError(
                Message("{}: {output} must be a local folder", display_location(folder)),
                hints=["upload the clips afterward"],
            )
        self.folder = folder
        self.rows = read_rows(table, settings.source_fps, video_root, precut, column_map)
        if text_column is not None:
            check_text_column(text_column, self.rows)
        self._text_column = text_column
        self._settings = replace(settings, has_texts=text_column is not None)
        self._marks: dict[str, Any] = REVISION | ({TRAINING_KEY: True} if self._settings.is_for_training else {})
        self._uses_source_fps: dict[str, bool] = {}  # by the source's path
        self._overwrite, self._prune = overwrite, prune
        self._opened_folder: ClipFolder | None = None
        self.removed: list[Path] = []
        self.num_unlisted = 0  # clips in the folder that the table no longer has
        if prune and not self.rows:
            raise SettingsError(
                Message("the table has no rows, so {prune} would remove all clips in {}", folder),
                hints=["check its filter"],
            )
        suggest = partial(suggest_video_root, table=table, video_root=video_root)
        self._tasks, self._unreadable = _create_tasks(self.rows, suggest)
        self._by_source: defaultdict[str, list[ClipTask]] = defaultdict(list)
        for task in sort_by_archive(self._tasks, lambda task: task.video.path):
            self._by_source[task.source_key].append(task)
        self._sources = ClipSources(task.identity for task in self._tasks)
        self._guard = WriteGuard(table, *self._by_source)  # keeps clips from overwriting the table or a source

    @property
    def num_sources(self) -> int:
        return len(self._by_source)

    def run(self, observer: Observer) -> Generator[tuple[int, Clip]]:
        """Yield (row index, outcome) as each row finishes. metadata.csv is updated even if the run is interrupted."""
        raise_on_interrupt()  # from here on, Ctrl-C must run the cleanup instead of exiting at once
        with closing(observer), self._open_folder() as folder:
            assign_names(self._tasks, folder)
            self._opened_folder = folder
            observer.ready(WORKER, DeviceLabel("Cutting"))
            try:
                yield from self._unreadable.items()  # rows that have already failed: invalid times or no source
                for tasks in self._by_source.values():
                    yield from self._cut_source(tasks, folder, observer)
                self._handle_unlisted(folder)
                folder.texts.report()
            finally:
                # List the clips in metadata.csv in the order of the table.
                for task in self._tasks:
                    folder.move_to_end(task.name)
                folder.save()

    def list_finished_rows(self) -> set[int]:
        """After an interrupted `run`, return the indices of the rows whose clips are up to date, reached or not."""
        folder = self._opened_folder
        rows = set[int]()
        for task in self._tasks:
            if folder is not None and fold_name(task.name) in folder.clips:
                with log_and_ignore(OutputError, log, "The clip %s is not up to date", task.name):
                    if self._find_finished(task, folder) is not None:
                        rows.update(task.rows)
        return rows

    def _open_folder(self) -> AbstractContextManager[ClipFolder]:
        return open_clip_folder(
            self.folder, self._guard, self._sources, text_column=self._text_column, overwrite=self._overwrite
        )

    def _iter_prunable(self, folder: ClipFolder, clips: Mapping[str, FileEntry]) -> Iterator[FileEntry]:
        """Yield the `clips` that belong to no row of the table, and that are not inputs of this run."""
        listed = {fold_name(task.name) for task in self._tasks}
        unlisted = [entry for key, entry in clips.items() if key not in listed]
        # Keep the clips of rows whose source is unreadable, because a clip may be the only copy left. No clip name has
        # been assigned to such rows, so match them by id, or by source and times.
        unreadable = [clip.row for clip in self._unreadable.values()]
        ids = {fold_name(str(row.columns["id"])) for row in unreadable if "id" in row.columns}
        origins = {_describe_origin(str(row.path), row.start_seconds, row.end_seconds) for row in unreadable}
        for entry in unlisted:
            if entry.key in ids or _describe_origin(*entry.origin) in origins:
                continue
            if not self._guard.is_input(folder.path / entry.file):
                yield entry

    def _handle_unlisted(self, folder: ClipFolder) -> None:
        """Remove the clips that the table no longer has if `prune` is set, or else warn about them."""
        if self._prune:
            folder.remove_orphaned_texts(list(self._iter_prunable(folder, folder.former)))
        for entry in self._iter_prunable(folder, folder.clips):
            if self._prune:
                folder.remove(entry)
                self.removed.append(folder.path / entry.file)
                log.warning("removed: %s", escape_unprintable(str(folder.path / entry.file)))
            else:
                self.num_unlisted += 1
        if self.num_unlisted:
            where, clips = escape_unprintable(str(folder.path)), pluralize(self.num_unlisted, "clip")
            cause = f"{where} has {clips} that the table does not have, also in metadata.csv"
            log.warning(to_message(cause, hints=[Hint("{prune} removes such clips", prune=True)]))

    def _cut_source(self, tasks: Sequence[ClipTask], folder: ClipFolder, observer: Observer) -> IndexedClips:
        """Skip the finished clips of one source, and cut the others."""
        pending: list[ClipTask] = []
        finished: dict[ClipTask, FileEntry] = {}
        for task in tasks:
            try:
                entry = self._find_finished(task, folder)
            except OutputError as error:
                yield from _report_problem(task, "failed", error)
                continue
            if entry is None:
                pending.append(task)
            else:
                finished[task] = entry
        # Clips from older releases are cut again if a known bug affected them.
        # So are plain excerpts that now get a text, if a trainer needs them corrected.
        for revision in range(REVISION["revision"] + 1):
            legacy = [task for task, entry in finished.items() if entry.inputs.get("revision", 0) == revision]
            if revision == REVISION["revision"]:
                is_for_training = self._settings.is_for_training
                legacy = [task for task in legacy if is_for_training and TRAINING_KEY not in finished[task].inputs]
            for task in self._list_faulty(legacy, revision, folder):
                pending.append(task)
                del finished[task]
        for task, entry in finished.items():
            # Mark the clip as checked by this release, and refresh its table columns, which may have been edited.
            folder.clips[entry.key] = replace(
                entry,
                source_digest=entry.source_digest or self._sources.get_digest(entry.source),
                inputs={**entry.inputs, **self._marks},
                rows=_list_columns(task),
                text_column=self._text_column or entry.text_column,
            )
            yield from _finish_clip(task, "skipped", folder, entry)
        yield from self._cut_pending(pending, tasks[0].video.shown, folder, observer)

    def _cut_pending(
        self, pending: Sequence[ClipTask], source_name: str, folder: ClipFolder, observer: Observer
    ) -> IndexedClips:
        """Cut and store the pending clips of one source, if there are any, and report the progress to `observer`."""
        source = Task(Video(source_name), 0, "")  # a dummy task that gives the progress bar its label
        finished_seconds = 0.0

        def show_progress(seconds: float) -> None:
            observer.progress(WORKER, source, finished_seconds + seconds, cutter.total_seconds)

        if pending:
            cutter = SourceCutter(pending, self._settings, folder.create_temporary_path, show_progress)
            with closing(cutter.run()) as results:
                for task, result in results:
                    if isinstance(result, WrittenClip):
                        finished_seconds += result.end_seconds - result.start_seconds
                    yield from self._store(task, result, folder)
                    show_progress(0)
        observer.idle(WORKER)
        status: Literal["done", "skipped"] = "done" if pending else "skipped"
        observer.ended([Outcome("", WORKER, status, video_seconds=finished_seconds)])

    def _list_faulty(self, tasks: Sequence[ClipTask], revision: int, folder: ClipFolder) -> list[ClipTask]:
        """Return the clips of one source and revision that a bug of an older release has affected, and warn."""
        if not tasks:
            return []
        cutter = SourceCutter(tasks, self._settings, folder.create_temporary_path, lambda _: None)
        try:
            faults = cutter.find_legacy_faults(revision)
        except MediaError:  # the source is unreadable, so the clips cannot be cut again
            return []
        for lost_property, count in Counter(faults.values()).items():
            cause = "an older version" if revision < REVISION["revision"] else "a plain excerpt"
            text = f"%s: cutting %s again, because {cause} did not keep the %s"
            log.warning(text, escape_unprintable(tasks[0].video.shown), pluralize(count, "clip"), lost_property)
        return list(faults)

    def _find_finished(self, task: ClipTask, folder: ClipFolder) -> FileEntry | None:
        """Return the journal entry of a task's clip if the clip is up to date, or None if it has to be cut.

        Raises OutputError if cutting would replace a file that must be kept.
        """
        entry = folder.clips.get(fold_name(task.name))
        if entry is None:  # no clip of this name has been cut
            # Fail before encoding if NAME.mp4 is taken. Other suffixes are checked when the clip is stored.
            if not self._settings.copy:
                folder.check_writable(f"{task.name}.mp4")
            return None
        current_inputs = self._describe_inputs(task)
        # Settings that were added after the clip was cut count as having their defaults.
        stored_inputs = {**_describe_settings(CutSettings()), **entry.inputs}
        # A raw stream without a frame rate was read at the default rate, so passing this rate is no change.
        if stored_inputs["source_fps setting"] is None and self._settings.source_fps == DEFAULT_FPS:
            del current_inputs["source_fps setting"]
        changes = [name for name, value in current_inputs.items() if stored_inputs.get(name) != value]
        if entry.origin != task.origin:
            changes = ["source or time range"]
        if not changes:
            return entry
        folder.check_writable(entry.file)
        if not self._overwrite:
            raise OutputError(
                f"the clip {folder.path / entry.file} was cut with a different {' and '.join(changes)}",
                hints=[either(Hint("replace it with {overwrite}", overwrite=True), "cut into another folder")],
            )
        return None

    def _describe_inputs(self, task: ClipTask) -> dict[str, Any]:
        """Return the settings, and the source's size and mtime. If any of them changes, the clip is outdated."""
        version = {SOURCE_VERSION: [task.identity.size_bytes, task.identity.modified_ns]}
        settings = self._settings
        path = task.video.path
        if path not in self._uses_source_fps:  # checked once per source, because the check may open the file
            source = Task(Video(path), 0, "", identity=task.identity).source_metadata(settings.source_fps)
            self._uses_source_fps[path] = source.fps is not None
        if not self._uses_source_fps[path]:  # the source has its own frame rate
            settings = replace(settings, source_fps=None)
        return {**_describe_settings(settings), **version}

    def _store(self, task: ClipTask, result: WrittenClip | TooShort | Exception, folder: ClipFolder) -> IndexedClips:
        """Move a written clip into the folder, or report why there is none. A disk error ends the run."""
        if isinstance(result, OSError) and result.errno in DISK_ERRNOS:
            raise WriteError(f"{folder.path}: cannot be written ({result.strerror})") from result
        if isinstance(result, FFmpegError):
            result = MediaError(
                f"FFmpeg cannot write this clip ({ffmpeg_error_text(result)})",
                hints=[Hint("try with or without {copy}")],
            )
        if isinstance(result, Exception):
            return _report_problem(task, "failed", result)
        try:
            if isinstance(result, TooShort):
                # The row now gets no file, so remove the clip that an earlier run cut for it.
                if outdated := folder.clips.get(fold_name(task.name)):
                    folder.remove(outdated)
                cause = f"{pluralize(result.frames, 'frame')} of {self._settings.frames}"
                return _report_problem(task, "too short", SettingsError(cause))
            clip_properties = {
                name: value for name, value in asdict(result).items() if name not in ("temporary", "suffix")
            }
            entry = FileEntry(
                task.name + result.suffix,
                origin=task.origin,
                source_digest=self._sources.get_digest(task.origin[0]),
                text_column=self._text_column,
                inputs={**self._describe_inputs(task), **self._marks},
                content=clip_properties,
                rows=_list_columns(task),
            )
            entry = folder.add(result.temporary, entry, list(task.rows.values()))
            return _finish_clip(task, "done", folder, entry)
        except WriteError:  # a subclass of OutputError, but it ends the whole run
            raise
        except OutputError as error:
            return _report_problem(task, "failed", error)


def _describe_origin(path: str, start: float | None, end: float | None) -> tuple[object, ...]:
    """Return (source's stem, start, end), to match a saved clip with a table row even if their folders differ."""
    return min(list_stems(path), key=len), start or 0, end


def _describe_settings(settings: CutSettings) -> dict[str, Any]:
    """`salvage` changes no clip that succeeds without it, and texts change only the clips that need a correction."""
    return {
        f"{name} setting": value for name, value in asdict(settings).items() if name not in ("salvage", "has_texts")
    }


def _create_tasks(rows: Sequence[SegmentRow], suggest: Callable[[str], Hint]) -> tuple[list[ClipTask], dict[int, Clip]]:
    """Return one task per clip to write, and {row index: failed outcome} for rows with invalid times or no source.

    `suggest` returns the hint to show for the path of a missing file.
    """

    @cache
    def identify_once(path: str) -> Identity | Exception:
        """Return the error rather than raise it, so that it is cached too."""
        try:
            return identify(path)
        except Exception as error:  # any error fails this source only
            if isinstance(error, MediaError) and _is_missing_file(path):
                return MediaError(error, hints=[suggest(path)])
            return error

    tasks: dict[tuple[object, ...], ClipTask] = {}
    failed = {}
    for index, row in enumerate(rows):
        raise_if_stopped()
        try:
            listed = create_listed_video(row.path, row.start_seconds, row.end_seconds, None)
            if has_empty_range(listed):
                raise explain_empty_range(listed)
            video = Video(row.path, row.start_seconds, row.end_seconds)
            identity = identify_once(video.path)
            if isinstance(identity, Exception):
                raise identity
        except Exception as error:
            log_traceback(log, f"Row {index + 1} failed", error)
            failed[index] = Clip(row, "failed", reason=failure_reason(error, display_location(str(row.path))))
            continue
        id_cell = _to_cells(row).get("id") if row.is_named_by_id else None
        clip_id = None if id_cell in (None, "") else str(id_cell)
        task = ClipTask(video, identity, clip_id)
        task = tasks.setdefault((task.source_key, task.segment, task.id), task)  # equal rows share a file
        task.rows[index] = row
    return list(tasks.values()), failed


def _is_missing_file(path: str) -> bool:
    """Return whether nothing exists at a local path. A broken symlink or a denied access does not count."""
    if is_remote(path):
        return False
    try:
        to_local_path(path).lstat()
    except (OSError, ValueError) as error:
        return isinstance(error, FileNotFoundError)
    return False


def _to_cells(row: SegmentRow) -> dict[str, Any]:
    """Return a row's columns other than its path and times, spelled as in its table."""
    cells = Header(dict.fromkeys(row.columns)).to_dict(row) | row.get_spellings()
    return {name: value for name, value in cells.items() if name not in SEGMENT_COLUMNS}


def _list_columns(task: ClipTask) -> list[dict[str, Any]]:
    return [_to_cells(row) for row in shorten_cut_off_captions(task.rows.values(), CutOffCaptions())]


def _finish_clip(task: ClipTask, status: ClipStatus, folder: ClipFolder, entry: FileEntry) -> IndexedClips:
    """Bring the text file of a finished clip up to date, and return the outcomes of its rows."""
    try:
        folder.texts.update(entry.file, list(task.rows.values()))
    except WriteError:  # a subclass of OutputError, but it ends the whole run
        raise
    except (OutputError, SettingsError) as error:
        return _report_problem(task, "failed", error)
    content = {**entry.content, "widened_seconds": tuple(entry.content["widened_seconds"])}
    return ((index, Clip(row, status, folder.path / entry.file, **content)) for index, row in task.rows.items())


def _report_problem(task: ClipTask, status: ClipStatus, error: Exception) -> IndexedClips:
    reason = Task(task.video, 0, "").failed_outcome(WORKER, error).reason
    return ((index, Clip(row, status, reason=reason)) for index, row in task.rows.items())
