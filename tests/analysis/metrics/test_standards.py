"""The recipes of FVD and FAD reproduce the embeddings and metrics of cd-fvd 0.1.1 and fadtk 1.1.0.

`golden/standards.npz` has their results for the sets and weights of `standard_sets.py`: cd-fvd by
`add_real_stats`, `add_fake_stats` and `compute_fvd_from_stats`; fadtk by `cache_embedding_file` and `score`, with
torchvggish 0.2 and laion_clap 1.1.7. `float32/score` is fadtk's score without its rounding to float16.
"""

import subprocess
import sys
import zipfile
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import numpy as np
import numpy.typing as npt
import pytest
import torch

from support.media.media_files import write_video
from support.models import synthetic_weights
from support.models.checkpoint_files import write_torchscript
from support.models.light_video_model import Means
from support.models.published_forms import CheckpointFactory
from support.outputs import standard_sets as sets
from video_features import SettingsError, Video, WeightsError, compare, extract, iter_features, load, plan
from video_features.analysis.metrics.standards import match_standard
from video_features.models import i3d
from video_features.models.i3d.modeling_i3d import InceptionI3d
from video_features.outputs.provenance import Provenance, WeightsMetadata, get_recorded_settings
from video_features.runner.request import Request
from video_features.runtimes.pytorch import TorchRuntime

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("x86_pixels")]

GOLDEN = dict(np.load(synthetic_weights.GOLDEN / "standards.npz"))
# A large video and a small one. For the other clips of FVD, the model returns the published code's embedding.
COMPUTED_CLIPS = [sets.CLIPS["a"][0], sets.CLIPS["b"][2]]
UNKNOWN_WEIGHTS = "the weights are not known to be the published ones"


def load_embeddings(folder: Path) -> npt.NDArray[np.float64]:
    return np.concatenate(
        [array for found in iter_features(folder) for array in found.values.values()], dtype=np.float64
    )


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("recipe", "ddof", "row_error", "score_errors"),
    [
        ("fvd", 0, 1e-4, {"score": 1e-4}),  # cd-fvd divides by N with both models
        ("fvd-videomae", None, 1e-4, {"score": 1e-4}),
        ("fad-vggish", None, 1e-3, {"score": 1e-3}),
        ("fad-clap", None, 1e-3, {"float32/score": 1e-3, "score": 3e-3}),
    ],
)
def test_embeddings_and_metrics_match_the_published_code(
    tmp_path: Path,
    synthetic_checkpoint: CheckpointFactory,
    monkeypatch: pytest.MonkeyPatch,
    recipe: str,
    ddof: int | None,
    row_error: float,
    score_errors: dict[str, float],
) -> None:
    settings: dict[str, Any]
    if recipe == "fvd":
        settings = {"weights": synthetic_checkpoint("videogpt", "i3d_pretrained_400")}
    elif recipe == "fvd-videomae":
        settings = {"model": sets.SMALL_VIDEOMAE, "weights": sets.write_videomae(tmp_path / "ssv2.pth")}
    elif recipe == "fad-vggish":
        settings = {"weights": synthetic_checkpoint("vggish", "vggish")}
    else:
        pytest.importorskip("transformers")
        settings = {"model": str(sets.write_clap(tmp_path / "clap"))}

    def run(sources: Any, side: str) -> None:
        outcomes = list(
            extract(sources, recipe=recipe, output=tmp_path / side, source_fps=25, device="cpu", **settings)
        )
        assert {outcome.status for outcome in outcomes} == {"done"}, outcomes

    for side, frames in (("a", 40), ("b", 16)):  # real videos are longer than generated ones
        if recipe.startswith("fvd"):
            for k, clip in enumerate(sets.CLIPS[side]):
                with monkeypatch.context() as patch:
                    if clip not in COMPUTED_CLIPS:
                        recorded = GOLDEN[f"{recipe}/{side}"][[k]].astype(np.float32)
                        patch.setattr(TorchRuntime, "forward", Mock(return_value=(recorded, None)))
                    run(Video(sets.frames(*clip, frames), id=str(k)), side)
        else:
            run(sets.write_audio_clips(tmp_path, side, 16_000 if recipe == "fad-vggish" else 48_000), side)
        expected = GOLDEN[f"{recipe}/{side}"].astype(np.float64)
        np.testing.assert_allclose(load_embeddings(tmp_path / side), expected, atol=row_error * np.abs(expected).max())
    score = compare(tmp_path / "a", tmp_path / "b", ddof=ddof).scores["fd"]
    for name, error in score_errors.items():
        assert score.value == pytest.approx(GOLDEN[f"{recipe}/{name}"], rel=error)
    assert score.name.startswith("fd-") and "Non-standard" in score.sentence
    assert [text for text in score.deviations if not text.startswith("model_name")] == [UNKNOWN_WEIGHTS]


@pytest.mark.sample(ci=3)
@pytest.mark.parametrize(
    ("frames", "settings", "ends"),
    [
        (16, {}, [16]),
        (17, {}, [17]),
        (32, {"tail": "drop"}, [17]),  # as with both streams
        (32, {}, [17, 32]),
        (33, {}, [17, 33]),
        (16, {"step_size": 1}, [16]),
        (16, {"step_size": 64}, [16]),
        (40, {"first_clip": True, "step_size": 1}, [16]),
        (40, {"first_clip": True, "step_size": 1, "tail": "cycle"}, [16]),
        (40, {"first_clip": True, "fps": 75, "tail": "pad"}, [16 / 3]),
    ],
)
def test_i3d_windows_of_the_rgb_stream_alone(
    tmp_path: Path,
    synthetic_checkpoint: CheckpointFactory,
    monkeypatch: pytest.MonkeyPatch,
    frames: int,
    settings: dict[str, Any],
    ends: list[float],
) -> None:
    monkeypatch.setattr(InceptionI3d, "forward", lambda self, clip: Means(1024)(clip))
    video = write_video(tmp_path / "a.mp4", np.zeros((frames, 32, 32, 3), np.uint8))
    given: dict[str, Any] = {"streams": "rgb", "stack_size": 16, "step_size": 16, **settings}
    features = load("i3d", weights=synthetic_checkpoint("i3d", "i3d_rgb"), **given).extract(video)
    assert features.end_seconds * 25 == pytest.approx(ends)
    (planned,) = plan(video, "i3d", **given)
    assert planned.shapes["i3d"]["rgb"] == features.values["rgb"].shape == (len(ends), 1024)


@pytest.mark.long
def test_i3d_reads_only_the_tensors_of_torchscript(tmp_path: Path, synthetic_checkpoint: CheckpointFactory) -> None:
    write_torchscript(synthetic_weights.state_dict("i3d", "i3d_rgb"), tmp_path / "whole.pt")

    def changed(suffix: str, content: bytes) -> Path:
        with zipfile.ZipFile(tmp_path / "whole.pt") as whole, zipfile.ZipFile(tmp_path / f"{suffix}.pt", "w") as copy:
            for name in whole.namelist():
                copy.writestr(name, content if name.endswith(suffix) else whole.read(name))
        return tmp_path / f"{suffix}.pt"

    def embed(weights: Path) -> Any:
        extractor = load("i3d", streams="rgb", stack_size=10, logits=True, weights=weights)
        return extractor.extract(sets.frames("bikes", 0, 10), source_fps=25).values["rgb"]

    np.testing.assert_array_equal(embed(changed("py", b"no code")), embed(synthetic_checkpoint("i3d", "i3d_rgb")))
    with pytest.raises(WeightsError, match="not a checkpoint that can be read safely"):
        embed(changed("data.pkl", b"cargparse\nNamespace\n)R."))


def test_incompatible_weights_and_settings_are_rejected(tmp_path: Path) -> None:
    state = synthetic_weights.state_dict("videogpt", "i3d_pretrained_400")
    del state["Mixed_4b.b1a.bn.running_var"]
    torch.save(state, tmp_path / "i3d.pt")
    with pytest.raises(WeightsError, match=r"missing: Mixed_4b\.b1a\.bn\.running_var$"):
        load("i3d", streams="rgb", weights=tmp_path / "i3d.pt")
    with pytest.raises(SettingsError, match='preprocessing="torch" is for the rgb stream alone'):
        load("i3d", preprocessing="torch")
    with pytest.raises(SettingsError, match=r"the class names of \w+_ssv2 are not known"):
        list(extract("a.mp4", recipe="fvd-videomae", show_pred=True))


TFHUB = WeightsMetadata("ab", i3d.TFHUB.url)
VGGISH = WeightsMetadata("10086976ab")
SSV2 = WeightsMetadata("5a210a92f035dff30c53b46157b612e7a1a5d3c99700e1b2d71da5c399ca7e70")
FVD, VIDEOMAE = ("fvd-i3d-tfhub-16f", 1), ("fvd-videomae-ssv2-16f", 0)


@pytest.mark.parametrize(
    ("feature", "settings", "weights", "expected"),
    [
        ("i3d", {"recipe": "fvd", "step_size": 3}, TFHUB, FVD),
        ("i3d", {"recipe": "fvd"}, WeightsMetadata(i3d.TORCHSCRIPT_SHA256), FVD),
        ("i3d", {"recipe": "fvd", "stack_size": 32}, TFHUB, (*FVD, "stack_size is 32, not 16")),
        ("i3d", {"recipe": "fvd", "dtype": "int8"}, TFHUB, (*FVD, "dtype is int8, not float32")),
        ("i3d", {"streams": "flow"}, TFHUB, None),
        ("videomae_v2", {"recipe": "fvd-videomae"}, SSV2, VIDEOMAE),
        (
            "videomae_v2",
            {"recipe": "fvd-videomae"},
            WeightsMetadata("ab", "hf-hub:OpenGVLab/VideoMAE2"),
            (*VIDEOMAE, UNKNOWN_WEIGHTS),
        ),
        ("vggish", {"recipe": "fad-vggish"}, VGGISH, ("fad-vggish", 1)),
        (
            "vggish",
            {"as_stored": True, "before_relu": False},
            VGGISH,
            ("fad-vggish", 1, "before_relu is false, not true"),
        ),
        (
            "hf_audio",
            {"recipe": "fad-clap"},
            WeightsMetadata("ab", "hf-hub:laion/clap-htsat-unfused"),
            ("fad-clap-laion-audio", 1),
        ),
        (
            "vggish",
            {"recipe": "fad-vggish", "normalize": True},
            VGGISH,
            ("fad-vggish", 1, "normalize is true, not false"),
        ),
        (
            "hf_audio",
            {"recipe": "fad-clap", "normalize": True},
            WeightsMetadata("ab", "hf-hub:laion/clap-htsat-unfused"),
            ("fad-clap-laion-audio", 1),
        ),
        ("hf_audio", {"model_name": "openai/whisper-tiny"}, VGGISH, None),
        ("s3d", {}, TFHUB, None),
    ],
)
def test_deviations_from_the_standard_are_listed(
    feature: str, settings: dict[str, Any], weights: WeightsMetadata, expected: object
) -> None:
    recorded = get_recorded_settings(Request.from_settings(feature, settings).features[feature])
    found = match_standard(Provenance(feature, recorded, {feature: weights}, {}))
    assert (found and (found.name, found.ddof, *found.deviations)) == expected


def test_standards_do_not_import_torch() -> None:
    code = """
import sys
from video_features.analysis.metrics.standards import STANDARDS, Provenance, match_standard
assert all(match_standard(Provenance(name, {"model_name": "clap"}, {}, {})) for name in STANDARDS)
assert "torch" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", code], check=True)
