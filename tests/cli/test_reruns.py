"""What a command says when an earlier run has already done a part of its work."""

import json
import os
import re
import shlex
from pathlib import Path
from unittest import mock

import numpy as np
import pytest

from support.media.media_files import write_video
from support.running import check_line, run_cli, run_line
from support.warning_lists import get_warnings
from video_features import iter_features
from video_features._utils.signals import raise_if_stopped
from video_features.cli.runs import remaining_work, run_job
from video_features.cutting.job import CutJob
from video_features.media.identification import fingerprint
from video_features.outputs.datasets.dataset_sink import DatasetSink
from video_features.outputs.file_sink import FileSink

pytestmark = pytest.mark.usefixtures("installed_families")

OPTIONS = "-o out --device cpu"
ALL_VIDEOS = "a.mp4 b.mp4 c.mp4 d.mp4 e.mp4"


def write(name, brightness):
    write_video(Path(f"{name}.mp4"), [np.full((48, 64, 3), brightness, np.uint8)] * 5)


@pytest.fixture(autouse=True)
def videos(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for number, name in enumerate("abcde"):
        write(name, 40 * number)


def run_until_b(line):
    """Press Ctrl-C while the output of b.mp4 is written, and return the last line."""
    with pytest.MonkeyPatch.context() as patch:
        for sink in (FileSink, DatasetSink):

            def interrupted(self, name, *args, write=sink.write):
                if name == "b":
                    raise KeyboardInterrupt
                return write(self, name, *args)

            patch.setattr(sink, "write", interrupted)
        result = run_line(line)
    assert result.exit_code == 130, result.output
    return result.stderr.splitlines()[-1]


@pytest.fixture
def unhurried(monkeypatch):
    monkeypatch.setattr(remaining_work, "MAX_CHECK_SECONDS", float("inf"))


def count_left(line):
    return re.search(r"(at most )?\d+ of \d+ left", line)[0]


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_finished_videos_are_not_left(unhurried, format):
    check_line(f"extract colour d.mp4 e.mp4 {OPTIONS} --format {format}")
    line = f"extract colour {ALL_VIDEOS} {OPTIONS} --format {format}"
    assert count_left(run_until_b(line)) == "2 of 5 left"  # b and c
    assert json.loads(run_until_b(f"{line} --log-json"))["left"] == 2


@pytest.mark.parametrize("options", ["--format pt", "--fps 2 --overwrite"])
def test_outputs_that_the_run_replaces_are_left(unhurried, options):
    check_line(f"extract colour {ALL_VIDEOS} {OPTIONS}")
    assert count_left(run_until_b(f"extract colour {ALL_VIDEOS} {OPTIONS} {options}")) == "4 of 5 left"


def test_features_that_do_not_apply_are_not_left(unhurried):
    check_line(f"extract colour,loudness a.mp4 c.mp4 d.mp4 e.mp4 {OPTIONS}")
    assert count_left(run_until_b(f"extract colour,loudness {ALL_VIDEOS} {OPTIONS}")) == "2 of 10 left"


def test_the_count_does_not_wait_for_a_long_check(monkeypatch):
    def decode_forever(self, task):
        while True:
            raise_if_stopped()

    monkeypatch.setattr(remaining_work, "MAX_CHECK_SECONDS", 0.05)
    monkeypatch.setattr(remaining_work.RemainingWork, "_count_finished", decode_forever)
    assert count_left(run_until_b(f"extract colour {ALL_VIDEOS} {OPTIONS}")) == "at most 4 of 5 left"


def test_the_count_stops_hashing_a_touched_video_in_time(monkeypatch):
    def hash_slowly(files, on_block):
        clock.return_value += 2 * remaining_work.MAX_CHECK_SECONDS
        on_block()
        pytest.fail("hashing continued")

    check_line(f"extract colour e.mp4 {OPTIONS}")
    os.utime("e.mp4", (1e9, 1e9))
    clock = mock.Mock(return_value=0.0)
    count = remaining_work.RemainingWork.count

    def count_with_slow_disk(self):
        monkeypatch.setattr(remaining_work, "time", mock.Mock(monotonic=clock))
        monkeypatch.setattr(fingerprint, "hash_files", hash_slowly)
        return count(self)

    monkeypatch.setattr(remaining_work.RemainingWork, "count", count_with_slow_disk)
    assert count_left(run_until_b(f"extract colour {ALL_VIDEOS} {OPTIONS}")) == "at most 4 of 5 left"
    assert clock.return_value > 0


def test_interrupt_repeats_no_line(monkeypatch):
    print_outcome = run_job.print_outcome
    printed = []

    def print_and_interrupt_once(outcome, **options):
        print_outcome(outcome, **options)
        printed.append(outcome.location)
        if len(printed) == 1:
            raise KeyboardInterrupt

    monkeypatch.setattr(run_job, "print_outcome", print_and_interrupt_once)
    check_line(f"extract colour a.mp4 b.mp4 {OPTIONS}", exit_code=130)
    assert printed == ["a.mp4"]


def test_a_long_list_gets_an_upper_bound(monkeypatch):
    monkeypatch.setattr(remaining_work, "MAX_CHECKED_VIDEOS", 4)
    assert count_left(run_until_b(f"extract colour {ALL_VIDEOS} {OPTIONS}")) == "at most 4 of 5 left"


@pytest.mark.parametrize(
    ("options", "expected"), [("", "2 finished before, 1 of 3 left"), ("--size 32 --overwrite", ", 3 of 3 left")]
)
def test_finished_clips_are_not_left(monkeypatch, options, expected):
    def interrupt(*_):
        raise KeyboardInterrupt

    Path("old.csv").write_text("path\nb.mp4\nc.mp4\n")
    Path("new.csv").write_text("path\na.mp4\nb.mp4\nc.mp4\n")
    check_line("cut old.csv -o clips")
    monkeypatch.setattr(CutJob, "_store", interrupt)
    assert expected in check_line(f"cut new.csv -o clips {options}", exit_code=130)


def list_convert_commands(caplog):
    return re.findall(r"`video-features (convert .*?)`", "\n".join(get_warnings(caplog)))


@pytest.mark.parametrize(("old", "new"), [("numpy", "pt"), ("numpy", "parquet"), ("parquet", "numpy")])
def test_another_format_suggests_a_conversion_that_works(caplog, old, new):
    line = f"extract colour {ALL_VIDEOS} -o 'my out' --device cpu --format"
    check_line(f"{line} {old}")
    expected = {one.name: one.values["colour"].tolist() for one in iter_features("my out")}
    check_line(f"{line} {new} --dry-run")
    run_until_b(f"{line} {new}")  # the user stops the run, which leaves both formats in the folder
    planned, suggested = list_convert_commands(caplog)
    assert planned == suggested and run_cli(*shlex.split(suggested)).exit_code == 0
    assert {one.name: one.values["colour"].tolist() for one in iter_features(f"my out-{new}")} == expected
    assert "0 done, 5 skipped" in check_line(f"extract colour {ALL_VIDEOS} -o 'my out-{new}' --format {new}")


@pytest.mark.parametrize(
    "arguments",
    [
        "colour a.mp4 b.mp4",
        "colour b.mp4 --format pt",
        "colour a.mp4 --format pt --fps 2 --overwrite",
        "loudness a.mp4 --format pt",
    ],
)
def test_no_conversion_is_suggested_for_new_work(caplog, arguments):
    check_line(f"extract colour a.mp4 {OPTIONS}")
    run_line(f"extract {arguments} {OPTIONS}")
    assert list_convert_commands(caplog) == []
