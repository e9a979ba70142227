"""Measures the error and the speedup of precision=bf16 in OpenVINO, on a CPU with AVX-512 BF16 or AMX.

    python benchmarks/precision.py [CASE ...] [--repeats 3]

Each feature is extracted in fp32 and in bf16, and the embeddings are compared. The speedup is that of the model alone.
All cases take about fifteen minutes on two cores.
"""

import argparse
import gc
import tempfile
from pathlib import Path
from statistics import median
from typing import Any

import numpy as np
import numpy.typing as npt
from harness import print_table
from model_cases import CASES, FLOW_FEATURES, Case
from stage_timing import Call, time_model, watch_batches

from video_features import SettingsError, load
from video_features.models.extractor import get_core

HEADER = ("model", "max difference", "min cosine", "error / spread", "speedup")


def max_difference(values: npt.NDArray[Any], exact: npt.NDArray[Any]) -> float:
    """Return the largest absolute difference, relative to the largest exact value. Exits if the shapes differ."""
    if values.shape != exact.shape:
        raise SystemExit(f"the features have the shape {values.shape}, and {exact.shape} in fp32")
    return float(np.abs(values.astype(np.float64) - exact).max() / np.abs(exact).max())


def describe_errors(values: npt.NDArray[Any], exact: npt.NDArray[Any], *, is_flow: bool) -> list[str]:
    """Return the three error columns of the table."""
    difference = max_difference(values, exact)
    rounded, reference = (array.reshape(len(array), -1).astype(np.float64) for array in (values, exact))
    nonzero = reference.any(axis=1)  # the last shot's values are 0
    norms = np.linalg.norm(rounded, axis=1) * np.linalg.norm(reference, axis=1)
    cosine = ((rounded * reference).sum(axis=1)[nonzero] / norms[nonzero]).min()
    if is_flow:  # (N, 2, H, W)
        distances, lengths = np.linalg.norm(values - exact, axis=1), np.linalg.norm(exact, axis=1)
        error = f"{distances.mean():.2g} of {lengths.mean():.2g} pixels, at most {distances.max():.2g}"
    else:
        spread = np.linalg.norm(reference - reference.mean(axis=0), axis=1).mean()
        error = f"{np.linalg.norm(rounded - reference, axis=1).mean() / spread:.1%}" if spread else "–"
    return [f"{difference:.1e}", f"{cosine:.5f}", error]


def extract_with_batches(case: Case, folder: Path, precision: str) -> tuple[npt.NDArray[Any], list[Call]]:
    """Return the embeddings, and the batches that the models saw. Exits if OpenVINO cannot run this precision."""
    try:
        extractor = load(case.feature, device="cpu", precision=precision, **case.all_settings(folder, "openvino"))
    except SettingsError as error:
        raise SystemExit(f"{case.name}: {error}") from None
    batches: list[Call] = []
    with watch_batches(extractor, batches.append):
        features = extractor.extract(case.source(folder), end_seconds=case.end_seconds)
    core = get_core(extractor)
    hosts = map(core.get_host, core.all_streams())
    if not all(host.runner.runtime.name.startswith("openvino") for host in hosts):
        raise SystemExit(f"{case.name}: the model fell back to PyTorch; leave this case out")
    return np.array(features.values[get_core(extractor).streams[0].key]), batches


def measure(case: Case, folder: Path, repeats: int) -> list[str]:
    """Return a case's row of the table."""
    gc.collect()  # frees the previous case's models
    case.prepare(folder)
    values, bf16_batches = extract_with_batches(case, folder, "bf16")
    exact, fp32_batches = extract_with_batches(case, folder, "fp32")
    speedup = median(time_model(fp32_batches) / time_model(bf16_batches) for _ in range(repeats))
    return [case.label, *describe_errors(values, exact, is_flow=case.feature in FLOW_FEATURES), f"×{speedup:.2f}"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", metavar="CASE", help=f"{', '.join(CASES)}; by default, all")
    parser.add_argument("--repeats", type=int, default=3, help="timed runs of each model; the median is reported")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.cases if name not in CASES]:
        parser.error(f"unknown case {', '.join(unknown)}; choose from {', '.join(CASES)}")
    with tempfile.TemporaryDirectory(prefix="precision") as folder:
        rows = [measure(CASES[name], Path(folder), arguments.repeats) for name in arguments.cases or CASES]
    print_table(HEADER, rows)


if __name__ == "__main__":
    main()
