"""The Python classes of v-iashin/video_features ("the reference"), so that its programs only change their imports.

    from video_features.reference import ExtractI3D, build_cfg_path

    args = OmegaConf.load(build_cfg_path("i3d"))
    arrays = ExtractI3D(args).extract("video.mp4")

New programs should use `video_features.load`.
"""

import logging
import os
import random
import tempfile
import weakref
from collections.abc import Iterable, Mapping, MutableMapping
from contextlib import ExitStack
from dataclasses import fields, replace
from pathlib import Path
from typing import Any, ClassVar

import numpy as np
import yaml

from ._utils.data_frames import COLUMN_HINT, reject_data_frame
from ._utils.log_once import log_once
from ._utils.logs import log_and_ignore
from .api import Features, load, open_video
from .errors import DamagedError, MediaError, SettingsError, TooShortError, WriteError, failure_reason, iter_causes
from .extraction.stream import list_outputs
from .inputs.tables.table_readers import read_limited_text
from .media.video_spec import Video
from .messages import Message
from .models import r21d, registry
from .models.extractor import Extractor, get_load_arguments, load_core
from .outputs.edited_files import can_open
from .outputs.file_names import OutputPaths
from .outputs.formats import Format, check_format, numpy, pickle
from .outputs.readers.layouts.array_files import read_array, translate_read_errors
from .outputs.readers.layouts.reference_outputs import I3D_KEYS, TIMING_KEYS
from .runner.job import print_arrays
from .runner.notices import describe_idle_tensor_cores
from .runner.resume.bare_arrays import find_other_clip_count
from .runner.resume.folder_survey import REENCODING_SETTINGS
from .runner.uncorrected_inputs import UncorrectedInputs
from .runtimes.base import Array
from .runtimes.devices import choose_available_device
from .settings import reference_config
from .storage import Storage, open_storage
from .storage.atomic_write import write_file_atomically
from .storage.caches.disk_cache import cache_folder
from .storage.journal import UnsavedJournal
from .storage.owned_files import OwnedFiles, Policy
from .storage.paths.locations import is_remote, parse_location
from .storage.write_guard import PathLike, WriteGuard

__all__ = [
    *("ExtractCLIP", "ExtractI3D", "ExtractPWC", "ExtractR21D", "ExtractRAFT", "ExtractResNet", "ExtractS3D"),
    *("ExtractTIMM", "ExtractVGGish", "build_cfg_path", "form_list_from_user_input", "sanity_check"),
]

log = logging.getLogger(__name__)

FORMATS = {"save_numpy": numpy.FORMAT, "save_pickle": pickle.FORMAT}
# With these settings of ours, the reference's timestamps would be wrong, because they are computed from row numbers.
TIME_SETTINGS = {"every", "steps", "segments", "per", "keyframes", "min_change", "frame_step", "sampling", "first_clip"}
# A program can replace these parts of the reference's classes. Here, that would have no effect.
INTERNALS = ("transforms", "resize_transforms", "i3d_transforms", "run_on_a_batch", "run_on_a_stack", "maybe_show_pred")
INTERNAL_MODULES = ("flow_xtr_model", "class_head")  # likewise, in `name2module`
OLD_CALL_MESSAGE = (
    "load_model and extract take no device or model, as they did in v-iashin/video_features until August 2022; "
    "set args.device, and call extractor.extract(video_path)"
)

_checked_folders: set[tuple[Path, str, str]] = set()  # (working directory, output_path, ending of the file names)


def build_cfg_path(feature_type: str) -> Path:
    """Return `configs/FEATURE.yml` in a clone of the reference, and elsewhere a file with the reference's defaults."""
    path = reference_config.find_clone_config(feature_type)
    if path is not None:
        return path
    content = yaml.safe_dump(reference_config.get_reference_defaults(feature_type), sort_keys=False).encode()
    relative = Path("configs", f"{feature_type}.yml")
    if os.path.lexists(relative):
        log.warning("%s is not in a clone of v-iashin/video_features; to use that file, load it by its path", relative)
    path = cache_folder() / relative
    try:
        write_file_atomically(path, lambda file: file.write(content))
    except WriteError as error:
        log.debug("Using a temporary folder: %s", error)
        path = Path(tempfile.mkdtemp(), relative.name)
        path.write_bytes(content)
    return path


def sanity_check(args: Any) -> None:
    """Check the arguments, and append `FEATURE/MODEL` to their `output_path` and `tmp_path`.

    If their GPU is unavailable, warn and replace `args.device`. The classes check the model's settings.

    Raises:
        SettingsError: There are no videos, two videos have the same stem, or the two folders are the same.
    """
    feature = _get_argument(args, "feature_type")
    defaults = reference_config.get_reference_defaults(feature)
    values = defaults | {key: value for key in defaults if (value := _get_argument(args, key)) is not None}
    paths = _read_video_paths(values["video_paths"], values["file_with_video_paths"])
    if not paths and not values["file_with_video_paths"]:
        raise SettingsError("no videos: video_paths is empty")
    paths_by_stem: dict[str, PathLike] = {}
    for path in paths:
        stem = Path(path).stem
        if stem in paths_by_stem:
            cause = f"{paths_by_stem[stem]} and {path} would be saved under the same name"
            raise SettingsError(cause, hints=["list each name once, or use video_features.extract"])
        paths_by_stem[stem] = path
    reference_config.check_folders_differ(values["output_path"], values["tmp_path"])
    if _get_argument(args, "device_ids") is not None:
        log.warning("device_ids is ignored; to choose a GPU, set device")
    if "cuda" in str(values["device"]):
        _set_argument(args, "device", str(choose_available_device(str(values["device"]))))
    model_name = _get_argument(args, "model_name")
    subfolders = [feature] if model_name is None else [feature, model_name.replace("/", "_")]
    for key in ("output_path", "tmp_path"):
        _set_argument(args, key, os.path.join(values[key], *subfolders))  # noqa: PTH118  # it may be a URL


def form_list_from_user_input(
    video_paths: PathLike | Iterable[PathLike] | None = None,
    file_with_video_paths: PathLike | None = None,
    to_shuffle: bool = True,
) -> list[PathLike]:
    """Return the videos as a list, and warn about those that do not exist.

    Args:
        video_paths: One path, or several.
        file_with_video_paths: A text file with one path per line. It takes precedence over `video_paths`.
        to_shuffle: Whether to shuffle the list, so that several jobs rarely extract the same video at once.
    """
    paths = _read_video_paths(video_paths, file_with_video_paths)
    if file_with_video_paths and video_paths is not None:
        log.warning("video_paths is ignored, because file_with_video_paths is set")
    for path in paths:
        if not is_remote(str(path)) and not os.path.exists(path):  # noqa: PTH110  # `Path.exists` may raise
            log.warning("%s: no such file", path)
    if to_shuffle:
        random.shuffle(paths)
    return paths


def _read_video_paths(video_paths: PathLike | Iterable[PathLike] | None, file: PathLike | None) -> list[PathLike]:
    reject_data_frame("video_paths", video_paths, f"{COLUMN_HINT}, or save that column for file_with_video_paths")
    reject_data_frame("file_with_video_paths", file, "save its paths as a text file, with one path per line")
    if file:
        lines = read_limited_text(str(file)).split("\n")
        return [line for line in lines if line.strip()]
    if video_paths is None:
        raise SettingsError("no videos: set video_paths or file_with_video_paths")
    return [video_paths] if isinstance(video_paths, str | os.PathLike) else list(video_paths)


class BaseExtractor:
    """Loads a model, and returns or saves its features in the reference's form.

    Args:
        args: Any object with attributes, such as an OmegaConf config or a `Namespace`. The reference's keys become
            attributes of the extractor. The feature's other settings, such as `weights` and `fast`, work too, and
            so does `source_fps`.
    """

    feature_type: ClassVar[str]
    on_extraction: str
    output_path: PathLike
    step_size: int | None
    source_fps: float | None = None
    _dtype: ClassVar[type] = np.float64
    _timing_keys: ClassVar[tuple[str, ...]] = TIMING_KEYS
    _num_extra_timestamps: ClassVar[int] = 0

    def __init__(self, args: Any) -> None:
        for key, default in reference_config.get_reference_defaults(self.feature_type).items():
            value = _get_argument(args, key)
            if key not in ("feature_type", "config", "video_paths", "file_with_video_paths"):
                setattr(self, key, default if value is None else value)
        self.source_fps = _get_argument(args, "source_fps")
        self._own_settings = _read_own_settings(self.feature_type, args)
        self._loaded_settings: dict[str, Any] | None = None
        self.name2module = self.load_model()
        self._uncorrected = UncorrectedInputs()
        weakref.finalize(self, self._uncorrected.warn)  # these programs have no other end of a run

    def load_model(self, device: None = None) -> dict[str, Extractor]:
        """Load the model if its settings have changed, and return `{"model": extractor}`, with `load`'s extractor."""
        if device is not None:
            raise SettingsError(OLD_CALL_MESSAGE)
        settings = self._collect_settings()
        if settings != self._loaded_settings:
            self._extractor = load(self.feature_type, **settings)
            for key in ("stack_size", "step_size"):  # R(2+1)D's defaults depend on the model
                if getattr(self, key, 0) is None:
                    setattr(self, key, getattr(self._extractor.settings, key))
            self._loaded_settings = self._collect_settings()
            self.name2module = {"model": self._extractor}
            core = load_core(self._extractor)
            keys = [output.key for output in list_outputs(core.streams)]
            self.output_feat_keys = [*keys, *self._timing_keys]
            assert core.device is not None
            hint = describe_idle_tensor_cores(core, core.device, get_load_arguments(self._extractor).origins)
            if hint is not None:
                log_once(hint)  # as a warning, because these programs do not set up logging
        return self.name2module

    def extract(self, video_path: PathLike, *legacy_arguments: object) -> dict[str, Array]:
        """Return an array for each of `output_feat_keys`. A video that is too short gives empty arrays, and a warning.

        Raises:
            MediaError: The video cannot be read.
        """
        if legacy_arguments:
            raise SettingsError(OLD_CALL_MESSAGE)
        self._check_internals()
        BaseExtractor.load_model(self)  # the program may have changed an attribute
        arrays: dict[str, Array]
        try:
            features = self._extractor.extract(video_path, source_fps=self.source_fps)
            self._uncorrected.add(str(video_path), features)
            arrays = {key: np.array(features.select(key).embeddings, self._dtype) for key in features.values}
            if self._timing_keys:
                arrays["fps"] = np.array(features.fps)
                arrays["timestamps_ms"] = self._compute_timestamps_ms(features, video_path)
        except MediaError as error:
            too_short = next((cause for cause in iter_causes(error) if isinstance(cause, TooShortError)), None)
            if too_short is None:
                raise
            log.warning(Message("{}, so its arrays are empty", error).cause)
            timing = {"fps": np.array(too_short.fps), "timestamps_ms": np.zeros(self._num_extra_timestamps)}
            return {key: timing.get(key, np.array([], self._dtype)) for key in self.output_feat_keys}
        for key, steps in (features.predictions or {}).items():
            for step in steps:
                print(f"{key}  {step.start_seconds:.2f}-{step.end_seconds:.2f} s\n{step.as_table()}\n")
        return arrays

    def _extract(self, video_path: PathLike) -> None:
        """Print or save a video's features, unless they are saved. As in the reference, a bad video is only logged."""
        try:
            if not self.is_already_exist(video_path):
                self.action_on_extraction(self.extract(video_path), video_path)
        except SettingsError:  # every video would fail
            raise
        except Exception as error:
            log.error(failure_reason(error, str(video_path)), exc_info=not isinstance(error, MediaError))

    def action_on_extraction(self, feats_dict: Mapping[str, Array], video_path: PathLike) -> None:
        """Print the arrays, or save each as `STEM_KEY.npy` or `STEM_KEY.pkl` in `output_path`."""
        if self.on_extraction == "print":
            print_arrays(feats_dict)
            return
        if self.is_already_exist(video_path):  # another job may have been faster
            return
        storage, paths, format = self._locate_outputs(video_path)
        paths.check_no_collision(storage)
        self._warn_if_folder_is_reencoded(storage, format)
        policy = Policy(is_disposable=lambda name: not can_open(storage, name))
        files = OwnedFiles(storage, UnsavedJournal(storage), policy=policy, is_input=WriteGuard(video_path).is_input)
        with ExitStack() as stack:  # no file is renamed into place before all are written
            for key, array in feats_dict.items():
                temporary = stack.enter_context(files.write(paths.array(key, format)))
                with temporary.open("wb") as file:
                    format.dump(array, file)

    def is_already_exist(self, video_path: PathLike) -> bool:
        """Return whether all of the video's files load, or belong to an output that has this package's metadata."""
        if self.on_extraction == "print":
            return False
        storage, paths, format = self._locate_outputs(video_path)
        features = [self.feature_type]
        if self._timing_keys and storage.size(paths.array("timestamps_ms", format)) is not None:
            features += registry.names()  # every feature gives its timestamps the same file name
        sidecars = (replace(paths, feature=feature).sidecar for feature in features)
        sidecar = next((name for name in sidecars if storage.size(name) is not None), None)
        if sidecar is not None:
            log.warning(
                "%s is skipped, because a run of video-features has saved it (%s); for the files of "
                "v-iashin/video_features, choose another output_path",
                video_path,
                storage.location(sidecar),
            )
            return True
        for name in (paths.array(key, format) for key in self.output_feat_keys):
            if storage.size(name) is None:
                return False
            try:
                with translate_read_errors(storage, name):
                    array = read_array(storage, name, format)
            except DamagedError as error:
                log.debug("Extracting %s again: %s", video_path, error.problem)
                return False
        print(f"{video_path}: skipped, because its features exist in {self.output_path}")
        if not self._timing_keys and array.ndim == 2:  # a subclass may have pooled the clips
            self._warn_if_other_clips(len(array), video_path)
        return True

    def _warn_if_other_clips(self, num_saved: int, video_path: PathLike) -> None:
        BaseExtractor.load_model(self)  # the program may have changed an attribute
        with log_and_ignore(MediaError, log, "Cannot count the clips of %s", video_path):
            mismatch = find_other_clip_count(num_saved, load_core(self._extractor), Video(video_path), self.source_fps)
            if mismatch is not None:
                hint = "to extract it again, delete its file, or choose another output_path"
                log.warning(Message("{}: its features are kept, but {}", video_path, mismatch, hints=[hint]))

    def _warn_if_folder_is_reencoded(self, storage: Storage, format: Format) -> None:
        """Before the first write to a folder, warn if it has features that may come from re-encoded videos."""
        setting = next((name for name in REENCODING_SETTINGS if getattr(self, name, None)), None)
        ending = f"_{self.output_feat_keys[0]}{format.suffix}"
        folder = (Path.cwd(), str(self.output_path), ending)
        if setting is None or folder in _checked_folders:
            return
        _checked_folders.add(folder)
        names = storage.list_folder("")
        stems = (name.removesuffix(ending) for name in names if name.endswith(ending))
        if any(OutputPaths("", stem, self.feature_type).sidecar not in names for stem in stems):
            log.warning(
                "%s already has features; if they are from v-iashin/video_features, which re-encodes videos for %s, "
                "the new ones are not comparable with them, so extract all videos again into a new folder",
                self.output_path,
                setting,
            )

    def _locate_outputs(self, video_path: PathLike) -> tuple[Storage, OutputPaths, Format]:
        if self.on_extraction not in FORMATS:
            check_format(self.on_extraction)
            raise SettingsError(f"this class cannot write {self.on_extraction}", hints=["use video_features.extract"])
        paths = OutputPaths("", Path(video_path).stem, self.feature_type)
        return open_storage(parse_location(self.output_path)), paths, FORMATS[self.on_extraction]

    def _collect_settings(self) -> dict[str, Any]:
        keys = [*reference_config.MODEL_DEFAULTS[self.feature_type], "device", "show_pred"]
        values = {key: getattr(self, key) for key in keys}
        inputs = reference_config.get_reference_inputs(self.feature_type, registry.family(self.feature_type).Settings)
        settings = inputs | reference_config.drop_stock_values(self.feature_type, values) | self._own_settings
        if "weights" in settings and "model_name" in values:  # a CLIP checkpoint may need even the stock name
            settings["model_name"] = values["model_name"]
        if "stack_size" in settings and settings.keys().isdisjoint(["every", "steps"]):
            settings["step_size"] = self._get_step_size()  # in the reference, it does not follow `stack_size`
        return settings

    def _get_step_size(self) -> int | None:
        return self.step_size

    def _check_internals(self) -> None:
        replaced = [name for name in INTERNALS if hasattr(self, name)]
        if self.feature_type in ("raft", "pwc") and hasattr(self, "ckpt_path"):
            replaced.append("ckpt_path")
        if self._loaded_settings is None or self.name2module.get("model") is not self._extractor:
            replaced.append("model")
        else:
            replaced += [name for name in INTERNAL_MODULES if name in self.name2module]
        if replaced:
            hint = "for your own checkpoint, set args.weights; for your own code, pass a module to video_features.load"
            raise SettingsError(f"{type(self).__name__} cannot use a replaced {replaced[0]}", hints=[hint])

    def _compute_timestamps_ms(self, features: Features, video_path: PathLike) -> Array:
        if TIME_SETTINGS.isdisjoint(self._own_settings):
            return np.arange(len(features) + self._num_extra_timestamps) / features.fps * 1000
        if self._num_extra_timestamps:
            return np.append(features.timestamps_ms, features.timestamps_ms[-1] + 1000 / features.fps)
        return features.timestamps_ms


class ExtractI3D(BaseExtractor):
    """Returns `rgb` and `flow`, float64 (N, 1024), `fps`, and the `timestamps_ms` of each clip's last frame."""

    feature_type = "i3d"
    stack_size: int
    step_size: int
    streams: list[str] | str | None

    def _collect_settings(self) -> dict[str, Any]:
        if self.streams is None or isinstance(self.streams, str):  # the reference's attribute is a list
            self.streams = [self.streams] if self.streams else list(I3D_KEYS)
        settings = super()._collect_settings()
        settings["streams"] = None if set(self.streams) == set(I3D_KEYS) else ",".join(self.streams)
        if settings.keys().isdisjoint(["every", "steps"]):  # the reference never skips frames between clips
            settings["step_size"] = reference_config.limit_i3d_step(int(self.step_size), int(self.stack_size))
        return settings

    def _compute_timestamps_ms(self, features: Features, video_path: PathLike) -> Array:
        settings = self._collect_settings()
        chosen = {name for name, value in settings.items() if value is not None}
        has_last_clip = settings.get("tail", "drop") != "drop"
        if has_last_clip or not chosen.isdisjoint([*TIME_SETTINGS, "extraction_total", "video_stream"]):
            return features.end_timestamps_ms - 1000 / features.fps
        if "extraction_fps" in settings:
            num_frames = round((features.end_seconds[-1] - features.start_seconds[0]) * features.fps)
            frame_seconds = np.arange(num_frames) / features.fps
        else:
            with open_video(video_path, source_fps=self.source_fps) as video:
                frame_seconds = video.frame_seconds - video.frame_seconds[0]
        last_frames = np.arange(len(features)) * settings["step_size"] + int(self.stack_size)
        if last_frames[0] >= len(frame_seconds):  # unlike the reference's, our rgb stream does without this frame
            cause = f"{video_path}: too short for i3d: one embedding needs at least {last_frames[0] + 1} frames"
            raise TooShortError(cause, fps=features.fps)
        return frame_seconds[last_frames] * 1000


class ExtractR21D(BaseExtractor):
    """Returns `r21d`, float64 (N, 512)."""

    feature_type = "r21d"
    model_name: str
    _timing_keys = ()

    def _get_step_size(self) -> int:
        r21d.R2Plus1D.check_model_name(self.model_name)
        return self.step_size or r21d.VARIANTS[self.model_name].clip_length


class ExtractS3D(BaseExtractor):
    """Returns `s3d`, float64 (N, 1024)."""

    feature_type = "s3d"
    _timing_keys = ()


class ExtractVGGish(BaseExtractor):
    """Returns `vggish`, float32 (N, 128)."""

    feature_type = "vggish"
    _dtype = np.float32
    _timing_keys = ()


class ExtractResNet(BaseExtractor):
    """Returns `resnet`, float64 (N, D), `fps` and `timestamps_ms`."""

    feature_type = "resnet"


class ExtractCLIP(BaseExtractor):
    """Returns `clip`, float64 (N, D), `fps` and `timestamps_ms`."""

    feature_type = "clip"


class ExtractTIMM(BaseExtractor):
    """Returns `timm`, float64 (N, D), `fps` and `timestamps_ms`."""

    feature_type = "timm"


class ExtractRAFT(BaseExtractor):
    """Returns `raft`, float64 (N, 2, H, W), `fps`, and the `timestamps_ms` of all N + 1 frames."""

    feature_type = "raft"
    _num_extra_timestamps = 1


class ExtractPWC(BaseExtractor):
    """Returns `pwc`, float64 (N, 2, H, W), `fps`, and the `timestamps_ms` of all N + 1 frames."""

    feature_type = "pwc"
    _num_extra_timestamps = 1


def _get_argument(args: Any, name: str) -> Any:
    return args.get(name) if isinstance(args, Mapping) else getattr(args, name, None)


def _set_argument(args: Any, name: str, value: Any) -> None:
    if isinstance(args, MutableMapping):
        args[name] = value
    else:
        setattr(args, name, value)


def _read_own_settings(feature: str, args: Any) -> dict[str, Any]:
    """Return the attributes of `args` that are settings of the feature here, but not in the reference."""
    settings_class = registry.family(feature).Settings
    if _get_argument(args, "recipe") is not None:
        log.warning("args.recipe is ignored; for a recipe, use video_features.extract")
    inputs = reference_config.get_reference_inputs(feature, settings_class)
    settings = {}
    for field in fields(settings_class):
        name = field.name
        value = _get_argument(args, name)
        if name == "colours" and value is None:
            value = _get_argument(args, "colors")
        if value is None or name in reference_config.MODEL_DEFAULTS[feature]:
            continue
        if not reference_config.accept_own_setting(settings_class, name, value, "args"):
            continue
        if field.metadata["changes_values"] and name not in reference_config.MATCHING_SETTINGS:
            if str(value) != str(inputs.get(name, field.default)):
                log.warning("args.%s=%s changes the features; if it has another purpose, rename it", name, value)
            elif name != "precision":  # an explicit fp32 limits what `fast` chooses
                continue
        settings[name] = value
    return settings
