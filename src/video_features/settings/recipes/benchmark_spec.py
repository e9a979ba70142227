"""The `files` section of a recipe: which files the benchmark's code loads, and which arrays they contain."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import PurePath
from string import Formatter
from typing import Any, Literal

from ...errors import SettingsError, short_repr
from ...messages import Message
from ..parsing import parse_settings
from ..validation import check_choices, unknown_name_message

SINGLE_ARRAY_SUFFIXES = (".npy", ".pkl")
TORCH_SUFFIXES = (".pt", ".pth")
SUFFIXES = (*SINGLE_ARRAY_SUFFIXES, ".npz", *TORCH_SUFFIXES)
HDF5_SUFFIXES = (".h5", ".hdf5")
FILE_SPEC_KEYS = ("path", "array", "arrays")
RESERVED_ARRAY_NAMES = {".npz": ("file", "allow_pickle"), ".pth": ("id",)}


@dataclass(frozen=True, kw_only=True)
class BenchmarkArray:
    """An array in a benchmark file. The fields are the keys in the recipe.

    Attributes:
        of: The outputs to concatenate along the last axis, each a feature (`clip`) or one of its keys (`i3d.rgb`).
        dtype: The data type to save. Integers that the conversion might round, such as token IDs, keep their type.
        crops: The indices of the extracted crops, in the order that the benchmark expects. Empty keeps the order.
        vectors: Whether to flatten all leading axes: (N, …, D) → (rows, D).
        rows: A fixed number of rows. Longer videos are truncated; shorter ones get no file, unless `cycled` is set.
        cycled: Whether to repeat a short video's features from the start.
        full_steps: Whether to drop the last time step if it is shorter than the one before. `shape` still counts it.
        transposed: Whether time is the last axis: (N, …, D) → (…, D, N).
        time_axis: False removes the axis of a video's only time step: (1, …, D) → (…, D).
    """

    of: tuple[str, ...]
    dtype: Literal["float16", "float32", "float64"] = "float32"
    crops: tuple[int, ...] = ()
    vectors: bool = False
    rows: int | None = None
    cycled: bool = False
    # The repr is used to recognize up-to-date files, so these newer fields must not change it.
    full_steps: bool = field(default=False, repr=False)
    transposed: bool = field(default=False, repr=False)
    time_axis: bool = field(default=True, repr=False)

    def __post_init__(self) -> None:
        check_choices(self)
        if self.rows is not None and self.rows < 1:
            raise SettingsError(f"rows must be at least 1, got {self.rows}")
        if self.rows is not None and self.full_steps:
            raise SettingsError("rows and full_steps both set the length", hints=["give only one of them"])
        for name in ("crops", "vectors", "rows", "full_steps", "transposed"):
            if getattr(self, name) and not self.time_axis:
                raise SettingsError(f"{name} cannot be combined with time_axis: false", hints=["remove one of them"])
        if min(self.crops, default=0) < 0:
            raise SettingsError(f"crops must be indices from 0, got {list(self.crops)}")

    @classmethod
    def from_yaml(cls, value: Any) -> BenchmarkArray:
        spec = value if isinstance(value, Mapping) else {"of": value}
        names = spec.get("of")
        listed = names if isinstance(names, list) else [names]
        if not names or not all(isinstance(name, str) for name in listed):
            raise SettingsError(f"an array needs `of`, the name of a feature or a list of names, got {names!r}")
        return parse_settings(cls, spec, owner="an array")

    @property
    def outputs(self) -> list[tuple[str, str]]:
        """The outputs to concatenate, as (feature, key) pairs: `i3d.rgb` becomes ("i3d", "rgb")."""
        parts = [name.partition(".") for name in self.of]
        return [(feature, key or feature) for feature, _, key in parts]

    def shape(self, shapes: Mapping[str, Mapping[str, tuple[int, ...]]]) -> tuple[int, ...]:
        """Return the array's shape, given {feature: {key: (N, …, D)}}. Raises ValueError if the shapes do not fit.

        The array is the concatenation of the outputs named in `self.of`, along their last axis.
        """
        for feature, key in self.outputs:
            if key not in shapes[feature]:
                raise ValueError(f"{feature} has no output {key}, only {', '.join(shapes[feature])}")
        stored = [shapes[feature][key] for feature, key in self.outputs]
        parts = [(*part, 1) if len(part) == 1 else part for part in stored]  # scalars become a column
        if len({part[:-1] for part in parts}) > 1:
            raise ValueError(f"{' and '.join(self.of)} cannot be joined: their shapes are {', '.join(map(str, parts))}")
        num_rows, *middle_axes, _ = parts[0]
        width = sum(part[-1] for part in parts)
        if not self.time_axis:
            if num_rows != 1:
                raise ValueError(f"time_axis: false needs exactly one time step, but {self.of[0]} has {num_rows}")
            return stored[0][1:] if len(stored) == 1 else (*middle_axes, width)
        if self.crops:  # the crop axis follows the time axis
            middle_axes = [len(self.crops), *middle_axes[1:]]
        if self.vectors:  # flatten to (rows, D)
            num_rows *= math.prod(middle_axes)
            middle_axes = []
        # `rows` is a fixed length. With `cycled`, a short video is repeated to reach it, so one row is enough.
        if self.rows is not None and num_rows < (1 if self.cycled else self.rows):
            raise ValueError(f"{num_rows} rows of {self.of[0]}, and the benchmark needs {self.rows}")
        length = self.rows or num_rows
        return (*middle_axes, width, length) if self.transposed else (length, *middle_axes, width)


@dataclass(frozen=True)
class BenchmarkFile:
    """A file in the format that the benchmark's code loads.

    Attributes:
        path: A template relative to the recipe's output folder. `{video}` is the video's name; with `{crop}`, each crop
            gets its own file. The suffix selects the format: .npy and .pkl hold one array, .npz holds several, and .pth
            holds a dict of tensors with a leading video axis, plus the video names as `id`. An HDF5 file holds all
            videos, so `{video}` is in the names of its arrays instead. .pt holds a plain dict of tensors. With a single
            array, .pt and .pth hold a bare tensor.
        arrays: The arrays by their name in the file, which is empty for a single array.
    """

    path: str
    arrays: dict[str, BenchmarkArray]

    def __post_init__(self) -> None:
        """Check the path template, and that the file's format can hold the arrays."""
        if not _has_valid_placeholders(self.path):
            raise SettingsError(f"path: expected no braces but {{video}} and {{crop}}, got {self.path}")
        if self.is_shared:  # one HDF5 file holds all videos
            self._check_shared_names()
        elif "{video}" not in self.path or not self.path.endswith(SUFFIXES):
            raise SettingsError(
                f"path: expected a path with {{video}} that ends in {', '.join(SUFFIXES)}, got {self.path}"
            )
        if PurePath(self.path).anchor or ".." in PurePath(self.path).parts:
            raise SettingsError(f"path: expected a path below the folder of the recipe, got {self.path}")
        has_one_unnamed_array = list(self.arrays) == [""]
        needs_one_unnamed_array = self.path.endswith(SINGLE_ARRAY_SUFFIXES)
        # PyTorch files can hold either one unnamed array or named arrays.
        if has_one_unnamed_array != needs_one_unnamed_array and not self.path.endswith(TORCH_SUFFIXES):
            raise SettingsError(
                f"{self.path}: expected an `array` for .npy and .pkl, and named `arrays` for other formats"
            )
        for name in RESERVED_ARRAY_NAMES.get(PurePath(self.path).suffix, ()):
            if name in self.arrays:
                raise SettingsError(f"{self.path}: an array in it cannot have the name {name}; give it another")
        if self.has_crops:
            self._check_crop_axis()

    def _check_crop_axis(self) -> None:
        """A file per crop takes the crops from axis 1, so no option may move that axis."""
        for array in self.arrays.values():
            if array.vectors:
                raise SettingsError(f"{self.path}: vectors flattens the crops, so {{crop}} cannot be in the path")
            if array.transposed:
                raise SettingsError(f"{self.path}: transposed cannot be combined with {{crop}} in the path")
            if not array.time_axis:
                raise SettingsError(f"{self.path}: time_axis: false cannot be combined with {{crop}} in the path")

    def _check_shared_names(self) -> None:
        if "{" in self.path:
            raise SettingsError(f"path: an HDF5 file holds all videos, so expected no braces, got {self.path}")
        for name in self.arrays:
            if "{video}" not in name or "{crop}" in name or not _has_valid_placeholders(name):
                raise SettingsError(
                    f"{self.path}: expected `arrays` with {{video}} in their names, and no other braces"
                )

    @classmethod
    def from_yaml(cls, value: Any) -> BenchmarkFile:
        spec = value if isinstance(value, Mapping) else {}
        for name in spec:
            if name not in FILE_SPEC_KEYS:
                raise SettingsError(unknown_name_message("key of a file", name, FILE_SPEC_KEYS))
        arrays = {"": spec["array"]} if "array" in spec else spec.get("arrays")
        if len(spec) != 2 or "path" not in spec or not arrays or not isinstance(arrays, Mapping):
            raise SettingsError(f"a file needs a `path`, and an `array` or `arrays`, got {short_repr(str(value))}")
        path = PurePath(str(spec["path"])).as_posix()  # a/./b is a/b
        return cls(path, {str(name): BenchmarkArray.from_yaml(array) for name, array in arrays.items()})

    def check(self, outputs: Mapping[str, Mapping[str, int]]) -> None:
        """Raise SettingsError unless the file can be built from `outputs`, {feature: {key: number of crops}}."""
        crop_counts = set()
        for array in self.arrays.values():
            min_crops = 1
            # `array.crops` selects crops by index. With `has_crops`, each crop gets its own file.
            if array.crops or self.has_crops:  # outputs have an axis for crops only if there are at least 2
                min_crops = max(2, max(array.crops, default=0) + 1)
            for feature, key in array.outputs:
                crops = outputs[feature].get(key)
                if crops is None:
                    available = ", ".join(outputs[feature])
                    raise SettingsError(f"needs {key} of {feature}, and these settings give only {available}")
                if crops < min_crops:
                    raise SettingsError(
                        Message(
                            "needs at least {} crops of {}, and these settings give {crops}",
                            min_crops,
                            feature,
                            crops=crops,
                        )
                    )
                crop_counts.add(len(array.crops) or crops)
        if self.has_crops and len(crop_counts) > 1:
            raise SettingsError("has {crop} in its path, and its arrays have different numbers of crops")

    @property
    def features(self) -> set[str]:
        """The names of the features that the file needs."""
        return {feature for array in self.arrays.values() for feature, _ in array.outputs}

    @property
    def is_shared(self) -> bool:
        """Whether one file holds all videos."""
        return self.path.endswith(HDF5_SUFFIXES)

    @property
    def has_crops(self) -> bool:
        """Whether each crop gets its own file."""
        return "{crop}" in self.path


def _has_valid_placeholders(template: str) -> bool:
    """Whether a format string has no fields but a plain `{video}` or `{crop}`."""
    try:
        fields = list(Formatter().parse(template))
    except ValueError:  # unbalanced braces
        return False
    return all(name in ("video", "crop", None) and not spec and not conversion for _, name, spec, conversion in fields)
