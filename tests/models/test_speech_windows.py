"""The windows of `speech` cover all speech, for any pattern of pauses. A sample of 1 stands for speech here."""

from itertools import pairwise
from typing import Any
from unittest import mock

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from video_features.models.speech.voice_activity import VoiceActivityDetector
from video_features.models.speech.windows import SpeechSplitter

pytestmark = pytest.mark.slow
RATE, FRAME = 16_000, 512
# Lengths in frames: up to two windows of speech, and pauses on both sides of the longest one within a window.
SPEECH = st.one_of(st.integers(12, 100), st.integers(12, 2000))
PAUSES = st.one_of(st.integers(4, 30), st.integers(4, 400))


def split(samples: Any, chunk: int, *, overlap: bool) -> list[tuple[int, int]]:
    splitter = SpeechSplitter({}, overlap=overlap)
    with mock.patch.object(VoiceActivityDetector, "compute_probabilities", lambda _, block: block[::FRAME]):
        chunks = np.split(samples, range(chunk, len(samples), chunk))
        excerpts = [excerpt for each in chunks for excerpt in splitter.push(each)] + list(splitter.finish())
    windows = [(int(excerpt.seconds * RATE), int(excerpt.end_seconds * RATE)) for excerpt in excerpts]
    for (start, stop), excerpt in zip(windows, excerpts, strict=True):
        assert np.array_equal(excerpt.samples, samples[start:stop]) and excerpt.samples.any()
    return windows


@settings(max_examples=60, deadline=None, derandomize=True)
@given(st.lists(st.tuples(PAUSES, SPEECH), min_size=1, max_size=12), st.integers(0, 9 * RATE), st.booleans())
def test_windows_cover_the_speech(lengths: list[tuple[int, int]], tail: int, overlap: bool) -> None:
    frames = np.repeat(np.float32([0, 1] * len(lengths)), np.ravel(lengths))
    samples = np.pad(np.repeat(frames, FRAME), (0, tail))
    windows = split(samples, 4801, overlap=overlap)
    assert windows == split(samples, len(samples), overlap=overlap)
    coverage = np.zeros(len(samples), np.int8)
    for start, stop in windows:
        assert stop - start <= 30 * RATE
        coverage[start:stop] += 1
    assert coverage[samples == 1].all() and coverage.max() <= 1 + overlap
    for (_, stop), (start, _) in pairwise(windows):
        if overlap and samples[stop - 1] and samples[stop]:  # a cut within speech
            assert stop - start == 4 * RATE
