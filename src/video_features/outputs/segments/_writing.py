"""Chooses a segment format by file suffix, and writes rows in it."""

from __future__ import annotations

import io
import os
import pkgutil
from collections.abc import Iterable, Mapping, Sequence
from importlib import import_module
from itertools import chain, islice
from pathlib import Path, PurePath
from types import ModuleType

from ...errors import SettingsError
from ...storage import open_storage
from ...storage.locations import display_location, parse_location, split_location
from ._row import SEGMENT_COLUMNS, Header, SegmentRow

Columns = Sequence[str] | Mapping[str, type | None]


def list_segment_formats() -> list[str]:
    modules = pkgutil.iter_modules([str(Path(__file__).parent)])
    return [module.name for module in modules if not module.name.startswith("_")]


def check_segment_path(location: str | os.PathLike[str]) -> None:
    """Raise SettingsError if a table cannot be saved under this name, before any work is done."""
    _load_format_for(location)


def write_segments(
    rows: Iterable[SegmentRow],
    location: str | os.PathLike[str],
    columns: Columns = (),
    *,
    range_names: tuple[str, str, str] = SEGMENT_COLUMNS,
) -> None:
    """Stream rows into a file or URL atomically, in the format of its suffix.

    Args:
        columns: The further columns, optionally with their types. By default, those of the first row.
        range_names: What the path, the start and the end are called.
    """
    writer = _load_format_for(location)
    folder, name = split_location(parse_location(location))
    with open_storage(folder).atomic_write(name) as path, path.open("wb") as file:
        writer.write(*_with_header(rows, columns, range_names), file)


def render_segments(rows: Iterable[SegmentRow], format: str, columns: Columns = ()) -> bytes:
    """Return what `write_segments` would write into a file with the suffix `format`."""
    if format not in list_segment_formats():
        raise SettingsError(f"{format}: expected one of {', '.join(list_segment_formats())}")
    _load_format(format).write(*_with_header(rows, columns, SEGMENT_COLUMNS), file := io.BytesIO())
    return file.getvalue()


def _with_header(
    rows: Iterable[SegmentRow], columns: Columns, range_names: tuple[str, str, str]
) -> tuple[Iterable[SegmentRow], Header]:
    first = list(islice(rest := iter(rows), 1))
    names = columns or [name for row in first for name in row.columns]
    return chain(first, rest), Header(names if isinstance(names, Mapping) else dict.fromkeys(names), range_names)


def _load_format_for(location: str | os.PathLike[str]) -> ModuleType:
    parsed = parse_location(location)
    format = PurePath(split_location(parsed)[1]).suffix.lower().removeprefix(".")
    if format not in list_segment_formats():
        suffixes = ", ".join(f".{name}" for name in list_segment_formats())
        raise SettingsError(f"{display_location(parsed)}: the suffix chooses the table's format; use one of {suffixes}")
    if isinstance(parsed, Path) and parsed.is_dir():
        raise SettingsError(f"{parsed}: expected a file name, found a folder")
    return _load_format(format)


def _load_format(format: str) -> ModuleType:
    module = import_module(f".{format}", __package__)
    for library, extra in getattr(module, "REQUIRES", {}).items():
        try:
            import_module(library)
        except ImportError:
            raise SettingsError(f'{format} needs an extra: pip install "video_features[{extra}]"') from None
    return module
