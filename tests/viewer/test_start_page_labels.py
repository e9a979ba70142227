"""The tables of `--segments` on the start page: counts, confusions, colors, filters and saved mistakes."""

import io
import json
import zipfile
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.chromium import browser, needs_chromium, open_page, playwright, wait_for
from support.outputs.viewer_run import address, fetch, fetch_when_indexed, run, serving, text_encoder, write_features
from video_features.viewer.static_export import export_viewer

__all__ = ["address", "browser", "open_page", "run", "text_encoder"]

MARKUP = "<b>R&D</b>"
HEADER = "path,start_seconds,end_seconds,label,true_label"


def write_table(file: Path, *rows: str) -> Path:
    file.write_text("\n".join([HEADER, *rows]), encoding="utf-8")
    return file


@pytest.fixture
def evaluated(tmp_path: Path) -> Path:
    rows = ["old.mkv,0,4,swim,run", "a.mp4,0,1,run,run", f"a.mp4,1,2,run,{MARKUP}", f"a.mp4,2,3,run,{MARKUP}"]
    return write_table(tmp_path / "evaluated.csv", *rows, "a.mp4,3,4,run,", "absent.mp4,0,1,swim,run")


@pytest.fixture
def as_large_folder(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("video_features.viewer.serve.INITIAL_OUTPUTS", 1)
    monkeypatch.setattr("video_features.viewer.label_tables.MAX_EAGER_BYTES", 0)


@pytest.fixture
def nested(tmp_path: Path) -> Path:
    for path in ("north/run/1.mp4", "north/swim/2.mp4", "south/run/1.mp4"):
        write_features((tmp_path / "out" / path).parent, tmp_path / "videos" / path, "net", np.eye(4, dtype=np.float32))
    return tmp_path / "out"


@pytest.mark.parametrize("is_large", [False, True])
def test_counts_are_those_of_the_rows(is_large: bool, run: Path, evaluated: Path, request: Any) -> None:
    if is_large:
        request.getfixturevalue("as_large_folder")
    with serving(run, segments=[evaluated]) as url:
        assert fetch(url, "api/run")[1]["is_whole"] != is_large
        (table,) = fetch(url, "api/tables")[1]
        assert fetch(url, "api/tables/1/mistakes")[0] == 400
    assert [(item["label"], item["count"]) for item in table["columns"]["label"]] == [("run", 4), ("swim", 1)]
    assert [tuple(item.values()) for item in table["confusions"]] == [(MARKUP, "run", 2), ("run", "swim", 1)]
    assert table["rows"] == 5 and "1 row of videos without" in table["problem"]


def test_numeric_labels_keep_their_spelling_when_saved(run: Path, tmp_path: Path) -> None:
    table = write_table(tmp_path / "t.csv", "a.mp4,0,1,1.1,1.10", "a.mp4,1,2,2,2.0", "a.mp4,,,0.12345,0.12346")
    with serving(run, segments=[table]) as url:
        spans = fetch(url, "api/tables/0/mistakes")[1]
        body = json.dumps([{**span, "table": 0} for span in spans]).encode()
        header, *rows = fetch(url, "api/spans.csv", body)[1].decode("utf-8-sig").splitlines()
        clips = zipfile.ZipFile(io.BytesIO(fetch(url, "api/clips.zip", body)[1])).namelist()
    assert [(span["start"], span["end"]) for span in spans] == [(0, 1), (0, 4)]
    assert header == HEADER and [row.split(",")[3:] for row in rows] == [["1.1", "1.10"], ["0.12345", "0.12346"]]
    assert sum(name.endswith(".mp4") for name in clips) == 2


def test_map_and_lanes_share_labels_and_colors(run: Path, evaluated: Path, tmp_path: Path) -> None:
    other = write_table(tmp_path / "other.csv", "a.mp4,0,3,run,", "a.mp4,1,2,swim,")
    with serving(run, segments=[evaluated, other]) as url:
        video = next(video["id"] for video in fetch(url, "api/run")[1]["videos"] if video["name"] == "a.mp4")
        found = fetch_when_indexed(url, "api/features/0/overview?table=1&column=label")
        bars = fetch(url, f"api/videos/{video}/lanes")[1][1]["lanes"][0]["ranges"]
        counts = fetch(url, "api/tables")[1][0]["columns"]["label"]
    labels = [label for point, label in zip(found["points"], found["point_labels"], strict=True) if point[0] == video]
    assert labels == ["run", "run", "swim", "swim", "run", "run", "", ""]
    assert {bar["label"]: bar["color"] for bar in bars} == {item["label"]: item["color"] for item in counts}


def test_large_folder_detects_precut_clips(run: Path, tmp_path: Path, as_large_folder: None) -> None:
    table = write_table(tmp_path / "t.csv", f"{run.parent / 'videos/a.mp4'},30,34,run,swim")
    with serving(run, segments=[table]) as url:
        assert [(span["start"], span["end"]) for span in fetch(url, "api/tables/0/mistakes")[1]] == [(0, 4)]


@pytest.mark.parametrize(("row", "cause"), [("1.mp4,0,1,a,b", "1.mp4 may be"), ("2.mp4,soon,1,a,b", "soon")])
def test_large_folder_reports_a_bad_row(
    row: str, cause: str, nested: Path, tmp_path: Path, as_large_folder: None
) -> None:
    with serving(nested, segments=[write_table(tmp_path / "t.csv", row)]) as url:
        (table,) = fetch(url, "api/tables")[1]
    assert table["rows"] == 0 and cause in table["problem"]


@needs_chromium
@pytest.mark.slow
@pytest.mark.sample(ci=["phone"])
@pytest.mark.parametrize("size", ["desktop", "phone"])
def test_two_clicks_open_a_mistake(size: str, open_page: Any, run: Path, evaluated: Path) -> None:
    with serving(run, segments=[evaluated]) as url:
        page = open_page(url, size=size)
        playwright.expect(page.locator(".confusions a")).to_have_text([f"{MARKUP} → run: 2", "run → swim: 1"])
        page.locator(".confusions a").first.click()
        page.locator(".spans a").click()
        video = page.locator("video[src]")
        wait_for(page, lambda: video.evaluate("video => video.readyState"))
        assert video.evaluate("video => video.currentTime") == pytest.approx(1, abs=0.01)
        page.get_by_text("Back to the results").click()
        playwright.expect(page.locator(".spans li")).to_contain_text("0:01.0–0:03.0")
        page.close()


@needs_chromium
@pytest.mark.slow
def test_grid_is_filtered_by_path_and_label(open_page: Any, nested: Path, tmp_path: Path) -> None:
    table = write_table(tmp_path / "t.csv", "2.mp4,0,4,cat,", "south/run/1.mp4,0,4,bobcat,")
    with serving(nested, segments=[table]) as url:
        page = open_page(url)
        page.get_by_role("button", name="cat 1", exact=True).click()
        playwright.expect(page.locator(".card-labels")).to_have_text(["cat"])
        page.get_by_text("Clear the filter").click()
        for text, count in {"North": 2, "north/swim": 1, "cat": 2, "videos": 0}.items():
            page.get_by_label("Filter by name").fill(text)
            playwright.expect(page.locator(".videos li")).to_have_count(count)
        page.get_by_label("Color by").select_option(label="Color by label of t.csv")
        playwright.expect(page.locator(".map-legend li")).to_have_text(["no label", "bobcat", "cat"])
        page.close()


@needs_chromium
@pytest.mark.slow
def test_export_has_only_the_labels_of_its_video(open_page: Any, run: Path, evaluated: Path, tmp_path: Path) -> None:
    file = export_viewer(run, tmp_path / "page", "a.mp4", segments=[evaluated])
    playwright.expect(open_page(file.as_uri()).locator(".card-labels > span")).to_have_text([f"{MARKUP} → run", "run"])
    assert "swim" not in file.with_name("saved.js").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("cells", "expected"),
    [
        ({"label": "None", "true_label": "Mild"}, [("Mild", "None", 1)]),
        ({"label": ["b", "a"], "true_label": ["a", "b"]}, []),
        ({"text": "a dog", "true_label": "dog"}, []),
    ],
)
def test_what_counts_as_a_mistake(cells: Any, expected: Any, run: Path, tmp_path: Path) -> None:
    (tmp_path / "t.jsonl").write_text(json.dumps({"path": "a.mp4", **cells}))
    with serving(run, segments=[tmp_path / "t.jsonl"]) as url:
        (table,) = fetch(url, "api/tables")[1]
    assert table["rows"] == 1 and [tuple(item.values()) for item in table["confusions"]] == expected
