"""The inputs of `tests/golden/earlier_families`: outputs of release 658f94d for the plug-ins in `old_families`.

The folder was written once with that release installed. Do not write it again.
"""

from __future__ import annotations

import os
import wave
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt

FOLDER = Path(__file__).parents[1] / "golden" / "earlier_families"
# A weight of 2 × identity and a bias of 1. The outputs record its hash, and `torch.save` differs between systems.
WEIGHTS = Path(__file__).with_name("old_families") / "bright.pth"
FAMILIES = ("brightness", "clips", "change", "over_change", "level")
MODIFIED_NS = 1_790_000_000_123_456_789  # of the audio file


def frames() -> npt.NDArray[np.uint8]:
    """uint8 (8, 24, 32, 3): a gradient that moves to the right and gets brighter."""
    y, x = np.mgrid[:24, :32]
    image = np.stack([4 * x, 5 * y, 2 * x + 2 * y], axis=2)
    return np.stack([np.roll(image, 3 * k, axis=1) + 10 * k for k in range(8)]).astype(np.uint8)


def write_tone(folder: Path) -> Path:
    """Write 0.55 s of a 24-bit tone, so quiet that rounding to 16 bits changes it."""
    t = np.arange(8_800)
    path = folder / "tone.wav"
    with wave.open(str(path), "wb") as file:
        file.setparams((1, 3, 16_000, 0, "NONE", ""))
        samples = (t / 4 * np.sin(0.2 * t)).astype("<i4")
        file.writeframes(samples.view(np.uint8).reshape(-1, 4)[:, :3].tobytes())
    os.utime(path, ns=(MODIFIED_NS, MODIFIED_NS))
    return path


def calls(folder: Path) -> dict[str, tuple[Any, dict[str, Any]]]:
    """Return the sources and the settings for each family."""
    moving = {"moving": frames()}
    return {
        "brightness": (moving, {"weights": WEIGHTS, "extraction_fps": 10, "show_pred": True}),
        "clips": (moving, {"tail": "pad", "show_pred": True}),
        "change": (moving, {"side_size": 16, "flow_dtype": "float16", "times": 3}),
        "over_change": (moving, {}),
        "level": (write_tone(folder), {"tail": "pad"}),
    }
