"""The same outputs in each format version, as files and as a shard.

`tests/golden/format_1` was generated with 0.15.0, and `format_2` with the commit that added it. Never regenerate them.
`expected.json` has each output's digest and fingerprint as that release computed them. For a new version, run:

    PYTHONPATH=tests python -m support.outputs.format_versions tests/golden/format_N
"""

import json
import shutil
import sys
import tempfile
from pathlib import Path
from typing import Any

from support.outputs.legacy_outputs import frames_folder
from video_features import extract, open_index
from video_features.models import registry
from video_features.results import Outcome

GOLDEN = Path(__file__).parents[2] / "golden"
FORMATS = ("numpy", "safetensors")


def extract_trouble(videos: list[Path], output: Path, **settings: Any) -> list[Outcome]:
    """Run the command that wrote the folder `output`, which is named after its format."""
    weights = output.with_name("weights.bin")
    weights.write_bytes(b"one")
    settings |= {"format": output.name, "weights": weights, "source_fps": 25, "device": "cpu", "runtime": "torch"}
    return list(extract(videos, "trouble", output=output, **settings))


def read_identifiers(output: Path) -> dict[str, list[str]]:
    """Return the digest and the fingerprint of each output, by name."""
    return {
        saved.name: [saved.digest, saved.metadata.provenance.get_fingerprint()]
        for saved in open_index(output).listing.outputs
    }


def main(golden: Path) -> None:
    modules = {**registry._modules(), "trouble": "plugins.trouble"}
    registry._modules = lambda: modules  # type: ignore[assignment]
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        frames = frames_folder(folder)
        expected = {}
        for format in FORMATS:
            extract_trouble([frames], folder / format)
            expected[format] = read_identifiers(folder / format)
            shutil.copytree(folder / format, golden / format, ignore=shutil.ignore_patterns("configs"))
    (golden / "expected.json").write_text(json.dumps(expected, indent=2) + "\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
