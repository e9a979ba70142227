"""Time a warm `embed-text` with SigLIP against a plain transformers script, as whole commands."""

import sys
import tempfile
from pathlib import Path

import numpy as np
from harness import VIDEO_FEATURES, median, print_table, run

MODEL = "google/siglip-base-patch16-224"
TEXT = "a dog jumps over a fence"
REPEATS = 3
TRANSFORMERS_SCRIPT = """
import sys, numpy, torch, transformers
name, text, output = sys.argv[1:]
tokens = transformers.AutoTokenizer.from_pretrained(name)([text], padding="max_length", return_tensors="pt")
with torch.inference_mode():
    numpy.save(output, transformers.SiglipTextModel.from_pretrained(name)(tokens["input_ids"]).pooler_output)
"""


def main() -> None:
    with tempfile.TemporaryDirectory() as folder:
        ours, theirs = Path(folder, "ours.npy"), Path(folder, "theirs.npy")
        commands = {
            "`embed-text`": [*VIDEO_FEATURES, "embed-text", "hf_image", TEXT, "--model", MODEL, "-o", ours],
            "transformers script": [sys.executable, "-c", TRANSFORMERS_SCRIPT, MODEL, TEXT, theirs],
        }
        run(commands["`embed-text`"])  # downloads and converts the model
        timings = {name: median(run(command) for _ in range(REPEATS)) for name, command in commands.items()}
        np.testing.assert_allclose(np.load(ours), np.load(theirs), atol=1e-4)
    rows = [(name, f"{timing.seconds:.1f}", f"{timing.peak_mb:.0f}") for name, timing in timings.items()]
    print_table(("one SigLIP text embedding", "seconds", "peak MB"), rows, "transformers")


if __name__ == "__main__":
    main()
