"""Live streams as cameras send them: without timestamps or a clean start, with lost packets and with clock changes."""

import io
import os
import subprocess
import threading
from functools import cache

import numpy as np
import pytest

from support.media.ffmpeg_cli import needs_ffmpeg
from support.mocks.servers import serving
from support.models import transparent_models
from video_features import MediaError, SegmentRow, Video, cut, extract, load
from video_features._utils import logs
from video_features.media.sources import memory_sources, remote_files

pytestmark = [pytest.mark.slow, needs_ffmpeg]

DEADLOCK_SECONDS = 20
VIDEO = "-f lavfi -i testsrc2=s=64x48:r=10:d=20"
AUDIO = "-f lavfi -i anoisesrc=d=20:r=16000:a=0.2:seed=0"
H264 = f"{VIDEO} -c:v libx264 -preset veryfast -g 10"


@pytest.fixture(autouse=True)
def models(monkeypatch, installed_families):
    transparent_models.register(monkeypatch)


@cache
def encode(arguments):
    return subprocess.check_output(f"ffmpeg -v error {arguments} -".split())


class Camera:
    """A pipe that stays open after its content until `may_end` is set."""

    def __init__(self, content):
        self.may_end = threading.Event()
        self._file = io.BytesIO(content)

    def read(self, size=-1):
        data = self._file.read(size)
        if size < 0 or (size and not data):
            is_released = self.may_end.wait(DEADLOCK_SECONDS)
            self.may_end.set()  # FFmpeg retries a failed read
            assert is_released, "the reader waits for the end of the stream"
        return data


def read_live(extractor, content, **options):
    """Return all pieces, and the warnings up to second 14. The stream does not end before that second is delivered."""
    camera = Camera(content)
    pieces = []
    warnings = ""
    for piece in extractor.iter_extract(camera, **options):
        pieces.append(piece)
        if piece.end_seconds[-1] >= 14 and not camera.may_end.is_set():
            warnings = "\n".join(piece.warnings)
            camera.may_end.set()
    return pieces, warnings


def join(pieces, name):
    return np.concatenate([getattr(piece, name) for piece in pieces])


@pytest.mark.parametrize(("muxer", "prefix"), [("mjpeg", b""), ("mpjpeg", b""), ("mpjpeg", b"\r\n")])
def test_source_fps_applies_to_mjpeg(muxer, prefix):
    content = prefix + encode(f"{VIDEO} -frames:v 20 -f {muxer}")
    pieces, warnings = read_live(load("colour"), content, source_fps=1)
    assert join(pieces, "start_seconds").tolist() == list(range(20))
    assert not warnings
    assert load("colour").extract(content, source_fps=1).start_seconds.tolist() == list(range(20))


def test_mjpeg_file_needs_a_rate_unless_it_is_read_as_stored(tmp_path):
    path = tmp_path / "a.mjpeg"
    path.write_bytes(encode(f"{VIDEO} -frames:v 20 -f mjpeg"))
    with pytest.raises(MediaError, match="set source_fps"):
        load("colour").extract(path)
    assert "25 fps are assumed" in load("colour", as_stored=True).extract(path).warnings[0]
    assert load("colour").extract(path, source_fps=4).end_seconds[-1] == 5


def test_mjpeg_with_source_fps_is_not_copied_at_the_assumed_rate(tmp_path):
    path = tmp_path / "a.mjpeg"
    path.write_bytes(encode(f"{VIDEO} -f mjpeg"))
    report = cut([SegmentRow(str(path), 1, 2)], output=tmp_path / "out", source_fps=10, copy=True)
    assert "copying needs reliable timestamps" in str(report)


@pytest.mark.parametrize(("has_timing", "seconds", "status"), [(0, 5, "failed"), (1, 2, "skipped")])
def test_source_fps_applies_to_raw_hevc_only_without_timing(has_timing, seconds, status, tmp_path):
    path = tmp_path / "a.hevc"
    path.write_bytes(encode(f"{VIDEO} -t 2 -x265-params log-level=none:vui-timing-info={has_timing} -f hevc"))
    assert load("colour").extract(path, source_fps=4).end_seconds[-1] == seconds
    statuses = []
    for source_fps in (29.97, 29.97, 4):
        (outcome,) = extract(path, "colour", output=tmp_path / "out", source_fps=source_fps)
        statuses.append(outcome.status)
    assert statuses == ["done", "skipped", status]


@pytest.mark.sample(ci=2)
@pytest.mark.parametrize(
    ("model", "arguments"),
    [
        ("colour", f"{H264} -f mpegts"),
        ("colour", f"{H264} -f h264"),
        ("colour", f"{VIDEO} -f vob"),
        ("colour", f"{VIDEO} -f mjpeg"),
        ("samples", f"{AUDIO} -f adts"),
        ("samples", f"{AUDIO} -f mp3"),
    ],
)
def test_stream_that_starts_in_a_packet(model, arguments):
    pieces, _ = read_live(load(model), encode(arguments)[1001:], source_fps=10)
    assert 18 < pieces[-1].end_seconds[-1] < 20.5


@pytest.mark.sample(ci=2)
@pytest.mark.parametrize(("model", "arguments"), [("colour", f"{H264} -bf 0"), ("samples", f"{AUDIO} -c:a mp2")])
@pytest.mark.parametrize(
    ("jump", "is_copied", "warning"),
    [(7200, False, "jump forward"), (-30, False, "jump back"), (-30, True, "stand still")],
)
def test_clock_change_is_removed(model, arguments, jump, is_copied, warning):
    content = encode(f"{arguments} -t 9 -output_ts_offset 100 -f mpegts")
    content += encode(f"{arguments} -t 9 -output_ts_offset {109 + jump} -f mpegts")
    if is_copied:
        command = "ffmpeg -v fatal -copyts -i - -c copy -f nut -"
        content = subprocess.check_output(command.split(), input=content)
    pieces, warnings = read_live(load(model), content)
    assert pieces[-1].end_seconds[-1] == pytest.approx(18, abs=0.2)
    assert warning in warnings


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(("model", "arguments"), [("colour", f"{H264} -bf 0"), ("samples", f"{AUDIO} -c:a mp2")])
def test_outage_keeps_its_length(model, arguments):
    content = encode(f"{arguments} -t 9 -output_ts_offset 100 -f mpegts")
    content += encode(f"{arguments} -t 9 -output_ts_offset 421 -f mpegts")
    pieces, warnings = read_live(load(model), content)
    assert pieces[-1].end_seconds[-1] == pytest.approx(330, abs=0.2)
    assert "have a gap" in warnings


def test_packet_loss_is_reported_while_the_stream_runs():
    packets = np.frombuffer(encode(f"{H264} -crf 5 -f mpegts"), np.uint8).reshape(-1, 188)
    lost = range(len(packets) // 10, len(packets) // 2, 7)
    _, warnings = read_live(load("colour"), np.delete(packets, lost, axis=0).tobytes())
    assert "a frame is damaged" in warnings
    assert len(warnings.splitlines()) < 10


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("model", "arguments"),
    [("colour", f"{VIDEO} -f avi"), ("samples", f"{AUDIO} -c:a pcm_s16le -f avi"), ("colour", f"{VIDEO} -f ivf")],
)
def test_placeholder_length_is_ignored(model, arguments):
    pieces, warnings = read_live(load(model), encode(arguments))
    whole = load(model).extract(encode(arguments))
    assert sum(map(len, pieces)) == len(whole) == 200
    assert not warnings
    assert not whole.warnings


@pytest.mark.long
def test_live_quality_equals_the_quality_of_a_file():
    pytest.importorskip("cv2")
    cuts = "negate=enable='between(n,20,21)+between(n,50,90)+between(n,110,117)*lt(mod(n,4),2)'"
    content = encode(f"{AUDIO} {H264} -vf {cuts} -c:a aac -f mpegts")
    pieces, _ = read_live(load("quality"), content)
    np.testing.assert_array_equal(join(pieces, "embeddings"), load("quality").extract(content).embeddings)


@pytest.mark.parametrize("wrap", [lambda pipe: pipe, Video])
def test_wait_for_the_end_of_a_pipe_is_reported(wrap, monkeypatch):
    camera = Camera(b"no video" * 1000)
    monkeypatch.setattr(logs, "SILENT_WAIT_SECONDS", 0)
    monkeypatch.setattr(memory_sources.log, "warning", lambda _: camera.may_end.set())
    with pytest.raises(MediaError, match=r"^pipe: not a video"):
        next(load("colour").iter_extract(wrap(camera)))


def test_download_without_a_length_is_reported(monkeypatch):
    warned = threading.Event()
    monkeypatch.setattr(logs, "SILENT_WAIT_SECONDS", 0)
    monkeypatch.setattr(remote_files.log, "warning", lambda _: warned.set())

    def answer(request):
        request.send_in_chunks(encode(f"{H264} -f mpegts"), is_whole=False)
        if request.command == "GET" and warned.wait(DEADLOCK_SECONDS):
            request.wfile.write(b"0\r\n\r\n")

    with serving(answer) as (url, _):
        assert len(load("colour", fps=1).extract(f"{url}/stream")) == 20
    assert warned.is_set()


@pytest.mark.skipif(os.name == "nt", reason="Windows has no mkfifo")
def test_path_of_a_named_pipe_gives_the_next_step(tmp_path):
    os.mkfifo(tmp_path / "camera")
    with pytest.raises(MediaError, match="pass the open pipe"):
        next(load("colour").iter_extract(tmp_path / "camera"))
