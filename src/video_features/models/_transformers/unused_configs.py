"""Warns about configs that a trainer has saved with a checkpoint, and that a run does not use."""

from __future__ import annotations

import json
import logging
import re
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import Any

from ..._utils.log_once import log_once
from ..._utils.logs import log_and_ignore
from ...messages import Hint, Message
from . import OWN_MODEL_HINT

log = logging.getLogger(__name__)

MODULES_FILE = "modules.json"  # sentence-transformers' list of the modules that compute an embedding
MAX_LISTED_OPTIONS = 3
# Options that describe the file, or only affect training or a decoder
INERT_OPTIONS = re.compile(
    r"^_|version$|dtype$|^architectures$|drop|^mask_|^decoder_|token_id$|^vocab_size$|^use_cache$|^ctc_|processor_class"
)
CLASS_OPTIONS = ("id2label", "label2id", "problem_type")


def warn_about_other_configs(
    used: Mapping[str, Any], saved: Mapping[str, Any], *, model_name: str, folder: Path, predicts: bool
) -> None:
    """Warn if the options that are `saved` in the folder of the user's weights differ from the model's options."""
    names = [name for name, value in saved.items() if used.get(name, value) != value]
    if not predicts:
        names = [name for name in names if name not in CLASS_OPTIONS]
    if names:
        cause = f"the configs in {folder} are not used, and differ from those of {model_name} in "
        hint = Hint("to use them, give {model_name}, and copy there any config that it lacks", model_name=str(folder))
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


def flatten_options(options: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the options of a config and of its nested configs, except those that cannot affect the outputs."""
    for name, value in options.items():
        if name.endswith("_config") and isinstance(value, Mapping):
            yield from flatten_options(value, f"{prefix}{name}.")
        elif not INERT_OPTIONS.search(name):
            yield prefix + name, value
