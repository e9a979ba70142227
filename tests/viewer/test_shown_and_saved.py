"""Lists, lanes and counts hold what was extracted, and the exports hold what the lists show."""

import json
import re
import shutil
import threading
import zipfile
from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest

from support.chromium import (
    browser,
    download,
    needs_chromium,
    open_page,
    playwright,
    search_for,
    select_whole_map,
    wait_for,
)
from support.media.ffmpeg_cli import ffmpeg
from support.outputs.numbered_steps import extract_numbered, read_number
from support.outputs.saved_transcripts import write_transcript
from support.outputs.viewer_run import address, fetch, run, serving, text_encoder, write_features
from support.platforms import require
from support.running import run_cli
from video_features import Video, cut, extract, read_list, read_segment_table, search
from video_features.analysis.search.folder_items import VideoItem
from video_features.viewer.static_export import export_viewer

__all__ = ["address", "browser", "open_page", "run", "text_encoder"]
pytestmark = [pytest.mark.slow, needs_chromium]
expect = playwright.expect
AXES = np.eye(32, dtype=np.float32)
SEARCH = "#/search?feature=clip%20ViT-B_32&text=0"
COUNT_PAINTED = """(canvas, share) => {
    const { data } = canvas.getContext("2d").getImageData(share * canvas.width, 5, 1, canvas.height - 7);
    return data.filter((level, k) => k % 4 === 3 && level > 0).length;
}"""
HAS_CURVE = """(canvas, share) => {
    const { data } = canvas.getContext("2d").getImageData(share * canvas.width, 0, 1, canvas.height);
    return data.some((red, k) => k % 4 === 0 && data[k + 2] > red + 30); // only the curve is blue
}"""


@pytest.mark.long
def test_folded_hits_are_saved_and_stepped_through(open_page: Any, run: Path, tmp_path: Path) -> None:
    def save(format: str) -> Path:
        return download(page, page.get_by_role("button", name=format), tmp_path / f"hits.{format.lower()}")

    # A shot at 0, 2 and 3 s, whose similarity falls. Another shot, at 1 s, ranks between its second and third time.
    similarities = {0: (0.62, 1), 2: (0.58, 2), 4: (0.60, 1), 6: (0.56, 1)}
    rows = np.tile(AXES[9], (8, 1))
    for step, (score, axis) in similarities.items():
        rows[step] = score * AXES[0] + np.sqrt(1 - score**2) * AXES[axis]
    write_features(tmp_path / "out", run.parent / "videos/a.mp4", "clip", rows, "ViT-B_32")
    expected = [(hit.rank, hit.start_seconds) for hit in search(tmp_path / "out", "0", top=99)]
    assert expected[:4] == [(1, 0), (2, 2), (3, 1), (4, 3)]
    with serving(tmp_path / "out") as served:
        page = open_page(served + SEARCH)
        page.get_by_text("and 2 similar").first.click()
        for format in ("CSV", "JSON"):
            assert [(int(row.rank), row.start_seconds) for row in read_segment_table(save(format))] == expected
        assert save("EDL").read_text().count("FROM CLIP NAME") == len(expected)
        page.get_by_label("Save all").uncheck()
        page.get_by_label("Save a.mp4 0:03.0–0:03.5").check()
        assert [row["rank"] for row in json.loads(save("JSON").read_text())] == [4]
        with zipfile.ZipFile(save("Clips")) as archive:
            assert sum(name.endswith(".mp4") for name in archive.namelist()) == 1
        page.get_by_role("link", name="1. a.mp4").click()
        page.reload()
        for rank, start in expected[:4]:
            expect(page.locator(".stepper")).to_contain_text(f"{rank} of {len(expected)}")
            expect(page.locator(".hit-lane")).to_contain_text(f"Hit 0:0{start:.1f}")
            page.keyboard.press("n")
        page.close()


def test_list_of_hits_says_that_there_are_more(open_page: Any, tmp_path: Path) -> None:
    for number in range(1, 27):
        write_features(tmp_path, tmp_path / f"{number}.mp4", "clip", AXES[[0]] + number * AXES[number], "ViT-B_32")
    with serving(tmp_path) as served:
        page = open_page(served + SEARCH)
        page.get_by_text("24 of the first 24").wait_for()
        page.get_by_text("There are more hits").wait_for()
        page.close()


def test_lanes_have_gaps_between_segments(open_page: Any, tmp_path: Path) -> None:
    video = tmp_path / "a.mp4"
    ffmpeg("-f lavfi -i testsrc2=s=64x48:r=10:d=10 -pix_fmt yuv420p", video)
    (tmp_path / "parts.csv").write_text(f"path,start_seconds,end_seconds\n{video},0,1\n{video},8,9\n")
    list(extract(video, "quality", segments=str(tmp_path / "parts.csv"), output=tmp_path / "out"))
    options: dict[str, Any] = {"seconds": 10, "segments": [[0, 1], [8, 9]], "times": [(0, 1), (8, 9)]}
    write_features(tmp_path / "out", video, "clip", AXES[:2], "ViT-B_32", classes=[{"dog": 0.9}] * 2, **options)
    write_features(tmp_path / "out", video, "raft", np.ones((2, 2, 48, 64)) * [[[[1]]], [[[2]]]], **options)
    with serving(tmp_path / "out") as served:
        page = open_page(f"{served}#/videos/a.mp4?t=0.5&state=paused&search=feature%3Dclip%2520ViT-B_32%26text%3D0")
        values = page.locator(".legend b")
        expect(page.locator(".hit-lane b")).to_have_text("1.00")
        expect(page.locator(".legend", has_text="dog")).to_have_text("dog 90%")
        for _ in range(3):
            page.keyboard.press("ArrowRight")
        expect(values).to_have_text([""] * values.count())
        expect(page.locator(".flow")).to_be_hidden()
        for name in ("PCA of the embeddings", "of dog", "of motion", "of sharpness"):
            canvas = page.get_by_role("img", name=name).first
            assert [canvas.evaluate(COUNT_PAINTED, share) for share in (0.3, 0.6)] == [0, 0], name
        assert page.locator(".hit-lane canvas").evaluate(HAS_CURVE, 0.85)
        assert not page.locator(".hit-lane canvas").evaluate(HAS_CURVE, 0.3)
        page.get_by_role("link", name="video_features").click()
        expect(page.locator(".classes tbody td").nth(1)).to_have_text("0:02 (100%)")
        select_whole_map(page)
        expect(page.locator(".region .spans small")).to_have_text(["0:00.0–0:01.0", "0:08.0–0:09.0"])
        page.close()


def test_region_follows_the_filter_and_ends_with_its_video(open_page: Any, tmp_path: Path) -> None:
    for number, name in enumerate(("a.mp4", "b.mp4", "c.mp4")):
        write_features(tmp_path, tmp_path / name, "net", AXES[number : number + 2], duration_seconds=3.5)
    with serving(tmp_path) as served:
        page = open_page(served)
        page.get_by_label("Filter by name").fill(" b.mp4 ")
        select_whole_map(page)
        expect(page.locator(".region h2")).to_have_text("1 segment of 1 video selected")
        (row,) = read_segment_table(download(page, page.get_by_role("button", name="CSV"), tmp_path / "parts.csv"))
        assert (Path(row.path).name, row.end_seconds) == ("b.mp4", 3.5)
        page.get_by_label("Filter by name").fill("")
        expect(page.locator(".region h2")).to_have_text("3 segments of 3 videos selected")
        page.close()


def test_class_lists_only_segments_in_which_it_is_first(open_page: Any, tmp_path: Path) -> None:
    classes = [{"cat": 0.5, "dog": 0.45}, {"dog": 0.3, "cat": 0.2}]
    write_features(tmp_path, tmp_path / "a.mp4", "net", AXES[:2], classes=classes)
    write_features(tmp_path, tmp_path / "b.mp4", "net", AXES[:1], classes=[{"cat": 0.51, "dog": 0.49}])
    with serving(tmp_path) as served:
        page = open_page(served)
        expect(page.locator(".classes tbody tr", has_text="dog").locator("td").last).to_have_text("30%")
        page.get_by_role("link", name="dog", exact=True).click()
        expect(page.locator(".spans > li")).to_have_text(["Video not found1. a.mp40:02.0–0:04.0dog 30%"])
        page.close()


def test_overlapping_time_ranges_count_once(open_page: Any, tmp_path: Path) -> None:
    for start in (0, 2):
        times = [(start + k, start + k + 1) for k in range(4)]
        segment = {"start_seconds": start, "end_seconds": start + 4}
        options: dict[str, Any] = {"times": times, "seconds": 10, "segment": segment}
        rows = AXES[4 * start :][:4]
        write_features(tmp_path, tmp_path / "a.mp4", "net", rows, classes=[{"dog": 1}] * 4, stem=f"a{start}", **options)
    with serving(tmp_path) as served:
        page = open_page(served)
        expect(page.locator(".classes tbody td")).to_have_text(["dog", "0:06 (100%)", "1", "100%"])
        page.get_by_role("link", name="dog", exact=True).click()
        expect(page.locator(".spans > li")).to_have_count(1)
        page.goto(f"{served}#/duplicates")
        page.get_by_text("among 2 time ranges of 1 video").wait_for()
        page.close()


def test_durations_that_were_not_saved(open_page: Any, tmp_path: Path) -> None:
    ffmpeg("-f lavfi -i testsrc2=s=64x48:r=5:d=6 -c:v libvpx -live 1", tmp_path / "piped.webm")
    ffmpeg("-f lavfi -i testsrc2=s=64x48:r=5:d=7 -f lavfi -i sine=d=2 -pix_fmt yuv420p", tmp_path / "talk.mp4")
    list(extract(Video(tmp_path / "piped.webm", end_seconds=1), "quality", output=tmp_path / "out"))
    write_features(tmp_path / "out", tmp_path / "talk.mp4", "vggish", AXES[:2], seconds=2, sample_rate=16_000)
    with serving(tmp_path / "out") as served:
        page = open_page(served)
        expect(page.locator(".videos .name")).to_have_text(["piped.webm0:06", "talk.mp40:07"])
        export = page.get_by_role("button", name="Export list")
        page.get_by_label("Duration from").fill("5")
        assert len(read_list(str(download(page, export, tmp_path / "videos.txt")))) == 2
        page.get_by_label("Duration to").fill("5.5")
        export.click()
        page.get_by_text("there is no list to export").wait_for()
        page.close()


def test_duration_filter_measures_only_videos_with_features(
    open_page: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def measure(video: VideoItem) -> float:
        may_measure.wait()
        measured.append(video.name)
        return 9 if video.name == "long.mp4" else 2

    for name in ("long.mp4", "short.mp4", "pending.mp4"):
        ffmpeg("-f lavfi -i color=s=64x48:d=0.2", tmp_path / name)
    list(extract(tmp_path / "pending.mp4", "quality", output=tmp_path / "out"))
    shutil.rmtree(tmp_path / "out/quality")
    for name in ("long.mp4", "short.mp4"):
        write_features(tmp_path / "out", tmp_path / name, "vggish", AXES[:2], seconds=2, sample_rate=16_000)
    measured: list[str] = []
    may_measure = threading.Event()
    monkeypatch.setattr("video_features.viewer.inspection.INSPECTION_SECONDS", 0)  # as in a large folder
    monkeypatch.setattr("video_features.viewer.inspection._measure_seconds", measure)
    monkeypatch.setattr("video_features.viewer.thumbnails.get_video_seconds", lambda video: 0.2)
    with serving(tmp_path / "out") as served:
        page = open_page(served)
        names = page.locator(".videos .name")
        expect(names).to_have_count(3)
        page.get_by_label("Duration to").fill("5")
        expect(names).to_have_text(["long.mp40:02", "short.mp40:02"])
        may_measure.set()
        expect(names).to_have_text(["short.mp40:02"])
        expect(page.get_by_text("Checking the videos")).to_have_count(0)
        export = page.get_by_role("button", name="Export list")
        assert len(read_list(str(download(page, export, tmp_path / "videos.txt")))) == 1
        assert measured == ["long.mp4", "short.mp4"]
        page.close()


def test_partial_list_is_not_exported(open_page: Any) -> None:
    page = open_page()
    page.route("**/api/silent", lambda route: None)  # never answered
    page.get_by_label("Status").select_option("Without audio")
    page.get_by_role("button", name="Export list").click()
    page.get_by_text("The list is not complete yet").wait_for()


@pytest.mark.long
def test_url_keeps_the_filters(open_page: Any) -> None:
    def check(page: Any) -> None:
        expect(page.locator(".videos .name")).to_have_text(["a.mp40:04"])
        expect(page.get_by_label("Status")).to_have_value("Finished")
        expect(page.get_by_label("Duration to")).to_have_value("9")
        expect(page.get_by_label("Longest")).to_be_checked()

    page = open_page()
    page.get_by_label("Filter by name").fill("a.mp")
    page.get_by_label("Status").select_option("Finished")
    page.get_by_label("Duration to").fill("9")
    page.get_by_label("Longest").check()
    check(open_page(page.url))
    for go_back in (page.go_back, page.get_by_role("link", name="Back to the videos").click):
        page.locator(".videos a").click()
        page.locator("video").wait_for()
        page.reload()
        go_back()
        check(page)


def download_edls(open_page: Any, folder: Path) -> dict[str, str]:
    """Return the EDLs of hits from 1 s to 2 s in videos of three frame rates, by file name."""
    for name, fps in [("ntsc", 30000 / 1001), ("pal", 25), ("phone", 30)]:
        write_features(folder, folder / f"{name}.mp4", "clip", AXES[[0]], "ViT-B_32", times=[(1, 2)], fps=fps)
    downloads: list[Any] = []
    with serving(folder) as served:
        page = open_page(served + SEARCH)
        page.on("download", lambda started: downloads.append(started))
        page.get_by_text("3 of 3").wait_for()
        page.get_by_role("button", name="EDL").click()
        expect(page.locator("#message")).to_contain_text("there are 2 downloads")
        wait_for(page, lambda: len(downloads) == 2)
        edls = {started.suggested_filename: started.path().read_text() for started in downloads}
        page.close()
    return edls


def test_edls_are_read_by_opentimelineio(open_page: Any, tmp_path: Path) -> None:
    adapters = require("opentimelineio").adapters
    edls = download_edls(open_page, tmp_path)
    for name, rate, videos in [
        ("hits-29.97fps.edl", 30, ["ntsc.mp4", "phone.mp4"]),
        ("hits-25fps.edl", 25, ["pal.mp4"]),
    ]:
        clips = adapters.read_from_string(edls[name], "cmx_3600", rate=rate).find_clips()
        found = [(clip.name, clip.source_range.start_time.value, clip.source_range.duration.value) for clip in clips]
        assert found == [(video, rate, rate) for video in videos]


def test_each_frame_rate_gets_an_edl(open_page: Any, tmp_path: Path) -> None:
    edls = download_edls(open_page, tmp_path)
    assert {name: re.findall("CLIP NAME: (.*)", text) for name, text in edls.items()} == {
        "hits-29.97fps.edl": ["ntsc.mp4", "phone.mp4"],
        "hits-25fps.edl": ["pal.mp4"],
    }
    result = run_cli("search", tmp_path, "0", "-o", tmp_path / "hits.edl")
    assert result.exit_code != 0 and "an EDL has one frame rate" in result.output
    assert not (tmp_path / "hits.edl").exists()


def test_tables_are_told_apart_and_name_the_column_map(open_page: Any, run: Path, tmp_path: Path) -> None:
    tables = [tmp_path / "one/pred.csv", tmp_path / "two/pred.csv"]
    for table, column in zip(tables, ("label", "action"), strict=True):
        table.parent.mkdir()
        table.write_text(f"path,{column}\na.mp4,walk\n")
    with serving(run, segments=tables) as served:
        page = open_page(served)
        expect(page.locator(".tables h2")).to_have_text(["one/pred.csv", "two/pred.csv"])
        expect(page.get_by_text("--column-map label=COLUMN")).to_have_count(1)
        page.close()


def test_only_what_a_model_supports_is_offered(open_page: Any, run: Path, tmp_path: Path) -> None:
    write_transcript(tmp_path, run.parent / "videos/a.mp4", ["no", "yes", "no", "no"])
    write_features(tmp_path, run.parent / "videos/a.mp4", "score", np.ones((4, 1), np.float32))
    write_features(tmp_path, run.parent / "videos/a.mp4", "box", np.ones((4, 4), np.float32))
    write_features(tmp_path, run.parent / "videos/old.mkv", "timm", AXES[:4], "net")
    with serving(tmp_path) as served:
        search_for(page := open_page(served), "yes")
        page.get_by_text("Said 1 time.").wait_for()
        expect(page.locator("main section").last).to_be_hidden()
        page.locator(".said .spans a").click()
        page.locator(".lane").first.wait_for()
        expect(page.get_by_role("button", name="Find similar")).to_have_count(0)
        page.close()


def test_rows_without_a_duration_are_counted(open_page: Any, run: Path, tmp_path: Path) -> None:
    rows = ["0,1,sit,fall", "2,2,sit,fall", "2.5,2.5,sit,sit", "3,3,sit,walk"]
    table = tmp_path / "predicted.csv"
    table.write_text("path,start_seconds,end_seconds,true_label,label\n" + "".join(f"a.mp4,{row}\n" for row in rows))
    with serving(run, segments=[table]) as served:
        page = open_page(served)
        expect(page.locator(".tables small").first).to_have_text("4 rows in 1 video")
        page.get_by_role("link", name="3 mistakes").click()
        page.get_by_role("link", name="sit → walk").click()
        expect(page.locator(".legend", has_text="Predicted")).to_contain_text("walk ✗ wrong")
        page.close()


def test_only_a_reversed_row_is_not_counted(run: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    (tmp_path / "labels.csv").write_text("path,start_seconds,end_seconds\n" + "a.mp4,1,1\n" * 100 + "a.mp4,3,2\n")
    with serving(run, segments=[tmp_path / "labels.csv"]) as served:
        (table,) = fetch(served, "api/tables")[1]
    assert (table["rows"], table["problem"]) == (100, "Not counted: 1 row whose end is before the start.")
    assert caplog.messages == [f"{tmp_path / 'labels.csv'}: cannot use 1 row whose end is before the start: line 102"]


@pytest.mark.parametrize(
    ("rate", "frames"), [("30000/1001", [0, 1, 2, 3, 4, 5]), ("30", [0, 1, 2, 9, 18, 19])], ids=["constant", "variable"]
)
def test_saved_hits_without_a_duration_are_cut_to_one_frame(
    rate: str, frames: list[int], open_page: Any, tmp_path: Path
) -> None:
    out = extract_numbered(tmp_path, rate, frames)
    with serving(out) as served:
        search_for(page := open_page(served), "frame")
        download(page, page.locator(".said").get_by_role("button", name="CSV"), tmp_path / "viewer.csv")
        page.close()
    assert run_cli("search", out, "--said", "frame", "-o", tmp_path / "command.csv").exit_code == 0
    for name in ("viewer", "command"):
        numbers = []
        for clip in cut(tmp_path / f"{name}.csv", output=tmp_path / name, progress=False):
            with av.open(str(clip.file)) as container:
                numbers.append([read_number(frame.to_image()) for frame in container.decode(video=0)])
        assert numbers == [[frame] for frame in frames]
    for hit in search(out, said="frame"):  # as an example, each hit finds only itself
        best, second = search(out, like=hit, merge=False, top=2)
        assert (best.start_seconds, best.score, second.score) == (hit.start_seconds, 1, 0)


def test_found_text_without_a_duration_opens_at_its_frame(open_page: Any, tmp_path: Path) -> None:
    with serving(extract_numbered(tmp_path, "30000/1001", range(20))) as served:
        search_for(page := open_page(served), "frame 15")
        page.locator(".said .spans a").click()
        player = page.locator("video[src]")
        wait_for(page, lambda: player.evaluate("video => video.readyState >= 2 && !video.seeking"))
        assert player.evaluate("video => video.paused && !video.played.length")
        expect(page.locator(".captions p")).to_have_text(["frame 15"])
        page.close()


def test_shared_page_keeps_slashes_that_are_no_path(open_page: Any, run: Path, tmp_path: Path) -> None:
    note = "said as /kat/ twice or /k/ and /g/."
    (tmp_path / "notes.csv").write_text(f"path,label,note\na.mp4,cat,{note} From /home/my name/a.wav to /tmp/b.wav\n")
    index = export_viewer(run, tmp_path / "page", "a.mp4", segments=[tmp_path / "notes.csv"])
    page = open_page(f"{index.as_uri()}#/videos/a.mp4")
    expect(page.locator(".legend small").first).to_have_text(f"note {note} From a.wav to b.wav")
    page.close()


def test_overview_requests_no_frame_of_audio(open_page: Any, tmp_path: Path) -> None:
    """`open_page` fails if a request is refused."""
    for name in ("a.wav", "b.mp4", "c.mkv"):
        ffmpeg("-f lavfi -i sine=d=1", tmp_path / name)
        write_features(
            tmp_path / "out", tmp_path / name, "vggish", AXES[:2], classes=[{name: 1}] * 2, sample_rate=16_000
        )
    with serving(tmp_path / "out") as served:
        page = open_page(served)
        expect(page.locator(".no-thumbnail")).to_have_text(["Audio"] * 6)
        page.close()
