"""Hides the machine's GPUs, so that a test that names no device gets the CPU, also in the processes that it starts.

The GPUs are hidden while the environment has `HIDE_VARIABLE`. The fixture `real_gpus` removes that variable. A test
that simulates a GPU replaces the functions that this module wraps.
"""

import functools
import importlib.util
import os
import sys

HIDE_VARIABLE = "TEST_HIDE_GPUS"


class PatchingFinder:
    """Calls `patch(module)` right after a module is imported."""

    def __init__(self, name, patch):
        self._name = name
        self._patch = patch

    def find_spec(self, name, path=None, target=None):
        if name != self._name:
            return None
        sys.meta_path.remove(self)
        spec = importlib.util.find_spec(name)
        execute = spec.loader.exec_module

        def execute_and_patch(module):
            execute(module)
            self._patch(module)

        spec.loader.exec_module = execute_and_patch
        return spec


def patch_on_import(name, patch):
    """Patch a module without importing it: some tests check that a process never imports PyTorch."""
    if name in sys.modules:
        patch(sys.modules[name])
    else:
        sys.meta_path.insert(0, PatchingFinder(name, patch))


def hide_from_package(devices):
    may_have_gpu = devices.may_have_gpu

    @functools.wraps(may_have_gpu)
    def may_have_visible_gpu(root=None):
        is_this_machine = root is None
        if is_this_machine and HIDE_VARIABLE in os.environ:
            return False
        return may_have_gpu(root)

    devices.may_have_gpu = may_have_visible_gpu


def hide_from_libraries(mps):
    """Hide MPS from the libraries that choose their own device, and from tests that simulate only CUDA."""
    is_available = mps.is_available

    @functools.wraps(is_available)
    def is_visible():
        return HIDE_VARIABLE not in os.environ and is_available()

    mps.is_available = is_visible


patch_on_import("video_features.runtimes.devices", hide_from_package)
patch_on_import("torch.backends.mps", hide_from_libraries)
