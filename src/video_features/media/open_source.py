"""Picks the reader for a file, a URL, an image folder or an array."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from dataclasses import replace
from typing import IO

import numpy as np

from ..errors import MediaError
from ..storage.locations import is_http_url, is_remote, to_local_path
from .checks.placeholders import describe_pointer
from .identity import Identity, Source, as_source, identify
from .image_folders import UNSUPPORTED_IMAGE_SUFFIXES
from .parsers.tiff_pages import is_tiff
from .remote_files import open_remote
from .source import MediaSource, SourceWarnings
from .source_paths import is_frame_folder
from .timeline.segments import Segment

# {signature at the start of the file: (format, command that unpacks it)}
ARCHIVE_SIGNATURES = {
    rb"PK(\x03\x04|\x05\x06|\x07\x08)": ("ZIP", "unzip"),
    # Pre-POSIX tar has no magic: match a member's name, then its mode, owner, group, size, time and checksum in octal.
    rb".{257}ustar[ \0]|[^\0].{99}([0-7 ]{6}[0-7 \0][ \0]){3}[0-7 \0]{32}": ("tar", "tar -xf"),
    rb"7z\xbc\xaf\x27\x1c": ("7z", "7z x"),
    rb"Rar!\x1a\x07": ("RAR", "unrar x"),
    rb"\x1f\x8b\x08": ("gzip", "tar -xf or gunzip"),
    rb"BZh[1-9]1AY&SY": ("bzip2", "tar -xf or bunzip2"),
    rb"\xfd7zXZ\0": ("xz", "tar -xf or unxz"),
    rb"\x28\xb5\x2f\xfd": ("Zstandard", "tar -xf or unzstd"),
}


def open_source(
    source: Source,
    *,
    fps: float | None = None,
    array_name: str = "array",
    identity: Identity | None = None,
    segment: Segment | None = None,
) -> MediaSource:
    """Open a source of frames and audio. Use it in a `with` statement, which closes it.

    Args:
        source: Path of a video, an audio file or an image folder; a URL (`file://`, or any fsspec scheme, such as
            `https://` or `s3://`); or an RGB array, uint8 (T, H, W, 3).
        fps: Frame rate of an image folder, a multi-page TIFF or an array. Ignored for other sources.
        array_name: Name of an array source.
        identity: The result of `identify` for this source, if it is already known.
        segment: Time range to read; see `MediaSource.samples`. By default, the entire source.

    Raises:
        MediaError: The source cannot be read, or it needs `fps`.
    """
    source = as_source(source)
    identity = identity or identify(source, array_name=array_name)
    if isinstance(source, np.ndarray):
        from .formats.stills import FrameArray

        return FrameArray(source, identity, fps=fps, segment=segment)
    location = os.fspath(source)
    if not is_remote(location):
        path = to_local_path(location)
        if is_frame_folder(path):
            from .formats.stills import ImageFolder

            return ImageFolder(identity, fps=fps, segment=segment)
        # Without the `file:` prefix, FFmpeg would parse the text before a colon in the name as a protocol.
        return _open_file(f"file:{path}", location, identity, fps, segment)
    file = open_remote(location)
    if identity.size_bytes is None and is_http_url(location):  # the server was busy during `identify`
        identity = replace(identity, size_bytes=file.seek(0, os.SEEK_END))
        file.seek(0)
    try:
        return _open_file(file, location, identity, fps, segment)
    except MediaError:
        file.close()
        raise


def _open_file(
    file: str | IO[bytes], location: str, identity: Identity, fps: float | None, segment: Segment | None
) -> MediaSource:
    """Open a file with FFmpeg, or with Pillow if FFmpeg would decode only part of it."""
    # Lazy: these import FFmpeg, and the imports further down import Pillow.
    from .container import close_on_error, read_first_bytes, to_binary_file
    from .formats.playlists import SNIFF_BYTES, resolve_playlist
    from .formats.wav import repair_wav
    from .media_file import MediaFile
    from .stream_selection import needs_pillow

    warnings = SourceWarnings(identity.location)
    head = b""
    with suppress(OSError):  # FFmpeg reports it
        head = read_first_bytes(file, SNIFF_BYTES)
    _check_not_archive(head, identity.location)
    if pointer := describe_pointer(head):
        raise MediaError(f"{identity.location}: {pointer}")
    is_raw = location.lower().endswith(UNSUPPORTED_IMAGE_SUFFIXES)  # camera raw formats have a TIFF header
    if is_tiff(head) and not is_raw:
        from .formats.tiff import TiffStack

        with close_on_error(to_binary_file(file)) as binary:
            return TiffStack(binary, identity, fps, segment)
    playable = resolve_playlist(file, head, location, identity, warnings)
    try:
        media = MediaFile(repair_wav(playable, identity, warnings), identity, segment, warnings)
    except MediaError:
        if not isinstance(playable, str):
            playable.close()
        raise
    if location.lower().endswith(".mpo"):
        warnings.add("holds several views of one moment, such as a stereo pair; reading the first")
    if not needs_pillow(media.container):
        return media
    from .formats.animation import open_with_pillow

    return open_with_pillow(media.container, identity, segment)


def _check_not_archive(head: bytes, location: str) -> None:
    """Raise MediaError for an archive, in which FFmpeg would join the frames of all members into one video."""
    for signature, (name, command) in ARCHIVE_SIGNATURES.items():
        if re.match(signature, head, re.DOTALL):
            raise MediaError(
                f"{location}: an archive ({name}), not a video",
                hints=[f"unpack it with {command}, and pass the unpacked files"],
            )
