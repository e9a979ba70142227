"""Record the features that v-iashin/video_features made for BMT and for SpecVQGAN, on stand-in weights.

    PYTHONPATH=tests python tests/golden/make_reference_recipes.py MIRROR

MIRROR holds its git repository, `v-iashin+video_features/repo`, with the commits that their READMEs name. Their code
decodes, samples, resizes and encodes by itself, and runs unchanged but for what needs CUDA or TensorFlow 1. It needs
ffmpeg, opencv-python, resampy and soundfile.

`reference_recipes.npz`: RECIPE/VIDEO/OUTPUT, the rows of the first seconds that `CASES` states.
`tests/settings/recipes/test_recipe_parity.py` compares them with ours.
"""

import importlib
import sys
import tempfile
from functools import partial
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

import numpy as np
import torch
from torch import Tensor, nn

from golden.make_recipes import EVERY, HERE, cut
from golden.make_resnet3d import unpacked
from support.models import synthetic_weights
from video_features.cli.demo import packaged_video

REPOSITORY = "v-iashin+video_features"
BMT = "662ec51caf591e76724237f0454bdf7735a8dcb1"
SPECVQGAN = "6e941308e8e648efd8d7cbe1691f3f08a9ea7d2e"  # of the branch `specvqgan`
STACK = 16
CASES: dict[str, dict[str, float | None]] = {
    "activitynet-bmt": {"bigbuckbunny": 0.68, "bikes": 0.88},  # 17 and 22 frames: 5 are left, which start again
    "specvqgan": {"bikes": 2, "bigbuckbunny": 2},
}


def main(mirror: Path) -> None:
    found: dict[str, Any] = {}
    with tempfile.TemporaryDirectory() as folder, torch.inference_mode():
        code = Path(folder)
        i3d_of_bmt(unpacked(mirror, REPOSITORY, code / "bmt", "*.py", commit=BMT), found)
        port = unpacked(mirror, REPOSITORY, code / "port", "models/vggish", "utils")
        network = imported(port, "models.vggish.vggish_src.vggish_slim")
        vggish_of_bmt(code / "bmt" / REPOSITORY, network.VGG(network.make_layers()), found)
        resnet_of_specvqgan(unpacked(mirror, REPOSITORY, code / "vas", "*.py", commit=SPECVQGAN), found)
    np.savez_compressed(HERE / "reference_recipes.npz", **found)


def imported(code: Path, name: str) -> ModuleType:
    """Import a module of the authors' code, without those of another commit."""
    for known in [known for known in sys.modules if known.partition(".")[0] in ("models", "utils")]:
        del sys.modules[known]
    sys.path[0] = str(code)  # in place of this script's folder, or of another commit's
    return importlib.import_module(name)


def written(code: Path, family: str, name: str) -> str:
    """Write stand-in weights, and return their path."""
    torch.save(synthetic_weights.state_dict(family, name), code / f"{name}.pt")
    return str(code / f"{name}.pt")


def i3d_of_bmt(code: Path, found: dict[str, Any]) -> None:
    """What `main.py --feature_type i3d --extraction_fps 25` does, with what PyTorch 1.2 made of its calls.

    Stacks are shorter than BMT's 64 frames, to save time.
    """
    sys.modules["cupy"] = MagicMock(__spec__=MagicMock())
    version, torch.__version__ = torch.__version__, "1.2.0"
    nn.functional.grid_sample = partial(nn.functional.grid_sample, align_corners=True)
    script = imported(code, "models.i3d.extract_i3d")
    sys.modules["models.i3d.flow_src.correlation"].FunctionCorrelation = correlation  # type: ignore[attr-defined]
    torch.__version__ = version
    networks = (
        script.PWCNet(written(code, "pwc", "pwc")),
        script.I3D_RGB_FLOW(written(code, "i3d", "i3d_rgb"), written(code, "i3d", "i3d_flow")),
    )
    for name, seconds in CASES["activitynet-bmt"].items():
        arguments = {"file_with_video_paths": None, "video_paths": [str(cut(name, seconds, code))]}
        arguments |= {"extraction_fps": 25, "min_side_size": 256, "stack_size": STACK, "step_size": STACK}
        arguments |= {"tmp_path": str(code / "frames"), "output_path": str(code), "on_extraction": "save_numpy"}
        extractor = script.ExtractI3D(MagicMock(**arguments, show_kinetics_pred=False, keep_frames=False))
        rows = extractor.extract(torch.device("cpu"), *networks, 0)
        for key in ("rgb", "flow"):
            found[f"activitynet-bmt/{name}/{key}"] = rows[key].numpy()


def correlation(tensorFirst: Tensor, tensorSecond: Tensor, device: torch.device) -> Tensor:
    """What its CUDA kernel computes: the mean product of each vector with those up to 4 pixels away, row by row."""
    height, width = tensorFirst.shape[2:]
    around = nn.functional.pad(tensorSecond, (4, 4, 4, 4))
    moved = (around[..., y : y + height, x : x + width] for y in range(9) for x in range(9))
    return torch.stack([(tensorFirst * second).mean(dim=1) for second in moved], dim=1)


def vggish_of_bmt(code: Path, network: nn.Module, found: dict[str, Any]) -> None:
    """What `main.py --feature_type vggish` does, with the network of a later commit, which needs no TensorFlow."""
    network.load_state_dict(synthetic_weights.state_dict("vggish", "vggish"))

    def run(_: list[Any], feed_dict: dict[Any, Any]) -> list[Any]:
        (examples,) = feed_dict.values()
        return [network(torch.from_numpy(examples)[:, None].float()).numpy()]

    sys.modules["tensorflow"] = MagicMock(__spec__=MagicMock())
    script = imported(code, "models.vggish.extract_vggish")
    arguments = {"file_with_video_paths": None, "video_paths": [str(packaged_video("bigbuckbunny"))]}
    arguments |= {"tmp_path": str(code), "output_path": str(code), "on_extraction": "save_numpy"}
    extractor = script.ExtractVGGish(MagicMock(**arguments, keep_frames=False))
    found["activitynet-bmt/bigbuckbunny/vggish"] = extractor.extract(0, SimpleNamespace(graph=MagicMock(), run=run))


def resnet_of_specvqgan(code: Path, found: dict[str, Any]) -> None:
    """What `main.py --feature_type resnet50 --extraction_fps 21.5` does."""
    from torchvision.models import resnet50

    network = resnet50()
    network.load_state_dict(synthetic_weights.state_dict("resnet", "resnet50"))
    network.fc = nn.Identity()
    script = imported(code, "models.resnet.extract_resnet")
    for name, seconds in CASES["specvqgan"].items():
        arguments = {"file_with_video_paths": None, "video_paths": [], "feature_type": "resnet50", "batch_size": 43}
        arguments |= {"extraction_fps": 21.5, "tmp_path": str(code / "new"), "output_path": str(code)}
        extractor = script.ExtractResNet(MagicMock(**arguments, show_pred=False, keep_tmp_files=False))
        rows = extractor.extract(torch.device("cpu"), network.eval(), None, str(cut(name, seconds, code)))["resnet50"]
        found[f"specvqgan/{name}/resnet50"] = rows[:, ::EVERY].astype(np.float32)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
