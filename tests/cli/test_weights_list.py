"""`weights list`: a table that fits the screen, and all details as JSON."""

import json
from dataclasses import fields
from pathlib import Path

import pytest
from click.testing import CliRunner
from torchvision.models import ResNet18_Weights

from video_features._utils.text_tables import format_table
from video_features.cli.main import cli
from video_features.models import r21d, raft, registry
from video_features.weights import Weights

HEADERS = ["MODEL", "LOCAL", "SIZE", "LICENSE", "SOURCE"]
# {(family, model): (license, where it is declared)}, including the default model of each family that has one
LICENSES = {
    ("clip", "ViT-B/32"): ("mit", "github.com/openai/CLIP: LICENSE"),
    ("clip", "ViT-B-32/datacomp_xl_s13b_b90k"): ("mit", "huggingface.co/laion/CLIP-ViT-B-32-DataComp.XL-s13B-b90K"),
    ("clip", "coca_ViT-L-14/laion2b_s13b_b90k"): ("mit", "huggingface.co/laion/CoCa-ViT-L-14-laion2B-s13B-b90k"),
    ("clip", "ViT-B-32/laion400m_e31"): ("mit", "huggingface.co/timm/vit_base_patch32_clip_224.laion400m_e31"),
    ("clip", "RN50/yfcc15m"): ("mit", "huggingface.co/timm/resnet50_clip.yfcc15m"),
    ("clip", "EVA02-L-14-336/merged2b_s6b_b61k"): ("mit", "huggingface.co/QuanSun/EVA-CLIP"),
    ("clip", "ViTamin-L2-336/datacomp1b"): ("mit", "huggingface.co/jienengchen/ViTamin-L2-336px"),
    ("clip", "ViT-SO400M-14-SigLIP-384/webli"): ("apache-2.0", "huggingface.co/google/siglip-so400m-patch14-384"),
    ("clip", "PE-Core-bigG-14-448/meta"): ("apache-2.0", "huggingface.co/timm/PE-Core-bigG-14-448"),
    ("clip", "ViT-L-14-CLIPA/datacomp1b"): ("apache-2.0", "huggingface.co/UCSC-VLAA/ViT-L-14-CLIPA-datacomp1B"),
    ("clip", "ViT-B-32/metaclip_400m"): ("cc-by-nc-4.0", "huggingface.co/facebook/metaclip-b32-400m"),
    ("clip", "nllb-clip-base/v1"): ("cc-by-nc-4.0", "huggingface.co/visheratin/nllb-clip-base-oc"),
    ("clip", "ViT-B-16/dfn2b"): ("apple-amlr", "huggingface.co/apple/DFN2B-CLIP-ViT-B-16"),
    ("clip", "MobileCLIP-S2/datacompdr"): ("apple-amlr", "huggingface.co/apple/MobileCLIP-S2-OpenCLIP"),
    ("clip", "MobileCLIP2-S0/dfndr2b"): ("apple-amlr", "huggingface.co/timm/MobileCLIP2-S0-OpenCLIP"),
    ("i3d", "i3d_rgb"): ("apache-2.0", "github.com/google-deepmind/kinetics-i3d: LICENSE"),
    ("r21d", "r2plus1d_34_8_ig65m_ft_kinetics"): ("apache-2.0", "github.com/facebookresearch/VMZ: LICENSE"),
    ("raft", "sintel"): ("bsd-3-clause", "github.com/princeton-vl/RAFT: LICENSE"),
    ("s3d", "s3d"): ("mit", "github.com/kylemin/S3D: LICENSE"),
    ("slowfast", "slowfast_r50"): ("apache-2.0", "github.com/facebookresearch/pytorchvideo: LICENSE"),
    ("torchvision_video", "mvit_v2_s"): ("apache-2.0", "github.com/facebookresearch/SlowFast: LICENSE"),
    ("torchvision_video", "swin3d_t"): ("mit", "github.com/SwinTransformer/storage: LICENSE"),
    ("vggish", "vggish"): ("apache-2.0", "github.com/tensorflow/models: LICENSE"),
    ("hf_audio", "facebook/hubert-base-ls960"): ("apache-2.0", "huggingface.co/facebook/hubert-base-ls960"),
    ("hf_video", "google/vivit-b-16x2-kinetics400"): ("mit", "huggingface.co/google/vivit-b-16x2-kinetics400"),
}
# torchvision's README: weights "may have their own licenses", which it does not name.
UNKNOWN_LICENSES = [
    ("resnet", "resnet50"),
    ("r21d", "r2plus1d_18_16_kinetics"),
    ("raft", "sintel_v2"),
    ("torchvision_video", "r3d_18"),
]


@pytest.fixture(autouse=True)
def checkpoints(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """PyTorch's folder of checkpoints, with one file."""
    monkeypatch.setenv("TORCH_HOME", str(tmp_path))
    folder = tmp_path / "hub" / "checkpoints"
    folder.mkdir(parents=True)
    (folder / Path(r21d.VARIANTS["r2plus1d_18_16_kinetics"].url).name).write_bytes(bytes(12_345_678))
    return folder


def published(feature: str, model: str) -> Weights:
    return registry.family(feature).published_weights(model)


def listed(*arguments: str, columns: int = 80) -> list[str]:
    result = CliRunner(env={"COLUMNS": str(columns)}).invoke(cli, ["weights", "list", *arguments])
    assert result.exit_code == 0, result.output
    return result.stdout.splitlines()


@pytest.mark.parametrize("columns", [80, 120])
def test_a_table_fits_the_screen(columns: int) -> None:
    lines = listed("r21d", columns=columns)
    assert [len(line) <= columns for line in lines] == [True] * 4
    assert lines[0].split() == HEADERS
    model, here, size, unit, licence, source = lines[1].split()
    assert (model, here, size, unit) == ("r2plus1d_18_16_kinetics", "yes", "12", "MB")
    assert licence == "unknown" and "download.pytorch.org".startswith(source.rstrip("…"))
    assert lines[2].split()[:3] == ["r2plus1d_34_32_ig65m_ft_kinetics", "no", "apache-2.0"]
    assert columns < 120 or lines[2].endswith("  github.com/moabitcoin/ig65m-pytorch")


def test_rows_show_model_and_source() -> None:
    lines = listed("pwc")
    assert lines[1].startswith("pwc_net_sintel  no")
    (line,) = listed("raft", "--model", "kitti")[1:]
    assert line.startswith("kitti  no ") and line.endswith("download.pytorch.org")


def test_the_size_that_torchvision_publishes() -> None:
    size = published("resnet", "resnet18").size_bytes
    assert size == pytest.approx(46_830_571, rel=1e-4)  # of resnet18-f37072fd.pth
    assert ResNet18_Weights.IMAGENET1K_V1.meta["_file_size"] * 1024**2 == pytest.approx(size, abs=1)
    assert listed("resnet", "--model", "resnet18")[1].split()[:4] == ["resnet18", "no", "47", "MB"]


def test_licenses_match_the_publishers() -> None:
    found = {(family, name): published(family, name).license for family, name in LICENSES}
    assert found == {model: licence for model, (licence, _) in LICENSES.items()}
    assert {published(family, name).license for family, name in UNKNOWN_LICENSES} == {""}


def test_json_has_all_fields(checkpoints: Path) -> None:
    first, *others = json.loads("\n".join(listed("r21d", "--json")))
    url = r21d.VARIANTS["r2plus1d_18_16_kinetics"].url
    expected = {
        "feature": "r21d",
        "model": "r2plus1d_18_16_kinetics",
        "url": url,
        "source": url,
        "sha256": "91a641e6",
        "path": str(checkpoints / Path(url).name),
        "size_bytes": 12_345_678,
        "trained_on": "Kinetics-400",
        "licence": "unknown",
        "paper": "https://arxiv.org/abs/1711.11248",
    }
    assert expected.items() <= first.items()
    assert {field.name for field in fields(Weights)} <= set(first)
    assert [other["path"] for other in others] == [None, None] and others[0]["size_bytes"] is None
    assert published("pwc", "pwc_net_sintel").git_blob == json.loads("\n".join(listed("pwc", "--json")))[0]["git_blob"]
    assert len(json.loads("\n".join(listed("raft", "--json")))) == len(raft.URLS)


def test_columns_are_truncated_and_dropped_from_the_right() -> None:
    rows = [["a-long-name", "yes", "some text that is long"], ["b", "no", "short"]]
    assert format_table(["NAME", "HERE", "TEXT"], rows, 80) == [
        "NAME         HERE  TEXT",
        "a-long-name  yes   some text that is long",
        "b            no    short",
    ]
    assert format_table(["NAME", "HERE", "TEXT"], rows, 30)[1:] == [
        "a-long-name  yes   some text …",
        "b            no    short",
    ]
    assert format_table(["NAME", "HERE", "TEXT"], rows, 24) == [
        "NAME         HERE",
        "a-long-name  yes",
        "b            no",
    ]
    assert format_table(["NAME", "HERE", "TEXT"], rows, 5)[1] == "a-long-name"
