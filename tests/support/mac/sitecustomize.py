"""Imitates a Mac on Linux, in every Python process that has this folder on PYTHONPATH.

- This project's code and tests read "darwin" from `sys.platform`. Libraries still read "linux".
- PyTorch reports that MPS is available. Using it fails.
- Processes start with `spawn`, and may have 256 open files.
- There is a folder /Users, and no table of mounts or control groups in /proc.
- A new file's name must be UTF-8, as on APFS. Unlike there, names are case-sensitive.
"""

import errno
import functools
import importlib
import os
import resource
import sys
from pathlib import Path

ROOT = Path(__file__).parents[3]
OWN_FOLDERS = tuple(f"{ROOT / name}{os.sep}" for name in ("src", "tests", "benchmarks", "examples"))
HOST_PLATFORM = sys.platform
MAX_OPEN_FILES = 256
# The position of the new name among the arguments of each audit event
CREATING_EVENTS = {"open": 0, "os.mkdir": 0, "os.rename": 1, "os.link": 1, "os.symlink": 1}

sys.path.append(str(ROOT / "tests/support/startup"))  # Python imports only the first `sitecustomize`
import network_guard  # noqa: E402, F401
from hidden_gpus import hide_from_libraries, patch_on_import  # noqa: E402


class MacSys(type(sys)):
    @property
    def platform(self):
        name = vars(self)["platform"]
        is_own_code = sys._getframe(1).f_code.co_filename.startswith(OWN_FOLDERS)
        is_set_by_test = name is not HOST_PLATFORM  # a test's "linux" is another object
        return "darwin" if is_own_code and not is_set_by_test else name

    @platform.setter
    def platform(self, name):
        vars(self)["platform"] = name

    def __reduce__(self):
        return importlib.import_module, ("sys",)  # as cloudpickle saves a plain module


def offer_mps(mps):
    mps.is_available = functools.cache(lambda: True)
    hide_from_libraries(mps)


def spawn_by_default(context):
    context._default_context._default_context = context._concrete_contexts["spawn"]


@functools.wraps(os.stat)
def stat_with_users_folder(path, *, stat=os.stat, **options):
    return stat("/tmp" if str(path) == "/Users" else path, **options)


def imitate_file_system(event, arguments):
    if event not in CREATING_EVENTS or isinstance(arguments[CREATING_EVENTS[event]], int):
        return
    path = os.fsdecode(arguments[CREATING_EVENTS[event]])
    if path in ("/proc/self/mounts", "/proc/self/cgroup"):
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)
    is_creating = event != "open" or arguments[2] & os.O_CREAT
    if is_creating and any("\udc80" <= character <= "\udcff" for character in path):
        raise OSError(errno.EILSEQ, os.strerror(errno.EILSEQ), path)


sys.__class__ = MacSys
os.stat = stat_with_users_folder
for functions in (os.supports_fd, os.supports_dir_fd, os.supports_follow_symlinks):
    functions.add(os.stat)
patch_on_import("torch.backends.mps", offer_mps)
patch_on_import("multiprocessing.context", spawn_by_default)
resource.setrlimit(resource.RLIMIT_NOFILE, (MAX_OPEN_FILES, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
sys.addaudithook(imitate_file_system)
