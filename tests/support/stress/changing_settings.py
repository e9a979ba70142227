"""Changes the settings and formats of an output folder at random, and checks it at every rename, link and removal.

The folder is then as a kill would leave it. Some runs are really cut short: the folder is put back to such a moment.
Other runs fail, prune, or go back to earlier settings, and the project moves. Three invariants hold:

1. A recipe's files hold no value whose output was set aside or pruned.
2. Nothing is lost by trying a setting: outputs return with their settings, and are not computed again.
3. A recursive pattern finds one kind of value.

    PYTHONPATH=tests python -m support.stress.changing_settings 200
"""

import json
import os
import random
import shlex
import shutil
import sys
import tempfile
from contextlib import chdir, contextmanager, suppress
from fractions import Fraction
from pathlib import Path

import h5py
import numpy as np
import pyarrow.parquet as pq
import pytest

from support.media.media_files import write_video
from support.models import transparent_models
from support.running import run_cli
from video_features import iter_features, stack_features, status
from video_features.errors import VideoFeaturesError

NAMES = "abcd"
FORMATS = ("numpy", "numpy", "pickle", "parquet")
RECIPE = """
feature: pixels
files:
  - {path: "{video}.npy", array: pixels}
  - {path: all.h5, arrays: {"{video}": pixels}}
"""


def read_outputs():
    """Yield each video's name and array, as a program without video_features finds them in all subfolders."""
    for path in (*Path("out").rglob("*_pixels.npy"), *Path("out").rglob("*_pixels.pkl")):
        yield path.name[0], np.load(path, allow_pickle=True)
    for path in Path("out").rglob("*.parquet"):
        rows = pq.read_table(path).to_pandas()
        for name, of_video in rows.groupby("video"):
            yield name, np.stack(of_video["values"])


def read_recipe_files():
    for path in Path("out/mine").glob("*.npy"):
        yield path.stem, np.load(path)
    for path in Path("out/mine").glob("*.h5"):
        with h5py.File(path, locking=False) as file:
            yield from [(name, file[name][()]) for name in file]


def list_computed():
    lines = Path("out/outcomes.jsonl").read_text().splitlines()
    return [entry["path"] for entry in map(json.loads, lines) if entry["status"] == "done"]


def get_kind(array):
    """Each video lasts one second, so the number of rows is the rate."""
    return len(array), bool(np.allclose(np.linalg.norm(array, axis=1), 1))


def list_kept(name):
    """Return a video's embeddings from the output folder and from each folder that outputs were set aside in."""
    found = []
    for folder in [Path("out"), *Path("out/.replaced").glob("*")]:
        with suppress(VideoFeaturesError):
            found += [np.array(features.embeddings) for features in iter_features(folder) if features.name == name]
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
        Path("mine.yaml").write_text(RECIPE)
        Path("v").mkdir()
        for name in NAMES:
            frames = np.full((4, 4, 4, 3), 40 + 40 * NAMES.index(name), np.uint8)
            write_video(Path(f"v/{name}.mp4"), frames, fps=Fraction(4))

    def check(self):
        outputs, derived = list(read_outputs()), list(read_recipe_files())
        kinds = {get_kind(array) for _, array in (*outputs, *derived)}
        if len(kinds) > 1:
            self.problems.append(f"the folder has {kinds}")
        # An existing video's output may be missing for a moment, while it is rewritten in another format.
        rewritable = {path.stem for path in Path("v").iterdir()} if outputs else set()
        orphans = {name for name, _ in derived} - {name for name, _ in outputs} - rewritable
        if orphans:
            self.problems.append(f"the recipe has {orphans}, whose outputs are gone")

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
        words += [
            option for option in ("--normalize", "--overwrite", "--recipe=mine.yaml") if self.random.random() < 0.6
        ]
        if self.random.random() < 0.1:
            words.append("--prune")
            spared = {path.stem for path in Path("v").iterdir()}
            self.irreplaceable = {name: one for name, one in self.irreplaceable.items() if name in spared}
        return words

    def move(self):
        before = self.count_left()
        target = Path(f"../{Path.cwd().name}-moved").resolve()
        os.chdir(target.parent)
        Path(target.name.removesuffix("-moved")).rename(target)
        os.chdir(target)
        assert self.count_left() == before

    def count_left(self):
        with suppress(VideoFeaturesError):  # no run is logged
            return [(report.done, report.left, report.failed.total()) for report in status("out")]
        return None

    def check_outputs_have_returned(self, words):
        kind = int(words[words.index("--fps") + 1]), "--normalize" in words
        for name, saved in self.irreplaceable.items():
            if "--overwrite" in words and Path(f"v/{name}.mp4").exists():  # the damaged file takes the name
                continue
            if get_kind(saved) == kind and not any(name == other for other, _ in read_outputs()):
                self.problems.append(f"the features of {name} have not returned")

    def fail_and_go_back(self, words):
        """After an `--overwrite` in which every video fails, the old command restores the folder."""
        before, computed = {name: array.tolist() for name, array in read_outputs()}, list_computed()
        failing = [*words, "--fps", "3", "--video-stream", "7", "--overwrite"]
        result = self.run([word for word in failing if word != "--prune"], self.choose_kill())
        assert result is None or result.exit_code == 1, result.output
        old = [word for word in words if word != "--overwrite"]
        self.run(old, self.choose_kill())
        result = self.run(old)
        after = {name: array.tolist() for name, array in read_outputs()}
        assert before.items() <= after.items(), result.output
        assert after.keys() - before.keys() <= self.irreplaceable.keys()  # an earlier `--overwrite` has set them aside
        assert list_computed() == computed, result.output

    def choose_kill(self):
        return self.random.randint(1, 50) if self.random.random() < 0.5 else None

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
        if self.random.random() < 0.2:
            self.move()
        words = self.choose_command()
        result = self.run(words, self.choose_kill())
        if result is not None and "To continue:" in result.output:
            self.follow_advice(words, result.output)
        elif result is not None and "done" in result.output:
            self.check_outputs_have_returned(words)
            if self.random.random() < 0.4:
                self.fail_and_go_back(words)
        self.check()
        self.check_nothing_is_lost()

    def follow_advice(self, words, refusal):
        assert "--prune" in words or "--prune" not in refusal
        commands = [shlex.split(line)[1:] for line in refusal.splitlines() if line.startswith("      video-features")]
        words = self.random.choice(commands)
        result = self.run(words)
        assert "To continue:" not in result.output, f"{refusal}\n{result.output}"
        folder = words[words.index("--output") + 1] if "--output" in words else "out"
        assert "a" in stack_features(folder).names


def check_sequence(seed, num_steps=8):
    """Run one sequence in the current folder, which must be empty."""
    Path("project").mkdir()
    with chdir("project"):
        project = Project(seed)
        for step in range(num_steps):
            project.step()
            assert not project.problems, f"seed {seed}, step {step}: {project.problems[0]}"


if __name__ == "__main__":
    transparent_models.register(pytest.MonkeyPatch())
    for seed in range(int(sys.argv[1])):
        with tempfile.TemporaryDirectory() as folder, chdir(folder):
            check_sequence(seed)
