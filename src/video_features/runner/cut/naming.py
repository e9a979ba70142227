"""Gives each clip a file name that stays in its folder, and is valid and unique on Linux, macOS and Windows."""

from __future__ import annotations

import logging
import re
import unicodedata
from collections.abc import Mapping, Sequence
from typing import Any

from ...errors import pluralize
from ...outputs.segments.csv import escape_formula
from ...storage.atomic_write import short_hash
from .clip import ClipTask

log = logging.getLogger(__name__)

# A leading dot would hide the file. Surrogates stand for bytes that are not UTF-8.
FORBIDDEN = re.compile(r'[<>:"/\\|?*\x00-\x1f\x7f\ud800-\udfff]|^[. ]')
WINDOWS_DEVICE = re.compile(r"^(con|prn|aux|nul|conin\$|conout\$|(com|lpt)[0-9¹²³]) *(?=\.|$)", re.IGNORECASE)
MAX_NAME_BYTES = 200  # of 255, to leave room for a hash and a suffix
HASH_DIGITS = 8


def fold_name(name: str) -> str:
    """Return a key that is equal for names that macOS or Windows treat as the same."""
    return unicodedata.normalize("NFD", name).upper().casefold()


def assign_names(tasks: Sequence[ClipTask], existing: Mapping[str, list[Any]]) -> None:
    """Name each task after its id, or its source and times. If that name is taken, append a hash of source and times.

    `existing` has the origin of each clip in the folder, by folded name. These clips keep their names, so the order of
    the rows does not matter. An id that the folder has for another origin is a changed row, and gets the same name.
    """
    taken: set[str] = set()
    choices = {task: _list_choices(task) for task in tasks}
    for task in tasks:
        own = (name for name in choices[task] if existing.get(fold_name(name)) == task.origin)
        if name := next((name for name in own if fold_name(name) not in taken), None):
            task.name = name
            taken.add(fold_name(name))
    for task in tasks:
        if not task.name:
            plain, hashed = choices[task]
            is_taken = fold_name(plain) in taken or (task.id is None and fold_name(plain) in existing)
            task.name = hashed if is_taken else plain
            while fold_name(task.name) in taken:
                task.name += "_"
            taken.add(fold_name(task.name))
    if renamed := [task for task in tasks if task.id not in (None, task.name)]:
        count, first = pluralize(len(renamed), "clip"), renamed[0]
        log.warning("%s renamed, as the id is repeated or no valid file name: %r → %s", count, first.id, first.name)


def _list_choices(task: ClipTask) -> tuple[str, str]:
    wanted = task.id or task.video.named(task.identity.name)
    plain = WINDOWS_DEVICE.sub(r"\1_", FORBIDDEN.sub("_", wanted)).encode()[:MAX_NAME_BYTES].decode(errors="ignore")
    if escape_formula(plain) != plain:  # metadata.csv cannot escape it, since `videofolder` opens the file by it
        plain = f"_{plain}"
    key = repr((wanted, task.source_key, task.video.start_seconds, task.video.end_seconds))
    return plain, f"{plain}-{short_hash(key, HASH_DIGITS)}"
