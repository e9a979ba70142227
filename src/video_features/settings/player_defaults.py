"""The corrections that give a model the frames and the audio of a player, and which `as_stored` turns off.

Each correction that has a setting defaults to "auto". Any other value is the user's choice, with or without
`as_stored`.
"""

from collections.abc import Mapping
from typing import Any

AUTO = "auto"
# {setting: the value that turns its correction off}
AS_STORED_VALUES: dict[str, Any] = {
    "square_pixels": False,
    "deinterlace": False,
    "tone_map": None,
    "background": None,
    "container_crop": False,
    "channels": "mean",
}
DECODING_CORRECTIONS = ("as_stored", "colours", *AS_STORED_VALUES)
# The other settings stay "auto", because their default is a rule that no value expresses.
_PLAYER_VALUES: dict[str, Any] = {"tone_map": "mobius", "container_crop": True}


def resolve_auto(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values that replace "auto" among these shared settings, which include `as_stored`."""
    replacements = AS_STORED_VALUES if values["as_stored"] else _PLAYER_VALUES
    return {name: value for name, value in replacements.items() if values.get(name) == AUTO}
