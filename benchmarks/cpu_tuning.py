"""Times one forward pass of each model that is tuned for the CPU, against the same model in plain PyTorch.

    python benchmarks/cpu_tuning.py
    ONEDNN_MAX_CPU_ISA=AVX2 ATEN_CPU_CAPABILITY=avx2 python benchmarks/cpu_tuning.py    # as without AVX-512

Run it on an idle machine. The weights are synthetic, and each time is the best of several passes.
"""

import sys
import tempfile
import timeit
from pathlib import Path

import harness
import numpy as np
import torch

from video_features.models import registry
from video_features.runtimes.cpu_tuning import CpuTunedModel

sys.path.insert(0, str(Path(__file__).parents[1] / "tests"))
from support.models import published_forms
from support.models.family_cases import FAMILIES, list_cpu_tuned_features

FRAME_PASSES, CLIP_PASSES = 10, 2


@torch.inference_mode()
def time_pass(model: torch.nn.Module, batch: torch.Tensor) -> float:
    return min(timeit.repeat(lambda: model(batch), number=1, repeat=FRAME_PASSES if batch.dim() == 4 else CLIP_PASSES))


def measure(feature: str, folder: Path) -> list[str]:
    case = next(iter(FAMILIES[feature].benchmarks.values()))
    (checkpoint,) = case.checkpoints.values()
    family = registry.family(feature)
    (stream,) = family.build(family.Settings(**case.settings), predict=False).streams
    model = stream.build_model(published_forms.write(*checkpoint, folder, rounded=False)).eval()
    frames = np.random.default_rng(0).integers(0, 256, (stream.window.size, 256, 340, 3), np.uint8)
    batch = torch.tensor(stream.collate([stream.preprocess(frame) for frame in frames]))[None].contiguous()
    plain = time_pass(model, batch)
    tuned = time_pass(CpuTunedModel(model), batch)
    return [case.label, f"{plain:.2f} s", f"{tuned:.2f} s", f"×{plain / tuned:.2f}"]


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        rows = [measure(feature, Path(folder)) for feature in sorted(list_cpu_tuned_features())]
    harness.print_table([torch.backends.cpu.get_cpu_capability(), "plain", "tuned", "speedup"], rows)


if __name__ == "__main__":
    main()
