"""Restores the module-level functions, such as `build`, that built-in families had before they became classes."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import ModuleType
from typing import Any

from ..extraction import ImageTransform, Stream, identity
from ..models import registry
from ..models._flow import FRAME_PAIRS


def adapt_family(module: ModuleType) -> None:
    family = registry.find_family(module, module.__name__.rpartition(".")[2])
    for name in ("build", "list_models", "published_weights"):
        vars(module).setdefault(name, getattr(family, name))


def adapt_raft(raft: Any) -> None:
    """Add the legacy function `build_raft_stream` and its constant to the RAFT module, for old plug-ins."""

    def build_raft_stream(
        name: str,
        custom_weights: Path | None,
        resize: tuple[int, ...],
        longest: float | None = None,
        *,
        updates: int = raft.Settings.num_flow_updates,
        keep_padding: bool = False,
        weights_setting: str = "weights",
        **fields: Any,
    ) -> Stream:
        """Build a RAFT stream from legacy arguments. `name` is the checkpoint; `fields` override `Stream` fields."""
        model = raft.Raft(raft.Settings(finetuned_on=name, weights=custom_weights, num_flow_updates=updates), resize)
        model.weights_setting = weights_setting
        postprocess: Callable[..., Any] = identity if keep_padding else raft.crop_padding
        return _build_stream(model, longest, postprocess=postprocess, **fields)

    adapt_family(raft)
    raft.build_raft_stream = build_raft_stream
    raft.DEFAULT_UPDATES = raft.Settings.num_flow_updates


def adapt_pwc(pwc: Any) -> None:
    """Add the legacy function `build_pwc_stream` and its constant to the PWC-Net module, for old plug-ins."""

    def build_pwc_stream(
        custom_weights: Path | None,
        resize: tuple[int, ...],
        longest: float | None = None,
        *,
        align_corners: bool = True,
        **fields: Any,
    ) -> Stream:
        model = pwc.PwcNet(pwc.Settings(weights=custom_weights), resize, align_corners=align_corners)
        model.weights_setting = "weights"
        return _build_stream(model, longest, **fields)

    adapt_family(pwc)
    pwc.build_pwc_stream = build_pwc_stream
    # PWC-Net has exactly one checkpoint.
    (pwc.MODEL_NAME,) = pwc.PwcNet.weights


def _build_stream(model: Any, longest: float | None, **fields: Any) -> Stream:
    model.transform = replace(model.transform, longest=longest)
    return Stream(**{**model.get_stream_fields(), **fields})


def build_flow_stream(transform: ImageTransform, **fields: Any) -> Stream:
    return Stream(
        preprocess=transform,
        embedding_shape=lambda height, width: (2, *transform.size(height, width)),
        encodes=True,
        window=FRAME_PAIRS,
        collate=list,
        **fields,
    )
