"""Record what VideoMAE V2's authors' own code computes: python tests/golden/make_videomae_v2.py CHECKOUT

CHECKOUT is a clone of https://github.com/OpenGVLab/VideoMAEv2 at 29eab1e8a588d1b3ec0cdec7b03a86cca491b74b. Its networks
(models/modeling_finetune.py) run on synthetic weights, as `extract_tad_feature.py` builds and
calls them: 710 classes, mean pooling, `forward_features`. The transform of frames in that script runs on random frames;
its two functions are compiled alone, because the script imports decord.

    videomae_v2_keys.json   {model: {name: shape}} of the published checkpoints
    videomae_v2.npz         MODEL_FRAMES/features, MODEL_FRAMES/logits of `standin.network_input(MODEL_FRAMES, …, 0, 1)`
                            frames_HEIGHTxWIDTH: every 8th row and column of `frames(HEIGHT, WIDTH)`, transformed
"""

import ast
import importlib
import json
import sys
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import torch

HERE = Path(__file__).parent
MODELS = ("vit_giant_patch14_224", "vit_base_patch16_224", "vit_small_patch16_224")
CASES = (("vit_small_patch16_224", 16), ("vit_small_patch16_224", 4), ("vit_base_patch16_224", 16))
SIZES = ((272, 640), (300, 200))
EVERY = 8


def frames(height: int, width: int) -> npt.NDArray[np.uint8]:
    """Return two random frames, uint8 (2, height, width, 3)."""
    return np.random.default_rng(height).integers(0, 256, (2, height, width, 3), np.uint8)


def transform_of(script: Path) -> Any:
    """Return the authors' transform of frames, uint8 (T, H, W, 3) → float32 (3, T, 224, 224)."""
    parts = [
        node
        for node in ast.parse(script.read_text()).body
        if isinstance(node, ast.FunctionDef) and node.name in ("to_normalized_float_tensor", "resize")
    ]
    names: dict[str, Any] = {"torch": torch}
    exec(compile(ast.Module(parts, []), str(script), "exec"), names)
    return lambda clip: names["resize"](names["to_normalized_float_tensor"](torch.from_numpy(clip)), (224, 224))


def main(checkout: Path) -> None:
    sys.path[:0] = [str(HERE.parent), str(checkout / "models")]
    from support.models import synthetic_weights

    authors = importlib.import_module("modeling_finetune")

    def build(name: str, **options: Any) -> Any:
        settings = {"num_classes": 710, "tubelet_size": 2, "drop_path_rate": 0.3, "use_mean_pooling": True}
        return getattr(authors, name)(img_size=224, **settings, **options).eval()

    keys = {name: {key: list(value.shape) for key, value in build(name).state_dict().items()} for name in MODELS}
    (HERE / "videomae_v2_keys.json").write_text(json.dumps(keys))

    found = {}
    for name, count in CASES:
        network, case = build(name, all_frames=count), f"{name}_{count}"
        network.load_state_dict(synthetic_weights.state_dict("videomae_v2", name))
        with torch.inference_mode():
            features = network.forward_features(
                torch.from_numpy(synthetic_weights.network_input(case, (1, 3, count, 224, 224), 0, 1))
            )
            found[f"{case}/features"], found[f"{case}/logits"] = features.numpy(), network.head(features).numpy()
    transform = transform_of(checkout / "extract_tad_feature.py")
    for size in SIZES:
        found["frames_{}x{}".format(*size)] = transform(frames(*size)).numpy()[..., ::EVERY, ::EVERY]
    np.savez_compressed(HERE / "videomae_v2.npz", **found)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
