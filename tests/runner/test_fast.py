"""`fast`: what it chooses on each device, what it records, and that its folders resume on any machine."""

from __future__ import annotations

import logging
from contextlib import nullcontext

import numpy as np
import pytest
from click.testing import CliRunner

from support.media.media_files import write_video
from support.mocks.simulated_bf16 import simulated_bf16_cpu
from support.models.random_checkpoints import save_random
from video_features import extract, iter_features, load, load_features, open_index, search, status
from video_features.cli.main import cli
from video_features.runner import progress
from video_features.runtimes import model_runner
from video_features.runtimes.devices import Device
from video_features.runtimes.nvidia import NvidiaGpu

transformers = pytest.importorskip("transformers")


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
    assert without_bf16.record["settings"]["precision"] == "fp32" and "the device has no bf16" in caplog.text
    np.testing.assert_array_equal(without_bf16.embeddings, exact.embeddings)
    with simulated_bf16_cpu():
        extractor = load("hf_image", model=vit, fast=True, runtime="torch")
        fast = extractor.extract(videos[0])
        lite0 = load("tf_efficientnet_lite0", fast=True, runtime="torch").extract(videos[0])
        tokens = load("hf_image", model=vit, pool="tokens", fast=True, runtime="torch").extract(videos[0])
    assert fast.record["settings"]["precision"] == "bf16" and 'fast uses precision="bf16"' in caplog.text
    assert lite0.record["settings"]["precision"] == tokens.record["settings"]["precision"] == "fp32"
    assert 0 < np.abs(fast.embeddings - exact.embeddings).max() < 0.05 * np.abs(exact.embeddings).max()
    np.testing.assert_array_equal(fast.start_seconds, exact.start_seconds)
    (stream,) = extractor.streams
    assert extractor.vf_get_host(stream).choose_batch_size(stream, None) == 8


def test_given_settings_are_kept_also_by_the_saved_config(vit, videos, tmp_path):
    for name, given, expected in [("free", {}, "bf16"), ("given", {"precision": "fp32"}, "fp32")]:
        (first,) = extract_vit(videos[:1], vit, tmp_path / name, has_bf16=True, fast=True, **given)
        (config,) = (tmp_path / name).rglob("*.yaml")
        with simulated_bf16_cpu():
            arguments = ["extract", "--config", config, *videos, "-o", tmp_path / name]
            assert CliRunner().invoke(cli, list(map(str, arguments))).exit_code == 0
        second = load_features(tmp_path / name, video="b")
        assert first.features.record["settings"]["precision"] == second.record["settings"]["precision"] == expected


@pytest.mark.parametrize(("capability", "precision"), [(75, "fp32"), (80, "bf16")])  # Turing, Ampere
def test_gpu_needs_ampere(capability, precision, vit, monkeypatch):
    monkeypatch.setattr(model_runner, "query_gpus", lambda: [NvidiaGpu("GPU", capability, 0, (12, 4))])
    assert load("hf_image", model=vit, fast=True).placement(Device("cuda", 0)).precision == precision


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
    extract_vit(videos[:2], vit, folder, has_bf16=False, fast=True)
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
    assert caplog.text.count("runs faster here with fast=True") == hints
