"""`fast`: what it chooses on each device, what it records, and that its folders resume on any machine."""

import logging
from contextlib import nullcontext
from dataclasses import replace

import numpy as np
import pytest
import torch
from click.testing import CliRunner

from support.media.media_files import write_video
from support.mocks.simulated_precision import simulated_bf16_cpu
from support.models.cores import get_core
from support.models.random_checkpoints import save_random
from video_features import extract, iter_features, load, load_features, open_index, search, status
from video_features.cli.main import cli
from video_features.models import registry
from video_features.models.hf_image import HfImage
from video_features.models.loading import add_segmenting_features, build_extractor
from video_features.outputs.comparison.comparer import find_conflicts
from video_features.outputs.comparison.policies import ADD_TO_FOLDER
from video_features.outputs.provenance import Provenance
from video_features.runner import progress
from video_features.runtimes import devices, model_runner
from video_features.runtimes.base import Placement
from video_features.runtimes.devices import CPU, Device
from video_features.runtimes.nvidia import NvidiaGpu
from video_features.runtimes.pytorch import TorchRuntime
from video_features.settings import VisualSettings
from video_features.settings.parsing import parse_settings

transformers = pytest.importorskip("transformers")

GPU = Device("cuda", 0)
T4, A100 = "Tesla T4", "NVIDIA A100-SXM4-40GB"
CAPABILITIES = {
    "Tesla P100-PCIE-16GB": 60,
    "Tesla V100-SXM2-16GB": 70,
    "NVIDIA GeForce GTX 1660 Ti": 75,
    "NVIDIA T1000 8GB": 75,
    T4: 75,
    A100: 80,
}


@pytest.fixture(scope="module")
def vit(tmp_path_factory):
    config = transformers.ViTConfig(
        hidden_size=16, num_hidden_layers=1, num_attention_heads=2, intermediate_size=16, image_size=32
    )
    processor = transformers.ViTImageProcessor(size={"height": 32, "width": 32})
    return str(save_random(tmp_path_factory.mktemp("models") / "vit", transformers.ViTModel(config), processor))


@pytest.fixture
def videos(tmp_path):
    frames = np.random.default_rng(0).integers(0, 256, (3, 5, 32, 48, 3), np.uint8)
    return [write_video(tmp_path / f"{name}.mp4", own) for name, own in zip("abc", frames, strict=True)]


def extract_vit(videos, vit, folder, *, has_bf16, **settings):
    with simulated_bf16_cpu() if has_bf16 else nullcontext():
        return list(extract(videos, "hf_image", model=vit, runtime="torch", output=folder, **settings))


def test_bf16_is_used_only_where_it_is_fast_and_accurate(vit, videos, caplog):
    caplog.set_level(logging.INFO, "video_features")
    exact = load("hf_image", model=vit).extract(videos[0])
    without_bf16 = load("hf_image", model=vit, fast=True).extract(videos[0])
    assert without_bf16.record["settings"]["precision"] == "fp32" and "to be faster in bf16" in caplog.text
    np.testing.assert_array_equal(without_bf16.embeddings, exact.embeddings)
    with simulated_bf16_cpu():
        extractor = load("hf_image", model=vit, fast=True, runtime="torch")
        fast = extractor.extract(videos[0])
        lite0 = load("tf_efficientnet_lite0", fast=True, runtime="torch").extract(videos[0])
        tokens = load("hf_image", model=vit, pool="tokens", fast=True, runtime="torch").extract(videos[0])
    assert fast.record["settings"]["precision"] == "bf16"
    assert 'fast uses interpolation="torchvision-bilinear", precision="bf16"' in caplog.text
    assert lite0.record["settings"]["precision"] == tokens.record["settings"]["precision"] == "fp32"
    assert 0 < np.abs(fast.embeddings - exact.embeddings).max() < 0.05 * np.abs(exact.embeddings).max()
    np.testing.assert_array_equal(fast.start_seconds, exact.start_seconds)
    (stream,) = get_core(extractor).streams
    assert get_core(extractor).get_host(stream).choose_batch_size(stream, None) == 8


def test_pytorchs_filter_replaces_pillows_unless_a_filter_is_given(videos, tmp_path):
    def run(video, folder, **settings):
        (outcome,) = extract([video], "tf_efficientnet_lite0", runtime="torch", output=tmp_path / folder, **settings)
        assert outcome.status == "done", outcome.reason
        return outcome.features

    exact, fast = run(videos[0], "mixed"), run(videos[1], "mixed", fast=True)
    assert exact.record["settings"]["interpolation"] is None
    assert fast.record["settings"]["interpolation"] == "torchvision-bicubic"
    named = run(videos[1], "named", interpolation="torchvision-bicubic")
    np.testing.assert_array_equal(fast.embeddings, named.embeddings)
    assert not find_conflicts(*(Provenance.from_json(one.record) for one in (exact, fast)), ADD_TO_FOLDER)
    given = run(videos[0], "given", fast=True, interpolation="bicubic")
    np.testing.assert_array_equal(given.embeddings, exact.embeddings)


def test_given_settings_are_kept_also_by_the_saved_config(vit, videos, tmp_path):
    for name, given, expected in [("free", {}, "bf16"), ("given", {"precision": "fp32"}, "fp32")]:
        (first,) = extract_vit(videos[:1], vit, tmp_path / name, has_bf16=True, fast=True, **given)
        (config,) = (tmp_path / name).rglob("*.yaml")
        with simulated_bf16_cpu():
            arguments = ["extract", "--config", config, *videos, "-o", tmp_path / name]
            assert CliRunner().invoke(cli, list(map(str, arguments))).exit_code == 0
        second = load_features(tmp_path / name, video="b")
        assert first.features.record["settings"]["precision"] == second.record["settings"]["precision"] == expected


@pytest.fixture
def use_gpu(monkeypatch):
    """Return a function that makes a GPU the default device. It computes on the CPU, in fp32."""

    def use(name):
        monkeypatch.setattr(devices, "available_devices", lambda: [GPU, CPU])
        monkeypatch.setattr(model_runner, "query_gpus", lambda: [NvidiaGpu(name, CAPABILITIES[name], 0, (12, 4))])
        monkeypatch.setattr(model_runner, "create_runtime", lambda spec, _: TorchRuntime(spec.build(), Placement(CPU)))

    return use


@pytest.fixture
def measured_vit(vit, monkeypatch):
    monkeypatch.setattr(HfImage, "model_facts", replace(HfImage.model_facts, fp16_models=("vit",)))
    return vit


def find_format(model, **settings):
    placement = get_core(load(model, device="cpu", fast=True, **settings)).placement(GPU)
    return "tf32" if placement.tf32 else placement.precision


@pytest.mark.parametrize(
    ("gpu", "settings", "expected"),
    [
        ("Tesla P100-PCIE-16GB", {}, "fp32"),
        ("Tesla V100-SXM2-16GB", {}, "fp16"),
        ("NVIDIA GeForce GTX 1660 Ti", {}, "fp32"),
        ("NVIDIA T1000 8GB", {}, "fp32"),
        (T4, {}, "fp16"),
        (T4, {"pool": "tokens"}, "fp32"),
        (T4, {"precision": "fp32"}, "fp32"),
        (A100, {}, "fp16"),
        (A100, {"pool": "tokens"}, "tf32"),
        (A100, {"precision": "bf16"}, "bf16"),
        (A100, {"precision": "fp32"}, "fp32"),
        (A100, {"pool": "tokens", "tf32": False}, "fp32"),
    ],
)
def test_format_of_a_measured_checkpoint(gpu, settings, expected, measured_vit, use_gpu):
    use_gpu(gpu)
    assert find_format(measured_vit, **settings) == expected


@pytest.mark.parametrize(("gpu", "expected"), [(T4, "fp32"), (A100, "bf16")])
def test_other_weights_and_users_models_get_no_fp16(gpu, expected, measured_vit, use_gpu):
    use_gpu(gpu)
    assert find_format(measured_vit, weights=f"{measured_vit}/model.safetensors") == expected
    assert find_format(torch.nn.AdaptiveAvgPool2d(1)) == "fp32"


@pytest.mark.parametrize(
    ("feature", "settings", "expected"),
    [
        ("s3d", {}, "fp16"),
        ("s3d", {"weights": "own.pt"}, "tf32"),
        ("i3d", {"streams": "rgb"}, "fp16"),
        ("i3d", {"streams": "rgb", "weights": "own.pt"}, "tf32"),
        ("i3d", {"streams": "flow"}, "tf32"),
        ("i3d", {"streams": "flow", "flow_type": "pwc"}, "tf32"),
        ("i3d", {}, "tf32"),
    ],
)
def test_fp16_is_for_s3d_and_i3d_without_flow(feature, settings, expected, use_gpu):
    use_gpu(A100)
    placement = build_extractor(feature, {"fast": True, **settings}).placement(GPU)
    assert ("tf32" if placement.tf32 else placement.precision) == expected


def test_tf32_is_recorded_and_resumes_like_any_choice_of_fast(vit, videos, tmp_path, use_gpu):
    def run(count, gpu, **settings):
        use_gpu(gpu)
        settings["interpolation"] = "bilinear"  # so that `fast` changes only the precision
        outcomes = extract(videos[:count], vit, pool="mean", device="cuda", output=tmp_path / "out", **settings)
        return [outcome.status for outcome in outcomes]

    assert run(1, A100) == ["done"]
    assert run(2, A100, fast=True) == ["skipped", "done"]
    assert run(3, T4, fast=True) == ["skipped", "skipped", "done"]
    assert run(3, A100) == ["skipped", "failed", "skipped"]
    recorded = [load_features(tmp_path / "out", video=name).record["settings"]["tf32"] for name in "abc"]
    assert recorded == [False, True, False]


def convolves_in_tf32(model, **settings):
    return get_core(load(model, device="cpu", **settings)).placement(GPU).tf32_convolutions


@pytest.mark.parametrize(
    ("gpu", "settings", "expected"),
    [(A100, {}, True), (T4, {}, False), (A100, {"tf32": False}, False), (A100, {"precision": "fp32"}, False)],
)
def test_built_in_model_convolves_in_tf32_unless_that_is_ruled_out(gpu, settings, expected, vit, use_gpu):
    use_gpu(gpu)
    assert convolves_in_tf32(vit, **settings) == expected


def test_users_model_convolves_in_fp32(use_gpu):
    use_gpu(A100)
    assert not convolves_in_tf32(torch.nn.AdaptiveAvgPool2d(1))


def test_tf32_convolutions_cause_no_conflict_and_stay_the_default(vit, videos, tmp_path, use_gpu, monkeypatch):
    use_gpu(A100)
    create_runtime = model_runner.create_runtime
    placements = []

    def record_placement(spec, placement):
        placements.append(placement)
        return create_runtime(spec, placement)

    def run(count, **settings):
        outcomes = extract(videos[:count], vit, device="cuda", output=tmp_path / "out", **settings)
        return [outcome.status for outcome in outcomes], placements[-1].tf32_convolutions

    monkeypatch.setattr(model_runner, "create_runtime", record_placement)
    assert run(1, tf32=False) == (["done"], False)
    assert run(2) == (["skipped", "done"], True)
    assert run(3, precision="fp32") == (["skipped", "skipped", "done"], False)


def test_saved_config_does_not_rule_out_tf32_convolutions(vit, videos, tmp_path):
    list(extract(videos[:1], vit, output=tmp_path / "out"))
    (config,) = tmp_path.rglob("*.yaml")
    assert "dtype:" in config.read_text()
    assert "precision:" not in config.read_text() and "tf32:" not in config.read_text()


def test_saved_config_leaves_tf32_to_fast(vit, videos, tmp_path, use_gpu):
    use_gpu(A100)
    list(extract(videos[:1], vit, pool="mean", device="cuda", fast=True, output=tmp_path / "out"))
    (config,) = tmp_path.rglob("*.yaml")
    arguments = ["extract", "--config", config, videos[1], "--device", "cuda", "-o", tmp_path / "out"]
    assert CliRunner().invoke(cli, list(map(str, arguments))).exit_code == 0
    assert load_features(tmp_path / "out", video="b").record["settings"]["tf32"]


@pytest.mark.parametrize(("segments", "segmenter"), [("shots", "shots"), ("sentences", "speech")])
def test_added_segmenter_inherits_fast(segments, segmenter):
    features = add_segmenting_features({"resnet": VisualSettings(fast=True, segments=segments)})
    assert features[segmenter].fast


def test_overflow_is_not_saved_and_names_the_precision(measured_vit, videos, tmp_path, use_gpu, monkeypatch):
    use_gpu(T4)
    monkeypatch.setattr(TorchRuntime, "forward", lambda _, rows: (np.full((len(rows), 16), np.inf, np.float32), None))
    (outcome,) = extract(videos[:1], measured_vit, device="cuda", fast=True, output=tmp_path / "out")
    assert outcome.status == "failed" and 'too large for fp16: use precision="fp32"' in outcome.reason
    assert not list(tmp_path.rglob("*.npy"))


@pytest.mark.parametrize(
    ("gpu", "options", "hints"), [(A100, [], 1), (A100, ["--fast"], 0), (A100, ["--precision", "fp32"], 0), (T4, [], 0)]
)
def test_command_offers_idle_tensor_cores(gpu, options, hints, vit, videos, tmp_path, use_gpu, caplog):
    use_gpu(gpu)
    arguments = ["extract", vit, *videos, "--device", "cuda", "-o", tmp_path / "out", *options]
    assert CliRunner().invoke(cli, list(map(str, arguments))).exit_code == 0
    assert caplog.text.count("tensor cores") == hints


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_folder_resumes_on_another_cpu(format, vit, videos, tmp_path):
    folder, settings = tmp_path / "out", {"format": format}
    extract_vit(videos[:1], vit, folder, has_bf16=True, **settings)  # before the hint to use fast
    second = extract_vit(videos[:2], vit, folder, has_bf16=True, fast=True, **settings)
    third = extract_vit(videos, vit, folder, has_bf16=False, fast=True, **settings)
    assert [outcome.status for outcome in second + third] == ["skipped", "done", "skipped", "skipped", "done"]
    precisions = [load_features(folder, video=name).record["settings"]["precision"] for name in "abc"]
    assert precisions == ["fp32", "bf16", "fp32"]
    assert len(open_index(folder).features) == 1
    assert [(report.done, report.videos) for report in status(folder)] == [(3, 3)]
    assert {row.path for row in search(folder, like=f"{videos[1]}@0.1", top=100)} >= {str(videos[0]), str(videos[2])}


def test_exact_run_does_not_take_approximate_outputs(vit, videos, tmp_path):
    folder = tmp_path / "out"
    extract_vit(videos[:1], vit, folder, has_bf16=True, fast=True)
    extract_vit(videos[1:2], vit, folder, has_bf16=False)
    refused, kept = extract_vit(videos[:2], vit, folder, has_bf16=True)
    assert refused.status == "failed" and "set fast=True to keep" in refused.reason and kept.status == "skipped"
    assert status(folder)[0].done == 1
    replaced = extract_vit(videos[:2], vit, folder, has_bf16=True, overwrite=True)
    assert [outcome.status for outcome in replaced] == ["done", "skipped"]
    assert {features.record["settings"]["precision"] for features in iter_features(folder)} == {"fp32"}


@pytest.mark.parametrize(
    ("has_bf16", "options", "seconds", "hints"),
    [(True, [], 0, 1), (True, [], 3600, 0), (True, ["--fast"], 0, 0), (False, [], 0, 0)],
)
def test_long_run_suggests_fast_once(has_bf16, options, seconds, hints, vit, videos, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(progress, "LONG_RUN_SECONDS", seconds)
    arguments = ["extract", vit, *videos, "--runtime", "torch", "-o", tmp_path / "out", *options]
    with simulated_bf16_cpu() if has_bf16 else nullcontext():
        result = CliRunner().invoke(cli, list(map(str, arguments)))
    assert result.exit_code == 0, result.output
    assert caplog.text.count("may run faster here with fast=True") == hints


def test_fast_is_not_suggested_for_a_model_that_skips_every_video(vit, videos, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(progress, "LONG_RUN_SECONDS", 0)
    options = [*map(str, videos), "--runtime", "torch", "-o", str(tmp_path / "out")]
    with simulated_bf16_cpu():
        for features in (str(vit), f"{vit},quality"):
            caplog.clear()
            assert CliRunner().invoke(cli, ["extract", features, *options]).exit_code == 0
    assert "may run faster" not in caplog.text


@pytest.mark.parametrize(
    ("settings", "precision"),
    [
        ({"model_name": "resnet18"}, "bf16"),
        ({}, "bf16"),
        ({"model_name": "resnet101"}, "fp32"),
        ({"weights": __file__}, "fp32"),
    ],
)
def test_bf16_is_for_the_measured_weights_of_resnet(settings, precision):
    family = registry.family("resnet")
    parsed = parse_settings(family.Settings, {**settings, "fast": True, "runtime": "torch"}, owner="resnet")
    with simulated_bf16_cpu():
        assert family.build(parsed, predict=False).placement(CPU).precision == precision
