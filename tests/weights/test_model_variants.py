"""A checkpoint of another variant of the same family is rejected, and the error names the variant that it fits."""

import json
from functools import partial
from pathlib import Path
from typing import Any

import open_clip
import pytest
import timm
import torch
from torchvision.models import get_model

from support.models.synthetic_weights import GOLDEN
from video_features import WeightsError
from video_features.models import clip, r21d, raft, resnet, torchvision_video
from video_features.models import timm as timm_family
from video_features.models._torchvision import modeling_torchvision as torchvision_modeling
from video_features.models.clip import modeling_clip as clip_modeling
from video_features.models.clip import open_clip_catalog
from video_features.models.raft import modeling_raft as raft_modeling
from video_features.models.timm import modeling_timm as timm_modeling

pytestmark = pytest.mark.slow

FILE = Path("mine.pth")


def published(family: str, checkpoint: str) -> dict[str, Any]:
    """The names and shapes of a published checkpoint, as meta tensors."""
    shapes = json.loads((GOLDEN / f"{family}_keys.json").read_text())[checkpoint]
    return {name: torch.empty(shape, device="meta") for name, shape in shapes.items()}


def build_model(family: Any, model_name: str, path: Path) -> Any:
    with torch.device("cpu"):  # a family inspects its transform, and caches the result
        model = family(family.Settings(model_name=model_name, weights=path))
    return model.build_model(path)


def build_raft(name: str, resize: tuple[int, ...] | None, path: Path) -> Any:
    return raft.Raft(raft.Settings(finetuned_on=name), resize).build_model(path)


def build_clip(name: str, path: Path) -> Any:
    return build_model(clip.Clip, name, path)


def load_error(monkeypatch: pytest.MonkeyPatch, modeling: Any, state: dict[str, Any], load: Any, *args: Any) -> str:
    """Return the error of a family that loads this checkpoint."""
    for name in ("read_checkpoint", "_read_weights"):
        monkeypatch.setattr(modeling, name, lambda path: state, raising=False)
    # open_clip takes the device as an argument, and moves the model to it.
    create = partial(open_clip.create_model, device="meta")
    monkeypatch.setattr(clip_modeling.open_clip, "create_model", create)
    with pytest.raises(WeightsError, match=r"^mine\.pth: not the weights of ") as error, torch.device("meta"):
        load(*args, FILE)
    monkeypatch.undo()
    return str(error.value)


def test_resnet(monkeypatch: pytest.MonkeyPatch) -> None:
    error = load_error(
        monkeypatch,
        torchvision_modeling,
        published("resnet", "resnet50"),
        partial(build_model, resnet.ResNet),
        "resnet18",
    )
    words = "this model, but of resnet50; unexpected: "
    assert words in error


def test_r21d_variants_with_identical_shapes_are_both_named(monkeypatch: pytest.MonkeyPatch) -> None:
    state = published("r21d", "r2plus1d_34_8_ig65m_ft_kinetics")
    error = load_error(
        monkeypatch, torchvision_modeling, state, partial(build_model, r21d.R2Plus1D), "r2plus1d_18_16_kinetics"
    )
    assert "but of r2plus1d_34_32_ig65m_ft_kinetics or r2plus1d_34_8_ig65m_ft_kinetics; " in error
    state = published("r21d", "r2plus1d_18_16_kinetics")
    error = load_error(
        monkeypatch, torchvision_modeling, state, partial(build_model, r21d.R2Plus1D), "r2plus1d_34_8_ig65m_ft_kinetics"
    )
    assert "but of r2plus1d_18_16_kinetics; " in error


def test_torchvision_video(monkeypatch: pytest.MonkeyPatch) -> None:
    with torch.device("meta"):
        state = get_model("swin3d_s").state_dict()
    error = load_error(
        monkeypatch, torchvision_modeling, state, partial(build_model, torchvision_video.TorchvisionVideo), "swin3d_t"
    )
    assert "but of swin3d_s; " in error and error.endswith('give model="swin3d_s"')


def test_raft_in_the_names_of_torchvision_and_of_the_authors(monkeypatch: pytest.MonkeyPatch) -> None:
    with torch.device("meta"):
        small = get_model("raft_small").state_dict()
    error = load_error(monkeypatch, raft_modeling, small, build_raft, "sintel", None)
    assert "but of raft_small; " in error and error.endswith('give finetuned_on="raft_small"')
    error = load_error(monkeypatch, raft_modeling, published("raft", "raft"), build_raft, "raft_small", None)
    assert "but of sintel; " in error and error.endswith('give finetuned_on="sintel"')
    error = load_error(monkeypatch, raft_modeling, small, build_raft, "sintel", (256,))
    assert "not the weights of this model; missing" in error, "i3d has no setting for the small model"


def test_openais_clip(monkeypatch: pytest.MonkeyPatch) -> None:
    state = published("clip", "clip_ViT-B_16")
    error = load_error(monkeypatch, clip_modeling, state, build_clip, "ViT-B/32")
    assert "but of ViT-B/16; " in error and error.endswith('give model="ViT-B/16"')
    del state["visual.proj"]
    error = load_error(monkeypatch, clip_modeling, state, build_clip, "ViT-B/16")
    assert error.endswith("missing: visual.proj")


def test_only_weights_that_were_trained_with_quick_gelu_get_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """For any tag, open_clip builds ViT-B-32 without QuickGELU, and only warns."""
    monkeypatch.setattr(clip_modeling, "_read_weights", lambda path: published("clip", "clip_ViT-B_32"))
    create = partial(open_clip.create_model, device="meta")
    monkeypatch.setattr(clip_modeling.open_clip, "create_model", create)
    for name, expected in (("ViT-B/32", "QuickGELU"), ("ViT-B-32/laion2b_s34b_b79k", "GELU")):
        with torch.device("meta"):
            model = build_clip(name, FILE)
        assert {type(module).__name__ for module in model.modules() if "GELU" in repr(type(module))} == {expected}


def test_open_clip_variants_keep_their_tag(monkeypatch: pytest.MonkeyPatch) -> None:
    with torch.device("meta"):
        state = open_clip.model.CLIP(**open_clip.get_model_config("ViT-L-14")).state_dict()
    error = load_error(monkeypatch, clip_modeling, state, build_clip, "ViT-B-32/laion2b_s34b_b79k")
    assert "but of ViT-L-14/" in error and "openai" not in error
    assert (
        open_clip_catalog.list_alternative_models("ViT-B-32/datacomp_xl_s13b_b90k")["ViT-L-14/datacomp_xl_s13b_b90k"]
        == "ViT-L-14"
    )


def test_timm(monkeypatch: pytest.MonkeyPatch) -> None:
    with torch.device("meta"):
        state = timm.create_model("resnet50").state_dict()
    error = load_error(monkeypatch, timm_modeling, state, partial(build_model, timm_family.Timm), "resnet18.a1_in1k")
    assert "not the weights of resnet18.a1_in1k, but of resnet50" in error and 'give model="resnet50' in error


def test_checkpoint_that_fits_no_variant(monkeypatch: pytest.MonkeyPatch) -> None:
    state = published("resnet", "resnet50")
    del state["bn1.bias"]
    error = load_error(monkeypatch, torchvision_modeling, state, partial(build_model, resnet.ResNet), "resnet50")
    assert error == "mine.pth: not the weights of this model; missing: bn1.bias"
