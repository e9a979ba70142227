"""RAFT's tiled correlation, and the warnings and errors about large or repeated frames."""

import multiprocessing
import sys
from fractions import Fraction
from pathlib import Path
from typing import Any
from unittest import mock

import numpy as np
import pytest
import torch
from torchvision.models.optical_flow import raft_small
from torchvision.models.optical_flow.raft import CorrBlock

from support.media.media_files import gray_frames, write_video
from support.models.light_flow import LightFlow
from support.models.published_forms import CheckpointFactory
from support.warning_lists import assert_warnings, get_warnings
from video_features import extract, load, plan
from video_features.errors import error_message
from video_features.models import raft
from video_features.models.i3d import modeling_i3d
from video_features.models.pwc import modeling_pwc
from video_features.models.raft import modeling_raft
from video_features.models.raft.modeling_raft import CorrelationPyramid, TiledCorrelation, coords_grid
from video_features.runner.engines.channel import LogMessage, LogRelay
from video_features.runtimes import model_runner

REPEATED = "flow is computed between repeated frames"


def exhaust_memory(*arguments: Any) -> None:
    torch.empty(2**60, dtype=torch.uint8)


# --- the lookup


def test_tiles_read_the_window_around_the_target() -> None:
    first = torch.ones(1, 1, 4, 4)
    second = torch.arange(16.0).view(1, 1, 4, 4)
    windows = TiledCorrelation(first, second, num_levels=1, radius=1).look_up(coords_grid(first))
    assert windows[0, :, 1, 3].tolist() == pytest.approx([2, 6, 10, 3, 7, 11, 0, 0, 0], abs=1e-5)  # column by column


@pytest.mark.sample(quick=8)
@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("motion", ["whole pixels", "smooth", "outside", "scattered", "not finite"])
def test_tiles_agree_with_all_pairs(monkeypatch: pytest.MonkeyPatch, motion: str, seed: int) -> None:
    torch.manual_seed(seed)
    height, width = torch.randint(16, 40, (2,)).tolist()
    batch, radius = 1 + seed % 3, 3 + seed % 2
    first, second = torch.randn(2, batch, 8, height, width)
    shift = torch.randn(batch, 2, 1, 1)
    noise = torch.randn(batch, 2, height, width)
    flows = {"whole pixels": (5 * shift).round(), "outside": 60 * shift + noise, "scattered": 30 * noise}
    target = coords_grid(first) + flows.get(motion, 5 * shift + noise)
    if motion == "not finite":
        target.view(-1)[torch.randint(target.numel(), (4,))] = torch.tensor([np.nan, np.inf, -np.inf, 1e30])
    monkeypatch.setattr(modeling_raft, "MAX_CPU_TILE_VALUES", 5000)
    monkeypatch.setattr(modeling_raft, "MIN_TILE_PIXELS", 1)
    with mock.patch.object(modeling_raft, "sample_bilinear", wraps=modeling_raft.sample_bilinear) as sample:
        actual = TiledCorrelation(first, second, 4, radius).look_up(target)
    assert max(call.args[0].numel() for call in sample.call_args_list) <= 5000

    theirs = CorrBlock(num_levels=4, radius=radius)
    theirs.build_pyramid(first, second)
    for expected in (theirs.index_pyramid(target), CorrelationPyramid(first, second, 4, radius).look_up(target)):
        torch.testing.assert_close(actual, expected, rtol=0, atol=1e-4, equal_nan=True)


def test_volume_of_full_hd_frames() -> None:
    levels = 135 * 240 + 67 * 120 + 33 * 60 + 16 * 30
    assert raft.estimate_volume_bytes((3, 1080, 1920)) == pytest.approx(4 * 135 * 240 * levels, rel=0.01)


# --- choosing tiles


@pytest.fixture(scope="module")
def small_raft(tmp_path_factory: pytest.TempPathFactory) -> tuple[dict[str, Any], Any, Any]:
    """Return settings, portrait frames whose correlations take 12.6 MB, and torchvision's flow for them."""
    torch.manual_seed(0)
    model = raft_small().eval()
    weights = tmp_path_factory.mktemp("raft") / "small.pth"
    torch.save(model.state_dict(), weights)
    frames = torch.randint(256, (3, 3, 384, 256), dtype=torch.uint8)
    images = frames / 255 * 2 - 1
    with torch.inference_mode():
        flow = model(images[:-1], images[1:], num_flow_updates=2)[-1]
    settings = {"model": "raft_small", "weights": weights, "num_flow_updates": 2, "device": "cpu", "source_fps": 25}
    return settings, frames.numpy(), flow.numpy()


def count_tiled_pairs(small_raft: Any, **changes: Any) -> int:
    """Extract the flow, and check its values and the runtime in its metadata."""
    settings, frames, expected = small_raft
    with mock.patch.object(modeling_raft, "TiledCorrelation", wraps=TiledCorrelation) as tiled:
        (outcome,) = extract({"a": frames}, "raft", **settings, **changes)
    assert outcome.features is not None, outcome.reason
    np.testing.assert_allclose(outcome.features["raft"], expected, rtol=0, atol=1e-4)
    assert outcome.features.record["runtime"]["raft"].startswith("torch")
    return tiled.call_count


@pytest.mark.parametrize(("limit", "count"), [("12MB", 2), ("13MB", 0)])
def test_tiles_are_used_only_beyond_the_memory_limit(small_raft: Any, limit: str, count: int) -> None:
    assert count_tiled_pairs(small_raft, memory_limit=limit, batch_size=128) == count


def test_each_tiled_update_counts_as_progress(small_raft: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    events: list[Any] = []
    monkeypatch.setattr("video_features.runtimes.conversion_status._listener", events.append)
    monkeypatch.setattr("video_features.runtimes.conversion_status.MIN_REPORT_SECONDS", 0)
    assert count_tiled_pairs(small_raft, memory_limit="12MB") == 2 and len(events) >= 4


def test_tiles_replace_openvino_as_the_default(small_raft: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    pytest.importorskip("openvino")
    monkeypatch.setattr(model_runner, "has_openvino", lambda: True)
    monkeypatch.setattr(model_runner, "is_openvino_disabled", lambda: False)
    assert count_tiled_pairs(small_raft, memory_limit="12MB") == 2


def test_requested_runtime_keeps_all_pairs(small_raft: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(torch, "compile", lambda function: function)
    assert count_tiled_pairs(small_raft, memory_limit="12MB", runtime="compile") == 0


def test_tiles_take_over_if_memory_runs_out(small_raft: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(modeling_raft, "CorrelationPyramid", exhaust_memory)
    assert count_tiled_pairs(small_raft) == 2


# --- messages


@pytest.fixture
def pwc(monkeypatch: pytest.MonkeyPatch, synthetic_checkpoint: CheckpointFactory) -> dict[str, Any]:
    monkeypatch.setattr(modeling_pwc, "load", lambda path: LightFlow())
    return {"weights": synthetic_checkpoint("pwc", "pwc"), "device": "cpu"}


def write_videos(folder: Path, height: int, width: int) -> list[Path]:
    fps = Fraction(10)
    return [write_video(folder / f"{count}.mp4", gray_frames(count, height, width), fps=fps) for count in (5, 6)]


def test_raft_names_side_size_if_tiles_do_not_fit(small_raft: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    settings, frames, _ = small_raft
    monkeypatch.setattr(modeling_raft.Raft, "forward", exhaust_memory)
    (outcome,) = extract({"a": frames}, "raft", **settings)
    assert outcome.status == "failed" and "side_size" in outcome.reason


@pytest.mark.parametrize("method", ["encode", "forward"])
def test_pwc_names_side_size_if_memory_runs_out(pwc: Any, monkeypatch: pytest.MonkeyPatch, method: str) -> None:
    monkeypatch.setattr(LightFlow, method, exhaust_memory)
    extractor = load("pwc", **pwc)
    for run in (extractor.extract, extractor.iter_extract):
        with pytest.raises(RuntimeError) as error:
            list(run(np.zeros((2, 64, 64, 3), np.uint8), source_fps=25))
        assert "side_size" in error_message(error.value)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="imitates Linux's out-of-memory killer")
def test_killed_flow_worker_names_side_size(pwc: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def kill_worker(relay: LogRelay, worker: str, entry: LogMessage) -> None:
        if entry.topic:  # the worker has begun to compute flow
            for child in set(multiprocessing.active_children()) - others:
                child.kill()

    others = set(multiprocessing.active_children())
    monkeypatch.setattr(LogRelay, "log", kill_worker)
    (outcome,) = extract(write_videos(tmp_path, 1000, 1250)[0], "pwc", isolate=True, runtime="torch", **pwc)
    assert "SIGKILL" in outcome.reason and "side_size" in outcome.reason


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("run", [extract, plan])
def test_large_flow_is_announced_once(pwc: Any, tmp_path: Path, caplog: pytest.LogCaptureFixture, run: Any) -> None:
    videos = write_videos(tmp_path, 1000, 1250)
    list(run(videos, "pwc", side_size=64, **pwc))
    assert_warnings(get_warnings(caplog))
    list(run(videos, "pwc", flow_dtype="float16", **pwc))
    assert_warnings(get_warnings(caplog), f"1250×1000 frames takes 5MB per pair, about 20MB for {videos[0]}; side_size")


def test_large_flow_of_a_generator_has_no_total(pwc: Any, caplog: pytest.LogCaptureFixture) -> None:
    frames = (frame for frame in np.zeros((2, 1000, 1250, 3), np.uint8))
    assert len(load("pwc", **pwc).extract(frames, source_fps=25)) == 1
    assert_warnings(get_warnings(caplog), "takes 10MB per pair; side_size")


@pytest.mark.parametrize(
    ("sampling", "warnings"),
    [({}, []), ({"fps": 10}, []), ({"fps": 7}, []), ({"fps": 25}, [REPEATED]), ({"extraction_total": 9}, [REPEATED])],
)
def test_repeated_frames_are_reported_once(
    pwc: Any, tmp_path: Path, caplog: pytest.LogCaptureFixture, sampling: Any, warnings: list[str]
) -> None:
    outcomes = extract(write_videos(tmp_path, 64, 64), "pwc", **sampling, **pwc)
    assert [outcome.status for outcome in outcomes] == ["done", "done"]
    assert_warnings(get_warnings(caplog), *warnings)


@pytest.mark.slow
def test_workers_report_repeated_frames_once(pwc: Any, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    videos = write_videos(tmp_path, 64, 64)
    list(extract(videos, "pwc", weights=pwc["weights"], fps=25, devices=["cpu", "cpu"], runtime="torch"))
    assert_warnings(get_warnings(caplog), REPEATED)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize(
    ("sampling", "warnings"), [({"fps": 25}, [REPEATED]), ({"steps": 1}, [REPEATED]), ({"tail": "pad"}, [])]
)
def test_i3d_reports_repeated_frames(
    pwc: Any, synthetic_checkpoint: Any, caplog: pytest.LogCaptureFixture, sampling: Any, warnings: list[str]
) -> None:
    weights = {"flow": synthetic_checkpoint("i3d", "i3d_flow"), "pwc": pwc["weights"]}
    with mock.patch.object(modeling_i3d.InceptionI3d, "forward", lambda self, clips: torch.ones(len(clips), 1024)):
        extractor = load("i3d", streams="flow", flow_type="pwc", weights=weights, **sampling)
        assert len(extractor.extract(np.zeros((27, 64, 64, 3), np.uint8), source_fps=10)) == 1
    assert_warnings(get_warnings(caplog), *warnings)
