"""FFmpeg converts YUV to RGB with other rounding on ARM than on x86. These tests bound the effect, on any CPU."""

import platform
from itertools import islice

import numpy as np
import pytest

from support.media.media_files import write_video
from support.media.x86_colors import convert_as_on_x86
from support.models.synthetic_weights import GOLDEN
from video_features import load
from video_features.media import ReadOptions, iter_frames, iter_samples, open_source
from video_features.media.rendering.frame_converter import FrameConverter

pytestmark = pytest.mark.slow
FRAMES = 3


def read_frames(path):
    with open_source(path) as source:
        return np.stack([frame.rgb for frame in islice(iter_frames(source), FRAMES)]).astype(int)


@pytest.mark.parametrize("name", ["bikes", "bigbuckbunny", "carphone"])
def test_pixels_are_within_two_levels_of_x86(name, request, monkeypatch):
    path = request.getfixturevalue(name)
    native = read_frames(path)
    monkeypatch.setattr(FrameConverter, "_convert", convert_as_on_x86)
    assert np.abs(native - read_frames(path)).max() <= 2


@pytest.mark.parametrize("colours", ["bt601", "tagged"])
def test_last_column_of_an_odd_width_is_converted(colours, tmp_path):
    """FFmpeg leaves it uninitialized, except on x86."""
    path = write_video(tmp_path / "a.mkv", [np.full((34, 51, 3), 100, np.uint8)], codec="ffv1")
    with open_source(path) as source:
        (frame,) = iter_samples(source, source.frame_track(ReadOptions(colours=colours)))
        assert frame.rgb.shape == (34, 51, 3) and np.abs(frame.rgb.astype(int) - 100).max() <= 2


def embed_bikes(bikes):
    """Return the features of the first frames, our embeddings of two of them, and the reference's on x86."""
    features = load("timm", model="tf_efficientnet_lite0", device="cpu").extract(bikes, end_seconds=0.24)
    with np.load(GOLDEN / "pipelines.npz") as golden:
        expected = golden["bikes|timm:model_name=tf_efficientnet_lite0:batch_size=16|timm"][:2]  # of every fifth frame
    return features, features.embeddings[::5], expected


def test_embeddings_are_close_to_x86_and_record_the_architecture(bikes):
    features, actual, expected = embed_bikes(bikes)
    cosines = (actual * expected).sum(axis=1) / np.linalg.norm(actual, axis=1) / np.linalg.norm(expected, axis=1)
    assert cosines.min() > 0.99 and np.abs(actual - expected).max() < 0.2 * np.abs(expected).max()
    names = {"x86_64": "x86_64", "AMD64": "x86_64", "aarch64": "arm64", "arm64": "arm64", "ARM64": "arm64"}
    assert features.record["versions"]["architecture"] == names[platform.machine()]


def test_equal_pixels_give_equal_embeddings(bikes, monkeypatch):
    monkeypatch.setattr(FrameConverter, "_convert", convert_as_on_x86)
    _, actual, expected = embed_bikes(bikes)
    assert np.abs(actual - expected).max() <= 1e-3 * np.abs(expected).max()
