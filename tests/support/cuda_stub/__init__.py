"""A stub of CUDA on which PyTorch's CUDA build runs without a GPU. See README.md."""

import ctypes
import hashlib
import importlib.metadata
import importlib.util
import os
import re
import shutil
import subprocess
import sys
import tempfile
from functools import cache
from pathlib import Path

HERE = Path(__file__).resolve().parent
TESTS = HERE.parents[1]
TORCH_LIBRARIES = ("libc10_cuda.so", "libtorch_cuda.so", "libtorch_python.so")
CUDA_IMPORT = re.compile(r" U ((?:__cuda|cuda[A-Z]|cublas|cudnn)\w*)")
NVML_NAME = re.compile(rb"\0(nvml[A-Z]\w+)(?=\0)")  # PyTorch looks these up by name


class Counters(ctypes.Structure):
    """The counters of one process, as in stub.c."""

    NAMES = "contexts reserved peak pinned kernels spins sleeps captures replays ooms illegal"
    _fields_ = tuple((name, ctypes.c_long) for name in NAMES.split())

    @property
    def gpus(self):
        """The GPUs on which the process has a context."""
        return [index for index in range(self.contexts.bit_length()) if self.contexts >> index & 1]

    def __str__(self):
        return " ".join([f"gpus={self.gpus}", *(f"{name}={getattr(self, name)}" for name in self.NAMES.split()[1:])])


def read_counters(folder):
    """Return the counters of each process that called CUDA, from the folder that STUB_COUNTERS named."""
    return [Counters.from_buffer_copy(file.read_bytes()) for file in sorted(Path(folder).iterdir())]


def get_own_counters():
    """Return a snapshot of the counters of this process, which must run on the stub."""
    function = ctypes.CDLL("libcuda.so.1").stub_counters
    function.restype = ctypes.POINTER(Counters)
    return Counters.from_buffer_copy(function().contents)


def find_package(name):
    return Path(importlib.util.find_spec(name).origin).parent


def get_include_folders():
    """The runtime's wheel lacks the `crt` headers that it includes; Triton has them."""
    site = find_package("torch").parent
    return [site / "nvidia/cu13/include", site / "triton/backends/nvidia/include"]


def find_missing_requirement():
    """Return why the stub cannot be built here, or None if it can."""
    if sys.platform != "linux":
        return "the CUDA stub needs Linux"
    for name in ("cc", "nm"):
        if shutil.which(name) is None:
            return f"the CUDA stub needs the program {name}"  # as support/programs.py words it, which imports pytest
    for header in ("driver_types.h", "crt/host_defines.h"):
        if not any((folder / header).exists() for folder in get_include_folders()):
            return f"the CUDA stub needs {header} from PyTorch's CUDA 13 build, with Triton"
    return None


def generate_other_functions(torch):
    """Return C code for all functions that PyTorch imports. They are weak symbols, so those of stub.c win."""
    libraries = [*(torch / "lib" / name for name in TORCH_LIBRARIES), *find_package("torchvision").glob("*.so")]
    names = set(CUDA_IMPORT.findall(subprocess.check_output(["nm", "-D", "--undefined-only", *libraries], text=True)))
    names.update(name.decode() for name in NVML_NAME.findall(libraries[0].read_bytes()))
    lines = ["static char handle;"]
    for name in sorted(names):
        if re.match(r"(cudnn|cublas).*Create", name):
            lines.append(f"__attribute__((weak)) int {name}(void **created) {{ *created = &handle; return 0; }}")
        else:
            lines.append(f"__attribute__((weak)) int {name}(void) {{ return 0; }}")
    return "\n".join(lines) + "\n"


@cache
def build():
    """Compile the stub into the user's cache, unless it is there, and return its folder."""
    missing = find_missing_requirement()
    if missing:
        raise RuntimeError(missing)
    torch = find_package("torch")
    includes = [f"-I{folder}" for folder in get_include_folders()]
    major, minor, patch = map(int, importlib.metadata.version("nvidia-cudnn-cu13").split(".")[:3])
    options = ["-O1", "-shared", "-fPIC", "-pthread", f"-DCUDNN_VERSION={major * 10000 + minor * 100 + patch}"]
    sources = [(HERE / name).read_text() for name in ("stub.c", "__init__.py")]
    key = hashlib.sha256(repr([sources, options, importlib.metadata.version("torch")]).encode()).hexdigest()[:16]
    folder = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "cuda-stub" / key
    if not (folder / "libcuda.so.1").exists():
        folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder) as temporary:
            other, library = Path(temporary, "other.c"), Path(temporary, "libcuda.so.1")
            other.write_text(generate_other_functions(torch))
            files = [HERE / "stub.c", other, "-o", library]
            subprocess.run(["cc", *options, *includes, *files, "-Wl,-soname,libcuda.so.1", "-ldl"], check=True)
            Path(temporary, "link").symlink_to(library.name)
            Path(temporary, "link").replace(folder / "libnvidia-ml.so.1")
            library.replace(folder / library.name)
    return folder


def get_environment(counters, **settings):
    """Return the environment of a process on the stub. The setting `mib=8192` becomes STUB_MIB=8192."""
    environment = dict(os.environ, STUB_COUNTERS=str(Path(counters).resolve()), TORCH_CUDNN_V8_API_DISABLED="1")
    environment.pop("CUDA_VISIBLE_DEVICES", None)
    environment.update({f"STUB_{name.upper()}": str(value) for name, value in settings.items()})
    paths = {
        "LD_PRELOAD": build() / "libcuda.so.1",
        "LD_LIBRARY_PATH": build(),
        "PYTHONPATH": f"{HERE / 'startup'}{os.pathsep}{TESTS}",
    }
    for name, path in paths.items():
        environment[name] = os.pathsep.join(filter(None, [str(path), environment.get(name)]))
    return environment
