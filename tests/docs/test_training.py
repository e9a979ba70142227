"""The head of docs/training.md learns from class folders with a corrupt video, and ignores its batches' padding."""

from collections.abc import Sequence
from fractions import Fraction
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from doc_examples import FakeRuntime, fake_models, run_page

from support.media.media_files import write_video
from support.running import run_line

__all__ = ["fake_models"]

GUIDE = Path(__file__).parents[2] / "docs" / "training.md"
COLORS = {"red": (200, 30, 30), "green": (30, 200, 30), "blue": (30, 30, 200)}
SPLIT_BY_LENGTH = {2: "train", 5: "train", 1: "val", 3: "val"}


def write_color_video(path: str, color: str, num_frames: int) -> None:
    write_video(Path(path), np.full((num_frames, 32, 32, 3), COLORS[color], np.uint8), fps=Fraction(2))


def embed_mean_color(runtime: FakeRuntime, frames: Sequence[Any]) -> tuple[Any, None]:
    """Replace CLIP: repeat the mean color of each frame (3, H, W) to 512 dimensions."""
    colors = [np.asarray(frame, np.float32).mean(axis=(1, 2)) for frame in frames]
    return np.stack([np.resize(color, 512) for color in colors]), None


@pytest.mark.slow
def test_head_learns_and_ignores_padding(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fake_models: None) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(FakeRuntime, "forward", embed_mean_color)
    table = ["path,label,split"]
    for color in sorted(COLORS):
        for length, split in SPLIT_BY_LENGTH.items():
            Path("data", split, color).mkdir(parents=True, exist_ok=True)
            write_color_video(f"data/{split}/{color}/{length}.mp4", color, length)  # without audio
            table.append(f"data/{split}/{color}/{length}.mp4,{color},{split}")
    Path("labels.csv").write_text("\n".join(table))
    Path("data/train/red/corrupt.mp4").write_text("damaged")
    write_color_video("video.mp4", "green", 4)

    with torch.random.fork_rng(devices=[]):
        torch.manual_seed(0)
        session = run_page(GUIDE.read_text(encoding="utf-8"), tmp_path)

    assert len(session["train_loader"].dataset) == 6
    assert session["loss"] < 0.1  # guessing among three classes gives ln 3 = 1.1
    assert session["accuracy"] == 1
    assert session["prediction"] == "green"

    embeddings, mask, labels = next(iter(session["val_loader"]))
    assert [session["classes"][label] for label in labels] == ["blue", "blue", "green", "green", "red", "red"]
    assert mask.tolist() == [[True, False, False], [True, True, True]] * 3
    padded = session["head"](embeddings, mask)[0]
    alone = session["head"](embeddings[:1, :1], mask[:1, :1])[0]
    torch.testing.assert_close(padded, alone)

    # The guide's alternative, labels in a table, needs no second extraction.
    assert "0 done, 12 skipped" in run_line("extract clip --from-list labels.csv --fps 2 -o training").stderr
