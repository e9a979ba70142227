"""`extract`, `plan` and `embed_text` take an extractor from `load` in place of a feature name."""

import pickle
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from click.testing import CliRunner
from torch import nn

from plugins import colour
from support.media.media_files import gray_frames, write_video
from support.models.cores import get_core
from video_features import SettingsError, embed_text, extract, load, load_features, plan
from video_features.cli.main import cli
from video_features.extraction import ImageTransform
from video_features.models.base import FrameModel, VideoModel
from video_features.weights import Weights

pytestmark = pytest.mark.usefixtures("installed_families")


@pytest.fixture
def video(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return write_video(tmp_path / "a.mp4", gray_frames(10))


class Scaled(nn.Module):
    def __init__(self, scale: float = 1.0) -> None:
        super().__init__()
        self.scale = nn.Parameter(torch.tensor(scale))

    def forward(self, frames: torch.Tensor) -> torch.Tensor:
        return frames.mean((2, 3)) * self.scale


class Counter(VideoModel):
    name = "counter"

    def load_model(self, device: str) -> dict[str, int]:
        return {"offset": 0}

    def read(self, video: Any) -> int:
        return int(video.num_frames)

    def compute(self, model: dict[str, int], num_frames: int) -> Any:
        return np.array([num_frames + model["offset"]])


def test_outputs_resume_with_the_equal_call_and_the_command(video: Path) -> None:
    extractor = load("colour", frame_step=4)
    assert extract(video, extractor, output="out").run(progress=False).done == 1
    assert len(load_features("out")) == 3  # frames 0, 4 and 8
    assert load_features("out") == extractor.extract(video)
    assert extract(video, "colour", frame_step=4, output="out").run(progress=False).skipped == 1
    assert (
        CliRunner()
        .invoke(cli, ["extract", "colour", "a.mp4", "--frame-step", "4", "-o", "out"])
        .output.startswith("skipped: ")
    )
    unpickled = pickle.loads(pickle.dumps(extractor))
    assert extract(video, unpickled, output="out").run(progress=False).skipped == 1
    (planned,) = plan(video, extractor)
    assert planned.shapes["colour"] == {"colour": (3, 5)}


def test_the_model_is_not_loaded_again(video: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    paths = []

    def build(path: Path) -> nn.Module:
        paths.append(path)
        return colour.build_identity(path)

    colour.change_stream(monkeypatch, build_model=build)
    extractor = load("colour")
    before = extractor.extract(video)
    paths.clear()
    assert extract(video, extractor).run(progress=False).features == [before]
    assert extractor.extract(video) == before
    assert paths == []


def test_a_video_model_computes_with_its_loaded_model(video: Path) -> None:
    extractor: Any = load(Counter)
    get_core(extractor).model["offset"] = 100
    (features,) = extract(video, extractor).run(progress=False).features
    assert features.embeddings.tolist() == [[110]]


@pytest.mark.parametrize(
    ("keywords", "named"),
    [
        ({"frame_step": 2}, "frame_step=2"),
        ({"fps": 1}, "fps=1"),
        ({"extraction_fps": 1}, "extraction_fps=1"),
        ({"colour": {"dtype": "int8"}}, 'dtype="int8"'),
        ({"weights": "other.pt"}, "weights"),
        ({"show_pred": True}, "show_pred=True"),
    ],
)
def test_a_keyword_cannot_change_the_extractor(video: Path, keywords: dict[str, Any], named: str) -> None:
    with pytest.raises(SettingsError, match=f"^{named} cannot be applied to colour, which is already loaded"):
        extract(video, load("colour", frame_step=4), **keywords)


def test_a_keyword_may_repeat_a_setting(video: Path) -> None:
    extractor = load("colour", frame_step=4, device="cpu")
    assert extract(video, extractor, frame_step="4", device="cpu").run(progress=False).done == 1
    with pytest.raises(SettingsError, match="unknown setting of colour 'recursiv': did you mean recursive"):
        extract(video, extractor, recursiv=True)


def test_each_item_of_a_list_has_its_own_settings(video: Path) -> None:
    module = load(Scaled(2.0), name="double", frame_step=5)
    summary = extract(video, [module, Counter, "colour"], colour={"frame_step": 4}).run(progress=False)
    assert [(one.feature, len(one)) for one in summary.features] == [("double", 2), ("counter", 1), ("colour", 3)]
    assert summary.features[0] == module.extract(video)
    with pytest.raises(SettingsError, match=r'cannot be applied to double.*or give colour={"frame_step": 4}'):
        extract(video, [module, "colour"], frame_step=4)
    for models in ([module, module], [load("colour", frame_step=4), "colour"]):
        with pytest.raises(SettingsError, match="is given twice"):
            extract(video, models)


@pytest.mark.slow
def test_extractors_of_one_feature_are_named_after_their_models(
    video: Path, synthetic_checkpoint: Callable[[str, str], Path]
) -> None:
    models = ["resnet18", "resnet34"]
    extractors = [
        load("resnet", model=model, weights=synthetic_checkpoint("resnet", model), frame_step=10) for model in models
    ]
    outcomes = list(extract(video, extractors, output="out"))
    assert [outcome.extractor_name for outcome in outcomes] == models
    assert [outcome.features for outcome in outcomes] == [extractor.extract(video) for extractor in extractors]


@pytest.mark.long
@pytest.mark.slow
def test_workers_get_the_module_as_it_was_loaded(video: Path) -> None:
    module = nn.Sequential(nn.Conv2d(3, 2, 1), nn.AdaptiveAvgPool2d(1), nn.Flatten())
    extractor = load(module, frame_step=4)
    nn.init.zeros_(module[0].weight)  # type: ignore[arg-type]
    assert extract(video, extractor, devices=["cpu"], output="out").run(progress=False).done == 1
    np.testing.assert_allclose(load_features("out").embeddings, extractor.extract(video).embeddings, atol=1e-6)
    assert extract(video, extractor, output="out").run(progress=False).skipped == 1


def test_a_replaced_checkpoint_is_refused(video: Path) -> None:
    class FromFile(FrameModel):
        name = "from_file"
        transform = ImageTransform(resize=(8,), crop=(8, 8))
        weights = Weights(path=video.with_name("scale.pt"))

        def build_model(self, checkpoint: Path) -> nn.Module:
            return Scaled(torch.load(checkpoint)["scale"].item())

    torch.save({"scale": torch.tensor(1.0)}, "scale.pt")
    extractor = load(FromFile, runtime="torch")
    torch.save({"scale": torch.tensor(2.0), "epoch": 2}, "scale.pt")
    with pytest.raises(SettingsError, match="has changed since it was loaded; load it again"):
        extract(video, extractor)


def test_the_recipe_is_kept_with_its_overrides(video: Path) -> None:
    Path("recipe.yaml").write_text("feature: colour\nframe_step: 2\non_extraction: pickle\n")
    extractor = load("colour", recipe="recipe.yaml", frame_step=4)
    assert extract(video, extractor, output="out").run(progress=False).done == 1
    assert list(Path("out").rglob("*.pkl"))
    assert extract(video, recipe="recipe.yaml", frame_step=4, output="out").run(progress=False).skipped == 1


def test_the_recipe_is_found_from_another_working_directory(video: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("recipe.yaml").write_text("feature: colour\non_extraction: pickle\n")
    extractor = load("colour", recipe="recipe.yaml")
    Path("elsewhere").mkdir()
    monkeypatch.chdir("elsewhere")
    Path("recipe.yaml").write_text("feature: colour\non_extraction: pt\n")
    assert extract(video, extractor, output="out").run(progress=False).done == 1
    assert list(Path("out").rglob("*.pkl"))


def test_the_same_segment_table_may_be_repeated(video: Path) -> None:
    for name in ("a.csv", "b.csv"):
        Path(name).write_text("path,start_seconds,end_seconds\na.mp4,0,0.2\n")
    extractor = load("colour", segments="a.csv")
    (outcome,) = extract(video, extractor, segments="a.csv")
    assert len(outcome.features) == 5  # 0.2 s at 25 fps
    with pytest.raises(SettingsError, match="cannot be applied to colour"):
        extract(video, extractor, segments="b.csv")


def test_texts_are_embedded_by_one_text_encoder(monkeypatch: pytest.MonkeyPatch) -> None:
    loads = []

    def load_lengths(path: Path) -> Callable[[Sequence[str]], Any]:
        loads.append(path)
        return lambda texts: np.array([[len(text), 0] for text in texts], np.float32)

    colour.change_stream(monkeypatch, load_text_encoder=load_lengths, embedding_shape=(2,))
    extractor = load("colour")
    assert embed_text(extractor, ["rain", "a dog"]).tolist() == [[4, 0], [5, 0]]
    assert embed_text(extractor, "clip").tolist() == [[4, 0]]
    assert len(loads) == 1
    with pytest.raises(SettingsError, match="cannot be applied to colour"):
        embed_text(extractor, "rain", precision="bf16")


def test_misplaced_extractors_are_explained(video: Path) -> None:
    extractor: Any = load("colour")
    for call in (lambda: extract(extractor, video), lambda: embed_text("rain", extractor)):
        with pytest.raises(SettingsError, match="the arguments are swapped"):
            call()


def test_an_extractor_prints_as_one_short_line() -> None:
    assert repr(load("colour", fps=1, device="cpu")) == "Extractor('colour', fps=1, device='cpu')"
    assert repr(load(Counter, runtime="auto", device="cpu")) == "Extractor('counter', device='cpu')"


def test_completion_offers_the_documented_names() -> None:
    def list_public(extractor):
        return [name for name in dir(extractor) if not name.startswith("_")]

    documented = ["extract", "feature", "iter_extract", "name", "settings"]
    extractor = load("colour", device="cpu")
    assert list_public(extractor) == list_public(load(Counter, device="cpu")) == documented
