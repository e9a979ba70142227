"""Finds the actual spelling of paths on case-insensitive file systems, as on macOS, Windows and exFAT."""

import logging
import os
from pathlib import Path
from unicodedata import normalize

log = logging.getLogger(__name__)


def fold_name(name: str) -> str:
    """Return a key that is equal for names that differ only in letter case or Unicode normalization."""
    return name.lower() if name.isascii() else normalize("NFC", normalize("NFD", name).upper().casefold())


class StoredSpellings:
    """Looks up how paths are spelled on disk. This lists every parent folder, so use it only for ambiguous names."""

    def __init__(self) -> None:
        self._listings: dict[Path, dict[str, list[str]]] = {}

    def get(self, path: str) -> str:
        """Return an absolute path as it is spelled on disk, such as `/disk/Trip/a.mp4` for `/disk/trip/a.mp4`.

        A path that does not exist is returned unchanged.
        """
        if not os.path.lexists(path):
            return path
        anchor, *names = Path(path).parts
        stored = Path(anchor)
        for name in names:
            # The folder's entries that equal `name`, ignoring case. Keep `name` unless there is exactly one.
            spellings = self._list_folder(stored).get(fold_name(name), [])
            stored /= spellings[0] if len(spellings) == 1 else name
        return str(stored)

    def is_same_path(self, path: str, other: str) -> bool:
        """Return whether two absolute paths are equal, or are two spellings of one existing name."""
        return path == other or (fold_name(path) == fold_name(other) and self.get(path) == self.get(other))

    def _list_folder(self, folder: Path) -> dict[str, list[str]]:
        """Return the names in a folder, grouped by their case-insensitive key from `fold_name`."""
        if folder not in self._listings:
            names: dict[str, list[str]] = {}
            try:
                for path in folder.iterdir():
                    names.setdefault(fold_name(path.name), []).append(path.name)
            except OSError as error:
                log.debug("Taking the names in %s as they were given: %s", folder, error)
            self._listings[folder] = names
        return self._listings[folder]
