"""`key=value` commands in a clone of v-iashin/video_features: its configs, its checkpoints and its outputs."""

import hashlib
import json
import logging
import subprocess
from fractions import Fraction
from pathlib import Path

import numpy as np
import pytest
import torch
import yaml

from support.media.ffmpeg_cli import needs_ffmpeg
from support.media.media_files import gray_frames, write_video
from support.running import check_line
from support.warning_lists import assert_warnings, get_warnings
from video_features import WeightsError
from video_features.cli.clone_config import read_clone_config
from video_features.reference import build_cfg_path
from video_features.weights import resolve

STOCK = {"device": "cuda:0", "on_extraction": "print", "output_path": "./output", "show_pred": False, "config": None}
SAVE = "video_paths=a.mp4 on_extraction=save_numpy"


@pytest.fixture(autouse=True)
def with_video(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_video(Path("a.mp4"), gray_frames(24))


def write_file(name, text):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(text)


def make_clone(feature, **values):
    write_file(f"models/{feature}/extract_{feature}.py", "raise SystemExit")
    write_file(f"configs/{feature}.yml", yaml.safe_dump({"feature_type": feature, **STOCK, **values}))


def save_old_outputs(folder, **arrays):
    Path(folder).mkdir(parents=True)
    for key, array in arrays.items():
        np.save(f"{folder}/a_{key}.npy", np.asarray(array, np.float64))


def test_config_lies_below_the_command_line(caplog):
    caplog.set_level(logging.INFO)
    make_clone("r21d", step_size=2)
    write_file("other.yml", "step_size: 8")
    for arguments, rows in {"": 5, "step_size=4": 3, "config=other.yml": 2, "config=null": 1}.items():
        assert f"({rows}, 512)" in check_line(f"feature_type=r21d video_paths=a.mp4 dry_run=true {arguments}")
    assert caplog.text.count("r21d.yml sets step_size") == 1
    assert "(1, 512)" in check_line("extract r21d a.mp4 --dry-run")
    assert build_cfg_path("r21d") == Path("configs/r21d.yml")
    Path("models/r21d/extract_r21d.py").unlink()
    assert "(1, 512)" in check_line("feature_type=r21d video_paths=a.mp4 dry_run=true")


@pytest.mark.parametrize(
    ("feature", "edits", "given", "used"),
    [
        ("resnet", {"batch_size": 1, "model_name": "resnet50"}, {}, []),
        ("resnet", {"batch_size": 8, "device": "cuda:1", "fast": True}, {}, ["batch_size", "device", "fast"]),
        ("resnet", {"device": "cuda:1"}, {"devices": "cpu"}, []),
        ("resnet", {"extraction_fps": 5}, {"fps": "2"}, []),
        ("resnet", {"extraction_fps": 5}, {"extraction_total": "2"}, []),
        ("resnet", {"file_with_video_paths": "list.txt"}, {"video_paths": "a.mp4"}, []),
        ("s3d", {"extraction_fps": None}, {}, []),  # the reference then samples 25 fps
        ("i3d", {"flow_type": "pwc", "step_size": 4}, {"every": "1s"}, ["flow_type"]),
        ("i3d", {"flow_type": "pwc"}, {"streams": "rgb"}, []),
        ("i3d", {"flow_type": "pwc", "streams": "rgb"}, {"streams": None}, ["flow_type"]),
        ("i3d", {"flow_type": "pwc", "output_path": "out/${flow_type}"}, {"streams": "rgb"}, ["output_path"]),
        ("i3d", {"tmp_path": "${oc.env:HOME}/tmp"}, {}, []),
        ("i3d", {"flow_type": "pwc", "streams": "rgb"}, {"recipe": "thumos14-i3d"}, []),
    ],
)
def test_values_that_count_as_chosen(feature, edits, given, used):
    make_clone(feature, **edits)
    assert list(read_clone_config(feature, given)) == used


def test_config_of_a_fork_refuses_no_run(caplog):
    make_clone("i3d", streams="rgb", flow_type=None, stack_size=10, amp=True, precision=16, workers=8)
    assert "(2, 1024)" in check_line("feature_type=i3d video_paths=a.mp4 dry_run=true")
    assert_warnings(get_warnings(caplog), "amp", "precision", "workers")
    make_clone("i3d", stack_size=10, step_size="${stack_size}", output_path="tmp", tmp_path="other")
    assert "(2, 1024)" in check_line("feature_type=i3d video_paths=a.mp4 dry_run=true")


def test_named_config_warns_that_the_reference_would_reduce_its_step(caplog):
    make_clone("i3d", device="cpu", streams="rgb", stack_size=10, step_size=64)
    command = "feature_type=i3d video_paths=a.mp4 dry_run=true config=configs/i3d.yml"
    assert "(1, 1024)" in check_line(command)
    assert "(2, 1024)" in check_line(f"{command} step_size=11")
    assert "(1, 1024)" in check_line(f"{command} step_size=64")
    assert_warnings(get_warnings(caplog), "skips 54 of every 64 frames")


@pytest.mark.parametrize(("feature", "warnings"), [("r21d", ["skips 2 of every 12 frames"]), ("i3d", [])])
def test_shorter_clips_warn_about_a_clones_stride_unless_it_is_reduced(feature, warnings, caplog):
    make_clone(feature, step_size=12)
    check_line(f"feature_type={feature} video_paths=a.mp4 dry_run=true stack_size=10")
    assert_warnings(get_warnings(caplog), *warnings)


def test_first_outputs_get_a_note_and_a_conflict_names_the_config(small_r21d):
    command = f"feature_type=r21d {SAVE} weights={small_r21d.as_posix()}"
    assert "*_r21d.npy" in check_line(command)
    write_video(Path("b.mp4"), gray_frames(16))
    assert "*_r21d.npy" not in check_line(command.replace("a.mp4", "b.mp4"))
    make_clone("r21d", step_size=2)
    _, failure = check_line(command, 1).split("Error")
    assert "config=null" in failure and "set step_size=16 to resume" in failure
    assert "skipped" in check_line(f"{command} config=null")


@pytest.mark.parametrize("setting", ["flow_type=pwc", "flow_type=raft", "colors=tagged", "show_pred=true"])
def test_old_job_continues_with_one_warning(setting, caplog):
    save_old_outputs("output/i3d", rgb=np.ones((1, 1024)), flow=np.ones((1, 1024)), fps=25, timestamps_ms=[640])
    command = f"feature_type=i3d {SAVE} stack_size=16 step_size=16 dry_run=true fast=true"
    assert "would skip" in check_line(f"{command} {setting}")
    assert_warnings(get_warnings(caplog), setting.partition("=")[0])
    check_line(f"{command} normalize=true", 1)
    assert "ends at frame 16" in check_line(command.replace("stack_size=16", "stack_size=20"), 1)


def test_opencv_may_be_two_frames_late():
    """In an AVI file with B-frames, OpenCV gives frame 64 the time of frame 66."""
    write_video(Path("a.mp4"), [*gray_frames(35)] * 2, fps=Fraction(30000, 1001))
    save_old_outputs("output/i3d", rgb=np.ones((1, 1024)), fps=30000 / 1001, timestamps_ms=[2202.2000000000003])
    assert "would skip" in check_line(f"feature_type=i3d streams=rgb {SAVE} dry_run=true")


def test_old_outputs_are_reported_as_missing_from_recipe_files(small_r21d, caplog):
    save_old_outputs("output/r21d/r2plus1d_18_16_kinetics", r21d=np.ones((1, 512)))
    write_file("mine.yaml", "{feature: r21d, files: [{path: '{video}.npz', arrays: {features: r21d}}]}")
    command = f"feature_type=r21d {SAVE} recipe=mine.yaml weights={small_r21d.as_posix()}"
    assert "a.npz" not in check_line(f"{command} dry_run=true")
    check_line(command)
    assert_warnings(get_warnings(caplog), "left out of the files", "left out of the files")
    check_line(f"{command} overwrite=true")
    assert Path("output/mine/a.npz").exists()


@pytest.mark.slow
def test_conflict_names_the_original_raft_file(synthetic_checkpoint):
    write_video(Path("a.mp4"), gray_frames(2))
    download = synthetic_checkpoint("raft", "raft")
    torch.save(torch.load(download, map_location="cpu"), "raft-sintel.pth")  # the same tensors in other bytes
    command = f"feature_type=raft side_size=128 {SAVE}"
    check_line(f"{command} weights=raft-sintel.pth")
    advice = check_line(f"{command} weights={download.as_posix()}", 1).partition("original checkpoint, give ")[2]
    assert "skipped" in check_line(f"{command} {advice.splitlines()[0]}")


def test_flow_of_another_size_conflicts():
    save_old_outputs("output/pwc", pwc=np.ones((23, 2, 24, 32)), fps=25, timestamps_ms=np.arange(24) * 40)
    assert "would skip" in check_line(f"feature_type=pwc {SAVE} side_size=24 dry_run=true")
    assert "(2, 48, 64)" in check_line(f"feature_type=pwc {SAVE} dry_run=true", 1)


def test_empty_arrays_of_a_short_video_count_as_done(small_i3d):
    save_old_outputs("output/i3d", rgb=[], fps=25, timestamps_ms=[])
    command = f"feature_type=i3d streams=rgb {SAVE} weights={small_i3d.as_posix()}"
    assert "skipped" in check_line(command)
    assert "skipped" in check_line(f"{command} stack_size=24")
    check_line(f"{command} stack_size=23", 1)


def test_recipe_in_the_error_of_save_h5_works(small_r21d):
    h5py = pytest.importorskip("h5py")
    write_file("h5.yaml", check_line("feature_type=r21d video_paths=a.mp4 on_extraction=save_h5", 2).split("`")[1])
    check_line(f"feature_type=r21d {SAVE} recipe=h5.yaml weights={small_r21d.as_posix()}")
    (path,) = Path("output").rglob("features.h5")
    with h5py.File(path) as file:
        assert file["a/r21d"].shape == (1, 512)


@pytest.mark.parametrize("file", ["i3d/checkpoints/a.pt", "vggish/hub/checkpoints/a.pt", "raft/checkpoints/b.pth"])
def test_checkpoint_needs_the_published_hash(file, monkeypatch, caplog):
    def refuse(*arguments):
        raise WeightsError("download")

    monkeypatch.setattr(resolve, "_download", refuse)
    git_blob = hashlib.sha1(b"blob 9\0published").hexdigest()
    weights = resolve.Weights(url="https://example.invalid/a.pt", git_blob=git_blob)
    if file.startswith("raft"):
        monkeypatch.setitem(resolve.RAFT_ORIGINALS, "a.pt", ("b.pth", git_blob))
        weights = resolve.Weights(url=weights.url, sha256="0b8c9e55")
    make_clone(file.partition("/")[0])
    write_file(f"models/{file}", "published")
    assert resolve.resolve_weights(weights, model="m").path.samefile(f"models/{file}")
    with pytest.raises(WeightsError, match="download"):  # `weights fetch` must fill the cache
        resolve.fetch_weights(weights, model="m")
    write_file(f"models/{file}", "fine-tuned")
    with pytest.raises(WeightsError, match="download"):
        resolve.resolve_weights(weights, model="m")
    assert_warnings(get_warnings(caplog), "not the published checkpoint")


def test_weights_list_and_verify_see_the_clones_file(monkeypatch):
    git_blob = hashlib.sha1(b"blob 9\0published").hexdigest()
    monkeypatch.setitem(resolve.RAFT_ORIGINALS, "raft_large_C_T_SKHT_V1-0b8c9e55.pth", ("raft-sintel.pth", git_blob))
    make_clone("raft")
    path = Path("models/raft/checkpoints/raft-sintel.pth")
    write_file(path, "published")
    assert check_line("weights list raft --model sintel").splitlines()[1].split()[1] == "yes"
    assert path.samefile(json.loads(check_line("weights list raft --model sintel --json"))[0]["path"])
    assert "as published" in check_line("weights verify raft")
    write_file(path, "fine-tuned")  # a run would not load it either
    assert check_line("weights list raft --model sintel").splitlines()[1].split()[1] == "no"
    assert "no weights" in check_line("weights verify raft", 1)


def test_long_step_of_a_clone_becomes_the_references_step():
    make_clone("i3d", stack_size=10, step_size=64)
    assert read_clone_config("i3d", {})["step_size"] == 11


def test_old_i3d_outputs_with_another_step_conflict():
    write_video(Path("a.mp4"), gray_frames(40))
    save_old_outputs("output/i3d", rgb=np.ones((2, 1024)), fps=25, timestamps_ms=[640, 1280])  # frames 16 and 32
    command = f"feature_type=i3d {SAVE} streams=rgb stack_size=16 dry_run=true"
    assert "would skip" in check_line(f"{command} step_size=16")
    assert "ends at frame 32" in check_line(f"{command} step_size=12", 1)


@pytest.mark.parametrize(
    ("feature", "num_frames", "num_clips", "is_kept"),
    [
        *(("r21d", 64, clips, clips == 4) for clips in (3, 4, 5)),
        *(("s3d", 100, clips, clips == 1) for clips in (1, 2)),
        ("s3d", 127, 2, True),  # re-encoding may add a frame
    ],
)
def test_old_outputs_with_another_number_of_clips_conflict(feature, num_frames, num_clips, is_kept, caplog):
    write_video(Path("a.mp4"), np.zeros((num_frames, 32, 32, 3), np.uint8))
    folder, width = {"r21d": ("r21d/r2plus1d_18_16_kinetics", 512), "s3d": ("s3d", 1024)}[feature]
    save_old_outputs(f"output/{folder}", **{feature: np.ones((num_clips, width))})
    output = check_line(f"feature_type={feature} {SAVE} dry_run=true", 0 if is_kept else 1)
    assert ("would skip" if is_kept else f"they have {num_clips} clips") in output
    assert_warnings(get_warnings(caplog))


@needs_ffmpeg
def test_old_outputs_of_a_video_that_starts_after_its_audio_resume():
    write_video(Path("silent.mp4"), np.zeros((123, 32, 32, 3), np.uint8))
    command = "ffmpeg -y -f lavfi -i sine=d=5.2 -itsoffset 0.24 -i silent.mp4 -c:v copy a.mp4"
    subprocess.run(command.split(), check=True, capture_output=True)
    save_old_outputs("output/s3d", s3d=np.ones((2, 1024)))  # the reference's FFmpeg fills the first 6 frames
    assert "would skip" in check_line(f"feature_type=s3d {SAVE} dry_run=true")
