"""The plug-in examples of CONTRIBUTING.md and the manual work as the pages say."""

import re
from pathlib import Path

import numpy as np
import pytest
import torch
from doc_examples import run_page, videos, workdir

from support.media.media_files import gray_frames, write_audio, write_video
from support.page_examples import import_example, read_example
from video_features import extract, load
from video_features.models import registry
from video_features.outputs.formats import _base as formats

__all__ = ["videos", "workdir"]

ROOT = Path(__file__).parents[2]
GUIDE = ROOT / "docs" / "plugins.md"
CONTRIBUTING = ROOT / "CONTRIBUTING.md"


def save_tiny_checkpoint(folder):
    torch.save({"0.weight": torch.ones(8, 3, 7, 7), "0.bias": torch.arange(8.0)}, folder / "tiny.pth")


def test_model_file(tmp_path):
    (tmp_path / "tiny.py").write_text(read_example(GUIDE, "A file"))
    save_tiny_checkpoint(tmp_path)
    extractor = load(tmp_path / "tiny.py", device="cpu")
    features = extractor.extract(np.full((2, 32, 48, 3), 51, np.uint8), source_fps=25)
    np.testing.assert_allclose(features.values["tiny"], [0.2 * 3 * 7 * 7 + np.arange(8)] * 2, rtol=1e-4)


@pytest.mark.slow
def test_guide(workdir):
    save_tiny_checkpoint(workdir)
    session = run_page(GUIDE.read_text(encoding="utf-8"), workdir)
    assert session["embeddings"].shape == (4, 16)  # the videos last 4 s
    assert np.load("output/tiny/a_tiny.npy").shape == (4, 8)
    assert np.load("output/motion/a_change.npy").shape == (1, 3)


@pytest.mark.slow
def test_guide_puts_a_score_into_a_table(workdir):
    save_tiny_checkpoint(workdir)
    run_page(GUIDE.read_text(encoding="utf-8"), workdir)
    assert "score" in Path("keep.csv").read_text().splitlines()[0].split(",")


@pytest.mark.parametrize(("reduction", "expected"), [("mean", 0.125), ("max", 0.25)])
def test_audio_model(reduction, expected, tmp_path, monkeypatch):
    import_example(ROOT / "docs" / "reference" / "model-api.md", "Checkpoints, settings and predictions", monkeypatch)
    monkeypatch.setattr(registry, "_modules", lambda: {"level": "example"})
    audio = write_audio(tmp_path / "a.wav", np.tile([[0], [-8192]], (16_000, 1)).astype(np.int16))
    features = load("level", model="large", weights=audio, reduction=reduction, device="cpu").extract(audio)
    np.testing.assert_allclose(features.values["level"], [[expected]] * 2, rtol=1e-4)


def test_format(tmp_path, installed_families, monkeypatch):
    import_example(CONTRIBUTING, "How to add an output format", monkeypatch)
    assert "npz" not in formats._get_format_modules(), "the example must not replace a built-in format"
    monkeypatch.setitem(formats._get_format_modules(), "npz", "example")
    video = write_video(tmp_path / "a.mp4", gray_frames(4))
    for status in ("done", "skipped"):
        (outcome,) = extract(video, "colour", format="save_npz", device="cpu", output=tmp_path / "out")
        assert outcome.status == status
    saved = np.load(tmp_path / "out" / "colour" / "a_colour.npz")["array"]
    assert saved[:, 0] == pytest.approx([16, 22, 28, 34], abs=2)


def test_files_named_for_maintainers_exist():
    text = "".join(page.read_text(encoding="utf-8") for page in (CONTRIBUTING, ROOT / "docs" / "architecture.md"))
    paths = set(re.findall(r"(?<![\w/])(\w+/[\w/]*\.(?:py|yaml))\b", text))
    assert len(paths) > 20
    assert {
        path for path in paths if not (ROOT / path).exists() and not (ROOT / "src/video_features" / path).exists()
    } == set()
