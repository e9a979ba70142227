"""Class names, against the files of the checkpoints' authors. tests/PARITY.md lists those files."""

import hashlib

import pytest
import timm

from video_features.models import registry
from video_features.models.timm.modeling_timm import create_empty_model, get_timm_labels

SWIN = "swin_tiny_patch4_window7_224.ms_in22k"
# From data/map22kto1k.txt and data/imagenet22k_dataset.py of microsoft/Swin-Transformer
SWIN_CLASSES = {359: "tench", 9205: "chipboard", 10534: "soccer ball", 15027: "knothole", 21817: "toilet tissue"}
# From TinyViT/imagenet_1kto22k.txt of microsoft/Cream
TINY_VIT_CLASSES = {359: "tench", 10533: "soccer ball", 21815: "toilet tissue"}
KINETICS_BLOB = "cdaafcb1415eee46483561e78cb4747cce76a933"  # data/label_map.txt of google-deepmind/kinetics-i3d


def get_labels(feature, **settings):
    family = registry.family(feature)
    return family(family.Settings(**settings), predict=True).get_labels()


def get_first_synonyms(labels, indices):
    return {index: labels[index].partition(",")[0] for index in indices}


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("feature", ["i3d", "i3d_resnet50", "r21d", "s3d", "slowfast", "torchvision_video"])
def test_kinetics_400(feature):
    content = "".join(f"{label}\n" for label in get_labels(feature)).encode()
    assert hashlib.sha1(b"blob %d\0%b" % (len(content), content)).hexdigest() == KINETICS_BLOB


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("model", "expected"),
    [
        (SWIN, SWIN_CLASSES),
        ("swinv2_base_window12_192", SWIN_CLASSES),
        ("tiny_vit_5m_224.dist_in22k", TINY_VIT_CLASSES),
    ],
)
def test_imagenet_22k(model, expected):
    labels = get_labels("timm", model_name=model)
    assert len(labels) == 21841 and get_first_synonyms(labels, expected) == expected


def test_swin_from_a_hub_config(tmp_path):
    timm.models._hub.save_config_for_hf(create_empty_model(SWIN), tmp_path / "config.json")
    labels = get_timm_labels(create_empty_model(f"local-dir:{tmp_path}"))
    assert get_first_synonyms(labels, SWIN_CLASSES) == SWIN_CLASSES
