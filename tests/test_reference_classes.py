"""The classes of v-iashin/video_features. Expected shapes, types and times are those of its own classes at a2f61b7."""

import pickle
from argparse import Namespace
from pathlib import Path

import numpy as np
import pytest
import torch
import yaml

from support.media.media_files import gray_frames, tones, write_audio, write_video
from support.models.cores import get_core
from support.models.light_flow import LightFlow
from support.models.synthetic_weights import GOLDEN
from support.running import extract_all
from support.warning_lists import assert_warnings, get_warnings
from video_features import MediaError, SettingsError, open_video, reference
from video_features.errors import OutputError
from video_features.extraction import WithHead
from video_features.extraction.inference.model_host import ModelHost
from video_features.reference import (
    ExtractI3D,
    ExtractR21D,
    ExtractRAFT,
    ExtractVGGish,
    build_cfg_path,
    form_list_from_user_input,
    sanity_check,
)
from video_features.runtimes import devices
from video_features.weights import Weights
from video_features.weights.resolve import resolve_weights


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def make_args(feature, **changes):
    return Namespace(**yaml.safe_load(build_cfg_path(feature).read_text()) | changes)


def make_video(num_frames, name="a.mp4", **options):
    return write_video(Path(name), gray_frames(num_frames), **options)


class FirstValues(torch.nn.Module):
    def __init__(self, size):
        super().__init__()
        self.size = size

    def forward(self, batch):
        return batch.flatten(1)[:, : self.size].float()


@pytest.fixture
def light_models(monkeypatch):
    """Replace every model with a fast one of the same output shape."""

    def build_model(host):
        if not host.stream.is_frame_sized:
            return WithHead(FirstValues(*host.stream.embedding_shape), head=None)
        flow = LightFlow()
        if "raft" in host.stream.model:  # unlike PWC-Net, it returns flow at full size
            flow.moduleExtractor = torch.nn.Identity()
        return flow

    torch.save({}, "empty.pt")
    monkeypatch.setattr(ModelHost, "local_weights", resolve_weights(Weights(path=Path("empty.pt")), model="light"))
    monkeypatch.setattr(ModelHost, "build_model", build_model)


EVERY_FRAME = list(range(0, 480, 40))  # 12 frames at 25 fps


@pytest.mark.parametrize(
    ("name", "settings", "shapes", "times"),
    [
        ("ResNet", {}, {"resnet": (12, 2048)}, EVERY_FRAME),
        ("CLIP", {}, {"clip": (12, 512)}, EVERY_FRAME),
        ("TIMM", {"model_name": "tf_efficientnet_lite0"}, {"timm": (12, 1280)}, EVERY_FRAME),
        ("RAFT", {}, {"raft": (11, 2, 128, 160)}, EVERY_FRAME),
        ("PWC", {}, {"pwc": (11, 2, 128, 160)}, EVERY_FRAME),
        ("I3D", {"stack_size": 10}, {"rgb": (1, 1024), "flow": (1, 1024)}, [400]),
        ("R21D", {"stack_size": 8, "step_size": 4}, {"r21d": (2, 512)}, None),
        ("S3D", {"stack_size": 16, "extraction_fps": 50}, {"s3d": (1, 1024)}, None),
        ("VGGish", {}, {"vggish": (2, 128)}, None),
    ],
)
def test_keys_shapes_types_and_timestamps(name, settings, shapes, times, light_models):
    if name == "VGGish":
        video = write_audio(Path("a.wav"), tones(2))
    else:
        video = write_video(Path("a.mp4"), np.zeros((12, 128, 160, 3), np.uint8))
    extractor = getattr(reference, f"Extract{name}")(make_args(name.lower(), **settings))
    arrays = extractor.extract(video)
    assert list(arrays) == extractor.output_feat_keys
    if times is not None:
        assert list(arrays)[-2:] == ["fps", "timestamps_ms"]
        assert arrays.pop("fps").tolist() == 25
        assert arrays.pop("timestamps_ms").tolist() == pytest.approx(times)
    assert {key: array.shape for key, array in arrays.items()} == shapes
    assert {array.dtype.name for array in arrays.values()} == {"float32" if name == "VGGish" else "float64"}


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
    assert calls == [{"as_stored": True, "fast": True, "colours": "tagged", "normalize": True}]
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


def test_saving_keeps_the_end_times_of_another_video(small_i3d):
    settings = {"streams": "rgb", "stack_size": 10, "weights": small_i3d}
    extract_all(make_video(11), "i3d", **settings)
    (file,) = Path("out").rglob("a_end_timestamps_ms.npy")
    before = file.read_bytes()
    extractor = ExtractI3D(make_args("i3d", on_extraction="save_numpy", output_path=file.parent, **settings))
    with pytest.raises(OutputError, match="same name"):
        extractor.action_on_extraction(extractor.extract(make_video(22, "a_end.mp4")), "a_end.mp4")
    assert file.read_bytes() == before


def test_main_program_writes_only_the_references_files(light_models, capsys):
    videos = [str(make_video(2, name)) for name in ("a.mp4", "b.mp4")]
    for _ in range(2):
        args = make_args("clip", video_paths=videos, on_extraction="save_numpy", device="cpu")
        sanity_check(args)
        extractor = reference.ExtractCLIP(args)
        for video in form_list_from_user_input(args.video_paths, args.file_with_video_paths):
            extractor._extract(video)
    names = [f"output/clip/ViT-B_32/{stem}_{key}.npy" for stem in "ab" for key in ("clip", "fps", "timestamps_ms")]
    assert sorted(path.as_posix() for path in Path("output").rglob("*") if path.is_file()) == names
    assert Path(args.tmp_path) == Path("tmp/clip/ViT-B_32")
    assert capsys.readouterr().out.count("skipped") == 2


def test_sanity_check_replaces_a_missing_gpu(monkeypatch, caplog):
    monkeypatch.setattr(devices, "available_devices", lambda: [devices.CPU])
    args = vars(make_args("s3d", video_paths="a.mp4", device_ids=[1]))
    sanity_check(args)
    assert (args["device"], Path(args["output_path"])) == ("cpu", Path("output/s3d"))
    assert_warnings(get_warnings(caplog), "device_ids is ignored", "using the CPU")


def test_sanity_check_adds_only_a_given_model_to_the_folder():
    args = Namespace(feature_type="resnet", device="cpu", video_paths=np.array(["a.mp4", "b.mp4"]), output_path="o")
    sanity_check(args)
    assert Path(args.output_path) == Path("o/resnet")


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({}, "no videos"),
        ({"video_paths": []}, "no videos"),
        ({"video_paths": ["x/a.mp4", "y/a.avi"]}, "same name"),
        ({"video_paths": "a.mp4", "output_path": "tmp"}, "same folder"),
    ],
)
def test_sanity_check_refuses(changes, problem):
    with pytest.raises(SettingsError, match=problem):
        sanity_check(make_args("resnet", device="cpu", **changes))


def test_list_of_videos(caplog):
    names = [make_video(1, name).name for name in ("b c.mp4", "a.mp4")]
    Path("list.txt").write_bytes("b c.mp4\r\n \r\na.mp4\r\n".encode("utf-8-sig"))
    assert form_list_from_user_input(file_with_video_paths="list.txt", to_shuffle=False) == names
    assert form_list_from_user_input(Path("a.mp4")) == [Path("a.mp4")]
    assert form_list_from_user_input(np.array(names), to_shuffle=False) == names
    shuffled = form_list_from_user_input(names * 20)
    assert shuffled != names * 20 and sorted(shuffled) == sorted(names * 20)
    assert_warnings(get_warnings(caplog))
    assert form_list_from_user_input("gone.mp4") == ["gone.mp4"]
    assert form_list_from_user_input("gone.mp4", "list.txt", False) == names
    assert_warnings(get_warnings(caplog), "gone.mp4: no such file", "video_paths is ignored")


@pytest.mark.parametrize(("fps", "has_old_file", "num_warnings"), [(25, True, 1), (25, False, 0), (None, True, 0)])
def test_adding_to_reencoded_features_warns_once(fps, has_old_file, num_warnings, small_r21d, caplog):
    Path("output").mkdir()
    if has_old_file:
        np.save("output/old_r21d.npy", np.ones((1, 512)))
    for name in ("a.mp4", "b.mp4"):
        args = Namespace(weights=small_r21d, on_extraction="save_numpy", extraction_fps=fps)
        ExtractR21D(args)._extract(make_video(16, name))
    assert Path("output/b_r21d.npy").exists()
    assert_warnings(get_warnings(caplog), *["re-encodes"] * num_warnings)


def test_other_number_of_clips_is_reported_and_kept(small_r21d, caplog):
    extractor = ExtractR21D(Namespace(weights=small_r21d, on_extraction="save_numpy"))
    extractor._extract(make_video(32))
    extractor._extract("a.mp4")
    assert_warnings(get_warnings(caplog))
    extractor.step_size = 8
    extractor._extract("a.mp4")
    Path("a.mp4").unlink()  # finished videos are often deleted
    extractor._extract("a.mp4")
    assert_warnings(get_warnings(caplog), "have 2 clips, and stack_size=16 with step_size=8 gives 3")
    assert len(np.load("output/a_r21d.npy")) == 2


def test_pooled_clips_are_not_counted(small_r21d, caplog):
    Path("output").mkdir()
    np.save("output/a_r21d.npy", np.ones(512))
    ExtractR21D(Namespace(weights=small_r21d, on_extraction="save_numpy"))._extract(make_video(32))
    assert_warnings(get_warnings(caplog))


def test_source_fps(small_i3d):
    extractor = ExtractI3D(Namespace(streams="rgb", stack_size=10, weights=small_i3d, source_fps=5))
    np.save("frames.npy", np.stack(list(gray_frames(11))))
    assert extractor.extract("frames.npy")["timestamps_ms"].tolist() == [2000]


def test_calls_of_2022_are_explained(small_r21d):
    extractor = ExtractR21D(Namespace(weights=small_r21d))
    for call in (lambda: extractor.load_model("cpu"), lambda: extractor.extract("cpu", None, None, "a.mp4")):
        with pytest.raises(SettingsError, match=r"extract\(video_path\)"):
            call()


@pytest.mark.parametrize(("settings", "num_hints"), [({}, 1), ({"precision": "fp32"}, 0)])
def test_hint_about_tensor_cores(settings, num_hints, small_r21d, monkeypatch, caplog):
    loaded = reference.load("r21d", weights=small_r21d, **settings)
    monkeypatch.setattr(reference, "load", lambda feature, **settings: loaded)
    monkeypatch.setattr(type(get_core(loaded)), "device", devices.Device("cuda", 0))
    monkeypatch.setattr("video_features.extraction.inference.fast_mode.list_native_formats", lambda device: ["tf32"])
    for _ in range(2):
        ExtractR21D(Namespace(**settings))
    assert_warnings(get_warnings(caplog), *["fast=True uses this GPU's tensor cores"] * num_hints)
