"""`Features` and `Outcome`, the results of extracting one feature from one video."""

import copy
import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from numbers import Real
from pathlib import PurePath
from typing import TYPE_CHECKING, Any, Final, Literal, SupportsIndex, cast, overload

import numpy as np
import numpy.typing as npt

from .._installation import suggest_install
from .._utils.hints import render
from .._utils.logs import log_and_ignore
from ..errors import Fault, OutputError, SettingsError, short_repr
from ..model_info.feature_traits import get_traits
from ..storage.paths.locations import Location, display_location
from ..storage.paths.memory_address import MemoryAddress
from .lazy_arrays import LazyArrays
from .predictions import Prediction
from .quality_measures import get_measure_units, split_measures
from .selectors import format_model_title
from .time_ranges import TimeRanges, check_timestamps, find_steps, find_words, to_nanosecond_ranges
from .vectors import holds_words

if TYPE_CHECKING:
    import pandas as pd
    from matplotlib.figure import Figure

log = logging.getLogger(__name__)

SCALE_SUFFIX = "_scale"  # the int8 scales of `clip` are saved as `clip_scale`
TEXTS_KEY = "texts"  # the key under which `Features.texts` is saved
NOT_APPLICABLE: Final = "not applicable"  # an `Outcome.status`
Change = Literal["", "new", "moved", "changed"]
DICT_HINT = "features.arrays() returns a dictionary that also has fps and timestamps_ms"


class _DictMethod:
    """Raises a helpful error for dict methods such as `keys`, because v-iashin/video_features returns a dict."""

    def __get__(self, instance: object, owner: type) -> _DictMethod:
        if instance is not None:
            raise AttributeError(f"Features is not a dictionary; {DICT_HINT}")
        return self


@dataclass(frozen=True, eq=False)
class Features[Array = npt.NDArray[np.floating[Any]]]:
    """One feature of one video, as a sequence of N time steps. Axis 0 of every array is the time step.

    `np.asarray(features)` is `embeddings`, `features[2]` one embedding, and `features[1:3]` the `Features` of those
    steps. `==` compares the arrays, timestamps and texts, or only the metadata if the arrays are loaded lazily.
    With `to="torch"`, the type is `Features[torch.Tensor]`.

    Attributes:
        values: `{key: (N, …)}` as stored: float32 by default, and memory-mapped if loaded from `.npy` files. For a
            model with a single output, the key is the feature name.
        start_seconds: float64 (N,). The start of each step, from the start of the container. Without
            `fps`, it is the presentation time of the step's first frame. With `fps`, it is a point of the
            sampling grid, and the step's middle frame is embedded unless `sampling` says otherwise.
        end_seconds: float64 (N,). The end of each step.
        fps: The rate of the sampled frames: the setting `fps`, or else the source's average rate. For audio, the number
            of steps per second.
        padded_frames: int64 (N,) with `tail="pad"`, or if a video was shorter than a clip, else None. For video, how
            many frames of each step are repeats. For audio, how many spectrogram frames extend past its end.
        predictions: `{key: one prediction per step}` with `show_pred`, else None.
        record: The metadata (settings, weights, library versions and source), as in the JSON sidecar file.
        scales: `{key: float32 (N,)}` with `dtype="int8"`, else None. The values are then int8, and `embeddings[k]` is
            `values[key][k] * scales[key][k]`. Outputs that are integers have no scale.
        texts: One string per step, or None. For `speech`, each string is a word, and for `caption`, a caption. For
            embeddings with `segments="sentences"`, each string is the sentence that is spoken.
        extractor_name: The name that was given to `extract`, `load` or `load_features`, such as "siglip", or "".
        warnings: One sentence for each problem found in the video, such as data that was repaired or skipped.
            They are not part of the saved features, so `load_features` returns none.
    """

    values: Mapping[str, Array]
    start_seconds: npt.NDArray[np.float64]
    end_seconds: npt.NDArray[np.float64]
    fps: float
    padded_frames: npt.NDArray[np.int64] | None = None
    predictions: dict[str, list[Prediction]] | None = None
    record: dict[str, Any] = field(default_factory=dict)
    scales: Mapping[str, npt.NDArray[np.float32]] | None = None
    texts: list[str] | None = field(default=None, kw_only=True)
    output_name: str = field(default="", kw_only=True, compare=False)  # see `name`
    extractor_name: str = field(default="", kw_only=True, compare=False)
    warnings: tuple[str, ...] = field(default=(), kw_only=True, compare=False)

    # Makes NumPy defer `array == features` to our `__eq__`, instead of loading the embeddings to compare them.
    __array_priority__ = 1

    def __post_init__(self) -> None:
        lengths = {key: shape[0] for key, shape in self.shapes.items()}
        lengths |= {"start_seconds": len(self.start_seconds), "end_seconds": len(self.end_seconds)}
        if self.padded_frames is not None:
            lengths["padded_frames"] = len(self.padded_frames)
        if self.texts is not None:
            if TEXTS_KEY in self.values:
                raise ValueError(f"features with texts cannot have an array named {TEXTS_KEY!r}")
            lengths[TEXTS_KEY] = len(self.texts)
        lengths |= {f"predictions of {key}": len(steps) for key, steps in (self.predictions or {}).items()}
        if len(set(lengths.values())) > 1:
            raise ValueError(f"expected the same number of time steps in every array, found lengths {lengths}")

    def __len__(self) -> int:
        """Return the number of time steps."""
        return len(self.start_seconds)

    def __array__(self, dtype: npt.DTypeLike | None = None, copy: bool | None = None) -> npt.NDArray[Any]:
        embeddings = np.asarray(self.embeddings, dtype)
        return embeddings.copy() if copy else embeddings

    @overload
    def __getitem__(self, index: slice | list[int] | npt.NDArray[Any]) -> Features[Array]: ...
    @overload
    def __getitem__(self, index: SupportsIndex | str | tuple[Any, ...]) -> Array: ...
    def __getitem__(self, index: Any) -> Features[Array] | Array:
        """Index the features by time step or by key.

        A slice, a list or a mask returns the `Features` of those steps. An integer returns one step's embedding, and a
        tuple indexes `embeddings`. A string returns the array with that key.
        """
        if isinstance(index, str):
            if index not in self.values:
                raise KeyError(f"{index} is not among the feature arrays ({', '.join(self.values)}); {DICT_HINT}")
            return self.values[index]
        if isinstance(index, tuple):
            return cast(Any, self.embeddings)[index]
        steps = np.arange(len(self))[index]
        features = self._take(list(self.values), steps.reshape(-1))
        if steps.ndim == 0:  # an integer index
            return cast(Any, features.embeddings)[0]
        return features

    items = _DictMethod()
    keys = _DictMethod()
    get = _DictMethod()

    def __contains__(self, key: object) -> bool:
        """Return whether `values` has an array with this key."""
        return isinstance(key, str) and key in self.values

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Features):
            return False if isinstance(other, np.ndarray) else NotImplemented  # NumPy would read the embeddings
        if self is other:
            return True
        if not self._may_download and not other._may_download:
            # Reading fails if a file was changed or removed.
            with log_and_ignore(OutputError, log, "Comparing metadata in place of arrays"):
                return _are_arrays_equal(self.arrays(), other.arrays())
        return bool(self.record) and self.record == other.record

    @property
    def _may_download(self) -> bool:
        return isinstance(self.values, LazyArrays) and self.values.is_remote

    def __repr__(self) -> str:
        parts = {"name": self.name, "feature": self.feature, "model_name": self.model_name}
        return _format_repr("Features", {**parts, "shapes": self._get_known_shapes(), "warnings": self.warnings})

    def _get_known_shapes(self) -> dict[str, tuple[int, ...]] | None:
        """Return `shapes`, or None if a file is unreadable. `LazyFeatures` overrides this to read no files."""
        try:
            return self.shapes
        except OutputError:
            return None

    @property
    def embeddings(self) -> Array:
        """The values as float32 (N, …), with int8 rescaled. A tensor if they were loaded with `to="torch"`.

        A model's own integers, such as token IDs, keep their type. Each access reads or converts the values again, so
        assign the result to a variable before a loop. Modifying it never changes a file.

        Raises:
            SettingsError: There are several arrays, as for I3D. Choose one with `select`.
        """
        key, *others = self.values
        if others:
            raise SettingsError(
                f"{self._label} has several arrays, {', '.join(map(repr, self.values))}; "
                f"choose one: features.select({key!r}).embeddings"
            )
        arrays = LazyArrays.wrap(self.values)
        array = self.read_float32(key) if key in (self.scales or {}) else arrays.read(key)
        if not np.issubdtype(array.dtype, np.integer):
            array = array.astype(np.float32, copy=False)
        return cast(Array, arrays.convert(array))

    @property
    def measures(self) -> dict[str, npt.NDArray[np.float32]]:
        """The values of `quality`, `ask` or `caption` by name, as float32 (N,).

        `quality` has measures such as "sharpness"; its "loudness" is NaN without audio. `ask` has the probability of
        "yes" for each question, or NaN without an answer. `caption` has "caption_truncated", which is 0 or 1.

        Raises:
            SettingsError: The feature has no measures.
        """
        for key, shape in self.shapes.items():
            if get_measure_units(key, shape, self.record):
                return split_measures(self.read_float32(key), self.record)
        raise SettingsError(
            f"{self._label} has no measures, which only the built-in quality, ask and caption have; use `embeddings`"
        )

    @property
    def name(self) -> str:
        """The video's output name: `a` for `a.mp4`, `folder/a` with `layout="mirror"`, or its id."""
        if self.output_name:
            return self.output_name
        return PurePath(self.source).stem if MemoryAddress.parse(self.source) is None else "array"

    @property
    def _label(self) -> str:
        return f"{self.extractor_name or self.feature or 'the feature'} of {self.name!r}"

    @property
    def shapes(self) -> dict[str, tuple[int, ...]]:
        """The shapes of `values`, as `{key: (N, …)}`."""
        if isinstance(self.values, LazyArrays):
            return {key: self.values.shape(key) for key in self.values}
        return {key: cast(Any, array).shape for key, array in self.values.items()}

    @property
    def feature(self) -> str:
        """The feature name, or "" if unknown."""
        return str(self.record.get("feature", ""))

    @property
    def model_name(self) -> str:
        """The model name, or "" if the feature has only one model."""
        return str(self.record.get("settings", {}).get("model_name") or "")

    @property
    def source(self) -> str:
        """The video's absolute path, its URL without credentials, query and fragment, or "" if unknown."""
        path = self.record.get("source", {}).get("path", "")
        return display_location(str(path))  # legacy metadata may contain credentials

    @property
    def timestamps_ms(self) -> npt.NDArray[np.float64]:
        """The start of each step in milliseconds, float64 (N,)."""
        return _to_milliseconds(self.start_seconds)

    @property
    def end_timestamps_ms(self) -> npt.NDArray[np.float64]:
        """The end of each step in milliseconds, float64 (N,)."""
        return _to_milliseconds(self.end_seconds)

    def between(self, start: float, end: float, *, rule: Literal["overlap", "midpoint"] = "overlap") -> Features[Array]:
        """Return the time steps of a time range. There may be none.

        Args:
            start: In seconds, on the same timeline as `start_seconds`.
            end: In seconds, exclusive. `math.inf` is the end of the video.
            rule: "overlap" selects the steps that overlap the range, even partly. "midpoint" selects the steps whose
                midpoint is in the range, as `table` and `classify` do. If there is no such step, it selects the step
                that overlaps the range most. A step's start replaces its midpoint for features that were extracted with
                `keyframes`, `frame_step`, or `sampling` "first" or "linspace".

        Raises:
            SettingsError: The range is empty, the rule is unknown, or the features have no timestamps.
        """
        if not all(isinstance(time, Real) for time in (start, end)) or not start < end:
            raise SettingsError(
                f"between takes a start and a later end in seconds, got {short_repr(start)} and {short_repr(end)}"
            )
        check_timestamps(self.start_seconds, self.end_seconds, self._label)
        if rule == "midpoint":
            assign_to_ranges = find_words if get_traits(self.feature).finds_words else find_steps
            # The lookup handles many ranges at once. Pass a single range, and take the first result.
            ranges = TimeRanges(np.array([start], float), np.array([end], float), takes_nearest=True)
            lookup = assign_to_ranges(self, ranges)
            return self._take(list(self.values), np.unique(lookup.steps[lookup.slices()[0]]))
        if rule != "overlap":
            raise SettingsError(f"rule must be 'overlap' or 'midpoint', got {short_repr(rule)}")
        starts, ends = to_nanosecond_ranges(self.start_seconds, self.end_seconds)
        range_start, range_end = to_nanosecond_ranges(start, end)
        return self._take(list(self.values), np.flatnonzero((starts < range_end) & (ends > range_start)))

    def select(self, key: str) -> Features[Array]:
        """Return the features with only one of their arrays, such as "rgb" of I3D.

        Raises:
            SettingsError: `values` has no such key.
        """
        if key not in self.values:
            choices = ", ".join(map(repr, self.values))
            raise SettingsError(f"{self._label} has no array {key!r}; choose from {choices}")
        return self._take([key], np.arange(len(self)))

    def _take(self, keys: Sequence[str], indices: npt.NDArray[np.intp]) -> Features[Array]:
        """Return features with only the arrays `keys` and the time steps `indices`.

        If the steps are consecutive, a large array stays memory-mapped instead of being copied.
        """
        is_consecutive = len(indices) > 0 and (np.diff(indices) == 1).all()
        steps = slice(indices[0], indices[-1] + 1) if is_consecutive else indices
        values = LazyArrays.wrap(self.values)
        arrays = {key: values.read(key, steps) for key in keys}
        return Features(
            values=cast("Mapping[str, Array]", values.with_arrays(arrays)),
            start_seconds=self.start_seconds[steps],
            end_seconds=self.end_seconds[steps],
            fps=self.fps,
            padded_frames=None if self.padded_frames is None else self.padded_frames[steps],
            predictions=_take_predictions(self.predictions, keys, indices),
            record={**self.record, "shapes": {key: list(array.shape) for key, array in arrays.items()}},
            scales={key: scale[steps] for key, scale in (self.scales or {}).items() if key in keys} or None,
            texts=None if self.texts is None else [self.texts[index] for index in indices],
            output_name=self.name,
            extractor_name=self.extractor_name,
            warnings=self.warnings,
        )

    def with_name(self, name: str, extractor_name: str | None = None) -> Features[Array]:
        """Return the same features with another `name`, and `extractor_name` if given. No array is read or copied."""
        features = copy.copy(self)
        vars(features)["output_name"] = name
        vars(features)["extractor_name"] = extractor_name or self.extractor_name
        return features

    def with_warnings(self, warnings: Sequence[str]) -> Features[Array]:
        """Return the same features with other `warnings`. No array is read or copied."""
        features = copy.copy(self)
        vars(features)["warnings"] = tuple(warnings)
        return features

    def read_float32(self, key: str) -> npt.NDArray[np.float32]:
        """Return one array of `values` as float32 (N, …), with int8 rescaled. Always a NumPy array."""
        array = LazyArrays.wrap(self.values).read(key).astype(np.float32, copy=False)
        if self.scales is None or key not in self.scales:
            return array
        scale_shape = [-1] + [1] * (array.ndim - 1)  # (N, 1, …), to broadcast over each step
        return array * self.scales[key].reshape(scale_shape)

    def to_pandas(self) -> "pd.DataFrame":
        """Return a DataFrame with one row per time step.

        The columns are `video` (the `name`), `start_seconds`, `end_seconds` and `embedding`, which holds float32
        arrays. With predictions, `label` and `probability` give the top class. If the feature has several arrays,
        `embedding`, `label` and `probability` are prefixed with each array's key, as in `rgb_embedding`. With `texts`,
        there is also a column `text`. In place of `embedding`, `speech` has each word's `probability`, and `quality`,
        `ask` and `caption` have their `measures`. A question named `video` becomes `ask_video`. `to_parquet` writes
        embeddings with layers, crops or tokens as nested lists.

        Raises:
            ImportError: pandas is not installed.
        """
        return _to_data_frame(self)

    def arrays(self) -> dict[str, npt.NDArray[Any]]:
        """Return all arrays that are saved or printed, by key.

        These are the values, `fps`, `timestamps_ms`, `end_timestamps_ms` and, if present, `padded_frames`, `texts`
        and the scales, such as `clip_scale`.
        """
        times = {"timestamps_ms": self.timestamps_ms, "end_timestamps_ms": self.end_timestamps_ms}
        padded = {} if self.padded_frames is None else {"padded_frames": self.padded_frames}
        scales = {f"{key}{SCALE_SUFFIX}": scale for key, scale in (self.scales or {}).items()}
        texts = {} if self.texts is None else {TEXTS_KEY: np.array(self.texts, np.str_)}
        values: Mapping[str, Any] = self.values
        return {**values, **scales, "fps": np.array(self.fps), **times, **padded, **texts}

    def plot(self) -> "Figure":
        """Plot the features over time, and return the Matplotlib figure.

        Similar embeddings get similar colors: their first three principal components are red, green and blue. The
        components are fitted to each video, so the colors of two figures cannot be compared.

        With predictions, each top class gets a heat map row. For optical flow, a curve shows the mean magnitude in
        pixels. Each of the `measures` has a curve, and `speech` has a bar per sentence.
        The figure belongs to pyplot: `plt.show()` shows it, and `plt.close(figure)` frees it.
        Once 20 figures are open (`figure.max_open_warning`), each new plot closes the oldest plot.

        Raises:
            ValueError: There are no time steps.
            ImportError: Matplotlib, from the `view` extra, is not installed.
        """
        from .plot import plot_features

        model = format_model_title(self.extractor_name or self.feature, self.model_name)
        return plot_features(self, f"{self.source.rpartition('/')[2]} · {model}")


@dataclass(frozen=True)
class Outcome:
    """The outcome of extracting one feature from one video.

    Attributes:
        location: The video's path, the name of an array, or a URL without credentials, query and fragment.
        feature: The feature name.
        status: "done", "skipped" (a complete output with the same settings exists), "failed" or "not applicable" (the
            video lacks the frames or audio for this feature, but suits another feature of the run).
        reason: Why nothing was extracted, in one line that names the video.
        features: The features. Empty if not applicable, and None only if the status is "failed".
        files: The paths or URLs of the files that were written or already existed.
        elapsed_seconds: The time from opening the video to writing the last file.
        video_seconds: The duration of video that was read.
        error: The name of the exception class, such as "MediaError". Empty unless the status is "failed".
        warnings: One sentence for each problem found in the video, such as data that was repaired or skipped.
        change: What has happened to the video since the last run into this output folder: "new", "moved" (also
            renamed), "changed", or "" for nothing. A moved or copied video reuses saved features, and `reason` says so.
        extractor_name: The name that was given to `extract`: the feature, or a model such as "siglip".
        fault: Where the cause of a failure lies: in the "video" or its settings, in this machine's access to "storage",
            or in the "model" and its device. In the last two cases, another machine may succeed.
        worker: With `engine="ray"`, the host and process that handled the video, such as "node7:4021".
        num_truncated: How many of the new captions were cut off at `max_tokens`.
    """

    location: str
    feature: str
    status: Literal["done", "skipped", "failed", "not applicable"]
    reason: str = ""
    features: Features | None = None
    files: tuple[Location, ...] = ()
    elapsed_seconds: float = 0.0
    video_seconds: float = 0.0
    error: str = ""
    warnings: tuple[str, ...] = ()
    change: Change = ""
    extractor_name: str = field(default="", kw_only=True)
    fault: Fault = field(default="", kw_only=True)
    worker: str = field(default="", kw_only=True)
    num_truncated: int = field(default=0, kw_only=True)

    def __post_init__(self) -> None:
        object.__setattr__(self, "extractor_name", self.extractor_name or self.feature)

    def __repr__(self) -> str:
        names = ("location", "feature", "status", "reason", "features", "warnings")
        return _format_repr("Outcome", {name: getattr(self, name) for name in names} | self._get_name_item())

    def _get_name_item(self) -> dict[str, str]:
        """Return `extractor_name` as an item for `repr` and JSON, unless it only repeats the feature."""
        return {} if self.extractor_name == self.feature else {"extractor_name": self.extractor_name}

    def with_name(self, name: str) -> Outcome:
        """Return the outcome with `features.name` and `features.extractor_name` set."""
        if self.features is None:
            return self
        return replace(self, features=self.features.with_name(name, self.extractor_name))

    def as_json(self) -> dict[str, Any]:
        """Return a JSON-serializable dict, with the number of time steps (`rows`) in place of the features."""
        return {
            "status": self.status,
            "feature": self.feature,
            **self._get_name_item(),
            "location": self.location,
            "reason": render(self.reason),
            "error": self.error,
            **({"fault": self.fault} if self.fault else {}),
            **({"worker": self.worker} if self.worker else {}),
            "rows": None if self.features is None else len(self.features),
            "elapsed_seconds": round(self.elapsed_seconds, 3),
            "video_seconds": round(self.video_seconds, 3),
            "files": [display_location(path) for path in self.files],
            **({"warnings": list(map(render, self.warnings))} if self.warnings else {}),
            **({"change": self.change} if self.change else {}),
        }


def quantize_int8(embedding: npt.NDArray[np.floating[Any]]) -> tuple[npt.NDArray[np.int8], float]:
    """Quantize symmetrically to int8. Returns the levels and their scale; the error is at most half the scale."""
    # An all-zero embedding gets the scale 1, to avoid a division by zero.
    scale = float(np.abs(embedding).max(initial=0)) / 127 or 1.0
    return np.rint(embedding / scale).astype(np.int8), scale


def format_realtime_factor(video_seconds: float, elapsed_seconds: float, *, is_short: bool = False) -> str:
    """Format the processing speed: `×3.9 real time`, or `×3.9` in the short form."""
    factor = video_seconds / elapsed_seconds
    number = f"×{factor:.2g}" if factor < 10 else f"×{factor:.0f}"
    return number if is_short else f"{number} real time"


def _take_predictions(
    predictions: dict[str, list[Prediction]] | None, keys: Sequence[str], indices: npt.NDArray[np.intp]
) -> dict[str, list[Prediction]] | None:
    """Return the predictions of some arrays at these time steps, or None if those arrays have no predictions."""
    if predictions is None:
        return None
    taken = {key: [steps[index] for index in indices] for key, steps in predictions.items() if key in keys}
    return taken or None


def _are_arrays_equal(first: Mapping[str, Any], second: Mapping[str, Any]) -> bool:
    """Compare arrays by key. NaN equals NaN: it stands for missing timestamps and measures."""
    if first.keys() != second.keys():
        return False
    return all(np.array_equal(first[key], second[key], equal_nan=key != TEXTS_KEY) for key in first)


def _format_repr(class_name: str, attributes: Mapping[str, object]) -> str:
    """Format like a dataclass, without the attributes that are empty."""
    items = (f"{name}={value!r}" for name, value in attributes.items() if value not in (None, "", ()))
    return f"{class_name}({', '.join(items)})"


def _to_milliseconds(seconds: npt.NDArray[np.float64]) -> npt.NDArray[np.float64]:
    return np.round(seconds * 1000, 9)  # 0.28 s is 280 ms, not 280.00000000000006


def check_pandas() -> None:
    """Raise ImportError, with the install command, if pandas is missing."""
    try:
        import pandas  # noqa: F401
    except ModuleNotFoundError as error:
        raise ImportError(f"to_pandas needs pandas: {suggest_install('pandas')}") from error


def _to_data_frame(features: Features[Any]) -> pd.DataFrame:
    """Return one row per time step. See `Features.to_pandas` for the columns."""
    embeddings = {key: features.read_float32(key) for key in features.values}
    check_pandas()
    import pandas as pd

    columns: dict[str, Any] = {
        "video": pd.Series([features.name] * len(features.start_seconds), dtype=str),
        "start_seconds": features.start_seconds,
        "end_seconds": features.end_seconds,
    }
    if features.texts is not None:
        columns["text"] = pd.Series(features.texts, dtype=str)
    for key, array in embeddings.items():
        prefix = f"{key}_" if len(embeddings) > 1 else ""
        if holds_words(key, array.shape):
            columns[f"{prefix}probability"] = array[:, 0]
        elif get_measure_units(key, array.shape, features.record):
            measures = split_measures(array, features.record)
            for name, measure in measures.items():
                column = name
                while column in columns or (column != name and column in measures):
                    column = f"{key}_{column}"
                columns[column] = measure
        else:
            columns[f"{prefix}embedding"] = pd.Series(list(array), dtype=object)
        if predictions := (features.predictions or {}).get(key):
            columns[f"{prefix}label"] = [step.classes[0].label for step in predictions]
            columns[f"{prefix}probability"] = [step.classes[0].probability for step in predictions]
    # `TensorFrame` is a DataFrame that can write multidimensional embeddings to Parquet.
    if any(array.ndim > 2 for array in embeddings.values()):
        from .tensor_frame import TensorFrame

        return TensorFrame(columns)
    return pd.DataFrame(columns)
