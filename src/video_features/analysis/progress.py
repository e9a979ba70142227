"""The progress bar of the commands that read saved features."""

from collections.abc import Iterable
from typing import TypeVar

from tqdm import tqdm

T = TypeVar("T")


def with_progress_bar(items: Iterable[T], title: str, progress: bool) -> Iterable[T]:
    """Show a bar on a terminal once the loop has run for a second."""
    return tqdm(items, title, unit="", leave=False, delay=1, disable=None if progress else True)
