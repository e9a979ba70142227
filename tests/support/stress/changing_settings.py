"""Changes the settings and formats of an output folder at random, and checks it at every rename, link and removal.

The folder is then as a kill would leave it. Some runs are really cut short: the folder is put back to such a moment.

    PYTHONPATH=tests python -m support.stress.changing_settings 200
"""

import os
import random
import shlex
import shutil
import sys
import tempfile
from contextlib import chdir, contextmanager, suppress
from fractions import Fraction
from pathlib import Path

import numpy as np
import pyarrow.parquet as pq
import pytest

from support.media.media_files import write_video
from support.models import transparent_models
from support.running import run_cli
from video_features import load_features, stack_features
from video_features.errors import VideoFeaturesError

NAMES = "abcd"
FORMATS = ("numpy", "numpy", "pickle", "parquet")


def read_plainly(folder):
    """Yield the array of each video, as a program without video_features reads it."""
    for path in folder.glob("*_pixels.npy"):
        yield np.load(path)
    for path in folder.glob("*_pixels.pkl"):
        yield np.load(path, allow_pickle=True)
    for path in folder.glob("*.parquet"):
        rows = pq.read_table(path).to_pandas()
        for _, of_video in rows.groupby("video"):
            yield np.stack(of_video["values"])


def get_kind(array):
    """Each video lasts one second, so the number of rows is the rate."""
    return len(array), bool(np.allclose(np.linalg.norm(array, axis=1), 1))


def list_kept(name):
    """Return a video's embeddings from the output folder and from each folder that outputs were set aside in."""
    found = []
    for folder in [Path("out"), *Path("out/.replaced").glob("*")]:
        with suppress(VideoFeaturesError):
            found.append(np.array(load_features(folder, video=name).embeddings))
    return found


@contextmanager
def watching(before_change):
    """Call a function before each rename, link or removal of a file that a reader may see."""
    is_busy = False

    def wrap(function):
        def call(*paths, **options):
            nonlocal is_busy
            if not is_busy and not Path(paths[-1]).name.startswith(".") and "claims" not in str(paths[-1]):
                is_busy = True
                try:
                    before_change()
                finally:
                    is_busy = False
            return function(*paths, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in ("replace", "rename", "link", "unlink"):
            patch.setattr(os, name, wrap(getattr(os, name)))
        yield


class Project:
    def __init__(self, seed):
        self.random = random.Random(seed)
        self.irreplaceable = {}  # the embeddings of deleted and damaged videos, by name
        self.problems = []
        Path("v").mkdir()
        for name in NAMES:
            frames = np.full((4, 4, 4, 3), 40 + 40 * NAMES.index(name), np.uint8)
            write_video(Path(f"v/{name}.mp4"), frames, fps=Fraction(4))

    def check(self):
        kinds = set(map(get_kind, read_plainly(Path("out/pixels"))))
        if len(kinds) > 1:
            self.problems.append(f"the folder has {kinds}")

    def check_nothing_is_lost(self):
        for name, saved in self.irreplaceable.items():
            if not any(np.array_equal(saved, kept) for kept in list_kept(name)):
                self.problems.append(f"the features of {name} are lost")

    def lose_video(self):
        name = self.random.choice(NAMES[1:])
        path = Path(f"v/{name}.mp4")
        if not path.exists() or name in self.irreplaceable:
            return
        kept = list_kept(name)
        if kept:
            self.irreplaceable[name] = kept[0]
        if self.random.random() < 0.5:
            path.unlink()
        else:
            path.write_bytes(path.read_bytes()[:100])

    def choose_command(self):
        words = ["extract", "pixels", "v", "-o", "out", "--runtime", "torch"]
        words += ["--fps", self.random.choice("24"), "--format", self.random.choice(FORMATS)]
        return words + [option for option in ("--normalize", "--overwrite") if self.random.random() < 0.5]

    def run(self, words, kill_at=None):
        count = 0

        def before_change():
            nonlocal count
            self.check()
            count += 1
            if count == kill_at:
                shutil.copytree("out", "killed", ignore=shutil.ignore_patterns("claims", "*.tmp"))

        with watching(before_change):
            result = run_cli(*words)
        assert "unexpected" not in result.output, result.output
        if Path("killed").exists():
            shutil.rmtree("out")
            Path("killed").rename("out")
            return None
        return result

    def step(self):
        if self.random.random() < 0.25:
            self.lose_video()
        kill_at = self.random.randint(1, 40) if self.random.random() < 0.6 else None
        result = self.run(self.choose_command(), kill_at)
        if result is not None and "To continue:" in result.output:
            self.follow_advice(result.output)
        self.check()
        self.check_nothing_is_lost()

    def follow_advice(self, refusal):
        assert "--prune" not in refusal
        commands = [shlex.split(line)[1:] for line in refusal.splitlines() if line.startswith("      video-features")]
        words = self.random.choice(commands)
        result = self.run(words)
        assert "To continue:" not in result.output, f"{refusal}\n{result.output}"
        folder = words[words.index("--output") + 1] if "--output" in words else "out"
        assert "a" in stack_features(folder).names


def check_sequence(seed, num_steps=8):
    """Run one sequence in the current folder, which must be empty."""
    project = Project(seed)
    for step in range(num_steps):
        project.step()
        assert not project.problems, f"seed {seed}, step {step}: {project.problems[0]}"


if __name__ == "__main__":
    transparent_models.register(pytest.MonkeyPatch())
    for seed in range(int(sys.argv[1])):
        with tempfile.TemporaryDirectory() as folder, chdir(folder):
            check_sequence(seed)
