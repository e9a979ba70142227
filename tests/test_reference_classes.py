"""The classes of v-iashin/video_features. Expected shapes, types and times are those of its own classes at a2f61b7."""

from __future__ import annotations

import pickle
from argparse import Namespace
from pathlib import Path

import numpy as np
import pytest
import yaml

from support.media.media_files import gray_frames, tones, write_audio, write_video
from support.models.synthetic_weights import GOLDEN
from support.running import extract_all
from support.warning_lists import assert_warnings, get_warnings
from video_features import MediaError, SettingsError, open_video, reference
from video_features.reference import ExtractI3D, ExtractR21D, ExtractRAFT, ExtractVGGish, build_cfg_path


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def make_args(feature, **changes):
    return Namespace(**yaml.safe_load(build_cfg_path(feature).read_text()) | changes)


def make_video(num_frames, name="a.mp4", **options):
    return write_video(Path(name), gray_frames(num_frames), **options)


@pytest.mark.parametrize(("num_frames", "shape"), [(15, (0,)), (16, (1, 512)), (17, (1, 512))])
def test_clips_around_one_window(num_frames, shape, small_r21d, caplog):
    extractor = ExtractR21D(make_args("r21d", weights=small_r21d))
    arrays = extractor.extract(make_video(num_frames))
    assert list(arrays) == extractor.output_feat_keys == ["r21d"]
    assert (arrays["r21d"].shape, arrays["r21d"].dtype) == (shape, np.float64)
    assert_warnings(get_warnings(caplog), *(["too short"] if num_frames == 15 else []))


@pytest.mark.parametrize(
    ("num_frames", "changes", "times"),
    [
        (10, {}, []),
        (11, {}, [400]),
        (22, {}, [400, 840]),  # the default step of 64 becomes 11
        (20, {"extraction_fps": 12.5}, []),
        (30, {"extraction_fps": 12.5, "step_size": 4}, [800, 1120]),
    ],
)
def test_i3d_marks_last_frames(num_frames, changes, times, small_i3d):
    args = make_args("i3d", streams="rgb", stack_size=10, weights=small_i3d, **changes)
    arrays = ExtractI3D(args).extract(make_video(num_frames))
    assert list(arrays) == ["rgb", "fps", "timestamps_ms"]
    assert arrays["timestamps_ms"].tolist() == pytest.approx(times)
    assert arrays["rgb"].shape == ((len(times), 1024) if times else (0,))
    assert arrays["fps"] == changes.get("extraction_fps", 25)


def test_i3d_at_a_variable_rate(small_i3d):
    extractor = ExtractI3D(Namespace(streams="rgb", stack_size=10, weights=small_i3d))
    assert extractor.extract(make_video(12, pts=lambda k: k * k))["timestamps_ms"] == pytest.approx([4000])


@pytest.mark.slow
def test_values_match_the_reference(bikes, synthetic_checkpoint, x86_pixels, capsys):
    with open_video(bikes) as video:
        frames = video.get_frames_at(range(11))
    golden = np.load(GOLDEN / "pipelines.npz")
    args = make_args("i3d", streams="rgb", stack_size=10, show_pred=True)
    args.weights = synthetic_checkpoint("i3d", "i3d_rgb")
    arrays = ExtractI3D(args).extract(write_video(Path("a.mkv"), frames, codec="ffv1", pix_fmt="bgr0"))
    for key in ("rgb", "timestamps_ms"):
        expected = golden[f"bikes24|i3d:stack_size=10:step_size=10|{key}"][:1]
        np.testing.assert_allclose(arrays[key], expected, atol=1e-4 * expected.max())
    assert capsys.readouterr().out.count("Logits | Prob. | Label") == 1
    args = make_args("raft", side_size=128, weights=synthetic_checkpoint("raft", "raft"))
    arrays = ExtractRAFT(args).extract(write_video(Path("b.mkv"), frames[:2], codec="ffv1", pix_fmt="bgr0"))
    expected = golden["bikes24|raft:side_size=128:batch_size=4|raft"][:1]
    np.testing.assert_allclose(arrays["raft"], expected, atol=1e-4 * np.abs(expected).max())
    assert arrays["timestamps_ms"].tolist() == [0, 40]


def test_vggish_is_float32_and_needs_audio(small_vggish):
    extractor = ExtractVGGish(Namespace(**small_vggish.keywords))
    embeddings = extractor.extract(write_audio(Path("a.wav"), tones(1)))["vggish"]
    assert (embeddings.shape, embeddings.dtype) == ((1, 128), np.float32)
    with pytest.raises(MediaError):
        extractor.extract(make_video(3))


def test_bad_video_raises_or_is_logged(small_r21d, caplog):
    Path("too short for r21d.mp4").write_text("no video")
    extractor = ExtractR21D(make_args("r21d", weights=small_r21d, on_extraction="save_numpy"))
    with pytest.raises(MediaError):
        extractor.extract("too short for r21d.mp4")
    extractor._extract("too short for r21d.mp4")
    assert_warnings(get_warnings(caplog), "r21d.mp4")
    assert not Path("output").exists()


def test_only_chosen_settings_reach_load(small_r21d, monkeypatch, caplog):
    loaded, calls = reference.load("r21d", weights=small_r21d), []
    monkeypatch.setattr(reference, "load", lambda feature, **settings: calls.append(settings) or loaded)
    own = {"model": "lstm", "fps": 30, "workers": 4, "precision": 16}
    args = make_args("resnet", fast=True, colors="tagged", normalize=True, **own)
    before = vars(args).copy()
    reference.ExtractResNet(args).load_model()
    assert calls == [{"fast": True, "colours": "tagged", "normalize": True}]
    assert vars(args) == before
    assert_warnings(get_warnings(caplog), "precision is ignored", "args.normalize")


def test_later_changes_apply_or_are_refused(small_r21d):
    extractor = pickle.loads(pickle.dumps(ExtractR21D(Namespace(weights=small_r21d))))
    assert (extractor.stack_size, extractor.step_size) == (16, 16)
    extractor.step_size = 2
    assert len(extractor.extract(make_video(20))["r21d"]) == 3
    extractor.transforms = abs
    with pytest.raises(SettingsError, match="transforms"):
        extractor._extract("a.mp4")


@pytest.mark.parametrize(("action", "suffix"), [("save_numpy", "npy"), ("save_pickle", "pkl")])
def test_saving_skips_and_repairs(action, suffix, small_i3d):
    extractor = ExtractI3D(make_args("i3d", streams="rgb", stack_size=10, weights=small_i3d, on_extraction=action))
    extractor._extract(make_video(11))
    files = sorted(Path("output").iterdir())
    assert [file.name for file in files] == [f"a_{key}.{suffix}" for key in ("fps", "rgb", "timestamps_ms")]
    extractor._extract(make_video(22))
    assert len(np.load(files[1], allow_pickle=True)) == 1
    files[1].write_bytes(files[1].read_bytes()[:-9])
    extractor._extract("a.mp4")
    assert len(np.load(files[1], allow_pickle=True)) == len(np.load(files[2], allow_pickle=True)) == 2


def test_output_with_metadata_is_never_replaced(small_r21d, caplog):
    extract_all(make_video(16), "r21d", weights=small_r21d)
    (file,) = Path("out").rglob("a_r21d.npy")
    file.write_bytes(b"damaged")
    ExtractR21D(Namespace(weights=small_r21d, on_extraction="save_numpy", output_path=file.parent))._extract("a.mp4")
    assert file.read_bytes() == b"damaged"
    assert_warnings(get_warnings(caplog), "a_r21d.json")


def test_timestamps_of_another_feature_are_never_replaced(small_r21d, small_i3d, caplog):
    extract_all(make_video(16), "r21d", weights=small_r21d)
    (file,) = Path("out").rglob("a_timestamps_ms.npy")
    args = make_args("i3d", streams="rgb", stack_size=10, weights=small_i3d, on_extraction="save_numpy")
    args.output_path = file.parent
    ExtractI3D(args)._extract("a.mp4")
    assert np.load(file).tolist() == [0]
    assert_warnings(get_warnings(caplog), "a_r21d.json")


def test_replaced_flow_model_is_refused(small_i3d, monkeypatch):
    extractor = ExtractI3D(Namespace(streams="rgb", weights=small_i3d))
    monkeypatch.setattr(reference, "load", lambda feature, **settings: extractor.name2module["model"])
    raft = ExtractRAFT(Namespace())
    raft.ckpt_path = "mine.pth"
    with pytest.raises(SettingsError, match="ckpt_path"):
        raft.extract("a.mp4")
    extractor.name2module["flow_xtr_model"] = abs
    with pytest.raises(SettingsError, match="flow_xtr_model"):
        extractor.extract("a.mp4")


def test_printing_also_takes_empty_arrays(small_r21d, capsys):
    ExtractR21D(Namespace(weights=small_r21d))._extract(make_video(3))
    assert capsys.readouterr().out == "r21d\n[]\n\n"
