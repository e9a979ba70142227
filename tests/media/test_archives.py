"""Archives are refused, whatever their name: FFmpeg would join the frames of their members."""

import shutil
from pathlib import Path

import PIL.Image
import pytest

from support.media.media_files import gray_frames
from video_features import MediaError
from video_features.media import open_source


@pytest.mark.parametrize("format", ["zip", "tar", "gztar", "bztar", "xztar", "v7"])
def test_archive_of_frames_is_rejected(format: str, tmp_path: Path) -> None:
    (tmp_path / "clip").mkdir()
    for k, rgb in enumerate(gray_frames(20)):
        PIL.Image.fromarray(rgb).save(tmp_path / "clip" / f"{k}.jpg")
    archive = Path(shutil.make_archive(str(tmp_path / "shard"), format.replace("v7", "tar"), tmp_path, "clip"))
    content = archive.read_bytes()
    (tmp_path / "a.mp4").write_bytes(content.replace(b"ustar", bytes(5)) if format == "v7" else content)
    with pytest.raises(MediaError, match=r"a\.mp4: an archive \(\w+\), not a video; unpack it"):
        open_source(tmp_path / "a.mp4")
