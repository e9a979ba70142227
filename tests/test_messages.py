"""A message keeps its cause and hints as data, and each interface spells the settings in its own way."""

import copy
import json
import logging
import pickle

import pytest

from video_features._utils.hints import render
from video_features._utils.logs import get_record_message
from video_features.cli.error_handling import get_command_options
from video_features.cli.main import cli
from video_features.errors import MediaError, failure_reason
from video_features.messages import Hint, Message, Setting, either, join_messages, to_message

NAME = "Gym: use weights; {tail} {}, or 5%s (--fps).mp4"
ERROR = MediaError(
    f"{NAME}: too short",
    hints=[either(Hint("use {tail} for {}", NAME, tail="pad"), Hint("set {overwrite}", overwrite=True)), "see {docs}"],
)


def render_for(command: str, message: str | Exception) -> str:
    return render(message, get_command_options(cli.commands[command]))


def test_each_interface_shows_the_hints_that_it_can_follow() -> None:
    cause = f"{NAME}: too short"
    assert str(ERROR) == render(ERROR) == f'{cause}; use tail="pad" for {NAME}, or set overwrite=True; see {{docs}}'
    assert render_for("extract", ERROR) == f"{cause}; use --tail pad for {NAME}, or set --overwrite; see {{docs}}"
    assert render_for("convert", ERROR) == f"{cause}; set --overwrite; see {{docs}}"
    assert render_for("status", ERROR) == f"{cause}; see {{docs}}"


@pytest.mark.parametrize(
    ("setting", "keyword", "option"),
    [
        (Setting("extraction_fps"), "fps", "--fps"),
        (Setting("extraction_fps", 2.0), "fps=2", "--fps 2"),
        (Setting("hf_video.extraction_fps", 2), 'hf_video={"fps": 2}', "--hf_video.fps 2"),
        (Setting("me/net.stack_size", 8), '**{"me/net.stack_size": 8}', "--me/net.stack-size 8"),
        (Setting("layer", 0), "layer=0", "--layer 0"),
        (Setting("isolate", False), "isolate=False", "--no-isolate"),
        (Setting("devices", ("cpu", "cpu")), 'devices="cpu,cpu"', "--devices cpu,cpu"),
    ],
)
def test_a_setting_in_a_cause_is_spelled_and_never_left_out(setting: Setting, keyword: str, option: str) -> None:
    message = join_messages(" ", [setting, "is wrong"])
    assert message == render_for("status", message) == f"{keyword} is wrong"
    assert render_for("extract", message) == f"{option} is wrong"


def test_hints_survive_context_copies_and_serialization() -> None:
    message = Message("line {}: {}", 3, failure_reason(pickle.loads(pickle.dumps(ERROR)), NAME))
    from_json = Message.from_json(json.loads(json.dumps(message.as_json())))
    for restored in (copy.deepcopy(message), pickle.loads(pickle.dumps(message)), from_json):
        assert render_for("convert", restored) == f"line 3: {NAME}: too short; set --overwrite; see {{docs}}"


@pytest.mark.parametrize(
    ("template", "arguments", "expected"),
    [
        ("%s is {skipped}: %s", (3, ERROR), f"3 is {{skipped}}: {NAME}: too short; set --overwrite; see {{docs}}"),
        ("%d%%s of %s", (3, NAME), f"3%s of {NAME}"),
    ],
)
def test_hints_survive_as_arguments_of_a_log_call(template: str, arguments: tuple[object, ...], expected: str) -> None:
    record = logging.makeLogRecord({"msg": template, "args": arguments})
    assert render_for("convert", get_record_message(record)) == expected


def test_an_error_keeps_no_secret_of_a_url_in_any_part() -> None:
    url = "https://me:secret@host/a.mp4?token=secret"
    error = MediaError(Message("{} in {video_root}", url, video_root=url), hints=[url, Hint("{weights}", weights=url)])
    assert "secret" not in str(error) + json.dumps(to_message(error).as_json())
