"""The reading guide of docs/architecture.md agrees with the trace of a real `extract resnet`."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest
import torch
from torchvision.models import resnet18

from support.media.media_files import gray_frames, write_video
from video_features.models import registry

ROOT = Path(__file__).parents[2]
PACKAGE = ROOT / "src" / "video_features"
COMMAND = "extract resnet a.mp4 --model resnet18 --weights resnet.pth --device cpu --runtime torch --no-isolate"


def read_section(title: str) -> str:
    page = (ROOT / "docs" / "architecture.md").read_text(encoding="utf-8")
    return page.partition(f"# {title}\n")[2].partition("\n#")[0]


def list_steps() -> list[tuple[str, str]]:
    """Return the file and the function of each row of the page's first table."""
    return re.findall(r"^\| \d \| `(\S+)` \| `(?:\w+\.)?(\w+)` \|", read_section("Start here"), flags=re.MULTILINE)


def list_unread_packages() -> list[str]:
    rows = [line for line in read_section("What you can leave unread").splitlines() if line.startswith("|")]
    return re.findall(r"`(\S+/)`", "\n".join(rows))


def test_files_functions_and_packages_exist() -> None:
    assert len(list_steps()) == 8
    for file, function in list_steps():
        assert f"def {function}(" in (PACKAGE / file).read_text(encoding="utf-8")
    assert list_unread_packages()
    assert [package for package in list_unread_packages() if not (PACKAGE / package).is_dir()] == []


@pytest.mark.long
@pytest.mark.slow
def test_run_takes_the_steps_in_order_and_avoids_the_unread_packages(tmp_path: Path) -> None:
    torch.save(resnet18().state_dict(), tmp_path / "resnet.pth")
    write_video(tmp_path / "a.mp4", gray_frames(4))
    tracer = ROOT / "tests" / "support" / "traced_command.py"
    subprocess.run([sys.executable, tracer, "calls.json", *COMMAND.split()], cwd=tmp_path, check=True)
    calls = [(file, function) for file, function in json.loads((tmp_path / "calls.json").read_text(encoding="utf-8"))]

    assert [call for call in calls if call in list_steps()] == list_steps()

    unread = list_unread_packages()
    for family in registry.installed():
        if family != "resnet":
            unread += [f"models/{family}/", f"models/{family}.py"]
    assert [(file, function) for file, function in calls if file.startswith(tuple(unread))] == []
