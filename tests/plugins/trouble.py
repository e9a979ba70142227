"""Trouble: the mean of each colour channel of a picture; some pictures hang or crash the process.

A white picture crashes the process, and a black picture hangs the process. A weights file other than the default causes
a warning with the text of the file, and leaves an empty file `loaded_PROCESS` beside the weights. If the text is
`crash`, loading the weights then crashes the process. If the text ends in `together`, loading waits, for at most a
minute, until another process loads the weights too. If the text starts with `sick`, the first
process to load the weights runs out of memory on every frame. Any process does so on a pure red frame.

Environment variables:
TROUBLE_SECONDS: the time that every other picture takes
TROUBLE_TRACE: a file that gets a line for each other picture: the process ID, red (the video) and green (the frame)
"""

import ctypes
import logging
import os
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
import numpy.typing as npt

from plugins import colour
from video_features.media import RGB
from video_features.models.base import FrameModel
from video_features.weights import Weights

if TYPE_CHECKING:
    from torch import nn

log = logging.getLogger(__name__)
is_sick = False


def load_troubled_model(path: Path) -> nn.Module:
    global is_sick
    if path.suffix != ".py":
        if path.read_text().startswith("sick"):
            with suppress(FileExistsError):
                (path.parent / "sick").touch(exist_ok=False)
                is_sick = True
        log.warning("these weights are %s", path.read_text())
        (path.parent / f"loaded_{os.getpid()}").touch()
        if path.read_text() == "crash":
            crash()
        deadline = time.monotonic() + 60
        while path.read_text().endswith("together") and time.monotonic() < deadline:
            if len(list(path.parent.glob("loaded_*"))) > 1:
                break
            time.sleep(0.05)
    return colour.build_identity(path)


def crash() -> None:
    if sys.platform == "win32":  # there, ctypes turns an access violation into an exception
        ctypes.windll.kernel32.ExitProcess(0xC0000005)  # the exit code of an access violation
    ctypes.string_at(0)


def mean(rgb: RGB) -> npt.NDArray[np.float32]:
    if rgb.min() > 250:
        crash()
    if is_sick or (rgb == (255, 0, 0)).all():
        raise MemoryError("Unable to allocate 20.0 MiB")
    if rgb.max() < 5:
        time.sleep(3600)
    if trace := os.environ.get("TROUBLE_TRACE"):
        with Path(trace).open("a") as file:
            file.write(f"{os.getpid()} {rgb[0, 0, 0]} {rgb[0, 0, 1]}\n")
    time.sleep(float(os.environ.get("TROUBLE_SECONDS", "0")))
    return rgb.mean(axis=(0, 1)).astype(np.float32)


class Trouble(FrameModel):
    name = "trouble"
    dimension = 3
    transform = mean
    weights = Weights(path=Path(__file__))

    def build_model(self, checkpoint: Path) -> nn.Module:
        return load_troubled_model(checkpoint)
