"""Adapters for plug-ins in the style of earlier releases. `models` calls them where it meets such a plug-in."""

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
    """Add `predict` to a constructor that lacks it. Released families had `predicts` set after their `__init__`."""
    initialize = family.__init__

    def initialize_and_set(self: Any, *arguments: Any, predict: bool = False, **keywords: Any) -> None:
        initialize(self, *arguments, **keywords)
        self.predicts = predict

    family.__init__ = initialize_and_set
