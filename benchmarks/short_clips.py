"""Times whole commands that run CLIP on eight frames of many short clips, beside torchcodec and decord scripts.

    python benchmarks/short_clips.py [KIND ...] [--clips 500] [--repeats 3] [--against OTHER/src]

Run it on an idle machine. It needs what speed.py needs, and an `ffmpeg` with libxvid and libvpx.
"""

import argparse
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

import harness
import numpy as np
import numpy.typing as npt
from harness import Command, Timing
from speed import MAX_DIFFERENCE, PEER_SCRIPTS, install_peers

NUM_FRAMES = 8
DECODERS = ("torchcodec", "decord2")
KINDS = {
    "xvid.avi": "-vf scale=320:240 -c:v libxvid -q:v 4 -bf 2",
    "h264.avi": "-vf scale=480:360 -c:v libx264",
    "vp9.webm": "-t 4 -r 12 -vf scale=426:240 -c:v libvpx-vp9 -cpu-used 8",
    "h264.mp4": "-t 3 -vf scale=340:256 -c:v libx264",
}
TITLE = "clip {:08}"


@dataclass(frozen=True)
class Tool:
    """A command without its input and output folders. `python_path` is searched first for its imports."""

    label: str
    command: Command
    python_path: Path
    is_peer: bool = False

    def run(self, clips: Path) -> tuple[Timing, npt.NDArray[np.float32]]:
        """Return the cost of a run, and its embeddings (clips, frames, D)."""
        with tempfile.TemporaryDirectory() as folder:
            output = Path(folder, "output")
            paths = [clips, output] if self.is_peer else [clips, "-o", output]
            timing = harness.run([*self.command, *paths], {"PYTHONPATH": str(self.python_path)})
            arrays = [np.load(path) for path in sorted(output.rglob("*.npy"))]
        embeddings = np.stack([array for array in arrays if array.ndim == 2])  # the others hold times and rates
        if embeddings.shape[:2] != (len(list(clips.iterdir())), NUM_FRAMES):
            raise SystemExit(f"{self.label} saved embeddings of the shape {embeddings.shape} for {clips}")
        print(f"{self.label}, {clips.name}: {timing.seconds:.1f} s", file=sys.stderr)
        return timing, embeddings


def get_clips(kind: str, options: str, count: int, source: str = "bikes.mp4") -> Path:
    """Return a folder of copies of a clip. Their titles differ, because a run extracts identical files only once."""
    encoding = ["-i", harness.footage(source), *options.split(), "-metadata", f"title={TITLE.format(0)}"]
    clip = harness.cached(kind, lambda path: harness.ffmpeg(*encoding, path))

    def build(folder: Path) -> None:
        folder.mkdir()
        for number in range(count):
            content = clip.read_bytes().replace(TITLE.format(0).encode(), TITLE.format(number).encode())
            (folder / f"{number}{clip.suffix}").write_bytes(content)

    return harness.cached(f"{kind.replace('.', '_')}_x{count}", build)


def list_tools(other_source: Path | None) -> list[Tool]:
    extract = [*harness.VIDEO_FEATURES, "extract", "clip", "--extraction-total", NUM_FRAMES, "--device", "cpu"]
    tools = [Tool("video-features", extract, Path(__file__).parents[1] / "src")]
    if other_source is not None:
        return [*tools, Tool("the other checkout", extract, other_source)]
    peers = harness.cached("peers", install_peers)
    sys.path.append(str(peers))  # for their versions
    for decoder in DECODERS:
        script = [sys.executable, PEER_SCRIPTS / "embed_clips.py", decoder]
        tools.append(Tool(f"{decoder} script", script, peers, is_peer=True))
    return tools


def compare(tools: list[Tool], clips: Path, repeats: int) -> list[str]:
    """Return a table cell for each tool, with its median time. The tools take turns."""
    rounds = [[tool.run(clips) for tool in tools] for _ in range(repeats)]
    our_seconds = harness.median(results[0][0] for results in rounds).seconds
    _, expected = rounds[0][0]
    cells = []
    for results in zip(*rounds, strict=True):
        seconds = harness.median(timing for timing, _ in results).seconds
        cell = f"{seconds:.1f} s (×{seconds / our_seconds:.2f})"
        _, embeddings = results[0]
        if np.abs(embeddings - expected).max() > MAX_DIFFERENCE * np.abs(expected).max():
            cell += ", other values"
        cells.append(cell)
    return cells


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("kinds", nargs="*", metavar="KIND", help=f"{', '.join(KINDS)}; by default, all")
    parser.add_argument("--clips", type=int, default=500, help="clips of each kind")
    parser.add_argument("--repeats", type=int, default=3, help="runs of each command; the median is reported")
    parser.add_argument("--against", type=Path, help="compare with another checkout's src/ instead of the scripts")
    arguments = parser.parse_args()
    if unknown := [kind for kind in arguments.kinds if kind not in KINDS]:
        parser.error(f"unknown kind {', '.join(unknown)}; choose from {', '.join(KINDS)}")
    tools = list_tools(arguments.against)
    for tool in tools:  # downloads weights, converts our model and fills the page cache
        tool.run(get_clips("h264.mp4", KINDS["h264.mp4"], 2))
    rows = []
    for kind in arguments.kinds or KINDS:
        rows.append([kind, *compare(tools, get_clips(kind, KINDS[kind], arguments.clips), arguments.repeats)])
    harness.print_table([f"{arguments.clips} clips", *(tool.label for tool in tools)], rows, *DECODERS)


if __name__ == "__main__":
    main()
