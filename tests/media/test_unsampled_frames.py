"""Frames in memory, in a folder or in a `VideoDecoder` cost nothing unless they are sampled."""

import hashlib
import tracemalloc
from fractions import Fraction
from unittest import mock

import numpy as np
import pytest
import torch
from PIL import Image

from support.media.encoded_videos import WRITE
from support.media.media_files import write_video
from support.media.numbered_frames import numbered, read_index
from support.models.identity_extractors import extracted, frames
from support.running import extract_all
from video_features import MediaError, open_video
from video_features.media.formats import stills
from video_features.media.timeline.segments import Segment

FORMS = {
    "channels_first": lambda rgb: np.ascontiguousarray(rgb.transpose(0, 3, 1, 2)),
    "tensor": lambda rgb: torch.from_numpy(rgb).permute(0, 3, 1, 2).contiguous(),
    "list": list,
    "list_of_tensors": lambda rgb: list(torch.from_numpy(rgb).permute(0, 3, 1, 2).contiguous()),
    "pil_images": lambda rgb: [Image.fromarray(frame) for frame in rgb],
}


@pytest.fixture
def rgb():
    return np.random.default_rng(0).integers(0, 256, (200, 96, 128, 3), np.uint8)


@pytest.mark.parametrize("form", FORMS)
def test_unsampled_frames_are_neither_copied_nor_hashed(form, rgb, tmp_path):
    source = FORMS[form](rgb)
    extractor = frames(tmp_path, frame_step=100)
    extractor.extract(rgb[:1], source_fps=25)  # warms up
    tracemalloc.start()
    try:
        with mock.patch("video_features.media.sources.memory_frames.hashlib") as hashing:
            features = extractor.extract(source, source_fps=25)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    np.testing.assert_array_equal(features.embeddings, rgb[::100].reshape(2, -1))
    assert peak_bytes < rgb.nbytes / 4 and not hashing.sha256.called


def test_gray_frames_get_three_channels(rgb):
    with open_video(rgb[..., 0], source_fps=25) as video:
        np.testing.assert_array_equal(video.get_frames_at([7])[0], np.dstack([rgb[7, ..., 0]] * 3))


@pytest.mark.parametrize("form", FORMS)
def test_path_of_a_reader_is_the_hash_of_the_rgb_frames(form, rgb):
    with open_video(FORMS[form](rgb), source_fps=25) as video:
        assert video.path == f"array sha256:{hashlib.sha256(rgb).hexdigest()}"


@pytest.mark.usefixtures("installed_families")
def test_only_a_run_with_outputs_hashes_its_frames(rgb, tmp_path):
    (unsaved,) = extract_all([rgb[:3]], "colour", None, source_fps=25)
    (saved,) = extract_all([list(rgb[:3])], "colour", tmp_path, source_fps=25)
    assert unsaved.features.source == "array"
    assert saved.features.source == f"array sha256:{hashlib.sha256(rgb[:3]).hexdigest()}"


def test_unsampled_frame_of_another_size_is_still_refused(rgb):
    with pytest.raises(MediaError, match="frame 2 has the shape"):
        open_video([rgb[0], rgb[1], rgb[2, :10]], source_fps=25)


def test_folder_opens_only_its_first_and_its_sampled_images(tmp_path):
    folder = tmp_path / "frames"
    folder.mkdir()
    for index, frame in enumerate(numbered(100)):
        Image.fromarray(frame).save(folder / f"{index}.png")

    def pop_opened():
        numbers = {int(call.args[0].stem) for call in opening.call_args_list}
        opening.reset_mock()
        return numbers

    with mock.patch.object(stills, "_open_image", wraps=stills._open_image) as opening:
        with open_video(folder, source_fps=25) as video:
            assert [read_index(frame).item() for frame in video.get_frames_at([70, 30])] == [70, 30]
        assert pop_opened() == {0, 30, 70}
        (features,) = extracted(folder, None, frames(tmp_path, frame_step=40), fps=25)
        assert (features.end_seconds.tolist(), pop_opened()) == ([1.6, 3.2, 4], {0, 40, 80})
        (features,) = extracted(folder, Segment(Fraction(2), Fraction("2.08")), frames(tmp_path), fps=25)
        assert (features.start_seconds.tolist(), pop_opened()) == ([2, 2.04], {0, 49, 50, 51})


def test_folder_with_missing_numbers_opens_few_images(tmp_path):
    folder = tmp_path / "frames"
    folder.mkdir()
    for index, frame in enumerate(numbered(100)):
        if index not in (10, 11, 49, 50):
            Image.fromarray(frame).save(folder / f"{index}.png")
    with (
        mock.patch.object(stills, "_open_image", wraps=stills._open_image) as opening,
        open_video(folder, source_fps=25) as video,
    ):
        frames_read = video.get_frames_played_at([2, 3, 3.98])
    assert [read_index(frame).item() for frame in frames_read] == [48, 75, 99]
    assert len({call.args[0] for call in opening.call_args_list}) < 10


@pytest.mark.parametrize("fps", [Fraction(25), Fraction(30_000, 1001)])
@pytest.mark.parametrize("name", ["a.mp4", "a.mkv"])
def test_decoder_decodes_few_frames_besides_the_sampled_ones(name, fps, tmp_path):
    decoders = pytest.importorskip("torchcodec.decoders")
    path = write_video(tmp_path / name, numbered(200), fps=fps)
    decoder = decoders.VideoDecoder(path)
    with mock.patch.object(decoder, "get_frame_at", wraps=decoder.get_frame_at) as decoding:
        features = frames(tmp_path, frame_step=50).extract(decoder)
    assert [read_index(row.reshape(32, 64, 3)).item() for row in features.embeddings] == [0, 50, 100, 150]
    np.testing.assert_allclose(features.start_seconds, np.array([0, 50, 100, 150]) / float(fps), atol=5e-4)
    assert decoding.call_count < 10


@pytest.mark.parametrize(("name", "seek_mode"), [("variable.mp4", "exact"), ("h264.mp4", "approximate")])
def test_decoder_whose_times_cannot_be_guessed_has_its_own_times(name, seek_mode, tmp_path):
    decoders = pytest.importorskip("torchcodec.decoders")
    decoder = decoders.VideoDecoder(WRITE[name](tmp_path / name), seek_mode=seek_mode)
    expected = decoder.get_frames_in_range(0, len(decoder)).pts_seconds.numpy()
    with open_video(decoder) as video:
        np.testing.assert_allclose(video.frame_seconds, expected - expected[0], atol=1e-9)
