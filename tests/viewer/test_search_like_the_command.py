"""The viewer's search has the hits of `search`, names what it leaves out, and saves what is checked."""

import io
import zipfile
from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest
from PIL import Image

from support.chromium import browser, download, needs_chromium, open_page, playwright, search_for
from support.media.ffmpeg_cli import ffmpeg
from support.outputs.saved_transcripts import write_transcript
from support.outputs.viewer_run import address, fetch, fetch_when_indexed, run, serving, text_encoder, write_features
from video_features import SettingsError, extract, read_segment_table, search
from video_features.models.base import VideoModel

__all__ = ["address", "browser", "open_page", "run", "text_encoder"]
expect = playwright.expect
AXES = np.eye(32, dtype=np.float32)


def write_ranges(folder: Path, ranges: list[tuple[int, int]]) -> Path:
    """Write a video of 10 s, and an output with random embeddings for each time range."""
    video = folder / "a.mp4"
    ffmpeg("-f lavfi -i testsrc2=s=64x48:r=10:d=10 -pix_fmt yuv420p", video)
    for start, end in ranges:
        times = [(second, second + 1) for second in range(start, end)]
        rows = np.random.default_rng([start, end]).standard_normal((len(times), 16), np.float32)
        segment = {"start_seconds": start, "end_seconds": end}
        write_features(folder / "out", video, "net", rows, times=times, seconds=10, stem=f"a{start}", segment=segment)
    return folder / "out"


def extract_texts(video: Path, result: dict[str, Any], **settings: Any) -> Path:
    class Texts(VideoModel):
        name = "reader"

        def read(self, video: Any) -> None:
            return None

        def compute(self, model: Any, frames: None) -> dict[str, Any]:
            return result

    (outcome,) = extract(video, Texts, output=video.parent / "out", device="cpu", **settings)
    assert outcome.status == "done", outcome.reason
    return video.parent / "out"


def count_frames(archive: Path) -> dict[str, int]:
    with zipfile.ZipFile(archive) as clips:
        names = [name for name in clips.namelist() if name.endswith(".mp4")]
        assert "failed.txt" not in clips.namelist()
        return {name: len(list(av.open(io.BytesIO(clips.read(name))).decode(video=0))) for name in names}


@pytest.mark.parametrize("ranges", [[(0, 4), (6, 10)], [(0, 5), (5, 10)], [(0, 6), (3, 8)], [(2, 4)]], ids=str)
def test_moments_have_the_hits_of_the_command(ranges: list[tuple[int, int]], tmp_path: Path) -> None:
    out = write_ranges(tmp_path, ranges)
    with serving(out) as url:
        for start, end in [(0.5, 0.5), (3.5, 3.5), (4.5, 4.5), (5.5, 5.5), (8.5, 8.5), (3, 7), (4.2, 5.8), (0, 10)]:
            path = f"api/features/0/search?start={start}&end={end}"
            try:
                expected = search(out, like=f"a.mp4@{start}-{end}", top=99)
            except SettingsError:
                assert fetch(url, path)[0] == 400
                continue
            spans = fetch_when_indexed(url, path)["spans"]
            assert [(span["start"], span["end"]) for span in spans] == [
                (hit.start_seconds, hit.end_seconds) for hit in expected
            ]
            assert [span["score"] for span in spans] == pytest.approx([hit.score for hit in expected], abs=1e-4)


@needs_chromium
@pytest.mark.slow
@pytest.mark.parametrize(("ranges", "seconds"), [([(0, 4), (6, 10)], 8.5), ([(0, 5), (5, 10)], 5.5)], ids=str)
def test_find_similar_in_a_later_range(ranges: Any, seconds: float, open_page: Any, tmp_path: Path) -> None:
    out = write_ranges(tmp_path, ranges)
    with serving(out) as served:
        page = open_page(f"{served}#/videos/a.mp4?t={seconds}&state=paused")
        page.get_by_role("button", name="Find similar").click()
        page.get_by_text("Ranked by cosine similarity").wait_for()
        saved = read_segment_table(download(page, page.get_by_role("button", name="CSV"), tmp_path / "hits.csv"))
        expected = search(out, like=f"a.mp4@{seconds}", top=99)
        assert [hit.start_seconds for hit in saved] == [hit.start_seconds for hit in expected]
        assert saved[0].start_seconds == seconds - 0.5
        page.close()


@needs_chromium
@pytest.mark.slow
def test_says_what_was_not_searched(open_page: Any, tmp_path: Path) -> None:
    for name in ("a.mp4", "b.mp4"):
        ffmpeg("-f lavfi -i color=s=64x48:d=1", tmp_path / name)
    result = {"start_seconds": [0], "end_seconds": [1], "texts": ["yes"], "embedding": AXES[:1]}
    out = extract_texts(tmp_path / "a.mp4", result)
    with serving(out) as served:
        page = open_page(f"{served}#/search?feature=reader&start=0&end=1&name=a.mp4")
        page.get_by_text("Ranked by cosine similarity").wait_for()
        expect(page.locator("main .failure")).to_have_count(0)
        page.close()
    extract_texts(tmp_path / "b.mp4", result)
    for file in out.rglob("b_*"):
        file.unlink()
    write_transcript(out, tmp_path / "a.mp4", ["yes"])
    with serving(out) as served:
        page = open_page(f"{served}#/search?feature=reader&start=0&end=1&name=a.mp4")
        expect(page.locator("main .failure")).to_contain_text(["Not searched: no features for 1 video"])
        expect(page.locator("main .failure")).to_contain_text("b.mp4")
        search_for(page, "yes")
        expect(page.locator(".said .failure")).to_have_text(
            "Not searched: the texts of reader. Start the viewer with --feature reader."
        )
        page.close()


def test_damaged_and_other_outputs_are_named(tmp_path: Path) -> None:
    for name in ("a", "b"):
        write_features(tmp_path, tmp_path / f"{name}.mp4", "net", AXES[:2])
    write_features(tmp_path / "other", tmp_path / "c.mp4", "net", np.ones((2, 5), np.float32))
    (tmp_path / "net/b_net.npy").write_bytes(b"damaged")
    with serving(tmp_path) as url:
        problems = fetch_when_indexed(url, "api/features/0/search?start=0&end=1")["problems"]
    assert len(problems) == 2 and "such as c.mp4" in problems[0] and "b_net.npy" in problems[1]


@needs_chromium
@pytest.mark.slow
def test_hits_with_one_range_and_without_a_duration(open_page: Any, tmp_path: Path) -> None:
    ffmpeg("-f lavfi -i color=s=64x48:r=10:d=2", tmp_path / "a.mp4")
    times = {"start_seconds": [1, 1, 2], "end_seconds": [1, 1, 2]}
    out = extract_texts(tmp_path / "a.mp4", {**times, "texts": ["red car", "blue car", "last car"], "score": [1, 2, 3]})
    with serving(out) as served:
        search_for(page := open_page(served), "car")
        page.locator(".said .spans input").first.uncheck()
        page.locator(".said").get_by_text("2 of 3").wait_for()
        saved = read_segment_table(download(page, page.get_by_role("button", name="CSV"), tmp_path / "hits.csv"))
        assert [hit.sentence for hit in saved] == ["blue car", "last car"]
        clips = download(page, page.get_by_role("button", name="Clips"), tmp_path / "clips.zip")
        assert list(count_frames(clips).values()) == [1, 1]
        page.close()


@needs_chromium
@pytest.mark.slow
@pytest.mark.parametrize("rates", [[5], [5, 2]], ids=str)
def test_clips_of_image_folders(rates: list[int], open_page: Any, tmp_path: Path) -> None:
    result = {"start_seconds": [1], "end_seconds": [2], "texts": ["car"], "score": [1]}
    ffmpeg("-f lavfi -i color=s=64x48:r=10:d=2", tmp_path / "a.mp4")
    out = extract_texts(tmp_path / "a.mp4", result)
    for rate in rates:
        (tmp_path / f"frames{rate}").mkdir()
        for number in range(10):
            Image.new("RGB", (64, 48), (20 * number, rate, 0)).save(tmp_path / f"frames{rate}/{number}.png")
        extract_texts(tmp_path / f"frames{rate}", result, source_fps=rate)
    with serving(out) as served:
        search_for(page := open_page(served), "car")
        clips = download(page, page.get_by_role("button", name="Clips"), tmp_path / "clips.zip")
        assert sorted(count_frames(clips).values()) == sorted([10, *rates])
        page.close()
