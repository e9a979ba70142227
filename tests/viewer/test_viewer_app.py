"""The viewer's endpoints."""

import csv
import hashlib
import http.client
import io
import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import time
import weakref
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlsplit

import numpy as np
import pytest
from PIL import Image

from support.media.media_files import gray_frames, write_video
from support.outputs.viewer_run import (
    HOSTILE,
    address,
    fetch,
    fetch_when_indexed,
    hash_frames,
    run,
    serving,
    text_encoder,
    write_features,
)
from support.platforms import is_allowed_name, is_older
from video_features import Features, Outcome, OutputError, SettingsError, Video, extract, read_list
from video_features.analysis.search import queries
from video_features.outputs.file_names import OutputPaths
from video_features.outputs.provenance import Provenance
from video_features.outputs.run_log import RunLog, RunMetadata, outcome_to_log_entry
from video_features.outputs.segments import SegmentRow, render_segments
from video_features.settings import RunSettings
from video_features.storage.locks.claims import ClaimManager
from video_features.viewer.folder_contents import FolderContents
from video_features.viewer.payloads import ViewerApi
from video_features.viewer.static_export import export_viewer
from video_features.viewer.transcoding import write_preview

__all__ = ["address", "run", "text_encoder"]

# Restore the default signal handlers, which are ignored if the tests run in the background or under `nohup`.
WITH_SIGNALS = """
import os, signal, sys
signal.signal(signal.SIGINT, signal.SIG_DFL)
signal.signal(signal.SIGHUP, signal.SIG_DFL)
os.execv(sys.argv[1], sys.argv[1:])
"""


def test_run_video_and_lane_payloads(address: str, run: Path) -> None:
    _, found, headers = fetch(address, "api/run")
    assert [video["name"] for video in found["videos"]] == [HOSTILE, "a.mp4", "old.mkv"]
    assert "script-src 'self'" in headers["content-security-policy"]
    _, video, _ = fetch(address, "api/videos/1")
    assert video["playing"] == "original" and video["seconds"] == 4
    assert [feature["title"] for feature in video["features"]] == ["clip ViT-B_32", "raft", "timm net"]
    _, (clip, raft, timm), _ = fetch(address, "api/videos/1/lanes")
    assert clip["lanes"][0]["edges"] == [k / 2 for k in range(9)]
    assert raft["lanes"][0]["curves"][0]["values"] == [5.0] * 3, "vectors (3, 4) are 5 pixels long"
    assert timm["lanes"][1]["curves"] == [{"label": "dog", "name": "dog", "values": [0, 0.25, 0.5, 0.75]}]
    _, (clip, *_), _ = fetch(address, "api/videos/1/lanes?start=1.1&end=1.9")
    assert clip["lanes"][0]["edges"] == [1, 1.5, 2]
    _, (*_, timm), _ = fetch(address, "api/videos/1/lanes?start=0&end=1.9")
    assert timm["lanes"][1]["curves"][0]["values"] == [0, 0.25], "nothing of what comes later"


def test_search_finds_the_time_step(address: str) -> None:
    searchable = fetch(address, "api/run")[1]["searchable"]
    (clip,) = fetch(address, "api/texts")[1]
    assert [feature["title"] for feature in searchable] == ["clip ViT-B_32", "timm net"]
    found = fetch_when_indexed(address, f"api/features/{clip}/search?text=3")  # the fourth row of a.mp4
    best = found["spans"][0]
    assert (best["name"], best["start"], best["end"]) == ("a.mp4", 1.5, 2) and best["score"] > 0.99
    assert max(found["curves"][0]["scores"]) == pytest.approx(best["score"], abs=1e-3)
    clip = fetch(address, "api/videos/1")[1]["features"][0]["id"]
    _, found, _ = fetch(address, f"api/features/{clip}/search?start=1.6&end=1.9")  # like this span of a.mp4
    assert (found["spans"][0]["name"], found["spans"][0]["start"]) == ("a.mp4", 1.5)
    status, answer, _ = fetch(address, f"api/features/{clip}/search", b"no image")
    assert status == 400 and answer["error"] == "unsupported image format: choose a JPEG, PNG or WebP file"


def test_frame_after_the_last_time_step_is_searched_by_that_step(address: str) -> None:
    clip = fetch(address, "api/videos/1")[1]["features"][0]["id"]
    found = fetch_when_indexed(address, f"api/features/{clip}/search?start=4.2&end=4.2")
    assert (found["spans"][0]["name"], found["spans"][0]["start"]) == ("a.mp4", 3.5)
    assert "3.50 s to 4.00 s" in found["warnings"][0]
    assert fetch_when_indexed(address, f"api/features/{clip}/search?start=3.9&end=3.9")["warnings"] == []
    status, answer, _ = fetch(address, f"api/features/{clip}/search?start=5&end=5")
    assert (status, answer["error"]) == (400, "a.mp4: there are no embeddings at 5.00 s")


def test_curve_of_one_video(address: str) -> None:
    (clip,) = fetch(address, "api/texts")[1]
    fetch_when_indexed(address, f"api/features/{clip}/search?text=3")
    (curve,) = fetch(address, f"api/features/{clip}/curves/1?text=3")[1]
    assert (curve["name"], curve["edges"]) == ("a.mp4", [0, 0.5, 1, 1.5, 2, 2.5, 3, 3.5, 4])
    assert curve["scores"] == pytest.approx([0, 0, 0, 1, 0, 0, 0, 0], abs=0.02)
    for bad in ("9?text=3", "1"):
        assert fetch(address, f"api/features/{clip}/curves/{bad}")[0] == 400


def test_thumbnails_show_the_requested_time(address: str) -> None:
    for seconds in (0, 1.02, 3.99):
        _, content, _ = fetch(address, f"frames/1.jpg?seconds={seconds}")
        level = np.asarray(Image.open(io.BytesIO(content))).mean()
        assert level == pytest.approx(30 + 2 * int(seconds * 25), abs=2)
    _, raft, _ = fetch(address, "api/videos/1")
    number = next(feature["id"] for feature in raft["features"] if feature["title"] == "raft")
    assert Image.open(io.BytesIO(fetch(address, f"flow/{number}.jpg?seconds=2")[1])).size == (360, 270)
    assert fetch(address, f"figures/{number}.svg")[1].startswith(b"<?xml")


def test_media_supports_ranges_and_falls_back_to_a_preview(address: str, run: Path, tmp_path: Path) -> None:
    whole = (run.parent / "videos" / "a.mp4").read_bytes()
    status, content, headers = fetch(address, "media/1", Range="bytes=10-19")
    assert (status, content, headers["content-range"]) == (206, whole[10:20], f"bytes 10-19/{len(whole)}")
    assert fetch(address, "api/videos/2")[1]["playing"] == "preview"
    for _ in range(600):
        preview = fetch(address, "api/videos/2/preview")[1]
        if preview["is_ready"]:
            break
        time.sleep(0.1)
    assert preview == {"share": 1.0, "is_ready": True, "is_copy": False, "problem": ""}
    assert fetch(address, "media/2", Range="bytes=4-7")[1] == b"ftyp"


def test_preview_keeps_the_timestamps(run: Path, tmp_path: Path) -> None:
    import av

    write_preview(str(run.parent / "videos" / "old.mkv"), tmp_path / "preview.mp4")
    with av.open(str(tmp_path / "preview.mp4")) as container:
        frames = list(container.decode(video=0))
        assert [round(frame.time * 25) for frame in frames] == list(range(100))
        assert frames[50].to_ndarray(format="rgb24").mean() == pytest.approx(130, abs=3)
    with av.open(str(tmp_path / "preview.mp4")) as container:
        assert sum(frame.samples for frame in container.decode(audio=0)) == pytest.approx(4 * 16_000, abs=2048)


def test_exported_segments_can_be_read_back(address: str, run: Path, tmp_path: Path) -> None:
    parts = json.dumps([{"video": 0, "start": 1, "end": 2.5}, {"video": 1, "start": 0, "end": 1}]).encode()
    (tmp_path / "parts.csv").write_bytes(fetch(address, "api/spans.csv", parts)[1])
    videos = read_list(str(tmp_path / "parts.csv"))
    assert [(video.path, video.start_seconds, video.end_seconds) for video in videos] == [
        (str(run.parent / "videos" / HOSTILE), 1, 2.5),
        (str(run.parent / "videos" / "a.mp4"), 0, 1),
    ]
    assert float(next(csv.DictReader(io.StringIO((tmp_path / "parts.csv").read_text())))["start_seconds"]) == 1
    edl = fetch(address, "api/spans.edl", parts)[1].decode()
    assert "001  AX       V     C        00:00:01:00 00:00:02:12 00:00:00:00 00:00:01:12" in edl  # 62 of 62.5 frames
    assert json.loads(fetch(address, "api/spans.json", parts)[1])[1]["end_seconds"] == 1
    assert fetch(address, "api/spans.xml", parts)[0] == 400


def test_timecodes_count_frames_at_the_rate_of_the_video() -> None:
    edl = render_segments([SegmentRow("a.mp4", 1.5, 2, fps=30000 / 1001)], "edl").decode()
    assert "00:00:01:15 00:00:02:00 00:00:00:00 00:00:00:15" in edl


def test_path_traversal_is_rejected(address: str, run: Path) -> None:
    """A thousand traversal paths, sent without the normalization that a browser would apply."""
    secret = run.parent / "secret.txt"
    secret.write_text("a secret")
    host = urlsplit(address).netloc
    ups = ("..", "%2e%2e", "..%2f..", "%252e%252e", "..%5c", "....//", "..;", "%c0%ae%c0%ae", ".%00.", "..%ff")
    starts = ("", "static", "media", "frames", "boxes", "figures", "api", "media/1", "static/style.css", "flow")
    ends = ("secret.txt", "out/../secret.txt", quote(str(secret)), quote(str(secret), safe=""), f"/{secret}")
    connection = http.client.HTTPConnection(host, timeout=60)
    count = 0
    for start, up, depth, end in itertools.product(starts, ups, (1, 6), ends):
        connection.putrequest("GET", f"{urlsplit(address).path}{start}/{'/'.join([up] * depth)}/{end}", skip_host=True)
        connection.putheader("Host", host)
        connection.endheaders()
        answer = connection.getresponse()
        content = answer.read()
        refusals = [400, 404, 405]
        if "%00" in up and is_older("starlette", "1.0"):  # which fails on a null byte, and drops the connection
            refusals.append(500)
            connection.close()
        assert answer.status in refusals and b"a secret" not in content, (start, up, depth, end)
        count += 1
    assert count == 1000


def test_non_video_named_in_metadata_is_not_served(run: Path, tmp_path: Path) -> None:
    """Untrusted metadata may name any file as its video."""
    secret = tmp_path / "passwords.txt"
    secret.write_text("a secret")
    write_features(tmp_path / "out", secret, "clip", np.ones((2, 4), np.float32))
    with serving(tmp_path / "out") as address:
        fetch(address, "api/videos/0/preview")
        time.sleep(0.5)
        status, content, _ = fetch(address, "media/0")
        assert status == 400 and "a secret" not in str(content)


def test_media_type_comes_from_the_content(run: Path, tmp_path: Path) -> None:
    """A real MP4 called `a.html` would run its scripts, and the next run has other videos at the same addresses."""
    shutil.copy(run.parent / "videos" / "a.mp4", tmp_path / "a.html")
    write_features(tmp_path / "out", tmp_path / "a.html", "clip", np.eye(4))
    with serving(tmp_path / "out") as address:
        for path, media_type in (("media/0", "video/mp4"), ("frames/0.jpg?seconds=1", "image/jpeg")):
            _, _, headers = fetch(address, path)
            assert (headers["content-type"], headers["cache-control"]) == (media_type, "no-cache")
    assert export_viewer(tmp_path / "out", tmp_path / "page").parent.joinpath("video.mp4").exists()


def test_duplicate_and_non_utf8_names(run: Path, tmp_path: Path) -> None:
    latin, displayed = "latin\udcff.mp4", "latin\\udcff.mp4"
    if not is_allowed_name(latin):
        latin = displayed = "latin.mp4"
    paths = [tmp_path / name for name in ("a/same.mp4", "b/same.mp4", f"b/{latin}")]
    for number, path in enumerate(paths):
        path.parent.mkdir(exist_ok=True)
        shutil.copy(run.parent / "videos" / "a.mp4", path)
        write_features(tmp_path / "out" / str(number), path, "clip", np.eye(4))
    with serving(tmp_path / "out") as address:
        _, found, _ = fetch(address, "api/run")
        assert [video["name"] for video in found["videos"]] == ["a/same.mp4", "b/same.mp4", displayed]
        (tmp_path / "parts.csv").write_bytes(
            fetch(address, "api/spans.csv", b'[{"video": 2, "start": 0, "end": 1}]')[1]
        )
        assert [video.path for video in read_list(str(tmp_path / "parts.csv"))] == [str(paths[2])]
        assert fetch(address, "figures/2.svg")[0] == 200
    with pytest.raises(SettingsError, match=r"such as a/same\.mp4, b/same\.mp4"):
        export_viewer(tmp_path / "out", tmp_path / "page")
    assert (
        "b/same" in export_viewer(tmp_path / "out", tmp_path / "page", str(paths[1])).with_name("saved.js").read_text()
    )


def test_search_tolerates_nan_and_empty_features(run: Path, tmp_path: Path) -> None:
    video, rows = run.parent / "videos" / "a.mp4", np.eye(4, dtype=np.float32)
    write_features(tmp_path, video, "clip", rows)
    write_features(tmp_path / "part", video, "clip", rows[:0])
    write_features(tmp_path, tmp_path / "other.mp4", "clip", np.where(np.arange(4)[:, None] == 1, np.nan, rows))
    with serving(tmp_path) as address:
        found = fetch_when_indexed(address, "api/features/0/search?start=2&end=2.5")
        best = found["spans"][0]
        assert (best["start"], len(best["alike"])) == (2, 1), "the other video has the same row"
        for video in fetch(address, "api/run")[1]["videos"]:
            assert fetch(address, f"api/videos/{video['id']}/lanes")[1][0]["lanes"]


def test_search_refuses_two_kinds_of_value(run: Path, tmp_path: Path) -> None:
    for name, fps in (("a.mp4", 1), ("old.mkv", 2)):
        write_features(tmp_path, run.parent / "videos" / name, "clip", np.eye(4), settings={"extraction_fps": fps})
    with serving(tmp_path) as address:
        status, answer, _ = fetch(address, "api/features/0/search?start=2&end=2.5")
    assert status >= 400 and "are not comparable" in answer["error"]


def test_viewer_lists_pending_and_failed_features(run: Path, tmp_path: Path) -> None:
    """A run has two videos: one in progress, one pending. Features of another model exist."""
    videos = [Video(run.parent / "videos" / name) for name in ("a.mp4", "old.mkv")]
    write_features(tmp_path, Path(videos[0].path), "timm", np.eye(4), "net")
    provenance = Provenance("clip", {"model_name": "RN50"}, {}, {})
    run_log = RunLog(tmp_path)
    other = Provenance("timm", {"model_name": "net"}, {}, {})
    run_log.register_run(RunMetadata([provenance, other], RunSettings(output_path=tmp_path), videos))
    failed = Outcome("videos/old.mkv", "timm", "failed", "videos/old.mkv: too short")  # as it was given
    run_log.append([outcome_to_log_entry(failed, videos[1], "net")])
    with ClaimManager(tmp_path, 60).claim([tmp_path / OutputPaths.for_video("a", provenance).sidecar]) or pytest.fail(
        "claimed by another"
    ):
        a, old = FolderContents(tmp_path).videos.values()
    assert [saved.title for saved in a.features] == ["timm net"]
    assert f"process {os.getpid()}" in a.unfinished["clip RN50"] and old.unfinished == {"clip RN50": ""}
    assert old.failures == {"timm net": "too short"}


def test_duration_without_metadata(run: Path, tmp_path: Path) -> None:
    write_features(tmp_path, run.parent / "videos" / "a.mp4", "clip", np.eye(4), duration_seconds=None)
    write_features(tmp_path, tmp_path / "gone.mp4", "clip", np.eye(4), duration_seconds=None)
    api = ViewerApi(FolderContents(tmp_path))
    assert [api.video(number)["seconds"] for number in (0, 1)] == [4, 4]


def test_only_the_open_video_is_kept_in_memory(run: Path) -> None:
    api = ViewerApi(FolderContents(run))
    api.lanes(1)
    features = weakref.ref(api.contents.get_video(1).features[0].features)
    api.lanes(0)
    assert features() is None


def test_queries_use_the_recorded_model_settings(run: Path, tmp_path: Path) -> None:
    """The user's own checkpoints are recorded as they were given; a hash is not a setting."""
    folder = tmp_path / "checkpoint"
    folder.mkdir()
    (folder / "model.safetensors").write_bytes(b"weights")
    file = {"file": str(folder / "model.safetensors"), "sha256": hashlib.sha256(b"weights").hexdigest()}
    own = {**file, "source": "checkpoint/model.safetensors"}
    write_features(tmp_path / "out", tmp_path / "a.mp4", "clip", np.eye(4), "RN50", {"clip": own})
    write_features(tmp_path / "out", tmp_path / "a.mp4", "hf_image", np.eye(4), "checkpoint", {"hf_image": own})
    write_features(
        tmp_path / "out", tmp_path / "a.mp4", "timm", np.eye(4), "net", {"timm": {**file, "source": "https://x/y"}}
    )
    settings = [queries._model_settings(saved) for saved in FolderContents(tmp_path / "out").features.values()]
    assert settings == [
        {"model_name": "RN50", "weights": file["file"]},
        {"model_name": str(folder)},
        {"model_name": "net"},
    ]


def test_query_image_honors_exif_orientation(run: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    shapes = []

    class FakeExtractor:
        def extract(self, frames: Any, source_fps: float) -> Features:
            shapes.append(frames.shape)
            return Features({"clip": np.ones((1, 4), np.float32)}, np.zeros(1), np.ones(1), 1)

    monkeypatch.setattr(queries, "_get_loaded_extractor", lambda key: FakeExtractor())
    turned = Image.Exif()
    turned[0x0112] = 6
    file = io.BytesIO()
    Image.new("RGB", (60, 40)).save(file, "JPEG", exif=turned)
    queries.embed_image_query(FolderContents(run).get_features(0), file.getvalue())
    assert shapes == [(1, 60, 40, 3)]
    write_features(tmp_path, tmp_path / "a.mp4", "vggish", np.eye(4), sample_rate=16_000)
    with pytest.raises(SettingsError, match="vggish is an audio model"):
        queries.embed_image_query(FolderContents(tmp_path).get_features(0), file.getvalue())


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM", "SIGHUP"])
def test_a_signal_ends_the_command_and_leaves_no_files(name: str, run: Path, tmp_path: Path) -> None:
    environment = {**os.environ, "TMPDIR": str(tmp_path), "PYTHONUNBUFFERED": "1"}
    command = [sys.executable, "-c", WITH_SIGNALS, sys.executable, "-m", "video_features", "view", str(run)]
    pipes: dict[str, Any] = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, env=environment, text=True, **pipes) as process:
        assert process.stdout is not None and process.stderr is not None
        try:
            address = process.stdout.readline().strip()
            fetch(address, "api/videos/2/preview")
            assert list(tmp_path.iterdir())
            process.send_signal(getattr(signal, name))
            assert (process.wait(30), process.stderr.read()) == (130, "interrupted\n")
        finally:
            process.kill()
    assert not list(tmp_path.iterdir())


def test_missing_videos_and_empty_folders_are_reported(run: Path, tmp_path: Path) -> None:
    with pytest.raises(OutputError):
        FolderContents(tmp_path / "typo")
    with pytest.raises(SettingsError, match="no video has features yet"):
        export_viewer(tmp_path, tmp_path / "page")
    write_features(tmp_path, tmp_path / "gone.mp4", "clip", np.ones((2, 4), np.float32))
    write_features(tmp_path, tmp_path / "none.mp4", "clip", np.ones((0, 4), np.float32))
    with serving(tmp_path) as address:
        video = fetch(address, "api/videos/0")[1]
        assert fetch(address, "api/features/0/search")[1]["error"].startswith("a search needs a text")
        assert video["playing"] == "" and video["problem"] == f"The video is no longer at {tmp_path / 'gone.mp4'}."
        assert fetch(address, "api/videos/1/lanes")[1][0]["problem"] == "the features are empty"
        assert fetch(address, "frames/0.jpg?seconds=1")[0] == 400
        assert fetch(address, "api/videos/9")[1] == {"error": "unknown video id 9; reload the page"}


def test_static_export_suggests_only_videos_that_it_can_write(tmp_path: Path, installed_families: None) -> None:
    video = write_video(tmp_path / "a.mp4", gray_frames(4))
    list(extract([tmp_path / "0_typo.mp4", video], "colour", output=tmp_path / "out", device="cpu"))
    with pytest.raises(
        SettingsError, match=r'0_typo\.mp4 \(colour failed: no such file\); pass video="NAME", such as a\.mp4$'
    ):
        export_viewer(tmp_path / "out", tmp_path / "page", "0_typo.mp4")
    assert export_viewer(tmp_path / "out", tmp_path / "page").exists()


def test_static_export_is_self_contained(run: Path, tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match=r'output writes one video; pass video="NAME", such as .*a\.mp4'):
        export_viewer(run, tmp_path / "page")
    index = export_viewer(run, tmp_path / "page", "a")
    assert "saved.js" in index.read_text()
    assert hash_frames(tmp_path / "page" / "video.mp4") == hash_frames(run.parent / "videos" / "a.mp4")
    assert str(run.parent) not in (tmp_path / "page" / "saved.js").read_text()
    (tmp_path / "broken.mp4").write_text("no video")
    write_features(tmp_path / "out", tmp_path / "broken.mp4", "clip", np.eye(4))
    index = export_viewer(tmp_path / "out", tmp_path / "other")
    assert "The video is not included in this export." in index.with_name("saved.js").read_text()


def test_upload_that_is_too_large_is_refused(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("video_features.viewer.app.MAX_REQUEST_BYTES", 50_000_000)
    status, body, _ = fetch(address, "api/spans.csv", b"[]".ljust(60_000_000))
    assert (status, body) == (413, {"error": "the upload is larger than 50 MB"})
