"""Recognizes what trainers save besides whole models: PEFT adapters, distributed checkpoints and output folders."""

import os
from pathlib import Path

from ..errors import WeightsError
from ..messages import shell_quote
from ..storage.paths.locations import glob_user_files

ADAPTER_CONFIG = "adapter_config.json"
ADAPTER_STEM = "adapter_model"
DISTRIBUTED_SUFFIX, DISTRIBUTED_INDEX = ".distcp", ".metadata"
MERGE_HINT = (
    "merge the model that you trained with `model.merge_and_unload().save_pretrained('merged')`, save your "
    "processor beside it with `processor.save_pretrained('merged')`, and use that folder as the model"
)
TRAINER_SHARDS = "pytorch_model_fsdp_0"  # in a checkpoint folder of transformers' `Trainer`


def check_not_adapter(path: Path, name: str | None = None) -> None:
    """Raise WeightsError if `path` is a PEFT adapter, which holds only the difference from its base model.

    Args:
        name: The adapter's repository, if the folder is in the Hub's cache.
    """
    folder = path.parent if path.stem == ADAPTER_STEM else path
    if os.path.isfile(folder / ADAPTER_CONFIG):  # noqa: PTH113 (Path.is_file may raise)
        raise WeightsError(
            f"{name or folder}: a PEFT adapter, such as LoRA, without its base model", hints=[MERGE_HINT]
        )


def check_no_adapter_beside(checkpoint: Path) -> None:
    """Raise WeightsError if a whole model's checkpoint lies beside a PEFT adapter, which transformers would apply."""
    folder = checkpoint.parent
    if checkpoint.stem == ADAPTER_STEM or not os.path.isfile(folder / ADAPTER_CONFIG):  # noqa: PTH113
        return
    if glob_user_files(folder, f"{ADAPTER_STEM}.*"):
        raise WeightsError(
            f"{checkpoint}: the PEFT adapter beside it would be ignored",
            hints=[MERGE_HINT, f"if the checkpoint is already merged, move {ADAPTER_CONFIG} to another folder"],
        )


def check_not_distributed(path: Path) -> None:
    """Raise WeightsError if `path` is a checkpoint of `torch.distributed.checkpoint` or DeepSpeed, or a shard."""
    if "zero_pp_rank_" in path.name or os.path.isfile(path / "zero_to_fp32.py"):  # noqa: PTH113
        hint = "convert it with the zero_to_fp32.py that DeepSpeed has saved, and use the result as the weights"
        raise WeightsError(f"{path}: a distributed checkpoint of DeepSpeed", hints=[hint])
    folder = path.parent if path.suffix == DISTRIBUTED_SUFFIX or path.name == DISTRIBUTED_INDEX else path
    if os.path.isdir(folder / TRAINER_SHARDS):  # noqa: PTH112
        folder /= TRAINER_SHARDS
    if os.path.isdir(folder) and glob_user_files(folder, f"*{DISTRIBUTED_SUFFIX}"):  # noqa: PTH112
        command = f"python -m torch.distributed.checkpoint.format_utils dcp_to_torch {shell_quote(str(folder))} last.pt"
        raise WeightsError(
            f"{folder}: a distributed checkpoint, as FSDP saves it",
            hints=[f"convert it with `{command}`, and use that file as the weights"],
        )


def suggest_saved_models(folder: Path) -> list[str]:
    """Return a hint that names the latest model in a trainer's output folder, such as `checkpoint-500`, if any."""
    if not os.path.isdir(folder):  # noqa: PTH112
        return []
    configs = [*folder.glob("*/config.json"), *folder.glob(f"*/{ADAPTER_CONFIG}")]
    if not configs:
        return []
    # Among names that differ in a number, the longer name has the larger number.
    latest = max((config.parent for config in configs), key=lambda saved: (len(saved.name), saved.name))
    return [f"for a model in it, give that model's folder, such as {latest}"]
