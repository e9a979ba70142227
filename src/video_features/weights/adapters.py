"""Recognizes PEFT adapters, such as LoRA, which hold only the difference from a base model."""

from __future__ import annotations

import json
import logging
from pathlib import Path

from ..errors import WeightsError

log = logging.getLogger(__name__)

ADAPTER_CONFIG = "adapter_config.json"
ADAPTER_STEM = "adapter_model"
MERGE_SCRIPT = """
    import peft, transformers
    base = {base!r}
    model = {model_class}.from_pretrained(base)
    peft.PeftModel.from_pretrained(model, {adapter!r}).merge_and_unload().save_pretrained('merged')
    transformers.AutoProcessor.from_pretrained(base).save_pretrained('merged')"""


def check_not_adapter(path: Path, name: str | None = None) -> None:
    """Raise WeightsError if `path` is a PEFT adapter. The message shows how to merge it with its base model.

    Args:
        name: The adapter's repository, if the folder is in the Hub's cache.
    """
    folder = path.parent if path.stem == ADAPTER_STEM else path
    try:
        config = dict(json.loads((folder / ADAPTER_CONFIG).read_text(encoding="utf-8")))
    except (FileNotFoundError, NotADirectoryError):
        return
    except (OSError, ValueError, TypeError) as error:
        log.debug("Cannot read %s in %s: %s", ADAPTER_CONFIG, folder, error)
        return
    match config:
        case {"auto_mapping": {"base_model_class": str(class_name)}} if class_name.isidentifier():
            model_class = f"transformers.{class_name}"
        case _:
            model_class = "getattr(transformers, transformers.AutoConfig.from_pretrained(base).architectures[0])"
    adapter = name or str(folder)
    base = config.get("base_model_name_or_path") or "BASE_MODEL"
    script = MERGE_SCRIPT.format(base=base, model_class=model_class, adapter=adapter)
    raise WeightsError(
        f"{adapter}: a PEFT adapter, such as LoRA, without its base model",
        hints=[f"merge them in Python, and use the folder `merged` as the model:{script}"],
    )
