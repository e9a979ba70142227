"""`table`, on saved features with chosen values and on a real run."""

import json
import tracemalloc
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import fsspec
import numpy as np
import pandas as pd
import pytest
from click.testing import CliRunner

from docs.doc_examples import fake_models
from support.media.corpus import turned
from support.media.ffmpeg_cli import ffmpeg
from support.media.media_files import gray_frames, write_video
from support.media.synthetic_footage import film, photo
from support.running import run_cli
from video_features import (
    Features,
    OutputError,
    SegmentRow,
    SettingsError,
    convert,
    extract,
    find_duplicates,
    read_segment_table,
    table,
)
from video_features.cli.main import cli
from video_features.models.base import VideoModel
from video_features.outputs.file_names import ExtraFiles
from video_features.outputs.file_sink import FileSink
from video_features.outputs.formats import find_format
from video_features.outputs.provenance import OutputMetadata
from video_features.results import ClassScore, Prediction

__all__ = ["fake_models"]

MEASURES = ["camera_motion", "object_motion", "sharpness", "brightness", "contrast", "borders", "frozen", "loudness"]
SOURCE_COLUMNS = ["seconds", "width", "height", "fps", "source_seconds"]


def save(root: Path, video: str, feature: str, values: Any, edges: Sequence[float], **others: Any) -> None:
    """Save features for consecutive time steps of a 4 s video, which is in the parent of `root`."""
    values, times = np.array(values, np.float32), np.array(edges, float)
    source = {"path": str(root.parent / video), "duration_seconds": 4.0, "fps": 25.0, "width": 640, "height": 360}
    source |= others.pop("source", {})
    record = {"feature": feature, "settings": others.pop("settings", {}), "weights": {}, "source": source}
    record["shapes"] = {feature: list(values.shape)}
    features = Features({feature: values}, times[:-1], times[1:], fps=25.0, record=record, **others)
    sink, name = FileSink(root, find_format("save_numpy")), video.removesuffix(".mp4").replace("/", "-")
    extras = ExtraFiles(predictions=bool(features.predictions))
    with sink.stage(name, OutputMetadata.from_json(record).provenance, extras) as staging:
        sink.write(name, features, staging)


def save_quality(root: Path, video: str, steps: int = 20, source: Any = None, **measures: Any) -> None:
    values = np.stack([np.broadcast_to(measures.get(name, 0), steps) for name in MEASURES], axis=1)
    save(root, video, "quality", values, np.arange(steps + 1) / 5, source=source or {})


@pytest.fixture
def run(tmp_path: Path) -> Path:
    """a.mp4 has cuts at 1 s and 3.1 s, and audio. b.mp4 is one shot without audio."""
    root = tmp_path / "run"
    sharpness, loudness = [0.2] * 5 + [0.5] * 11 + [0.8] * 4, [-20, -70] * 10
    motion = [0] * 4 + [9, 9] + [0.02] * 9 + [9, 9] + [0] * 3  # jump cuts look like motion
    save_quality(
        root, "a.mp4", source={"sample_rate": 48000}, sharpness=sharpness, object_motion=motion, loudness=loudness
    )
    save_quality(root, "b.mp4", sharpness=np.arange(20) / 20, loudness=-70)
    save(root, "a.mp4", "shots", np.zeros((3, 2)), [0, 1, 3.1, 4])
    save(root, "b.mp4", "shots", np.zeros((1, 2)), [0, 4])
    return root


def column(rows: Sequence[SegmentRow], name: str) -> list[Any]:
    return [getattr(row, name) for row in rows]


def command(*words: object) -> Any:
    return CliRunner().invoke(cli, [str(word) for word in words])


def test_row_per_video(run: Path) -> None:
    a, b = rows = table(run)
    assert list(rows.columns) == SOURCE_COLUMNS + MEASURES
    assert (a.path, a.start_seconds, a.end_seconds) == (str(run.parent / "a.mp4"), None, None)
    assert [a.columns[name] for name in SOURCE_COLUMNS] == [4, 640, 360, 25, 4]
    assert (a.sharpness, b.sharpness) == (0.485, 0.475)
    assert (a.loudness, b.loudness) == (-23.01, None)  # half the power of -20 LUFS


@pytest.mark.parametrize("declared", [None, 1.0])
def test_video_lasts_as_long_as_it_was_decoded(tmp_path: Path, declared: float | None) -> None:
    save_quality(tmp_path / "run", "a.mp4", source={"duration_seconds": declared}, frozen=[0] * 5 + [1] * 15)
    (row,) = table(tmp_path / "run")
    assert (row.seconds, row.source_seconds, row.frozen) == (4, 4, 0.75)


def test_shot_gets_nothing_from_its_neighbors(run: Path) -> None:
    rows = table(run, per="shot")
    assert column(rows, "seconds") == [1, 2.1, 0.9, 4]
    assert column(rows, "sharpness") == [0.2, 0.5, 0.8, 0.475]
    assert column(rows, "object_motion") == [0, 0.02, 0, 0]


def test_shot_without_a_measured_frame_has_no_measures(run: Path) -> None:
    save(run, "b.mp4", "shots", np.zeros((3, 2)), [0, 1, 1.04, 4])
    assert column(table(run, per="shot", where="path like '%b.mp4'"), "sharpness") == [0.1, None, 0.6]


def test_keyframe_counts_only_for_its_own_shot(run: Path) -> None:
    """The cut at 1 s has no keyframe, and the last shot has none at all."""
    steps = [(0, 2.5, "cat"), (2.5, 4, "dog")]
    predictions = {"other": [Prediction(start, end, (ClassScore(name, 0, 0.9),)) for start, end, name in steps]}
    save(run, "a.mp4", "other", np.ones((2, 3)), [0, 2.5, 4], predictions=predictions, settings={"keyframes": True})
    rows = table(run, per="shot")[:3]
    assert [(row.prediction, row.probability) for row in rows] == [("cat", 0.9), ("dog", 0.9), (None, None)]
    segments = [SegmentRow("a", 1, 2), SegmentRow("a", 0, 2.5004), SegmentRow("a", 2.5004, 3)]
    assert column(table(run, segments=segments), "probability") == [None, 0.9, 0.9]
    assert column(table(run, segments=segments), "prediction") == [None, "cat", "dog"]


def test_size_is_that_of_the_upright_video(tmp_path: Path) -> None:
    ffmpeg("-f lavfi -i testsrc=s=96x64:r=5:d=0.4", landscape := tmp_path / "landscape.mp4")
    (portrait := tmp_path / "portrait.mp4").write_bytes(turned(landscape.read_bytes()))
    list(extract([landscape, portrait], "quality", output=tmp_path / "run"))
    assert [(row.width, row.height) for row in table(tmp_path / "run")] == [(96, 64), (64, 96)]


def test_row_per_step(run: Path) -> None:
    rows = table(run, per="step", where="path like '%b.mp4'")
    assert column(rows, "sharpness") == pytest.approx(np.arange(20) / 20)
    save(run, "b.mp4", "other", np.ones((2, 3)), [0, 2, 4])
    assert column(table(run, per="step", feature="other"), "sharpness") == [0.225, 0.725]


def test_segments_keep_their_order_and_columns(run: Path, caplog: pytest.LogCaptureFixture) -> None:
    (file := run.parent / "labels.csv").write_text(
        "path,start,end,My Label,sharpness\nb.mp4,1,2,eat,x\na.mp4,0,1,007,y\nc.mp4,0,1,eat,z\nb.mp4,0.41,0.45,run,w\n"
    )
    for name in "abc":
        (run.parent / f"{name}.mp4").touch()
    rows = table(run, segments=file)
    assert column(rows, "My Label") == ["eat", "007", "eat", "run"] and column(rows, "given_sharpness") == list("xyzw")
    assert column(rows, "sharpness") == [0.35, 0.2, None, 0.1]  # the last one is shorter than a time step
    assert "no features for 1 row, such as" in caplog.text
    assert column(table(run, segments=file, where="\"My Label\" = 'eat' and sharpness > 0"), "start_seconds") == [1]


def test_segments_may_name_a_video_by_its_stem(run: Path) -> None:
    (row,) = table(run, segments=[SegmentRow("a", 3.1, None)])
    assert (row.path, row.seconds, row.sharpness) == (str(run.parent / "a.mp4"), 0.9, 0.8)
    save_quality(run, "one/c.mp4")
    save_quality(run, "two/c.mp4")
    with pytest.raises(SettingsError, match="use one of these paths"):
        table(run, segments=[SegmentRow("c", 0, 1)])
    save_quality(run, "three/c.mp4")
    with pytest.raises(SettingsError, match="or 1 other video"):
        table(run, segments=[SegmentRow("c", 0, 1)])
    with pytest.raises(SettingsError, match="none of the table's videos"):
        table(run, segments=[SegmentRow("z.mp4", 0, 1)])


def test_top_prediction_has_the_highest_mean_probability(run: Path, caplog: pytest.LogCaptureFixture) -> None:
    steps = [{"cat": 0.9, "dog": 0.1}, {"cat": 0.4, "dog": 0.3}, {"dog": 0.9}, {"owl": 0.6, "dog": 0.2}]
    classes = [tuple(ClassScore(label, 0, value) for label, value in step.items()) for step in steps]
    predictions = [Prediction(second, second + 1, scores) for second, scores in enumerate(classes)]
    save(run, "a.mp4", "other", np.ones((4, 3)), range(5), predictions={"other": predictions})
    rows = table(run, per="shot")
    assert column(rows, "prediction") == ["cat", "dog", "owl", None]
    assert column(rows, "probability") == [0.9, 0.6, 0.6, None]
    assert "1 of 2 videos: their predictions are empty" in caplog.text


def test_each_word_is_in_one_row(run: Path, caplog: pytest.LogCaptureFixture) -> None:
    save(run, "a.mp4", "speech", np.ones((3, 1)), [0.2, 0.8, 1.4, 2], texts=["Hello,", "big", "world."])
    assert column(table(run, per="shot"), "transcript") == ["Hello,", "big world.", "", None]
    assert "1 of 2 videos: their transcripts are empty" in caplog.text


@pytest.mark.parametrize("format", ["csv", "parquet"])
def test_duplicate_groups(run: Path, format: str) -> None:
    vectors = np.eye(16)
    for video, values in {"a.mp4": vectors[:4], "b.mp4": vectors[:4], "c.mp4": vectors[4:8]}.items():
        save(run, video, "other", values, range(5))
    (pair,) = find_duplicates(run, 0.9, with_flat=True, output=run / "duplicates", format=format).pairs
    rows = table(run)
    assert column(rows, "duplicate_group") == [pair.group, pair.group, None]
    assert column(table(run, where="is_duplicate"), "path") == [pair.path]


def test_no_duplicates_found(run: Path) -> None:
    save(run, "a.mp4", "other", np.eye(4), range(5))
    save(run, "b.mp4", "other", -np.eye(4), range(5))
    find_duplicates(run, 0.9, with_flat=True, output=run / "duplicates")
    assert len(table(run, where="not is_duplicate")) == 2


@pytest.mark.slow
def test_similarity_is_the_mean_cosine(run: Path, fake_models: None) -> None:
    """The fake text encoder returns ones."""
    values = np.ones((2, 512))
    values[1, 128:] = 0  # a cosine of 0.5
    save(run, "a.mp4", "clip", values, [0, 1, 4], settings={"model_name": "ViT-B/32"})  # as with --min-change
    assert column(table(run, text="a dog"), "similarity") == [0.625, None]
    assert column(table(run, per="shot", text=["a dog", "a cat"]), "similarity_2") == [1, 0.5, 0.5, None]


@pytest.mark.parametrize(
    ("where", "count"),
    [
        ("seconds > 2 and object_motion > 0.01", 1),
        ("loudness is null -- no audio", 1),
        ("SHARPNESS > (select avg(sharpness) from segments)", 2),
        ("path = 'it\"s' or 0", 0),
        ("width / height > 1.7", 4),
        ("sharpness > '0.3' and start_seconds < '2'", 2),
        ("(seconds > 2) & (sharpness between 0.48 and 0.6) and path != '1 < 2 < ~3' -- a < b < c", 1),
        ("case when seconds > 2 then sharpness > 0.48 else sharpness < 0.3 end = 1", 2),
    ],
)
def test_conditions(run: Path, where: str, count: int) -> None:
    assert len(table(run, per="shot", where=where)) == count


SCORES = """video_id,start,end,score,take,keep,note,post
a,0,1,0.95,007,TRUE,0.5,1234567890123456789
a,1,2,NA,12,FALSE,high,1234567890123456788
a,2,3,1E-3,3,TRUE,#N/A,1
a,3,4,0.10,4,FALSE,2,2
"""


@pytest.mark.sample(quick=10, ci=10)
@pytest.mark.parametrize("format", ["csv", "json", "parquet", "xlsx"])
@pytest.mark.parametrize(
    ("where", "query"),
    [
        ("score > 0.9", "score > 0.9"),
        ("score < 0.5", "score < 0.5"),
        ("take / 2 > 3 and take like '0%'", "take == 7"),
        ("take in (3, 7) or segments.take between 10 and 20", "take != 4"),
        ("score = 'NA' or note is null", "score.isna() or note.isna()"),
        ("keep = 'TRUE' and keep", "keep"),
        ("post = 1234567890123456789", "post == 1234567890123456789"),
        ("note in ('high', '2') and length(note) > 1", "note == 'high'"),
        ("cast(note as real) > 1 and (note = 'x') + 1 = 1", "note == '2'"),
        ("case note when 'high' then 1 else 0 end > 0", "note == 'high'"),
    ],
)
def test_conditions_on_given_columns_agree_with_pandas(run: Path, format: str, where: str, query: str) -> None:
    (file := run.parent / "scores.csv").write_text(SCORES)
    expected = pd.read_csv(file).query(query, engine="python")["start"].tolist()
    texts, file = pd.read_csv(file, dtype=str, keep_default_na=False), file.with_suffix(f".{format}")
    if format == "json":
        texts.assign(keep=texts["keep"] == "TRUE").to_json(file, orient="records")
    elif format == "parquet":
        texts.assign(keep=texts["keep"] == "TRUE").to_parquet(file)
    elif format == "xlsx":
        texts.to_excel(file, index=False)
    assert column(table(run, segments=file, where=where), "start_seconds") == expected


@pytest.mark.parametrize(
    "where",
    [
        "note > 0.9",
        '-1 < "NOTE"',
        "note not in ('a', 1)",
        "seconds > 0 and note not between 0 and 1",
        "2 * note > 1",
        "abs(note) < 1",
        "note > sharpness",
        "coalesce(note, 0) >= 1e-3",
        "trim(note) = 2",
        "not note",
        "note is true",
        "case note when 2 then 1 end",
        "seconds > (select avg(note) from segments)",
        "seconds in (select note from segments where take > 1)",
    ],
)
def test_text_used_as_a_number_names_the_cell(run: Path, where: str) -> None:
    (file := run.parent / "scores.csv").write_text(SCORES)
    with pytest.raises(SettingsError, match=r"note is used as a number.* row 2 .*a\.mp4.* 'high'"):
        table(run, segments=file, where=where)


def test_numpy_values_compare_as_numbers(run: Path) -> None:
    rows = [SegmentRow("a", 0, 1, {"x": value}) for value in (np.float32(0.1), np.int64(10), np.nan)]
    assert column(table(run, segments=rows, where="x > 0.1"), "x") == [10]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({"where": "sharpnes > 0"}, "did you mean sharpness.* path, start_seconds, end_seconds, seconds, .*loudness$"),
        ({"where": '"sharpnes" > 0'}, "no column sharpnes"),
        ({"where": "transcript like '%a%'"}, "extract speech"),
        ({"where": "seconds >"}, "syntax error"),
        ({"where": "1); DELETE FROM segments; --"}, "one SQL condition"),
        ({"where": "0.1 < brightness < 0.9"}, "between"),
        ({"where": "seconds > 2 & abs(fps) == 25"}, "use and"),
        ({"where": "~(seconds > 2)"}, "use and, or, not"),
        ({"where": "prediction = 'cat'"}, "--show-pred"),
        ({"where": "duration > 2"}, "use seconds"),
        ({"where": "is_duplicate"}, "duplicates .*run.? --threshold"),
        ({"where": " "}, "needs a condition"),
        ({"per": "shots"}, "did you mean shot"),
        ({"per": "segment"}, 'segments="FILE"'),
        ({"per": "shot", "segments": []}, "omit one"),
        ({"feature": "clip"}, 'feature="quality"'),
        ({"text": "a dog"}, "no embeddings"),
        ({"output": "keep.xyz"}, r"\.csv"),
    ],
)
def test_errors_name_the_next_step(run: Path, arguments: dict[str, Any], message: str) -> None:
    with pytest.raises(SettingsError, match=message):
        table(run, **arguments)


def test_missing_features(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with pytest.raises(OutputError, match="extract shots,quality"):
        table(tmp_path)
    save_quality(run := tmp_path / "run", "a.mp4")
    with pytest.raises(SettingsError, match="extract shots VIDEOS"):
        table(run, per="shot")
    save(run, "b.mp4", "shots", np.zeros((1, 2)), [0, 4])
    assert column(table(run, per="shot"), "sharpness") == [None]
    assert "no shots for 1 of 2 videos" in caplog.text and "no quality for 1 of 2 videos" in caplog.text


def test_summary_has_percentiles_of_the_matching_rows(run: Path) -> None:
    words = ["table", run, "--per", "step", "--where", "path like '%b.mp4' and sharpness > 0.2"]
    summary = json.loads(command(*words, "--json").stdout)
    assert (summary["rows"], summary["total_rows"], summary["videos"], summary["seconds"]) == (15, 40, 1, 3)
    expected = np.percentile(np.arange(5, 20) / 20, [0, 5, 25, 50, 75, 95, 100])
    assert list(summary["columns"]["sharpness"].values()) == pytest.approx([15, *expected])
    lines = [line.split() for line in command(*words).stdout.splitlines()]
    assert lines[0][:4] == ["15", "of", "40", "steps,"]
    assert ["sharpness", "15", "0.25", "0.285", "0.425", "0.6", "0.775", "0.915", "0.95"] in lines
    assert "No row matches" in command("table", run, "--where", "0").stdout


@pytest.mark.parametrize("suffix", ["csv", "json", "parquet"])
def test_saved_table_reads_back(run: Path, suffix: str) -> None:
    for name in "ab":
        (run.parent / f"{name}.mp4").touch()
    for per in ("video", "shot"):
        assert command("table", run, "--per", per, "-o", file := run.parent / f"keep.{suffix}").exit_code == 0
        assert read_segment_table(file) == table(run, per=per)


@pytest.mark.slow
@pytest.mark.parametrize("format", ["pickle", "safetensors", "parquet", "hdf5", "webdataset", "lance"])
def test_every_format_gives_the_same_table(run: Path, format: str) -> None:
    predictions = {"other": [Prediction(0, 4, (ClassScore("cat", 0, 0.5),))]}
    save(run, "a.mp4", "other", np.ones((1, 3)), [0, 4], predictions=predictions)
    list(convert(run, format=format, output=run.parent / "converted"))
    assert table(run.parent / "converted", per="shot") == table(run, per="shot")


def test_remote_folder_and_file(run: Path) -> None:
    url = f"memory://{run.parent.name}"
    list(convert(run, format="numpy", output=f"{url}/run"))
    table(f"{url}/run", per="shot", output=f"{url}/keep.json")
    with fsspec.open(f"{url}/keep.json") as file:
        assert json.load(file) == table(run, per="shot").to_dicts()


@pytest.mark.long
@pytest.mark.slow
def test_memory_does_not_grow_with_the_rows(tmp_path: Path) -> None:
    peaks = []
    for videos in (2, 10):
        for number in range(videos):
            save_quality(tmp_path / f"run{videos}", f"{number}.mp4", steps=1100, sharpness=np.arange(1100))
        tracemalloc.start()
        run_cli(
            "table", tmp_path / f"run{videos}", "--per", "step", "--where", "sharpness > 9", "-o", tmp_path / "rows.csv"
        )
        peaks.append(tracemalloc.get_traced_memory()[1])
        tracemalloc.stop()
    assert len((tmp_path / "rows.csv").read_text().splitlines()) == 1 + 10 * 1090
    assert peaks[1] < 1.5 * peaks[0]


@pytest.mark.long
@pytest.mark.slow
def test_only_the_shot_with_a_moving_object_is_kept(tmp_path: Path) -> None:
    options: dict[str, Any] = {"seconds": 2.4, "fps": 10, "size": (320, 180)}
    frames = np.concatenate([film(photo("bikes", 160), pan=0.2, **options), film(box_speed=0.3, **options)])
    ffmpeg("-f rawvideo -pix_fmt rgb24 -s 320x180 -r 10 -i -", video := tmp_path / "a.mp4", stdin=frames.tobytes())
    list(extract(video, "shots,quality", output=tmp_path / "run"))
    (row,) = table(tmp_path / "run", per="shot", where="seconds > 2 and object_motion > 0.01")
    assert (row.start_seconds, row.end_seconds, row.width, row.fps) == (2.4, 4.8, 320, 10)


def test_percentiles_of_a_column_with_infinity(run: Path) -> None:
    labels = run.parent / "psnr.csv"
    labels.write_text("path,start_seconds,end_seconds,psnr\na.mp4,0,1,20\na.mp4,1,2,30\na.mp4,2,3,inf\n")
    result = CliRunner().invoke(cli, ["table", str(run), "--segments", str(labels), "--json"])
    psnr = json.loads(result.stdout)["columns"]["psnr"]
    assert [psnr[key] for key in ("min", "p25", "p50", "max")] == [20, 25, 30, None]  # JSON has no infinity


class Plain(VideoModel):
    name = "plain"

    def read(self, video: Any) -> None:
        return None

    def compute(self, model: Any, nothing: None) -> Any:
        return {"embedding": np.ones(4)}


class Rated(Plain):
    name = "rated"

    def compute(self, model: Any, nothing: None) -> Any:
        return {"embedding": np.ones(4), "score": 0.5}


@pytest.mark.parametrize(("model", "is_reported"), [(Plain, True), (Rated, False)])
def test_only_a_model_without_any_column_is_reported(
    model: Any, is_reported: bool, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    extract(write_video(tmp_path / "a.mp4", gray_frames(4)), model, output=tmp_path / "run").run()
    table(tmp_path / "run")
    assert ("no column for embedding" in caplog.text) == is_reported
