"""Files for `torch.load`, from the format `pt` and from recipes, and integers in every format."""

import errno
import io
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch

from support.media.media_files import gray_frames, write_video
from video_features import SettingsError, convert, extract, load_features, plan, status
from video_features.outputs.formats import find_format, pt

FRAMES = np.random.default_rng(0).integers(0, 256, (3, 4, 4, 3), np.uint8)
COLORS = FRAMES[:, 0, 0]
IDS = 2**24 + COLORS.astype(np.int32)  # float32 rounds the odd ones
FRAME_MODEL = """
from pathlib import Path

import numpy as np
import torch

from video_features.models.base import FrameModel
from video_features.weights import Weights

class Outputs(torch.nn.Module):
    def forward(self, colors):
        return {"color": colors, "ids": 2**24 + colors.int()}

class Corner(FrameModel):
    name = "corner"
    weights = Weights(path=Path(__file__))

    def transform(self, rgb):
        return np.float32(rgb[0, 0])

    def build_model(self, checkpoint):
        return Outputs()
"""
VIDEO_MODEL = """
from video_features.models.base import VideoModel

class Corner(VideoModel):
    name = "corner"

    def read(self, video):
        return video.get_frames_at([0, 1, 2])[:, 0, 0]

    def compute(self, model, colors):
        times = {"start_seconds": [0, 1, 2], "end_seconds": [1, 2, 3]}
        return {"color": colors.astype(float), "ids": 2**24 + colors.astype(int), **times}
"""
RECIPE = """
feature: corner
files:
  - {path: "{video}.pt", array: corner.color}
  - {path: "{video}.pth", array: corner.ids}
  - {path: "both/{video}.pt", arrays: {x: corner.color, y: corner.ids}}
"""
FILE = Path("out/corner/a_corner.pt")


@pytest.fixture(autouse=True)
def inputs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    np.save("a.npy", FRAMES)
    Path("corner.py").write_text(FRAME_MODEL)


def extract_corner(**settings: Any) -> str:
    (outcome,) = extract("a.npy", "corner.py", output="out", source_fps=2, device="cpu", **settings)
    assert all(Path(file).exists() for file in outcome.files)
    return outcome.status


def test_one_file_holds_all_arrays() -> None:
    assert [extract_corner(format="pt"), extract_corner(format="pt"), extract_corner(format="pt", verify=True)] == [
        "done",
        "skipped",
        "skipped",
    ]
    assert sorted(file.name for file in FILE.parent.iterdir()) == ["a_corner.json", "a_corner.pt"]
    assert {key: tensor.tolist() for key, tensor in torch.load(FILE).items()} == {
        "color": COLORS.tolist(),
        "ids": IDS.tolist(),
        "fps": 2,
        "timestamps_ms": [0, 500, 1000],
        "end_timestamps_ms": [500, 1000, 1500],
    }
    assert np.array_equal(load_features(FILE).values["ids"], IDS)
    assert status("out")[0].done == 1


def test_damaged_or_unfinished_output_is_recomputed() -> None:
    extract_corner(format="pt")
    FILE.write_bytes(bytes(FILE.stat().st_size))
    assert extract_corner(format="pt") == "done"
    FILE.with_suffix(".json").unlink()
    assert extract_corner(format="pt") == "done"


def test_file_of_another_program_is_kept() -> None:
    FILE.parent.mkdir(parents=True)
    torch.save(torch.ones(2), FILE)
    assert extract_corner(format="pt") == "failed"
    assert torch.load(FILE).tolist() == [1, 1]
    assert extract_corner(format="pt", overwrite=True) == "done"


def test_full_disk_is_reported_as_such() -> None:
    class SmallDisk(io.BytesIO):
        def write(self, data: Any) -> int:
            if self.tell() + len(data) > 2000:
                raise OSError(errno.ENOSPC, "No space left on device")
            return super().write(data)

    with pytest.raises(OSError, match="No space"):
        pt.dump(np.zeros(1000), SmallDisk())


@pytest.mark.slow
@pytest.mark.sample(ci=4)
@pytest.mark.parametrize("format", ["numpy", "pt", "pickle", "safetensors", "parquet", "lance", "hdf5", "webdataset"])
@pytest.mark.parametrize("dtype", ["float16", "int8"])
def test_integers_stay_integers(format: str, dtype: str) -> None:
    try:
        find_format(f"save_{format}")
    except SettingsError as error:
        pytest.skip(str(error))
    assert extract_corner(format=format, dtype=dtype) == "done"
    assert convert("out", "pt", "copy").run().done == 1
    for folder in ("out", "copy"):
        features = load_features(folder).between(0.5, 1.5)
        assert features.values["ids"].dtype.kind == "i" and np.array_equal(features.values["ids"], IDS[1:])
        assert features.values["color"].dtype == dtype
        np.testing.assert_allclose(features.read_float32("color"), COLORS[1:], atol=255 / 254)
        np.testing.assert_allclose(features.read_float32("ids"), IDS[1:], atol=1)


@pytest.mark.parametrize("model", [FRAME_MODEL, VIDEO_MODEL], ids=["frames", "video"])
def test_recipe_for_a_model_file_writes_tensors(model: str) -> None:
    Path("corner.py").write_text(model)
    Path("mine.yaml").write_text(RECIPE)
    assert len(list(plan("a.npy", "corner.py", source_fps=2, recipe="mine.yaml"))) == 1
    assert [extract_corner(recipe="mine.yaml"), extract_corner(recipe="mine.yaml")] == ["done", "skipped"]
    both = torch.load("out/mine/both/a.pt")
    assert torch.load("out/mine/a.pt").tolist() == both["x"].tolist() == COLORS.tolist()
    assert torch.load("out/mine/a.pth").tolist() == both["y"].tolist() == IDS.tolist()


@pytest.mark.parametrize("action", ["overwrite", "prune"])
def test_only_our_own_pt_files_are_removed(action, tmp_path, installed_families):
    videos, out = tmp_path / "videos", tmp_path / "out"
    videos.mkdir()
    paths = [write_video(videos / f"{name}.mp4", gray_frames(count)) for count, name in enumerate("abc", 3)]
    extract(videos, "colour", output=out).run()
    extract(paths[1], "colour", output=out, format="pt").run()
    torch.save(torch.zeros(3), out / "colour" / "a_colour.pt")
    assert (out / "colour" / "b_colour.pt").exists()
    if action == "prune":
        paths[0].unlink()
        paths[1].unlink()
    extract(videos, "colour", output=out, fps=None if action == "prune" else 50, **{action: True}).run()
    assert [path.name for path in out.rglob("*.pt")] == ["a_colour.pt"]
