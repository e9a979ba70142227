"""File formats, one module each: `on_extraction=save_NAME` writes with the module `NAME`."""

from ._base import (
    DATASET_FORMAT_SUFFIXES,
    SIDECAR_SUFFIX,
    SUBTITLE_FORMATS,
    BundleFormat,
    DatasetFormat,
    Format,
    ShardReader,
    VideoArrays,
    check_format,
    find_dataset_format,
    find_format,
    list_array_formats,
    list_format_names,
    list_short_format_names,
    normalize_format,
)
from .safetensors import FORMAT as UNPACKED_FORMAT

__all__ = [
    "DATASET_FORMAT_SUFFIXES",
    "SIDECAR_SUFFIX",
    "SUBTITLE_FORMATS",
    "UNPACKED_FORMAT",
    "BundleFormat",
    "DatasetFormat",
    "Format",
    "ShardReader",
    "VideoArrays",
    "check_format",
    "find_dataset_format",
    "find_format",
    "list_array_formats",
    "list_format_names",
    "list_short_format_names",
    "normalize_format",
]
