"""What the setting `fast` chooses for a model on a device, and how that is reported and recorded.

A model family declares the speed-ups that barely change its results in `fast_settings` and `tolerates_bf16`. For
examples, see `models/shots` and `models/hf_image.py`. Built-in models may also use TF32 and PyTorch's resize filter,
and the model catalog says which may use fp16. `ModelFamily.build` applies `fast_settings` and the filter, and
`ExtractorCore.placement` the number format.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from ...messages import Message, Setting, join_messages
from ...runtimes.base import Placement
from ...runtimes.devices import Device
from ...runtimes.model_runner import list_native_formats
from ...settings.feature_settings import FeatureSettings

# {number format: the settings that select it}, the preferred format first. fp16 is more accurate than bf16.
FORMAT_SETTINGS: dict[str, dict[str, Any]] = {
    "fp16": {"precision": "fp16"},
    "bf16": {"precision": "bf16"},
    "tf32": {"tf32": True},
}


def _is_replaceable(settings: FeatureSettings, name: str, given: Collection[str]) -> bool:
    """Return whether a setting has its default, and was not given by the user."""
    return name not in given and bool(getattr(settings, name) == settings.__dataclass_fields__[name].default)


def select_replaceable(settings: FeatureSettings, values: Mapping[str, Any], given: Collection[str]) -> dict[str, Any]:
    """Return the entries of `values` whose setting `fast` may change."""
    return {name: value for name, value in values.items() if _is_replaceable(settings, name, given)}


def select_formats(settings: FeatureSettings, tolerated: Collection[str], given: Collection[str]) -> tuple[str, ...]:
    """Return the tolerated number formats that the user's settings leave to `fast`, the preferred format first."""
    if not tolerated or not _is_replaceable(settings, "precision", given):  # an explicit fp32 also rules out TF32
        return ()
    return tuple(
        name
        for name, values in FORMAT_SETTINGS.items()
        if name in tolerated and select_replaceable(settings, values, given)
    )


@dataclass(frozen=True)
class FastChoices:
    """What `fast` changes for one extractor, or would change if it were on.

    Attributes:
        values: The new value of each setting that does not depend on the device.
        formats: The number formats that the model may use. A device uses the first format that it has hardware for.
    """

    values: Mapping[str, Any] = field(default_factory=dict)
    formats: tuple[str, ...] = ()

    @property
    def setting_names(self) -> list[str]:
        """The settings that must be left unset for `fast` to make these choices again."""
        names = list(self.values)
        if self.formats:  # a given precision also rules out TF32
            names.append("precision")
        if "tf32" in self.formats:
            names.append("tf32")
        return names

    def without_half_precision(self) -> FastChoices:
        return replace(self, formats=tuple(name for name in self.formats if name == "tf32"))

    def choose_format(self, device: Device) -> str | None:
        """Return the number format for a device, or None if the precision stays as it is."""
        # Asking a CPU imports OpenVINO, and bf16 is the only format that a CPU may have.
        if device.type == "cpu" and "bf16" not in self.formats:
            return None
        native = list_native_formats(device)
        return next((name for name in self.formats if name in native), None)

    def select_for(self, device: Device) -> dict[str, Any]:
        """Return the values that apply on a device."""
        name = self.choose_format(device)
        return dict(self.values) if name is None else {**self.values, **FORMAT_SETTINGS[name]}

    def describe(self, placement: Placement) -> str:
        choices: list[object] = [Setting(name, value) for name, value in self.select_for(placement.device).items()]
        if placement.cuda_graphs:
            choices.append("CUDA graphs where they help")
        text = Message("{fast} uses {}", join_messages(", ", choices)) if choices else Message("{fast} changes nothing")
        if not self.formats:
            return Message("{}; the precision was given, or the model is not known to be accurate in a lower one", text)
        if self.choose_format(placement.device) is None:
            return Message("{}; the device is not known to be faster in {}", text, " or ".join(self.formats))
        return text

    def find_replaced_defaults(self, settings: FeatureSettings, recorded: Mapping[str, Any]) -> dict[str, Any]:
        """For each setting in `recorded` that `fast` has changed, return the value that is recorded without `fast`."""
        defaults = {}
        for values in (self.values, *(FORMAT_SETTINGS[name] for name in self.formats)):
            for name, value in values.items():
                if recorded.get(name) == value:
                    defaults[name] = settings.__dataclass_fields__[name].default
        return defaults
