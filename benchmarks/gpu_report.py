"""The results of gpu.py, and their section of benchmarks/README.md."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

from gpu_cases import CASES
from harness import markdown_table

DOCUMENT = Path(__file__).with_name("README.md")
MARKERS = "<!-- written by benchmarks/gpu.py -->", "<!-- end of benchmarks/gpu.py -->"
TARGET_EFFICIENCY = 0.8
COLUMNS = (
    "feature",
    "mode",
    "model alone, embeddings/s",
    "decoding alone, embeddings/s",
    "whole run, embeddings/s",
    "video s/s",
    "efficiency",
    "GPU busy",
    "decoders busy",
    "bottleneck",
    "memory",
    "difference",
)
THROUGHPUT_COLUMNS = {  # by part
    "decoding": ("decoder", "threads", "frames/s", "GPU busy", "decoders busy"),
    "processes": ("decoder", "processes", "embeddings/s", "GPU busy", "decoders busy"),
}


@dataclass(frozen=True)
class Machine:
    device: str  # the GPU
    machine: str  # the CPU, the system and the library versions


@dataclass(frozen=True)
class Failure:
    error: str
    mode: str = ""  # see `Run`; empty if the entire part failed


@dataclass(frozen=True)
class Utilization:
    """The mean utilization, 0 … 1, of the GPU and of its video decoders. None without a GPU."""

    gpu: float | None = None
    decoders: float | None = None

    def cells(self) -> list[str]:
        return ["–" if share is None else f"{share:.0%}" for share in (self.gpu, self.decoders)]


@dataclass(frozen=True)
class Run:
    """The measurements of a feature in one mode.

    Attributes:
        mode: A key of `MODES` in gpu_parts.py.
        difference: The largest difference from the CPU's fp32 embeddings, relative to the largest value.
        alone: Embeddings per second of the models alone.
        decoding: The same for decoding alone.
        rows: The same for a whole run.
        seconds: Seconds of video or audio per second of a whole run.
        waits: The share of the decoding thread's time that goes to each stage.
        megabytes: PyTorch's peak GPU memory.
    """

    mode: str
    difference: float
    alone: float
    decoding: float
    rows: float
    seconds: float
    waits: dict[str, float]
    megabytes: float
    use: Utilization

    def cells(self) -> list[str]:
        bottleneck = max(self.waits, key=lambda name: self.waits[name])
        efficiency = self.rows / min(self.alone, self.decoding)
        return [
            self.mode,
            *map(format_rate, (self.alone, self.decoding, self.rows, self.seconds)),
            f"{efficiency:.2f}" if efficiency >= TARGET_EFFICIENCY else f"**{efficiency:.2f}**",
            *self.use.cells(),
            f"{bottleneck}, {self.waits[bottleneck]:.0%}",
            f"{self.megabytes / 1000:.1f} GB",
            f"{self.difference:.1e}",
        ]


@dataclass(frozen=True)
class Throughput:
    """The frames that `count` threads decode per second, or the embeddings that `count` processes compute."""

    decoder: str
    count: int
    rows: float
    use: Utilization

    def cells(self) -> list[str]:
        return [self.decoder, str(self.count), format_rate(self.rows), *self.use.cells()]


def format_rate(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def render_section(results: dict[str, Any]) -> str:
    """Return the section of benchmarks/README.md for the results that gpu.py has saved.

    Sentences about the conditions of a measurement can be added to the results by hand, as the list `remarks`.
    """
    parts, machine, names = results["parts"], results["machine"], (*CASES, *THROUGHPUT_COLUMNS)
    lines = [(part, line) for part in names for line in parts.get(part, [])]
    good = [(part, {**line, "use": Utilization(**line["use"])}) for part, line in lines if "error" not in line]
    table = markdown_table(COLUMNS, [[CASES[part].label, *Run(**line).cells()] for part, line in good if part in CASES])
    throughput = {
        name: markdown_table(columns, [Throughput(**line).cells() for part, line in good if part == name])
        for name, columns in THROUGHPUT_COLUMNS.items()
    }
    notes = [f"{part} {line.get('mode', '')}".strip() + f": {line['error']}" for part, line in lines if "error" in line]
    missing = [part for part in names if part not in parts]
    if missing:
        notes.append(f"not measured: {', '.join(missing)}")
    note_list = "".join(f"- {note}\n" for note in notes)
    remarks = " ".join(["All weights are synthetic, and each number comes from one run.", *results.get("remarks", [])])
    return f"""### GPUs

`python benchmarks/gpu.py`: {machine["device"]}; {machine["machine"]}; {", ".join(results["days"])}.
{remarks}

{table}

{note_list}
| column | |
|---|---|
| mode | `--fast` (which chooses TF32 for synthetic weights), `--precision fp16`, `--decoder nvdec` |
| model alone | the inputs of the whole run, already preprocessed and in full batches |
| decoding alone | the same time range, with one decoder |
| whole run | from a file (720p at 25 fps, or audio) to embeddings in memory, in one process |
| efficiency | the whole run, relative to the slower of model and decoding; bold below {TARGET_EFFICIENCY} |
| bottleneck | what the decoding thread spends most of its time on, or waiting for |
| memory | PyTorch's peak on the GPU |
| difference | from the CPU's fp32 embeddings with the same preprocessing, relative to the largest value |

Decoding the same video in several threads:

{throughput["decoding"]}

ResNet-50 with default settings, in several processes on one GPU:

{throughput["processes"]}
"""


def write(results: dict[str, Any], document: Path = DOCUMENT) -> None:
    """Replace the text between the markers."""
    start, end = MARKERS
    before, _, rest = document.read_text(encoding="utf-8").partition(start)
    document.write_text(f"{before}{start}\n{render_section(results)}{end}{rest.partition(end)[2]}", encoding="utf-8")
