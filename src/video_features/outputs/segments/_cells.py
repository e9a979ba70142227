"""The values that a cell's text stands for: missing values, numbers and booleans, as `pandas.read_csv` reads them."""

from __future__ import annotations

import re
from typing import Any

MISSING_MARKERS = {"", "NA", "N/A", "n/a", "<NA>", "NULL", "null", "None", "NaN", "-NaN", "nan", "-nan"}
MISSING_MARKERS |= {"#N/A", "#N/A N/A", "#NA", "1.#IND", "-1.#IND", "1.#QNAN", "-1.#QNAN"}  # from Excel and Windows
BOOLEANS = {"true": True, "false": False}
INTEGER = re.compile(r"[+-]?[0-9]+")
FLOAT = re.compile(r"[+-]?(([0-9]+(\.[0-9]*)?|\.[0-9]+)(e[+-]?[0-9]+)?|inf|infinity)", re.IGNORECASE | re.ASCII)
INT64_LIMIT = 1 << 63
MAX_NUMBER_LENGTH = 400  # enough for any float64; `int` refuses thousands of digits


def is_missing(value: Any) -> bool:
    """Return whether a cell is None, NaN, blank or a marker such as `NA`."""
    if isinstance(value, str):
        return value.strip() in MISSING_MARKERS
    return value is None or (isinstance(value, float) and value != value)


def parse_cell(text: str) -> str | float | bool | None:
    """Return the value of a cell by itself. An integer beyond 64 bits stays text, because no format could hold it."""
    stripped = text.strip()
    if stripped in MISSING_MARKERS:
        return None
    if len(stripped) > MAX_NUMBER_LENGTH:
        return text
    if INTEGER.fullmatch(stripped):
        return int(stripped) if -INT64_LIMIT <= int(stripped) < INT64_LIMIT else text
    if FLOAT.fullmatch(stripped):
        return float(stripped)
    return BOOLEANS.get(stripped.lower(), text)
