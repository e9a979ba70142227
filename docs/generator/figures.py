"""Draws the figures of the model pages, using the package's own preprocessing and rendering.

    python docs/generator/figures.py

The command saves the images in docs/images/.
"""

from pathlib import Path

import numpy as np
import numpy.typing as npt
import PIL.Image
import PIL.ImageOps
from family_info import FamilyInfo

from video_features.cli.demo import packaged_video
from video_features.extraction import ExtractorCore
from video_features.extraction.sampling.base import AudioExcerpt
from video_features.media import iter_samples, open_source
from video_features.results.flow_image import draw_flow_key

IMAGES = Path(__file__).parents[1] / "images"
RADIUS = 90
SPECTROGRAM_COUNT = 5


def draw_flow_wheel() -> PIL.Image.Image:
    """Return the optical flow color wheel."""
    return PIL.Image.fromarray(draw_flow_key(RADIUS))


def draw_spectrograms(extractor: ExtractorCore) -> PIL.Image.Image:
    """Return the model's first input windows of bigbuckbunny.mp4."""
    with open_source(packaged_video("bigbuckbunny")) as source:
        sampler = extractor.sampler(source)
        excerpts = [e for sample in iter_samples(source, sampler.track) for e in sampler.push(sample)]
    (stream,) = extractor.streams
    windows = [
        np.asarray(stream.preprocess(e.samples))[0] for e in excerpts[:SPECTROGRAM_COUNT] if isinstance(e, AudioExcerpt)
    ]
    image = _to_uint8(np.concatenate(windows).T[::-1])  # low bands at the bottom
    image[:, len(windows[0]) :: len(windows[0])] = 255
    gray = PIL.Image.fromarray(image).resize((2 * image.shape[1], 2 * image.shape[0]), PIL.Image.Resampling.NEAREST)
    return PIL.ImageOps.colorize(gray, "#1b1340", "#fff3c4", mid="#c2185b")


def draw_windows(size: int, step: int, clips: int = 4) -> str:
    """Return a text diagram of the frames that the first clips cover, with one character per frame."""
    lines = ["frames  " + "." * (size + (clips - 1) * step)]
    for clip in range(clips):
        lines.append(f"clip {clip}  " + " " * (clip * step) + "#" * size)
    return "\n".join(["```text", *lines, "```"])


def _to_uint8(values: npt.NDArray[np.float32]) -> npt.NDArray[np.uint8]:
    low, high = values.min(), values.max()
    levels: npt.NDArray[np.uint8] = np.round((values - low) / (high - low) * 255).astype(np.uint8)
    return levels


if __name__ == "__main__":
    draw_flow_wheel().save(IMAGES / "flow.png", optimize=True)
    draw_spectrograms(FamilyInfo("vggish").extractor()).save(IMAGES / "vggish_input.png", optimize=True)
