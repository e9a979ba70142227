"""The metadata that is saved with features: settings, weights, library versions and shapes.

Field names are JSON keys in saved files, so they must not change. `metadata_format` upgrades older metadata,
and `source_metadata` describes the video.
"""

import importlib.metadata
import json
import platform
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, fields, replace
from functools import cache
from pathlib import Path
from typing import Any

from .._utils.process import get_architecture
from ..results.selectors import ModelLabel
from ..storage.atomic_write import short_hash
from ..storage.paths.locations import absolute_path
from ..weights import LocalWeights
from ..weights.copies import get_original_sha256, is_copy_source
from .json_fields import build_from_json
from .metadata_format import FORMAT_VERSION, IMPLIED_KEY, VERSION_KEY, get_former_defaults, upgrade_metadata
from .model_signature import ModelSignature
from .source_metadata import SourceMetadata
from .stored_texts import WeightsName

RECORDED_LIBRARIES = (
    "video_features",
    "torch",
    "torchvision",
    "timm",
    "open_clip_torch",
    "av",
    "pillow",
    "numpy",
    "soxr",
)
OPTIONAL_LIBRARIES = ("transformers", "opencv-contrib-python-headless")  # recorded if installed
# Incremented when a fix changes the values of features. See `runner.corrections.known_fixes`.
REVISION = 15
FIRST_REVISION = 1
FIRST_CHECKED_REVISION = 12  # that of 0.15.0; 0.14.0 wrote 11
REVISION_KEY = "video_features_revision"  # a key of `Provenance.versions`
# Also a key of `Provenance.versions`. It is recorded because FFmpeg rounds RGB values differently on x86 and ARM.
ARCHITECTURE_KEY = "architecture"
IN_MEMORY_SOURCE = "a module in memory"
OWN_CODE_RUNTIME = "python"  # the runtime name that is recorded for a `VideoModel`


@dataclass(frozen=True)
class WeightsMetadata:
    """A checkpoint's SHA-256, its origin, and what its publisher declares about it."""

    sha256: str
    source: str = ""
    file: str = ""
    licence: str = ""
    paper: str = ""
    trained_on: str = ""

    @classmethod
    def from_weights(cls, weights: LocalWeights) -> WeightsMetadata:
        published = weights.record
        file = str(weights.path.absolute())
        license = published.license or "unknown"
        return cls(weights.sha256, published.source, file, license, published.paper, published.trained_on)

    @property
    def has_file(self) -> bool:
        """Whether the weights came from a checkpoint file, as opposed to a PyTorch module in memory."""
        return self.source != IN_MEMORY_SOURCE

    @property
    def compared_sha256(self) -> str:
        """The SHA-256 by which outputs are compared. A known copy of a checkpoint counts as its original."""
        return get_original_sha256(self.sha256)

    @property
    def requested_sha256(self) -> str:
        """The SHA-256 of the file that the settings name, even if its mirror was loaded. Saved digests depend on it."""
        return self.compared_sha256 if is_copy_source(self.source) else self.sha256


@dataclass(frozen=True)
class CodeMetadata:
    """What identifies the code of a user's model.

    Attributes:
        digest: The digest of the code and attributes. It is part of the setting `configuration`.
        digest_without_paths: The same digest without the paths that the model holds. Empty if it holds none.
        tensors: A digest of the tensors and floating-point arrays that a class holds or uses as globals.
        time_steps: The lengths and hops of the model's windows, by name.
        scheme: The `DIGEST_SCHEME` of the release that has computed the digests.
        part_hashes: See `hash_parts`. The parts are files or attributes. Empty if the signatures have the hashes.
        part_names: The names of those parts. They are not saved.
        aliases: The digests of equivalent versions, such as the model without `read_ahead`.
        legacy_digests: The digests that older releases have computed for this version. They miss edits, so they are not
            saved.
        weights_aliases: Maps the SHA-256 of a Python file in `weights` to its SHA-256 without `read_ahead`.
        checkpoints: A digest of the checkpoints of the extractors that the model holds.
        details: For a part such as a method, the digests of the variables and fields in it, by name. Not saved.
        detail_hashes: See `hash_parts`.
        covers_weights: Whether undeclared weights are compared: in memory, or in a setting's file. Not saved.
    """

    digest: str
    digest_without_paths: str = ""
    tensors: str = ""
    time_steps: dict[str, float] = field(default_factory=dict)
    part_hashes: str = ""
    part_names: tuple[str, ...] = field(default=(), compare=False, repr=False)
    aliases: list[str] = field(default_factory=list)
    legacy_digests: tuple[str, ...] = field(default=(), compare=False, repr=False)
    weights_aliases: dict[str, str] = field(default_factory=dict)
    checkpoints: str = ""
    details: dict[str, dict[str, str]] = field(default_factory=dict, compare=False, repr=False)
    detail_hashes: str = ""
    scheme: int = 1
    covers_weights: bool = field(default=False, compare=False, repr=False)

    def as_json(self) -> dict[str, Any]:
        saved = {item.name for item in fields(self) if item.compare}
        return {name: value for name, value in vars(self).items() if value and name in saved}


@dataclass(frozen=True)
class Provenance:
    """Everything besides the video that feature values depend on.

    Attributes:
        settings: The JSON values of the settings that affect the features, including those with their default.
        weights: The checkpoint of each stream, by key.
        versions: The versions of Python and the relevant libraries, the REVISION and the CPU architecture.
        fast: The original values of the settings that `fast=True` has changed, or None without `fast`. Outputs are
            compared by the original values, because the choices of `fast` depend on the machine and hardly change the
            features.
        signatures: For a user's own model, what each stream computes for fixed inputs, by key.
        code: Set for a user's own model, except in legacy metadata.
        counts_as: Values that comparisons use in place of the actual settings, so that several versions of a user's
            code count as one model. None omits a setting. See `code_versions`.
        linked_versions: For a run, the versions of the code whose outputs count as done. They are not saved.
        measures: The names of the array's columns, if the array holds measures from 0 to 1 instead of embeddings. Only
            the built-in `caption` and `ask` have them, unlike a user's model of the same name.
        implied_settings: The names in `settings` that the extraction did not record, and that an upgrade has filled in.
        served_model: The `model` in a server's replies, which may be more exact than the requested name. Empty without
            a server, before its first reply, and in legacy metadata.
        loaded_tensors: For a `VideoModel`, a digest of the modules that `load_model` has loaded, under the names of
            their dtypes, which may depend on the device. Empty before the model is loaded, and in legacy metadata.
    """

    feature: str
    settings: dict[str, Any]
    weights: dict[str, WeightsMetadata]
    versions: dict[str, str]
    fast: dict[str, Any] | None = None
    signatures: dict[str, ModelSignature] = field(default_factory=dict)
    code: CodeMetadata | None = None
    counts_as: dict[str, Any] = field(default_factory=dict)
    linked_versions: frozenset[str] = field(default=frozenset(), compare=False, repr=False)
    measures: tuple[str, ...] = ()
    implied_settings: tuple[str, ...] = ()
    served_model: str = ""
    loaded_tensors: dict[str, str] = field(default_factory=dict)

    @property
    def is_known(self) -> bool:
        """Whether settings were saved. They were not for another tool's arrays, or for copies of those arrays."""
        return not self.settings.keys() <= {"model_name"}

    @property
    def is_own_model(self) -> bool:
        return self.code is not None or bool(self.signatures)  # legacy metadata has no `code`

    @property
    def predates_corrections(self) -> bool:
        """Whether a release without `as_stored` has saved the metadata. It read every video as stored."""
        return "as_stored" in self.implied_settings

    @property
    def revision(self) -> int:
        return get_revision(self.versions)

    @property
    def is_uncheckable(self) -> bool:
        """Whether a release before 0.15.0 has computed the values. Nothing detects the bugs of those releases."""
        return self.revision < FIRST_CHECKED_REVISION and "video_features" in self.versions

    @property
    def model_name(self) -> str:
        return str(self.settings.get("model_name", ""))

    @property
    def model_label(self) -> str:
        """The feature and its model: `clip ViT-B/32`."""
        return str(ModelLabel(self.feature, self.model_name))

    @property
    def requested_settings(self) -> dict[str, Any]:
        """The settings as they would be without `fast`."""
        return self.settings | (self.fast or {})

    @property
    def former_defaults(self) -> Mapping[str, Any]:
        """The values of the settings that older metadata of this feature leaves out. They never change."""
        return get_former_defaults(self.feature, tuple(self.settings), is_own_model=self.is_own_model)

    @property
    def concise_settings(self) -> dict[str, Any]:
        """The settings without those that have their former default."""
        return _omit_defaults(self.settings, self.former_defaults)

    def restore_settings(self, settings_class: type[Any]) -> dict[str, Any]:
        """Return the values that give the requested settings again, whatever the defaults of the class are today."""
        requested = self.requested_settings
        settings = _omit_defaults(requested, self.former_defaults)
        for item in fields(settings_class):
            is_recorded = item.name in requested and item.metadata["is_recorded_by_default"]
            if is_recorded and requested[item.name] != _to_json_value(item.default):
                settings[item.name] = requested[item.name]
        return settings

    def get_fingerprint(self) -> str:
        """Return a hash of the settings and weights. Dataset formats save it with each video."""
        settings = {
            name: self.counts_as.get(name, value)
            for name, value in _omit_defaults(self.requested_settings, self.former_defaults).items()
            if value is not None or "." not in name  # saved fingerprints lack the unset settings of a segmenter
        }
        hashes = {
            key: self.counts_as.get(str(WeightsName(key)), weights.requested_sha256)
            for key, weights in self.weights.items()
        }
        hashes = {key: sha256 for key, sha256 in hashes.items() if sha256 is not None}
        return short_hash(json.dumps([settings, hashes], sort_keys=True, default=str), 16)

    def as_json(self) -> dict[str, Any]:
        weights = {key: dict(vars(metadata)) for key, metadata in self.weights.items()}
        data = {VERSION_KEY: FORMAT_VERSION, "feature": self.feature, "settings": dict(self.settings)}
        if self.implied_settings:
            data[IMPLIED_KEY] = list(self.implied_settings)
        data |= {"weights": weights, "versions": dict(self.versions)}
        if self.measures:
            data["measures"] = list(self.measures)
        if self.served_model:
            data["served_model"] = self.served_model
        if self.loaded_tensors:
            data["loaded_tensors"] = dict(self.loaded_tensors)
        if self.fast is not None:
            data["fast"] = dict(self.fast)
        if self.signatures:
            data["signatures"] = {key: signature.as_json() for key, signature in self.signatures.items()}
        if self.code is not None:
            data["code"] = self.code.as_json()
        if self.counts_as:
            data["counts_as"] = dict(self.counts_as)
        return data

    @classmethod
    def from_json(cls, data: Mapping[str, Any]) -> Provenance:
        """Raises NewerFormatError, or KeyError, TypeError, ValueError or AttributeError if the data is damaged."""
        data = upgrade_metadata(data)
        weights = {key: build_from_json(WeightsMetadata, item) for key, item in data["weights"].items()}
        fast = dict(data["fast"]) if "fast" in data else None
        signatures = {key: build_from_json(ModelSignature, item) for key, item in data.get("signatures", {}).items()}
        code = build_from_json(CodeMetadata, data["code"]) if "code" in data else None
        versions = dict(data.get("versions", {}))
        counts_as = dict(data.get("counts_as", {}))
        measures = data.get("measures", [])
        if not isinstance(measures, list) or not all(isinstance(name, str) for name in measures):
            raise ValueError("measures is not a list of names")
        return cls(
            feature=data["feature"],
            settings=dict(data["settings"]),
            weights=weights,
            versions=versions,
            fast=fast,
            signatures=signatures,
            code=code,
            counts_as=counts_as,
            measures=tuple(measures),
            implied_settings=tuple(data.get(IMPLIED_KEY, ())),
            served_model=str(data.get("served_model", "")),
            loaded_tensors=dict(data.get("loaded_tensors", {})),
        )


@dataclass(frozen=True)
class TrackedModel:
    """The additional provenance of a user's model. See `Provenance` for the attributes that are not listed here.

    Attributes:
        checkpoints: The declared checkpoints that the model opens itself, by `FEATURE/NAME`.
        file_settings: For each setting that names a file, the digest that is recorded in place of the path.
    """

    code: CodeMetadata
    checkpoints: dict[str, WeightsMetadata]
    file_settings: dict[str, str]
    counts_as: dict[str, Any] = field(default_factory=dict)
    linked_versions: frozenset[str] = frozenset()

    def add_to(self, provenance: Provenance) -> Provenance:
        settings = provenance.settings | self.file_settings
        settings.setdefault("configuration", self.code.digest)  # the configuration of a stream includes the digest
        return replace(
            provenance,
            settings=settings,
            weights=provenance.weights | self.checkpoints,
            code=self.code,
            counts_as=self.counts_as,
            linked_versions=self.linked_versions,
        )


@dataclass(frozen=True)
class OutputMetadata:
    """The content of the JSON sidecar of one feature of one video. The sidecar's existence marks the output complete.

    Attributes:
        shapes: `{key: (N, …)}` of the feature values.
        runtime: The runtime name of each stream, by key.
        arrays: The keys of all saved arrays.
        gathered: The keys of the arrays that were streamed to their files during extraction.
        bytes: `{file name: size}` of all files except the sidecar. None in legacy metadata.
        checksums: `{file name: checksum}` of the same files. None in legacy metadata, and in datasets, where
            `ShardEntry` has the checksum.
    """

    provenance: Provenance
    source: SourceMetadata
    shapes: dict[str, list[int]]
    runtime: dict[str, str] = field(default_factory=dict)
    arrays: list[str] = field(default_factory=list)
    gathered: list[str] = field(default_factory=list)
    preview_bytes: int | None = None
    bytes: dict[str, int] | None = None
    checksums: dict[str, str] | None = None

    @property
    def num_steps(self) -> int:
        return next(iter(self.shapes.values()))[0]

    @property
    def may_vary_in_shape(self) -> bool:
        """Whether the shape of a time step may differ between videos.

        A user's model may return any shape, and a grid of tokens may follow the video's aspect ratio.
        """
        has_grid = any(len(shape) > 2 for shape in self.shapes.values())
        return has_grid or self.is_from_own_model

    @property
    def is_from_own_model(self) -> bool:
        """Whether a user's model chose the keys, shapes and types of the arrays, which may be integers."""
        return self.provenance.is_own_model or self.is_from_video_model

    @property
    def is_from_video_model(self) -> bool:
        """Whether a `VideoModel` computed the arrays. Only then does NaN mean "not measured" instead of damage."""
        return OWN_CODE_RUNTIME in self.runtime.values()

    def updated(self, source: SourceMetadata, linked: Provenance) -> OutputMetadata:
        """Return a copy with new source metadata, and with `linked.counts_as` merged into its provenance."""
        provenance = replace(self.provenance, counts_as=self.provenance.counts_as | linked.counts_as)
        return replace(self, provenance=provenance, source=source)

    def as_json(self) -> dict[str, Any]:
        optional = {"preview_bytes": self.preview_bytes, "bytes": self.bytes}
        return {
            **self.provenance.as_json(),
            "runtime": self.runtime,
            "source": self.source.as_json(),
            "shapes": self.shapes,
            **({"arrays": self.arrays, "gathered": self.gathered} if self.arrays else {}),
            **{name: value for name, value in optional.items() if value is not None},
        }

    def as_text(self) -> str:
        """Serialize the sidecar, one line per key. Unlike `as_json`, this includes the checksums."""
        entries = self.as_json()
        if self.checksums is not None:
            entries["checksums"] = self.checksums
        lines = (f"  {json.dumps(name)}: {json.dumps(value)}" for name, value in entries.items())
        return "{\n" + ",\n".join(lines) + "\n}\n"

    @classmethod
    def from_json(cls, data: Mapping[str, Any]) -> OutputMetadata:
        """Raises NewerFormatError, or KeyError, TypeError, ValueError or AttributeError if the data is damaged."""
        provenance = Provenance.from_json(data)  # first, because a newer version may have any other keys
        for key, shape in dict(data["shapes"]).items():
            if not shape or not all(isinstance(size, int) for size in shape):
                raise ValueError(f"{key} has the shape {shape}")
        parsed = {"provenance": provenance, "source": SourceMetadata.from_json(data["source"])}
        return build_from_json(cls, {**data, **parsed})


def _omit_defaults(settings: Mapping[str, Any], defaults: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in settings.items() if name not in defaults or value != defaults[name]}


def get_recorded_settings(settings: Any) -> dict[str, Any]:
    """Return the JSON values of the settings that affect the features.

    `weights` is omitted, as checkpoints are compared by hash. So is a user's own setting with
    `is_recorded_by_default=False` that has its default value.
    """
    recorded = {
        field.name: getattr(settings, field.name)
        for field in fields(settings)
        if field.metadata["changes_values"] and field.name != "weights"
        if field.metadata["is_recorded_by_default"] or getattr(settings, field.name) != field.default
    }
    return {name: _to_json_value(value) for name, value in recorded.items()}


def _to_json_value(value: Any) -> Any:
    if isinstance(value, dict):
        return dict(value)  # PyYAML and `torch.load` reject a subclass
    if isinstance(value, tuple):
        return [_to_json_value(item) if isinstance(item, Path) else item for item in value]
    return str(absolute_path(value.expanduser())) if isinstance(value, Path) else value


def get_revision(versions: Mapping[str, str]) -> int:
    return int(versions.get(REVISION_KEY, FIRST_REVISION))


@cache
def get_library_versions() -> dict[str, str]:
    versions = {
        "python": platform.python_version(),
        REVISION_KEY: str(REVISION),
        ARCHITECTURE_KEY: get_architecture(),
    }
    versions |= {name: importlib.metadata.version(name) for name in RECORDED_LIBRARIES}
    for name in OPTIONAL_LIBRARIES:
        with suppress(importlib.metadata.PackageNotFoundError):
            versions[name] = importlib.metadata.version(name)
    return versions
