"""Which versions of a user's model count as the same model in an output folder.

Two versions are linked if they share a digest, or if a run with `assume_unchanged` has declared them equal:

    output   settings.configuration   counts_as.configuration
    a        1f3a (before an edit)
    b        9c2e (after the edit)    1f3a

The links are logged in the output folder, so later runs skip both videos. Code that only reads features does not need
the log, because each output's `counts_as` names the version that the output is compared as.
"""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from typing import Any

from ..storage import Storage
from ..storage.atomic_write import short_hash
from ..storage.json_lines import iter_json_lines
from .provenance import Provenance
from .stored_texts import Configuration, WeightsName

VERSIONS_LOG = ".video_features/code_versions"
# How a class or a module is hashed. Releases up to 0.15 used scheme 1. The scheme does not affect model files.
DIGEST_SCHEME = 2
MAX_ALIAS_STEPS = 2  # in `weights_aliases`: without `read_ahead`, and then without comments and annotations


def get_code_settings(provenance: Provenance) -> dict[str, Any]:
    """Return the values that identify a model's code: its digest, and hashes of `.py` files declared as weights."""
    settings = {"configuration": provenance.settings.get("configuration")}
    for key, weights in provenance.weights.items():
        if weights.file.endswith(".py"):
            settings[str(WeightsName(key))] = weights.sha256
    return settings


def list_versions(provenance: Provenance, *, with_legacy: bool = False) -> set[str]:
    """Return the IDs of a model's code version: one for its digest, and one for each equivalent digest."""
    settings = get_code_settings(provenance)
    versions = {_hash_settings(settings)}
    code = provenance.code
    if code is None:
        return versions
    configuration = Configuration.parse(settings["configuration"], code.digest)
    digests = [code.digest, code.digest_without_paths, *code.aliases]
    if with_legacy:
        digests += code.legacy_digests
    for digest in filter(None, digests):
        equivalent = settings | {"configuration": str(configuration.with_code(digest))}
        versions.add(_hash_settings(equivalent))
        for _ in range(MAX_ALIAS_STEPS):
            equivalent = {name: code.weights_aliases.get(value, value) for name, value in equivalent.items()}
            versions.add(_hash_settings(equivalent))
    return versions


def _hash_settings(settings: Mapping[str, Any]) -> str:
    return short_hash(json.dumps(settings, sort_keys=True), 16)


def is_same_code(stored: Provenance, current: Provenance) -> bool:
    """Return whether a stored output was computed by the run's code, or by a version that counts as the same code."""
    return not list_versions(stored).isdisjoint(list_versions(current, with_legacy=True) | current.linked_versions)


def signatures_agree(stored: Provenance, current: Provenance) -> bool:
    """Return whether a user's model still gives the stored results for fixed inputs. True if that cannot be checked.

    A signature records a model's results for fixed test inputs. Legacy outputs have no signature. Signatures also
    cannot be compared if `fast` has changed a setting other than the precision in only one of the two runs.
    """
    replaced_in_one = set(stored.fast or ()) ^ set(current.fast or ())
    if replaced_in_one - {"precision", "tf32"}:
        return True
    keys = stored.signatures.keys() & current.signatures.keys()
    return all(current.signatures[key].agrees_with(stored.signatures[key]) for key in keys)


def has_other_scheme(first: Provenance, second: Provenance) -> bool:
    """Return whether the digests of a user's class or module differ even if the model is unchanged."""
    if first.code is None and second.code is None:
        return False
    older, newer = sorted([first, second], key=get_scheme)
    is_class_or_module = newer.code is not None and bool(newer.code.detail_hashes)  # a model file has no details
    return is_class_or_module and get_scheme(older) != get_scheme(newer)


def get_scheme(provenance: Provenance) -> int:
    return 1 if provenance.code is None else provenance.code.scheme


def agree_across_schemes(first: Provenance, second: Provenance) -> bool:
    """Return whether two outputs of a class or module agree in everything but their incomparable digests."""
    one, two = first.code, second.code
    if one is None or two is None or not has_other_scheme(first, second):
        return False
    if (one.tensors, one.checkpoints, one.time_steps) != (two.tensors, two.checkpoints, two.time_steps):
        return False
    first_configuration = Configuration.parse(first.settings.get("configuration"), one.digest)
    second_configuration = Configuration.parse(second.settings.get("configuration"), two.digest)
    return first_configuration.model == second_configuration.model


def list_untracked_checkpoints(stored: Provenance, current: Provenance) -> list[str]:
    """Return the settings keys of checkpoints that the run records, but that an older release did not record."""
    if stored.code is not None:
        return []
    return [str(WeightsName(key)) for key in current.weights if key.startswith(f"{current.feature}/")]


def list_equivalent_settings(first: Provenance, second: Provenance) -> list[str]:
    """Return the compared settings in which two outputs may differ although they come from the same model."""
    names = []
    if first.code or second.code:
        names += list_untracked_checkpoints(first, second) + list_untracked_checkpoints(second, first)
    if is_same_code(first, second):
        names += get_code_settings(second)
    return names


@dataclass(frozen=True)
class VersionLink:
    """A log entry that declares several code versions to be the same model. The field names are its JSON keys.

    Attributes:
        model: The `model_label`.
        versions: IDs from `list_versions` that count as the same code.
        counts_as: The `Provenance.counts_as` of these versions.
        is_assumed: Whether `assume_unchanged` has linked the versions. Otherwise they share a digest.
    """

    model: str
    versions: list[str]
    counts_as: dict[str, Any]
    is_assumed: bool


class CodeVersions:
    """Reads and appends to an output folder's log of code versions that count as the same model.

    The log is read on first use. An unreadable log raises OutputError.
    """

    def __init__(self, storage: Storage) -> None:
        self._storage = storage

    @cached_property
    def links(self) -> list[VersionLink]:
        return list(iter_json_lines(self._storage, VERSIONS_LOG, lambda values: VersionLink(**values)))

    def save(self, link: VersionLink) -> None:
        """Append a link. Raises WriteError."""
        self._storage.append(VERSIONS_LOG, f"{json.dumps(asdict(link))}\n".encode())
        # Clear the cache. Another job may have appended a link first, and all jobs must see the same order.
        vars(self).pop("links", None)

    def apply(self, provenance: Provenance) -> Provenance:
        """Fill in `linked_versions` and `counts_as` if the log links the model's code to other versions."""
        if "configuration" not in provenance.settings:
            return provenance
        links = self._find_links(provenance)
        if not links:
            return provenance
        assumed = [link for link in links if link.is_assumed]
        # All linked versions are compared as one version, which is taken from the latest link that `assume_unchanged`
        # created. Without such a link, it is taken from the oldest link.
        deciding = assumed[-1] if assumed else links[0]
        versions = frozenset(version for link in links for version in link.versions)
        return replace(provenance, linked_versions=versions, counts_as=provenance.counts_as | deciding.counts_as)

    def _find_links(self, provenance: Provenance) -> list[VersionLink]:
        """Return the links that lead to a model's version, directly or through other versions, oldest first."""
        candidates = [link for link in self.links if link.model == provenance.model_label]
        versions = list_versions(provenance, with_legacy=True)
        while True:
            links = [link for link in candidates if not versions.isdisjoint(link.versions)]
            reached = versions.union(*(link.versions for link in links))
            if reached == versions:
                return links
            versions = reached
