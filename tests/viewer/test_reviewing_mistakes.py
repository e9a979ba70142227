"""Reviewing a table's mistakes: scenes, the timeline's bars, colors, next and previous, and the start page's labels."""

import csv
import io
import json
import zipfile
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from matplotlib import colormaps

from support.chromium import browser, check_accessibility, needs_chromium, open_page, playwright
from support.outputs.viewer_run import HOSTILE, address, fetch, run, serving, text_encoder, write_features
from video_features.viewer.static_export import export_viewer

__all__ = ["address", "browser", "open_page", "run", "text_encoder"]

HEADER = "path,start_seconds,end_seconds,true_label,label,confidence,fold"
#  a.mp4       0    0.5    1    1.5    2    2.5    3    3.5    4
#  true        | sit                               | fall      |
#  predicted   | fall      | sit | fall | walk |   | fall      |
ROWS = [
    "a.mp4,0.5,1.0,sit,fall,0.80,1",  # not in order of time
    "a.mp4,0.0,0.5,sit,fall,0.60,1",
    "a.mp4,1.0,1.5,sit,sit,0.99,1",
    "a.mp4,1.5,2.0,sit,fall,0.90,1",
    "a.mp4,2.0,2.5,sit,walk,,1",
    "a.mp4,2.5,3.0,sit,,,1",
    "a.mp4,3.0,3.5,fall,fall,0.50,1",
    "a.mp4,3.5,4.0,fall,fall,0.50,1",
    f"{HOSTILE},2.0,3.0,sit,fall,0.70,2",
]
POSITION = ".stepper [role=status]"
# The colors that a line of a canvas has between two shares of its width.
READ_LINE = """(canvas, [y, from, to]) => {
    const { data } = canvas.getContext("2d").getImageData(from * canvas.width, y, (to - from) * canvas.width, 1);
    return [...new Set(new Uint32Array(data.buffer))];
}"""


def write_table(folder: Path, rows: list[str], header: str = HEADER, name: str = "t.csv") -> Path:
    (folder / name).write_text("\n".join([header, *rows]), encoding="utf-8")
    return folder / name


def list_scenes(url: str, query: str = "") -> list[tuple[float, float, list[int]]]:
    return [
        (span["start"], span["end"], span["rows"]) for span in fetch(url, f"api/tables/0/scenes?{query}")[1]["spans"]
    ]


def fetch_lane(url: str) -> Any:
    video = next(video["id"] for video in fetch(url, "api/run")[1]["videos"] if video["name"] == "a.mp4")
    return fetch(url, f"api/videos/{video}/lanes")[1][0]["lanes"][0]


def test_adjacent_mistakes_are_one_scene_and_the_most_confident_is_first(run: Path, tmp_path: Path) -> None:
    with serving(run, segments=[write_table(tmp_path, ROWS)]) as url:
        assert list_scenes(url) == [(1.5, 2, [3]), (0, 1, [1, 0]), (2, 3, [8]), (2, 2.5, [4])]
        assert list_scenes(url, "true_label=sit&label=walk") == [(2, 2.5, [4])]
        found = fetch(url, "api/tables/0/scenes")[1]
        assert sorted(span["row"] for span in fetch(url, "api/tables/0/mistakes")[1]) == [0, 1, 3, 4, 8]
    assert found["sorted_by"] == "confidence"
    assert (found["spans"][1]["best"], found["spans"][1]["details"]) == (0.75, "confidence 0.8, fold 1")


def test_scenes_join_overlapping_and_rounded_rows_but_no_gap(run: Path, tmp_path: Path) -> None:
    ranges = ["0,1", "0.2,0.4", "0.5,1.333", "1.334,2", "2.1,3"]
    rows = [f"a.mp4,{times},sit,fall,high,1" for times in ranges]
    with serving(run, segments=[write_table(tmp_path, [*rows, "old.mkv,,,sit,fall,low,1"])]) as url:
        assert list_scenes(url) == [(0, 2, [0, 1, 2, 3]), (2.1, 3, [4]), (0, 4, [5])]
        assert fetch(url, "api/tables/0/scenes")[1]["sorted_by"] is None


def test_text_among_confidences_keeps_the_others_in_order(run: Path, tmp_path: Path) -> None:
    rows = [f"a.mp4,{k},{k + 0.5},sit,fall,{confidence},1" for k, confidence in enumerate(["?", "0.2", "0.9"])]
    with serving(run, segments=[write_table(tmp_path, rows)]) as url:
        assert [rows for _, _, rows in list_scenes(url)] == [[2], [1], [0]]


def test_saved_scene_has_its_original_rows_but_is_one_clip(run: Path, tmp_path: Path) -> None:
    with serving(run, segments=[write_table(tmp_path, ROWS)]) as url:
        body = json.dumps([{**fetch(url, "api/tables/0/scenes")[1]["spans"][1], "table": 0}]).encode()
        header, *rows = fetch(url, "api/spans.csv", body)[1].decode("utf-8-sig").splitlines()
        clips = zipfile.ZipFile(io.BytesIO(fetch(url, "api/clips.zip", body)[1]))
    assert header == HEADER and [row.split(",")[1:] for row in rows] == [ROWS[k].split(",")[1:] for k in (1, 0)]
    (listing,) = (name for name in clips.namelist() if name.endswith(".csv"))
    (clip,) = csv.DictReader(clips.read(listing).decode("utf-8-sig").splitlines())
    assert (clip["true_label"], clip["label"], clip["fold"]) == ("sit", "fall", "1") and "confidence" not in clip


def test_lane_has_one_bar_for_adjacent_rows_with_one_label(run: Path, tmp_path: Path) -> None:
    with serving(run, segments=[write_table(tmp_path, ROWS)]) as url:
        lane = fetch_lane(url)
    true, predicted = ([(bar["label"], bar["start"], bar["end"]) for bar in lane[key]] for key in ("true_bars", "bars"))
    assert true == [("sit", 0, 3), ("fall", 3, 4)]
    assert predicted == [
        ("fall", 0, 1),
        ("sit", 1, 1.5),
        ("fall", 1.5, 2),
        ("walk", 2, 2.5),
        ("", 2.5, 3),
        ("fall", 3, 4),
    ]
    assert lane["mistakes"] == [[0, 1], [1.5, 2.5]] and len(lane["ranges"]) == 8


def test_rows_of_single_frames_neither_overlap_nor_leave_gaps(tmp_path: Path) -> None:
    """At 30 fps, the times of the frames are rounded down and up in turn."""
    write_features(tmp_path / "out", tmp_path / "a.mp4", "net", np.eye(2), fps=30)
    rows = [f"a.mp4,{seconds},{seconds},{seconds} s" for seconds in (0.033, 0.067, 0.1, 1)]
    with serving(tmp_path / "out", segments=[write_table(tmp_path, rows, "path,start,end,label")]) as url:
        bars = [(bar["start"], bar["end"], bar["layer"]) for bar in fetch_lane(url)["bars"]]
    assert bars == [(0.033, 0.067, 0), (0.067, 0.1, 0), (0.1, 0.133333, 0), (1, 1.033333, 0)]


def test_row_with_a_missing_time_is_no_frame(run: Path, tmp_path: Path) -> None:
    rows = [f"a.mp4,{times},sit,fall,0.5,1" for times in ("0,0", "NA,NA", "1,NA", "-,2", "3,")]
    with serving(run, segments=[write_table(tmp_path, rows)]) as url:
        (table,) = fetch(url, "api/tables")[1]
        assert list_scenes(url) == [(0, 0.04, [0]), (3, 4, [1])]
    assert (table["rows"], table["problem"]) == (2, "Not counted: 3 rows with a missing time.")


def test_rows_without_labels_stay_apart(run: Path, tmp_path: Path) -> None:
    shots = write_table(tmp_path, ["a.mp4,0,1", "a.mp4,1,4"], "path,start_seconds,end_seconds")
    with serving(run, segments=[shots]) as url:
        lane = fetch_lane(url)
    assert [(bar["start"], bar["end"]) for bar in lane["bars"]] == [(0, 1), (1, 4)] and lane["true_bars"] == []


def test_labels_are_ranked_by_their_displayed_rows_in_all_tables(run: Path, tmp_path: Path) -> None:
    first = write_table(tmp_path, ["a.mp4,rare", "a.mp4,common", *["absent.mp4,rare"] * 5], "path,label")
    second = write_table(tmp_path, ["old.mkv,common"], "path,label", "second.csv")
    with serving(run, segments=[first, second]) as url:
        counts = fetch(url, "api/tables")[1][0]["columns"]["label"]
        bars = fetch_lane(url)["bars"]
    for items in (counts, bars):
        assert {item["label"]: item["rank"] for item in items} == {"common": 0, "rare": 1}


@pytest.mark.long
@needs_chromium
@pytest.mark.slow
def test_keyboard_leads_through_every_mistake(open_page: Any, run: Path, tmp_path: Path) -> None:
    with serving(run, segments=[write_table(tmp_path, ROWS)]) as url:
        page = open_page(url)
        page.locator(".confusions a", has_text="sit → fall: 4").press("Enter")
        heading = page.get_by_role("heading", level=1)
        playwright.expect(heading).to_have_text("sit → fall: 4 rows in 3 scenes")
        playwright.expect(page.locator(".scene")).to_have_text(
            [f"sit → fall, {n}" for n in ("1 row", "2 rows", "1 row")]
        )
        for position, (name, start) in enumerate([("a.mp4", "1.50"), ("a.mp4", "0.00"), (HOSTILE, "2.00")], 1):
            page.keyboard.press("n")
            playwright.expect(page.locator(POSITION)).to_have_text(f"{position} of 3")
            playwright.expect(heading).to_have_text(name)
            playwright.expect(page.get_by_role("slider")).to_have_attribute("aria-valuenow", start)
            playwright.expect(page.locator(".lane").first).to_contain_text("True sitPredicted fall ✗ wrong")
        page.keyboard.press("n")  # there is no further mistake
        page.reload()
        playwright.expect(page.locator(POSITION)).to_have_text("3 of 3")
        page.locator("#text:enabled").press("p")  # is typed
        page.get_by_role("button", name="Previous").press("Enter")
        playwright.expect(page.locator(POSITION)).to_have_text("2 of 3")
        page.keyboard.press("Enter")  # the button still has the focus
        playwright.expect(page.locator(POSITION)).to_have_text("1 of 3")
        page.go_back()
        page.get_by_label("Save a.mp4 0:01.5").uncheck()
        with page.expect_download() as download:
            page.get_by_role("button", name="CSV").click()
        saved = csv.DictReader(Path(download.value.path()).read_text(encoding="utf-8-sig").splitlines())
        assert [row["confidence"] for row in saved] == ["0.60", "0.80", "0.70"]
        page.close()


@pytest.mark.long
@needs_chromium
@pytest.mark.slow
def test_quick_keys_lead_beyond_the_rendered_cards(open_page: Any, run: Path, tmp_path: Path) -> None:
    rows = [f"a.mp4,0,1,sit,class {k},,1" for k in range(200)]  # all with the same range
    with serving(run, segments=[write_table(tmp_path, rows)]) as url:
        page = open_page(f"{url}#/mistakes")  # of the first table
        page.locator(".spans a").first.click()
        page.locator(POSITION).wait_for()
        page.keyboard.type("n" * 70)
        playwright.expect(page.locator(POSITION)).to_have_text("71 of 200")
        reopened = open_page(page.url)
        playwright.expect(reopened.locator(".stepper b")).to_have_text("sit → class 70, 1 row")
        reopened.close()  # before the server stops
        page.close()


@needs_chromium
@pytest.mark.slow
def test_next_follows_search_hits_and_the_grid(open_page: Any, tmp_path: Path) -> None:
    for name, angle in {"a": 1.2, "b": 0.0, "c": 0.6}.items():  # to the query, which is the first unit vector
        embedding = np.pad([[np.cos(angle), np.sin(angle)]], [(0, 0), (0, 30)]).astype(np.float32)
        write_features(tmp_path, tmp_path / f"{name}.mp4", "clip", embedding, "ViT-B_32")
    with serving(tmp_path) as url:
        page = open_page(f"{url}#/search?feature=clip%20ViT-B_32&text=0")
        heading = page.get_by_role("heading", level=1)
        page.locator(".spans a").first.click()
        page.get_by_role("button", name="Next").click()
        playwright.expect(heading).to_have_text("c.mp4")
        page.reload()
        playwright.expect(page.locator(POSITION)).to_have_text("2 of 3")
        page.keyboard.press("n")
        playwright.expect(heading).to_have_text("a.mp4")
        page.go_back()
        playwright.expect(heading).to_have_text("0")

        page.get_by_role("link", name="video_features").click()
        page.get_by_role("link", name="b.mp4").click()
        playwright.expect(page.locator(POSITION)).to_have_text("2 of 3")
        page.keyboard.press("n")
        playwright.expect(heading).to_have_text("c.mp4")
        page.go_back()
        playwright.expect(page.get_by_role("link", name="b.mp4")).to_be_focused()

        page.get_by_text("drag to select").wait_for()
        plot = page.get_by_role("application")
        box = plot.bounding_box()
        plot.drag_to(
            plot, source_position={"x": 5, "y": 5}, target_position={"x": box["width"] - 5, "y": box["height"] - 5}
        )
        page.locator(".region .spans a").first.wait_for()
        page.keyboard.press("Escape")
        page.keyboard.press("n")
        assert page.evaluate("location.hash") == "#/", "a cleared selection is no list"
        page.close()


@needs_chromium
@pytest.mark.slow
def test_exported_lane_draws_true_labels_above_hatched_mistakes(open_page: Any, run: Path, tmp_path: Path) -> None:
    file = export_viewer(run, tmp_path / "page", "a.mp4", segments=[write_table(tmp_path, ROWS)])
    canvas = open_page(f"{file.as_uri()}#/videos/a.mp4").get_by_role("img", name="differ in 2 time ranges")
    blue, orange = ([int.from_bytes(bytes(colormaps["tab10"](k, bytes=True)), "little")] for k in (0, 1))
    true_y, mark_y, predicted_y = 1, 27, 35
    assert canvas.evaluate(READ_LINE, [true_y, 0.01, 0.74]) == blue  # one bar of "sit", the most frequent label
    assert canvas.evaluate(READ_LINE, [predicted_y, 0.01, 0.24]) == orange
    wrong, right = (canvas.evaluate(READ_LINE, [mark_y, *shares]) for shares in ((0.01, 0.24), (0.26, 0.36)))
    assert right == [0] and 0 in wrong and len(wrong) > 1  # 0 is transparent
    unpredicted = open_page(f"{file.as_uri()}#/videos/a.mp4").locator(".lane").first
    unpredicted.locator("canvas").hover(position={"x": 0.7 * canvas.bounding_box()["width"], "y": 5})
    playwright.expect(unpredicted).to_contain_text("True sitPredicted no label")


@needs_chromium
@pytest.mark.slow
def test_label_filter_is_part_of_the_url(open_page: Any, run: Path, tmp_path: Path) -> None:
    with serving(run, segments=[write_table(tmp_path, ["a.mp4,R&D #1?", "old.mkv,other"], "path,label")]) as url:
        page = open_page(url)
        chip, cards = page.get_by_role("button", name="R&D #1? 1"), page.locator(".card-labels")
        chip.click()
        page.reload()
        playwright.expect(chip).to_have_attribute("aria-pressed", "true")
        playwright.expect(cards).to_have_text(["R&D #1?"])
        page.go_back()
        playwright.expect(cards).to_have_text(["R&D #1?", "other"])
        page.goto(f"{url}#/?table=7&label=other")
        page.get_by_text("No videos match.").wait_for()
        page.close()


@pytest.mark.long
@needs_chromium
@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(("size", "scheme"), [("laptop", "light"), ("laptop", "dark"), ("phone", "dark")])
def test_400_classes_are_accessible(size: str, scheme: str, open_page: Any, run: Path, tmp_path: Path) -> None:
    rows = [
        f"a.mp4,{k / 100},{(k + 1) / 100},playing instrument {k},playing instrument {k // 2},,1" for k in range(400)
    ]
    with serving(run, segments=[write_table(tmp_path, rows)]) as url:
        page = open_page(url, size=size, scheme=scheme, bypass_csp=True)
        labels = page.get_by_role("group", name="True labels")
        labels.get_by_role("button", name="Show all 400").wait_for()
        box, last = labels.bounding_box(), labels.locator("li:visible").last.bounding_box()
        assert last["y"] + last["height"] <= box["y"] + box["height"], "no row is cut off"
        if size == "laptop":
            playwright.expect(page.locator(".scrubber").first).to_be_in_viewport(ratio=1)
        check_accessibility(page)
        labels.get_by_role("button", name="Show all 400").click()
        playwright.expect(labels.locator("li:visible")).to_have_count(400)
        labels.get_by_role("button", name="Show fewer").click()
        page.locator(".confusions a").first.click()
        page.locator(".spans li").wait_for()
        check_accessibility(page)
        page.keyboard.press("n")
        page.locator(".lane .failure").wait_for()
        check_accessibility(page)
        page.close()
