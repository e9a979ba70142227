"""What `caption` and `ask` share: a family whose model is a chat model that takes images.

frames → clip_chain ─┬→ local_stream  → chat_prompts → modeling_vlm
                     └→ served_stream → request_pool → chat_client → server_connection
"""

import copy
import logging
import sys
from abc import abstractmethod
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any
from weakref import WeakValueDictionary

import numpy as np
from PIL import Image

from ...errors import ServerError, SettingsError, WeightsError, escape_unprintable, short_repr
from ...extraction import RGB, ExtractorCore, Paper, Training, Window
from ...extraction.inference.model_host import ModelHost
from ...extraction.truncation_notice import count_truncated, describe_truncation
from ...messages import Hint, Message, Setting
from ...outputs.file_names import NameLimits
from ...outputs.provenance import Provenance
from ...results import Features
from ...runtimes.base import Placement
from ...runtimes.devices import Device, is_allocation_failure
from ...settings.feature_settings import Precision
from ...settings.vision_language_settings import (
    COLUMN_ORDER,
    DEFAULT_MODEL,
    SERVED,
    VisionLanguageSettings,
    count_requests,
)
from ...weights import Weights
from .._transformers.checkpoint import TOKENIZER_FILES, TransformersCheckpoint, TransformersModel
from ..base import ModelFamily
from .base import ChatStream, Clip, StepResult
from .chat_client import ChatClient
from .local_stream import LocalStream, suggest_half_precision
from .served_stream import ServedStream

if TYPE_CHECKING:
    from torch import nn

log = logging.getLogger(__name__)

SMOLVLM = Paper(
    key="marafioti2025smolvlm",
    title="SmolVLM: Redefining small and efficient multimodal models",
    authors="Marafioti, Andrés and Zohar, Orr and Farré, Miquel and Noyan, Merve and others",
    year=2025,
    url="https://arxiv.org/abs/2504.05299",
)
TRAINING = Training(
    range="as in the checkpoint's processor, or the server's",
    rate="any: frames are spread over each time step",
    source="the checkpoint's `preprocessor_config.json`",
)
# Examples. Any other chat model with images works too.
CHECKPOINTS = {
    DEFAULT_MODEL: Weights(
        revision="4cde9d208e19519c36917aa170fffc7e381aa0ad",
        sha256="b9bfd456c9472c0acd5719d6e514c4b859891af205ee1a736552fd3497b8b0c3",
        size_bytes=2_029_990_624,
        license="apache-2.0",
        paper=SMOLVLM.url,
    ),
    "HuggingFaceTB/SmolVLM2-256M-Video-Instruct": Weights(
        revision="9cda5c165b28c68a52e9bb542d2b89f0f6963709",
        sha256="dcc8f4c00d30d70bb3028a1bfc373e1b1972e25919f8788183cae4ae72431ce2",
        size_bytes=1_025_998_224,
        license="apache-2.0",
        paper=SMOLVLM.url,
    ),
}
# Like the tokenizer, these files change the answers.
CHAT_FILES = ("chat_template.jinja", "chat_template.json", "generation_config.json")

STEPS_PER_REQUEST = 4  # segments end in order, so a slow reply holds up the finished segments behind it
LOCAL_SETTINGS = ("precision", "tf32", "runtime", "weights_key")

# The loaded models of this process, so that `caption` and `ask` share one copy.
_loaded_hosts: WeakValueDictionary[tuple[object, ...], ModelHost] = WeakValueDictionary()


@dataclass(kw_only=True, eq=False)
class VisionLanguageExtractor(ExtractorCore):
    """An extractor whose only stream is a `ChatStream`. `measures` names the columns of its array."""

    measures: tuple[str, ...] = field(default=(), repr=False)

    def extract(self, *arguments: Any, **keywords: Any) -> Features:
        features = super().extract(*arguments, **keywords)
        num_truncated = count_truncated(features)
        if not num_truncated:
            return features
        warning = describe_truncation(num_truncated)
        log.warning(Message("{}: {}", escape_unprintable(features.name), warning))
        return features.with_warnings([*features.warnings, str(warning)])

    def provenance(self, *arguments: Any, **keywords: Any) -> Provenance:
        provenance = super().provenance(*arguments, **keywords)
        settings = dict(provenance.settings)
        if len(self.measures) > 1:
            settings[COLUMN_ORDER] = ",".join(self.measures)
        return replace(provenance, settings=settings, measures=self.measures, served_model=self.streams[0].served_model)

    def placement(self, device: Device) -> Placement:
        """Use plain PyTorch: `generate` can be neither converted nor captured."""
        settings = replace(self.settings, runtime="torch")
        return ExtractorCore.placement(self.changed(settings=settings), device)

    def _find_device_fault(self, device: Device) -> str | None:
        precision = self.placement(device).precision
        if precision != "fp32":  # the comparison's tolerance is for fp32
            log.info("%s on %s is not compared with the CPU in %s", self.name, device, precision)
            return None
        return super()._find_device_fault(device)

    def _load_models(self, device: Device) -> ExtractorCore:
        (stream,) = self.streams
        if not isinstance(stream, LocalStream):
            return super()._load_models(device)
        placement = self.placement(device)
        # With `fast`, the device decides in which precision the weights are loaded.
        build_model: Callable[..., nn.Module] = stream.build_model
        stream = replace(stream, build_model=partial(build_model, precision=placement.precision))
        self.streams = [stream]
        host = self.get_host(stream)
        key = (host.local_weights.sha256, stream.configuration, host.load_options, placement)
        loaded = _loaded_hosts.get(key)
        if loaded is not None:
            self.hosts[stream.key] = loaded.lend(stream, placement)
        try:
            super()._load_models(device)
        except Exception as error:
            if is_allocation_failure(error):
                suggest_half_precision(error, placement.precision)
            raise
        host = _loaded_hosts[key] = self.get_host(stream)
        self.streams = [replace(stream, runner=host.runner)]
        return self


class VisionLanguageModel(TransformersModel):
    """A family that prompts a chat model about the frames of each time step.

    Attributes:
        has_texts: Whether `compute` returns a text.
    """

    weights = CHECKPOINTS
    settings: VisionLanguageSettings
    has_texts = False

    def __init__(self, settings: VisionLanguageSettings, *, predict: bool = False) -> None:
        self.client: ChatClient | None = None
        if settings.server is None:
            _check_is_no_gguf(str(settings.weights))
            super().__init__(settings, predict=predict)
            return
        if settings.weights is not None:
            raise SettingsError(Message("{server} has its own weights"), hints=[Hint("remove {weights}")])
        self.client = ChatClient(settings.server, settings.model_name)
        name = self.client.model.name
        _check_folder_name(name, self.client.address)
        # The server chooses its own precision, so the outputs record none of ours.
        served = replace(settings, model_name=name, precision="fp32", tf32=False, weights_key=None)
        ModelFamily.__init__(self, served, predict=predict)

    @abstractmethod
    def list_prompts(self, settings: Any) -> Sequence[str]:
        """Return the texts that the model gets."""

    @abstractmethod
    def list_measures(self) -> tuple[str, ...]:
        """Return the name of each value that `compute` returns."""

    @abstractmethod
    def compute(self, stream: ChatStream, clip: Clip) -> StepResult:
        """Prompt the model about one time step."""

    @classmethod
    def published_weights(cls, model_name: str) -> Weights:
        _check_is_no_gguf(model_name)
        weights = super().published_weights(model_name)
        if not weights.repository:
            return weights
        if weights.revision != CHECKPOINTS.get(weights.repository, weights).revision:  # the user's own @REVISION
            weights = replace(weights, sha256="")
        return replace(weights, companions=(*weights.companions, *CHAT_FILES))

    @classmethod
    def check_settings(cls, settings: VisionLanguageSettings, given: Container[str]) -> None:
        if settings.server is not None:
            for name in LOCAL_SETTINGS:
                if getattr(settings, name) != getattr(VisionLanguageSettings, name):
                    log.warning(Message("{} does not apply to {}, which runs on {server}", Setting(name), cls.name))
            return
        if settings.runtime not in ("auto", "torch"):
            log.warning(Message("{} runs in plain PyTorch, despite {runtime}", cls.name, runtime=settings.runtime))
        if settings.batch_size not in (None, 1):
            log.warning(Message("{} runs one clip at a time, despite {batch_size}", cls.name))

    def configure(self, settings: VisionLanguageSettings) -> VisionLanguageSettings:
        self.checkpoint.inspect(_check_architecture)  # before any further download
        self.checkpoint.fetch_tokenizer()
        self.checkpoint = self.checkpoint.with_hashed_files([*TOKENIZER_FILES, *CHAT_FILES])
        self.tolerates_bf16 = settings.model_name == DEFAULT_MODEL and settings.weights is None
        self.chat_facts = self.checkpoint.inspect(_inspect_chat)
        for prompt in self.list_prompts(settings):
            token = next((token for token in self.chat_facts["control_tokens"] if token in prompt), None)
            if token is not None:
                cause = f"{self.name}: {self.checkpoint.name} would read {token} in the prompt as a control token"
                raise SettingsError(cause, hints=["remove it; the frames are added before the text"])
        return settings

    def create_extractor(self) -> ExtractorCore:
        measures = self.list_measures()
        fields: dict[str, Any] = {
            "key": self.name,
            "model": self.model_name,
            "build_model": self._build_in_precision,
            "embedding_shape": (len(measures),),
            "preprocess": partial(shrink, max_side=self.settings.max_side),
            "window": Window(self.settings.stack_size, self.settings.stack_size),
            "has_texts": self.has_texts,
            "compute": self.compute,
            "salvages": self.settings.salvage,
        }
        stream: ChatStream
        if self.client is None:
            stream = LocalStream(**fields, weights=self.checkpoint.weights, configuration=self.checkpoint.digest)
        else:
            size = count_requests(self.settings)
            stream = ServedStream(
                **fields,
                weights=Weights(),
                configuration=SERVED,
                client=self.client,
                max_requests=size,
                max_pending_steps=STEPS_PER_REQUEST * size,
            )
        return VisionLanguageExtractor(feature=self.name, settings=self.settings, streams=[stream], measures=measures)

    def build_model(self, checkpoint: Path) -> nn.Module:
        from .modeling_vlm import ChatModel

        return ChatModel(checkpoint, self.checkpoint.folder, self.settings.precision)

    def _build_in_precision(self, checkpoint: Path, precision: Precision | None = None) -> nn.Module:
        """Call `build_model`, which a subclass may override, with the precision that the device has chosen."""
        family = copy.copy(self)
        family.settings = replace(self.settings, precision=precision or self.settings.precision)
        return family.build_model(checkpoint)


def limit_silence(extractor: ExtractorCore, seconds: float) -> None:
    """Set how long an extractor with a server waits while none of its requests is answered."""
    for stream in extractor.streams:
        if isinstance(stream, ServedStream):
            stream.client.connection.max_silence_seconds = seconds


def _check_is_no_gguf(name: str) -> None:
    if name.lower().endswith(".gguf"):
        hint = Hint("serve it with llama-server or Ollama, and give {server}", server="http://localhost:8000/v1")
        raise SettingsError(f"{name} is a GGUF file, which only an inference server can run", hints=[hint])


def _check_folder_name(model_name: str, address: str) -> None:
    """Raise ServerError if a served model's name, which becomes a folder's, is too long or could lead elsewhere."""
    has_windows_separator = sys.platform == "win32" and "\\" in model_name
    folder_name = f"_{model_name}" if model_name.startswith(".") else model_name  # as in `get_model_folder`
    is_too_long = len(folder_name.encode(errors="replace")) > NameLimits.name
    if not model_name.strip(". ") or not model_name.isprintable() or has_windows_separator or is_too_long:
        cause = f"{address}: the outputs cannot be saved under its model's name, {short_repr(model_name)}"
        raise ServerError(cause, hints=["restart the server with a short, plain name, or alias, for the model"])


def shrink(rgb: RGB, max_side: int) -> RGB:
    """Return a frame whose longer side is at most `max_side`, with the same aspect ratio."""
    height, width, _ = rgb.shape
    scale = max_side / max(height, width)
    if scale >= 1:
        return rgb
    size = max(1, round(width * scale)), max(1, round(height * scale))
    return np.asarray(Image.fromarray(rgb).resize(size, Image.Resampling.BICUBIC))


def _check_architecture(checkpoint: TransformersCheckpoint) -> bool:
    from transformers import MODEL_FOR_IMAGE_TEXT_TO_TEXT_MAPPING

    config = checkpoint.load_config()
    hint = Hint("give a chat model that takes images, such as {model_name}", model_name=DEFAULT_MODEL)
    if type(config) not in MODEL_FOR_IMAGE_TEXT_TO_TEXT_MAPPING:
        cause = f"{checkpoint.name} has the model type {config.model_type}, which does not write text about images"
        raise SettingsError(cause, hints=[hint])
    if config.is_encoder_decoder:
        raise SettingsError(f"{checkpoint.name} is an encoder-decoder model, which is not supported", hints=[hint])
    return True


def _inspect_chat(checkpoint: TransformersCheckpoint) -> dict[str, Any]:
    from .chat_prompts import ChatPrompter

    prompter = ChatPrompter(checkpoint.folder)
    if not prompter.accepts("image"):
        raise WeightsError(
            f"{checkpoint.name} has no chat template that takes images",
            hints=[f"choose an instruction-tuned model, or add its {CHAT_FILES[0]} to the folder"],
        )
    return {
        "control_tokens": prompter.list_control_tokens(),
        "spells_answers": all(prompter.find_word_tokens(word) for word in ("yes", "no")),
    }
