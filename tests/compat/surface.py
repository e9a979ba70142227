"""What programs, scripts and plug-ins may use, as JSON: names with their parameters, commands, features and settings.

`surface-COMMIT.json` was written once with that commit installed. Do not write it again. The command was:

    python tests/compat/surface.py 4e76200
"""

from __future__ import annotations

import importlib
import inspect
import json
import sys
from dataclasses import fields, is_dataclass
from pathlib import Path
from typing import Any

import click

FOLDER = Path(__file__).parent
NAMES = {  # the names that each release added to its documentation, besides those of `video_features` itself
    "658f94d": {
        "video_features.checkpoints": "load_strictly read",
        "video_features.errors": "SettingsError",
        "video_features.networks": "WithHead",
        "video_features.settings": "ClipSettings FeatureSettings FrameSettings setting unknown",
        "video_features.streams": "Stream",
        "video_features.transforms": "from_pil",
        "video_features.weights": "Weights own_or_published",
        "video_features.windows": "SoundWindow Window",
    },
    "4e76200": {
        "video_features.engines.base": "Completed Observer",
        "video_features.extraction": "Card Extractor Paper PointwiseHead Resize SoundWindow Steps Stream Window "
        "WithHead as_clip channels_first crops_of from_pil identity resize_bilinear resized_crops "
        "unit_range unit_vectors",
        "video_features.media": "Identity frames_of",
        "video_features.media.formats.stills": "Stills",
        "video_features.outputs.formats": "Format",
        "video_features.runtimes.base": "NetworkSpec Placement map_leaves stack_arrays stack_rows",
        "video_features.runtimes.devices": "Device choose_device",
        "video_features.settings": "Bounds ClipSettings CropSettings FeatureSettings FrameSettings PictureSettings "
        "ResizeSettings SettingsError SizeSettings SoundSettings check_known check_positive setting unknown",
        "video_features.tasks.work": "Work WorkerConfig",
        "video_features.weights": "Others Weights WeightsError load_strictly own_or_published read remembered",
    },
    "99bda59": {
        "video_features.engines.base": "Executor",
        "video_features.extraction": "PictureTransform",
        "video_features.media.source": "MediaSource ReadOptions",
        "video_features.outputs.base": "Sink",
        "video_features.runtimes.base": "Runtime",
        "video_features.weights": "LocalWeights check_finite digits_in_name unreadable",
    },
}


def surface(commit: str) -> dict[str, Any]:
    """Return what the installed version has of all that a commit documents."""
    import video_features
    from video_features.models import registry
    from video_features.settings import RunSettings

    names = {"video_features": " ".join(video_features.__all__), **NAMES[commit]}
    return {
        "names": {
            f"{module}.{name}": described(getattr(importlib.import_module(module), name))
            for module, some in names.items()
            for name in some.split()
        },
        "commands": commands(),
        "run": defaults(RunSettings),
        "features": {name: described_family(registry.family(name)) for name in registry.names()},
    }


def described(thing: Any) -> dict[str, Any]:
    """Return the parameters with their defaults, and the public attributes of a class."""
    if not callable(thing) or (inspect.isclass(thing) and issubclass(thing, Exception)):
        return {}
    parameters = list(inspect.signature(thing).parameters.values())
    by_place = [one.name for one in parameters if one.kind is one.POSITIONAL_OR_KEYWORD]
    found: dict[str, Any] = {
        "places": {name: place for place, name in enumerate(by_place[:4])},  # nobody counts further
        "needs": [one.name for one in parameters if one.default is one.empty and "VAR" not in one.kind.name],
        "defaults": {one.name: text_of(one.default) for one in parameters if one.default is not one.empty},
    }
    if inspect.isclass(thing):
        declared = [field.name for field in fields(thing)] if is_dataclass(thing) else []
        found["has"] = sorted(name for name in {*dir(thing), *declared} if not name.startswith("_"))
    return found


def described_family(family: Any) -> dict[str, Any]:
    """Return the defaults of the settings, and the models. Those of libraries change with these."""
    models = family.list_models()
    return {
        "settings": defaults(family.Settings),
        "models": sorted(models) if len(models) < 50 else [],
    }


def defaults(settings: Any) -> dict[str, str]:
    return {field.name: text_of(field.default) for field in fields(settings)}


def text_of(default: Any) -> str:
    return "…" if " at 0x" in (text := repr(default)) or "factory" in text else text


def commands() -> dict[str, list[str]]:
    """Return {command: options}; of `extract`, the options that features share or several have."""
    group = importlib.import_module("video_features.cli.main").cli
    found = {}
    for name, command in group.commands.items():
        subcommands = dict(getattr(command, "commands", {}))
        if name == "extract":
            with click.Context(command) as context:
                subcommands = {one: command.resolve_command(context, [one])[1] for one in ("clip,r21d", "vggish")}
        for words, one in {name: command, **{f"{name} {sub}": one for sub, one in subcommands.items()}}.items():
            spellings = [option for param in one.params for option in (*param.opts, *getattr(param, "aliases", ()))]
            found[words] = sorted(option for option in spellings if option[0] == "-")
    return found


if __name__ == "__main__":
    (commit,) = sys.argv[1:]
    text = json.dumps(surface(commit), indent=1, ensure_ascii=False, sort_keys=True)
    (FOLDER / f"surface-{commit}.json").write_text(f"{text}\n", encoding="utf-8")
