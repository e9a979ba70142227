"""What a user of v-iashin/video_features tries first either works, or names its replacement."""

import re
import shlex

import numpy as np
import pytest
from click.testing import CliRunner

from support.media.media_files import gray_frames, write_video
from support.warning_lists import get_warnings
from video_features import Features, SettingsError
from video_features._utils.hints import KeyValueArguments, render
from video_features._utils.logs import get_record_message
from video_features.cli.main import cli
from video_features.cli.reference import dotlist_to_request, is_reference_syntax, parse_dotlist
from video_features.messages import Setting, to_message


def test_result_used_as_a_dictionary_points_to_arrays():
    features = Features({"rgb": np.ones((1, 2))}, np.zeros(1), np.ones(1), fps=25)
    with pytest.raises(AttributeError, match=r"arrays\(\)"):
        features.items()
    with pytest.raises(KeyError, match=r"arrays\(\)"):
        features["fps"]
    assert not hasattr(features, "keys")  # by which libraries recognize a mapping


def test_installed_command_takes_key_value_arguments(tmp_path):
    video = write_video(tmp_path / "a.mp4", gray_frames(16))
    result = CliRunner().invoke(cli, [f"video_paths={video}", "feature_type=r21d", "dry_run=true"])
    assert result.exit_code == 0
    assert "(1, 512)" in result.output
    assert not is_reference_syntax(["extract", "r21d", "feature_type=a.mp4"])


def follow_advice(options):
    with pytest.raises(SettingsError) as raised:
        parse_dotlist([*options.split(), "--video_paths", "a.mp4"])
    advice = to_message(raised.value).cause.partition(": write ")[2]
    return dotlist_to_request(parse_dotlist(shlex.split(advice))).features


def test_advice_for_old_options_keeps_their_meaning():
    assert follow_advice("--feature_type i3d --device_ids 0 --extraction_fps 25")["i3d"].flow_type == "pwc"
    assert follow_advice("--feature_type i3d --flow_type raft")["i3d"].flow_type == "raft"
    assert list(follow_advice("--feature_type r21d_rgb")) == ["r21d"]
    assert not follow_advice("--feature_type raft --resize_to_larger_edge")["raft"].resize_to_smaller_edge


def test_device_ids_warns_about_the_changed_default_flow(caplog):
    dotlist_to_request(parse_dotlist(["feature_type=i3d", "device_ids=0", "video_paths=a.mp4"]))
    assert "flow_type=pwc" in caplog.text


def test_singular_suggests_the_plural():
    with pytest.raises(SettingsError, match="did you mean streams"):
        dotlist_to_request(parse_dotlist(["feature_type=i3d", "stream=rgb"]))


def test_advice_for_a_short_video_can_be_appended(tmp_path):
    video = write_video(tmp_path / "a.mp4", gray_frames(5))
    command = ["feature_type=r21d", f"video_paths={video}", "dry_run=true"]
    suggestions = re.findall(r"[\w.]+=[^\s,;]+", CliRunner().invoke(cli, command).output)
    assert sorted(suggestions) == ["r21d.extraction_total=16", "tail=pad"]
    for argument in suggestions:
        assert "(1, 512)" in CliRunner().invoke(cli, [*command, argument]).output


@pytest.mark.parametrize(
    ("name", "value"), [("weights.rgb", "my $HOME/it's.pt"), ("pattern", "**/"), ("pred_texts", "[rain, a dog]")]
)
def test_suggested_value_survives_the_shell(name, value):
    assert parse_dotlist(shlex.split(KeyValueArguments().spell(Setting(name, value)))) == {name: value}


def test_advice_for_device_ids_selects_those_gpus(tmp_path, caplog):
    command = ["feature_type=r21d", "video_paths=a.mp4"]
    dotlist_to_request(parse_dotlist([*command, "device_ids=[2, 13]"]))
    advice = render(get_record_message(caplog.records[0]), KeyValueArguments()).split()[-1]
    config = tmp_path / "r21d.yml"
    config.write_text("device: cuda:0\n")
    request = dotlist_to_request(parse_dotlist([*command, f"config={config}", advice]))
    assert request.run.device_names == ["cuda:2", "cuda:13"]


@pytest.mark.parametrize("value", ["-1", "0-3"])
def test_advice_for_unclear_device_ids_names_no_gpu(value, caplog):
    dotlist_to_request(parse_dotlist(["feature_type=r21d", "video_paths=a.mp4", f"device_ids={value}"]))
    assert get_warnings(caplog) == ["device_ids is ignored; to choose GPUs, replace it with devices"]


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ("i3d --device_ids 1", "write feature_type=i3d device=cuda:1 flow_type=pwc"),
        ("r21d_rgb --device_ids 0 --cpu", "write feature_type=r21d device=cpu"),
        ("r21d_rgb --device_ids 0 2", "write feature_type=r21d devices=cuda:0,cuda:2"),
        ("vggish", "--recipe activitynet-bmt"),
        ("resnet50 --extraction_fps 21.5", "--recipe specvqgan"),
    ],
)
def test_advice_for_old_options_names_gpus_and_recipes(options, advice):
    with pytest.raises(SettingsError) as raised:
        parse_dotlist(["--feature_type", *options.split()])
    assert advice in str(raised.value).replace('"', "")
