"""The names of settings as options and as Python keywords. Config files and metadata use the settings' own names."""

from __future__ import annotations

# {setting: alias}
ALIASES = {
    "output_path": "output",
    "model_name": "model",
    "extraction_fps": "fps",
    "on_extraction": "format",
    "file_with_video_paths": "from_list",
    "colours": "colors",
}


def to_option(name: str) -> str:
    """Return `--batch-size` for `batch_size`."""
    return f"--{name.replace('_', '-')}"


def preferred_option(setting: str) -> str:
    """Return the option that messages suggest for a setting, such as `--fps` for `extraction_fps`."""
    return to_option(ALIASES.get(setting, setting))
