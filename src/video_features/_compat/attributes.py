"""Adds legacy attribute and method names to current classes and functions.

`--help` imports this module, so it must stay light. Each adapter receives its module instead of importing it.
"""

from __future__ import annotations

import inspect
from collections.abc import Mapping
from typing import Any

from .._utils.legacy_names import extend_signature

# Earlier releases had these named parameters. They still work through `**settings`, and are added to the signatures for
# programs that use `inspect.signature`.
FORMERLY_NAMED_SETTINGS = {
    "embed_text": ["model_name"],
    "extract": ["model_name", "extraction_fps", "output_path", "on_extraction"],
    "load": ["model_name", "extraction_fps"],
    "plan": ["model_name", "extraction_fps"],
}


def add_method_aliases(cls: Any, renamed: Mapping[str, str]) -> None:
    """Make methods available under their legacy names too. `renamed` is {legacy name: current name}.

    A subclass may override a method under either name, and the override then applies to both names.
    """

    def link(owner: type) -> None:
        for old, new in renamed.items():
            if new in vars(owner):
                setattr(owner, old, vars(owner)[new])
            elif old in vars(owner):
                setattr(owner, new, vars(owner)[old])

    def link_subclass(owner: Any, /, **keywords: Any) -> None:
        super(cls, owner).__init_subclass__(**keywords)
        link(owner)

    link(cls)
    cls.__init_subclass__ = classmethod(link_subclass)


def adapt_api(api: Any) -> None:
    for name, settings in FORMERLY_NAMED_SETTINGS.items():
        function = getattr(api, name)
        function.__signature__ = extend_signature(inspect.signature(function), {}, dict.fromkeys(settings, api.DEFAULT))


def adapt_weights(weights: Any) -> None:
    weights.Weights.licence = property(lambda self: self.license or "unknown")


def adapt_source(source: Any) -> None:
    add_method_aliases(source.MediaSource, {"shown": "read_frame_times"})


def adapt_stills(stills: Any) -> None:
    add_method_aliases(stills.Stills, {"shown": "read_frame_times"})


def adapt_media_file(media_file: Any) -> None:
    add_method_aliases(media_file.MediaFile, {"shown": "read_frame_times"})


def adapt_windows(windows: Any) -> None:
    add_method_aliases(windows.AudioWindow, {"least": "min_samples"})


def adapt_video_processor(video_processor: Any) -> None:
    def with_weights(self: Any, built: list[Any]) -> list[Any]:
        video_processor.obtain_weights(built, self.run, self.weights)
        return built

    video_processor.WorkerConfig.with_weights = with_weights
    add_method_aliases(video_processor.WorkerConfig, {"work": "create_processor"})


def adapt_status(status: Any) -> None:
    """Let `Status` open older pickles, and remove the legacy keywords from its reported signature.

    `extend_signature` normally gives the legacy name the parameter's position, and makes the current name keyword-only.
    But `conflicting`, the current name, was released as a positional parameter and must stay positional.
    """
    status.Status.__signature__ = status.Status.__signature__.current
    restore = status.Status.__setstate__

    def restore_with_defaults(self: Any, state: dict[str, Any]) -> None:
        restore(self, vars(status.Status("", "", {}, None)) | state)

    status.Status.__setstate__ = restore_with_defaults
