"""Finds the feature that runs a model, so that users can give a model's name in place of a feature.

siglip                   a name in `model_catalog`          → hf_image, google/siglip-base-patch16-224
resnet50.a1_in1k         a name that a family lists         → timm
openai/whisper-medium    a Hub repository, by its config    → hf_audio
checkpoints/finetuned    a folder, by its config            → hf_video
"""

import json
import logging
import mimetypes
import os
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from .._utils.logs import log_and_ignore
from .._utils.option_names import preferred_option
from ..errors import SettingsError, VideoFeaturesError, WeightsError, iter_causes, short_repr
from ..messages import ALIASES, Hint, shell_quote, to_message
from ..model_info.feature_traits import TRAITS, get_traits
from ..model_info.model_catalog import WELL_KNOWN, Entry
from ..settings import ClipSettings, FeatureSettings
from ..settings.config_files import split_setting_name
from ..settings.parsing import drop_empty_values, get_model_setting, get_setting_names
from ..settings.validation import find_close_names, unknown_name_message
from ..weights import Weights
from ..weights.adapters import ADAPTER_CONFIG, check_not_adapter, check_not_distributed, suggest_saved_models
from ..weights.hub_cache import is_hub_name, split_revision
from ..weights.resolve import DownloadError, resolve_weights
from . import registry
from ._library_folders import FOLDER_PREFIX, find_library_folder
from ._transformers import UNSUPPORTED_MODEL_HINTS, UnsupportedArchitectureError
from .custom.base import CustomFeature, FeatureRef
from .custom.model_file import check_not_a_model_file, is_model_file

log = logging.getLogger(__name__)

CONFIG_FILE = "config.json"
TIMM_PREFIX = "hf-hub:"
NO_REPOSITORY_STATUSES = (401, 404)  # without a login, the Hub answers 401 for a missing repository
IMAGE_CONFIG_KEYS = {"image_size", "num_channels", "patch_size", "vision_config"}


class Selection(NamedTuple):
    """What a name given by the user stands for: "siglip" selects the feature `hf_image` and a SigLIP model.

    `model` is None if the user named a feature, such as "hf_image".
    """

    feature: FeatureRef
    model: str | None = None


def list_names() -> list[str]:
    """Return the names of all features, and the short model names in `WELL_KNOWN`, such as "siglip"."""
    return sorted({*registry.names(), *WELL_KNOWN})


def format_config_command(selections: Mapping[str, Selection]) -> str:
    """Return the `video-features config` command that lists the settings of these features.

    Returns "" if one of the features cannot be written on a command line.
    """
    arguments = []
    for name, (feature, _) in selections.items():
        argument = feature.file if isinstance(feature, CustomFeature) else name
        if not argument or "," in argument:  # a model in memory, or a path that the command would split
            return ""
        arguments.append(argument)
    return shell_quote("video-features", "config", ",".join(arguments))


def resolve_settings(
    selections: Mapping[str, Selection], settings: Mapping[str, Any], base: Container[str] = ()
) -> dict[str, Any]:
    """Normalize the keys with `address_settings`, and add a setting for each model that was selected by name.

    For example, the name "siglip" adds `siglip.model_name`, whose value is SigLIP's Hub repository.

    Args:
        base: The keys of a config file or recipe that the result will override. If the file chooses a model for a
            name, as with `siglip.model_name`, the name's default model does not replace that choice.
    """
    resolved = address_settings(selections, settings)
    for name, (feature, model) in selections.items():
        if model is None:  # the name is a plain feature, which implies no model
            continue
        model_setting = str(get_model_setting(registry.family(feature).Settings))
        key = f"{name}.{model_setting}"
        requested = resolved.get(key)
        if requested is None and len(selections) == 1:  # with one extractor, the key needs no prefix
            requested = resolved.get(model_setting)
        if requested is not None or key not in base:
            resolved[key] = _choose_model(name, model, requested)
    return resolved


def address_settings(selections: Mapping[str, Selection], settings: Mapping[str, Any]) -> dict[str, Any]:
    """Flatten nested settings, and replace aliases such as `fps` with the full setting names.

    In the result, a plain key applies to all extractors, and a key `name.setting` applies to one extractor. For
    example, `siglip={"fps": 1}` becomes `siglip.extraction_fps`.

    The prefix may also be a feature. `hf_image.fps` applies to every model that `hf_image` runs, unless the model has
    its own `fps`. If an extractor is itself named `hf_image`, the setting applies to that extractor only.
    """
    features = {name: selection.feature for name, selection in selections.items()}
    prefixes = [*features, *map(str, features.values())]
    sections: dict[str, dict[str, Any]] = {name: {} for name in ("", *prefixes)}  # "" is for all extractors
    for key, value in settings.items():
        if key and key in sections and isinstance(value, Mapping):  # nested settings
            sections[key].update(drop_empty_values(value))
        elif key in features and value is None:  # an empty section of a YAML file
            continue
        else:
            name, setting = split_setting_name(key, prefixes)
            sections[name][setting] = value
    addressed = _resolve_aliases(sections[""], features.values())
    for name, feature in features.items():
        is_extractor_name = str(feature) in features  # if so, the feature's section is for that extractor alone
        inherited = {} if is_extractor_name else _resolve_aliases(sections[str(feature)], [feature])
        own = _resolve_aliases(sections[name], [feature])
        addressed |= {f"{name}.{setting}": value for setting, value in (inherited | own).items()}
    return addressed


def _resolve_aliases(settings: Mapping[str, Any], features: Iterable[FeatureRef]) -> dict[str, Any]:
    """Replace the aliases `model`, `fps` and `colors` with the full setting names.

    An alias is left as it is if one of the features has a real setting of that name.
    """
    settings_classes = [registry.family(feature).Settings for feature in features]
    setting_names = {name for cls in settings_classes for name in get_setting_names(cls)}
    setting_by_alias = {ALIASES["model_name"]: "model_name"}
    if "model_name" not in setting_names:  # the features may select their model with another setting
        setting_by_alias[ALIASES["model_name"]] = _find_model_setting(settings_classes)
    setting_by_alias |= {ALIASES[setting]: setting for setting in ("extraction_fps", "colours")}
    resolved = {}
    for key, value in settings.items():
        name = key if key in setting_names else setting_by_alias.get(key, key)
        is_alias = name != key
        if is_alias and name in settings:
            raise SettingsError(f"{key} and {name} are the same setting: give only one of them")
        resolved[name] = value
    return resolved


def _find_model_setting(classes: Iterable[type[FeatureSettings]]) -> str:
    """Return the first setting of these classes that selects a model, such as RAFT's `finetuned_on`."""
    for cls in classes:
        if name := get_model_setting(cls):
            return name
    return "model_name"


def resolve_feature(name: FeatureRef, model: str | None) -> Selection:
    """Return the feature and the model for a command that takes one name and, optionally, `--model`."""
    selection = select(name)
    if selection.model:
        model = _choose_model(str(name), selection.model, model)
    return Selection(selection.feature, model)


def list_selected(selections: Mapping[str, Selection]) -> list[FeatureRef]:
    """Return the names that reproduce these selections when they are passed to `select_all`."""
    return [feature if isinstance(feature, CustomFeature) else name for name, (feature, _) in selections.items()]


def select_all(names: str | Sequence[FeatureRef], *, use_hub: bool = True) -> dict[str, Selection]:
    """Return the feature and model that each name selects. A run has one extractor for each name."""
    return {str(name): select(name, use_hub=use_hub) for name in registry.list_features(names)}


def select(name: FeatureRef, *, use_hub: bool = True) -> Selection:
    """Return the feature and model that a name selects.

    The network is used only to read the config of a Hub repository that is not in any family's list of models.

    Raises:
        SettingsError: The name is neither a feature nor a supported model.
        WeightsError: The config of a Hub repository cannot be obtained.
    """
    if isinstance(name, CustomFeature) or registry.is_restorable(name):
        return Selection(name)
    if get_traits(name).prompts_chat_model and not _is_checkpoint_folder(name):
        return Selection(name)
    check_not_a_model_file(name)
    if name and not _is_checkpoint_folder(name) and name not in list_names():
        check_not_adapter(Path(name))  # a folder with only a PEFT adapter gets its own error message
    if selection := _find_model(name, use_hub=use_hub):
        return selection
    if os.path.isdir(name):  # noqa: PTH112 (Path.is_dir may raise)
        _explain_folder(name)
    raise SettingsError(explain_unknown_name("feature", name, list_names(), see="video-features models"))


def _explain_folder(name: str) -> None:
    """Raise an error that says what a folder lacks to be a model, unless its name may be a misspelled feature."""
    check_not_distributed(Path(name))
    hints = suggest_saved_models(Path(name))
    if hints or not find_close_names(name, list_names()):
        cause = f"{name} is neither a feature nor a model's folder, as it has no model's {CONFIG_FILE}"
        weights_hint = "give a feature, such as clip, and a checkpoint file as its weights; see `video-features models`"
        raise SettingsError(cause, hints=hints or [weights_hint])


def explain_unknown_name(kind: str, name: str, known: Sequence[str], *, see: str) -> str:
    """Like `unknown_name_message`, but also suggest Hub models: `openai/whisper-tiny` for `whisper-tiny`."""
    may_be_model = "-" in name and name.casefold().replace("-", "_") not in known
    close = _find_close_repositories(name, _list_hub_models()) if may_be_model else []
    if close:
        return f"unknown {kind} {short_repr(name)}: did you mean {' or '.join(close)}?"
    return to_message(unknown_name_message(kind, name, known, see=see), hints=[registry.ADD_MODEL_HINT])


def is_input_path(name: str) -> bool:
    """Return whether a command-line argument is clearly an input file, folder or URL, and not a model."""
    if is_model_file(name):
        return False
    if os.path.lexists(name):
        is_model = _is_checkpoint_folder(name) or find_library_folder("clip", name) is not None
        return not is_model and not _read_config(Path(name, ADAPTER_CONFIG))
    media_type = mimetypes.guess_type(name)[0] or ""
    return "://" in name or media_type.startswith(("video/", "audio/", "image/"))


@contextmanager
def suggesting_feature(feature: FeatureRef, model: str | None, command: str = "extract") -> Iterator[None]:
    """If the block fails because `model` is misspelled or belongs to another feature, raise an error that says so."""
    try:
        yield
    except UnsupportedArchitectureError:
        raise
    except (SettingsError, WeightsError) as error:
        intended = _find_other_feature(feature, model, is_unknown=isinstance(error, SettingsError))
        if intended is None:
            if model and get_traits(feature).encodes_hub_models:
                _raise_if_misspelled(model, registry.family(feature).list_models(), error)
            raise
        raise SettingsError(_describe_wrong_feature(feature, str(model), intended, command)) from error


def _describe_wrong_feature(feature: FeatureRef, model: str, intended: Selection, command: str) -> str:
    option = f" {preferred_option('model_name')} {shell_quote(intended.model)}" if intended.model else ""
    paths = " PATH…" if command == "extract" else ""
    message = f"{model} is not a model of {feature}: use `video-features {command} {intended.feature}{option}{paths}`"
    close = find_close_names(model, registry.family(feature).list_models())
    if close:
        message += f", or did you mean {close[0]}?"
    return message


def _find_other_feature(feature: FeatureRef, model: str | None, *, is_unknown: bool) -> Selection | None:
    """Return the feature and model that the user probably meant, if `model` belongs to another feature.

    Args:
        is_unknown: Whether `feature` has rejected the name. Only then is the name looked up on the Hub.
    """
    with log_and_ignore(VideoFeaturesError, log, "No other feature has %s", model):
        listed = registry.family(feature).list_models()
        # A Whisper checkpoint also belongs to hf_audio, and a chat model's config resembles an image encoder's.
        traits = get_traits(feature)
        if model and model not in listed and not traits.finds_words and not traits.prompts_chat_model:
            is_typo = not traits.encodes_hub_models and bool(find_close_names(model, listed))
            intended = select(model, use_hub=is_unknown and not is_typo)
            # Video transformers are named like timm's image models, which cannot replace them.
            if is_typo and intended.feature == "timm" and issubclass(registry.family(feature).Settings, ClipSettings):
                return None
            # Do not suggest what the user has already asked for.
            return None if intended in (Selection(feature), Selection(feature, model)) else intended
    return None


def _list_hub_features() -> list[str]:
    return [feature for feature, traits in TRAITS.items() if traits.encodes_hub_models]


def _list_hub_models() -> list[str]:
    return [model for feature in _list_hub_features() for model in registry.family(feature).list_models()]


def _find_close_repositories(name: str, repositories: Sequence[str]) -> list[str]:
    """Return the repositories that `name` may mean. The owner is ignored: it may be missing or wrong."""
    by_name = {repository.rpartition("/")[2]: repository for repository in repositories}
    return [by_name[close] for close in find_close_names(name.rpartition("/")[2], list(by_name))]


def _raise_if_misspelled(model: str, listed: Sequence[str], error: VideoFeaturesError) -> None:
    """If the Hub has no such repository, and `model` resembles a `listed` name, raise a "did you mean" error."""
    repository = model.partition("@")[0]
    if not isinstance(error, DownloadError) or repository in listed:
        return
    responses = [getattr(cause, "response", None) for cause in iter_causes(error)]
    if not any(getattr(response, "status_code", None) in NO_REPOSITORY_STATUSES for response in responses):
        return  # the name may be right, and the error's own hints apply
    if close := _find_close_repositories(repository, listed):
        raise WeightsError(f"{model}: did you mean {' or '.join(close)}? {error.problem}") from error


def _check_has_owner(entry: Entry, requested: str) -> None:
    """Raise SettingsError unless `requested` is a folder or has the form OWNER/NAME.

    For `whisper --model tiny`, the error suggests `openai/whisper-tiny`.
    """
    if "/" in requested or _config_path(requested).parent.is_dir():  # a repository or a local folder
        return
    listed = [model for model in registry.family(entry.feature).list_models() if entry.name in model.casefold()]
    exact_matches = [model for model in listed if model.casefold().endswith(f"/{entry.name}-{requested.casefold()}")]
    suggestions = exact_matches or _find_close_repositories(requested, listed)
    if suggestions:
        advice = f"did you mean {' or '.join(suggestions)}?"
    else:
        advice = f"give a folder or a repository, such as {entry.model}; see `video-features models {entry.name}`"
    raise SettingsError(f"unknown {entry.name} model {short_repr(requested)}: {advice}")


def _choose_model(name: str, model: str, requested: Any) -> Any:
    """Choose between `model`, which the user's `name` selects, and the model `requested` with `--model`.

    `--model` may override a short name in `WELL_KNOWN`, as in `whisper --model openai/whisper-small`. Any other name
    already identifies one model, so requesting a different model raises SettingsError.
    """
    if requested in (None, name, model):
        return model
    if name.casefold() not in WELL_KNOWN:
        raise SettingsError(f"two models are given, {name} and {requested}: remove one of them")
    _check_has_owner(WELL_KNOWN[name.casefold()], str(requested))
    return requested


def _find_model(name: str, *, use_hub: bool) -> Selection | None:
    """Return the feature and model for a name that is not a feature. The cheapest checks come first."""
    if _is_checkpoint_folder(name):
        return _select_folder(name)
    if entry := WELL_KNOWN.get(name.casefold()):
        return Selection(entry.feature, entry.model)
    if name.startswith(TIMM_PREFIX):
        return Selection("timm", name)
    if find_library_folder("clip", name):
        return _find_listed_model(name) or Selection("clip", name)
    # A plain word is probably a misspelled feature. Stop here, because listing all models can import PyTorch.
    if name.isalpha() or not name or is_input_path(name):
        return None
    if listed := _find_listed_model(name):
        return listed
    if use_hub and "/" in name and is_hub_name(name):
        return _select_repository(name)
    from .clip.open_clip_catalog import list_architectures  # keeps --help fast

    if name in list_architectures():
        return Selection("clip", name)
    return None


def _find_listed_model(name: str) -> Selection | None:
    """Look a name up in the families' lists of models. It may have a Hub revision after `@`, or the prefix `timm/`."""
    if owners := _find_owners(name.partition("@")[0], _list_hub_features()):
        return Selection(owners[0], name)
    if name.startswith("timm/") and _find_owners(name.removeprefix("timm/"), ["timm"]):
        return Selection("timm", name.removeprefix("timm/"))
    if owners := _find_owners(name, registry.names()):
        return Selection(_choose_owner(name, owners), name)
    return None


def _find_owners(model: str, features: Iterable[str]) -> list[str]:
    """Return the features that offer `model` as a choice."""
    owners = []
    for feature in features:
        # A broken plug-in must not affect other features.
        with log_and_ignore(Exception, log, "Skipping the models of %s", feature):
            family = registry.family(feature)
            if get_model_setting(family.Settings) is not None and model in family.list_models():
                owners.append(feature)
    return owners


def _choose_owner(model: str, owners: list[str]) -> str:
    """Prefer the feature that the model is named after: resnet18 selects resnet, although timm lists it too."""
    candidates = [feature for feature in owners if model.startswith(feature)] or owners
    if len(candidates) > 1:
        raise SettingsError(
            f"several features have a model named {model}: {', '.join(candidates)}",
            hints=[Hint("use one of these features with {model_name}", model_name=model)],
        )
    return candidates[0]


def _is_checkpoint_folder(name: str) -> bool:
    config = _read_config(_config_path(name)) if name else {}
    return "model_type" in config or "pretrained_cfg" in config  # of transformers, or of timm


def _config_path(folder: str) -> Path:
    folder = folder.removeprefix(FOLDER_PREFIX)
    return Path(os.path.expanduser(folder), CONFIG_FILE)  # noqa: PTH111  # no error for a bad `~user`


def _read_config(path: Path) -> dict[str, Any]:
    with log_and_ignore((OSError, ValueError), log, "Ignoring %s", path):
        config = json.loads(path.read_bytes())
        if isinstance(config, dict):
            return config
    return {}


def _select_folder(name: str) -> Selection:
    config = _read_config(_config_path(name))
    if "pretrained_cfg" not in config:
        return Selection(_feature_for_config(name, config), name)
    if _find_owners(name, ["timm"]):  # the folder is named after an architecture
        return Selection("timm", f"./{name}")
    return Selection("timm", name)


def _select_repository(name: str) -> Selection:
    """Download the config of a Hub repository, and select the feature that runs it."""
    repository, revision = split_revision(name)
    location = Weights(repository=repository, revision=revision, filenames=(CONFIG_FILE,))
    command = f"video-features weights fetch {shell_quote(name)}"  # suggested if the download fails
    try:
        config = _read_config(resolve_weights(location, model=name, setting=None, command=command).path)
    except WeightsError as error:
        _raise_if_misspelled(name, _list_hub_models(), error)
        raise
    if "pretrained_cfg" in config:  # only timm writes this key
        return Selection("timm", TIMM_PREFIX + name)
    return Selection(_feature_for_config(name, config), name)


def _feature_for_config(name: str, config: Mapping[str, Any]) -> str:
    """Return the feature that runs a transformers checkpoint."""
    from . import embeddinggemma, hf_audio, hf_video, pe_av  # keeps --help fast

    model_type = str(config.get("model_type"))
    if model_type in hf_audio.WINDOW_BUILDERS:
        return "hf_audio"
    if model_type == pe_av.MODEL_TYPE:
        return "pe_av"
    if model_type == embeddinggemma.MODEL_TYPE:
        return "embeddinggemma"
    if model_type in hf_video.ENCODER_TRAITS or "num_frames" in config:
        return "hf_video"
    if IMAGE_CONFIG_KEYS & config.keys():
        return "hf_image"
    raise SettingsError(
        f"{name} has the model type {model_type}, which is not a supported image, video or audio encoder",
        hints=["see `video-features models`", *UNSUPPORTED_MODEL_HINTS],
    )
