"""What a folder of `cut` says about its clips: which video each comes from, and its labels."""

import json
import logging
import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path

from ..._utils.csv_parser import load_csv_parser
from ..._utils.logs import log_and_ignore
from ...errors import SettingsError
from ...inputs.tables.clip_tables import CLIP_TABLE_NAME, CUT_JOURNAL_NAME, is_clip_table
from ...outputs.readers.index import OutputIndex
from ...settings.column_map import ColumnMap
from ...storage.paths.locations import is_remote
from .samples import Samples

log = logging.getLogger(__name__)

CLIP_COLUMN = "file_name"
OWN_COLUMNS = {"path", CLIP_COLUMN, "actual_start_seconds"}  # other datasets have a metadata.csv too


def labels_clips(
    file: str | os.PathLike[str], index: OutputIndex, column_map: ColumnMap, video_root: str | os.PathLike[str] | None
) -> bool:
    """Return whether a file is the metadata.csv of `cut`, and labels the clips instead of their sources.

    Unless the user says where the videos are, it labels the clips if they have features.
    """
    if is_remote(os.fspath(file)) or Path(file).name != CLIP_TABLE_NAME:
        return False
    folder = Path(file).expanduser().parent
    if "path" in column_map:
        return column_map["path"].casefold() == CLIP_COLUMN and bool(_read_source_names(folder))
    if video_root is not None:
        return False
    paths = {video.path for video in index.videos}
    names = {Path(path).name for path in paths}
    for clip, source in _read_source_names(folder).items():
        has_own_name = clip != Path(source).name  # so it is recognized after a move
        if os.path.abspath(folder / clip) in paths or (has_own_name and clip in names):  # noqa: PTH100
            return True
    return False


def find_recordings(all_samples: Iterable[Samples]) -> dict[str, str]:
    """Return `{path: an ID of the source}` for the labeled clips of `cut`, and for their labeled sources."""
    read_sources = cache(_read_source_ids)
    recordings = {}
    digests = {}
    for samples in all_samples:
        for output in samples.feature_set.videos:
            if output.source in samples.videos and not is_remote(output.source):
                clip = Path(output.source)
                # The clips may have moved since the extraction, most likely to a folder of the same name.
                namesakes = [folder for folder in samples.clip_folders if folder.name == clip.parent.name]
                for folder in (clip.parent, *namesakes, *samples.clip_folders):
                    if clip.name in read_sources(folder):
                        recordings[output.source] = read_sources(folder)[clip.name]
                        break
                digests[output.source] = output.metadata.source.sample_digest
    known = set(recordings.values())
    return {path: digest for path, digest in digests.items() if digest and digest in known} | recordings


def count_sources(samples: Samples) -> int:
    return len(set(find_recordings([samples]).values()))


def knows_all_sources(all_samples: Sequence[Samples]) -> bool:
    """Return whether each labeled video is a clip of `cut`, or the source of such a clip."""
    recordings = find_recordings(all_samples)
    return all(samples.videos <= recordings.keys() for samples in all_samples)


def _read_source_ids(folder: Path) -> dict[str, str]:
    """Return `{clip: its source's digest}`. Without the journal, which copies may lack, the source's name is used."""
    sources = _read_source_names(folder)
    if sources:
        with log_and_ignore(OSError, log, "Telling the sources of %s apart by their names", folder):
            for line in Path(folder, CUT_JOURNAL_NAME).read_bytes().splitlines():
                with suppress(ValueError):  # a line that a crash left unfinished
                    entry = json.loads(line)
                    if entry.get("source_digest"):
                        sources[entry["file"]] = entry["source_digest"]
    return sources


def _read_source_names(folder: Path) -> dict[str, str]:
    """Return `{clip: source}` from the metadata.csv that `cut` has written into a folder, if there is one."""
    table = folder / CLIP_TABLE_NAME
    parser = load_csv_parser()
    try:
        with table.open(newline="", encoding="utf-8-sig", errors="replace") as file:
            lines = parser.reader(file)
            header: list[str] = next(lines, [])
            if not OWN_COLUMNS.issubset(header):
                return {}
            rows = (dict(zip(header, cells, strict=False)) for cells in lines)
            return {row[CLIP_COLUMN]: row["path"] for row in rows if row.keys() >= OWN_COLUMNS}
    except FileNotFoundError:
        return {}
    except (OSError, parser.Error) as error:
        if is_clip_table(table):
            raise SettingsError(f"{table}: cannot be read, so the sources of its clips are unknown ({error})") from None
        log.debug("Ignoring %s: %s", table, error)
        return {}
