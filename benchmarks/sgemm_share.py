"""Times vision transformers as whole commands, and compares their speed with the machine's SGEMM rate.

    python benchmarks/sgemm_share.py [--repeats 5]

Run it on an idle machine. It downloads 1.8 GB of weights, and the first use converts the models.
The SGEMM rate is that of OpenVINO or NumPy, whichever is faster, on all cores.
"""

import argparse
import sys
import tempfile
from dataclasses import dataclass

import harness
import original_models

SECONDS = 20
WIDTH, NUM_BLOCKS, IMAGE_VALUES = 768, 12, 3 * 224 * 224  # of ViT-B
# It runs in another process, because `harness.run` would count this one's libraries as a command's memory.
MEASURE_SGEMM = """
import statistics, timeit
import numpy as np, openvino, openvino.opset8 as opset

a, b = np.random.rand(1536, 768).astype(np.float32), np.random.rand(768, 768).astype(np.float32)
x = opset.parameter(a.shape, np.float32)
model = openvino.Model([opset.matmul(x, openvino.op.Constant(b), False, True)], [x])
request = openvino.Core().compile_model(model, "CPU", {"INFERENCE_PRECISION_HINT": "f32"}).create_infer_request()
products = [lambda: request.infer([a], share_inputs=True, share_outputs=True), lambda: a @ b]
seconds = min(statistics.median(timeit.repeat(product, number=1, repeat=100)) for product in products)
print(2 * len(a) * b.size / seconds)
"""


@dataclass(frozen=True)
class Case:
    fps: int | None
    num_frames: int
    num_tokens: int


CASES = {"clip": Case(None, 500, 50), "siglip": Case(3, 60, 196), "dinov2": Case(3, 60, 257)}


def count_flops(num_tokens: int) -> int:
    """Count the operations of ViT-B's patch embedding, linear layers and attention, for one frame."""
    products_per_block = 12 * num_tokens * WIDTH**2 + 2 * num_tokens**2 * WIDTH
    return 2 * (IMAGE_VALUES * WIDTH + NUM_BLOCKS * products_per_block)


def extract(name: str, seconds: int) -> harness.Timing:
    fps = CASES[name].fps
    arguments = [name, original_models.get_input(name, seconds), *(["--fps", fps] if fps else []), "--device", "cpu"]
    with tempfile.TemporaryDirectory() as folder:
        return harness.run([*harness.VIDEO_FEATURES, "extract", *arguments, "--output", folder])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--repeats", type=int, default=5)
    repeats = parser.parse_args().repeats
    rows = []
    for name, case in CASES.items():
        extract(name, 1)  # converts the model
        sgemm_rate = float(harness.run([sys.executable, "-c", MEASURE_SGEMM]).stdout)
        timing = harness.median(extract(name, SECONDS) for _ in range(repeats))
        rate = case.num_frames * count_flops(case.num_tokens) / timing.seconds
        cost = f"{timing.seconds:.1f} s, {timing.peak_mb:,.0f} MB"
        rates = [f"{rate / 1e9:.0f}", f"{sgemm_rate / 1e9:.0f}", f"{rate / sgemm_rate:.0%}"]
        rows.append([f"`{name}`", case.num_frames, cost, *rates])
    harness.print_table(["model", "frames", "whole command", "GFLOP/s", "SGEMM, GFLOP/s", "share"], rows)


if __name__ == "__main__":
    main()
