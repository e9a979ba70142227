"""Runs of a release, with each way to store features that tests/support/outputs/legacy_formats.py leaves out.

The folders were written once, each with its release and that release's copy of this script. Do not write them again.
"""

import shlex
from pathlib import Path

from click.testing import CliRunner, Result

from support.outputs import legacy_outputs
from video_features.cli.main import cli

GOLDEN = Path(__file__).parents[2] / "golden"
FOLDERS = {"4e76200": GOLDEN / "earlier_runs", "99bda59": GOLDEN / "earlier_runs_99bda59"}
GIVEN = "--source-fps 25 --weights weights.bin --device cpu --assume-unchanged"
COMMANDS = {  # {output folder: the rest of the command}
    "int8": "trouble frames --dtype int8",
    "int8-hdf5": "trouble frames --dtype int8 --format save_hdf5",
    "int8-webdataset": "trouble frames --dtype int8 --format save_webdataset",
    "float16": "trouble frames --dtype float16",
    "float16-parquet": "trouble frames --dtype float16 --format save_parquet",
    "mirror": "trouble frames other/frames --layout mirror --input-root .",
    "parts": "trouble --from-list parts.csv",
    "recipe": "--recipe mine.yaml frames",
    "failed": "trouble frames missing.mp4",
}


def prepare(folder: Path) -> None:
    """Write two folders of three images, and the other inputs of the commands."""
    legacy_outputs.frames_folder(folder)
    legacy_outputs.frames_folder(folder / "other")
    (folder / "weights.bin").write_bytes(b"one")
    (folder / "parts.csv").write_text("path,start_seconds,end_seconds,id\nframes,0.04,0.12,\nframes,,0.05,first\n")
    (folder / "mine.yaml").write_text(
        'feature: trouble\nfiles:\n  - path: "{video}_half.npy"\n    array: {of: trouble, dtype: float16}\n'
        '  - path: "{video}.npz"\n    arrays: {features: trouble}\n'
    )


def run_saved_command(name: str) -> Result:
    """Run the command of an output folder, in the current folder."""
    return CliRunner().invoke(cli, ["extract", *shlex.split(f"{COMMANDS[name]} {GIVEN} --output {name}")])
