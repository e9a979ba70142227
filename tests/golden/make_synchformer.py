"""Record what the authors' code computes: python tests/golden/make_synchformer.py MMAUDIO SYNCHFORMER

MMAUDIO: https://github.com/hkchengrex/MMAudio at 974010a026c7
SYNCHFORMER: https://github.com/v-iashin/Synchformer at b66668a1521d
The code also needs `pip install einops omegaconf`.

`synchformer_keys.json`: the names and shapes of the published checkpoint, of the visual encoder and of the other parts.
    They come from the whole model of SYNCHFORMER, built from `configs/sync.yaml`: MMAudio published its state as it is
    (`mmaudio/ext/synchformer/synchformer.py`). They take 949.8 MB in float32, and the published file has 907 MiB.
`synchformer.npz`: rows of MMAudio's own encoder, on stand-in weights (`tests/support/models/synthetic_weights.py`)
    network   (1, 8, 768), of `standin.network_input("synchformer", (1, 3, 16, 224, 224), -1, 1)`
    bikes     (2, 8, 768), of the first 24 frames of `bikes.mp4`, by `VideoDataset.sync_transform` and
              `FeaturesUtils.encode_video_with_sync`
"""

import itertools
import json
import os
import sys
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import MagicMock

import numpy as np
import numpy.typing as npt
import torch

HERE = Path(__file__).parent
FRAMES = 24
# Modules that the authors' files import, but the visual encoder does not use.
NOT_USED = ("torio", "torio.io", "mmaudio.utils.dist_utils", "mmaudio.ext.autoencoder", "mmaudio.ext.mel_converter")


def record_keys(synchformer: Path) -> None:
    """Write the names and shapes of the whole model's tensors."""
    import transformers.pytorch_utils
    from omegaconf import OmegaConf

    transformers.pytorch_utils.find_pruneable_heads_and_indices = None  # gone from transformers 5, and not called
    sys.path.insert(0, str(synchformer))
    os.chdir(synchformer)  # it reads configurations by relative paths
    from utils.utils import instantiate_from_config

    state = instantiate_from_config(OmegaConf.load("configs/sync.yaml").model).state_dict()
    keys: dict[str, dict[str, list[int]]] = {"visual_encoder": {}, "other_parts": {}}
    for name, tensor in state.items():
        part = "visual_encoder" if name.startswith("vfeat_extractor.") else "other_parts"
        keys[part][name] = list(tensor.shape)
    (HERE / "synchformer_keys.json").write_text(json.dumps(keys))


def record_rows(mmaudio: Path) -> None:
    """Write the rows of MMAudio's encoder."""
    sys.path[:0] = [str(mmaudio), str(HERE.parent)]
    sys.modules.update({name: MagicMock() for name in NOT_USED})
    from mmaudio.data.eval.video_dataset import VideoDataset
    from mmaudio.ext.synchformer import Synchformer
    from mmaudio.model.utils.features_utils import FeaturesUtils

    from support.models import synthetic_weights

    network = Synchformer().eval()
    network.load_state_dict(synthetic_weights.state_dict("synchformer", "visual_encoder"))
    clip = torch.from_numpy(synthetic_weights.network_input("synchformer", (1, 3, 16, 224, 224), -1, 1))
    frames = VideoDataset("").sync_transform(torch.from_numpy(first_frames()).permute(0, 3, 1, 2))
    with torch.inference_mode():
        rows = network(clip.transpose(1, 2)[:, None])[:, 0]  # (B, segments, T, 3, H, W) → (B, segments, 8, 768)
        bikes = FeaturesUtils.encode_video_with_sync(SimpleNamespace(synchformer=network), frames[None])
    np.savez_compressed(HERE / "synchformer.npz", network=rows.numpy(), bikes=bikes.reshape(-1, 8, 768).numpy())


def first_frames() -> npt.NDArray[np.uint8]:
    """Return the first frames of `bikes.mp4`, uint8 (T, H, W, 3)."""
    from video_features.cli.demo import packaged_video
    from video_features.media import iter_frames, open_source

    with open_source(packaged_video("bikes")) as source:
        return np.stack([frame.rgb for frame in itertools.islice(iter_frames(source), FRAMES)])


if __name__ == "__main__":
    record_keys(Path(sys.argv[2]).resolve())
    record_rows(Path(sys.argv[1]).resolve())
