"""`CustomFeature`: a user's own model, with its name and its identity."""

import pickle
from collections.abc import Callable
from dataclasses import dataclass, field, fields, replace
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any

from ...errors import SettingsError, format_exception
from ...messages import Hint
from ...settings import FeatureSettings
from .run_state import Container

if TYPE_CHECKING:
    from ...outputs.model_signature import ModelSignature
    from ..base import ModelFamily

FamilyLoader = Callable[[], "type[ModelFamily]"]


@dataclass
class ModelIdentity:
    """Details with which a change in a user's model is detected and explained. Workers get them with the model.

    Attributes:
        parts: The digest of each tensor and attribute, or for a model file, of each source file, by name.
        constants: A digest of the constant tensors inside TorchScript graphs, or "" if there are none.
        signatures: The model's results on test inputs, by stream and settings, from the first process that ran it.
        containers: The dictionaries, lists, closure cells and classes that were hashed. `noting_writes` watches them
            for changes during a forward pass. They are not sent to workers.
        digest_without_paths: The model's digest with file paths ignored, or "" if that makes no difference.
        legacy_digest, legacy_digest_without_paths: Both digests in release 0.17, or "" if they have not changed.
        tensors: For a model given as a class, a digest of the tensors and floating-point arrays that it refers to.
        rehash: For a model given as a class, computes the digest of its current state. It is not sent to workers.
        aliases, aliases_without_paths, details, checkpoints, covers_weights: See `CodeMetadata`.
    """

    parts: dict[str, str] = field(default_factory=dict)
    constants: str = ""
    signatures: dict[str, ModelSignature] = field(default_factory=dict)
    containers: list[Container] = field(default_factory=list)
    digest_without_paths: str = ""
    legacy_digest: str = ""
    legacy_digest_without_paths: str = ""
    tensors: str = ""
    rehash: Callable[[], str] | None = None
    aliases: list[str] = field(default_factory=list)
    aliases_without_paths: list[str] = field(default_factory=list)
    details: dict[str, dict[str, str]] = field(default_factory=dict)
    checkpoints: str = ""
    covers_weights: bool = False


@dataclass(frozen=True)
class CustomFeature:
    """A user's own model, which takes the place of a feature's name. `str` gives the name.

    The name is not registered anywhere, so two different models may have the same name.

    Attributes:
        load_family: Returns the family. A worker calls it on first use, because an error during unpickling could not be
            reported.
        digest: A hash of the model's code and, for a class or an `nn.Module`, of its data. It is saved with the
            outputs, and is part of the cache key of the model's OpenVINO conversion.
        file: The argument that named the model's file, such as `models.py:Small`, or "" for a model in memory.
    """

    name: str
    load_family: FamilyLoader = field(compare=False, repr=False)
    digest: str
    file: str = field(default="", compare=False)
    identity: ModelIdentity = field(default_factory=ModelIdentity, compare=False, repr=False)

    def __str__(self) -> str:
        return self.name

    @cached_property
    def family(self) -> type[ModelFamily]:
        return self.load_family()

    def __reduce__(self) -> tuple[Any, ...]:
        from .pickling import pickle_model  # keeps --help fast

        try:
            pickled = pickle_model(self.load_family)
        except Exception as error:  # raised by the user's objects
            raise SettingsError(
                f"{self} cannot be sent to another process ({format_exception(error)})",
                hints=[
                    Hint("define it in a file and pass that path, or do not use {workers}, {devices} and {isolate}")
                ],
            ) from error
        identity = replace(self.identity, containers=[], rehash=None)
        return CustomFeature, (self.name, partial(_unpickle_family, pickled), self.digest, self.file, identity)


# The name of an installed family, or a user's own model.
FeatureRef = str | CustomFeature


def _unpickle_family(pickled_loader: bytes) -> type[ModelFamily]:
    load_family: FamilyLoader = pickle.loads(pickled_loader)
    return load_family()


@dataclass(frozen=True)
class PackedSettings:
    """The settings of a user's model as plain values, because a worker process cannot import their class."""

    values: dict[str, Any]

    @classmethod
    def from_settings(cls, settings: FeatureSettings) -> PackedSettings:
        return cls({field.name: getattr(settings, field.name) for field in fields(settings)})

    @property
    def batch_size(self) -> int | None:
        return self.values.get("batch_size")
