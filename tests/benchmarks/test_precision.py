"""The precision benchmark computes the errors that its table claims."""

import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest

from video_features.runtimes import openvino

sys.path.append(str(Path(__file__).parents[2] / "benchmarks"))
import precision
from model_cases import CASES


def test_errors_of_embeddings() -> None:
    exact = np.array([[3.0, 4.0], [0.0, 10.0], [-3.0, 4.0]], np.float32)  # their mean is (0, 6)
    values = exact + np.array([[0, 0], [1, 0], [0, 0]], np.float32)
    # 1 / 10, then 10 / √101, then 1 / (√13 + 4 + √13)
    assert precision.describe_errors(values, exact, is_flow=False) == ["1.0e-01", "0.99504", "8.9%"]
    assert precision.describe_errors(exact[:1], exact[:1], is_flow=False)[-1] == "–"
    with pytest.raises(SystemExit, match=r"shape \(2, 2\), and \(3, 2\) in fp32"):
        precision.describe_errors(values[:2], exact, is_flow=False)


def test_errors_of_flow_are_in_pixels() -> None:
    exact = np.full((1, 2, 2, 2), 10, np.float32)
    values = exact.copy()
    values[0, :, 0, 1] += (3, 4)
    assert precision.describe_errors(values, exact, is_flow=True)[-1] == "1.2 of 14 pixels, at most 5"


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_cpu_without_bf16_is_reported(runtime: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(openvino, "cpu_capabilities", lambda: ["FP32"])
    with pytest.raises(SystemExit, match='lite0: precision="bf16" needs a CPU with bf16 instructions'):
        precision.measure(CASES["lite0"], tmp_path, repeats=1)


@pytest.mark.slow
@pytest.mark.skipif("BF16" not in openvino.cpu_capabilities(), reason="this CPU has no bf16 instructions")
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_case_is_measured(runtime: str, tmp_path: Path) -> None:
    _, difference, cosine, _, _ = precision.measure(replace(CASES["resnet18"], end_seconds=0.16), tmp_path, repeats=1)
    assert 1e-4 < float(difference) < 2e-2 and float(cosine) > 0.999
