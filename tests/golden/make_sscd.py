"""Writes `sscd.npy` and `sscd_keys.json` with the authors' network on stand-in weights.

    python tests/golden/make_sscd.py CHECKOUT

CHECKOUT is https://github.com/facebookresearch/sscd-copy-detection at 95902662f221. The rows are those of the first two
frames of bikes.mp4, prepared as `skew_320` of its README.
"""

import importlib
import json
import sys
from itertools import islice
from pathlib import Path
from unittest.mock import Mock

import av
import numpy as np
import torch
from torchvision.transforms.functional import normalize, resize, to_tensor

from video_features.cli.demo import packaged_video


def main(checkout: str) -> None:
    sys.path += [checkout, str(Path(__file__).parents[1])]
    sys.modules["classy_vision.models"] = Mock()  # imported there, but only used for other backbones
    from support.models import synthetic_weights

    model = importlib.import_module("sscd.models.model").Model("TV_RESNET50", 512, 3.0).eval()
    shapes = {name: list(tensor.shape) for name, tensor in model.state_dict().items()}
    (synthetic_weights.GOLDEN / "sscd_keys.json").write_text(json.dumps({"disc_mixup": shapes}))
    model.load_state_dict(synthetic_weights.state_dict("sscd", "disc_mixup"))
    with av.open(str(packaged_video())) as video, torch.inference_mode():
        pictures = [to_tensor(resize(frame.to_image(), [320, 320])) for frame in islice(video.decode(video=0), 2)]
        batch = normalize(torch.stack(pictures), [0.485, 0.456, 0.406], [0.229, 0.224, 0.225])
        np.save(synthetic_weights.GOLDEN / "sscd.npy", model(batch).numpy())


if __name__ == "__main__":
    main(sys.argv[1])
