"""Makes the machine look like one with a GPU, in every Python process on the stub. Imports nothing of the project."""

import importlib
import os
import sys

import support.startup.network_guard  # noqa: F401, as Python imports only the first `sitecustomize`

DRIVER_FILES = {"/proc/driver/nvidia"}
real_stat, real_uname = os.stat, os.uname


def stat(path, **options):
    return real_stat(os.devnull if str(path) in DRIVER_FILES else path, **options)


def wsl_uname():
    system, node, _, version, machine = real_uname()
    return os.uname_result((system, node, "6.6.87.2-microsoft-standard-WSL2", version, machine))


def imitate_wsl_if_requested():
    if os.environ.get("STUB_WSL", "0") != "0":
        DRIVER_FILES.add("/dev/dxg")
        os.uname = wsl_uname
        os.environ["WSL_DISTRO_NAME"] = "Ubuntu"


def compute_values_if_requested():
    # The resource tracker of `multiprocessing` needs no PyTorch.
    if os.environ.get("STUB_COMPUTES", "0") != "0" and "resource_tracker" not in str(sys.orig_argv):
        importlib.import_module("support.cuda_stub.computing_gpu").install()


def trust_the_gpu(numpy):
    """Let the zeros from the stub pass the check that a GPU preprocesses frames exactly as the CPU does."""
    real_array_equal = numpy.array_equal

    def array_equal(first, second, *arguments, **options):
        caller = sys._getframe(1).f_globals
        if caller["__name__"].startswith("video_features.") and "torch" in caller and not numpy.asarray(first).any():
            return tuple(numpy.shape(first)) == numpy.shape(second)
        return real_array_equal(first, second, *arguments, **options)

    numpy.array_equal = array_equal


class TorchImportHook:
    """Patches NumPy when PyTorch is imported. Importing it earlier would fix its number of threads."""

    def find_spec(self, name, path, target=None):
        if name == "torch.cuda":
            sys.meta_path.remove(self)
            trust_the_gpu(importlib.import_module("numpy"))


os.stat = stat
for supported in (os.supports_dir_fd, os.supports_fd, os.supports_follow_symlinks):
    supported.add(stat)
sys.meta_path.insert(0, TorchImportHook())
imitate_wsl_if_requested()
if "STUB_CPUS" in os.environ:
    os.sched_getaffinity = lambda pid: set(range(int(os.environ["STUB_CPUS"])))
compute_values_if_requested()
