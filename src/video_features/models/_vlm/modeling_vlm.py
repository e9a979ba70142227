"""A chat model with images from transformers, https://github.com/huggingface/transformers."""

import logging
import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn
from transformers import DynamicCache

from ..._utils.introspection import get_signature
from ..._utils.log_once import log_once
from ..._utils.signals import raise_if_stopped
from ...errors import MediaError, SettingsError
from ...messages import Hint, Message
from ...runtimes.conversion_status import report_pass_advanced
from ...runtimes.devices import is_allocation_failure
from ...runtimes.pytorch import DTYPES
from ...settings.feature_settings import Precision
from .._transformers.modeling_transformers import load, load_component
from .base import Clip
from .chat_prompts import ChatPrompter
from .encoder_cache import EncoderCache

log = logging.getLogger(__name__)

GENERATION_CONFIG = "generation_config.json"
# Such layers cache one key and value per token, so a question can be removed from the cache. Recurrent layers do not.
REWINDABLE_LAYERS = {"full_attention", "sliding_attention"}
# How far a logit from the shared cache may lie from that of a full pass. A probability moves half as far at most.
FP32_LOGIT_TOLERANCE = 1e-3
ROUNDING_STEPS = 16  # with fewer mantissa bits, the tolerance is this many units in the last place of the top logit


class ChatModel(nn.Module):
    """Answers prompts about a clip.

    A public method takes `[request]`, as `Session.call` passes it. It returns the logits of the reply's first token, by
    which devices are compared, and its result.
    """

    def __init__(self, checkpoint: Path, folder: Path, precision: Precision) -> None:
        super().__init__()
        self.prompter = ChatPrompter(folder)
        self.model = load(checkpoint, folder, dtype=DTYPES[precision], needs_head=True)
        if (folder / GENERATION_CONFIG).is_file():
            self.model.generation_config = load_component("GenerationConfig", folder)
        self._text_config = self.model.config.get_text_config()
        self._parameter_names = set(get_signature(self.model.forward).parameters)
        self._yes_tokens = self.prompter.find_word_tokens("yes")
        self._no_tokens = self.prompter.find_word_tokens("no")
        self.encoder_cache = EncoderCache()
        for module in self.model.modules():
            if isinstance(module, nn.ModuleList):
                for layer in module:
                    layer.register_forward_pre_hook(_before_layer)

    def generate_text(self, batch: Sequence[Mapping[str, Any]]) -> tuple[Tensor, tuple[str, bool]]:
        """Return the greedy reply to `prompt`, and whether it has reached `max_tokens`."""
        (request,) = batch
        max_tokens = request["max_tokens"]
        inputs = self._build_inputs(request["clip"], request["prompt"], max_tokens)
        end_tokens = self._list_end_tokens()
        first_logits: list[Tensor] = []

        def check_logits(token_ids: Tensor, logits: Tensor) -> Tensor:
            self._check_finite(logits)
            if not first_logits:
                first_logits.append(logits.nan_to_num(neginf=0.0))
            return logits

        with self._without_autocast(), self.encoder_cache.attach(self.model.base_model):
            sequences = self.model.generate(
                **inputs,
                max_new_tokens=max_tokens,
                do_sample=False,
                num_beams=1,
                num_return_sequences=1,
                return_dict_in_generate=False,
                eos_token_id=end_tokens,
                pad_token_id=end_tokens[0],
                logits_processor=[check_logits],
                use_cache=True,
                tokenizer=self.prompter.tokenizer,  # for the checkpoint's `stop_strings`
            )
        tokens = sequences[0, inputs["input_ids"].shape[1] :].tolist()
        has_end_token = tokens[-1] in end_tokens
        text = self.prompter.tokenizer.decode(tokens[:-1] if has_end_token else tokens, skip_special_tokens=True)
        is_truncated = not has_end_token and len(tokens) == max_tokens  # a stop string ends a reply sooner
        return first_logits[0], (text, is_truncated)

    def score_answers(self, batch: Sequence[Mapping[str, Any]]) -> tuple[Tensor, list[list[float]]]:
        """Return the probabilities of yes and of no after each of the `prompts`."""
        (request,) = batch
        with self._without_autocast(), self.encoder_cache.attach(self.model.base_model):
            logits = torch.stack(self._predict_first_tokens(request["clip"], request["prompts"])).float()
        self._check_finite(logits)
        log_probabilities = logits.log_softmax(-1)
        sums = [log_probabilities[:, tokens].logsumexp(-1) for tokens in (self._yes_tokens, self._no_tokens)]
        return logits, torch.stack(sums, dim=1).cpu().double().exp().tolist()

    def _predict_first_tokens(self, clip: Clip, prompts: Sequence[str]) -> list[Tensor]:
        """Return the next token's logits for each prompt. The prompts share a cache if the architecture allows it."""
        inputs = self._build_inputs(clip, prompts[0], max_tokens=1)
        if len(prompts) == 1:
            return [self._predict(inputs)]
        layer_types = set(getattr(self._text_config, "layer_types", None) or ())
        # Without a config, the cache keeps the tokens that have left a sliding window too.
        cache = DynamicCache() if layer_types <= REWINDABLE_LAYERS else None
        first = self._predict(inputs, cache)
        others = None if cache is None else self._predict_from_cache(cache, inputs["input_ids"], prompts, first)
        del inputs, cache
        if others is None:
            log_once(f"{type(self.model).__name__} cannot share its cache between questions, so each takes a full pass")
            others = [self._predict(self._build_inputs(clip, prompt, max_tokens=1)) for prompt in prompts[1:]]
        return [first, *others]

    def _predict_from_cache(
        self, cache: DynamicCache, token_ids: Tensor, prompts: Sequence[str], expected: Tensor
    ) -> list[Tensor] | None:
        """Replace the first prompt's ending in its cache with that of each other prompt, and return their logits.

        The first prompt is asked again in the same way. Returns None unless that gives the `expected` logits of its
        full pass, as it does not if the model loses track of the positions. Its ending is sent in two halves, which
        also changes the logits if attention is bidirectional. The frames' keys would then depend on the first prompt.
        """
        endings = self.prompter.split_endings(token_ids[0].tolist(), prompts)
        if endings is None:
            return None
        num_shared = token_ids.shape[1] - len(endings[0])
        self._check_context(num_shared + max(map(len, endings)), max_tokens=1)

        def predict(*parts: list[int]) -> Tensor:
            cache.crop(num_shared - cache.get_seq_length())
            logits = [self._predict({"input_ids": token_ids.new_tensor([part])}, cache) for part in parts]
            return logits[-1]

        middle = len(endings[0]) // 2
        try:
            repeated = predict(endings[0][:middle], endings[0][middle:])
        except Exception as error:
            if is_allocation_failure(error):
                raise
            log.debug("The model cannot continue from a cache: %s", error)
            return None
        self._check_finite(expected)
        if (repeated.float() - expected.float()).abs().max() > _get_tolerance(expected):
            return None
        return [predict(ending) for ending in endings[1:]]

    def _predict(self, inputs: Mapping[str, Any], cache: DynamicCache | None = None) -> Tensor:
        """Run one pass, and return the raw logits of the next token."""
        options: dict[str, Any] = {"use_cache": cache is not None}
        if cache is not None:
            options["cache" if "cache" in self._parameter_names else "past_key_values"] = cache  # its former name
        if "logits_to_keep" in self._parameter_names:
            options["logits_to_keep"] = 1
        logits: Tensor = self.model(**inputs, **options).logits[0, -1]
        return logits.clone()

    def _build_inputs(self, clip: Clip, prompt: str, max_tokens: int) -> Any:
        inputs = self.prompter.build_inputs(clip, prompt)
        self._check_context(inputs["input_ids"].shape[1], max_tokens)
        for name, value in inputs.items():
            is_pixels = name.startswith("pixel_values")  # other floats, such as times, keep their precision
            if isinstance(value, Tensor):
                inputs[name] = value.to(self.model.device, self.model.dtype if is_pixels else None)
        return inputs

    def _check_context(self, num_tokens: int, max_tokens: int) -> None:
        context = getattr(self._text_config, "max_position_embeddings", None) or math.inf
        if num_tokens + max_tokens <= context:
            return
        hints = [Hint("lower {stack_size} or {max_side}")]
        if num_tokens < context:
            hints.append(Hint("{max_tokens} also fits", max_tokens=context - num_tokens))
        raise SettingsError(
            f"the frames and the prompt take {num_tokens} tokens and the reply up to {max_tokens}, but the model's "
            f"context has {context}",
            hints=hints,
        )

    def _check_finite(self, logits: Tensor) -> None:
        if torch.isfinite(logits.max()):  # NaN propagates; a generation config may rule tokens out with -inf
            return
        hint = "check the weights" if self.model.dtype == torch.float32 else Hint("use {precision}", precision="fp32")
        raise MediaError(Message("NaN or infinity in the model's logits"), hints=[hint]) from FloatingPointError()

    def _list_end_tokens(self) -> list[int]:
        """Return the tokens that end a reply. Some checkpoints declare the end of a turn in only one of two places."""
        declared = self.model.generation_config.eos_token_id
        tokens = [*(declared if isinstance(declared, list) else [declared]), self.prompter.tokenizer.eos_token_id]
        return [token for token in dict.fromkeys(tokens) if token is not None]

    def _without_autocast(self) -> torch.autocast:
        """The weights already have the requested precision, and transformers decides what runs in fp32."""
        return torch.autocast(self.model.device.type, enabled=False)


def _get_tolerance(logits: Tensor) -> float:
    uses_tf32 = logits.is_cuda and torch.backends.cuda.matmul.allow_tf32
    if logits.dtype == torch.float32 and not uses_tf32:
        return FP32_LOGIT_TOLERANCE
    dtype = torch.float16 if logits.dtype == torch.float32 else logits.dtype  # TF32 has the mantissa of fp16
    return ROUNDING_STEPS * torch.finfo(dtype).eps * float(logits.abs().max())


def _before_layer(layer: nn.Module, inputs: object) -> None:
    """An answer may take minutes on a CPU. It must not look like a hang, nor outlive its video."""
    raise_if_stopped()
    report_pass_advanced()
