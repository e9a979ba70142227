"""A program that extracts with workers, and also starts processes of its own."""

import os
import signal
import subprocess
import sys
import textwrap
from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import write_video

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="other systems have no fork server")

PREAMBLE = """
import multiprocessing, os, signal, sys, tempfile, time
from concurrent.futures import ProcessPoolExecutor

GAIN_AT_IMPORT = os.environ.get("GAIN", "0")

def extract(output, report="0"):
    "Return the value of the expression `report` in a worker."
    import numpy as np
    import video_features
    from video_features.models.base import VideoModel

    class Report(VideoModel):
        name = "report"
        def read(self, video):
            return None
        def compute(self, model, frames):
            return np.array([float(eval(report, vars(sys.modules["__main__"])))])

    videos = [os.path.join(os.path.dirname(__file__), name) for name in ("a.avi", "b.avi")]
    outcomes = list(video_features.extract(videos, Report, output=output, workers=2, device="cpu"))
    assert [outcome.status for outcome in outcomes] == ["done", "done"], outcomes
    return outcomes[0].features.embeddings.item()

def check_process(*_):
    assert not signal.pthread_sigmask(signal.SIG_BLOCK, [])
    assert "colorsys" in sys.modules and "video_features" not in sys.modules  # the program's own preloaded module

def interrupt_itself():
    try:
        os.kill(os.getpid(), signal.SIGINT)
        time.sleep(600)
    except KeyboardInterrupt:
        return "interrupted"

def use_own_processes():
    with multiprocessing.Pool(1) as pool:
        pool.apply(check_process)
    with ProcessPoolExecutor(1) as executor:
        assert executor.submit(interrupt_itself).result() == "interrupted"
    process = multiprocessing.Process(target=time.sleep, args=(600,))
    process.start()
    process.terminate()
    process.join()
    assert process.exitcode == -signal.SIGTERM

if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job starts with SIGINT ignored
    multiprocessing.set_forkserver_preload(["colorsys"])
"""


@pytest.fixture(autouse=True)
def videos(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for value, name in enumerate(["a.avi", "b.avi"]):
        write_video(Path(name), np.full((1, 16, 16, 3), value, np.uint8), codec="rawvideo", pix_fmt="bgr24")


def run_program(body: str) -> None:
    Path("program.py").write_text(PREAMBLE + textwrap.indent(textwrap.dedent(body), "    "))
    process = subprocess.Popen([sys.executable, "program.py"], start_new_session=True)
    try:
        assert process.wait(300) == 0
    except subprocess.TimeoutExpired:
        os.killpg(process.pid, signal.SIGKILL)
        raise


@pytest.mark.slow
def test_program_starts_its_processes_after_a_run() -> None:
    run_program("""
        extract("out")
        assert multiprocessing.get_start_method(allow_none=True) is None
        use_own_processes()

        from torch.utils.data import DataLoader
        loader = DataLoader([1, 2], None, num_workers=1, worker_init_fn=check_process)
        batches = iter(loader)
        assert next(batches) == 1
        [worker] = multiprocessing.active_children()
        worker.terminate()
        worker.join()
    """)


@pytest.mark.slow
def test_program_starts_its_processes_before_a_run() -> None:
    run_program("""
        use_own_processes()
        with multiprocessing.Pool(1) as pool:
            own_server = pool.apply(os.getppid)
        assert extract("out", "os.getppid()") not in (own_server, os.getpid())
        use_own_processes()
    """)


@pytest.mark.long
@pytest.mark.slow
def test_workers_get_the_current_environment_and_folder() -> None:
    run_program("""
        os.environ["TOKEN"] = "secret"
        server = extract("first", "os.getppid()")

        del os.environ["TOKEN"]
        os.environ["GAIN"] = "2"
        os.mkdir("3")
        os.chdir("3")
        os.environ["TMPDIR"] = os.getcwd()
        assert extract("temporary", "os.path.basename(tempfile.gettempdir())") == 3
        assert extract("token", "'TOKEN' in os.environ") == 0
        assert extract("gain", "GAIN_AT_IMPORT") == 2
        assert extract("folder", "os.path.basename(os.getcwd())") == 3
        assert extract("server", "os.getppid()") == server  # so the workers have started without importing a library

        os.environ["PYTHON_CPU_COUNT"] = "37"  # which Python reads only at its start
        assert extract("cpus", "os.cpu_count()") == 37

        child = multiprocessing.get_context("fork").Process(target=extract, args=("forked",))
        child.start()
        child.join()
        assert child.exitcode == 0
    """)
