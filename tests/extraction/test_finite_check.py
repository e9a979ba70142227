"""NaN and infinity in features: the feature fails, and the error lists the time steps."""

import re
import sys
from pathlib import Path
from types import ModuleType

import numpy as np
import pytest
import torch
from torch import Tensor, nn

from support.media.media_files import gray_frames, write_video
from video_features import MediaError, extract, load
from video_features.errors import failure_category
from video_features.extraction import ExtractorCore, Stream
from video_features.models import registry
from video_features.models.base import FrameModel
from video_features.settings import FrameSettings
from video_features.weights import Weights


class Ratio(nn.Module):
    """Returns a frame's brightness, and 0 or the frame's entry in `values`. Logits likewise."""

    def __init__(self, values: dict[int, float], logits: dict[int, float]) -> None:
        super().__init__()
        self.values, self.logits = values, logits

    def forward(self, batch: Tensor) -> tuple[Tensor, Tensor]:
        image = [round((float(level) - 16) / 6) for level in batch[:, 0]]
        values, logits = batch.clone(), torch.zeros(len(batch), 7)
        for index, k in enumerate(image):
            values[index, 1] = self.values.get(k, 0.0)
            logits[index, 3] = self.logits.get(k, 0.0)
        return values, logits


class Wrong:
    """A family whose outputs are finite, except for the frames listed in `values` and `logits`."""

    def __init__(self, dtype: type = np.float32, large: bool = False) -> None:
        self.values: dict[int, float] = {}
        self.logits: dict[int, float] = {}
        self.dtype, self.large = dtype, large

    def build(self, settings: FrameSettings, *, predict: bool) -> ExtractorCore:
        stream = Stream(
            key="wrong",
            model="wrong",
            weights=Weights(path=Path(__file__)),
            build_model=lambda path: Ratio(self.values, self.logits),
            embedding_shape=(lambda height, width: (2,)) if self.large else (2,),
            preprocess=lambda rgb: np.array([rgb.mean(), 0], np.float32),
            dtype=self.dtype,
            labels=[f"class {k}" for k in range(7)] if predict else None,
        )
        return ExtractorCore(feature="wrong", settings=settings, streams=[stream])


@pytest.fixture
def wrong(monkeypatch: pytest.MonkeyPatch) -> Wrong:
    faults = Wrong()

    class Family(FrameModel):
        name = "wrong"
        weights = Weights(path=Path(__file__))

        def build_model(self, checkpoint):
            raise NotImplementedError

        def create_extractor(self):
            return faults.build(self.settings, predict=self.predicts)

    module = ModuleType("wrong_family")
    module.__dict__.update(Family=Family, __file__=__file__)
    monkeypatch.setitem(sys.modules, "wrong_family", module)
    monkeypatch.setitem(registry._modules(), "wrong", "wrong_family")
    return faults


@pytest.fixture
def video(tmp_path: Path) -> Path:
    return write_video(tmp_path / "grey.mp4", gray_frames(30))


@pytest.mark.parametrize("batch_size", [1, 4])
@pytest.mark.parametrize("value", [float("nan"), float("inf"), float("-inf")])
def test_error_lists_the_non_finite_steps(
    wrong: Wrong, video: Path, tmp_path: Path, value: float, batch_size: int
) -> None:
    wrong.values.update({3: value, 17: value})
    (outcome,) = extract(video, "wrong", batch_size=batch_size, output=tmp_path / "out", device="cpu")
    assert (outcome.status, outcome.error) == ("failed", "MediaError")
    expected = f"{video}: NaN or infinity in the output of wrong, time steps 3, 17 (counted from 0), at 0.12, 0.68 s;"
    assert outcome.reason.startswith(expected)
    assert not list((tmp_path / "out").rglob("*.npy"))


def test_extraction_stops_after_five_non_finite_steps(wrong: Wrong, video: Path) -> None:
    wrong.values.update(dict.fromkeys(range(2, 30), float("nan")))
    with pytest.raises(MediaError, match=r"time steps 2, 3, 4, 5, 6 and perhaps more \(counted from 0\), at 0\.08, "):
        load("wrong", device="cpu").extract(video)


@pytest.mark.long
@pytest.mark.slow
def test_other_features_and_videos_still_complete(wrong: Wrong, video: Path, tmp_path: Path) -> None:
    wrong.values[29] = float("inf")
    names = {"wrong": {}, "timm": {"model": "tf_efficientnet_lite0"}}
    short = write_video(tmp_path / "short.mp4", gray_frames(4))
    outcomes = extract([video, short], list(names), **names, fps=25, device="cpu")
    assert [outcome.status for outcome in outcomes] == ["failed", "done", "done", "done"]


@pytest.mark.parametrize("logit", [float("nan"), float("inf")])
def test_error_lists_non_finite_predictions(wrong: Wrong, video: Path, logit: float) -> None:
    wrong.logits[9] = logit
    (outcome,) = extract(video, "wrong", show_pred=True, device="cpu")
    assert outcome.status == "failed" and "time step 9 (counted from 0), at 0.36 s" in outcome.reason
    (outcome,) = extract(video, "wrong", device="cpu")
    assert outcome.status == "done"


@pytest.mark.filterwarnings("error::RuntimeWarning")
@pytest.mark.parametrize("large", [False, True])
@pytest.mark.parametrize(
    ("value", "status"), [(65_504, "done"), (65_519, "done"), (65_520, "failed"), (-7e4, "failed")]
)
def test_float16_overflow_is_reported(
    wrong: Wrong, video: Path, tmp_path: Path, large: bool, value: float, status: str
) -> None:
    wrong.dtype, wrong.large, wrong.values[5] = np.float16, large, value  # 65,520 is the first that rounds to infinity
    (outcome,) = extract(video, "wrong", output=tmp_path / "out", device="cpu")
    assert outcome.status == status, outcome.reason
    if status == "failed":
        assert "time step 5 (counted from 0), at 0.20 s; the values are too large for float16" in outcome.reason


@pytest.mark.parametrize(
    ("precision", "hint"),
    [
        ("fp16", 'they may be too large for fp16: use precision="fp32"'),
        ("bf16", 'they may come from the rounding of bf16: use precision="fp32"'),
    ],
)
def test_error_suggests_precision_as_a_cause(wrong: Wrong, video: Path, precision: str, hint: str) -> None:
    wrong.values[4] = float("inf")
    with pytest.raises(MediaError, match=re.escape(f"time step 4 (counted from 0), at 0.16 s; {hint}")):
        load("wrong", precision=precision, device="cpu").extract(video)


def test_failures_in_different_steps_share_a_category() -> None:
    reasons = [
        "NaN or infinity in the output of a, time steps 3, 17 (counted from 0), at 0.12, 0.68 s; check",
        "NaN or infinity in the output of a, time steps 1, 2, 3 (counted from 0), at 1.12, 10.68, 12.00 s; check",
    ]
    assert len({failure_category(f"{path}: {reason}", path) for path, reason in zip("ab", reasons, strict=True)}) == 1


def test_steps_before_the_first_nan_are_yielded(wrong: Wrong) -> None:
    wrong.values[10] = np.nan
    pieces = []
    with pytest.raises(MediaError, match="time step 10 "):
        for piece in load("wrong", batch_size=16, runtime="torch").iter_extract(gray_frames(12), source_fps=25):
            pieces.append(piece.embeddings[:, 0])
    assert np.concatenate(pieces).tolist() == [16 + 6 * k for k in range(10)]
