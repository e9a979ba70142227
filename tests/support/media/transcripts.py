"""Recordings and transcripts with known words."""

from collections.abc import Sequence
from pathlib import Path

import numpy as np
import pytest

from plugins import install
from plugins.dictation import dictate
from support.media.media_files import write_audio
from video_features import Features
from video_features.models import registry


def install_dictation(site: Path) -> dict[str, str]:
    """Install the test families, with `plugins.dictation` as `speech`. Returns the environment for a process."""
    environment = install(site)
    with (site / "plugins-1.0.dist-info" / "entry_points.txt").open("a") as file:
        file.write("speech = plugins.dictation\n")
    return environment


@pytest.fixture
def dictation(installed_families: None, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make `speech` the model of `plugins.dictation` in this process."""
    modules = {**registry._modules(), "speech": "plugins.dictation"}
    monkeypatch.setattr(registry, "_modules", lambda: modules)


def write_dictation(path: Path, words: Sequence[str]) -> Path:
    return write_audio(path, dictate(words))


def make_transcript(words: Sequence[str], times: Sequence[tuple[float, float]] | None = None) -> Features:
    """Return `speech` features. By default, the words last 0.3 s each, without pauses."""
    spans = np.array(times or [(0.3 * k, 0.3 * (k + 1)) for k in range(len(words))], np.float64).reshape(-1, 2)
    values = {"speech": np.ones((len(words), 1), np.float32)}
    return Features(values, spans[:, 0], spans[:, 1], fps=0, record={"feature": "speech"}, texts=list(words))
