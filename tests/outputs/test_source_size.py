"""The metadata has the width and height of the source."""

from collections.abc import Callable
from pathlib import Path

import numpy as np
import PIL.Image

from video_features import load
from video_features.extraction import ExtractorCore
from video_features.outputs.source_metadata import SourceMetadata


def test_video_metadata_has_the_frame_size(small_r21d: Path, carphone: Path, tmp_path: Path) -> None:
    frames = np.zeros((2, 144, 176, 3), np.uint8)
    for k, frame in enumerate(frames):
        PIL.Image.fromarray(frame).save(tmp_path / f"{k}.png")
    extractor = load("r21d", weights=small_r21d, tail="pad", fps=1)
    for source in (carphone, tmp_path, frames):
        record = SourceMetadata.from_json(extractor.extract(source, source_fps=1).record["source"])
        assert (record.width, record.height) == (176, 144)


def test_audio_metadata_has_no_frame_size(small_vggish: Callable[..., ExtractorCore], bigbuckbunny: Path) -> None:
    assert not {"width", "height"} & small_vggish().extract(bigbuckbunny).record["source"].keys()
