"""`open_video` and `extract` read the same unusual files, and agree on their frames, times and samples."""

import numpy as np
import pytest

from plugins.colour import mean_and_size
from support.media import corpus
from video_features import MediaError, load, open_video
from video_features.models import registry

pytestmark = pytest.mark.slow

RATE = 16_000
WINDOW = 1600  # of `loudness`, in samples
TIME_RANGES = [{}, {"start_seconds": 0.08, "end_seconds": 0.3}]


@pytest.fixture(scope="module", params=["streams", "pictures", "times", "jumps", "truncated", "flipped"])
def paths(request, tmp_path_factory, carphone, bigbuckbunny):
    arguments = {"truncated": (carphone, bigbuckbunny), "flipped": (range(80),)}.get(request.param, ())
    files = list(getattr(corpus, request.param)(tmp_path_factory.mktemp(request.param), *arguments))
    return files[::3] if request.param == "truncated" else files  # these take longest, and differ only in length


def has_stable_pixels(path):
    """The pixels of a damaged FFV1 frame differ from one decode to the next."""
    return not path.match("seed * of ffv1.mkv")


def compare_frames(video, features, start_seconds, *, compares_pixels):
    frames = [mean_and_size(frame) for frame in video]
    # `extract` gives the start of the range to a frame that is already on screen then.
    seconds = np.maximum(video.frame_seconds, start_seconds)
    steps = np.arange(len(features))
    if features.record["source"].get("losses") and len(frames) > len(features):
        # In MP4 and Matroska, a packet that fails keeps its index, and gives the frame before it.
        steps = np.searchsorted(features.start_seconds, seconds + 1e-6) - 1
    expected = features.embeddings[steps]
    assert len(frames) == len(expected)
    np.testing.assert_allclose(seconds[np.diff(steps, prepend=-1) > 0], features.start_seconds, atol=1e-6)
    if compares_pixels:
        np.testing.assert_array_equal(frames, expected)
        middle = len(expected) // 2
        np.testing.assert_array_equal(mean_and_size(video.get_frames_at([middle])[0]), expected[middle])


def compare_audio(video, features, start_seconds):
    expected = features.embeddings[:, 0]
    silence = int((features.start_seconds[0] - start_seconds) * RATE + 1e-6)
    samples = video.get_audio(RATE)
    assert not samples[:silence].any()
    assert (len(samples) - silence) // WINDOW == len(expected)
    windows = samples[silence:][: len(expected) * WINDOW].reshape(-1, WINDOW)
    if not any("full scale" in warning for warning in features.warnings):  # `loudness` clips its input to 16 bits
        np.testing.assert_allclose(np.sqrt(np.mean(windows**2, axis=1)), expected, atol=1e-3)


def is_refused(path, feature, time_range):
    try:
        with open_video(path, **time_range) as video:
            if feature == "loudness":
                return len(np.trim_zeros(video.get_audio(RATE), "f")) < WINDOW  # too short for `extract`
            list(video)
    except MediaError:
        return True
    return False


def compare(extractor, path, time_range):
    try:
        features = extractor.extract(path, **time_range)
    except MediaError as error:
        refusal = str(error)
    else:
        with open_video(path, colors="bt601", **time_range) as video:
            start_seconds = time_range.get("start_seconds", 0)
            if extractor.feature == "colour":
                compare_frames(video, features, start_seconds, compares_pixels=has_stable_pixels(path))
            else:
                compare_audio(video, features, start_seconds)
        return
    assert is_refused(path, extractor.feature, time_range), f"only extract refuses {refusal}"


@pytest.mark.sample(ci=["streams-colour", "pictures-loudness", "times-colour", "jumps-loudness", "flipped-colour"])
@pytest.mark.parametrize("feature", ["colour", "loudness"])
def test_reader_agrees_with_extract(paths, feature, monkeypatch):
    monkeypatch.setitem(registry._modules(), feature, f"plugins.{feature}")
    extractor = load(feature, device="cpu", runtime="torch")
    differences = []
    for path in paths:
        for time_range in TIME_RANGES:
            try:
                compare(extractor, path, time_range)
            except (AssertionError, MediaError) as error:
                differences.append(f"{path.name} {time_range}: {error}")
    assert not differences, "\n".join(differences)


def test_range_that_starts_during_the_last_frame_has_that_frame(tmp_path):
    path = corpus.write_video(tmp_path / "a.mp4", corpus.gray_frames(3))  # the last frame lasts from 0.08 to 0.12 s
    with open_video(path, start_seconds=0.1, end_seconds=0.3) as video:
        assert [round((frame.mean() - 16) / 6) for frame in video] == [2]
    assert is_refused(path, "colour", {"start_seconds": 0.12, "end_seconds": 0.3})
