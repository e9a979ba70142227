"""Adapters that let plug-ins written for earlier releases work with the current `ModelFamily` interface."""

from __future__ import annotations

from types import ModuleType
from typing import Any


class ModuleFamily:
    """A plug-in whose module defines `Settings`, `list_models`, `published_weights`, `build` and maybe `CARD`."""

    def __init__(self, module: ModuleType) -> None:
        self._module = module

    def __getattr__(self, name: str) -> Any:
        return getattr(vars(self).get("_module"), "CARD" if name == "card" else name)


def add_predict_keyword(family: Any) -> None:
    """Wrap a legacy plug-in's constructor so that it accepts the keyword `predict` and stores it as `predicts`."""
    initialize = family.__init__

    def initialize_and_set(self: Any, *arguments: Any, predict: bool = False, **keywords: Any) -> None:
        initialize(self, *arguments, **keywords)
        self.predicts = predict

    family.__init__ = initialize_and_set
