"""What the setting `fast` chooses for a model on a device, and how that is reported and recorded.

`FastPolicy` decides what a model allows, from its `ModelFacts` and `tolerates_bf16`. Every built-in model may use TF32
and PyTorch's resize filter. The resulting `FastChoices` then pick the number format and CUDA graphs for each device.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from ...messages import Message, Setting, join_messages
from ...model_info.model_facts import ModelFacts
from ...runtimes.base import Placement
from ...runtimes.devices import Device
from ...runtimes.model_runner import list_native_formats
from ...settings.feature_settings import FeatureSettings, is_fast
from ...settings.parsing import get_setting_names
from ..input_choices import get_frame_transform
from ..layers.selection import OutputSelection
from ..preprocessing.image_transform import ImageTransform
from ..preprocessing.resizing import PYTORCH_KERNEL_FILTERS
from ..stream import Stream, flatten_streams

# {number format: the settings that select it}, the preferred format first. fp16 is more accurate than bf16.
FORMAT_SETTINGS: dict[str, dict[str, Any]] = {
    "fp16": {"precision": "fp16"},
    "bf16": {"precision": "bf16"},
    "tf32": {"tf32": True},
}


@dataclass(frozen=True)
class FastPolicy:
    """Decides what `fast` may change for one model. It leaves alone every setting that the user has chosen.

    Attributes:
        settings: The settings as requested, before the model has filled in its defaults.
        given: The names of the settings that the user has set.
    """

    settings: FeatureSettings
    facts: ModelFacts
    given: Collection[str]

    def get_model_settings(self) -> FeatureSettings:
        """Return the settings from which the model is created."""
        if not is_fast(self.settings):
            return self.settings
        return replace(self.settings, **self._select_replaceable(self.facts.fast_settings))

    def choose(
        self,
        model_settings: FeatureSettings,
        streams: Sequence[Stream],
        *,
        tolerates_bf16: bool,
        default_pool: str | None,
    ) -> FastChoices:
        """Return what `fast` changes, or would change, in the model that has these settings and streams."""
        values = self._select_replaceable(self.facts.fast_settings)
        pytorch_filter = self._find_pytorch_filter(streams)
        if pytorch_filter is not None:
            values["interpolation"] = pytorch_filter

        tolerated = {"bf16"} if tolerates_bf16 else set()
        models = {stream.model for stream in flatten_streams(streams)}
        if self.facts.is_built_in and models:
            tolerated.add("tf32")  # has the range of fp32, so it suits any checkpoint
            if _is_measured_output(model_settings, default_pool):
                if models.issubset(self.facts.fp16_models):
                    tolerated.add("fp16")
                if models.issubset(self.facts.bf16_models):
                    tolerated.add("bf16")
        return FastChoices(values, self._select_formats(tolerated))

    def _is_replaceable(self, name: str) -> bool:
        """Return whether a setting has its default, and was not given by the user."""
        default = self.settings.__dataclass_fields__[name].default
        return name not in self.given and bool(getattr(self.settings, name) == default)

    def _select_replaceable(self, values: Mapping[str, Any]) -> dict[str, Any]:
        return {name: value for name, value in values.items() if self._is_replaceable(name)}

    def _select_formats(self, tolerated: Collection[str]) -> tuple[str, ...]:
        """Return the tolerated number formats that the user's settings leave to `fast`, the preferred format first."""
        if not tolerated or not self._is_replaceable("precision"):  # an explicit fp32 also rules out TF32
            return ()
        return tuple(
            name for name, values in FORMAT_SETTINGS.items() if name in tolerated and self._select_replaceable(values)
        )

    def _find_pytorch_filter(self, streams: Sequence[Stream]) -> str | None:
        """Return the `interpolation` that replaces a built-in model's Pillow filter with PyTorch's, if any."""
        if not self.facts.is_built_in or self.facts.decoded_side is not None:
            return None
        if "interpolation" not in get_setting_names(type(self.settings)):
            return None
        if "interpolation" in self.given or self.settings.shared.interpolation is not None:
            return None
        filters = set()
        for stream in flatten_streams(streams):
            if stream.over is not None:
                continue
            transform = get_frame_transform(stream)
            if not isinstance(transform, ImageTransform) or not transform.reads_lazily or not transform.resize:
                return None
            if transform.backend != "pil" or transform.interpolation not in PYTORCH_KERNEL_FILTERS:
                return None
            filters.add(transform.interpolation)
        return f"torchvision-{filters.pop()}" if len(filters) == 1 else None


def _is_measured_output(settings: FeatureSettings, default_pool: str | None) -> bool:
    """Return whether the settings select the default output of the published weights."""
    is_published = not settings.weights and not settings.shared.model_kwargs
    return is_published and OutputSelection.from_settings(settings) == OutputSelection(pool=default_pool)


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

    def apply_to(self, placement: Placement, settings: FeatureSettings, *, is_built_in: bool) -> Placement:
        """Return the placement with the number format of its device, and with CUDA graphs where they are safe."""
        chosen = self.select_for(placement.device)
        # FFmpeg allocates and frees GPU frames at any time, which is not allowed while a graph is captured.
        allows_graphs = is_built_in and settings.runtime == "auto" and settings.shared.decoder != "nvdec"
        return replace(
            placement,
            precision=chosen.get("precision", placement.precision),
            tf32=chosen.get("tf32", placement.tf32),
            cuda_graphs=placement.device.type == "cuda" and allows_graphs,
        )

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
