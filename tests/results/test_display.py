"""What results print in Python and in notebooks."""

import base64
import io
import json
import pickle
import re
from pathlib import Path

import numpy as np
import pytest
import yaml
from click.testing import CliRunner
from PIL import Image

import video_features as vf
from support.media.media_files import write_video
from support.outputs.viewer_run import run, text_encoder, write_features
from video_features.cli.main import cli

__all__ = ["run", "text_encoder"]


def print_command(*words: object) -> str:
    result = CliRunner().invoke(cli, list(map(str, words)))
    assert result.exit_code == 0, result.output
    return result.stdout.rstrip("\n")


def test_long_table_is_shortened() -> None:
    table = vf.SegmentTable(vf.SegmentRow("a.mp4", k, k + 0.5, {"label": "two\nlines"}) for k in range(61))
    assert repr(table[:1]).splitlines() == [
        "path   start_seconds  end_seconds  label",
        "a.mp4  0              0.5          two\\nlines",
        "[1 row]",
    ]
    _, *rows, total = repr(table).splitlines()
    assert " ".join(row.split()[1] for row in rows) == "0 1 2 3 4 … 56 57 58 59 60" and total == "[61 rows]"
    assert "…" not in repr(table[:60]) and repr(table[:0]).endswith("[0 rows]")


def test_html_has_no_markup_or_secrets_of_users() -> None:
    row = vf.SegmentRow("https://me:secret@example.com/a.mp4?token=secret", columns={"<i>": "<script>"})
    html = vf.SegmentTable([row])._repr_html_()
    assert "<th>&lt;i&gt;</th>" in html and "<td>&lt;script&gt;</td>" in html and "secret" not in html


def test_hits_print_like_the_command_and_have_thumbnails(run: Path, text_encoder: None) -> None:
    hits = vf.search(run, "11", merge=False)  # 1.5 to 2 s of the video with markup in its name
    assert repr(hits) == print_command("search", run, "11", "--no-merge")
    html = hits._repr_html_()
    assert "<img src=x" not in html and "&lt;img src=x" in html
    images = [Image.open(io.BytesIO(base64.b64decode(text))) for text in re.findall(r'base64,(.*?)"', html)]
    assert len(images) == 5 and hits[:2]._repr_html_().count("<img") == 2
    assert np.mean(images[0]) == pytest.approx(30 + 2 * int(25 * hits[0].best_seconds), abs=2)  # see `run`
    many = repr(vf.search(run, list("0123456"), merge=False))
    assert "70 hits in all" in many and len(many.splitlines()) == 15


def test_reports_are_those_of_the_commands(tmp_path: Path) -> None:
    out = tmp_path / "out"
    random = np.random.default_rng(0)
    for k in range(6):
        for folder in (out, tmp_path / "other"):
            write_features(folder, tmp_path / f"{k}.mp4", "net", random.random((8, 4), np.float32) + k % 2)
    labels = tmp_path / "labels.csv"
    labels.write_text("path,label\n0.mp4,cat\n1.mp4,dog\n2.mp4,cat\n3.mp4,dog\n")
    report = print_command("classify", out, "--labels", labels)
    assert repr(vf.classify(out, labels)) == report.replace("--group", "group").replace(
        "--path-pattern", "path_pattern"
    )
    assert repr(vf.compare(out, tmp_path / "other")) == print_command("compare", out, tmp_path / "other")
    assert print_command("duplicates", out, "--with-flat").startswith(f"{vf.find_duplicates(out, with_flat=True)}\n")
    html = vf.search(out, like="0.mp4@1")._repr_html_()  # the videos do not exist
    assert "<td>" in html and "<img" not in html


def test_status_plan_and_clips_print_reports(tmp_path: Path, installed_families: None) -> None:
    video = write_video(tmp_path / "a.mp4", [np.zeros((48, 64, 3), np.uint8)] * 25)
    vf.extract(video, "colour", device="cpu", output=tmp_path / "out").run()
    assert repr(vf.status(tmp_path / "out")) == print_command("status", tmp_path / "out")
    (plan,) = vf.plan(video, "colour")
    assert repr(plan) == f"{video}: 1.00 s at 25 fps\n  colour: 25 frames → 25 time steps, (25, 5)"
    clips = vf.cut([vf.SegmentRow(str(video), 0, 0.4)], output=tmp_path / "clips")
    assert repr(clips) == f"done: {clips[0].file} (0.4 s, 10 frames)\n1 done, 0 skipped, 0 failed"
    assert type(pickle.loads(pickle.dumps(clips))) is list


@pytest.mark.slow
def test_models_print_the_overview_and_are_saved_as_a_dict() -> None:
    models = vf.list_models()
    assert repr(models).split("\n\n")[0] == print_command("models").split("\n\n")[0]
    assert yaml.safe_load(yaml.safe_dump(models)) == json.loads(json.dumps(models)) == models


def test_plot_belongs_to_pyplot() -> None:
    from matplotlib import pyplot

    figure = vf.Features({"net": np.eye(3)}, np.arange(3.0), np.arange(1.0, 4), fps=1).plot()
    assert pyplot.gcf() is figure
    pyplot.close(figure)


def test_plots_in_a_loop_close_the_oldest_plots_but_not_the_users_figure() -> None:
    from matplotlib import pyplot

    features = vf.Features({"net": np.eye(3)}, np.arange(3.0), np.arange(1.0, 4), fps=1)
    pyplot.close("all")
    own = pyplot.figure()
    with pyplot.rc_context({"figure.max_open_warning": 3}):
        plots = [features.plot() for _ in range(4)]
    assert [pyplot.figure(number) for number in pyplot.get_fignums()] == [own, *plots[2:]]
    pyplot.close("all")
