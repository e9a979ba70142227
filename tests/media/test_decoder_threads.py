"""Decoder threads follow a worker's share of the cores, and the results do not."""

import numpy as np
import pytest
import torch

from support.media.encoded_videos import written
from support.media.media_files import write_video
from video_features import MediaError
from video_features.media import iter_frames, open_source
from video_features.media.video import video_track
from video_features.runtimes import thread_pools
from video_features.runtimes.thread_pools import set_num_cores


@pytest.fixture(autouse=True)
def eight_cpus(monkeypatch):
    """Allow 8 CPUs, and keep `set_num_cores` from affecting later tests."""
    monkeypatch.setattr(video_track, "available_cpus", lambda: 8)
    monkeypatch.setattr(thread_pools, "_cores", thread_pools._cores)
    monkeypatch.setattr(torch, "set_num_threads", lambda number: None)


def count_threads(path):
    with open_source(path) as source:
        return source.video.stream.codec_context.thread_count


def read_pixels(path):
    with open_source(path) as source:
        return np.stack([frame.rgb for frame in iter_frames(source)])


@pytest.mark.parametrize(("name", "codec"), [("a.mp4", "libx264"), ("a.avi", "mpeg4")])
def test_threads_follow_the_share(name, codec, tmp_path):
    path = written(tmp_path / name, codec=codec)
    assert count_threads(path) == 9
    set_num_cores(4)
    assert count_threads(path) == 5
    set_num_cores(1)
    assert count_threads(path) == 1


@pytest.mark.parametrize(("size", "threads"), [((240, 320), 1), ((720, 1280), 2)])
def test_dataloader_worker_has_a_second_thread_only_for_large_frames(size, threads, tmp_path, monkeypatch):
    monkeypatch.setattr(video_track, "is_user_worker", lambda: True)
    assert count_threads(write_video(tmp_path / "a.mp4", [np.zeros((*size, 3), np.uint8)])) == threads


def test_interlaced_mpeg4_keeps_its_threads_and_pixels(tmp_path):
    path = written(tmp_path / "a.avi", codec="mpeg4", b_frames=2, options={"flags": "+ildct+ilme"})
    expected = read_pixels(path)
    set_num_cores(1)
    assert count_threads(path) == 9
    np.testing.assert_array_equal(read_pixels(path), expected)


def test_truncation_is_reported_alike_on_one_core(tmp_path):
    path = written(tmp_path / "a.mp4", muxing={"movflags": "faststart"})
    path.write_bytes(path.read_bytes()[: path.stat().st_size // 2])
    with pytest.raises(MediaError, match="truncated") as on_all_cores:
        read_pixels(path)
    set_num_cores(1)
    with pytest.raises(MediaError) as on_one_core:
        read_pixels(path)
    assert str(on_one_core.value) == str(on_all_cores.value)
