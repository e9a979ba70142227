"""`Extractor`: what `load` returns, and how it is pickled. Its `ExtractorCore` does the work."""

import hashlib
from collections.abc import Generator, Mapping
from dataclasses import dataclass, field, fields
from functools import lru_cache
from pathlib import PurePath
from typing import Any

from .._utils.process import is_user_worker
from ..extraction.extractor import ExtractorCore
from ..media import Source
from ..media.identification.identity import Frames
from ..media.video_spec import Video
from ..messages import ALIASES
from ..results import Features
from ..settings import FeatureSettings, RunSettings
from ..settings.column_map import parse_column_map
from ..settings.origins import SettingOrigins
from ..settings.parsing import get_model_name, is_model_field
from ..settings.player_defaults import resolve_auto
from ..settings.recipes.recipe import to_absolute_recipe
from . import registry
from .custom.base import FeatureRef, PackedSettings
from .loading import build_extractors, load_extractor, watch_for_filler

MAX_RESTORED_EXTRACTORS = 8  # how many unpickled extractors a worker process keeps loaded between tasks
MAX_SETTINGS_CHARACTERS = 100  # in `repr`


@dataclass(frozen=True, kw_only=True)
class LoadArguments:
    """All that is needed to build an extractor from `load` again. It is pickled in place of the extractor.

    Attributes:
        settings: The setting values of the feature, and then of its segmenter, by feature name. They are plain
            dictionaries, because a settings class that is created at run time cannot be pickled.
        fingerprint: A hash of the settings, checkpoints and segment table when `load` was called. Workers cache
            extractors by their arguments, so replacing one of these files makes a worker build a new extractor.
        origins: Who has set each of the feature's settings.
    """

    feature: FeatureRef
    name: str
    settings: Mapping[str, Mapping[str, Any]] = field(hash=False)
    device: str | None
    show_pred: bool
    fingerprint: str
    recipe: str | None
    origins: SettingOrigins = field(hash=False)
    column_map: str | None


class Extractor:
    """A loaded model with its settings. Get one from `load`, and call `extract` for each video.

    The model stays in memory between calls, and nothing is saved. Threads may share an extractor. It can be pickled
    for worker processes, which load the model on first use. To save the features of many videos, pass the extractor to
    `video_features.extract` in place of a feature name. `embed_text` also accepts an extractor.

    Examples:
        ```python
        clip = load("clip", fps=1)
        features = clip.extract("a.mp4")
        features.embeddings, features.start_seconds  # (N, 512) and (N,)
        ```

    Attributes:
        feature: The feature name, such as "clip".
        name: The name that selected the extractor: the feature, or a model such as "siglip". Unique within a run.
        settings: Model name, sampling rate, batch size and so on.
    """

    name: str

    def __init__(self, arguments: LoadArguments, core: ExtractorCore | None = None) -> None:
        self.name = arguments.name
        self._arguments = arguments
        self._core = core

    @property
    def feature(self) -> str:
        return get_core(self).feature

    @property
    def settings(self) -> FeatureSettings:
        return get_core(self).settings

    def extract(
        self,
        source: Source | Frames | Video,
        *,
        source_fps: float | None = None,
        start_seconds: float | None = None,
        end_seconds: float | None = None,
    ) -> Features:
        """Extract the features of one video, audio file, folder of images or array.

        Args:
            source: A path, a URL, a `Video`, which may have a time range, or uint8 frames in RGB or gray: an array or
                tensor (T, H, W, 3) or (T, 3, H, W), or a list or generator of such frames or of PIL images. Also a
                member of an archive (`shard.tar/a.mp4`), a `.npy` file of frames, bytes, a binary file, a cell of
                `datasets`, or torchcodec's `VideoDecoder`.
            source_fps: The frame rate of image folders, arrays, and raw streams that declare none, such as MJPEG.
            start_seconds: The start of the time range to extract. By default, the start of the source.
            end_seconds: The end of the time range, exclusive. By default, the end of the source.

        Raises:
            MediaError: The source cannot be read to the end, or is too short for one embedding.
            SettingsError: The rate or the time range is invalid, or a time range is given twice.
        """
        core = load_core(self)
        return core.extract(source, source_fps=source_fps, start_seconds=start_seconds, end_seconds=end_seconds)

    def iter_extract(
        self,
        source: Source | Frames | Video,
        *,
        source_fps: float | None = None,
        start_seconds: float | None = None,
        end_seconds: float | None = None,
    ) -> Generator[Features]:
        """Yield the features of one video in pieces, while it is read. Leaving the loop stops the work.

        It takes the same arguments as `extract`. A generator of frames or a pipe may be endless. Such a source is read
        in another thread, a few frames ahead, and each frame is copied.

        Yields:
            One or more consecutive time steps. Joined together, they are the result of `extract`.

        Raises:
            MediaError: The source cannot be read to the end, or is too short for one embedding.
            SettingsError: The source is a generator or a pipe, and a setting needs its length.
        """
        core = load_core(self)
        yield from core.iter_extract(
            source, source_fps=source_fps, start_seconds=start_seconds, end_seconds=end_seconds
        )

    def __repr__(self) -> str:
        """Show the name, the model, the settings that differ from their defaults, and the device."""
        core = get_core(self)
        items = [repr(self.name)]
        model = get_model_name(self.settings)
        if model and model != self.name:
            items.append(f"model={model!r}")
        chosen = _list_chosen_settings(core.requested_settings or core.settings)
        if core.predicts:
            chosen.append("show_pred=True")
        # Drop the longest settings until the rest fit.
        while len(", ".join(chosen)) > MAX_SETTINGS_CHARACTERS:
            chosen.remove(max(chosen, key=len))
            if "…" not in chosen:
                chosen.append("…")
        items += chosen
        if core.device is not None:
            items.append(f"device={str(core.device)!r}")
        return f"Extractor({', '.join(items)})"

    def __reduce__(self) -> tuple[Any, ...]:
        # Unpickling builds nothing: `multiprocessing.Pool` hangs if it raises, and a worker sets its threads later.
        return Extractor, (self._arguments,)

    def __copy__(self) -> Extractor:
        return Extractor(self._arguments, self._core)

    def __dask_tokenize__(self) -> str:
        """Identify the extractor by its pickle, which Dask would otherwise load to check that it is stable."""
        import cloudpickle

        return hashlib.sha256(cloudpickle.dumps(self)).hexdigest()


def load_and_wrap(core: ExtractorCore, run: RunSettings, feature: FeatureRef, origins: SettingOrigins) -> Extractor:
    """Load the models of `core`, and wrap it."""
    load_extractor(core, run)
    values = {}
    for item in [core] if core.segmenter is None else [core, core.segmenter]:
        values[item.feature] = PackedSettings.from_settings(item.requested_settings or item.settings).values
    arguments = LoadArguments(
        feature=feature,
        name=core.name,
        settings=values,
        device=run.device,
        show_pred=run.show_pred,
        fingerprint=core.provenance().get_fingerprint(),
        recipe=None if run.recipe is None else to_absolute_recipe(run.recipe),
        origins=origins.for_extractor(core.name),
        column_map=str(run.column_map) if run.column_map else None,
    )
    return Extractor(arguments, core)


def get_load_arguments(extractor: Extractor) -> LoadArguments:
    return extractor._arguments


def get_core(extractor: Extractor) -> ExtractorCore:
    """Return an extractor's core. After unpickling, this builds it, without loading its models."""
    arguments = extractor._arguments
    core = extractor._core
    if core is None:
        # A process pool sends the pickled extractor with every task, so its workers cache the result.
        core = extractor._core = _rebuild_once(arguments) if is_user_worker() else _rebuild(arguments)
    return core


def load_core(extractor: Extractor) -> ExtractorCore:
    """Return an extractor's core, with its models loaded."""
    arguments = extractor._arguments
    core = get_core(extractor)
    if core.device is None:
        load_extractor(core, RunSettings(device=arguments.device, show_pred=arguments.show_pred))
    return core


def _rebuild(arguments: LoadArguments) -> ExtractorCore:
    """Build an extractor's core again, without loading its models."""
    feature_by_name = {str(arguments.feature): arguments.feature}
    features = {}
    for name, values in arguments.settings.items():
        features[name] = registry.family(feature_by_name.get(name, name)).Settings(**values)
    extractors = build_extractors(
        features,
        predict=arguments.show_pred,
        column_map=parse_column_map(arguments.column_map),
        feature_by_name=feature_by_name,
        origins=arguments.origins,
        device=arguments.device,
    )
    extractor = extractors[0].changed(name=arguments.name)
    watch_for_filler([extractor], arguments.recipe)
    return extractor


_rebuild_once = lru_cache(MAX_RESTORED_EXTRACTORS)(_rebuild)


def _list_chosen_settings(settings: FeatureSettings) -> list[str]:
    """Return a text such as `fps=1` for each setting that differs from its default, except for the model name."""
    defaults = {setting.name: setting.default for setting in fields(settings)}
    defaults |= resolve_auto({**defaults, "as_stored": settings.shared.as_stored})
    chosen = []
    for setting in fields(settings):
        value = getattr(settings, setting.name)
        if value == defaults[setting.name] or value == {} or is_model_field(setting):
            continue
        if isinstance(value, float) and value.is_integer():
            value = int(value)
        elif isinstance(value, PurePath):
            value = value.name
        elif isinstance(value, dict) and setting.name == "weights":
            value = {part: PurePath(path).name for part, path in value.items()}
        chosen.append(f"{ALIASES.get(setting.name, setting.name)}={value!r}")
    return chosen
