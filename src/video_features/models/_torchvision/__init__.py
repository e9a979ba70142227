"""Helpers for torchvision's weight enums that do not import PyTorch."""

from typing import Any


def get_checkpoint_size(weights: Any) -> int | None:
    """Return the checkpoint's approximate size in bytes, or None if torchvision does not declare it."""
    size = weights.meta.get("_file_size")  # in MiB
    return None if size is None else round(size * 1024**2)
