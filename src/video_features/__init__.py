"""Extract timestamped embeddings, optical flow and audio features from videos with pretrained models.

`extract` processes many videos, and `load` returns an extractor for repeated use:

    from video_features import extract
    for outcome in extract("video.mp4", "resnet", model="resnet18"):
        print(outcome.features.embeddings.shape)

Importing this package does not import PyTorch, nor does running a model that was already converted to OpenVINO.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from ._utils.eager_imports import keep_imports_eager
from .errors import MediaError, OutputError, ServerError, SettingsError, VideoFeaturesError, WeightsError

if TYPE_CHECKING:
    from .api import (
        Classification,
        Clip,
        Comparison,
        Duplicates,
        Evaluation,
        Extractor,
        Features,
        Outcome,
        OutputIndex,
        Pair,
        Plan,
        Prediction,
        Run,
        RunSummary,
        SavedOutput,
        SavedVideo,
        Score,
        SegmentRow,
        SegmentTable,
        StackedFeatures,
        Status,
        Video,
        VideoReader,
        align,
        classify,
        compare,
        convert,
        cut,
        embed_text,
        extract,
        find_duplicates,
        iter_features,
        list_models,
        load,
        load_features,
        open_index,
        open_video,
        plan,
        push,
        read_list,
        read_segment_table,
        search,
        stack_features,
        status,
        table,
    )

__all__ = [
    "Classification",
    "Clip",
    "Comparison",
    "Duplicates",
    "Evaluation",
    "Extractor",
    "Features",
    "MediaError",
    "Outcome",
    "OutputError",
    "OutputIndex",
    "Pair",
    "Plan",
    "Prediction",
    "Run",
    "RunSummary",
    "SavedOutput",
    "SavedVideo",
    "Score",
    "SegmentRow",
    "SegmentTable",
    "ServerError",
    "SettingsError",
    "StackedFeatures",
    "Status",
    "Video",
    "VideoFeaturesError",
    "VideoReader",
    "WeightsError",
    "align",
    "classify",
    "compare",
    "convert",
    "cut",
    "embed_text",
    "extract",
    "find_duplicates",
    "iter_features",
    "list_models",
    "load",
    "load_features",
    "open_index",
    "open_video",
    "plan",
    "push",
    "read_list",
    "read_segment_table",
    "search",
    "stack_features",
    "status",
    "table",
]

__version__ = "0.18.0"

keep_imports_eager()

# These names are imported without `api`, which is slow to import. A training job may only need to read features.
_READER_MODULES = {
    "iter_features": ".outputs.readers.load_features",
    "load_features": ".outputs.readers.load_features",
    "open_index": ".outputs.readers.index",
    "open_video": ".inputs.open_video",
    "stack_features": ".outputs.readers.stack_features",
}


def _import_public_name(name: str) -> Any:
    """Import a public name on its first use."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from ._utils.hints import naming_unsupported_libraries

    with naming_unsupported_libraries():
        return getattr(import_module(_READER_MODULES.get(name, ".api"), __name__), name)


if not TYPE_CHECKING:  # if a type checker saw `__getattr__`, it would accept any misspelled name
    __getattr__ = _import_public_name


def __dir__() -> list[str]:
    return [*__all__, "__version__"]
