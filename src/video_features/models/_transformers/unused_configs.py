"""Reports configs that a trainer has saved with a checkpoint, and that a run would not use."""

import json
import logging
import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from ..._utils.logs import log_and_ignore
from ...errors import SettingsError
from ...messages import Hint
from ...settings import FeatureSettings

log = logging.getLogger(__name__)

MODULES_FILE = "modules.json"  # sentence-transformers' list of the modules that compute an embedding
MAX_LISTED_OPTIONS = 3
PROCESSOR_PREFIX = "the processor's "
# Options that describe the file, or only affect training, a decoder or which further outputs are returned
INERT_OPTIONS = re.compile(
    r"^_|version$|dtype$|^architectures$|drop|^mask_|^decoder_|token_id$|^vocab_size$|^use_cache$|^ctc_|processor_class"
    r"|^initializer_|^gradient_checkpointing$|^apply_spec_augment$|^finetuning_task$|loss|suppress_tokens$"
    r"|^forced_decoder_ids$|^output_(attentions|hidden_states)$|^return_dict$|_init_value$|processor_type$"
    r"|^return_attention_mask$"
)
HEAD_OPTIONS = ("id2label", "label2id", "problem_type", "classifier_proj_size", "use_weighted_layer_sum")
# {setting: the processor's option that it replaces}
REPLACED_OPTIONS = {"mean": "image_mean", "std": "image_std", "resize": "size", "crop_size": "crop_size"}


def check_same_configs(
    used: Mapping[str, Any],
    saved: Mapping[str, Any],
    *,
    settings: FeatureSettings,
    model_name: str,
    folder: Path,
    predicts: bool,
) -> None:
    """Raise SettingsError if options that are `saved` in the folder of the user's weights differ from the model's.

    `settings` are the user's, before the model has filled in its defaults.
    """
    ignored = {PROCESSOR_PREFIX + option for name, option in REPLACED_OPTIONS.items() if getattr(settings.shared, name)}
    if not predicts:
        ignored.update(HEAD_OPTIONS)
    ignored.update(name for name, value in saved.items() if value is None)  # as for options that have moved elsewhere
    names = [name for name, value in saved.items() if used.get(name, value) != value and name not in ignored]
    if not names:
        return
    listed = ", ".join(names[:MAX_LISTED_OPTIONS])
    hints: list[str | Hint] = [
        Hint("to use them, give {model_name}, and copy there any config that it lacks", model_name=str(folder)),
        "if they are not the checkpoint's configs, move the checkpoint to another folder",
    ]
    raise SettingsError(
        f"the configs in {folder} would be ignored, and differ from those of {model_name} in {listed}", hints=hints
    )


def check_sentence_modules(folder: Path, is_applied: Callable[[str], bool]) -> None:
    """Raise SettingsError if sentence-transformers runs a module after the model in `folder`, and this run would not.

    `is_applied` takes the name of a module's class, such as "Dense".
    """
    for root in (folder, folder.parent):  # the model may have its own subfolder, such as `0_CLIPModel`
        names = []
        with log_and_ignore((OSError, ValueError, TypeError, KeyError), log, "No modules in %s", root):
            model, *modules = json.loads((root / MODULES_FILE).read_bytes())
            if root / model["path"] == folder:
                names = [str(module["type"]).rpartition(".")[2] for module in modules]
        skipped = [name for name in names if not is_applied(name)]
        if not skipped:
            continue
        hints: list[str | Hint] = [Hint("give {normalize}", normalize=True)]
        if skipped != ["Normalize"]:
            hints = [
                "the repository's examples/any_encoder.py runs all modules of a model that accepts videos",
                f"for the features before these modules, pass a copy of the model's folder without {MODULES_FILE}",
            ]
        cause = f"{root / MODULES_FILE}: these modules of sentence-transformers would be skipped: {', '.join(skipped)}"
        raise SettingsError(cause, hints=hints)


def flatten_options(options: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield the options of a config and of its nested configs, except those that cannot affect the outputs."""
    for name, value in options.items():
        if name.endswith("_config") and isinstance(value, Mapping):
            yield from flatten_options(value, f"{prefix}{name}.")
        elif not INERT_OPTIONS.search(name):
            yield prefix + name, value
