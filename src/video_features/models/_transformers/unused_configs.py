"""Warns about configs that a trainer has saved with a checkpoint, and that a run does not use."""

from __future__ import annotations

import json
import logging
import re
from collections.abc import Collection, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ..._utils.log_once import log_once
from ..._utils.logs import log_and_ignore
from ...errors import WeightsError
from ...messages import Hint, Message
from . import OWN_MODEL_HINT

if TYPE_CHECKING:
    from .checkpoint import TransformersCheckpoint

log = logging.getLogger(__name__)

MODULES_FILE = "modules.json"  # sentence-transformers' list of the modules that compute an embedding
MAX_LISTED_OPTIONS = 3
# Options that describe the file, or only affect training or a decoder
INERT_OPTIONS = re.compile(
    r"^_|version$|dtype$|^architectures$|drop|^mask_|^decoder_|token_id$|^vocab_size$|^use_cache$|^ctc_|processor_class"
)
CLASS_OPTIONS = ("id2label", "label2id", "problem_type")


def warn_about_other_configs(used: TransformersCheckpoint, saved: TransformersCheckpoint, *, predicts: bool) -> None:
    """Warn if the configs beside the user's weights (`saved`) have other options than the model's configs."""
    # The files may be any program's, and must not fail the run.
    with log_and_ignore(Exception, log, "Ignoring the configs in %s", saved.folder):
        used_options, saved_options = used.inspect(_read_options), saved.inspect(_read_options)
        names = [name for name, value in saved_options.items() if used_options.get(name, value) != value]
        if not predicts:
            names = [name for name in names if name not in CLASS_OPTIONS]
        if names:
            cause = f"the configs in {saved.folder} are not used, and differ from those of {used.name} in "
            hint = Hint(
                "to use them, give {model_name}, and copy there any config that it lacks", model_name=saved.name
            )
            log_once(Message("{}{}", cause, ", ".join(names[:MAX_LISTED_OPTIONS]), hints=[hint]))


def warn_about_sentence_modules(folder: Path, applied: Collection[str]) -> None:
    """Warn if sentence-transformers runs modules after the model in `folder`, other than the classes in `applied`."""
    for root in (folder, folder.parent):  # the model may have its own subfolder, such as `0_CLIPModel`
        with log_and_ignore((OSError, ValueError, TypeError, KeyError), log, "No modules in %s", root):
            model, *modules = json.loads((root / MODULES_FILE).read_bytes())
            names = [str(module["type"]).rpartition(".")[2] for module in modules]
            skipped = [name for name in names if name not in applied]
            if skipped and root / model["path"] == folder:
                hint = Hint("give {normalize}", normalize=True) if skipped == ["Normalize"] else OWN_MODEL_HINT
                cause = f"{root / MODULES_FILE}: these modules of sentence-transformers are not applied"
                log_once(Message("{}: {}", cause, ", ".join(skipped), hints=[hint]))


def _read_options(checkpoint: TransformersCheckpoint) -> dict[str, Any]:
    """Return the options of the config and the processors. Loading fills in the defaults that a file leaves out."""
    options: dict[str, Any] = {}
    with log_and_ignore(WeightsError, log, "No config in %s", checkpoint.folder):
        options.update(_flatten(json.loads(checkpoint.load_config().to_json_string(use_diff=False))))
    for load_processor in (checkpoint.load_video_processor, partial(checkpoint.load_processor, "AutoFeatureExtractor")):
        with log_and_ignore(WeightsError, log, "No such processor in %s", checkpoint.folder):
            options.update(_flatten(json.loads(load_processor().to_json_string()), "the processor's "))
    return options


def _flatten(options: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in options.items():
        if name.endswith("_config") and isinstance(value, Mapping):
            yield from _flatten(value, f"{prefix}{name}.")
        elif not INERT_OPTIONS.search(name):
            yield prefix + name, value
