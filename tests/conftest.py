"""Shared fixtures and the xdist schedule. Real videos come from the package scikit-video."""

import gc
import importlib.metadata
import logging
import os
import random
import re
import signal
import socket
import sys
import tempfile
import threading
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import hypothesis
import numpy as np
import pytest
import torch
from filelock import FileLock

from plugins import install
from support.caches import Caches
from support.case_samples import check_ci_runs_a_case, mark_cases
from support.media.x86_colors import convert_as_on_x86
from support.models import published_forms
from support.models.light_video_model import Means
from support.platforms import IS_X86, SYMLINKS_NEED_PRIVILEGE, require
from support.programs import describe_missing_programs, find_missing_programs
from support.startup import hidden_gpus, network_guard
from video_features import Extractor, load
from video_features._installation import explain_unsupported
from video_features._utils import process
from video_features._utils.log_once import log_once
from video_features._utils.plugins import warn_shadowed_builtin
from video_features.analysis.search import queries
from video_features.cli import reference
from video_features.cli.demo import packaged_video
from video_features.cli.runs import extract as extract_command
from video_features.extraction import WithHead
from video_features.media.rendering.frame_converter import FrameConverter
from video_features.models import r21d, registry
from video_features.models.vggish import modeling_vggish as vggish
from video_features.outputs.provenance import get_library_versions
from video_features.outputs.readers import index
from video_features.outputs.readers.caching import cached_folder
from video_features.runtimes import thread_pools
from video_features.storage.http import retries
from video_features.weights import hub_download

CORES = sorted(os.sched_getaffinity(0)) if sys.platform == "linux" else []
NETWORK_LOG = Path(tempfile.gettempdir(), f"video_features_network_{os.getpid()}.log")
PRIVILEGE_NOT_HELD_ERROR = 1314  # of Windows
STARTUP_FOLDER = Path(network_guard.__file__).parent
CACHES = pytest.StashKey[Caches]()

# The slowest test files, slowest first. pytest-xdist distributes the tests of these files individually. The I3D tests
# of test_pipelines.py stay together because they share flow, and those of Ray because they mostly wait: one process
# does that while the others compute, and then the other tests of engines. Every other file runs in a single process.
LONGEST = (
    "test_gpu.py",
    "test_recipe_parity.py",
    "test_pipelines.py",
    "test_model_parity.py",
    "test_flow.py",
    "test_resnet3d.py",
    "test_clips.py",
)
# Long files that are collected late, and would keep the last process busy while the others idle.
STARTED_EARLY = ("test_browser.py", "test_first_run.py", "test_first_download.py", "test_host_process.py")

# No new random examples in each run, and no time limits. `--hypothesis-profile default` tries new examples.
hypothesis.settings.register_profile(
    "reproducible", derandomize=True, deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow]
)
hypothesis.settings.load_profile("reproducible")
# Hypothesis also draws the literals in our source, so any edit would change the examples. It has no setting for this.
mock.patch("hypothesis.internal.constants_ast._is_local_file", lambda path: False).start()


def unit_of_work(nodeid: str) -> tuple[int, str]:
    """Return the queue position of a test and its group; xdist runs a group in one process."""
    path, _, test = nodeid.partition("::")
    folder, _, file = path.rpartition("/")
    if folder.endswith("engines"):
        return (0, "ray") if file == "test_ray.py" else (1, "engines")
    if file in STARTED_EARLY:
        return 1, path
    if file not in LONGEST:
        return len(LONGEST) + 1, path
    if file == "test_pipelines.py" and "i3d" in test.partition("[")[0]:
        return 0, "i3d"
    return LONGEST.index(file) + 1, nodeid


def pytest_addoption(parser: pytest.Parser) -> None:
    description = "write the IDs of the tests that lack an optional program to FILE, for `pytest @FILE`"
    parser.addoption("--list-skipped", metavar="FILE", type=Path, help=description)
    parser.addoption("--fail-skipped", action="store_true", help="count a skipped test as a failure")


def pytest_configure(config: pytest.Config) -> None:
    """Prepare what child processes inherit."""
    config.stash[CACHES] = Caches()
    config.stash[CACHES].select(has_downloads=False)  # libraries read their variables when test modules import them
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:  # as in a shell's background job
        signal.signal(signal.SIGINT, signal.default_int_handler)
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), str(STARTUP_FOLDER)]))
    os.environ[network_guard.LOG_VARIABLE] = str(NETWORK_LOG)  # for the imports of test modules
    os.environ[hidden_gpus.HIDE_VARIABLE] = "1"
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"  # or S3 clients without credentials ask the cloud provider
    os.environ["HF_UPDATE_DOWNLOAD_COUNTS"] = "0"  # or `datasets` reports every load, even of local files
    os.environ["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"  # on any system, keeps Ray on loopback; read on import
    os.environ["VIDEO_FEATURES_CONVERT_FIRST"] = "1"  # or `load` would start processes that outlive a test
    os.environ["MPLBACKEND"] = "agg"  # no windows


def pytest_unconfigure(config: pytest.Config) -> None:
    """Let Python free the objects that the tests have frozen. Otherwise, Triton reports its own as leaks at exit."""
    if hasattr(config, "workerinput"):
        # On a busy machine, pytest's last collections take over 5 s, after which execnet interrupts its own process.
        signal.signal(signal.SIGINT, signal.SIG_IGN)
    gc.unfreeze()
    config.stash[CACHES].remove()


def pytest_terminal_summary(terminalreporter: Any, config: pytest.Config) -> None:
    """Name the optional programs for lack of which tests were skipped."""
    missing = find_missing_programs(terminalreporter.stats.get("skipped", []))
    if missing:
        terminalreporter.write_line(describe_missing_programs(missing), yellow=True)
    file = config.getoption("list_skipped")
    if file is not None and not hasattr(config, "workerinput"):
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("".join(f"{test}\n" for test in sorted(missing)), encoding="utf-8")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.skipped and item.config.getoption("fail_skipped"):
        report.outcome, report.longrepr = "failed", f"--fail-skipped: {report.longreprtext}"
    return report


@contextmanager
def skipping_without_symlinks() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if getattr(error, "winerror", None) == PRIVILEGE_NOT_HELD_ERROR:
            pytest.skip(SYMLINKS_NEED_PRIVILEGE)
        raise


def require_libraries_of_formats(item: pytest.Item) -> None:
    """Skip a test whose name or parameters have a format that this Python has no library for."""
    words = re.findall(r"[a-z0-9]+", item.name)
    for name, library in {"hdf5": "h5py", "otio": "opentimelineio"}.items():
        if name in words:
            require(library)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Generator[None]:
    with skipping_without_symlinks():
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None]:
    """Select the caches and turn the network guard on or off, before fixtures of any scope are set up."""
    require_libraries_of_formats(item)
    has_downloads = item.get_closest_marker("downloads") is not None
    item.config.stash[CACHES].select(has_downloads=has_downloads)
    if has_downloads:
        os.environ.pop(network_guard.LOG_VARIABLE, None)
    else:
        os.environ[network_guard.LOG_VARIABLE] = str(NETWORK_LOG)
    with skipping_without_symlinks():
        return (yield)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """With `make test`, skip files of which it runs no test: the libraries that they import take seconds."""
    if collection_path.suffix != ".py" or config.option.markexpr != "not slow and not downloads":
        return None
    marks = re.search(r"^pytestmark = .*", collection_path.read_text(encoding="utf-8"), re.MULTILINE)
    return True if marks and re.search(r"mark\.(slow|downloads)\b", marks[0]) else None


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem() -> Generator[None, Any, Any]:
    """Apply the marker `sample`. This hook gets all cases of a function, whichever of them are selected later."""
    cases = yield
    if isinstance(cases, list) and cases:
        sample = cases[0].get_closest_marker("sample")
        if sample is not None:
            mark_cases(cases, *sample.args, **sample.kwargs)
        check_ci_runs_a_case(cases)
    return cases


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Start the slowest tests first when several processes share the tests."""
    gc.freeze()  # what the libraries made when they were imported is not garbage
    if hasattr(config, "workerinput"):
        items.sort(key=lambda item: unit_of_work(item.nodeid)[0])


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> Any:
    """Override `--dist loadscope`. The intended mode, `loadgroup`, has no effect with pytest-xdist 3.8 and pytest 9."""
    from xdist.scheduler import LoadScopeScheduling

    class Scheduling(LoadScopeScheduling):  # type: ignore[misc]
        def _split_scope(self, nodeid: str) -> str:
            return unit_of_work(nodeid)[1]

    if config.getoption("dist") != "loadscope":
        return None
    config.option.loadscopereorder = False
    return Scheduling(config, log)


@pytest.fixture(autouse=True)
def stays_on_loopback() -> Iterator[None]:
    """Fail a test that tried to reach another host, even if the code under test handled the refusal."""
    yield
    if NETWORK_LOG.exists():
        attempts = NETWORK_LOG.read_text(encoding="utf-8")
        NETWORK_LOG.unlink()
        pytest.fail(f"only tests marked `downloads` may go beyond loopback:\n{attempts}", pytrace=False)


@pytest.fixture
def real_gpus(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a test and its processes see this machine's GPUs. Every other test gets the CPU."""
    monkeypatch.delenv(hidden_gpus.HIDE_VARIABLE)


@pytest.fixture
def unknown_hosts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Answer lookups of `*.invalid` as a name server does, without asking one."""
    resolve = socket.getaddrinfo

    def resolve_or_fail(host: Any, *arguments: Any, **options: Any) -> Any:
        if str(host).endswith(".invalid"):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return resolve(host, *arguments, **options)

    monkeypatch.setattr(socket, "getaddrinfo", resolve_or_fail)


@pytest.fixture
def new_reader_threads(monkeypatch: pytest.MonkeyPatch) -> Callable[[], list[threading.Thread]]:
    """List the reader threads that this test has left running. A stopped run waits for its thread even under load."""
    monkeypatch.setattr("video_features.runner.engines.thread_executor.STOP_SECONDS", 60)
    before = threading.enumerate()
    return lambda: [thread for thread in threading.enumerate() if thread.name == "reader" and thread not in before]


@pytest.fixture(scope="module")
def x86_pixels() -> Iterator[None]:
    """On other CPUs, convert decoded frames to RGB as FFmpeg does on x86, where the golden values were recorded.

    The tolerances can then be the same everywhere. platforms/test_architectures.py bounds the real difference.
    """
    with pytest.MonkeyPatch.context() as patch:
        if not IS_X86:
            patch.setattr(FrameConverter, "_convert", convert_as_on_x86)
        yield


@pytest.fixture(autouse=True)
def no_processes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the commands read videos in this process, for speed. Tests of process isolation enable it explicitly."""
    for defaults in (extract_command.CLI_DEFAULTS, reference.REFERENCE_DEFAULTS):
        monkeypatch.setitem(defaults, "isolate", False)


@pytest.fixture(autouse=True)
def user_process() -> Iterator[None]:
    """Make this a user's process again after a test has run one of the package's workers in it."""
    yield
    process._cpu_share = None
    if process.is_own_process():
        process._owner_pid = None
        gc.collect()
        gc.freeze()  # a worker unfreezes the libraries' objects, and each later collection would take a second


@pytest.fixture(autouse=True)
def seeded_generators() -> None:
    """Give a test the same random numbers, whichever tests ran before it."""
    random.seed(0)
    np.random.seed(0)
    torch.default_generator.manual_seed(0)


@pytest.fixture(autouse=True)
def no_logged_warnings() -> None:
    """Forget the warnings that a process logs only once."""
    for warn in (log_once, warn_shadowed_builtin, index._warn_once):
        warn.cache_clear()
    cached_folder._warned_folders.clear()


@pytest.fixture
def replace_versions(monkeypatch):
    """Return a function that takes {package: version}. None stands for a package that is not installed."""

    def replace(versions):
        version = importlib.metadata.version
        monkeypatch.setattr(
            importlib.metadata,
            "version",
            lambda name: versions.get(name) or version("absent" if name in versions else name),
        )
        explain_unsupported.cache_clear()

    get_library_versions()  # caches the real versions for later tests
    yield replace
    explain_unsupported.cache_clear()


@pytest.fixture(autouse=True)
def no_failed_hosts() -> None:
    """Forget which servers were unreachable or busy: another test's server may get the same port."""
    for hosts in (hub_download._unreachable_until, retries._refused_since, retries._rate_limited_until):
        hosts.clear()


@pytest.fixture(scope="module", autouse=True)
def no_query_models() -> None:
    """Unload the models of earlier searches: another test file may have patched a family of the same name."""
    for load_model in (queries._get_unloaded_extractor, queries._get_loaded_extractor, queries._text_encoder):
        load_model.cache_clear()


@pytest.fixture(autouse=True)
def log_level() -> Iterator[None]:
    """Forget the level and the format that a command has set: the next test expects only warnings, as plain text."""
    logging.getLogger("torch.__trace").disabled = True  # or `caplog` would collect the debug records of `torch.export`
    formatters = {handler: handler.formatter for handler in logging.getLogger().handlers}
    yield
    logger = logging.getLogger("video_features")
    if logger.level != logging.NOTSET:  # `setLevel` visits every logger of every library
        logger.setLevel(logging.NOTSET)
    for handler, formatter in formatters.items():
        handler.setFormatter(formatter)


@pytest.fixture(autouse=True)
def runtime(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """Make `auto` choose torch on a CPU, which needs no conversion. Tests of OpenVINO parametrize this fixture.

    With `preparing`, torch also prepares the frames, as on a GPU.
    """
    name = str(getattr(request, "param", "torch"))
    monkeypatch.setattr("video_features.runtimes.model_runner.has_openvino", lambda: name == "openvino")
    if name == "preparing":
        monkeypatch.setattr("video_features.runtimes.pytorch.PREPROCESSING_DEVICES", ("cpu",))
    return name


@pytest.fixture(scope="session")
def shared_folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder shared by all processes of this pytest run."""
    own = tmp_path_factory.getbasetemp()
    folder = (own.parent if "PYTEST_XDIST_WORKER" in os.environ else own) / "shared"
    folder.mkdir(exist_ok=True)
    return folder


@pytest.fixture(autouse=True)
def empty_hub_cache(pytestconfig: pytest.Config) -> Iterator[None]:
    """Keep what a test has fetched from a mock of the Hub from the next test."""
    yield
    pytestconfig.stash[CACHES].empty_hub_cache()


@pytest.fixture(scope="session", autouse=True)
def no_disk_flushes() -> Iterator[None]:
    """Do not wait for the disk, which matters only in a power failure. Child processes and other systems do."""
    with pytest.MonkeyPatch.context() as patch:
        if sys.platform == "linux":
            patch.setattr(os, "fsync", lambda descriptor: None)
        yield


@pytest.fixture(scope="session", autouse=True)
def warm_workers() -> Iterator[None]:
    """Fork workers from a server that has imported both runtimes. A run preloads one, but all tests share a server."""
    if sys.platform != "linux":
        yield
        return
    from video_features.runner.engines import private_forkserver

    start = private_forkserver.ensure_running
    runtimes = ["video_features.runtimes.openvino", "video_features.runner.engines.preload_pytorch"]
    with mock.patch.object(private_forkserver, "ensure_running", lambda modules: start([*modules, *runtimes])):
        yield


@pytest.fixture(scope="module", autouse=True)
def short_collections() -> None:
    """Free the models of the previous file, and keep the libraries that it has imported out of later collections."""
    gc.collect()
    gc.freeze()


@pytest.fixture(scope="module", autouse=True)
def one_core(request: pytest.FixtureRequest) -> None:
    """Keep each of several test processes on a core: threads that wake each other across cores take twice as long.

    The processes that tests/runner/engines starts use all cores.
    """
    if "PYTEST_XDIST_WORKER" in os.environ and CORES:
        own = CORES[int(os.environ["PYTEST_XDIST_WORKER"].removeprefix("gw")) % len(CORES)]
        os.sched_setaffinity(0, CORES if request.path.parent.name == "engines" else [own])


@pytest.fixture(scope="module", autouse=True)
def one_thread(request: pytest.FixtureRequest) -> Iterator[None]:
    """In tests/models, compute on one core if other tests run at once: threads on one core wait for each other."""
    if "PYTEST_XDIST_WORKER" not in os.environ or request.path.parent.name != "models":
        yield
        return
    before = thread_pools.get_num_cores()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(thread_pools, "_pools", None)
        thread_pools.set_num_cores(1)
        yield
        thread_pools.set_num_cores(before)


@pytest.fixture(scope="session")
def bikes() -> Path:
    """640×272, 250 frames, 25 fps, no audio; the header (moov) is at the end of the file."""
    return packaged_video("bikes")


@pytest.fixture(scope="session")
def bigbuckbunny() -> Path:
    """1280×720, 132 frames, 25 fps, 5.1 audio."""
    return packaged_video("bigbuckbunny")


@pytest.fixture(scope="session")
def carphone() -> Path:
    """176×144, 120 frames, 30000/1001 fps."""
    return packaged_video("carphone_pristine")


@pytest.fixture(scope="session")
def synthetic_checkpoint(shared_folder: Path) -> Callable[[str, str], Path]:
    """A synthetic checkpoint in its published form, written once: `synthetic_checkpoint("resnet", "resnet18")`."""
    folder = shared_folder / "weights"
    folder.mkdir(exist_ok=True)

    def make(family: str, checkpoint: str) -> Path:
        with FileLock(folder / f"{checkpoint}.lock"):
            return published_forms.write(family, checkpoint, folder, rounded=False)

    return make


@pytest.fixture(scope="session")
def vggish_weights(synthetic_checkpoint: Callable[[str, str], Path]) -> Path:
    return synthetic_checkpoint("vggish", "vggish")


@pytest.fixture
def small_vggish(monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> Callable[..., Extractor]:
    """Load a fast VGGish, whose embedding is the first 128 values of the log-mel spectrogram."""
    weights = tmp_path_factory.mktemp("vggish") / "vggish.pth"
    torch.save({}, weights)
    monkeypatch.setattr(vggish, "load_state_dict_strict", lambda *given: None)
    monkeypatch.setattr(vggish.Vggish, "__init__", torch.nn.Module.__init__)
    monkeypatch.setattr(vggish.Vggish, "forward", lambda self, examples: examples.flatten(1)[:, :128])
    return partial(load, "vggish", weights=weights, device="cpu")


@pytest.fixture
def small_r21d(monkeypatch: pytest.MonkeyPatch, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Make `r21d` fast, and return its weights: an embedding consists of means of the preprocessed frames."""
    weights = tmp_path_factory.mktemp("r21d") / "r21d.pth"
    torch.save({}, weights)
    monkeypatch.setattr(r21d.R2Plus1D, "build_model", lambda self, path: WithHead(Means(512), head=None))
    return weights


@pytest.fixture
def small_i3d(monkeypatch: pytest.MonkeyPatch, small_r21d: Path) -> Path:
    """Like `small_r21d`, for the rgb stream of `i3d`."""
    monkeypatch.setattr("video_features.models.i3d.I3D.build_model", lambda *given: WithHead(Means(1024), head=None))
    return small_r21d


@pytest.fixture(scope="session")
def families_site(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, dict[str, str]]:
    """The folder in which the test families are installed, and the modules of all families that are found with it."""
    site = tmp_path_factory.mktemp("families") / "site"
    install(site)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(site)
        return site, registry._modules.__wrapped__()


@pytest.fixture
def installed_families(families_site: tuple[Path, dict[str, str]], monkeypatch: pytest.MonkeyPatch) -> None:
    """Install the test families for this process, as pip would."""
    site, modules = families_site
    monkeypatch.syspath_prepend(site)
    monkeypatch.setattr(registry, "_modules", lambda: modules)


@pytest.fixture
def any_share_answers(monkeypatch):
    """Random weights give yes and no too little of the probability for an answer."""
    monkeypatch.setattr("video_features.models.ask.MIN_ANSWER_SHARE", 0)
