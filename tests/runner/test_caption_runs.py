"""Runs of `caption` and `ask` in processes, and beside users' models of the same names."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest

from plugins import command, install
from support.mocks.chat_server import serving_chats
from support.models import tiny_vlm
from support.models.tiny_vlm import NOISE, QUESTIONS, write_noise
from support.running import check_line, extract_all, run_line
from support.waiting import wait_until
from video_features import SettingsError, load, load_features, search
from video_features.models import registry

checkpoint = tiny_vlm.checkpoint
pytestmark = pytest.mark.slow
needs_signals = pytest.mark.skipif(sys.platform == "win32", reason="sends signals to a process group")

OWN_MODEL = """from dataclasses import dataclass
from pathlib import Path

import torch
from torch import nn

from video_features.extraction import ImageTransform
from video_features.models.base import FrameModel
from video_features.settings import FrameSettings, setting
from video_features.weights import Weights


class Own(FrameModel):
    name = "{name}"
    weights = Weights(path=Path(__file__))
    transform = ImageTransform(resize=(8,), crop=(8, 8))

    @dataclass(frozen=True, kw_only=True)
    class Settings(FrameSettings):
        questions: str = setting("few", "Its own meaning.")
        prompt: str = setting("few", "Its own meaning.")

    def build_model(self, checkpoint):
        return nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten())

    def embed_texts(self, model, texts):
        return torch.eye(3)[[["red", "green", "blue"].index(text) for text in texts]]
"""
BUILT_IN_OPTIONS = {"caption": "--max-tokens 2", "ask": "--questions.dark 'Is it dark?'"}


@pytest.fixture(autouse=True)
def workdir(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path.copy())
    write_noise(Path("a.mov"))
    write_noise(Path("b.mov"), NOISE[::-1])


def add_entry_point(site: Path, line: str) -> dict[str, str]:
    environment = install(site)
    with (site / "plugins-1.0.dist-info" / "entry_points.txt").open("a") as file:
        file.write(f"{line}\n")
    return environment


@pytest.fixture
def start(checkpoint, tmp_path):
    """A function that starts `extract slow_caption` in a process group of its own."""
    environment = add_entry_point(tmp_path / "site", "slow_caption = plugins.slow_caption")
    processes = []

    def start_command(*words):
        line = command(
            "extract", "slow_caption", *words, "--model", checkpoint("smolvlm"), "--device", "cpu", "-o", "out"
        )
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        processes.append(subprocess.Popen(line, env=environment, start_new_session=True, **pipes))
        return processes[-1]

    yield start_command
    for process in processes:
        process.kill()
        process.wait()
        process.stdout.close()


def count_tokens() -> int:
    return Path("tokens").stat().st_size if Path("tokens").exists() else 0


@pytest.mark.long
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("isolation", ["--isolate", "--no-isolate"])
def test_slow_answer_is_no_stall(isolation, start):
    process = start("a.mov", isolation, "--max-tokens", 100, "--stall-limit-seconds", 4)
    output, _ = process.communicate()
    assert process.returncode == 0 and count_tokens() == 100, output
    assert "no progress" not in output


@pytest.mark.long
@needs_signals
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("isolation", ["--no-isolate", "--isolate"])
def test_ctrl_c_stops_within_an_answer(isolation, start):
    process = start("a.mov", isolation, "--max-tokens", 1000, "--steps", 5)
    wait_until(lambda: count_tokens() or process.poll() is not None)
    os.killpg(process.pid, signal.SIGINT)
    output, _ = process.communicate()
    assert process.returncode == 130 and "Traceback" not in output, output
    assert 0 < count_tokens() < 40 and not list(Path("out").rglob("*.npy"))


@pytest.mark.long
@needs_signals
def test_killed_run_resumes(start, checkpoint):
    process = start("a.mov", "b.mov", "--no-isolate", "--max-tokens", 30)
    wait_until(lambda: list(Path("out").rglob("a_slow_caption.json")) or process.poll() is not None)
    process.kill()
    process.wait()
    output, _ = start("a.mov", "b.mov", "--no-isolate", "--max-tokens", 30).communicate()
    assert "1 done, 1 skipped" in output, output
    extract_all(["a.mov", "b.mov"], "caption", "whole", model=checkpoint("smolvlm"), max_tokens=30)
    for video in ("a.mov", "b.mov"):
        assert load_features("out", video=video).texts == load_features("whole", video=video).texts


@pytest.mark.long
def test_several_devices_give_the_same_results(checkpoint, caplog):
    settings = {"model": checkpoint("smolvlm"), "max_tokens": 3, "questions": QUESTIONS}
    extract_all(["a.mov", "b.mov"], "caption,ask", "one", **settings)
    caplog.clear()
    extract_all(["a.mov", "b.mov"], "caption,ask", "two", device=None, devices="cpu,cpu", **settings)
    assert caplog.text.count("2 captions are cut off") == 1 and caplog.text.count("questions.dark: yes and no") == 1
    for video in ("a.mov", "b.mov"):
        one, two = (load_features(folder, video=video, feature="ask") for folder in ("one", "two"))
        assert np.isnan([one.values["ask"], two.values["ask"]]).all()  # random weights answer neither yes nor no
        one, two = (load_features(folder, video=video, feature="caption") for folder in ("one", "two"))
        assert two.texts == one.texts


def test_served_and_local_model_of_one_name_do_not_resume_each_other(checkpoint):
    write_colors()
    folder = checkpoint("smolvlm")
    with serving_chats(models=[folder.name]) as server:
        local, served = f"--model {folder.as_posix()}", f"--server {server.address}"
        for output, first, second, remedy in [("a", local, served, "remove"), ("b", served, local, "give")]:
            command = f"extract caption colors.mov --max-tokens 2 -o {output}"
            check_line(f"{command} {first}")
            assert f"{remedy} --server to resume" in check_line(f"{command} {second}", exit_code=1)


def test_each_gpu_gets_one_process(checkpoint, monkeypatch):
    def record(request, *arguments, **keywords):
        devices.extend(request.run.devices)

    devices, gpus = [], ["cuda:0", "cuda:1"]
    monkeypatch.setattr("video_features.cli.runs.gpu_placement.assign_gpu_processes", lambda are_small: gpus * 3)
    monkeypatch.setattr("video_features.cli.runs.extract.run_and_report", record)
    run_line(f"extract caption a.mov b.mov --model {checkpoint('smolvlm').as_posix()} --isolate")
    assert devices == gpus


def write_colors() -> None:
    """Write a video that is red for 0.2 s, and then blue."""
    write_noise(Path("colors.mov"), np.uint8([[255, 0, 0], [0, 0, 255]])[:, None, None].repeat(16, 1).repeat(16, 2))


@pytest.mark.parametrize("name", ["caption", "ask"])
def test_own_model_keeps_its_name_and_settings(name, checkpoint):
    write_colors()
    Path("own.py").write_text(OWN_MODEL.format(name=name))
    own = "extract own.py colors.mov --questions many --prompt hi -o out"
    built_in = f"extract {name} --model {checkpoint('smolvlm').as_posix()} {BUILT_IN_OPTIONS[name]} -o out"
    check_line(own)
    saved = load_features("out", video="colors.mov")
    assert saved.record["settings"]["questions"] == "many" and saved.shapes == {name: (2, 3)}
    assert "--feature FILE.py" in check_line("search out blue", exit_code=2)
    assert "unknown option" in check_line(f"{own} --max-side 64", exit_code=2)
    with pytest.raises(SettingsError, match="unknown setting"):  # and not the built-in feature's reason
        load("own.py", tail="pad")
    assert search("out", "blue", feature="own.py")[0].start_seconds == pytest.approx(0.2)

    assert "2 done" in check_line(f"{built_in} colors.mov a.mov")
    assert "1 skipped" in check_line(own)
    assert search("out", "blue", feature="own.py")[0].start_seconds == pytest.approx(0.2)
    column = "caption_truncated" if name == "caption" else "dark"
    assert column in check_line("table out")
    assert list(load_features(f"out/{name}/{checkpoint('smolvlm').name}", video="colors.mov").measures) == [column]


@pytest.mark.parametrize("name", ["caption", "ask"])
def test_plugin_keeps_its_name_and_is_searched(name, tmp_path, monkeypatch):
    write_colors()
    add_entry_point(tmp_path / "site", f"{name} = own_{name}")
    (tmp_path / "site" / f"own_{name}.py").write_text(OWN_MODEL.format(name=name))
    monkeypatch.syspath_prepend(tmp_path / "site")
    modules = registry._modules.__wrapped__()
    monkeypatch.setattr(registry, "_modules", lambda: modules)
    check_line(f"extract {name} colors.mov --questions many --fps 5 -o out")
    assert load_features("out").record["settings"]["questions"] == "many"
    assert search("out", "blue")[0].start_seconds == pytest.approx(0.2)
    assert "#questions: few" in check_line(f"config {name}")
