"""Families run with synthetic checkpoints in the form of the published files.

See tests/support/models/published_forms.py.
"""

from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from click.testing import CliRunner
from safetensors.torch import save_file

from support.media.media_files import tones, write_audio
from support.mocks.model_hub import Hub, serving_hub
from support.models import published_forms, synthetic_weights
from support.models.cores import get_core, get_runner
from support.models.published_forms import CheckpointFactory
from video_features import load, load_features
from video_features.cli.main import cli
from video_features.models.clip import modeling_clip
from video_features.models.raft.modeling_raft import Raft
from video_features.weights import read_checkpoint

pytestmark = pytest.mark.slow

GOLDEN = np.load(synthetic_weights.GOLDEN / "networks.npz")
FRAMES = np.random.default_rng(0).integers(0, 256, (16, 128, 128, 3), np.uint8)
# {feature: (options that keep the run short, shape of each output)}
RUNS: dict[str, tuple[str, dict[str, tuple[int, ...]]]] = {
    "resnet": ("--extraction-total 2", {"resnet": (2, 2048)}),
    "r21d": ("--stack-size 4 --step-size 100", {"r21d": (1, 512)}),
    "s3d": ("--stack-size 13", {"s3d": (1, 1024)}),
    "i3d": ("--stack-size 10 --step-size 64 --resize 224", {"rgb": (1, 1024), "flow": (1, 1024)}),
    "raft": ("--extraction-total 2 --num-flow-updates 2", {"raft": (1, 2, 128, 128)}),
    "pwc": ("--extraction-total 2", {"pwc": (1, 2, 128, 128)}),
    "vggish": ("", {"vggish": (1, 128)}),
    "clip": ("--extraction-total 2", {"clip": (2, 512)}),
}


def plain_file(family: str, checkpoint: str, folder: Path, dtype: torch.dtype = torch.float32) -> Path:
    """Write the same values, rounded to `dtype`, as a complete float32 state dict in safetensors."""
    state = published_forms.state_dict(family, checkpoint)
    rounded = {name: value.to(dtype).to(value.dtype) for name, value in state.items()}
    save_file(rounded, folder / f"{checkpoint}.safetensors")
    return folder / f"{checkpoint}.safetensors"


@pytest.mark.sample(ci=2)
@pytest.mark.parametrize("feature", published_forms.ORIGINAL_FAMILIES)
def test_original_family_runs_from_the_command_line(
    feature: str, synthetic_checkpoint: CheckpointFactory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """test_model_parity.py and test_vggish.py compare the values from these files with the reference's."""
    if feature == "i3d":  # its ten flow fields would take half a minute
        monkeypatch.setattr(Raft, "encode", lambda self, frames: frames[:, :2] / 255)
        monkeypatch.setattr(Raft, "forward", lambda self, pair: (pair[1] - pair[0], None))
    video = write_audio(tmp_path / "a.mkv", tones(1), pictures=FRAMES)
    options, shapes = RUNS[feature]
    files = published_forms.ORIGINAL_FAMILIES[feature]
    weights = [f"{option}={synthetic_checkpoint(*names)}" for option, names in files.items()]
    command = ["extract", feature, str(video), *weights, *options.split(), "--output", str(tmp_path / "out")]
    result = CliRunner().invoke(cli, command)
    assert result.exit_code == 0, result.output
    (metadata,) = (tmp_path / "out" / feature).rglob(f"a_{feature}.json")
    values = load_features(metadata).values
    assert {key: array.shape for key, array in values.items()} == shapes
    assert all(array.std() > 0 for array in values.values())


def test_default_clip_checkpoint_from_the_hub(
    synthetic_checkpoint: CheckpointFactory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Published CLIP weights go through open_clip's loader, unlike those of `--weights`."""
    checkpoint = synthetic_checkpoint("clip", "clip_ViT-B_32")
    files = {"open_clip_model.safetensors": b"600 MB"}
    load_checkpoint = modeling_clip.load_checkpoint

    def load_in_place_of_the_download(clip: Any, path: str) -> None:
        assert Path(path).read_bytes() == files[Path(path).name]
        load_checkpoint(clip, str(checkpoint))

    monkeypatch.setattr(modeling_clip, "load_checkpoint", load_in_place_of_the_download)
    with serving_hub(Hub({"a" * 40: files}, repository="timm/vit_base_patch32_clip_224.openai"), tmp_path):
        extractor = load("clip", device="cpu")
        (stream,) = get_core(extractor).streams
    actual, _ = get_runner(extractor, stream)(
        synthetic_weights.network_input("clip_ViT-B/32", (1, 3, 224, 224), -1.8, 2.1)
    )
    expected = GOLDEN["clip_ViT-B_32/image_features"]
    np.testing.assert_allclose(actual, expected, atol=1e-4 * np.abs(expected).max())


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("feature", "checkpoint", "settings"),
    [
        ("clip", "openai_RN50", {"model_name": "RN50", "extraction_total": 1}),
        (
            "videomae_v2",
            "vit_small_patch16_224",
            {"model_name": "vit_small_patch16_224", "stack_size": 2, "step_size": 16},
        ),
        ("i3d", "i3d_torchscript", {"streams": "rgb", "stack_size": 10, "logits": True}),
        ("raft", "torchvision", {"extraction_total": 2, "num_flow_updates": 2}),
    ],
)
def test_form_does_not_change_the_values(
    feature: str, checkpoint: str, settings: dict[str, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Covers the forms that no golden output is computed from, such as float16."""
    monkeypatch.setattr(published_forms, "state_dict", cache(published_forms.state_dict))  # for both files
    published = published_forms.write(feature, checkpoint, tmp_path)
    plain = plain_file(feature, checkpoint, tmp_path, published_forms.form_of(feature, checkpoint).dtype)
    actual, expected = (
        load(feature, weights=weights, device="cpu", **settings).extract(FRAMES, source_fps=25).values
        for weights in (published, plain)
    )
    np.testing.assert_equal(dict(actual), dict(expected))


@pytest.mark.parametrize(
    ("family", "checkpoint", "keys"),
    [
        ("resnet", "resnet50", 267),
        ("s3d", "s3d", 464),
        ("slowfast", "slowfast_r50", 662),  # facebookresearch/SlowFast#693
    ],
)
def test_key_count_matches_real_file(
    family: str, checkpoint: str, keys: int, synthetic_checkpoint: CheckpointFactory
) -> None:
    assert len(read_checkpoint(synthetic_checkpoint(family, checkpoint))) == keys
