"""When threads or memory run out, the error names the limit, and does not blame the file."""

import errno
import mmap
from unittest import mock

import av.error
import pytest

from support.media.media_files import gray_frames, write_video
from support.running import extract_colour
from video_features.media.video.video_track import VideoFileTrack

pytestmark = pytest.mark.usefixtures("installed_families")

# PyAV raises all of these errors under `ulimit -v`, and the first also under `ulimit -u`.
NO_THREAD = av.error.BlockingIOError(errno.EAGAIN, "Resource temporarily unavailable", 'avcodec_open2("h264", {})')
NO_MEMORY = av.error.MemoryError(errno.ENOMEM, "Cannot allocate memory", "avcodec_send_packet()")
INVALID = av.error.InvalidDataError(1094995529, "Invalid data found when processing input", "avcodec_send_packet()")


@pytest.mark.parametrize(
    ("error", "limit"),
    [
        (NO_THREAD, "ulimit -u"),
        (RuntimeError("can't start new thread"), "ulimit -u"),
        (NO_THREAD, "ulimit -v"),
        (NO_MEMORY, "ulimit -v"),
        (INVALID, "ulimit -v"),
    ],
)
def test_limit_is_named_and_the_next_run_retries(tmp_path, monkeypatch, error, limit):
    video = write_video(tmp_path / "a.mp4", gray_frames(3))
    with monkeypatch.context() as limited:
        limited.setattr(VideoFileTrack, "_decode_packet", mock.Mock(side_effect=error))
        if limit == "ulimit -v":
            limited.setattr(mmap, "mmap", mock.Mock(side_effect=OSError(errno.ENOMEM, "Cannot allocate memory")))
        (failed,) = extract_colour(video, tmp_path / "out")
    assert limit in failed.reason and "damaged" not in failed.reason
    assert failed.fault == "model"  # so other workers and runs try the video too
    assert [outcome.status for outcome in extract_colour(video, tmp_path / "out")] == ["done"]


def test_an_absurd_allocation_is_the_fault_of_the_file(tmp_path, monkeypatch):
    monkeypatch.setattr(VideoFileTrack, "_decode_packet", mock.Mock(side_effect=NO_MEMORY))
    (failed,) = extract_colour(write_video(tmp_path / "a.mp4", gray_frames(3)), tmp_path / "out")
    assert failed.reason.endswith("is the file damaged or truncated?")
