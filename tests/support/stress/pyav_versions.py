"""Compares the frames, times, samples and warnings that two versions of PyAV give for the files in a folder.

The first run saves its results. Run the same command in an environment with another PyAV to print the differences.
"""

import argparse
import json
import logging
import sys
import zlib
from collections.abc import Callable
from functools import partial
from pathlib import Path

from video_features import open_video
from video_features.errors import MediaError, VideoFeaturesError
from video_features.media.open_source import open_source
from video_features.media.rendering.frame_converter import shrink_to_rgb
from video_features.media.source import ReadOptions

Facts = dict[str, object]


def read_frames(path: Path, options: ReadOptions, *, only_first: bool = False) -> Facts:
    facts: Facts = {}
    pixels = starts = 0
    with open_source(path, fps=25) as source:
        track = source.frame_track(options)
        for index, (_, frame) in enumerate(source.samples([track])):
            if isinstance(frame, MediaError):
                facts["error"] = str(frame)
                break
            pixels = zlib.crc32(frame.rgb.tobytes(), pixels)
            if only_first:
                small = shrink_to_rgb(frame, 48, 27)
                return {"pixels": pixels, "shrunk": None if small is None else zlib.crc32(small.tobytes())}
            starts = zlib.crc32(str(frame.seconds).encode(), starts)
            facts.update(count=index + 1, pixels=pixels, starts=starts, end=float(frame.end_seconds))
        return {**facts, "fps": float(track.fps), "warnings": source.warnings.texts()}


def read_audio(path: Path) -> Facts:
    facts: Facts = {}
    samples = 0
    with open_source(path, fps=25) as source:
        track = source.sound_track(ReadOptions())
        for _, chunk in source.samples([track]):
            if isinstance(chunk, MediaError):
                return {**facts, "error": str(chunk)}
            samples = zlib.crc32(chunk.waveform.tobytes(), samples)
            facts.setdefault("start", float(chunk.seconds))
            facts.update(samples=samples, end=float(chunk.end_seconds), layout=chunk.layout)
        return {**facts, "duration": float(track.duration()), "warnings": source.warnings.texts()}


def read_header(path: Path) -> Facts:
    with open_source(path, fps=25) as source:
        track = source.frame_track(ReadOptions())
        return {"count": track.frame_count(), "end": float(track.end_seconds or 0)}


def seek_last_frame(path: Path) -> Facts:
    with open_video(path, source_fps=25) as video:
        pixels = zlib.crc32(video.get_frames_at([-1]).tobytes())
        return {"count": len(video), "end": video.end_seconds, "pixels": pixels}


READERS: dict[str, Callable[[Path], Facts]] = {
    "header": read_header,
    "frames": partial(read_frames, options=ReadOptions()),
    "first": partial(read_frames, options=ReadOptions(tone_map="mobius", container_crop=True), only_first=True),
    "scaled": partial(read_frames, options=ReadOptions(shorter_side=40, deinterlace=True), only_first=True),
    "seek": seek_last_frame,
    "audio": read_audio,
}


def describe(path: Path) -> dict[str, str]:
    description = {}
    for reader, read in READERS.items():
        try:
            facts = read(path)
        except VideoFeaturesError as error:
            facts = {"error": str(error)}
        for name, value in facts.items():
            description[f"{reader}.{name}"] = str(value).replace(str(path), "")
    return description


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("results", type=Path, help="a JSON file, which the first run writes")
    arguments = parser.parse_args()
    logging.disable(logging.WARNING)
    if not arguments.results.exists():
        paths = sorted(path for path in arguments.folder.iterdir() if path.is_file())
        arguments.results.write_text(json.dumps({path.name: describe(path) for path in paths}))
        return 0
    status = 0
    for name, expected in json.loads(arguments.results.read_text()).items():
        actual = describe(arguments.folder / name)
        for key in expected | actual:
            if expected.get(key) != actual.get(key):
                print(f"{name}: {key} was {expected.get(key)}, and is {actual.get(key)}")
                status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
