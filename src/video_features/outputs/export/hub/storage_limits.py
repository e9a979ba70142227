"""The storage limits of the Hugging Face Hub: https://huggingface.co/docs/hub/storage-limits."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from posixpath import dirname

from ...._utils.hints import shell_quote
from ....errors import OutputError
from ....storage.locations import absolute_path

log = logging.getLogger(__name__)

MAX_FOLDER_ENTRIES = 10_000  # files and subfolders; a hard limit
RECOMMENDED_MAX_FILES, RECOMMENDED_MAX_FILE_BYTES = 100_000, 200 * 10**9


def check_hub_limits(folder: Path, names: list[str], *, pack_as: str, target: str) -> None:
    """Raise OutputError if the files `names` exceed a hard limit, and warn if they exceed a recommended one.

    The messages suggest converting to the dataset format `pack_as`, and pushing that to `target`.
    """
    how_to_pack = suggest_conversion(folder, pack_as, target)
    ((fullest, count),) = Counter(map(dirname, _add_parent_folders(names))).most_common(1)
    if count > MAX_FOLDER_ENTRIES:
        raise OutputError(
            f"{folder / fullest}: has {count:,} files to upload, and the Hugging Face Hub takes up to "
            f"{MAX_FOLDER_ENTRIES:,} in a folder; {how_to_pack}"
        )
    if len(names) > RECOMMENDED_MAX_FILES:
        advice = f"the Hugging Face Hub advises against more than {RECOMMENDED_MAX_FILES:,}"
        log.warning("%s: has %s files to upload, and %s; %s", folder, f"{len(names):,}", advice, how_to_pack)
    for name in names:
        if (size := (folder / name).stat().st_size) > RECOMMENDED_MAX_FILE_BYTES:
            message = "%s: has %.0f GB, and the Hugging Face Hub advises against files of more than %.0f GB"
            log.warning(message, folder / name, size / 1e9, RECOMMENDED_MAX_FILE_BYTES / 1e9)


def suggest_conversion(folder: Path, format: str, target: str) -> str:
    source = folder if folder.name not in ("", "..") else absolute_path(folder)
    converted = source.with_name(f"{source.name}-{format}")
    return (
        f"convert them with `video-features convert {shell_quote(str(source))} --to {format}`, "
        f"then `video-features push {shell_quote(str(converted))} {target}`"
    )


def _add_parent_folders(names: Iterable[str]) -> set[str]:
    paths = set(names)
    folders = {dirname(name) for name in paths} - {""}
    return paths | _add_parent_folders(folders) if folders else paths
