"""What the setting `fast` chooses for a model on a device, and how that is reported and recorded.

A model family declares the speed-ups that barely change its results in `fast_settings` and `tolerates_bf16`. For
examples, see `models/shots` and `models/hf_image.py`. `ModelFamily.build` applies `fast_settings`, and
`Extractor.placement` applies the precision.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from ...messages import Message, Setting, join_messages
from ...runtimes.devices import Device
from ...runtimes.model_runner import has_native_bf16
from ...settings.feature_settings import FastFlag, FeatureSettings


def select_replaceable(settings: FeatureSettings, values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the entries of `values` whose setting has its default, and was not given by the user."""
    given = settings.fast.given if isinstance(settings.fast, FastFlag) else ()
    fields = settings.__dataclass_fields__
    return {
        name: value
        for name, value in values.items()
        if name not in given and getattr(settings, name) == fields[name].default
    }


@dataclass(frozen=True)
class FastChoices:
    """What `fast` changes for one extractor, or would change if it were on.

    Attributes:
        values: The new value of each setting. `precision` applies only on a device that has bf16.
        tolerates_bf16: Whether the model keeps its accuracy in bf16. This is independent of the chosen precision.
    """

    values: Mapping[str, Any] = field(default_factory=dict)
    tolerates_bf16: bool = False

    def select_for(self, device: Device) -> dict[str, Any]:
        """Return the values that apply on a device."""
        values = dict(self.values)
        if "precision" in values and not has_native_bf16(device):
            del values["precision"]
        return values

    def describe(self, device: Device) -> str:
        values = self.select_for(device)
        choices = join_messages(", ", (Setting(name, value) for name, value in values.items()))
        text = Message("{fast} uses {}", choices) if choices else Message("{fast} changes nothing")
        if not self.tolerates_bf16:
            return Message("{}; the model is not known to keep its accuracy in bf16", text)
        if "precision" not in self.values:
            return Message("{}; the given precision is kept", text)
        if "precision" not in values:
            return Message("{}; the device has no bf16", text)
        return text

    def find_replaced_defaults(self, settings: FeatureSettings, recorded: Mapping[str, Any]) -> dict[str, Any]:
        """For each setting in `recorded` that `fast` has changed, return the value that is recorded without `fast`."""
        defaults = {}
        for name, value in self.values.items():
            if recorded.get(name) == value:
                setting = settings.__dataclass_fields__[name]
                defaults[name] = setting.default if setting.metadata["is_recorded_by_default"] else None
        return defaults
