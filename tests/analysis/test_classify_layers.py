"""`classify` with one of several saved layers."""

from pathlib import Path

import numpy as np
import pytest

from support.outputs.viewer_run import write_features
from video_features import SettingsError, classify


@pytest.mark.parametrize("crops", [1, 3])
@pytest.mark.parametrize(("layers", "useful", "blank"), [([8, 4, 12], "layer8", "layer4"), ("all", "layer1", "layer2")])
def test_key_selects_a_layer(tmp_path: Path, crops: int, layers: object, useful: str, blank: str) -> None:
    out = tmp_path / "out"
    for number in range(6):
        values = np.zeros((4, 3, 2), np.float32)  # (N, layers, D); the mean of the layers is 0
        values[:, 0, number % 2] = 1
        values[:, 2, number % 2] = -1
        if crops > 1:
            values = np.stack([values] * crops, axis=1)
        write_features(out, tmp_path / f"{number}.mp4", "net", values, settings={"layers": layers, "crops": crops})
    labels = tmp_path / "labels.csv"
    labels.write_text("path,label\n0.mp4,cat\n1.mp4,dog\n2.mp4,cat\n3.mp4,dog\n")

    averaged = classify(out, labels)
    assert averaged.accuracy == classify(out, labels, key=blank).accuracy == 0.5
    assert any('layers are averaged; choose one, such as key="layer' in text for text in averaged.warnings)
    saved = tmp_path / "head.safetensors"
    assert classify(out, labels, key=useful, save_classifier=saved).accuracy == 1
    assert [row.label for row in classify(out, classifier=saved).predictions] == ["cat", "dog"] * 3
    with pytest.raises(SettingsError, match="layer5"):
        classify(out, labels, key="layer5")
