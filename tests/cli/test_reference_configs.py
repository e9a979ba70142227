"""The configuration files of the reference tool: `extract --config` and `main.py config=` read them alike."""

import logging
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from support.media.media_files import gray_frames, write_video
from video_features.cli import reference
from video_features.cli.main import cli
from video_features.cli.reference import dotlist_to_request, parse_dotlist
from video_features.cli.runs import config
from video_features.runtimes import devices

# The keys of each file, with the defaults of the reference tool.
FRAMES = {"batch_size": "1", "extraction_fps": "null", "extraction_total": "null"}
CLIPS = {"stack_size": "64", "step_size": "64", "extraction_fps": "null"}
OWN = {
    "clip": {"model_name": "'ViT-B/32'", **FRAMES, "pred_texts": "null"},
    "i3d": {**CLIPS, "streams": "null", "flow_type": "'raft'"},
    "r21d": {"model_name": "'r2plus1d_18_16_kinetics'", **CLIPS, "stack_size": "null", "step_size": "null"},
    "raft": {**FRAMES, "side_size": "null", "resize_to_smaller_edge": "true", "finetuned_on": "'sintel'"},
    "resnet": {"model_name": "'resnet50'", **FRAMES},
    "s3d": {**CLIPS, "extraction_fps": "25"},
    "timm": {"model_name": "resnet18", **FRAMES, "pred_texts": "null"},
    "vggish": {},
}
SHARED = {
    "device": "'cuda:99'",
    "on_extraction": "'print'  # or save_numpy",
    "output_path": "'./output'",
    "tmp_path": "'./tmp'",
    "keep_tmp_files": "false",
    "show_pred": "false",
    "config": "null",
    "video_paths": "null",
    "file_with_video_paths": "null",
}


def written(path: Path, feature: str, **changed: str) -> Path:
    keys = {"feature_type": f"'{feature}'", **OWN[feature], **SHARED, **changed}
    path.write_text("# Model\n" + "".join(f"{key}: {value}\n" for key, value in keys.items()))
    return path


@pytest.mark.parametrize("feature", OWN)
def test_both_command_lines_read_the_same(feature: str, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    file = written(tmp_path / f"{feature}.yml", feature, video_paths="[a.mp4, 'b c.mp4']")
    found = config.load_config_file(str(file)).with_overrides({}, (), None)
    words = dotlist_to_request(parse_dotlist([f"config={file}"]))
    assert found.to_request([feature], reference.REFERENCE_DEFAULTS) == words and words.videos == ("a.mp4", "b c.mp4")
    assert [record.getMessage().endswith("; using the CPU instead") for record in caplog.records] == [True, True]


@pytest.mark.parametrize(
    ("requested", "num_gpus", "used"), [("cuda:1", 1, "cuda:0"), ("cuda:2", 2, "cpu"), ("mps", 1, "cpu")]
)
def test_missing_gpu_is_replaced_by_the_only_gpu(requested, num_gpus, used, monkeypatch, caplog):
    gpus = [devices.Device("cuda", index) for index in range(num_gpus)]
    monkeypatch.setattr(devices, "available_devices", lambda: [*gpus, devices.CPU])
    request = dotlist_to_request(parse_dotlist(["feature_type=s3d", "video_paths=a.mp4", f"device={requested}"]))
    assert request.run.device == used and f"device {requested!r} is not available" in caplog.text


@pytest.mark.parametrize(
    ("changed", "given", "warning"),
    [
        ({"device": "cpu", "stack_size": "16"}, {}, "stack_size has no meaning for feature_type=resnet and is ignored"),
        ({}, {"device": "cpu"}, ""),
        ({}, {"devices": "cpu,cpu"}, ""),
        ({}, {"engine": "ray"}, ""),  # the machines of a cluster have devices of their own
    ],
)
def test_only_relevant_keys_cause_warnings(
    changed: dict[str, str], given: dict[str, Any], warning: str, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    found = config.load_config_file(str(written(tmp_path / "a.yml", "resnet", **changed))).with_overrides(
        given, ("a.mp4",), None
    )
    found.to_request(["resnet"], {})
    assert [record.getMessage() for record in caplog.records] == ([warning] if warning else [])


def test_reference_config_runs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.WARNING)
    monkeypatch.chdir(tmp_path)
    video = write_video(tmp_path / "grey.mp4", gray_frames(3))
    file = written(tmp_path / "t.yml", "timm", video_paths=str(video), model_name="tf_efficientnet_lite0", device="cpu")
    done = CliRunner().invoke(cli, ["extract", "--config", str(file), "--dry-run"])
    assert done.exit_code == 0 and "(3, 1280)" in done.output, done.output
    wrong = written(tmp_path / "w.yml", "timm", stack_sze="8")
    assert "unknown setting of timm 'stack_sze'" in CliRunner().invoke(cli, ["extract", f"--config={wrong}"]).stderr
