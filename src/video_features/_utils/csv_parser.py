"""A CSV parser that accepts long cells, such as transcripts.

`csv.field_size_limit` is 131,072 characters by default, and applies to the whole process. The limit is stored in the
C module `_csv`, so a second instance of that module has its own limit, and the host program's is left alone.
"""

import importlib.util
from functools import cache
from types import ModuleType

MAX_CELL_CHARACTERS = 50_000_000  # SECURITY.md documents it


@cache
def load_csv_parser() -> ModuleType:
    """Return a module with `reader` and `Error`. That `Error` is not the class `csv.Error`."""
    spec = importlib.util.find_spec("_csv")
    assert spec is not None and spec.loader is not None
    parser = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(parser)
    parser.field_size_limit(MAX_CELL_CHARACTERS)
    return parser
