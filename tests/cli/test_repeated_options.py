"""An option that takes one value and gets several keeps the last, with one warning."""

import shlex

import click
import pytest

from support.media.media_files import gray_frames, write_video
from support.running import check_line, run_cli, run_line
from support.warning_lists import assert_warnings, get_warnings
from video_features.cli.main import cli


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_video(tmp_path / "a.mp4", gray_frames(10))
    for name in ("one", "two"):
        (tmp_path / f"{name}.yaml").write_text("extraction_fps: 5\n")


def get_advice(caplog):
    """Return the options that the only warning suggests."""
    (warning,) = [record.msg for record in caplog.records if "more than once" in record.getMessage()]
    (hint,) = warning.hints[0]
    setting = hint.parts[-1]
    return shlex.join([f"--{setting.name}", setting.value])


@pytest.mark.parametrize(
    ("options", "warnings"),
    [
        ("--fps 1 --fps 2 --fps=5", ["fps=5 is used"]),
        ("--resnet.fps 5 --fps 1", ['resnet={"fps": 5} is used']),
        ("--fps 5 -o x --output y", ['output="y" is used']),
        ("--config one.yaml --config two.yaml", ["merge the files"]),
        ("--fps 5 --fps 5.0 -r -r", []),
        ("--config one.yaml --fps 5", []),
    ],
)
def test_extract(options, warnings, caplog):
    assert "2 frames" in check_line(f"extract resnet a.mp4 --dry-run {options}")
    assert_warnings(get_warnings(caplog), *warnings)


def test_setting_of_one_among_several_features_is_no_repetition(caplog):
    check_line("extract resnet,r21d a.mp4 --dry-run --fps 25 --resnet.fps 5 --tail pad")
    assert get_warnings(caplog) == []


def test_opposite_flags(caplog):
    check_line("search --merge --no-merge --help")
    assert_warnings(get_warnings(caplog), "merge=False is used")


def test_every_command_warns(caplog):
    commands = {(name,): command for name, command in cli.commands.items()}
    commands |= {("weights", name): command for name, command in cli.commands["weights"].commands.items()}
    checked = 0
    for words, command in commands.items():
        for option in command.params:
            if isinstance(option, click.Option) and not option.is_flag:
                caplog.clear()
                run_cli(*words, option.opts[0], "1", option.opts[-1], "2", "--help")
                assert len(get_warnings(caplog)) == (0 if option.multiple else 1), (words, option.name)
                checked += 1
    assert checked > 50


def test_combined_conditions_keep_their_precedence(caplog):
    check_line("extract quality a.mp4 -o out")
    assert "0 of 1" not in check_line("table out --where 'seconds > 9' --where 'width < 0 OR width > 0'")
    assert "0 of 1" in check_line(f"table out {get_advice(caplog)}")


def test_combined_paths_are_all_read(caplog):
    write_video("b, c.mp4", gray_frames(10))
    command = "feature_type=resnet dry_run=true"
    assert "a.mp4" not in run_line(f"{command} video_paths=a.mp4 'video_paths=b, c.mp4'").stdout
    _, paths = shlex.split(get_advice(caplog))
    output = check_line(f"{command} {shlex.quote(f'video_paths={paths}')}")
    assert "a.mp4: " in output and "b, c.mp4: " in output
