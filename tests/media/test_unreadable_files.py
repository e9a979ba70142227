"""Unreadable videos: one line names each file, the other videos are done, no partial files, exit status 1."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import PIL.Image
import pytest
from click.testing import CliRunner

from support.media.encoded_videos import faststart
from support.media.media_files import gray_frames, tones, write_audio, write_video
from video_features import OutputError, extract
from video_features.cli.main import cli

LITE0 = ["--model", "tf_efficientnet_lite0", "--device", "cpu"]


def cut(path: Path, bikes: Path) -> Path:
    whole = faststart(bikes, path.with_name("whole.mp4"))
    path.write_bytes(whole.read_bytes()[: whole.stat().st_size // 2])
    whole.unlink()
    return path


@pytest.mark.slow
def test_each_bad_file_reports_one_line_and_the_rest_are_done(tmp_path: Path, bikes: Path) -> None:
    good = [write_video(tmp_path / f"good{k}.mp4", gray_frames(4)) for k in range(2)]
    empty, text = tmp_path / "empty.mp4", tmp_path / "text.mp4"
    empty.touch()
    text.write_text("<html>404</html>")
    (tmp_path / "frames").mkdir()
    PIL.Image.new("RGB", (8, 8)).save(tmp_path / "frames" / "0.png")
    bad = {
        tmp_path / "missing.mp4": "no such file",
        empty: "an empty file",
        text: "not a video or audio file that FFmpeg can read",
        write_audio(tmp_path / "audio.mp4", tones(1), codec="aac"): "no video stream in it, only audio (aac)",
        cut(tmp_path / "cut.mp4", bikes): "truncated",
        tmp_path / "frames": "a folder of images has no frame rate of its own",
    }
    output = tmp_path / "out"
    paths = [str(path) for path in (good[0], *bad, good[1])]
    result = CliRunner().invoke(cli, ["extract", "timm", *paths, *LITE0, "--fps", "5", "--output", str(output)])
    assert result.exit_code == 1
    failures = [line for line in result.stderr.splitlines() if line.startswith("failed")]
    assert len(failures) == len(bad)
    for (path, reason), line in zip(bad.items(), failures, strict=True):
        assert line.startswith(f"failed: timm: {path}: ") and reason in line
    assert "Traceback" not in result.output
    assert "2 done, 0 skipped, 6 failed" in result.stderr
    written = {path.name.partition("_")[0] for path in output.glob("timm/**/*") if path.is_file()}
    assert written == {"good0", "good1"}


@pytest.mark.slow
def test_model_failure_affects_only_its_feature(
    tmp_path: Path, synthetic_checkpoint: Callable[[str, str], Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    from video_features.runtimes.model_runner import ModelRunner

    run = ModelRunner.__call__

    def out_of_memory(self: ModelRunner, *given: Any) -> object:
        features, logits = run(self, *given)
        if features.shape[1] == 512:
            raise RuntimeError("CUDA out of memory.\nTried to allocate")
        return features, logits

    monkeypatch.setattr(ModelRunner, "__call__", out_of_memory)
    video = write_video(tmp_path / "a.mp4", gray_frames(4))
    timm, resnet = extract(
        video,
        ["timm", "resnet"],
        timm={"model": "tf_efficientnet_lite0"},
        resnet={"model": "resnet18", "weights": synthetic_checkpoint("resnet", "resnet18")},
    )
    assert (timm.feature, timm.status) == ("timm", "done")
    assert (resnet.feature, resnet.status) == ("resnet", "failed")
    assert resnet.reason == f"{video}: RuntimeError: CUDA out of memory. Tried to allocate"


def test_unwritable_output_folder_is_explained(tmp_path: Path) -> None:
    video = write_video(tmp_path / "a.mp4", gray_frames(2))
    (tmp_path / "file").write_text("in the way")
    with pytest.raises(OutputError, match=r'output=.*file": is a file; give a folder'):
        extract(video, "timm", model="tf_efficientnet_lite0", output=tmp_path / "file")
