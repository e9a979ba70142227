"""Compares the arrays, times, warnings and errors of random extractions with those of another release.

The first run saves its results in the folder. Run it with the other release's `src` in front, and then without:

    PYTHONPATH=RELEASE/src:tests python -m support.stress.same_as_release FOLDER
    PYTHONPATH=tests python -m support.stress.same_as_release FOLDER

A seed determines the video, the time range, the sampling, the windows and the tail. The models return their inputs.
"""

import argparse
import json
import logging
import random
import sys
import zlib
from fractions import Fraction
from functools import partial
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from plugins.colour import Colour
from support.media.damaged_files import spoil_packets
from support.media.media_files import tones, write_audio, write_video
from support.media.packet_loss import lossy
from video_features import load
from video_features.extraction import ImageTransform, Stream, TimeSteps, Window
from video_features.media.timeline.windows import FlowWindow
from video_features.model_info.trained_inputs import TrainedRate
from video_features.models import registry
from video_features.models.base import ClipModel
from video_features.settings.trained_settings import TrainedRateSettings

NTSC = Fraction(30000, 1001)
KINDS = ("colour", "colour", "clips", "clips", "two streams", "steps", "paired", "trained", "loudness")


class Clips(ClipModel):
    name = "clips"
    clip_length = 4
    weights = Colour.weights
    transform = Colour.transform
    build_model = Colour.build_model
    kind = "clips"
    tail = "drop"

    def get_audio_rate(self):
        return 1000 if self.kind == "paired" else None

    def get_streams(self):
        (clips,) = super().get_streams()
        size, step, tail = clips.window.size, clips.window.step, self.tail
        clips = clips.changed(window=Window(size, step, tail), collate=np.concatenate, embedding_shape=(5 * size,))
        if self.kind == "trained":
            return [clips.changed(embedding_shape=(3 * size, 1, 1))]
        if self.kind == "steps":
            return [clips.changed(collate=np.stack, embedding_shape=(5,), steps=TimeSteps(frames=1))]
        if self.kind == "paired":
            return [clips.changed(preprocess=summarize_pair)]
        if self.kind == "two streams":
            fields = {"weights": clips.weights, "build_model": clips.build_model, "preprocess": clips.preprocess}
            flow = Stream(
                key="flow", model="flow", window=Window(2, 1), collate=sum, embedding_shape=lambda *_: (5,), **fields
            )
            rgb = clips.changed(window=Window(size + 1, step, tail), embedding_shape=(5 * size + 5,))
            motion = clips.changed(key="motion", over=flow, preprocess=np.asarray, window=FlowWindow(size, step, tail))
            return [rgb, motion]
        return [clips]


def summarize_pair(pair):
    rgb, samples = pair
    return np.array([*rgb.mean(axis=(0, 1)), samples[0], samples[-1]], np.float32)


def numbered(count):
    """Each frame has another color."""
    colors = np.stack([np.arange(count) * step % 251 for step in (3, 7, 17)], axis=1).astype(np.uint8)
    return np.ascontiguousarray(np.broadcast_to(colors[:, None, None], (count, 32, 32, 3)))


def write_videos(folder):
    folder.mkdir(parents=True)
    frames = numbered(200)
    uneven = np.cumsum(np.random.default_rng(0).choice([1, 1, 1, 2, 9], len(frames))).tolist()

    def pause(k):
        return k if k < 70 else k + 400

    write_video(folder / "regular.mp4", frames, b_frames=2)
    write_video(folder / "ntsc.mp4", frames, fps=NTSC, b_frames=2)
    write_video(folder / "ntsc.mkv", frames, fps=NTSC)
    write_video(folder / "fast.mp4", frames, fps=Fraction(120))
    write_video(folder / "short.mp4", frames[:5])
    write_video(folder / "uneven.mp4", frames, pts=uneven.__getitem__, fps=Fraction(60))
    write_video(folder / "uneven.mkv", frames, pts=uneven.__getitem__)
    write_video(folder / "slides.mp4", frames[:6], pts=lambda k: 90 * k)
    write_video(folder / "regular.avi", frames, codec="mpeg4", b_frames=2, fps=Fraction(50))
    write_video(folder / "gap.ts", frames, pts=pause)
    part = write_video(folder / "regular.ts", frames[:90], codec="mpeg2video", b_frames=2).read_bytes()
    (folder / "joined.ts").write_bytes(part * 2)
    spoil_packets(write_video(folder / "damaged.mp4", frames, codec="mjpeg", pix_fmt="yuvj420p"), [50, 51, 52, 130])
    spoil_packets(write_video(folder / "hole.mp4", frames, codec="mjpeg", pix_fmt="yuvj420p"), range(60, 130))
    lossy(folder / "lossy")
    write_audio(folder / "sound.mkv", tones(8), pictures=frames)
    write_audio(folder / "sound.mp4", tones(6), codec="aac", pictures=frames, fps=NTSC)
    np.save(folder / "array.npy", frames[:77])
    (folder / "images").mkdir()
    for number in [*range(40), *range(42, 70)]:
        Image.fromarray(frames[number]).save(folder / "images" / f"{number:03}.png")


def choose_case(seed, videos):
    rng = random.Random(seed)
    kind = rng.choice(KINDS)
    has_audio = kind in ("paired", "loudness")
    video = rng.choice([path for path in videos if not has_audio or path.stem == "sound"])
    settings = {}

    def maybe(share, **choices):
        if rng.random() < share:
            settings.update({name: rng.choice(values) for name, values in choices.items()})

    maybe(0.7, batch_size=[2, 7, 128])
    maybe(0.15, per=["video"])
    if rng.random() < 0.2:
        starts = sorted(round(rng.uniform(0, 7), 3) for _ in range(rng.randint(1, 12)))
        settings["segments"] = [(start, start + rng.choice([0.01, 0.2, 0.73, 3])) for start in starts]
        maybe(0.3, per=["video"])
    if "per" not in settings:
        maybe(0.2, every=["0.3s", "1s", "7f"], window=[None, None, "2s", "0.1s"], anchor=["start", "center"])
    if kind == "paired":
        settings["extraction_fps"] = rng.choice([2, 5, 10, 50])
    elif kind == "trained":
        settings["frame_step"] = "auto"
    elif kind != "loudness":
        sampling = ["middle", "middle", "first"]
        alternatives = [
            {},
            {},
            {"extraction_fps": [0.05, 0.5, 1, 3, 12.5, 20, 25, 29.97, 60], "sampling": sampling},
            {"extraction_fps": [2, 7.3, 16, 24]},
            {"extraction_total": [1, 4, 9, 300], "sampling": [*sampling, "linspace"]},
            {"frame_step": [1, 2, 3, 11]},
        ]
        if kind == "colour":
            alternatives += [{"keyframes": [True], "max_gap_seconds": [0.5, 3]}]
            maybe(0.1, min_change=[0.1])
        maybe(1, **rng.choice(alternatives))
    if kind != "loudness":
        maybe(0.25, gaps=["hold", "fail"])
        maybe(0.3, salvage=[True])
        maybe(0.1, damaged=["drop", "fail"])
        maybe(0.1, channel_order=["bgr"])
    if kind not in ("colour", "loudness"):
        maybe(1, stack_size=[1, 4, 16], step_size=[1, 4, 16, 25], tail=["drop", "pad", "cycle", "auto"])
        maybe(0.1, first_clip=[True])
        if "every" in settings or "first_clip" in settings:
            del settings["step_size"], settings["tail"]
    times = {}
    if rng.random() < 0.45:
        start = rng.choice([0, round(rng.uniform(0, 6), rng.choice([1, 3, 6]))])
        times = {"start_seconds": start, "end_seconds": rng.choice([None, start + rng.choice([0.01, 0.5, 2.2, 5])])}
    return kind, video, settings, times, rng.choice(["extract", "extract", "iter_extract"])


def checksum(arrays):
    joined = np.concatenate(list(arrays))
    return f"{joined.shape} {joined.dtype} {zlib.crc32(joined.tobytes())}"


def run_case(kind, video, settings, times, method):
    options = dict(times)
    if video.suffix in ("", ".npy"):
        options["source_fps"] = 12.5
    source = iter(np.load(video)) if video.suffix == ".npy" and method == "iter_extract" else video
    settings = dict(settings)
    if "segments" in settings:
        table = video.parent.with_name("segments.csv")
        rows = [f"{video},{start},{end}\n" for start, end in settings["segments"]]
        table.write_text("".join(["path,start_seconds,end_seconds\n", *rows]))
        settings["segments"] = str(table)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Clips, "kind", kind)
        patch.setattr(Clips, "tail", settings.pop("tail", "drop"))  # only built-in models offer all tails
        if kind == "trained":
            patch.setattr(Clips, "transform", ImageTransform(resize=(2,), crop=(1, 1)))
            patch.setattr(Clips, "Settings", TrainedRateSettings)
            patch.setattr(TrainedRateSettings, "feature", "clips", raising=False)
            patch.setattr(TrainedRateSettings, "trained_rate", TrainedRate(10, 15))
        extractor = load(kind if kind in ("colour", "loudness") else "clips", runtime="torch", **settings)
        extract = partial(getattr(extractor, method), source, **options)
        pieces = [extract()] if method == "extract" else list(extract())
    last = pieces[-1]
    result = {key: checksum(piece.values[key] for piece in pieces) for key in last.values}
    for name in ("start_seconds", "end_seconds", "padded_frames"):
        if getattr(last, name) is not None:
            result[name] = checksum(getattr(piece, name) for piece in pieces)
    result["warnings"] = sorted(last.warnings)
    if method == "extract":
        source_record = {name: value for name, value in last.record["source"].items() if name != "decoder_version"}
        result.update(fps=last.fps, source=source_record)
    return result


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--seeds", type=int, default=2000)
    arguments = parser.parse_args()
    logging.disable(logging.WARNING)
    modules = {"colour": "plugins.colour", "loudness": "plugins.loudness", "clips": __name__}
    registry._modules = lambda: modules
    if not (arguments.folder / "videos").exists():
        write_videos(arguments.folder / "videos")
    videos = sorted((arguments.folder / "videos").iterdir())
    saved_file = arguments.folder / "results.json"
    saved = json.loads(saved_file.read_text()) if saved_file.exists() else None
    results = []
    num_different = 0
    for seed in range(arguments.seeds):
        case = choose_case(seed, videos)
        try:
            result = json.loads(json.dumps(run_case(*case)))
        except Exception as error:
            result = {"error": f"{type(error).__name__}: {error}"}
        results.append(result)
        if saved is not None and result != saved[seed]:
            num_different += 1
            print(f"seed {seed}:", *case)
            for name in sorted({*result, *saved[seed]}):
                if result.get(name) != saved[seed].get(name):
                    print(f"    {name}: {saved[seed].get(name)} → {result.get(name)}")
    if saved is None:
        saved_file.write_text(json.dumps(results))
    print(f"{len(results)} cases, {sum('error' in result for result in results)} refused, {num_different} differ")
    sys.exit(1 if num_different else 0)


if __name__ == "__main__":
    main()
