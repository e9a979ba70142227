"""What decoding needs to know about a Whisper checkpoint, read once with transformers and then cached on disk."""

import json
import logging
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any

from ...errors import SettingsError, WeightsError, short_repr
from ...messages import Hint, Message, to_message
from ...runtimes.fallbacks import ConversionError, unwrap_conversion
from ...settings.validation import find_close_names, unknown_name_message
from ...storage.paths.locations import is_file
from .._transformers.checkpoint import CONFIG_FILE, TransformersCheckpoint
from .._transformers.processors import describe_audio_processor
from .voice_activity import SAMPLE_RATE
from .windows import WINDOW

log = logging.getLogger(__name__)

DISTIL_WHISPER_PREFIX = "distil-whisper/distil-"
GENERATION_CONFIG = "generation_config.json"
MULTILINGUAL_VOCABULARY_SIZE = 51865  # English-only models have one token less


@dataclass(frozen=True)
class Vocabulary:
    """The tokens of a checkpoint.

    Attributes:
        pieces: The bytes of each text token, decoded as Latin-1, by token ID. Special tokens have higher IDs, of which
            `end` is the lowest.
        languages: The token of each language, by code. Empty for an English-only model.
        suppressed: Text tokens that are never generated, such as the brackets of annotations like "[music]".
        max_tokens: The length of the decoder's context.
    """

    pieces: Sequence[str]
    end: int
    start: int
    previous: int
    transcribe: int
    translate: int
    no_speech: int
    no_timestamps: int
    languages: dict[str, int]
    language_names: dict[str, str]
    suppressed: Sequence[int]
    max_tokens: int

    def get_bytes(self, token: int) -> bytes:
        return self.pieces[token].encode("latin-1")

    def get_language(self, token: int | None) -> str:
        """Return the code for a language token. For None, as with an English-only model, return "en"."""
        return next((code for code, language_token in self.languages.items() if language_token == token), "en")

    def resolve_language(self, language: str) -> str:
        """Convert a language name or code to its code. Raises SettingsError if a multilingual model lacks it."""
        code = self.language_names.get(language.lower(), language.lower())
        if self.languages and code not in self.languages:
            names = [name for name, code in self.language_names.items() if code in self.languages]
            known = [*self.languages, *names]
            message = unknown_name_message("language", language, known)
            if not find_close_names(language, known):
                message += "; give a code without a region, such as pt, or an English name, such as Portuguese"
            raise SettingsError(message)
        return code


@dataclass(frozen=True)
class TaskDefaults:
    """What a checkpoint's configs declare about its language and task.

    Attributes:
        language: A code or an English name.
        task: "transcribe" or "translate".
        forced_tokens: The tokens in `forced_decoder_ids`, with which older checkpoints declare language and task.
        forced_by: The config file that declares `forced_decoder_ids`.
        is_distilled: Whether the decoder was reduced to two layers, as by Distil-Whisper.
    """

    language: str | None
    task: str | None
    forced_tokens: Sequence[int | None]
    forced_by: str
    is_multilingual: bool
    is_distilled: bool


def choose_task(
    vocabulary: Vocabulary, defaults: TaskDefaults, model: str, language: str | None, *, translate: bool
) -> tuple[int | None, bool]:
    """Return the language token, and whether to translate.

    The token is None if the language must be detected, or if the model has no language tokens.

    As in transformers, the arguments `language` and `translate` override the `language` and `task` of the generation
    config. `forced_decoder_ids` is used only if neither the arguments nor these two config keys are set.

    Raises:
        SettingsError: The model is English-only, and the settings need another language.
    """
    if _is_english_only(vocabulary, defaults, model):
        if language not in (None, "en"):
            raise SettingsError(
                Message("{language}: {} is English-only", model, language=language), hints=["use a multilingual model"]
            )
        if translate:
            raise SettingsError(Message("{translate}: {} is English-only", model), hints=["use a multilingual model"])
        return vocabulary.languages.get("en"), False
    if language or translate or defaults.language or defaults.task:
        code = language or _resolve_declared_language(vocabulary, defaults, model)
        return vocabulary.languages.get(code or ""), translate or defaults.task == "translate"
    return _read_forced_task(vocabulary, defaults, model)


def _read_forced_task(vocabulary: Vocabulary, defaults: TaskDefaults, model: str) -> tuple[int | None, bool]:
    """Return the language token in `forced_decoder_ids`, if there is any, and whether these IDs select translation."""
    token = next((token for token in defaults.forced_tokens if token in vocabulary.languages.values()), None)
    # Fine-tuned checkpoints often copy OpenAI's config.json, which forces English, so the language may be unintended.
    if token is not None and defaults.forced_by == CONFIG_FILE:
        cause = f"{model}: forced_decoder_ids in {CONFIG_FILE} sets the language to {vocabulary.get_language(token)}"
        log.warning(to_message(cause, hints=[Hint("for another language, pass {language}")]))
    return token, vocabulary.translate in defaults.forced_tokens


def _resolve_declared_language(vocabulary: Vocabulary, defaults: TaskDefaults, model: str) -> str | None:
    if defaults.language is None:
        return None
    try:
        return vocabulary.resolve_language(defaults.language)
    except SettingsError as error:
        raise WeightsError(
            f"{model}: {GENERATION_CONFIG} has the unknown language {short_repr(defaults.language)}",
            hints=[Hint("pass {language}")],
        ) from error


def _is_english_only(vocabulary: Vocabulary, defaults: TaskDefaults, model: str) -> bool:
    """Return whether the model can only transcribe English.

    This includes Distil-Whisper, which has all language tokens but writes English regardless of the token.
    """
    if not vocabulary.languages or not defaults.is_multilingual or model.startswith(DISTIL_WHISPER_PREFIX):
        return True
    declares_english = (defaults.language or "").lower() in ("en", "english")
    return declares_english and (defaults.is_distilled or "distil" in model.lower())


def get_architecture(checkpoint: TransformersCheckpoint) -> str:
    """Return the name of the transformers class that saved the checkpoint."""
    config = checkpoint.load_config()
    return str((config.architectures or [config.model_type])[0])


def inspect_whisper(checkpoint: TransformersCheckpoint) -> dict[str, Any]:
    """Read the checkpoint's spectrogram options, alignment heads, vocabulary and default task, as JSON values.

    Alignment heads are the cross-attention heads from which word times are computed. If the checkpoint lists no valid
    alignment heads, all heads in the upper half of the decoder are used.
    """
    config = checkpoint.load_config()
    extractor = checkpoint.load_processor("AutoFeatureExtractor")
    requirement = f"{checkpoint.name}: speech needs Whisper's usual spectrogram, of 30 s at 16 kHz"
    advice = "use the preprocessor_config.json of the Whisper model that this one is based on"
    try:
        transform = unwrap_conversion(describe_audio_processor(extractor, "whisper"))
    except ConversionError as error:
        raise SettingsError(f"{requirement}, but {error}; {advice}") from error
    if (extractor.sampling_rate, extractor.n_samples) != (SAMPLE_RATE, WINDOW):
        raise SettingsError(f"{requirement}; {advice}")
    generation = _read_generation_config(checkpoint)
    layers, heads = config.decoder_layers, config.decoder_attention_heads
    upper_heads = [[layer, head] for layer in range(layers // 2, layers) for head in range(heads)]
    declared_heads = generation.get("alignment_heads") or []
    # Distilled models may inherit the `alignment_heads` of their teacher, which has more layers.
    are_valid = bool(declared_heads) and all(layer < layers and head < heads for layer, head in declared_heads)
    suppressed = generation.get("suppress_tokens") or getattr(config, "suppress_tokens", None) or []
    return {
        "transform": transform,
        "alignment_heads": declared_heads if are_valid else upper_heads,
        "has_alignment_heads": are_valid,
        "vocabulary": {**_inspect_tokenizer(checkpoint, config), "suppressed": suppressed},
        "task_defaults": asdict(_read_task_defaults(checkpoint, config, generation)),
    }


def _read_task_defaults(checkpoint: TransformersCheckpoint, config: Any, generation: dict[str, Any]) -> TaskDefaults:
    """Read Whisper's default language and task from the `generation` config and the model's `config`."""
    language, task = generation.get("language"), generation.get("task")
    if task not in (None, "transcribe", "translate"):
        path = checkpoint.folder / GENERATION_CONFIG
        raise WeightsError(f"{path}: unknown task {short_repr(task)}; change it to transcribe or translate")
    forced_ids, declaring_file = generation.get("forced_decoder_ids"), GENERATION_CONFIG
    if forced_ids is None:
        forced_ids, declaring_file = getattr(config, "forced_decoder_ids", None), CONFIG_FILE
    return TaskDefaults(
        language=str(language).strip("<|>") if language else None,
        task=task,
        forced_tokens=[token for _position, token in forced_ids or ()],
        forced_by=declaring_file,
        is_multilingual=generation.get("is_multilingual") is not False,
        is_distilled=config.decoder_layers == 2 and config.encoder_layers > 2,  # as in Distil-Whisper
    )


def _read_generation_config(checkpoint: TransformersCheckpoint) -> dict[str, Any]:
    path = checkpoint.folder / GENERATION_CONFIG
    try:
        return dict(json.loads(path.read_bytes())) if is_file(path) else {}
    except (ValueError, TypeError) as error:
        raise WeightsError(f"{path}: not a JSON object ({error}); copy or download it again") from error


def _inspect_tokenizer(checkpoint: TransformersCheckpoint, config: Any) -> dict[str, Any]:
    """Return Whisper's special token IDs, text tokens and languages, as keyword arguments for `Vocabulary`."""
    from transformers.convert_slow_tokenizer import bytes_to_unicode
    from transformers.models.whisper.tokenization_whisper import LANGUAGES, TO_LANGUAGE_CODE

    tokenizer = _load_tokenizer(checkpoint)
    ids = tokenizer.get_vocab()
    special = {
        "end": "endoftext",
        "start": "startoftranscript",
        "previous": "startofprev",
        "transcribe": "transcribe",
        "translate": "translate",
        "no_speech": "nospeech" if "<|nospeech|>" in ids else "nocaptions",
        "no_timestamps": "notimestamps",
    }
    missing = [name for name in special.values() if f"<|{name}|>" not in ids]
    if missing:
        raise WeightsError(
            f"{checkpoint.folder}: the tokenizer lacks <|{missing[0]}|>; copy all tokenizer files from the checkpoint "
            "that this one is derived from"
        )
    # Byte-level BPE spells each byte as a printable character. Map these characters back to their bytes.
    to_latin1 = {ord(character): byte for byte, character in bytes_to_unicode().items()}
    # The text tokens precede all special tokens.
    tokens = tokenizer.convert_ids_to_tokens(list(range(ids["<|endoftext|>"])))
    language_codes = LANGUAGES if config.vocab_size >= MULTILINGUAL_VOCABULARY_SIZE else ()
    return {
        **{field: ids[f"<|{name}|>"] for field, name in special.items()},
        "pieces": [token.translate(to_latin1) for token in tokens],
        "languages": {code: ids[f"<|{code}|>"] for code in language_codes if f"<|{code}|>" in ids},
        "language_names": TO_LANGUAGE_CODE,
        "max_tokens": config.max_target_positions,
    }


def tokenize_prompt(checkpoint: TransformersCheckpoint, prompt: str) -> list[int]:
    """Return the token IDs of a prompt. Anything that looks like a special token is encoded as plain text."""
    tokenizer = _load_tokenizer(checkpoint)
    return list(tokenizer.encode(f" {prompt.strip()}", add_special_tokens=False, split_special_tokens=True))


def _load_tokenizer(checkpoint: TransformersCheckpoint) -> Any:
    from .._transformers.modeling_transformers import load_component

    return load_component("AutoTokenizer", checkpoint.folder)
