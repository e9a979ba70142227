"""The version of the metadata in sidecars and shards, and the upgrade of older metadata on reading.

    version 1    0.15 and older. Names no version, and leaves out many settings that have their default.
    version 2    Names every setting that affects the values.

Every version has the keys `feature` and, from version 2 on, `format_version`. Raise the version only if an older
release would misread the metadata. A new setting needs just a line in `former_defaults`.
"""

from collections.abc import Collection, Mapping
from functools import lru_cache
from typing import Any

from ..errors import OutputError
from ..results.vectors import SHOTS, SPEECH
from . import former_defaults

FORMAT_VERSION = 2
VERSION_KEY = "format_version"
IMPLIED_KEY = "implied_settings"  # the names of the settings that an upgrade has filled in


class NewerFormatError(OutputError):
    """A newer release wrote the metadata. Its output is not damaged, and must be neither replaced nor removed."""

    def at(self, location: str) -> NewerFormatError:
        return NewerFormatError(f"{location}: {self}")


def check_format_version(version: object) -> None:
    """Raise NewerFormatError unless this release can read the version."""
    if version not in range(1, FORMAT_VERSION + 1):
        raise NewerFormatError(
            f"written by a newer version of video_features (format version {version}, and this one reads up to "
            f"{FORMAT_VERSION}); upgrade video_features"
        )


def upgrade_metadata(data: Mapping[str, Any]) -> dict[str, Any]:
    """Return saved metadata in the current version. A missing setting gets the default that it had when it was saved.

    Raises NewerFormatError, or KeyError, TypeError, ValueError or AttributeError if the data is damaged.
    """
    feature = data["feature"]
    version = data.get(VERSION_KEY, 1)
    check_format_version(version)
    upgraded = {**data, VERSION_KEY: FORMAT_VERSION}
    settings = dict(data["settings"])
    if settings.keys() <= {"model_name"}:  # another tool's arrays, whose settings are unknown
        return upgraded

    is_own_model = "code" in data or "signatures" in data
    defaults = get_former_defaults(feature, tuple(settings), is_own_model=is_own_model, version=version)
    implied = {name: value for name, value in defaults.items() if name not in settings}
    upgraded["settings"] = settings | implied
    upgraded[IMPLIED_KEY] = [*data.get(IMPLIED_KEY, ()), *implied]
    if version == 1 and "fast" in data:  # None stood for a default that was left out
        upgraded["fast"] = {
            name: defaults.get(name) if value is None else value for name, value in data["fast"].items()
        }
    return upgraded


@lru_cache(maxsize=256)  # the outputs of a folder have the same few sets of names
def get_former_defaults(
    feature: str, names: tuple[str, ...], *, is_own_model: bool = False, version: int = 1
) -> Mapping[str, Any]:
    """Return the settings that metadata of this version may lack, with the values that they then have.

    `names` are the settings that the metadata has. The result includes a segmenter's settings, such as `shots.colours`.
    """
    defaults = _get_feature_defaults(feature, names, is_own_model, version)
    for segmenter in (SHOTS, SPEECH):
        prefix = f"{segmenter}."
        segmenter_names = [name.removeprefix(prefix) for name in names if name.startswith(prefix)]
        if segmenter_names:
            segmenter_defaults = _get_feature_defaults(segmenter, segmenter_names, False, version)
            defaults |= {prefix + name: value for name, value in segmenter_defaults.items()}
    return defaults


def _get_feature_defaults(feature: str, names: Collection[str], is_own_model: bool, version: int) -> dict[str, Any]:
    defaults: dict[str, Any] = {}
    if version == 1:
        defaults |= former_defaults.get_version_1_defaults(feature, names, is_own_model=is_own_model)
    known = {*names, *defaults}
    for added in former_defaults.ADDED_SETTINGS:
        if added.applies_to(feature, known):
            defaults[added.name] = added.value
            known.add(added.name)
    return defaults
