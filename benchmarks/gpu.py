"""Measures every model family on an NVIDIA GPU, also on an offline machine.

    python benchmarks/gpu.py [--minutes 9.5] [--only resnet50,decoding] [--results gpu.json]
    python benchmarks/gpu.py --pack FOLDER     # everything another machine needs besides PyTorch and transformers
    python benchmarks/gpu.py --write           # puts the saved results into benchmarks/README.md

Each part runs in its own process, and its results are saved immediately. A part starts only if enough time is left;
rerunning the command resumes. In a folder from `--pack`, the first command also installs the packed wheels. With
`--device cpu`, each part does just enough to show that it runs. In a checkout, a GPU needs `pip install nvidia-ml-py`.
"""

import argparse
import datetime
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "tests"))
from support.models.family_cases import FAMILIES

ROOT = Path(__file__).resolve().parents[1]
RESULTS = Path(__file__).with_suffix(".json")
WHEELS, PACKAGES = ROOT / "wheels", ROOT / "packages"
# The time limit of each part in seconds, in the order of execution. Most are cases of gpu_cases.py.
PARTS = {
    "decoding": 120,
    "processes": 240,
    **{name: case.limit_seconds for family in FAMILIES.values() for name, case in family.benchmarks.items()},
}
MACHINE_SECONDS = 60
PACKED_FILES = (
    "src/**/*",
    "benchmarks/*.py",
    "tests/support/models/family_cases.py",
    "tests/support/models/synthetic_weights.py",
    "tests/support/models/random_checkpoints.py",
    "tests/golden/*.json",
)
# The requirements that PyTorch, torchvision and transformers do not install, plus the videos and NVML.
PACKED_REQUIREMENTS = (
    *("av", "certifi", "charset-normalizer", "ftfy", "nvidia-ml-py", "open_clip_torch", "requests", "scikit-video"),
    *("budoux", "psutil", "soxr", "tiktoken", "timm", "urllib3", "wcwidth"),
)
PLATFORMS = ("manylinux_2_28_x86_64", "manylinux_2_27_x86_64", "manylinux2014_x86_64")
CPU_SLOWDOWN = 10  # the factor on the time limits for a CPU


def pack(folder: Path, packages: Sequence[str], python: str) -> None:
    """Copy the code and the shapes of the synthetic weights into a new folder, with wheels for Linux on x86-64.

    `packages` are pinned to the versions installed here. `python` is the other machine's version.
    """
    if folder.exists() and any(folder.iterdir()):
        raise SystemExit(f"{folder} is not empty: --pack needs a new folder")
    for file in (found for pattern in PACKED_FILES for found in ROOT.glob(pattern)):
        if file.is_file() and "__pycache__" not in file.parts:
            target = folder / file.relative_to(ROOT)
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, target)
    installed = folder / "src" / "video_features.dist-info"  # the outputs' metadata includes our version
    installed.mkdir(exist_ok=True)
    (installed / "METADATA").write_text(f"Name: video_features\nVersion: {version('video_features')}\n")
    if packages:
        platforms = [word for name in PLATFORMS for word in ("--platform", name)]
        options = ["--only-binary=:all:", "--no-deps", "--python-version", python, *platforms]
        if not pip("download", "--dest", str(folder / WHEELS.name), *options, *map(pin_version, packages)):
            raise SystemExit(f"pip got no wheels for Python {python}: remove {folder}; check --python and --packages")


def pin_version(package: str) -> str:
    try:
        return f"{package}=={version(package)}"
    except PackageNotFoundError:
        return package


def unpack() -> None:
    """Unpack the wheels of a packed folder, the first time, and let this process and its parts import them."""
    wheels = [str(wheel) for wheel in WHEELS.glob("*.whl") if not PACKAGES.exists()]
    if wheels and not pip("install", "--no-index", "--no-deps", "--target", str(PACKAGES), *wheels):
        python = "{}.{}".format(*sys.version_info)
        raise SystemExit(f"the wheels cannot be unpacked; for this Python, pack a new folder with --python {python}")
    folders = [str(PACKAGES), str(ROOT / "src")]
    sys.path[:0] = folders
    os.environ["PYTHONPATH"] = os.pathsep.join([*folders, os.environ.get("PYTHONPATH", "")])


def pip(*words: str) -> bool:
    """Run pip, which prints its errors. Return False if it fails."""
    return not subprocess.call([sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", *words])


def run_part(part: str, device: str, seconds: float) -> list[dict[str, Any]]:
    """Run a part in a new process, and return what it printed until it ended or timed out."""
    ended = ""
    try:
        with tempfile.TemporaryDirectory(prefix="gpu") as folder:  # the weights of all parts would take over 10 GB
            command = [sys.executable, str(Path(__file__).with_name("gpu_parts.py")), part, folder, device]
            process = subprocess.run(command, stdout=subprocess.PIPE, timeout=seconds)
        printed = process.stdout
        if process.returncode:
            ended = f"ended with exit status {process.returncode}"
    except subprocess.TimeoutExpired as error:
        printed, ended = error.stdout or b"", f"did not end within {seconds:.0f} s"
    found = [json.loads(line) for line in printed.splitlines() if line.startswith(b"{")]
    return [*found, {"error": ended}] if ended else found


def measure(names: Sequence[str] | None, path: Path, device: str, minutes: float) -> bool:
    """Run parts while there is time, and save the results of each. Return False if a result is an error.

    If `names` is None, the parts without results are run.
    """
    deadline, slower = time.monotonic() + 60 * minutes, CPU_SLOWDOWN if device == "cpu" else 1
    unpack()
    saved = load_results(path)
    machine, *_ = run_part("machine", device, MACHINE_SECONDS * slower)
    if "error" in machine:
        raise SystemExit(f"{device} cannot be measured ({machine['error']}); --device cpu is a trial without a GPU")
    if saved.get("machine") != machine:
        if has_gpu_results(saved):
            raise SystemExit(f"{path} has the results of {saved['machine']}, not {machine}: give other --results")
        saved = {"machine": machine, "days": [], "parts": {}}
    left = []
    for part in names or [part for part in PARTS if part not in saved["parts"]]:
        seconds = PARTS[part]
        if time.monotonic() + seconds > deadline:
            left.append(part)
            continue
        saved["parts"][part] = run_part(part, device, seconds * slower)
        saved["days"] = sorted({*saved["days"], datetime.date.today().isoformat()})
        path.write_text(json.dumps(saved, indent=1) + "\n", encoding="utf-8")
        print(part, *saved["parts"][part], sep="\n  ", flush=True)
    if left:
        needed = (max(PARTS[part] for part in left) + MACHINE_SECONDS) / 60
        print(
            f"No time was left for some parts. Continue with --only {','.join(left)} and --minutes {needed:.0f} or more"
        )
    if failed := [part for part, lines in saved["parts"].items() if any("error" in line for line in lines)]:
        print(f"With errors; to measure them again: --only {','.join(failed)}")
    return not failed


def load_results(path: Path) -> dict[str, Any]:
    return json.loads(path.read_text(encoding="utf-8")) if path.exists() else {}


def has_gpu_results(saved: dict[str, Any]) -> bool:
    """Return False for no results, and for those of a trial on the CPU."""
    return bool(saved) and "cuda" in saved["machine"]["device"]


def parse_parts(only: str | None) -> list[str] | None:
    """Return the names of parts, None for all. Raises SystemExit for an unknown one."""
    names = None if only is None else only.split(",")
    if unknown := [name for name in names or [] if name not in PARTS]:
        raise SystemExit(f"unknown part {', '.join(unknown)}; known parts: {', '.join(PARTS)}")
    return names


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--device", default="cuda:0")
    parser.add_argument("--minutes", type=float, default=9.5, help="the time limit of this command")
    parser.add_argument("--only", help=f"comma-separated parts to measure, even if done: {', '.join(PARTS)}")
    parser.add_argument("--results", type=Path, default=RESULTS, help="the file that keeps all results")
    parser.add_argument("--write", action="store_true", help="measure nothing: write benchmarks/README.md")
    parser.add_argument("--pack", type=Path, metavar="FOLDER", help="measure nothing: pack for another machine")
    parser.add_argument(
        "--packages",
        default=",".join(PACKED_REQUIREMENTS),
        help="with --pack: what the other machine lacks  [default: %(default)s]",
    )
    parser.add_argument("--python", default="3.14", help="with --pack: its Python version  [default: %(default)s]")
    options = parser.parse_args()
    if options.pack:
        pack(options.pack, [name for name in options.packages.split(",") if name], options.python)
        print(f"On Linux with Python {options.python} (--python), run: python {options.pack}/benchmarks/gpu.py")
    elif options.write:
        if not (ROOT / "docs").exists():
            raise SystemExit(f"--write needs docs/: copy {options.results} to benchmarks/ of a checkout")
        if not has_gpu_results(saved := load_results(options.results)):
            raise SystemExit(f"{options.results} has no results of a GPU: measure first, without --write")
        import gpu_report

        gpu_report.write(saved)
    elif not measure(parse_parts(options.only), options.results, options.device, options.minutes):
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
