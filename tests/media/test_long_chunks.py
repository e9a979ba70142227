"""A file's audio is decoded in long chunks, which change no sample, time or warning."""

import math
from fractions import Fraction

import numpy as np
import pytest

from support.media.media_files import write_audio
from video_features import load, open_video
from video_features.media import ReadOptions, open_source
from video_features.media.audio import audio_track
from video_features.media.audio.downmix import Downmixer
from video_features.media.containers.file_track import decode_track

pytestmark = pytest.mark.usefixtures("installed_families")

RATE = 44_100


def write_stereo(path, codec, *, inverted=(0, 0)):
    """Write six seconds of equal channels, except that the right channel is inverted during a range of seconds."""
    left = (8000 * np.sin(np.arange(6 * RATE) * 0.05)).astype(np.int16)
    right = left.copy()
    right[round(inverted[0] * RATE) : round(inverted[1] * RATE)] *= -1
    write_audio(path, np.stack([left, right], axis=1), rate=RATE, codec=codec)
    return path


def extract_both_ways(path, monkeypatch, caplog, **time_range):
    """Return the features and the warnings, after checking that they are the same with short chunks."""
    results = []
    for seconds in (audio_track.LONG_CHUNK_SECONDS, 0):
        monkeypatch.setattr(audio_track, "LONG_CHUNK_SECONDS", seconds)
        caplog.clear()
        features = load("loudness", device="cpu").extract(path, **time_range)
        results.append((features.embeddings.tolist(), features.end_seconds.tolist(), list(caplog.messages)))
    assert results[0] == results[1] and results[0][0]
    return results[0][-1]


def test_extraction_mixes_a_chunk_every_two_seconds(tmp_path, monkeypatch):
    starts, mix = [], Downmixer.mix
    monkeypatch.setattr(Downmixer, "mix", lambda mixer, chunk: starts.append(chunk.seconds) or mix(mixer, chunk))
    load("loudness", device="cpu").extract(write_stereo(tmp_path / "a.m4a", "aac"))
    assert [math.floor(start) for start in starts] == [0, 2, 4]


def test_live_stream_keeps_short_chunks(tmp_path):
    with open_source(write_stereo(tmp_path / "a.m4a", "aac")) as source:
        source.container.is_live = True
        track = source.sound_track(ReadOptions())
        track.use_long_chunks(math.inf)
        assert max(chunk.end_seconds - chunk.seconds for chunk in decode_track(track)) < Fraction(3, 10)


@pytest.mark.parametrize(("name", "codec"), [("a.wav", "pcm_s16le"), ("a.m4a", "aac")])
def test_short_cancellation_across_two_chunks_is_avoided(tmp_path, monkeypatch, caplog, name, codec):
    path = write_stereo(tmp_path / name, codec, inverted=(1.6, 2.7))
    assert not extract_both_ways(path, monkeypatch, caplog)
    with open_video(path, start_seconds=1.9, end_seconds=2.4) as video:
        assert video.get_audio(RATE).std() == pytest.approx(8000 / 32768 / math.sqrt(2), rel=0.05)


@pytest.mark.parametrize(("end_seconds", "num_warnings"), [(None, 1), (2.3, 0)])
def test_loss_is_reported_only_if_it_is_read(tmp_path, monkeypatch, caplog, end_seconds, num_warnings):
    path = write_stereo(tmp_path / "a.m4a", "aac")
    with open_source(path) as source:
        packet = next(packet for packet in source.container.handle.demux() if packet.pts > 3.5 * RATE)
    with path.open("r+b") as file:
        file.seek(packet.pos)
        file.write(b"\x55" * packet.size)
    assert len(extract_both_ways(path, monkeypatch, caplog, end_seconds=end_seconds)) == num_warnings
