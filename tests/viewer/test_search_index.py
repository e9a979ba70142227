"""The search index is built once, and agrees with a brute-force search."""

import base64
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from support.outputs.viewer_run import fetch, fetch_when_indexed, serving, text_encoder, write_features
from support.waiting import wait_until
from video_features.storage.local_storage import LocalStorage

__all__ = ["text_encoder"]
pytestmark = pytest.mark.usefixtures("text_encoder")
ROWS = np.random.default_rng(0).standard_normal((12, 300, 32), np.float32)
SEARCH = "api/features/0/search?text=5"


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr("video_features.viewer.folder_contents.MIN_RESCAN_SECONDS", 0)
    for number, rows in enumerate(ROWS):
        write_features(tmp_path / "out", tmp_path / f"{number:02}.mp4", "clip", rows * (1 + number), seconds=300)
    return tmp_path / "out"


def check_best(found: Any) -> None:
    cosines = ROWS[..., 5] / np.linalg.norm(ROWS, axis=2)
    video, row = np.unravel_index(cosines.argmax(), cosines.shape)
    best = found["spans"][0]
    assert (best["name"], best["best"]) == (f"{video:02}.mp4", row + 0.5)
    assert best["score"] == pytest.approx(cosines.max(), abs=1e-4)


def test_first_response_searches_a_shortlist(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("video_features.viewer.search_api.SHORTLIST_ROWS", 600)
    with serving(folder) as address:
        whole, first = fetch_when_indexed(address, SEARCH), fetch_when_indexed(address, f"{SEARCH}&first")
    check_best(whole)
    check_best(first)
    assert whole["is_final"] and not first["is_final"] and len(first["curves"]) == 2 < len(whole["curves"])


def test_only_new_outputs_are_indexed(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with serving(folder) as address:
        fetch_when_indexed(address, SEARCH)
    opened: list[str] = []
    for method in ("open", "local_path"):
        method_before = getattr(LocalStorage, method)
        monkeypatch.setattr(
            LocalStorage, method, lambda self, name, original=method_before: opened.append(name) or original(self, name)
        )
    with serving(folder) as address:
        assert fetch_when_indexed(address, "api/features/0/overview")["rows"] == 3600
        assert opened and not [name for name in opened if name.endswith(".npy")], "the next command has the index"
        for name, direction, rows in (("new", 5, 3601), ("03", 6, 3302)):  # the second replaces a video
            opened.clear()
            write_features(folder, folder.parent / f"{name}.mp4", "clip", np.eye(32)[[direction]])
            wait_until(
                lambda expected=rows: (
                    fetch(address, "api/run?known=0")
                    and fetch_when_indexed(address, "api/features/0/overview")["rows"] == expected
                )
            )
            assert {file.partition("_")[0] for file in opened if file.startswith("clip/")} == {f"clip/{name}"}
            best = fetch_when_indexed(address, f"api/features/0/search?text={direction}")["spans"][0]
            assert (best["name"], best["score"]) == (f"{name}.mp4", 1)


def test_a_large_run_is_listed_before_all_of_it_is_read(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("video_features.viewer.serve.INITIAL_OUTPUTS", 5)
    with serving(folder) as address:
        first = fetch(address, "api/run")[1]
        assert (
            len(first["videos"]) == 5 and not first["is_whole"] and not fetch_when_indexed(address, SEARCH)["is_final"]
        )
        wait_until(lambda: fetch(address, "api/run?known=0")[1]["is_whole"])
        names = {video["id"]: video["name"] for video in fetch(address, "api/run")[1]["videos"]}
        assert all(names[video["id"]] == video["name"] for video in first["videos"]), "the ids are stable"
        check_best(fetch_when_indexed(address, SEARCH))


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("trouble", ["damaged", "unwritable"])
def test_search_works_with_an_unusable_cache(trouble: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with serving(folder) as address:
        fetch_when_indexed(address, SEARCH)
    (file,) = folder.parent.rglob("*.sqlite")
    file.write_bytes(b"no database" * 1000)
    if trouble != "damaged":
        monkeypatch.setenv("TORCH_HOME", str(file))
    with serving(folder) as address:
        check_best(fetch_when_indexed(address, SEARCH))


def test_equal_embeddings_have_equal_colors_across_videos(folder: Path) -> None:
    write_features(folder, folder.parent / "part.mp4", "clip", ROWS[0, :3])
    with serving(folder) as address:
        fetch_when_indexed(address, "api/features/0/overview")
        lanes = [fetch(address, f"api/videos/{number}/lanes")[1][0]["lanes"][0] for number in (0, 12)]
    whole, part = (list(base64.b64decode(lane["colours"])) for lane in lanes)
    assert part == pytest.approx(whole[:9], abs=1) and len(set(part)) > 5


def test_map_shows_principal_components_and_selects_unplotted_steps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The embeddings lie on an ellipse, whose long axis is the first component."""
    monkeypatch.setattr("video_features.viewer.overview.MAX_MAP_POINTS", 10)
    angles = (np.arange(100) + 0.5) * 2 * np.pi / 100
    rows = np.stack([np.ones(100), 0.1 * np.cos(angles), 0.3 * np.sin(angles)], axis=1)
    write_features(tmp_path, tmp_path / "a.mp4", "clip", rows, seconds=100)
    with serving(tmp_path) as address:
        points = fetch_when_indexed(address, "api/features/0/overview")["points"]
        (span,) = fetch(address, "api/features/0/region?corners=0,-1,1,1")[1]
    assert len(points) == 10 and (span["start"], span["end"]) == (0, 50)
    for _, seconds, x, y, _ in points:
        assert [y, x] == pytest.approx(rows[int(seconds), 1:], abs=0.02)


def test_array_completed_after_its_sidecar_is_indexed(folder: Path) -> None:
    file = folder / "clip" / "03_clip.npy"
    file.write_bytes((whole := file.read_bytes())[:1000])
    with serving(folder) as address:
        assert fetch_when_indexed(address, "api/features/0/overview")["rows"] == 11 * 300
        file.write_bytes(whole)
        wait_until(
            lambda: (
                fetch(address, "api/run?known=0")
                and fetch_when_indexed(address, "api/features/0/overview")["rows"] == 3600
            )
        )
