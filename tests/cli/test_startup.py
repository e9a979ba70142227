"""Startup imports: help pages and usage errors must not wait for heavy libraries."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner

from video_features import SettingsError
from video_features.cli.main import cli
from video_features.models import registry
from video_features.runner.engines import forkserver

MAIN = str(Path(__file__).parents[2] / "main.py")
HEAVY = {"torch", "torchvision", "timm", "open_clip", "scipy", "huggingface_hub"}


def imported(*arguments: str) -> set[str]:
    """Run Python with these arguments, and return the packages that it imported."""
    run = subprocess.run([sys.executable, "-X", "importtime", *arguments], capture_output=True, text=True, check=True)
    names = re.findall(r"^import time:.*\|\s*(\w+)", run.stderr, re.MULTILINE)
    return set(names)


def test_package_and_help_import_no_model_libraries() -> None:
    package = imported("-c", "import video_features")
    assert "video_features" in package and not package & {*HEAVY, "numpy"}
    for command in (("-m", "video_features"), (MAIN,)):
        packages = imported(*command, "--help")
        assert "click" in packages and not packages & {*HEAVY, "av"}


@pytest.mark.slow
def test_quality_imports_no_runtime(carphone: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "empty"))
    arguments = ["extract", "quality", str(carphone), "--device", "cpu", "-o", str(tmp_path / "out")]
    packages = imported("-m", "video_features", *arguments)  # the workers inherit `-X importtime`
    assert "cv2" in packages and not packages & {"torch", "openvino", "packaging"}


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("extract i3d a.mp4", "any device"),
        ("-v extract i3d a.mp4 -o cpu", "any device"),
        ("extract --config=a.yml", "any device"),
        ("extract i3d a.mp4 --device cpu", "cpu"),
        ("extract i3d --device=cpu a.mp4", "cpu"),
        ("extract i3d a.mp4 --devices cpu,cpu", "cpu"),
        ("extract i3d a.mp4 --devices=cpu,cuda:0", "any device"),
        ("feature_type=i3d video_paths=a.mp4", "any device"),
        ("config=a.yml", "any device"),
        ("feature_type=i3d video_paths=a.mp4 device=cuda:0 dry_run=false", "any device"),
        ("device=cpu feature_type=i3d video_paths=a.mp4 --verbose", "cpu"),
        ("feature_type=i3d video_paths=a.mp4 device='cpu'", "cpu"),
        ("feature_type=i3d video_paths=a.mp4 devices=[cpu,cpu]", "cpu"),
        *((f"extract i3d a.mp4 {option}", None) for option in ("-h", "--dry-run", "--no_isolate", "--engine=ray")),
        *((f"config=a.yml {word}", None) for word in ("--help", "dry_run=True", "isolate=no", "engine=ray")),
        *((line, None) for line in ("", "extract i3d", "feature_type=i3d", "search a=b c=d", "--feature_type i3d")),
    ],
)
def test_both_syntaxes_start_the_fork_server_early(
    line: str, expected: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    started = []
    monkeypatch.setattr(
        forkserver, "start_forkserver", lambda on_cpu, features: started.append("cpu" if on_cpu else "any device")
    )
    forkserver.prestart_forkserver(line.split())
    assert started == ([expected] if expected else [])


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="other systems have no fork server")
@pytest.mark.parametrize("command", [("-m", "video_features"), (MAIN,)], ids=["video-features", "main.py"])
def test_key_value_syntax_starts_the_fork_server_before_the_cli(
    command: tuple[str, ...], carphone: Path, tmp_path: Path
) -> None:
    words = ["feature_type=quality", f"video_paths={carphone}", "isolate=true", "device=cpu"]
    arguments = [sys.executable, "-X", "importtime", *command, *words]
    run = subprocess.run(arguments, capture_output=True, text=True, check=True, cwd=tmp_path)
    modules = re.findall(r"^import time:.*\|\s*([\w.]+)", run.stderr, re.MULTILINE)
    assert modules.index("multiprocessing.forkserver") < modules.index("click")
    assert "cv2" in modules and not {"torch", "openvino"}.intersection(modules)


# Layers that each process of a run imports, and libraries that a run over local files may not need.
LIGHT = (
    "media, outputs.sink_factory, outputs.readers.load_features, runtimes.devices, runtimes.memory_budget, "
    "runtimes.thread_pools, settings, weights"
)
RARE = {"yaml", "tqdm", "fsspec", "aiohttp", "soxr", "safetensors", "asyncio", "ssl", "psutil", "wcwidth"}


def test_lower_layers_import_libraries_lazily() -> None:
    modules = ", ".join(f"video_features.{module}" for module in LIGHT.split(", "))
    code = f"import sys, {modules}; print(*sys.modules)"  # without click, which imports more
    packages = set(subprocess.run([sys.executable, "-c", code], capture_output=True, text=True).stdout.split())
    code = "import sys, filelock; print(*sys.modules)"  # older versions import asyncio
    packages -= set(subprocess.run([sys.executable, "-c", code], capture_output=True, text=True).stdout.split())
    assert {"video_features.media", "numpy"} <= packages and not packages & {*HEAVY, *RARE}


# Runs one command after the other. Prints each one's output and exit status, and the packages imported so far.
RUN_COMMANDS = """
import contextlib, io, json, sys
from video_features.cli import reference
from video_features.cli.main import cli

commands, heavy = map(json.loads, sys.argv[1:])
ends = []
for words in commands:
    with contextlib.redirect_stdout(io.StringIO()) as output, contextlib.redirect_stderr(output):
        try:
            status = reference.main(words[1:]) if words[0] == "main.py" else cli.main(words)
        except SystemExit as end:
            status = end.code
    ends.append([output.getvalue(), status, [name for name in heavy if name in sys.modules]])
print(json.dumps(ends))
"""
HELP = {
    "--help": "First steps",
    "extract --help": "siglip",
    "models": "torchvision_video",
    "status --help": "FOLDER",
    "weights --help": "fetch",
    "main.py --help": "feature_type=FEATURE",
    **{f"extract {name} --help": "--batch-size" for name in registry.names()},
    "extract clip,r21d --help": "--r21d.stack-size",
}
USAGE_ERRORS = {
    "extract resnett a.mp4": "did you mean resnet",
    "extract resnet a.mp4 --modle-name x": "did you mean --model?",
    "extract resnet": "no videos",
    "extract resnet a.mp4 --batch-size two": "--batch-size must be a whole number",
    "extract s3d a.mp4 --stack-size 5": "s3d needs a --stack-size of at least 13",
    "extract i3d a.mp4 --flow-type rft --dry-run": "--flow-type 'rft'",
    "extract raft a.mp4 --flow-dtype half": "unknown --flow-dtype 'half'",
    "extract resnet a.mp4 --layout mirror": "must be given together",
    "models resnett": "did you mean resnet",
    "weights list resnett": "did you mean resnet",
    "main.py feature_type=resnett video_paths=a.mp4": "did you mean resnet",
    "main.py feature_type=resnet video_paths=a.mp4 modle_name=x": "did you mean model_name?",
    "main.py feature_type=resnet video_paths=a.mp4 batch_size=two": "batch_size must be a whole number",
}
MISSING_INPUTS = {
    "extract resnet --from-list nowhere.txt": "no such file",
    "main.py feature_type=resnet file_with_video_paths=nowhere.txt": "no such file",
}


def test_help_and_usage_errors_import_no_model_libraries() -> None:
    commands = {**dict.fromkeys(HELP, 0), **dict.fromkeys(USAGE_ERRORS, 2), **dict.fromkeys(MISSING_INPUTS, 1)}
    messages = {**HELP, **USAGE_ERRORS, **MISSING_INPUTS}
    given = json.dumps([command.split() for command in commands]), json.dumps(sorted(HEAVY))
    ends: Any = subprocess.check_output([sys.executable, "-c", RUN_COMMANDS, *given], text=True)
    for (command, expected_status), (output, status, packages) in zip(commands.items(), json.loads(ends), strict=True):
        assert messages[command] in output and (status or 0) == expected_status, f"{command}: {output}"
        assert not packages, f"{command} imports {packages}"


RECORD_IMPORTS = """
import os, sys
def record(event, arguments):
    if event == "import" and arguments[0] in ("torch", "torchvision", "timm", "open_clip"):
        with open(os.environ["IMPORTS"], "a") as file:
            file.write(f"{os.getpid()} {arguments[0]}\\n")
sys.addaudithook(record)
"""


@pytest.mark.long
@pytest.mark.slow
def test_pytorch_is_imported_once_by_the_first_command_and_never_later(tmp_path: Path, carphone: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(RECORD_IMPORTS)
    imports = tmp_path / "imports.txt"
    environment = {
        **os.environ,
        "PYTHONPATH": os.pathsep.join([str(tmp_path), *sys.path]),  # for worker processes, too
        "IMPORTS": str(imports),
        "TORCH_HOME": str(tmp_path / "torch"),
    }
    command = [sys.executable, "-m", "video_features", "extract", "timm", str(carphone), "--device", "cpu"]
    command += ["--model", "tf_efficientnet_lite0", "--fps", "1"]
    rows = []
    for run in ("cold", "warm"):
        imports.write_text("")
        output = tmp_path / run
        subprocess.run([*command, "--output", str(output)], env=environment, check=True)
        processes = {line for line in imports.read_text().splitlines() if line.endswith(" torch")}
        assert len(processes) == (run == "cold"), imports.read_text()
        rows.append(np.load(next(output.rglob("*_timm.npy"))))
    assert len(rows[0]) == 4 and np.array_equal(*rows)


def family_file(folder: Path, monkeypatch: pytest.MonkeyPatch, text: str) -> str:
    """Register the feature `other` with a module of this text. Return the name of the module."""
    module = f"other_{abs(hash(text))}"
    (folder / f"{module}.py").write_text(text)
    monkeypatch.syspath_prepend(folder)
    monkeypatch.setitem(registry._modules(), "other", module)
    return module


def test_family_import_error_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    family_file(tmp_path, monkeypatch, "import no_such_library\nSettings = no_such_library.Settings\n")
    with pytest.raises(SettingsError, match=r"other: its package cannot be imported .*no_such_library"):
        registry.family("other")
    assert "cannot be imported" in CliRunner().invoke(cli, ["extract", "other", "--help"]).stderr
