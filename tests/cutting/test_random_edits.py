"""Random sequences of `table`, `cut`, `convert`, edits and kills lose no edit, and pair no text with other footage.

The film has four shots of different brightness, and every caption and edit names the shot that it is about.
"""

import csv
import random
import re
import shutil
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any

import av
import numpy as np
import pytest

from support.media.media_files import write_video
from support.outputs.saved_captions import write_captions
from video_features import OutputError, convert, cut, read_segment_table, table

NUM_SHOTS, FRAMES_PER_SHOT, SHOT_SECONDS, LEVEL_STEP = 4, 5, 0.2, 60
WORK, KEEP, CLIPS, TEXTS = Path("work"), Path("work/keep.csv"), Path("work/clips"), Path("work/texts")


def read_shot(clip: Path) -> int:
    with av.open(str(clip)) as container:
        return round(next(container.decode(video=0)).to_ndarray(format="rgb24").mean() / LEVEL_STEP)


def list_named_shots(text: str) -> set[int]:
    return set(map(int, re.findall(r"shot (\d)", text)))


def read_rows(path: Path) -> list[dict[str, str]]:
    with path.open(encoding="utf-8", newline="") as file:
        return list(csv.DictReader(file))


def read_metadata() -> dict[str, str]:
    path = CLIPS / "metadata.csv"
    return {Path(row["file_name"]).stem: row["caption"] for row in read_rows(path)} if path.exists() else {}


def is_edited(text: str | None) -> bool:
    return text is not None and not text.endswith("\n")  # `edit_text` strips the line break


def run_until_killed(command: Callable[[], object], num_changes: int) -> None:
    """Leave `WORK` as it is after so many renames and removals. As after SIGKILL, no cleanup has any effect."""
    numbers, snapshot = count(), Path("snapshot")

    def watch(change: Callable[..., Any]) -> Callable[..., Any]:
        def watched(path: Path, *arguments: Any, **options: Any) -> Any:
            if path.exists() and path.absolute().is_relative_to(WORK.absolute()) and next(numbers) == num_changes:
                shutil.copytree(WORK, snapshot)
            return change(path, *arguments, **options)

        return watched

    with pytest.MonkeyPatch.context() as patch:
        for name in ("replace", "unlink"):
            patch.setattr(Path, name, watch(getattr(Path, name)))
        command()
    if snapshot.exists():
        shutil.rmtree(WORK)
        snapshot.rename(WORK)


class Project:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.numbers = count()
        self.edits: list[str] = []
        self.ids = ["a", "b", "c", None]  # by shot. None names the clip after its time range
        levels = np.repeat(LEVEL_STEP * np.arange(NUM_SHOTS), FRAMES_PER_SHOT)
        write_video(Path("film.mp4"), [np.full((32, 32, 3), level, np.uint8) for level in levels])
        WORK.mkdir()
        self.caption_again()
        table("run", per="step", output=KEEP)

    def make_edit(self, about: str) -> str:
        self.edits.append(f"Edit {next(self.numbers)} here")
        return f" {self.edits[-1]} about {about}."

    def run(self, command: Callable[[], object]) -> bool:
        """Run a command, which may refuse or be killed. Return False if it may have been killed."""

        def run_or_refuse() -> None:
            with suppress(OutputError):
                command()

        if self.random.random() < 0.35:
            run_until_killed(run_or_refuse, self.random.randrange(8))
            return False
        run_or_refuse()
        return True

    def caption_again(self) -> None:
        ranges = [(round(SHOT_SECONDS * shot, 1), round(SHOT_SECONDS * (shot + 1), 1)) for shot in range(NUM_SHOTS)]
        version = next(self.numbers)
        texts = [f"Caption {version} of shot {shot}." for shot in range(NUM_SHOTS)]
        write_captions(Path("run"), Path("film.mp4").absolute(), ranges, texts)

    def write_table(self) -> None:
        if self.random.random() < 0.5:  # as the refusal advises
            KEEP.rename(WORK / f"old{next(self.numbers)}.csv")
        self.run(lambda: table("run", per="step", output=KEEP))
        if not KEEP.exists():
            table("run", per="step", output=KEEP)

    def edit_table(self) -> None:
        rows = read_rows(KEEP)
        row = self.random.choice(rows)
        row["caption"] += self.make_edit(f"shot {round(float(row['start_seconds']) / SHOT_SECONDS)}")
        with KEEP.open("w", encoding="utf-8", newline="") as file:
            writer = csv.DictWriter(file, list(rows[0]))
            writer.writeheader()
            writer.writerows(rows)

    def edit_text(self) -> None:
        files = sorted([*CLIPS.glob("*.txt"), *TEXTS.glob("*.txt"), *TEXTS.glob("*.csv")])
        if files:
            path = self.random.choice(files)
            text = path.read_text().strip()
            path.write_text(text + self.make_edit(f"shot {min(list_named_shots(text))}"))

    def delete_clip(self) -> None:
        clips = sorted(CLIPS.glob("*.mp4"))
        if clips:
            self.random.choice(clips).unlink()

    def convert(self) -> None:
        format, overwrite = self.random.choice(["txt", "csv"]), self.random.random() < 0.5
        self.run(lambda: list(convert("run", format, TEXTS, overwrite=overwrite)))

    def cut(self) -> None:
        options: dict[str, Any] = {
            "overwrite": self.random.random() < 0.6,
            "prune": self.random.random() < 0.4,
            "size": self.random.choice([None, None, 16]),
            "text_column": self.random.choice(["caption", "caption", None]),
        }
        if self.random.random() < 0.4:  # names get other footage
            self.random.shuffle(self.ids)
        shots = zip(read_segment_table(KEEP), self.ids, strict=True)
        rows = [replace(row, columns={**row.columns, "id": name}) for row, name in shots]
        rows = self.random.sample(rows, self.random.randint(2, NUM_SHOTS))
        before = self.read_pairs()
        is_finished = self.run(lambda: cut(rows, output=CLIPS, progress=False, **options))
        after = self.read_pairs()
        if not options["overwrite"]:
            for name in before.keys() & after.keys():
                assert after[name] == before[name] or not is_edited(before[name][1]), name
        if is_finished:
            assert not list(CLIPS.glob("*.tmp"))
            for name, caption in read_metadata().items():
                text = after[name][1]
                assert caption == text or not is_edited(text), name

    def read_pairs(self) -> dict[str, tuple[int, str | None]]:
        pairs = {}
        for clip in CLIPS.glob("*.mp4"):
            text = clip.with_suffix(".txt")
            pairs[clip.stem] = read_shot(clip), text.read_text() if text.exists() else None
        return pairs

    def check(self) -> None:
        content = b"".join(path.read_bytes() for path in WORK.rglob("[!.]*") if path.is_file())
        assert [edit for edit in self.edits if edit.encode() not in content] == []
        pairs = self.read_pairs()
        for name, (shot, text) in pairs.items():
            assert text is None or list_named_shots(text) == {shot}, name
        for name, caption in read_metadata().items():
            assert name not in pairs or list_named_shots(caption) == {pairs[name][0]}, name


def run_sequence(seed: int, num_steps: int) -> None:
    project = Project(seed)
    weights = {
        project.cut: 8,
        project.edit_text: 4,
        project.edit_table: 3,
        project.convert: 2,
        project.write_table: 1,
        project.caption_again: 1,
        project.delete_clip: 1,
    }
    for action in project.random.choices(list(weights), list(weights.values()), k=num_steps):
        print(action.__name__)
        action()
        project.check()
    assert project.edits


@pytest.fixture(autouse=True)
def work_in_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def test_short_sequence() -> None:
    run_sequence(seed=7, num_steps=40)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(1, 7))
def test_long_sequence(seed: int) -> None:
    run_sequence(seed, num_steps=100)
