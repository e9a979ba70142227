"""Keeps eager PyTorch from needing a C compiler.

PyTorch 2.14 overrides `bmm` with a Triton kernel if it computes an outer product, as many rotary embeddings do. On its
first use, Triton compiles a C extension into a cache folder. If that fails, PyTorch does not fall back to cuBLAS.
"""

import logging
import os
import shutil
import sysconfig
from pathlib import Path

from .._utils.process import is_own_process
from .devices import Device

log = logging.getLogger(__name__)


def disable_triton_overrides(device: Device) -> None:
    """Make eager operations use PyTorch's precompiled kernels. torch.compile still uses Triton.

    The switch is process-wide, so a user's program keeps the overrides unless they cannot be compiled.
    """
    if device.type != "cuda":
        return
    import torch

    overrides = getattr(torch.backends, "python_native", None)  # older versions have none
    if overrides is None or not overrides.triton.enabled:
        return
    if is_own_process() or not _can_build_extensions():
        log.debug("Disabling PyTorch's Triton overrides of eager operations")
        overrides.triton.disable()


def _can_build_extensions() -> bool:
    """Return whether Triton would find a C compiler and Python's headers."""
    compilers = [os.environ["CC"]] if "CC" in os.environ else ["gcc", "clang"]
    return any(map(shutil.which, compilers)) and Path(sysconfig.get_path("include"), "Python.h").is_file()
