"""`compare`: comparability checks, warnings, and the accepted formats of features and texts."""

import json
import tracemalloc
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
import torchvision
from click.testing import CliRunner

from support.mocks.s3_server import s3
from support.outputs.metric_sets import write_run
from support.warning_lists import assert_warnings
from video_features import OutputError, SettingsError, compare, convert, extract
from video_features.cli.main import cli

__all__ = ["s3"]
VIDEOS = np.random.default_rng(0).integers(-64, 64, (8, 3, 4)).astype(np.float32) / 16


@pytest.fixture(autouse=True)
def runs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """`made` is `real`, shifted by 1 in each of four dimensions: the distance is 4."""
    monkeypatch.chdir(tmp_path)
    write_run(Path("real"), VIDEOS, fps=25.0, width=320, height=240)
    write_run(Path("made"), VIDEOS + 1, fps=8.0, width=256, height=256, seconds=2, settings={"dtype": "float16"})


def test_command_reports_confounders() -> None:
    lines = CliRunner().invoke(cli, ["compare", "real", "made"]).stdout.splitlines()
    assert lines[1].split()[:3] == ["fd-net", "lower", "4"] and lines[2].startswith("kd-net")
    assert "".join(lines).count("24 embeddings of 8 generated videos against 24 embeddings of 8 reference videos") == 1
    found = json.loads(CliRunner().invoke(cli, ["compare", "real", "made", "--metrics", "FVD", "--json"]).stdout)
    assert (
        found["scores"]["fd"]["value"] == pytest.approx(4) and "24 embeddings for 4 dimensions" in found["warnings"][0]
    )
    assert found["differences"] == [
        "dtype: float32 in real, float16 in made",
        "frame rate: 25 fps in real, 8 fps in made",
        "frame size: 320×240 in real, 256×256 in made",
        "median length: 4.00 s in real, 2.00 s in made",
    ]
    assert compare("real", write_run(Path("old"), VIDEOS)).differences == (), "what is not recorded does not differ"


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_other_cpu_architecture_is_reported(format: str, caplog: pytest.LogCaptureFixture) -> None:
    for folder, architecture in (("server", "x86_64"), ("laptop", "arm64")):
        for sidecar in write_run(Path(f"{folder}-npy"), VIDEOS).rglob("*.json"):
            metadata = json.loads(sidecar.read_text())
            sidecar.write_text(json.dumps({**metadata, "versions": {"architecture": architecture}}))
        list(convert(f"{folder}-npy", format, folder))
    assert compare("server", "laptop").differences == ("CPU architecture: x86_64 in server, arm64 in laptop",)
    assert CliRunner().invoke(cli, ["compare", "server", "laptop"]).exit_code == 0
    assert "the sets differ in their CPU architecture: x86_64 in server, arm64 in laptop" in caplog.messages


@pytest.mark.parametrize(
    ("overrides", "conflict"),
    [
        ({"sha256": "b" * 64}, "weights of net: aaaaaaaaaaaa in real, bbbbbbbbbbbb in other"),
        ({"feature": "next"}, "feature: net in real, next in other"),
        ({"settings": {"resize": "212"}}, "resize: the default in real, 212 in other"),
    ],
)
def test_mismatched_features_need_force(overrides: dict[str, Any], conflict: str) -> None:
    write_run(Path("other"), VIDEOS, **overrides)
    with pytest.raises(SettingsError, match=f"{conflict}.*force=True"):
        compare("real", "other")
    forced = compare("real", "other", force=True)
    assert forced.forced == (conflict,) and conflict in forced.scores["fd"].sentence


def test_uneven_time_steps_get_a_warning() -> None:
    run = write_run(Path("sparse"), VIDEOS, settings={"keyframes": True})
    assert "unequal times" in CliRunner().invoke(cli, ["compare", str(run), str(run), "--json"]).stdout
    warnings = compare("real", "made").warnings
    assert_warnings(warnings, "biased upward", "correlated", "the same 8 videos", "no real-vs-real baseline")


def test_folder_with_several_models_or_settings() -> None:
    write_run(Path("real"), VIDEOS, "speech", sample_rate=16_000)
    assert compare("real", "made").scores["fd"].name == "fd-net", "the one that both have"
    with pytest.raises(SettingsError, match='real has net and speech; choose one, such as feature="net"'):
        compare("real", "real")
    assert list(compare("real", "real", feature="speech").scores) == ["fd", "kad"]
    write_run(Path("real"), VIDEOS[:1], settings={"extraction_fps": 1})
    with pytest.raises(SettingsError, match="extraction_fps: 1 in real, the default for other videos there"):
        compare("real", "made")


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize("place", ["disk", pytest.param("store", marks=pytest.mark.slow)])
def test_other_formats_and_summaries_give_equal_results(place: str, request: pytest.FixtureRequest) -> None:
    root = "." if place == "disk" else f"{request.getfixturevalue('s3')}/scores"
    for format in ("parquet", "npy"):  # each video is there twice
        assert {outcome.status for outcome in convert("real", format, f"{root}/copy")} == {"done"}
    direct = compare("real", "made", sample_rows=20)
    assert compare(f"{root}/copy", "made", sample_rows=20).scores == direct.scores and direct.scores["kd"].rows == (
        20,
        20,
    )
    assert direct.protocol.count("20 random generated embeddings") == 1, "kd is subsampled, but not fd"
    assert compare("real", output=f"{root}/real.npz").scores == {}
    (score,) = compare(f"{root}/real.npz", "made").scores.values()
    assert (score.value, score.floor, *score.videos) == pytest.approx((4, direct.scores["fd"].floor, 8, 8))
    with pytest.raises(SettingsError, match="kd needs the embeddings themselves"):
        compare(f"{root}/real.npz", "made", "kd")
    with pytest.raises(SettingsError, match="weights of net"):
        compare(f"{root}/real.npz", write_run(Path("other"), VIDEOS, sha256="b"))


@pytest.mark.parametrize(
    ("embeddings", "given", "message"),
    [
        (VIDEOS[:1, :1], {}, "expected at least 2 per set, but real has 24 and other has 1$"),
        (VIDEOS[:, :1], {"metrics": "consistency"}, "expected videos with at least 2 embeddings"),
        (VIDEOS[..., :3], {"force": True}, "dimension: 4 in real, 3 in other"),
        (VIDEOS * np.nan, {}, "v0.mp4: its output has NaN"),
        (VIDEOS[:, :0], {}, "other: no saved features"),
        (VIDEOS, {"metrics": "prd"}, "did you mean prdc"),
        (VIDEOS, {"metrics": "clip_score"}, 'pass texts="FILE"'),
        (VIDEOS, {"texts": {"v0": "a dog"}}, "no text for 7 videos, such as 'v1'"),
        (VIDEOS, {"reference": "theirs.npz"}, "not written by `compare --output`"),
        (VIDEOS, {"generated": None}, "pass a second folder"),
    ],
)
def test_invalid_input_is_reported(embeddings: Any, given: dict[str, Any], message: str) -> None:
    np.savez("theirs.npz", mu=np.zeros(4), sigma=np.eye(4))
    with pytest.raises((SettingsError, OutputError), match=message):
        compare(**{"reference": "real", "generated": write_run(Path("other"), embeddings), **given})


@pytest.mark.parametrize(
    "content",
    [
        b'video,text\nv1,up\nv0,"right, far"\n',
        "Prompt;Path\r\nright, far;videos\\v0.mp4\r\nup;v1.mp4\r\n".encode("utf-16"),
        b'{\n"v0.mp4": "right, far",\n"/videos/v1.mp4": "up"}',
        b'{"id": "v0", "caption": "right, far"}\n{"id": "v1", "caption": "up"}\n',
    ],
)
def test_texts_are_matched_to_their_videos(content: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    known = {"right, far": [7, 0], "up": [0, 2]}
    monkeypatch.setattr(
        "video_features.analysis.metrics.text_alignment.TextEmbedder",
        lambda extractor: lambda texts: [known[text] for text in texts],
    )
    monkeypatch.setattr("video_features.analysis.metrics.text_alignment.build_extractor", lambda *arguments: None)
    Path("texts").write_bytes(content)
    write_run(Path("other"), [np.array([[3.0, 4], [2, 0]]), np.array([[4.0, 3]])], "clip")
    score = compare("other", texts="texts").scores["clip_score"]
    assert score.per_video == pytest.approx({"v0": 80, "v1": 60}) and score.value == pytest.approx(70)


@pytest.mark.slow
def test_inception_score_uses_the_classifier_head() -> None:
    torch.manual_seed(0)
    model = torchvision.models.resnet18().eval()
    torch.save(model.state_dict(), "own.pth")
    frames = np.random.default_rng(0).integers(0, 256, (6, 2, 2, 3), np.uint8)
    done, _ = extract([frames, "gone.mp4"], "resnet", model="resnet18", weights="own.pth", source_fps=1, output="out")
    classes = model.fc(torch.tensor(done.features.values["resnet"])).double().softmax(dim=1)
    divergence = (classes * (classes / classes.mean(dim=0)).log()).sum(dim=1).mean().item()
    found = compare("out", metrics="inception_score")
    assert np.log(found.scores["inception_score"].value) == pytest.approx(divergence, rel=1e-4)
    assert "out: no features for 1 video" in found.warnings[0]


@pytest.mark.long
@pytest.mark.slow
def test_memory_does_not_grow_with_the_set_size() -> None:
    embeddings, peaks = np.random.default_rng(0).standard_normal((3000, 64), np.float32), []
    for videos in (16, 160):
        write_run(Path("large"), [embeddings] * videos)
        tracemalloc.start()
        compare("large", "large", sample_rows=500)
        peaks.append(tracemalloc.get_traced_memory()[1])
        tracemalloc.stop()
    assert peaks[1] < 1.5 * peaks[0]


def test_only_standard_embeddings_get_the_standard_name() -> None:
    for folder, settings in (("recipe", {"before_relu": True}), ("plain", {})):
        settings = {"hop_seconds": 0.96, "precision": "fp32", **settings}
        write_run(
            Path(folder),
            VIDEOS,
            "vggish",
            "10086976",
            settings=settings,
            sample_rate=16_000,
        )
    assert [score.name for score in compare("recipe", "recipe").scores.values()] == ["fad-vggish", "kad-vggish"]
    for other in (compare("plain", "plain"), compare("plain", "recipe", force=True)):
        assert other.scores["fd"].name == "fd-vggish" and other.scores["fd"].deviations
    write_run(
        Path("rounded"),
        VIDEOS,
        "vggish",
        "10086976",
        settings={"hop_seconds": 0.96, "before_relu": True, "precision": "bf16"},
    )
    assert compare("rounded", "recipe").scores["fd"].deviations == ("precision is bf16, not fp32",)


def test_models_of_reference_outputs_are_compared_by_folder_name() -> None:
    for model in ("ViT-B_32", "ViT-B_16"):
        (folder := Path(model, "clip", model)).mkdir(parents=True)
        np.save(folder / "a_clip.npy", VIDEOS[0])
    with pytest.raises(SettingsError, match="model_name: ViT-B_32 in ViT-B_32, ViT-B_16 in ViT-B_16"):
        compare("ViT-B_32", "ViT-B_16")


def test_misleading_comparisons_get_warnings() -> None:
    warnings = " ".join(compare("real", write_run(Path("few"), VIDEOS[:2])).warnings)
    assert "of one video are correlated" in warnings and "the same 2 videos" in warnings


@pytest.mark.parametrize(
    "content", ['{"id": "v0", "text": ["a", "b"]}', "video,text\nv0,a dog, a cat", "a dog", 'video,text\nv0,"a\nv1,b']
)
def test_ambiguous_text_files_are_rejected(content: str) -> None:
    Path("texts").write_text(content)
    with pytest.raises(SettingsError, match="expected the columns video and text"):
        compare("made", texts="texts")
