"""Ultrasound loops, the tables of eye trackers, and the spellings of known columns."""

import io
from pathlib import Path

import PIL.Image
import pytest

import video_features as vf
from support.media.archives import write_archive
from support.media.media_files import gray_frames, write_video
from support.running import check_line, extract_colour
from video_features.inputs.tables.columns import find_column


@pytest.fixture(autouse=True)
def video(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_video(Path("world.mp4"), gray_frames(25))


@pytest.mark.parametrize("path", ["echo.dcm", "IM0001", "study.zip/echo.dcm"])
def test_dicom_is_refused_by_its_signature(path: str) -> None:
    """A DICOM file starts with 128 bytes of preamble and `DICM` (PS3.10, section 7.1)."""
    frame = io.BytesIO()
    PIL.Image.new("RGB", (64, 48)).save(frame, "jpeg")
    content = bytes(128) + b"DICM" + frame.getvalue() * 30
    write_archive("study.zip", {"echo.dcm": content})
    for name in ("echo.dcm", "IM0001"):
        Path(name).write_bytes(content)
    with pytest.raises(vf.MediaError, match=r"a DICOM file.*pydicom\.dcmread"), vf.open_video(path, source_fps=30):
        pass


@pytest.mark.parametrize("header", ["id,start_seconds,end_seconds,label", "ID,start,end,norm_pos_x"])
def test_id_names_the_row_if_the_root_is_the_video(header: str) -> None:
    Path("fixations.csv").write_text(f"{header}\n65,0.2,0.4,1\n66,0.5,0.9,1\n")
    expected = [vf.Video("world.mp4", 0.2, 0.4, "65"), vf.Video("world.mp4", 0.5, 0.9, "66")]
    assert vf.read_list("fixations.csv", "world.mp4") == expected
    assert [row.to_video() for row in vf.read_segment_table("fixations.csv", video_root="world.mp4")] == expected
    assert vf.read_list("fixations.csv", "world.mp4", column_map="id=")[0] == vf.Video("world.mp4", 0.2, 0.4)


@pytest.mark.parametrize("name", ["True Label", "true-label", "trueLabel", "TRUE LABEL"])
def test_true_label_in_words(name: str) -> None:
    Path("rows.csv").write_text(f"Path,Label,{name},Camera Angle\nworld.mp4,run,swim,low\n")
    (row,) = vf.read_segment_table("rows.csv")
    assert row.columns == {"Label": "run", name: "swim", "Camera Angle": "low"}
    assert find_column(tuple(row.columns), "true_label") == name


def test_standard_name_is_preferred() -> None:
    assert find_column(("True Label", "TRUE_LABEL", "true_label"), "true_label") == "true_label"
    assert find_column(("True Label", "TRUE_LABEL"), "true_label") == "TRUE_LABEL"


@pytest.mark.usefixtures("installed_families")
@pytest.mark.parametrize("name", ["true_label", "[True Label]"])
def test_option_may_use_either_spelling(name: str) -> None:
    extract_colour("world.mp4")
    Path("rows.csv").write_text("path,start,end,True Label\nworld.mp4,0,0.5,run\nworld.mp4,0.5,1,swim\n")
    check_line(f"""table out --segments rows.csv --where "{name} = 'swim'" -o kept.csv""")
    (row,) = vf.read_segment_table("kept.csv")
    assert (row.start_seconds, row.columns[name.strip("[]")]) == (0.5, "swim")
