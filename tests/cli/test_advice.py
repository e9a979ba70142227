"""Advice works if it is followed, and uses the names that the user knows."""

from pathlib import Path
from unittest import mock

import numpy as np
import pytest
import torch

from support.media.ffmpeg_cli import ffmpeg, needs_ffmpeg
from support.media.media_files import gray_frames, write_video
from support.running import check_line, extract_refused
from video_features import extract
from video_features.results.selectors import matches_selector, name_models
from video_features.settings.reference_config import MODEL_DEFAULTS

pytestmark = pytest.mark.usefixtures("installed_families")


SIGLIP = "hf_image google/siglip-base-patch16-224"


@pytest.fixture(autouse=True)
def videos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("v").mkdir()
    write_video(Path("v/a.mp4"), gray_frames(25))
    write_video(Path("v/b.mp4"), gray_frames(30))


@needs_ffmpeg
def test_run_says_how_to_change_a_setting_that_a_warning_suggests() -> None:
    ffmpeg("-f", "lavfi", "-i", "testsrc=s=64x48:d=0.2,format=gray16le,lut=y=val/4", "-c:v", "ffv1", "dark.mkv")
    assert "To change --bit-depth now, add --overwrite" in check_line("extract colour dark.mkv")
    assert "To change" not in check_line("extract colour dark.mkv --format print")
    assert "done: " in check_line("extract colour dark.mkv --bit-depth 14 --overwrite")


def test_error_about_a_retrained_module_names_the_weights_and_the_remedy() -> None:
    module = torch.nn.Sequential(torch.nn.Conv2d(3, 4, 3), torch.nn.AdaptiveAvgPool2d(1), torch.nn.Flatten())
    extract("v/a.mp4", module, fps=1, output="out").run()
    torch.nn.init.ones_(module.get_parameter("0.weight"))
    error = extract_refused("v/a.mp4", module, fps=1)
    assert "was extracted with other weights (changed: 0.weight); choose another output folder, or set overw" in error
    assert extract("v/a.mp4", module, fps=1, output="out", overwrite=True).run().done == 1


def test_command_suggests_no_python_function() -> None:
    check_line("extract colour v")
    assert (
        check_line("search output --like v", 1) == "Error: v: expected one video, found a folder; give a video's path\n"
    )
    assert check_line("extract colour v --column-map path=file", 2).endswith("with --segments or --from-list\n")


@pytest.mark.parametrize(
    ("runs", "num_steps", "is_refused"),
    [
        (["v --fps 5"], 5, True),
        (["v/b.mp4 --fps 5"], 5, True),
        (["v/a.mp4 --fps 5", "v/b.mp4 --fps 5"], 5, True),
        (["v/a.mp4 --fps 5"], 5, False),  # nothing is added
        (["v --fps 5 --overwrite"], 5, False),  # all are replaced
        (["v --fps 5 --assume-unchanged", "v --fps 5"], 5, False),
        (["v"], 25, False),  # nothing was re-encoded
    ],
)
def test_adding_to_reencoded_outputs_is_refused(runs: list[str], num_steps: int, is_refused: bool) -> None:
    Path("output/colour").mkdir(parents=True)
    np.save("output/colour/a_colour.npy", np.ones((num_steps, 5)))
    with mock.patch.dict(MODEL_DEFAULTS, colour={}):
        for arguments in runs[:-1]:
            check_line(f"extract colour {arguments}")
        output = check_line(f"extract colour {runs[-1]}", exit_code=int(is_refused))
        assert ("re-encoded for --fps" in output) == is_refused, output
        if is_refused:
            assert not Path("output/colour/b_colour.npy").exists()
            accept, *_ = (line for line in output.splitlines() if line.startswith("      video-features"))
            assert "--assume-unchanged" in accept, output
            check_line(accept.removeprefix("      video-features"))


@pytest.mark.parametrize(
    ("labels", "names"),
    [
        ([SIGLIP, "clip ViT-B/32", "vggish"], ["siglip", "clip ViT-B/32", "vggish"]),
        ([SIGLIP, "hf_image google/siglip-large"], ["google/siglip-base-patch16-224", "google/siglip-large"]),
        (["hf_audio org/asr", "speech org/asr"], ["hf_audio org/asr", "speech org/asr"]),
    ],
)
def test_suggested_name_selects_one_model(labels: list[str], names: list[str]) -> None:
    assert name_models(labels) == names
    for name, label in zip(names, labels, strict=True):
        assert [other for other in labels if matches_selector(name, *other.partition(" ")[::2])] == [label]


@pytest.mark.parametrize("line", ["models siglip zzz", "feature_type=siglip video_paths=v size=1"])
def test_error_names_the_model_as_typed(line: str) -> None:
    error = check_line(line, 2)
    assert "siglip" in error and "hf_image" not in error
