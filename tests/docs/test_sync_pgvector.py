"""`examples/sync_pgvector.py` on a real PostgreSQL server with pgvector. `make test-tools` installs both."""

import errno
import os
import runpy
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import gray_frames, write_video
from support.mocks.file_calls import fail_to_read
from support.programs import needs_program
from support.running import extract_all, extract_colour
from video_features import OutputError, iter_features, open_index, search
from video_features.outputs.readers.layouts.sidecar_outputs import SidecarOutput

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "examples/sync_pgvector.py"
PROGRAMS = ROOT / ".venv-postgres/bin"

pytestmark = [pytest.mark.slow, needs_program("initdb", PROGRAMS)]


@pytest.fixture(scope="module")
def server():
    """The folder of a server's socket. The server listens on no network address."""
    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL refuses to run as root
    with tempfile.TemporaryDirectory() as folder:  # pytest's folders are private, and too long for a socket
        if user:
            shutil.chown(folder, user)

        def run(program, *arguments):
            command = [PROGRAMS / program, "-D", f"{folder}/data", *arguments]
            subprocess.run(command, cwd=folder, user=user, check=True, stdout=subprocess.DEVNULL)

        run("initdb", "--username=test", "--auth=trust", "--encoding=UTF8", "--no-sync")
        run("pg_ctl", "start", "--log", f"{folder}/log", "-o", f"-k {folder} -c listen_addresses='' -c fsync=off")
        yield folder
        run("pg_ctl", "stop", "--mode=immediate")


@pytest.fixture
def example():
    pytest.importorskip("psycopg")
    return runpy.run_path(str(EXAMPLE))


@pytest.fixture
def database(server, example, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("v").mkdir()
    with example["psycopg"].connect(host=server, user="test", dbname="postgres", autocommit=True) as connection:
        connection.execute("DROP TABLE IF EXISTS moments, saved_videos")
        connection.execute(example["SCHEMA"])
        yield connection


def assert_in_step(database):
    rows = database.execute("SELECT name, start_seconds, embedding::real[] FROM moments ORDER BY name, step").fetchall()
    saved = sorted(iter_features("out"), key=lambda features: features.name)
    assert [row[:2] for row in rows] == [(one.name, start) for one in saved for start in one.start_seconds]
    np.testing.assert_array_equal(
        np.float32([row[2] for row in rows]), np.concatenate([one.embeddings for one in saved])
    )
    paths = {video.name: video.path for video in open_index("out").videos}
    assert dict(database.execute("SELECT name, path FROM saved_videos").fetchall()) == paths


def test_changes_are_applied_and_nothing_else_is_read(database, example, installed_families, monkeypatch):
    def sync():
        extract_colour(overwrite=True, prune=True)
        loaded = []
        with monkeypatch.context() as patch:
            load = SidecarOutput.load
            patch.setattr(SidecarOutput, "load", lambda self: loaded.append(self.name) or load(self))
            num_changed = example["sync"](database, example["list_outputs"]("out", None))
        assert_in_step(database)
        return num_changed, sorted(loaded)

    names = ["007", "b", "c", "it's"]
    for name in names:
        write_video(Path(f"v/{name}.mp4"), gray_frames(3))
    assert sync() == (4, names)
    assert sync() == (0, [])
    write_video(Path("v/007.mp4"), gray_frames(2))
    Path("v/b.mp4").rename("v/renamed.mp4")
    Path("v/c.mp4").unlink()
    assert sync() == (4, ["007", "renamed"])


def test_failures_lose_nothing(database, example, installed_families, monkeypatch):
    for name in "ab":
        write_video(Path(f"v/{name}.mp4"), gray_frames(3))
    extract_colour()
    example["sync"](database, example["list_outputs"]("out", None))
    Path("empty").mkdir()
    with pytest.raises(OutputError):
        example["list_outputs"]("missing", None)
    with pytest.raises(SystemExit):
        example["list_outputs"]("empty", None)
    shutil.copytree("out", "private")
    with monkeypatch.context() as patch, pytest.raises(OutputError, match="Permission denied"):
        fail_to_read(patch, "private/colour/b_colour.json", errno.EACCES)
        example["list_outputs"]("private", None)
    Path("private/colour/day2").symlink_to("/mnt/unmounted/day2")
    with pytest.raises(OutputError, match=r"broken links, such as .*day2"):
        example["list_outputs"]("private", None)
    shutil.copytree("out", "damaged")
    Path("damaged/colour/b_colour.json").write_text("{")
    with pytest.raises(OutputError, match=r"b_colour\.json"):
        example["list_outputs"]("damaged", None)

    write_video(Path("v/a.mp4"), gray_frames(5))
    extract_colour(overwrite=True)
    database.execute("ALTER TABLE moments ADD CHECK (step < 4)")  # stops the upload after some rows
    with pytest.raises(example["psycopg"].errors.CheckViolation):
        example["sync"](database, example["list_outputs"]("out", None))
    assert database.execute("SELECT count(*) FROM moments WHERE name = 'a'").fetchone() == (3,)


def test_steps_with_nan_are_left_out(database, example, installed_families):
    write_video(Path("v/a.mp4"), gray_frames(3))
    extract_colour()
    embeddings = np.load("out/colour/a_colour.npy")
    embeddings[1, 0] = np.nan
    np.save("out/colour/a_colour.npy", embeddings)
    example["sync"](database, example["list_outputs"]("out", None))
    assert database.execute("SELECT step FROM moments ORDER BY step").fetchall() == [(0,), (2,)]


@pytest.mark.long
@pytest.mark.downloads
def test_command_finds_the_moment_that_search_finds(database, server, bikes):
    extract_all(bikes, "clip", fps=1)
    url = f"postgresql:///postgres?host={server}&user=test"
    printed = subprocess.check_output([sys.executable, EXAMPLE, "out", url, "--search", "a taxi"], text=True)
    _, path, start, end, score = printed.splitlines()[0].split("\t")
    (hit,) = search("out", "a taxi", top=1)
    assert Path(path).name == bikes.name and float(start) <= hit.best_seconds < float(end)
    assert float(score) == pytest.approx(hit.score, abs=1e-3)
