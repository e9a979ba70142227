"""What 1080p frames in SDR and HDR cost before they reach a model, beside a script and beside decoding alone.

    python benchmarks/large_frames.py

The times are for a model that costs nothing, with CLIP's preprocessing. The cosines are those of the trained CLIP.
Needs an `ffmpeg` with libx265 and the zscale filter.
"""

import resource
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

import av
import harness
import numpy as np
import torch

import video_features
from video_features.extraction import ImageTransform

REPEATS = 3
COMPARED_FRAMES = 8
H264 = "-c:v libx264 -preset veryfast -crf 23 -colorspace bt709"
HEVC = (
    "-c:v libx265 -preset ultrafast -crf 24 -x265-params log-level=error "
    "-colorspace bt2020nc -color_primaries bt2020 -color_trc arib-std-b67"
)
TO_HLG = (
    "format=yuv444p10le,zscale=tin=bt709:pin=bt709:min=bt709:rin=limited"
    ":p=bt2020:t=arib-std-b67:m=bt2020nc:r=limited:npl=203,format=yuv420p10le"
)
TO_SDR = "zscale=t=linear:npl=203,format=gbrpf32le,zscale=p=bt709,tonemap=mobius:desat=0:peak=4.93,zscale=t=bt709"


class Footage(NamedTuple):
    name: str
    num_frames: int
    filters: str
    encoder: str

    def get_path(self) -> Path:
        source = harness.footage("bigbuckbunny.mp4")
        arguments = ["-i", source, "-an", "-frames:v", self.num_frames, "-vf", self.filters, *self.encoder.split()]
        return harness.cached(f"large_{self.name.replace(' ', '_')}.mov", partial(harness.ffmpeg, *arguments))


HD = Footage("1080p", 100, "scale=1920:1080", H264)
CASES = [
    (HD, None),
    (HD, "torchvision-bicubic"),
    (Footage("1080p HLG", 60, f"scale=1920:1080,{TO_HLG}", HEVC), None),
]


def get_cpu_seconds() -> float:
    usages = map(resource.getrusage, (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN))
    return sum(usage.ru_utime + usage.ru_stime for usage in usages)


def measure_milliseconds(function: Callable[[Path], object], footage: Footage) -> float:
    path = footage.get_path()
    seconds = []
    for _ in range(REPEATS):
        start = get_cpu_seconds()
        function(path)
        seconds.append(get_cpu_seconds() - start)
    return 1000 * min(seconds) / footage.num_frames


def iter_decoded(path: Path) -> Iterator[av.VideoFrame]:
    with av.open(path) as container:
        yield from container.decode(video=0)


def decode(path: Path) -> None:
    for _ in iter_decoded(path):
        pass


def run_sdr_script(path: Path) -> None:
    for frame in iter_decoded(path):
        pixels = torch.from_numpy(frame.to_ndarray(format="rgb24")).permute(2, 0, 1)[None]
        resized = torch.nn.functional.interpolate(pixels, (224, 398), mode="bicubic", antialias=True)
        resized[..., 87:311].float().div(255).mean()


def run_hdr_script(path: Path) -> None:
    harness.ffmpeg("-i", path, "-vf", f"scale=398:224,crop=224:224,{TO_SDR},format=rgb24", "-f", "null", "-")


def measure_cosine(path: Path, interpolation: str | None) -> float:
    """Compare with the same frames from `open_video`, which corrects them at full size."""
    load_clip = partial(video_features.load, "clip", device="cpu", runtime="torch")
    with video_features.open_video(path) as video:
        indices = ((np.arange(COMPARED_FRAMES) + 0.5) * len(video) / COMPARED_FRAMES).astype(int)  # as `total` samples
        frames = np.stack(video.get_frames_at(indices.tolist()))
    expected = load_clip().extract(frames, source_fps=1).embeddings
    found = load_clip(extraction_total=COMPARED_FRAMES, interpolation=interpolation).extract(path).embeddings
    return harness.min_cosine(found, expected)


def main() -> None:
    torch.set_num_threads(1)
    model = torch.nn.Sequential(torch.nn.AdaptiveAvgPool2d(1), torch.nn.Flatten())
    transform = ImageTransform(resize=(224,), crop=(224, 224), interpolation="bicubic")
    rows = []
    for footage, interpolation in CASES:
        free = video_features.load(
            model, transform=transform, device="cpu", runtime="torch", interpolation=interpolation
        )
        floor = measure_milliseconds(decode, footage)
        script = measure_milliseconds(run_hdr_script if footage.encoder == HEVC else run_sdr_script, footage)
        ours = measure_milliseconds(free.extract, footage)
        cosine = measure_cosine(footage.get_path(), interpolation)
        name = footage.name if interpolation is None else f"{footage.name}, `{interpolation}`"
        rows.append([name, f"{floor:.1f}", f"{script:.1f}", f"{ours:.1f}", f"{ours / script:.2f}", f"{cosine:.4f}"])
    header = ["video", "decoding alone", "script", "ours", "ours / script", "cosine"]
    harness.print_table(header, rows, "pillow")


if __name__ == "__main__":
    main()
