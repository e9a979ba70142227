"""`SettingOrigins`: who has set each setting of a run.

    extract clip,r21d --config run.yaml --r21d.stack-size 8       # run.yaml has `batch_size: 4`

    origins.get("r21d", "stack_size")    USER
    origins.get("r21d", "batch_size")    CONFIG
    origins.get("r21d", "step_size")     DEFAULT

The values alone cannot show this, because a user may choose the default value. `fast` must keep such a choice, and a
hint must name only options that the user can remove.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum, auto

from .run_settings import RUN_SETTING_NAMES


class Origin(IntEnum):
    """Where a setting's value comes from. A later origin overrides an earlier one."""

    DEFAULT = auto()
    RECIPE = auto()
    COMMAND = auto()  # the command's own default, such as `as_stored` in the `key=value` syntax
    CLONE = auto()  # `configs/FEATURE.yml` in a clone of v-iashin/video_features
    CONFIG = auto()  # a config file that the user has named
    USER = auto()  # an option or a keyword


@dataclass(frozen=True)
class SettingOrigins:
    """The origin of each setting. A setting counts as given unless its origin is `DEFAULT`.

    Attributes:
        by_key: The given settings. `batch_size` applies to all extractors, and `clip.batch_size` to one.
        recipe_keys: All of the recipe's settings, including those that are overridden.
        is_reference_syntax: Whether this is a `key=value` command, whose outputs keep the names of the video files.
    """

    by_key: Mapping[str, Origin] = field(default_factory=dict)
    recipe_keys: tuple[str, ...] = ()
    is_reference_syntax: bool = False

    def get(self, extractor: str, setting: str) -> Origin:
        if self.has_prefix(extractor, setting):
            return self.by_key[f"{extractor}.{setting}"]
        return self.by_key.get(setting, Origin.DEFAULT)

    def has_prefix(self, extractor: str, setting: str) -> bool:
        """Return whether a setting is given to this extractor alone, as in `clip.batch_size`."""
        return f"{extractor}.{setting}" in self.by_key

    def is_in_recipe(self, extractor: str, setting: str) -> bool:
        return setting in self.recipe_keys or f"{extractor}.{setting}" in self.recipe_keys

    def is_given_to_any(self, setting: str) -> bool:
        """Return whether a setting is given to at least one extractor."""
        return any(key.rpartition(".")[2] == setting for key in self.by_key)

    def list_given(self, extractor: str) -> set[str]:
        """Return the names of the given settings as one extractor sees them: `clip.precision` becomes `precision`."""
        return {key.removeprefix(f"{extractor}.") for key in self.by_key}

    def for_extractor(self, extractor: str) -> SettingOrigins:
        """Return the origins of a run's only extractor, without its prefix and without the settings of the run."""
        names = sorted(self.list_given(extractor) - RUN_SETTING_NAMES)  # equal origins must have equal pickles
        return SettingOrigins({name: self.get(extractor, name) for name in names})

    @property
    def uses_clone(self) -> bool:
        """Whether a clone's config sets any setting of a feature."""
        return any(origin is Origin.CLONE for key, origin in self.by_key.items() if key not in RUN_SETTING_NAMES)
