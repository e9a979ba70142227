"""Random changes to an archive of videos, with the checks that its output folder follows them.

    PYTHONPATH=tests python -m support.stress.changing_archive --sequences 1000

Each video has one flat color, which is its content and also its embedding. All files have the same size, so only a
fingerprint tells them apart. Files also change during a run, two runs overlap, and file system calls fail.
With `--limited`, times are coarse, inode numbers change and names ignore case.
"""

import argparse
import errno
import hashlib
import logging
import os
import random
import re
import shutil
import tempfile
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner

from plugins import colour
from support.media.media_files import write_video
from support.mocks import file_systems
from support.mocks.file_calls import before_file_calls, make_error
from support.platforms import filter_formats
from video_features import (
    OutputError,
    SettingsError,
    Video,
    VideoFeaturesError,
    classify,
    extract,
    find_duplicates,
    iter_features,
    load_features,
    open_index,
    plan,
    search,
    status,
    table,
)
from video_features.cli.main import cli
from video_features.runtimes.thread_pools import get_thread_pools
from video_features.storage.caches.disk_cache import cache_folder
from video_features.viewer.folder_contents import FolderContents

FORMATS = filter_formats(["numpy", "parquet", "safetensors", "pickle", "hdf5", "webdataset", "lance"])
FOLDERS = ("cat", "dog", "dog/young")
NAMES = ("a.avi", "b.avi", "a.AVI", "c.avi", "d.avi")
CHANGES = ("add", "add", "rename", "change_case", "move", "copy", "touch", "replace", "delete", "move_root", "move_all")
CHANGES_DURING_A_RUN = ("rename", "move", "swap", "swap", "copy", "touch", "replace", "delete", "move_root", "unmount")
DISTURBED_RUNS = ("interrupt", "change_during_run", "overlap_runs", "fail_file_calls")
RUNS = ("rerun", "rerun", "prune", *DISTURBED_RUNS)
ERRNOS = (errno.EACCES, errno.EIO, errno.ESTALE)
STATUS_BY_ACTION = {"skip": "skipped", "update the path": "skipped", "copy": "done", "extract": "done"}
STEPS = 12
CALLS_PER_RUN = 250  # roughly, on the videos and the outputs


def get_color(content: int) -> tuple[int, int, int]:
    """Colors in different directions, so that no two contents are duplicates by their cosine."""
    return 10 + 60 * (content % 5), 10 + 60 * (content // 5), 250 - 9 * content


@cache
def encode(content: int) -> bytes:
    with tempfile.TemporaryDirectory() as folder:
        frames = [np.full((2, 2, 3), get_color(content), np.uint8)] * 2
        return write_video(Path(folder, "v.avi"), frames, codec="rawvideo", pix_fmt="bgr24").read_bytes()


def to_content(embedding: Any) -> int:
    return round((250 - float(embedding[2])) / 9)


class Killed(BaseException):
    pass


@contextmanager
def killed_at(step: int) -> Iterator[None]:
    """Stop at a rename or a removal of an output file, and let no later one happen, as after a kill."""
    remaining = step

    def count(function: Any) -> Any:
        def counted(path: Any, *arguments: Any, **keywords: Any) -> Any:
            nonlocal remaining
            if f"{os.sep}colour{os.sep}" in os.fspath(path):
                remaining -= 1
                if remaining < 0:
                    raise Killed
            return function(path, *arguments, **keywords)

        return counted

    with pytest.MonkeyPatch.context() as patch, suppress(Killed):
        for name in ("replace", "unlink"):
            patch.setattr(Path, name, count(getattr(Path, name)))
        yield
    wait_for_preprocessing()


@contextmanager
def collect_removals() -> Iterator[list[str]]:
    """Collect what `--prune` says that it removes."""
    removals: list[str] = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("video_features.runner.prune.log.info", lambda text, reason: removals.append(reason))
        yield removals


def wait_for_preprocessing() -> None:
    """A real kill ends these threads. Here they finish their frames, which must not count for the next run."""
    pools = get_thread_pools()
    barrier = threading.Barrier(pools.num_preprocessing_threads)
    wait([pools.preprocessing.submit(barrier.wait) for _ in range(barrier.parties)])


class Archive:
    """The videos, their outputs, and what a correct output folder has to say about them."""

    def __init__(self, folder: Path, seed: int, embedded: list[int]) -> None:
        self.random = random.Random(seed)
        self.format = FORMATS[seed // 2 % len(FORMATS)] if seed % 2 else "numpy"
        self.base = folder
        self.videos, self.outputs = folder / "project/videos", folder / "project/index"
        self.files: dict[str, int] = {}  # {relative path: content}
        self.lost = Counter[int]()  # by content: the files that were deleted or replaced
        self.retimed = set[int]()  # the contents that have had several modification times
        self.contents_by_path = defaultdict[str, set[int]](set)  # at any time
        self.unmounted: Path | None = None
        self.has_missing_input = False  # a run started after its folder had moved, which stays a failure, like a typo
        self.embedded = embedded
        self.history: list[str] = []
        self.settings: dict[str, Any] = {}
        self._counter = self._contents = 0
        for _ in range(3):
            self.do("add")

    def step(self) -> None:
        self.do(self.random.choice(CHANGES if self.random.random() < 0.65 else RUNS))

    def do(self, name: str) -> None:
        self.history.append(name)
        getattr(self, name)()
        for path, content in self.files.items():
            self.contents_by_path[path.lower()].add(content)

    # Changes

    def add(self) -> None:
        if path := self._choose_free_path():
            self._write(path)

    def replace(self) -> None:
        path = self._choose_file()
        self.lost[self.files[path]] += 1
        self._write(path)

    def rename(self) -> None:
        path = self._choose_file()
        self._move(path, self._choose_free_path(folder=path.rpartition("/")[0]))

    def change_case(self) -> None:
        path = self._choose_file()
        folder, _, name = path.rpartition("/")
        if f"{folder}/{name.swapcase()}" not in self.files:
            self._move(path, f"{folder}/{name.swapcase()}")

    def move(self) -> None:
        path = self._choose_file()
        self._move(path, self._choose_free_path(name=path.rpartition("/")[2]))

    def swap(self) -> None:
        first, second = self._choose_file(), self._choose_file()
        if first != second:
            for path, target in ((first, "spare.avi"), (second, first), ("spare.avi", second)):
                self._move(path, target)

    def unmount(self) -> None:
        self.unmounted = self.videos.rename(self.base / "unmounted")
        self.videos.mkdir()

    def copy(self) -> None:
        path = self._choose_file()
        if target := self._choose_free_path():
            self.random.choice([shutil.copy, shutil.copy2])(self.videos / path, self.videos / target)
            self.files[target] = self.files[path]
            self.retimed.add(self.files[path])

    def touch(self) -> None:
        path = self._choose_file()
        self._set_time(path)
        self.retimed.add(self.files[path])

    def delete(self) -> None:
        if len(self.files) > 1:
            path = self._choose_file()
            (self.videos / path).unlink()
            self.lost[self.files.pop(path)] += 1

    def move_root(self) -> None:
        self.videos = self.videos.rename(self.videos.with_name(f"videos{self._count()}"))

    def move_all(self) -> None:
        project = self.videos.parent.rename(self.base / f"project{self._count()}")
        self.videos, self.outputs = project / self.videos.name, project / self.outputs.name

    def _count(self) -> int:
        self._counter += 1
        return self._counter

    def _choose_file(self) -> str:
        self.history.append(path := self.random.choice(sorted(self.files)))
        return path

    def _choose_free_path(self, folder: str | None = None, name: str | None = None) -> str | None:
        path = f"{folder or self.random.choice(FOLDERS)}/{name or self.random.choice(NAMES)}"
        (self.videos / path).parent.mkdir(parents=True, exist_ok=True)
        if (self.videos / path).exists():
            return None
        self.history.append(f"→ {path}")
        return path

    def _write(self, path: str) -> None:
        self.files[path], self._contents = self._contents, self._contents + 1
        (self.videos / path).write_bytes(encode(self.files[path]))
        self._set_time(path)

    def _set_time(self, path: str) -> None:
        seconds = 1_700_000_000 + self._count()
        os.utime(self.videos / path, (seconds, seconds))

    def _move(self, path: str, target: str | None) -> None:
        if target is not None:
            (self.videos / path).rename(self.videos / target)
            self.files[target] = self.files.pop(path)

    # Runs

    def interrupt(self) -> None:
        with self._checking_outputs(), killed_at(self.random.randrange(14)):
            self.extract(self.outputs, prune=self.random.random() < 0.5)

    def change_during_run(self) -> None:
        change = self.random.choice(CHANGES_DURING_A_RUN)
        self._disturb(lambda path: self.do(change))

    def overlap_runs(self) -> None:
        change = self.random.choice(CHANGES_DURING_A_RUN)
        self._disturb(lambda path: self.do(change), num_runs=2)

    def fail_file_calls(self) -> None:
        number = self.random.choice(ERRNOS)

        def fail(path: str) -> None:
            self.history.append(f"{errno.errorcode[number]} {os.path.relpath(path, self.base)}")
            raise make_error(number, path)

        self._disturb(fail, num_times=self.random.choice([1, 1, 3, 30]))

    def _disturb(self, disturb: Callable[[str], object], *, num_times: int = 1, num_runs: int = 1) -> None:
        """Run with random settings, and call `disturb` with the path before some of the calls to the file system."""
        remaining = self.random.randrange(CALLS_PER_RUN * num_runs)
        lock = threading.Lock()

        def count(path: str) -> None:
            nonlocal remaining
            is_counted = path.startswith(str(self.videos.parent)) and ".video_features" not in path
            if is_counted and lock.acquire(blocking=False):  # not for the calls of `disturb` itself
                try:
                    remaining -= 1
                    if -num_times <= remaining < 0:
                        disturb(path)
                finally:
                    lock.release()

        def run(settings: dict[str, Any]) -> None:
            try:
                all_settings = {**self._get_settings(self.outputs), **settings}
                for outcome in extract(videos, "colour", device="cpu", **all_settings):
                    self.has_missing_input |= outcome.location == str(videos)
            except OSError as error:
                if error.errno not in (*ERRNOS, errno.ENOENT):
                    raise
            except VideoFeaturesError:
                pass

        videos = self.videos
        runs = [{name: self.random.random() < 0.6 for name in ("prune", "overwrite")} for _ in range(num_runs)]
        self.history.append(str(runs))
        with self._checking_outputs(overwrite=any(settings["overwrite"] for settings in runs)):
            with pytest.MonkeyPatch.context() as patch, ThreadPoolExecutor(num_runs) as pool:
                before_file_calls(patch, count)
                list(pool.map(run, runs))
            wait_for_preprocessing()
            if self.unmounted is not None:
                self.videos.rmdir()
                self.unmounted.rename(self.videos)
                self.unmounted = None

    @contextmanager
    def _checking_outputs(self, overwrite: bool = True) -> Iterator[None]:
        """Check that values match the content that their metadata names, and that no video loses its only output."""
        before = self._check_saved_values()
        yield
        lost = (before & set(self.files.values())) - self._check_saved_values()
        if overwrite:  # which replaces the outputs of a path that has other content now
            lost = lost.difference(*(contents for contents in self.contents_by_path.values() if len(contents) > 1))
        assert not lost, f"the only outputs of {lost} are gone"

    def _check_saved_values(self) -> set[int]:
        index = open_index(self.outputs)
        contents = set()
        for output in (*index.outputs, *index.former_outputs):
            if output.stored_metadata is not None:
                features = output.load(verify=True)
                content = to_content(features.embeddings[0])
                source = features.record["source"]
                assert source.get("sha256") in (None, hashlib.sha256(encode(content)).hexdigest()), source
                contents.add(content)
        return contents

    def prune(self) -> None:
        for folder in sorted(FOLDERS, reverse=True):  # an empty one would look like an unmounted disk
            with suppress(OSError):
                (self.videos / folder).rmdir()
        self.rerun(prune=True)

    def rerun(self, prune: bool = False) -> None:
        """Run on a quiet folder, and compare the run with its dry run."""
        saved = set(self._list_saved_contents())
        self.embedded.clear()
        is_tidy = set(self.history).isdisjoint(DISTURBED_RUNS[1:])
        arguments = [str(self.videos), "-r", "-o", str(self.outputs), "--format", self.format, "--overwrite"]
        dry_run = CliRunner().invoke(cli, ["extract", "colour", *arguments, "--dry-run", *["--prune"] * prune])
        plans = list(plan(self.videos, "colour", **self._get_settings(self.outputs)))
        with self._checking_outputs(), collect_removals() as removals:
            outcomes = self.extract(self.outputs, prune=prune)
        assert [outcome.reason for outcome in outcomes if outcome.status == "failed"] == []

        predicted = [(STATUS_BY_ACTION[one.actions["colour"]], one.change) for one in plans]
        assert predicted == [(outcome.status, outcome.change) for outcome in outcomes], (plans, outcomes)
        would_remove = re.findall("^would remove (.*)", dry_run.output, re.MULTILINE)
        assert dry_run.exit_code == 0 and sorted(would_remove) == sorted(removals), (dry_run.output, removals)

        new = set(self.files.values()) - saved
        displaced = set().union(*(contents for contents in self.contents_by_path.values() if len(contents) > 1))
        assert new <= set(self.embedded) <= new | displaced or not is_tidy, f"embedded {self.embedded}, not {new}"
        assert set(Counter(self.embedded).values()) <= {2} or not is_tidy, "each new content has two frames"

        index = open_index(self.outputs)
        missing = [video for video in index.videos if video.is_missing]
        contents = Counter(to_content(index.load(video).embeddings[0]) for video in missing)
        for content in contents - self.lost:  # a renamed file with a new time may be two files, once it is gone
            is_explained = (self.lost[content] and content in self.retimed) or not is_tidy
            assert is_explained, "a video that only moved is listed as missing too"
        if prune:
            assert not [video for video in missing if Path(video.path).is_relative_to(self.videos)]

    def overwrite_renamed(self) -> None:
        """Rename a video, perhaps record that, and then extract everything with other settings."""
        before = set(self.files)
        self.do("rename")
        if self.random.random() < 0.5:
            self.do("rerun")
        listed = len(open_index(self.outputs).videos)
        self.settings = {"frame_step": 2}  # one of the two frames
        outcomes = self._extract_unless_refused(prune=False) or self._extract_unless_refused(prune=True)
        if not outcomes:  # `prune` keeps the outputs of videos that were last seen outside of the input folder
            self.outputs = self.base / f"fresh{self._count()}"
            assert {outcome.status for outcome in self.extract(self.outputs)} == {"done"}
            return
        assert "failed" not in {outcome.status for outcome in outcomes}
        index = open_index(self.outputs)
        assert len(index.videos) <= listed, "a renamed video is listed twice"
        for video in index.videos:
            assert len(index.load(video)) == 1, "the folder has two kinds of value"
        for path in before - set(self.files):
            if len(self.contents_by_path[path.lower()]) == 1:
                assert len(load_features(self.outputs, video=self.videos / path)) == 1, "the old path is stale"

    def _extract_unless_refused(self, *, prune: bool) -> list[Any]:
        """Return no outcomes if the run stops. Only the output of a deleted or replaced video may stop it."""
        saved = read_files(self.outputs / "colour")
        try:
            return self.extract(self.outputs, prune=prune)
        except OutputError as error:
            refusal = re.search(r"gives: '(.*?)' .* not among the inputs.*another output folder", str(error))
            if refusal is None:
                raise
        assert read_files(self.outputs / "colour") == saved, "a refused run has changed the outputs"
        index = open_index(self.outputs)
        orphans = [video for video in index.videos if video.is_missing or video.is_changed]
        if prune:
            orphans = [video for video in orphans if not Path(video.path).is_relative_to(self.videos)]
        named = [output for video in orphans for output in video.all_outputs if output.name == refusal[1]]
        contents = {to_content(output.load().embeddings[0]) for output in named}
        # A file that has its own outputs is a copy of the deleted video, and not that video under a new name.
        with_outputs = {Path(video.path) for video in index.videos if not video.is_missing and not video.is_changed}
        renamed = {content for path, content in self.files.items() if self.videos / path not in with_outputs}
        assert contents - renamed, f"{refusal[1]} has a video among the inputs, or was not pruned"
        return []

    def compare_with_fresh_folder(self) -> None:
        fresh = self.base / f"fresh{self._count()}"
        self.extract(fresh)
        gone = {video.path for video in open_index(self.outputs).videos if video.is_missing}
        answers = self._ask(self.outputs, gone)
        expected = self._ask(fresh, set())
        for command, answer in answers.items():
            if self.has_missing_input and command in ("status", "view"):
                continue
            assert answer == expected[command], f"{command}: {answer}, but {expected[command]} in a fresh folder"
        assert answers["iter_features"] == sorted((str(self.videos / path), one) for path, one in self.files.items())

    def _get_settings(self, outputs: Path) -> dict[str, Any]:
        return {"output_path": outputs, "on_extraction": self.format, "recursive": True, "overwrite": True}

    def extract(self, outputs: Path, prune: bool = False) -> list[Any]:
        return list(
            extract(self.videos, "colour", device="cpu", prune=prune, **self.settings, **self._get_settings(outputs))
        )

    def _list_saved_contents(self) -> list[int]:
        return [to_content(one.embeddings[0]) for one in iter_features(self.outputs)] if self.outputs.exists() else []

    def _ask(self, outputs: Path, gone: set[str]) -> dict[str, Any]:
        """Return what each command says about the videos that are not `gone`."""
        paths = sorted(str(self.videos / path) for path in self.files)
        (report,) = status(outputs)
        hits = search(outputs, like=paths[0], top=100, min_score=-1)
        answers = {
            "iter_features": [(one.source, to_content(one.embeddings[0])) for one in iter_features(outputs)],
            "load_features": [(path, to_content(load_features(outputs, video=path).embeddings[0])) for path in paths],
            "table": [(row.path,) for row in table(outputs)],
            "search": [(hit.path, round(hit.score, 4)) for hit in hits],
            "view": [
                (video.location, *video.failures, *video.unfinished)
                for video in FolderContents(outputs).videos.values()
            ],
        }
        kept = {name: sorted(row for row in rows if gone.isdisjoint(row)) for name, rows in answers.items()}
        counts = report.done - len(gone), report.left, dict(report.failed), dict(report.conflicting)
        if gone:  # missing videos still take part in these
            return {**kept, "status": counts}
        pairs = find_duplicates(outputs, threshold=0.99999, with_flat=True).pairs
        duplicates = len(pairs), {path for pair in pairs for path in (pair.path, pair.match_path)}
        return {**kept, "status": counts, "duplicates": duplicates, "classify": self._count_classes(outputs)}

    def _count_classes(self, outputs: Path) -> Any:
        try:
            result = classify(outputs, labels=self.videos, method="knn", neighbors=1, folds=2)
        except SettingsError, OutputError:  # a single class
            return None
        return [evaluation.support for evaluation in result.evaluations]


def damage_a_catalog_file(rng: random.Random) -> None:
    files = sorted((cache_folder() / "catalogs").glob("*/*.zip"))
    if files:
        path = rng.choice(files)
        content = bytearray(path.read_bytes())
        content[rng.randrange(len(content))] ^= 1
        path.write_bytes(content)


def check_sequence(
    folder: Path, seed: int, monkeypatch: pytest.MonkeyPatch, *, is_limited: bool = False
) -> Counter[str]:
    """Run one sequence, and return how often each kind of run was checked."""
    embedded: list[int] = []

    def preprocess(rgb: Any) -> Any:
        embedded.append(to_content(rgb[0, 0]))
        return colour.mean_and_size(rgb)

    colour.change_stream(monkeypatch, preprocess=preprocess)
    for module in ("runner.scheduler", "storage.locks.claims"):
        monkeypatch.setattr(f"video_features.{module}.POLL_SECONDS", 0.01)
    monkeypatch.setattr("video_features.outputs.readers.caching.catalog.MIN_LOCAL_OUTPUTS", 0)
    if is_limited:
        for limit in file_systems.LIMITS:
            limit(monkeypatch, folder.resolve())
    archive = Archive(folder.resolve(), seed, embedded)
    try:
        archive.extract(archive.outputs)
        for _ in range(STEPS):
            archive.step()
            if seed % 5 == 0:
                damage_a_catalog_file(random.Random(len(archive.history)))
        archive.do("prune" if seed % 3 else "rerun")
        archive.compare_with_fresh_folder()
        archive.do("overwrite_renamed")
    except Exception as error:
        raise AssertionError(f"seed {seed}, {archive.format}: {' '.join(archive.history)}") from error
    return Counter(name for name in archive.history if name in RUNS)


def check_users_outputs(folder: Path, seed: int) -> None:
    """Change the videos and run commands at random. The user's copies and given IDs must survive each command."""
    archive = Archive(folder.resolve(), seed, [])
    rng = archive.random
    archive.extract(archive.outputs)
    first, second = rng.choices([archive.videos / path for path in archive.files], k=2)
    backup = shutil.copytree(archive.outputs / "colour", folder / "backup")
    copies = Path("colour", rng.choice(["before", "videos", "project/videos"]))  # the last two mirror the real path
    shutil.copytree(backup, archive.outputs / copies)
    ids = {rng.choice([first.stem, first.name]): first, f"{second.stem}-0123abcd": second}
    videos = [Video(path, id=id) for id, path in ids.items()]
    list(extract(videos, "colour", device="cpu", output=archive.outputs, format=archive.format))
    for _ in range(STEPS // 2):
        archive.do(rng.choice(["rename", "rename", "move", "change_case", "touch", "move_root", "move_all"]))
        settings = {name: rng.random() < 0.6 for name in ("prune", "overwrite")}
        settings |= {"frame_step": rng.choice([1, 2]), "format": archive.format}
        archive.history.append(str(settings))
        try:
            list(extract(archive.videos, "colour", device="cpu", output=archive.outputs, recursive=True, **settings))
        except OutputError as error:
            assert "frame_step was" in str(error) and not settings["overwrite"], (seed, archive.history)
        folders = [archive.outputs, *archive.outputs.glob(".replaced/*")]
        kept = {name: content for root in folders for name, content in read_files(root / copies).items()}
        assert kept == read_files(backup) != {}, (seed, archive.history)
        names = {output.name for root in folders for output in open_index(root).listing.outputs}
        assert names >= set(ids), (seed, archive.history)


def read_files(folder: Path) -> dict[str, bytes]:
    files = filter(Path.is_file, folder.rglob("*"))
    return {str(path.relative_to(folder)).removesuffix(".replaced"): path.read_bytes() for path in files}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sequences", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=0, help="The first seed.")
    parser.add_argument("--limited", action="store_true", help="Simulate exFAT and FUSE mounts.")
    arguments = parser.parse_args()
    logging.disable(logging.WARNING)
    runs = Counter[str]()
    for seed in range(arguments.seed, arguments.seed + arguments.sequences):
        with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
            patch.setenv("TORCH_HOME", folder)
            patch.setattr("video_features.runtimes.model_runner.has_openvino", lambda: False)
            runs += check_sequence(Path(folder), seed, patch, is_limited=arguments.limited)
            with tempfile.TemporaryDirectory() as other:  # inside `folder`, readers would find its identical videos
                check_users_outputs(Path(other), seed)
    print(f"{arguments.sequences} sequences passed, with these runs: {dict(runs.most_common())}")


if __name__ == "__main__":
    main()
