"""Shell completion of commands, features, models and setting values, without importing model libraries."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import timm
from click.shell_completion import BashComplete, CompletionItem

from support.programs import needs_program
from video_features.cli import completion
from video_features.cli.main import cli
from video_features.models import clip, raft, registry, resnet
from video_features.models import timm as timm_family
from video_features.storage.caches import disk_cache


def items(*words: str) -> list[CompletionItem]:
    """Return the completions of the last word."""
    return BashComplete(cli, {}, "video-features", "_VIDEO_FEATURES_COMPLETE").get_completions([*words[:-1]], words[-1])


def completed(*words: str) -> list[str]:
    return [item.value for item in items(*words)]


def test_completes_commands() -> None:
    assert completed("e") == ["embed-text", "extract"]
    assert {"embed-text", "extract", "models", "status", "weights", "demo"} <= set(completed(""))
    assert completed("weights", "") == ["fetch", "list", "verify"]


@pytest.mark.parametrize(
    "command", [["extract"], ["embed-text"], ["models"], ["weights", "list"], ["weights", "fetch"]]
)
def test_completes_features(command: list[str]) -> None:
    assert {*registry.names(), "siglip", "whisper"} <= set(completed(*command, ""))
    assert completed(*command, "r") == ["r21d", "raft", "resnet"]
    assert next(item for item in items(*command, "clip")).help == registry.summary("clip")


def test_several_features_are_joined_by_commas() -> None:
    assert completed("extract", "clip,r") == ["clip,r21d", "clip,raft", "clip,resnet"]
    assert completed("extract", "resnet,r21d,r") == ["resnet,r21d,raft"]


def test_completes_models_of_the_selected_feature() -> None:
    for option in ("--model", "--model"):
        assert completed("extract", "resnet", option, "") == list(resnet.DIMENSIONS)
    assert completed("extract", "resnet", "a.mp4", "--model", "resnet1") == ["resnet18", "resnet101", "resnet152"]
    assert completed("extract", "raft", "--model", "s") == ["sintel", "sintel_v2"]
    assert completed("weights", "fetch", "r21d", "--model", "r2plus1d_18") == ["r2plus1d_18_16_kinetics"]
    both = ["extract", "resnet,clip"]
    assert completed(*both, "--resnet.model", "resnet3") == ["resnet34"]
    assert completed(*both, "--clip.model", "resnet3") == []


def test_completes_setting_choices() -> None:
    assert completed("extract", "clip", "--runtime", "") == ["auto", "torch", "compile", "openvino"]
    assert completed("extract", "clip", "--precision", "f") == ["fp32", "fp16"]
    assert completed("extract", "r21d", "--tail", "") == ["auto", "drop", "pad"]
    assert completed("extract", "i3d", "--streams", "") == ["rgb", "flow"]
    assert completed("extract", "clip", "--engine", "") == ["local", "ray"]
    assert {"print", "numpy", "parquet"} <= set(completed("extract", "clip", "--format", ""))
    assert completed("extract", "clip", "--format", "save_n") == ["save_numpy"]
    assert completed("extract", "clip", "--batch-size", "1") == completed("extract", "clip", "--video-stream", "") == []
    assert completed("extract", "clip", "--extraction") == ["--extraction-total"]


def test_completes_devices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(completion, "may_have_gpu", lambda: False)
    assert completed("extract", "clip", "--device", "") == ["cpu"]
    monkeypatch.setattr(completion, "may_have_gpu", lambda: True)
    monkeypatch.setattr(sys, "platform", "linux")
    assert completed("extract", "clip", "--device", "c") == ["cuda:0", "cpu"]


def test_the_shell_completes_files_and_folders() -> None:
    for words, kind in (
        (["extract", "clip", "vid"], "file"),
        (["extract", "clip", "--weights", "vid"], "file"),
        (["extract", "i3d", "--weights.rgb", "vid"], "file"),
        (["extract", "clip", "--from-list", "vid"], "file"),
        (["extract", "clip", "--output", "vid"], "dir"),
        (["status", "vid"], "dir"),
        (["demo", "--output", "vid"], "dir"),
    ):
        assert [(item.type, item.value) for item in items(*words)] == [(kind, "vid")], words


def test_an_unknown_feature_is_no_error() -> None:
    assert "resnet" in completed("extract", "resnett", "--runtime", "")
    assert completed("weights", "fetch", "resnett", "--model", "") == []


def test_library_models_complete_once_cached(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TORCH_HOME", str(tmp_path))
    with monkeypatch.context() as patch:
        patch.setattr(disk_cache, "code_digest", lambda module: "an empty cache")
        patch.setattr(timm_family, "_list_names", lambda: timm.list_models("resnet*"))
        assert completed("extract", "timm", "--model", "resnet5") == []
        assert timm_family.Timm.list_models() == timm.list_models("resnet*")
        patch.setattr(timm_family, "_list_names", None)
        assert "resnet50" in completed("extract", "timm", "--model", "resnet5")
    assert "resnet50.a1_in1k" in timm_family.Timm.list_models()


def test_model_lists_match_the_catalogs() -> None:
    assert clip.Clip.list_models()[: len(clip.OPENAI_ARCHITECTURES)] == list(clip.OPENAI_ARCHITECTURES)
    assert raft.Raft.list_models() == list(raft.URLS)


COMPLETE = """
eval "$(_VIDEO_FEATURES_COMPLETE=bash_source video-features)"
complete -p video-features
COMP_WORDS=(video-features extract resnet --model resnet1) COMP_CWORD=4
_video_features_completion video-features
echo "${COMPREPLY[@]}"
"""


@pytest.mark.long
@pytest.mark.slow
@needs_program("bash")
def test_bash_completion_imports_no_model_libraries(tmp_path: Path) -> None:
    command = tmp_path / "video-features"
    libraries = "('torch', 'timm', 'open_clip', 'torchvision')"
    hook = f"lambda event, given: exit(given[0]) if event == 'import' and given[0] in {libraries} else None"
    code = f"import sys; sys.addaudithook({hook}); from video_features.__main__ import main; main()"
    command.write_text(f'#!/bin/bash\nexec {sys.executable} -c "{code}" "$@"\n')
    command.chmod(0o755)
    environment = {
        **os.environ,
        "PATH": f"{tmp_path}{os.pathsep}{os.environ['PATH']}",
        "PYTHONPATH": os.pathsep.join(sys.path),
    }
    run = subprocess.run(["bash", "-c", COMPLETE], capture_output=True, text=True, env=environment)
    assert run.stdout.splitlines() == [
        "complete -o nosort -F _video_features_completion video-features",
        "resnet18 resnet101 resnet152",
    ], run.stderr


def test_model_that_the_user_registers_in_timm_is_listed(monkeypatch: pytest.MonkeyPatch) -> None:
    assert "resnet18" in timm_family.Timm.list_models()
    monkeypatch.setattr(timm, "list_models", lambda: ["mine"])
    monkeypatch.setattr(timm, "is_model", lambda name: True)
    monkeypatch.setattr(timm, "model_entrypoint", lambda name: completed)
    assert "mine" in timm_family.Timm.list_models()
