"""`TransformersModel`, the base class of families that load a transformers checkpoint from the Hub or a folder."""

import functools
import hashlib
import importlib.util
import json
import logging
import re
from abc import abstractmethod
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from ..._utils.log_once import log_once
from ..._utils.logs import log_and_ignore
from ...errors import MissingInputError, SettingsError, WeightsError, missing_extra_message, one_line_message
from ...extraction import StreamFields, identity
from ...extraction.layers.selection import OutputSelection, TokenLayout
from ...extraction.predictions.zero_shot import ZeroShotPrompts
from ...messages import Hint, Message
from ...settings import FeatureSettings
from ...storage.paths.locations import glob_user_files, is_file, is_folder
from ...weights import Weights, disk_cached, select_weights
from ...weights.adapters import (
    ADAPTER_CONFIG,
    check_no_adapter_beside,
    check_not_adapter,
    check_not_distributed,
    suggest_saved_models,
)
from ...weights.hub_cache import is_hub_name, split_revision
from ...weights.hub_download import download_if_exists
from ...weights.load_warnings import warn_about_checkpoint
from ...weights.resolve import DownloadError, fetch_command, resolve_weights
from ...weights.selection import get_load_options
from ...weights.shards import checkpoint_names
from .._text.text_encoder import TextEncoder, build_zero_shot_head
from ..base import ModelFamily
from . import OWN_MODEL_HINT, EncoderOutput
from .unused_configs import (
    MODULES_FILE,
    PROCESSOR_PREFIX,
    check_same_configs,
    check_sentence_modules,
    flatten_options,
)

if TYPE_CHECKING:
    from torch import nn

    from .._text.text_tower import TextTower

log = logging.getLogger(__name__)


WEIGHT_FILES = ("model.safetensors", "pytorch_model.bin")
CONFIG_FILE = "config.json"
VOCABULARY_FILES = ("tokenizer.json", "vocab.json", "spiece.model")
TOKENIZER_FILES = (
    "tokenizer_config.json",
    "added_tokens.json",
    "special_tokens_map.json",
    "merges.txt",
    *VOCABULARY_FILES,
)
PROCESSOR_FILES = ("processor_config.json", "video_preprocessor_config.json", "preprocessor_config.json")
CLASSIFIER_CLASSES = re.compile("Classification|ForCTC|ForXVector")  # matches the names of models with such a head


class TransformersModel(ModelFamily):
    """A family of transformers checkpoints. `weights` lists examples, with their license, paper and revision.

    Attributes:
        checkpoint: The selected checkpoint, whose config files are on local disk.
        has_text_encoder: Whether the model can embed text. Its predictions are then zero-shot: the classes come from
            the `pred_texts` setting instead of `get_labels`.
    """

    weights: ClassVar[Mapping[str, Weights]]
    accepts_unlisted_models = True
    returns_logits = True
    has_text_encoder = False
    # The modules of sentence-transformers that the family's own code replaces.
    sentence_modules: ClassVar[tuple[str, ...]] = ()
    settings: FeatureSettings

    def __init__(self, settings: Any, *, predict: bool = False) -> None:
        self.checkpoint = open_checkpoint(self.name, settings, self.locate_weights(settings))
        if settings.weights is not None:
            self._check_configs_beside_weights(settings, predicts=predict)
        settings = self.configure(settings)
        super().__init__(replace(settings, model_name=self.checkpoint.display_name), predict=predict)

    def _check_configs_beside_weights(self, settings: Any, *, predicts: bool) -> None:
        """Raise an error if the user's checkpoint has its own adapter, or other configs than the named model."""
        check_no_adapter_beside(settings.weights)
        checkpoint, folder = self.checkpoint, settings.weights.parent.resolve()
        if folder == checkpoint.folder.resolve():
            return
        try:
            files = _list_configs(folder)
            saved = replace(checkpoint, name=str(folder), folder=folder, digest=_hash_configs(files))
            if not files or saved.digest == checkpoint.digest:
                return
            used_options, saved_options = checkpoint.inspect(_read_options), saved.inspect(_read_options)
        except Exception as error:  # the files may be any program's
            log.debug("Ignoring the configs in %s: %s", folder, error)
            return
        check_same_configs(
            used_options, saved_options, settings=settings, model_name=checkpoint.name, folder=folder, predicts=predicts
        )

    @classmethod
    def check_settings(cls, settings: Any, given: Container[str]) -> None:
        """Refuse to skip modules of sentence-transformers, unless the user has selected an earlier output."""
        weights = cls.locate_weights(settings)
        is_listed = bool(weights.paper) and settings.weights is None
        selected = [getattr(settings, name, None) for name in ("pool", "layer", "layers", "modules") if name in given]
        if is_listed or any(value not in (None, "embedding") for value in selected):
            return

        def is_applied(module: str) -> bool:
            if module == "Normalize":
                return settings.shared.normalize or cls(settings).is_normalized
            return module in cls.sentence_modules

        check_sentence_modules(open_checkpoint(cls.name, settings, weights).folder.resolve(), is_applied)
        if settings.weights is not None:
            check_sentence_modules(settings.weights.parent.resolve(), is_applied)

    @classmethod
    def locate_weights(cls, settings: Any) -> Weights:
        """Like `published_weights`, but a folder needs no checkpoint of its own if the user gives `weights`."""
        if settings.weights is not None and _has_only_configs(Path(settings.model_name).expanduser()):
            return Weights(path=settings.weights)
        weights = cls.published_weights(settings.model_name)
        if settings.weights is None and weights.path is not None:
            check_no_adapter_beside(Path(weights.path))
        return weights

    @abstractmethod
    def configure(self, settings: Any) -> Any:
        """Set `dimension` and `transform` from the checkpoint, and return the settings with defaults filled in."""

    @classmethod
    def published_weights(cls, model_name: str) -> Weights:
        if not model_name:
            raise SettingsError(
                Message("{} needs a {model_name}, such as {}", cls.name, next(iter(cls.weights))),
                hints=[
                    f"`video-features models {cls.name}` lists more, and similar checkpoints on the Hugging Face Hub "
                    "work too"
                ],
            )
        repository = model_name.partition("@")[0]
        return locate_weights(model_name, defaults=cls.weights.get(repository, Weights()))

    def select_checkpoint(self) -> Weights:
        return self.checkpoint.weights

    def get_transform(self) -> Callable[[Any], Any]:
        return self.transform  # `configure` has already applied the resize and crop settings

    def get_stream_fields(self) -> StreamFields:
        """Add the checkpoint's digest, text encoder and zero-shot classes to the `Stream` arguments."""
        fields = super().get_stream_fields()
        fields["configuration"] = self.checkpoint.digest
        fields["postprocess"] = identity
        if self.has_text_encoder:
            fields["load_text_encoder"] = self.load_text_encoder
        if self.predicts and hasattr(self.settings, "pred_texts"):
            texts = self.settings.pred_texts
            self._check_classes(texts)
            problem_type = None if texts else self.checkpoint.inspect(_read_problem_type)
            fields["is_multi_label"] = problem_type == "multi_label_classification"
            if problem_type == "regression":
                log_once(f"{self.checkpoint.name} is a regression model: read its logits, and not the probabilities")
            if texts:
                head = functools.partial(build_zero_shot_head, self.load_text_encoder)
                fields["labels"] = texts
                fields["prompts"] = ZeroShotPrompts(texts, head)
        return fields

    def load_encoder(self, kind: Literal["VisualEncoder", "AudioEncoder"], path: Path, **options: Any) -> nn.Module:
        """Load the weights at `path`, and wrap the model in the class that `kind` names."""
        from . import modeling_transformers as modeling

        model = modeling.load(path, self.checkpoint.folder, selection=options["selection"])
        if not self.predicts and CLASSIFIER_CLASSES.search(type(model).__name__):
            for name in get_load_options().modules:
                self._report_head_module(path, name, *modeling.find_submodules(model, name))
        zero_shot = self.predicts and bool(getattr(self.settings, "pred_texts", None))
        return getattr(modeling, kind)(model, predict=self.predicts, zero_shot=zero_shot, **options)

    def _report_head_module(self, path: Path, name: str, in_head: list[str], in_encoder: list[str]) -> None:
        """Report a name in `modules` that fits a part of the classification head, which runs only for predictions."""
        if not in_head:
            return
        hint: str | Hint = OWN_MODEL_HINT
        if self.get_labels():
            hint = Hint("for the head, give {show_pred} and {modules}", show_pred=True, modules=in_head[0])
        if not in_encoder:
            raise SettingsError(Message("{modules}: {} is part of the head, which does not run", name), hints=[hint])
        hints = (Hint("for the encoder, give {modules}", modules=in_encoder[0]), hint)
        warning = Message("{modules}: {} selects {}, not the head's {}", name, in_encoder[0], in_head[0], hints=hints)
        warn_about_checkpoint(path, warning)

    def load_text_encoder(self, path: Path) -> TextEncoder:
        """Return the encoder that embeds texts in the model's space, from the weights at `path`."""
        return self.checkpoint.wrap_text_tower(_load_text_tower, path)

    def warn_untested(self, architecture: str, output: str) -> None:
        """Warn that the architecture is untested, and name the saved output, which is only a guess."""
        cause = f"{self.name} has not been tested with the architecture {architecture}, and returns {output}"
        log_once(Message("{}: {}", self.checkpoint.name, cause, hints=[OWN_MODEL_HINT]))

    def _check_classes(self, texts: tuple[str, ...] | None) -> None:
        """Raise SettingsError unless there are classes to predict: either `texts` or the model's own labels."""
        name = self.checkpoint.name
        if self.has_text_encoder and texts is None:
            raise SettingsError(
                Message("{show_pred}: {} is a zero-shot classifier", name),
                hints=[Hint("give {pred_texts}", pred_texts="[rain, applause]")],
            )
        if not self.has_text_encoder and not self.get_labels():
            raise SettingsError(self._explain_missing_labels())
        if not self.has_text_encoder and texts is not None:
            raise SettingsError(
                Message("{pred_texts}: {} has a fixed set of classes", name), hints=[Hint("leave {pred_texts} out")]
            )

    def _explain_missing_labels(self) -> Message:
        from .modeling_transformers import get_model_class

        name, config = self.checkpoint.name, self.checkpoint.load_config()
        class_name = get_model_class(config).__name__
        if config.architectures and config.architectures[0] != class_name:
            cause = f"{name} is a {config.architectures[0]}, which transformers lacks"
            hint = f"under `architectures` in its {CONFIG_FILE}, name the class of transformers that it extends"
            return Message("{show_pred}: {}", cause, hints=[hint])
        if CLASSIFIER_CLASSES.search(class_name):
            cause = f"{name} is a {class_name}, whose head {self.name} does not run"
            return Message("{show_pred}: {}", cause, hints=[OWN_MODEL_HINT])
        hints = [Hint("for a classifier in {weights}, give a folder with its configs as {model_name}")]
        cause = f"{name} has no classifier, so there is nothing to predict"
        return Message("{show_pred}: {}", cause, hints=hints if self.settings.weights else [])


def locate_weights(name: str, defaults: Weights) -> Weights:
    """Return the weights in a local folder, or in the Hub repository `OWNER/NAME[@REVISION]`.

    For a Hub repository, `defaults` supplies metadata such as the license. It also supplies the revision if `name` has
    no `@REVISION`.
    """
    folder = Path(name).expanduser()
    # An unreadable folder must not be taken for the repository of that name. The working directory may be unreadable.
    is_local = folder.parent.is_dir() and is_folder(folder)
    if not is_local:
        if not is_hub_name(name) or folder.exists():
            raise MissingInputError(
                f"{name}: no such folder; give the folder of a checkpoint, or a repository as OWNER/NAME[@REVISION]"
            )
        repository, revision = split_revision(name)
        companions = (CONFIG_FILE, *PROCESSOR_FILES, *TOKENIZER_FILES)
        revision = revision or defaults.revision
        return replace(
            defaults, repository=repository, revision=revision, filenames=WEIGHT_FILES, companions=companions
        )
    for filename in checkpoint_names(WEIGHT_FILES):
        if is_file(folder / filename):
            return Weights(path=folder / filename)
    check_not_adapter(folder)
    check_not_distributed(folder)
    has_shards = bool(glob_user_files(folder, "*-of-*"))  # such as model-00001-of-00002.safetensors
    hint = f"; shards need their index, such as {WEIGHT_FILES[0]}.index.json" if has_shards else ""
    hints = [Hint("give its checkpoint with {weights}")] if _has_only_configs(folder) else suggest_saved_models(folder)
    raise SettingsError(
        f"{folder}: expected a checkpoint in {' or '.join(WEIGHT_FILES)}, found neither{hint}", hints=hints
    )


def _has_only_configs(folder: Path) -> bool:
    return (folder / CONFIG_FILE).is_file() and not _contains_any(folder, checkpoint_names(WEIGHT_FILES))


def _read_options(checkpoint: TransformersCheckpoint) -> dict[str, Any]:
    """Return the options of the config and the processors. Loading fills in the defaults that a file leaves out."""
    options: dict[str, Any] = {}
    with log_and_ignore(WeightsError, log, "No config in %s", checkpoint.folder):
        options.update(flatten_options(json.loads(checkpoint.load_config().to_json_string(use_diff=False))))
    load_audio_processor = functools.partial(checkpoint.load_processor, "AutoFeatureExtractor")
    for load_processor in (checkpoint.load_video_processor, load_audio_processor):
        with log_and_ignore(WeightsError, log, "No such processor in %s", checkpoint.folder):
            options.update(flatten_options(json.loads(load_processor().to_json_string()), PROCESSOR_PREFIX))
    return options


def _list_configs(folder: Path) -> list[Path]:
    return [folder / file for file in (CONFIG_FILE, *PROCESSOR_FILES) if is_file(folder / file)]


def _hash_configs(files: Sequence[Path]) -> str:
    digest = hashlib.sha256()
    for file in files:
        digest.update(f"{file.name} {file.stat().st_size} ".encode())
        digest.update(file.read_bytes())
    return digest.hexdigest()


def open_checkpoint(feature: str, settings: Any, weights: Weights) -> TransformersCheckpoint:
    """Open `settings.model_name`, downloading its config files if needed. `settings.weights` overrides `weights`."""
    name = settings.model_name
    if importlib.util.find_spec("transformers") is None:
        raise SettingsError(missing_extra_message(feature, "transformers"))
    folder = Path(name).expanduser()
    files = _list_configs(folder) if folder.is_dir() else _download_configs(feature, name, weights)
    if not files or files[0].name != CONFIG_FILE:
        raise WeightsError(f"{name}: expected a transformers checkpoint, found no {CONFIG_FILE}")
    weights = select_weights(settings.weights, weights)
    return TransformersCheckpoint(
        name,
        weights,
        files[0].parent,
        _hash_configs(files),
        settings.runtime,
        settings.weights_key,
        settings.shared.weights_by_order,
    )


def get_class_labels(config: Any, head: str) -> list[str] | None:
    """Return the classifier's labels, or None unless the name of the model's class contains `head`.

    For example, "ViTForImageClassification" contains the head "ImageClassification".
    """
    from .modeling_transformers import get_model_class

    has_head = head in get_model_class(config).__name__
    return [config.id2label[index] for index in range(config.num_labels)] if has_head else None


@dataclass(frozen=True)
class TransformersCheckpoint:
    """A checkpoint whose model and processor configs are on local disk. Its weights may not be downloaded yet."""

    name: str  # OWNER/NAME[@REVISION] on the Hub, or a folder
    weights: Weights
    folder: Path  # holds the config files
    digest: str  # SHA-256 of the config files' names and contents
    runtime: str = "auto"  # the runtime that runs the text encoder
    weights_key: str | None = None
    weights_by_order: bool = False

    @property
    def display_name(self) -> str:
        """The repository, or the last component of the folder's path. Used in metadata and messages.

        A folder that has only configs keeps its whole path, unless the weights lie in it and so lead to it.
        """
        folder = Path(self.name).expanduser()
        has_weights = self.weights.path is not None and Path(self.weights.path).parent.resolve() == folder.resolve()
        if _has_only_configs(folder) and not has_weights:
            return str(folder.resolve())
        return folder.resolve().name if folder.is_dir() else self.name

    def inspect[T](self, function: Callable[..., T], *arguments: Any) -> T:
        """Return `function(self, *arguments)`, cached on disk by the digest of the config files."""

        @disk_cached("transformers", "torch", "torchvision")
        @functools.wraps(function)
        def cached(digest: str, *arguments: Any) -> T:  # `digest` only serves as the cache key
            return function(self, *arguments)

        return cached(self.digest, *arguments)

    def load_config(self) -> Any:
        from .modeling_transformers import load_component

        return load_component("AutoConfig", self.folder)

    def load_processor(self, *class_names: str) -> Any:
        """Load the processor with the first of these classes, such as `AutoImageProcessor`, that can read it."""
        from .modeling_transformers import load_component

        if not _contains_any(self.folder, PROCESSOR_FILES):
            raise WeightsError(
                f"{self.folder}: has none of {', '.join(PROCESSOR_FILES)}, which define the preprocessing; "
                "copy the file from the checkpoint that this one is derived from"
            )
        for class_name in class_names[:-1]:
            with log_and_ignore(WeightsError, log, "Not using %s", class_name):
                return load_component(class_name, self.folder)
        return load_component(class_names[-1], self.folder)

    def load_video_processor(self) -> Any:
        """Load the class that was saved. Video processors read an image processor's config too, but ignore `offset`."""
        saved = b"".join(file.read_bytes() for file in _list_configs(self.folder))
        if b'"image_processor_type"' in saved and b'"video_processor_type"' not in saved:
            return self.load_processor("AutoImageProcessor", "AutoVideoProcessor")
        return self.load_processor("AutoVideoProcessor", "AutoImageProcessor")

    def select_outputs(
        self,
        input_shape: Sequence[int],
        selection: OutputSelection,
        explain: Callable[[str], str],
        *,
        traces: bool = True,
    ) -> list[EncoderOutput]:
        """Describe the selected layers, or else the final output, for an image (3, h, w) or a clip (3, T, h, w).

        If the model rejects the input, `explain` turns the library's message into the SettingsError's message.
        With `traces=False`, the grid position of each final token is not determined, and the tokens are described as a
        flat sequence. This saves seconds for a long clip.
        """
        if selection.has_layers:
            kind = "layers"
        elif selection.pool == "embedding":
            kind = "embedding"
        else:
            kind = "tokens" if traces else "sequence"
        try:
            descriptions = self.inspect(_inspect_encoder, list(input_shape), kind)
        except SettingsError:  # a subclass of ValueError, but its message is already meant for users
            raise
        except (RuntimeError, ValueError, TypeError, AttributeError) as error:
            self._check_image_size(input_shape)
            raise SettingsError(explain(one_line_message(error))) from error
        outputs = [EncoderOutput(TokenLayout(**layout), layer, module) for layout, layer, module in descriptions]
        if selection.has_layers:
            outputs = [outputs[layer - 1] for layer in selection.resolve_layers(len(outputs))]
        for output in outputs:
            if output.layout.fold > 1:  # the layer has moved the frames into the batch axis
                cause = Message("{}: layer {} processes single frames, not clips", selection.setting, output.layer)
                raise SettingsError(cause, hints=[Hint("select submodules with {modules}")])
        return outputs

    def _check_image_size(self, input_shape: Sequence[int]) -> None:
        """For an input that the model has rejected, raise SettingsError if it runs with its config's image size."""
        config = self.load_config()
        *leading, height, width = input_shape
        try:
            size = getattr(config, "vision_config", config).image_size
            side = size if isinstance(size, int) else max(size)
            self.inspect(_inspect_encoder, [*leading, side, side], "sequence")
        except (RuntimeError, ValueError, TypeError, AttributeError) as error:
            log.debug("The image size is not the only cause: %s", error)
            return
        cause = f"{self.name} takes {side}x{side} pixels, but its preprocessing gives {width}x{height}"
        raise SettingsError(cause, hints=[Hint("give {crop_size}, and the {resize} of the training", crop_size=side)])

    def wrap_text_tower(self, load_tower: Callable[..., TextTower], path: Path, *options: str) -> TextEncoder:
        """Return the encoder that runs `load_tower(path, folder, *options)`, fetching the tokenizer if needed."""
        folder = self.fetch_tokenizer()
        return TextEncoder(
            self.display_name,
            functools.partial(load_tower, path, folder, *options),
            files=[path, *(folder / name for name in TOKENIZER_FILES if is_file(folder / name))],
            variant=" ".join([self.digest, *options]),
            runtime=self.runtime,
            weights_key=self.weights_key,
            weights_by_order=self.weights_by_order,
        )

    def with_hashed_files(self, filenames: Sequence[str]) -> TransformersCheckpoint:
        """Download those of these files that exist, and return the checkpoint with their contents in its digest."""
        digest = hashlib.sha256(self.digest.encode())
        for filename in filenames:
            if not Path(self.name).expanduser().is_dir():
                download_if_exists(split_revision(self.name)[0], filename, self.folder)
            if is_file(self.folder / filename):
                digest.update((self.folder / filename).read_bytes())
        return replace(self, digest=digest.hexdigest())

    def fetch_tokenizer(self) -> Path:
        """Download the tokenizer into `folder` if needed, and return the folder."""
        hint = ""
        is_local_checkpoint = Path(self.name).expanduser().is_dir()
        if not is_local_checkpoint:
            hint = "; if the Hugging Face Hub is unavailable, try again later"
            has_cached_vocabulary = _contains_any(self.folder, VOCABULARY_FILES)
            for file in TOKENIZER_FILES:
                repository = split_revision(self.name)[0]
                download_if_exists(repository, file, self.folder, is_optional=has_cached_vocabulary)
        if not _contains_any(self.folder, VOCABULARY_FILES):
            raise WeightsError(
                f"{self.name}: expected a tokenizer in {' or '.join(VOCABULARY_FILES)} of {self.folder}, "
                f"found none{hint}"
            )
        return self.folder


def _download_configs(feature: str, name: str, weights: Weights) -> list[Path]:
    """Download a repository's config and processor files, and return their paths, with the config first.

    The names of the processor files vary between versions of transformers, so every known name is tried.
    """
    command = fetch_command(feature, name)
    repository = weights.repository
    location = Weights(repository=repository, revision=weights.revision, filenames=(CONFIG_FILE,))
    try:
        config = resolve_weights(location, model=name, setting=None, command=command).path
    except WeightsError as error:
        if not isinstance(error, DownloadError):  # the repository has no such file
            _check_not_hub_adapter(location)
        raise
    # If one processor file is already cached, do not wait for a slow Hub to look for the other files.
    cached = _contains_any(config.parent, PROCESSOR_FILES)
    processors = [download_if_exists(repository, file, config.parent, is_optional=cached) for file in PROCESSOR_FILES]
    if not any(processors):
        raise WeightsError(
            f"{name}: no processor config ({', '.join(PROCESSOR_FILES)}) is cached or could be downloaded. "
            f"With network access, run `{command}`"
        )
    if not weights.paper:  # not a listed checkpoint, so it may come from sentence-transformers
        download_if_exists(repository, MODULES_FILE, config.parent, is_optional=True)
    return [config, *(path for path in processors if path is not None)]


def _check_not_hub_adapter(location: Weights) -> None:
    try:
        config = resolve_weights(replace(location, filenames=(ADAPTER_CONFIG,)), model=location.repository)
    except WeightsError as error:
        log.debug("Not an adapter: %s", error)
        return
    check_not_adapter(config.path.parent, location.repository)


def _contains_any(folder: Path, filenames: Sequence[str]) -> bool:
    return any(is_file(folder / filename) for filename in filenames)


def _load_text_tower(path: Path, folder: Path) -> TextTower:
    from .modeling_transformers import TransformersTextTower

    return TransformersTextTower(path, folder)


def _read_problem_type(checkpoint: TransformersCheckpoint) -> str | None:
    return getattr(checkpoint.load_config(), "problem_type", None)


def _inspect_encoder(checkpoint: TransformersCheckpoint, *arguments: Any) -> list[Any]:
    from .modeling_transformers import inspect_encoder

    return [(vars(layout), layer, module) for layout, layer, module in inspect_encoder(checkpoint.folder, *arguments)]
