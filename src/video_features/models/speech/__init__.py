"""Speech recognition with Whisper and Silero VAD, one time step per word.

Any Whisper checkpoint in the format of transformers works, from the Hub or a local folder.

    audio → voice_activity → windows → languages → decoding → words

    speech   float32 (N, 1): the probability of each word. The words are in `Features.texts`
"""

import logging
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar

from ...errors import SettingsError, missing_extra_message
from ...extraction import AudioWindow, ExtractorCore, ModelCard, Paper, Stream, StreamFields, Training, Window
from ...extraction.sampling.adaptive_audio_sampler import AudioSplitting
from ...extraction.time_steps import TimedEmbedding
from ...model_info.model_catalog import get_dimension
from ...model_info.model_facts import ModelFacts
from ...runtimes.base import Array, Session
from ...settings import AudioSettings, setting
from ...settings.shared import Group, list_settings
from ...storage.paths.locations import is_file
from ...weights import LocalWeights, Weights
from ...weights.resolve import find_packaged_file
from .. import hf_audio
from .._transformers.checkpoint import VOCABULARY_FILES, TransformersCheckpoint, TransformersModel
from .._transformers.processors import build_audio_transform
from ..base import AudioModel
from .decoding import BatchDecoder
from .transcriber import Transcriber
from .vocabulary import (
    GENERATION_CONFIG,
    TaskDefaults,
    Vocabulary,
    choose_task,
    get_architecture,
    inspect_whisper,
    tokenize_prompt,
)
from .voice_activity import SAMPLE_RATE, load_vad_weights
from .windows import WINDOW, SpeechSplitter
from .words import FRAME, WordJoiner

if TYPE_CHECKING:
    from torch import nn

log = logging.getLogger(__name__)

SILERO = Paper(
    key="silero2024vad",
    title="Silero VAD: pre-trained enterprise-grade Voice Activity Detector (VAD), Number Detector and Language "
    "Classifier",
    authors="{Silero Team}",
    year=2024,
    url="https://github.com/snakers4/silero-vad",
)
CARD = ModelCard(
    embedding="One word, with its text and probability.",
    papers=(hf_audio.WHISPER, SILERO),
    shapes_are_known=False,
    step_shape=(1,),
    training=(
        Training(
            range="log-mel spectrogram of samples from −1 to 1",
            rate="16 kHz",
            source="the checkpoint's `preprocessor_config.json`",
        ),
    ),
)
OPENAI_PREFIX = "openai/whisper-"
OPENAI_SIZE = re.compile(r"(?:whisper-)?((?:tiny|base|small|medium)(?:\.en)?|large(?:-v[23]|-v3-turbo)?)")
# Examples. Any other Whisper repository works too.
CHECKPOINTS = {name: weights for name, weights in hf_audio.CHECKPOINTS.items() if name.startswith(OPENAI_PREFIX)}
ARCHITECTURE = "WhisperForConditionalGeneration"
VAD_KEY, VAD_PACKAGE, VAD_FILE = "vad", "silero-vad", "silero_vad/data/silero_vad_16k.safetensors"
WORDS_PER_SECOND = Fraction(5, 2)  # in a typical talk


@dataclass(frozen=True, kw_only=True)
class SpeechSettings(AudioSettings, without=(*list_settings(Group.LAYERS, Group.STEPS), "normalize", "tail")):
    model_name: str = setting(
        "openai/whisper-small",
        "Whisper checkpoint: OWNER/NAME[@REVISION] on the Hugging Face Hub, or a folder.",
        metavar="NAME|DIR",
    )
    language: str | None = setting(
        None,
        "Spoken language, as a code or an English name, such as fr or French.  [default: detected from the audio, "
        "unless a fine-tuned checkpoint specifies its language]",
        metavar="LANGUAGE",
        changes_model=False,
    )
    prompt: str | None = setting(
        None,
        "Text that shows how to spell names and terms. Whisper receives this text as context for every window of "
        "audio.",
        metavar="TEXT",
        changes_model=False,
    )
    translate: bool = setting(
        False, "Translate the speech into English. Word times are then approximate.", changes_model=False
    )
    batch_size: int | None = setting(
        8,
        "Number of 30 s audio windows to transcribe at once. OpenVINO uses at most 4.",
        metavar="N",
        changes_values=False,
    )
    # Redeclaring these inherited settings as ClassVar turns them into constants that users cannot set for this feature.
    per: ClassVar[None] = None  # type: ignore[misc]
    dtype: ClassVar[str] = "float32"  # type: ignore[misc]


@dataclass(frozen=True, kw_only=True, eq=False)
class SpeechStream(Stream):
    transcriber: Transcriber

    def generate_embeddings(self, session: Session, batch: Sequence[Any]) -> Sequence[TimedEmbedding]:
        return self.transcriber(session, batch)

    def compute_test_outputs(self, session: Session, item: Array) -> list[Array]:
        vocabulary = self.transcriber.vocabulary
        decoder = BatchDecoder(session, vocabulary, [item, -item], size=2)
        return decoder.compute_logits([vocabulary.start] * 2)  # two steps, to exercise the key-value cache too


class SpeechStreamFields(StreamFields):
    transcriber: Transcriber


class Speech(TransformersModel, AudioModel):
    name = "speech"
    model_facts = ModelFacts(fp16_models=hf_audio.WHISPER_FP16_MODELS)
    card = CARD
    weights = CHECKPOINTS
    Settings = SpeechSettings
    settings: SpeechSettings
    dimension = get_dimension("speech")
    stream_class = SpeechStream

    def __init__(self, settings: SpeechSettings, *, predict: bool = False) -> None:
        self.vad_weights = _locate_vad_weights()  # a missing extra is reported before any download
        super().__init__(settings, predict=predict)

    @classmethod
    def published_weights(cls, model_name: str) -> Weights:
        size = OPENAI_SIZE.fullmatch(model_name)
        if size and not Path(model_name).is_dir():
            raise SettingsError(f"unknown speech model {model_name!r}: did you mean {OPENAI_PREFIX}{size[1]}?")
        weights = super().published_weights(model_name)
        return replace(weights, companions=(*weights.companions, GENERATION_CONFIG)) if weights.repository else weights

    def configure(self, settings: SpeechSettings) -> SpeechSettings:
        """Set up the transcriber from the checkpoint. Return the settings with `language` converted to its code."""
        self.checkpoint = checkpoint = _add_text_files(self.checkpoint)
        name = checkpoint.display_name
        info = checkpoint.inspect(inspect_whisper)
        if not info["has_alignment_heads"]:
            message = "%s: %s lists no usable alignment_heads, so word times are less accurate"
            log.warning(message, name, GENERATION_CONFIG)
        vocabulary = Vocabulary(**info["vocabulary"])
        language = None if settings.language is None else vocabulary.resolve_language(settings.language)
        defaults = TaskDefaults(**info["task_defaults"])
        language_token, translate = choose_task(vocabulary, defaults, name, language, translate=settings.translate)
        prompt = _encode_prompt(checkpoint, settings.prompt, vocabulary)
        self.alignment_heads = info["alignment_heads"]
        self.transform = build_audio_transform(**info["transform"])  # type: ignore[assignment]
        self.transcriber = Transcriber(vocabulary, self.transform, language_token, translate, prompt)
        return replace(settings, language=language)

    def get_stream_fields(self) -> SpeechStreamFields:
        return {**super().get_stream_fields(), "transcriber": self.transcriber, "join": WordJoiner, "has_texts": True}

    def get_audio_window(self) -> AudioWindow:
        return AudioWindow(SAMPLE_RATE, Window(FRAME, FRAME), WINDOW // FRAME, Fraction(WINDOW, SAMPLE_RATE), "pad")

    def create_extractor(self) -> ExtractorCore:
        splitting = AudioSplitting(self._create_splitter, {VAD_KEY: self.vad_weights}, WORDS_PER_SECOND)
        return replace(super().create_extractor(), splitting=splitting)

    def build_model(self, checkpoint: Path) -> nn.Module:
        from .._transformers.modeling_transformers import load
        from .modeling_speech import Whisper

        return Whisper(load(checkpoint, self.checkpoint.folder), self.alignment_heads)

    def _create_splitter(self, weights: Mapping[str, LocalWeights]) -> SpeechSplitter:
        # Overlapping windows are joined at the words that they share. Two translations of the same audio may share no
        # words, so windows do not overlap when translating.
        return SpeechSplitter(load_vad_weights(weights[VAD_KEY].path), overlap=not self.transcriber.translate)


def _locate_vad_weights() -> Weights:
    path = find_packaged_file(VAD_PACKAGE, VAD_FILE)
    if path is None:
        raise SettingsError(missing_extra_message("speech", "speech"))
    return Weights(path=path, license="mit", paper=SILERO.url)


def _add_text_files(checkpoint: TransformersCheckpoint) -> TransformersCheckpoint:
    """Fetch the tokenizer and the generation config, and return the checkpoint with both included in its digest."""
    architecture = checkpoint.inspect(get_architecture)
    if architecture != ARCHITECTURE:
        example = SpeechSettings.model_name
        raise SettingsError(
            f"{checkpoint.name} is a {architecture}, and speech needs a {ARCHITECTURE}, such as {example}"
        )
    folder = checkpoint.fetch_tokenizer()
    vocabulary = next(file for file in VOCABULARY_FILES if is_file(folder / file))
    return checkpoint.with_hashed_files([vocabulary, GENERATION_CONFIG])


def _encode_prompt(checkpoint: TransformersCheckpoint, prompt: str | None, vocabulary: Vocabulary) -> list[int]:
    tokens = checkpoint.inspect(tokenize_prompt, prompt) if prompt and prompt.strip() else []
    limit = vocabulary.max_tokens // 2 - 1  # as in Whisper, which keeps half of the context for the text
    if len(tokens) > limit:
        raise SettingsError(f"prompt has {len(tokens)} tokens, and Whisper takes at most {limit}: shorten it")
    return tokens
