"""The progress bar of the commands that read saved features."""

import sys
from collections.abc import Iterable

from tqdm import tqdm

from .._utils.text_tables import is_terminal


def with_progress_bar[T](items: Iterable[T], title: str, progress: bool) -> Iterable[T]:
    """Show a bar on a terminal once the loop has run for a second."""
    return tqdm(items, title, unit="", leave=False, delay=1, disable=not (progress and is_terminal(sys.stderr)))
