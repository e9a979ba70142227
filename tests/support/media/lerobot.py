"""Writes small LeRobot datasets, in the layouts of LeRobot 0.3 (version 2.1) and 0.6 (version 3.0).

Frame k of a video or a data file is gray 16 + 6k.
"""

import io
import json
from collections.abc import Sequence
from fractions import Fraction
from itertools import accumulate
from pathlib import Path
from typing import Any

import av
import PIL.Image
import pyarrow as pa
import pyarrow.parquet as pq

from support.media.media_files import gray_frames, write_video

FPS = 10
TIME_BASE = Fraction(1, 90_000)
TOP, WRIST = "observation.images.top", "observation.images.wrist"
TEMPLATES = {
    "v2.1": {
        "data_path": "data/chunk-{episode_chunk:03d}/episode_{episode_index:06d}.parquet",
        "video_path": "videos/chunk-{episode_chunk:03d}/{video_key}/episode_{episode_index:06d}.mp4",
    },
    "v3.0": {
        "data_path": "data/chunk-{chunk_index:03d}/file-{file_index:03d}.parquet",
        "video_path": "videos/{video_key}/chunk-{chunk_index:03d}/file-{file_index:03d}.mp4",
    },
}


def write_v2(
    root: Path,
    lengths: Sequence[int],
    *,
    num_frames: Sequence[int] = (),
    dtype: str = "video",
    rate: Fraction | int = FPS,
) -> None:
    """Write one camera. `num_frames` and `rate` are those of the videos, if they differ from the metadata."""
    _write_info(root, "v2.1", len(lengths), [TOP], dtype)
    lines = []
    for episode, (length, count) in enumerate(zip(lengths, num_frames or lengths, strict=True)):
        lines.append(json.dumps({"episode_index": episode, "tasks": ["stack the cups"], "length": length}) + "\n")
        images = [TOP] if dtype == "image" else []
        _write_data(root / f"data/chunk-000/episode_{episode:06d}.parquet", {episode: length}, images)
        if dtype == "video":
            path = _make_parent(root / f"videos/chunk-000/{TOP}/episode_{episode:06d}.mp4")
            write_video(path, gray_frames(count), fps=Fraction(rate))
    (root / "meta/episodes.jsonl").write_text("".join(lines))


def write_v3(
    root: Path, files: Sequence[Sequence[int]], *, end_error: int = 0, extra_length: int = 0, dtype: str = "video"
) -> None:
    """Write two cameras. Each item of `files` has the lengths of the episodes in one video and one episode table.

    Args:
        end_error: The number of frames by which each `to_timestamp` is late.
        extra_length: The number of frames by which each `length` exceeds the episode's frames.
    """
    _write_info(root, "v3.0", sum(map(len, files)), [TOP, WRIST], dtype)
    first = 0
    for number, lengths in enumerate(files):
        name = f"chunk-000/file-{number:03d}"
        rows = []
        for episode, (length, stop) in enumerate(zip(lengths, accumulate(lengths), strict=True), first):
            row = {"episode_index": episode, "tasks": ["stack the cups"], "length": length + extra_length}
            row |= {"data/chunk_index": 0, "data/file_index": number, "stats/action/min": [0.0]}
            times = {"from_timestamp": (stop - length) / FPS, "to_timestamp": (stop + end_error) / FPS}
            for camera in [TOP, WRIST] if dtype == "video" else []:
                cells = {"chunk_index": 0, "file_index": number, **times}
                row |= {f"videos/{camera}/{key}": cell for key, cell in cells.items()}
            rows.append(row)
        pq.write_table(pa.Table.from_pylist(rows), _make_parent(root / f"meta/episodes/{name}.parquet"))
        images = [TOP, WRIST] if dtype == "image" else []
        _write_data(root / f"data/{name}.parquet", dict(enumerate(lengths, first)), images)
        for camera, width in {TOP: 64, WRIST: 32}.items() if dtype == "video" else []:
            path = _make_parent(root / f"videos/{camera}/{name}.mp4")
            write_video(path, gray_frames(sum(lengths), width=width), fps=Fraction(FPS))
        first += len(lengths)


def change_table(root: Path, columns: dict[str, Any]) -> None:
    """Replace columns of the first episode table of version 3."""
    file = root / "meta/episodes/chunk-000/file-000.parquet"
    pq.write_table(pa.table(pq.read_table(file).to_pydict() | columns), file)


def write_joined(
    root: Path, times: Sequence[Fraction], episodes: Sequence[tuple[float, float, int]], fps: float, b_frames: int = 0
) -> Path:
    """Write one video with these frame times, and episodes as (start, end, length). Return the video's path."""
    _write_info(root, "v3.0", len(episodes), [TOP], "video", fps)
    path = _make_parent(root / f"videos/{TOP}/chunk-000/file-000.mp4")
    with av.open(str(path), "w") as container:
        stream = container.add_stream("libx264", round(fps), {"qp": "1", "g": "6", "bf": str(b_frames)})
        stream.width, stream.height, stream.codec_context.time_base = 64, 48, TIME_BASE
        for seconds, pixels in zip(times, gray_frames(len(times)), strict=True):
            frame = av.VideoFrame.from_ndarray(pixels, "rgb24")
            frame.pts, frame.time_base = round(seconds / TIME_BASE), TIME_BASE
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
    rows = []
    for episode, (start, end, length) in enumerate(episodes):
        cells = {"chunk_index": 0, "file_index": 0, "from_timestamp": start, "to_timestamp": end}
        rows.append({"episode_index": episode, "length": length} | {f"videos/{TOP}/{k}": v for k, v in cells.items()})
    pq.write_table(pa.Table.from_pylist(rows), _make_parent(root / "meta/episodes/chunk-000/file-000.parquet"))
    return path.absolute()


def _write_info(
    root: Path, version: str, num_episodes: int, cameras: Sequence[str], dtype: str, fps: float = FPS
) -> None:
    features = {camera: {"dtype": dtype, "shape": [48, 64, 3]} for camera in cameras}
    features["action"] = {"dtype": "float32", "shape": [1]}
    info = {"codebase_version": version, "total_episodes": num_episodes, "chunks_size": 1000, "fps": fps}
    _make_parent(root / "meta/info.json").write_text(json.dumps({**info, **TEMPLATES[version], "features": features}))


def _write_data(path: Path, lengths: dict[int, int], image_columns: Sequence[str]) -> None:
    rows: list[dict[str, Any]] = []
    for episode, length in lengths.items():
        for frame in range(length):
            file = io.BytesIO()
            PIL.Image.new("RGB", (64, 48), (16 + 6 * len(rows),) * 3).save(file, "png")
            images = dict.fromkeys(image_columns, {"bytes": file.getvalue(), "path": f"frame-{frame:06d}.png"})  # noqa: RUF024
            rows.append({**images, "action": [0.5], "frame_index": frame, "episode_index": episode})
    pq.write_table(pa.Table.from_pylist(rows), _make_parent(path))


def _make_parent(path: Path) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    return path
