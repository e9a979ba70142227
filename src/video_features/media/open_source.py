"""Picks the reader for a file, a URL, a member of an archive, an image folder or a video in memory."""

import os
from contextlib import suppress
from dataclasses import replace
from io import BytesIO
from pathlib import Path
from typing import IO

import numpy as np

from .._utils.log_once import warn_if_unsupported
from ..errors import MediaError, describe_os_error
from ..messages import Message
from ..storage.paths.locations import is_http_url
from ..storage.paths.member_paths import find_archive_format
from .archives.base import DamagedArchiveError
from .archives.packed_video import PackedVideo
from .checks.frame_size import check_image_size
from .checks.placeholders import describe_pointer
from .file_kinds import UNSUPPORTED_IMAGE_SUFFIXES
from .formats.npy import load_npy
from .identification.identity import Identity, Source, identify
from .identification.sample_digest import PLAYLIST_TAG
from .parsers.tiff_pages import is_tiff
from .source import MediaSource, SourceWarnings
from .sources.lerobot_info import get_fps, guess_dataset, read_info
from .sources.memory_frames import FrameIterator, FrameList, as_source, check_frame_array
from .sources.memory_sources import DecoderVideo, EncodedVideo, MemoryVideo
from .sources.remote_files import open_remote
from .sources.source_paths import ArchiveMember, FrameFolder, RemoteFile, ResolvedPath, resolve_unpacked_path
from .timeline.segments import Segment

DICOM_PREAMBLE_BYTES = 128
DICOM_HINT = (
    "read its frames in Python with pydicom 3: `cine = pydicom.dcmread(FILE)`, and then "
    "`video_features.extract(cine.pixel_array, FEATURE, source_fps=1000 / cine.FrameTime)`"
)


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
            `https://` or `s3://`); a member of an archive; an encoded video in memory; or an RGB array (T, H, W, 3).
        fps: Frame rate of an image folder, a multi-page TIFF, an array, raw MJPEG, or raw H.264 or HEVC that declares
            no rate. Ignored for other sources.
        array_name: Name of an array source.
        identity: The result of `identify` for this source, if it is already known.
        segment: Time range to read; see `MediaSource.samples`. By default, the entire source.

    Raises:
        MediaError: The source cannot be read, or it needs `fps`.
    """
    warn_if_unsupported("av")
    source = as_source(source)
    identity = identity or identify(source, array_name=array_name, hashes_memory=False)
    if isinstance(source, FrameIterator):
        source = source.array
    if isinstance(source, np.ndarray | FrameList):
        from .formats.stills import FrameArray

        return FrameArray(source, identity, fps=fps, segment=segment)
    if isinstance(source, DecoderVideo):
        from .formats.torchcodec import DecoderFrames

        return DecoderFrames(source, identity, segment)
    if isinstance(source, MemoryVideo):
        assert isinstance(source, EncodedVideo)
        return _open_file(BytesIO(source.content), "", identity, fps, segment)
    return _open_path(os.fspath(source), identity, fps, segment)


def _open_path(location: str, identity: Identity, fps: float | None, segment: Segment | None) -> MediaSource:
    resolved = _get_resolved_path(location, identity)
    if isinstance(resolved, ArchiveMember):
        return _open_packed(resolved.packed, identity, fps, segment)
    if isinstance(resolved, RemoteFile):
        return _open_url(resolved.path, identity, fps, segment)
    if isinstance(resolved, FrameFolder):
        from .formats.numbered_images import NumberedImageFolder

        return NumberedImageFolder(identity, fps=fps, segment=segment)
    # Without the `file:` prefix, FFmpeg would parse the text before a colon in the name as a protocol.
    return _open_file(f"file:{Path(resolved.path)}", location, identity, fps, segment)


def _get_resolved_path(location: str, identity: Identity) -> ResolvedPath:
    """Return `identity.resolved`, or resolve `location` again if it is a different path, such as a downloaded copy."""
    resolved = identity.resolved
    if isinstance(resolved, ArchiveMember):
        return resolved
    if resolved is not None and resolved.path == location:
        return resolved
    return resolve_unpacked_path(location)


def _open_url(location: str, identity: Identity, fps: float | None, segment: Segment | None) -> MediaSource:
    file = open_remote(location)
    if identity.size_bytes is None and is_http_url(location):  # the size request in `identify` may have failed
        identity = replace(identity, size_bytes=file.seek(0, os.SEEK_END))
        file.seek(0)
    try:
        return _open_file(file, location, identity, fps, segment)
    except MediaError:
        file.close()
        raise


def _open_packed(packed: PackedVideo, identity: Identity, fps: float | None, segment: Segment | None) -> MediaSource:
    """Open a video file or a folder of frames that is stored in an archive."""
    try:
        files = packed.list_files()
        packed.verify()
    except DamagedArchiveError as error:
        raise MediaError(Message("{}: {}", identity.location, error)) from None
    except OSError as error:
        raise MediaError(f"{identity.location}: cannot be decompressed ({describe_os_error(error)})") from error
    if packed.is_frames:
        from .formats.numbered_images import NumberedImageFolder

        dataset = guess_dataset(identity.address)
        if fps is None and dataset is not None:
            fps = get_fps(read_info(dataset))
        return NumberedImageFolder(identity, fps=fps, segment=segment, members=files)
    return _open_file(files[0].to_av_input(), packed.name, identity, fps, segment)


def _open_npy(file: str | IO[bytes], identity: Identity, fps: float | None, segment: Segment | None) -> MediaSource:
    from .containers.container import to_binary_file
    from .formats.stills import FrameArray

    if isinstance(file, str) and identity.packed is None:
        array = load_npy(Path(identity.address), identity.location)
    else:
        array = load_npy(to_binary_file(file), identity.location)
    frames = as_source(array)
    check_frame_array(frames, identity.location)
    return FrameArray(frames, identity, fps=fps, segment=segment)


def _open_file(
    file: str | IO[bytes], location: str, identity: Identity, fps: float | None, segment: Segment | None
) -> MediaSource:
    """Open a file with FFmpeg, or with Pillow if FFmpeg would decode only part of it.

    Args:
        file: A URL that FFmpeg can open, or a file object.
        location: The path, URL or member name that the file came from. Empty for a video in memory.
    """
    # These imports are lazy because they load FFmpeg. The imports further down load Pillow.
    from .checks.motion_photos import find_appended_video
    from .containers.container import close_on_error, read_first_bytes, to_binary_file
    from .containers.media_file import MediaFile
    from .containers.stream_selection import needs_pillow
    from .formats.playlists import SNIFF_BYTES, resolve_playlist
    from .formats.wav import repair_wav

    warnings = SourceWarnings(identity.location)
    head = b""
    with suppress(OSError):  # FFmpeg reports the error when it opens the file
        head = read_first_bytes(file, SNIFF_BYTES)
    _check_not_archive(head, identity.location)
    if pointer := describe_pointer(head):  # a Git LFS or git-annex pointer in place of the video
        raise MediaError(f"{identity.location}: {pointer}")
    if head.startswith(np.lib.format.MAGIC_PREFIX):
        return _open_npy(file, identity, fps, segment)
    is_standalone_file = bool(location) and identity.packed is None
    if PLAYLIST_TAG in head and not is_standalone_file:
        raise MediaError(f"{identity.location}: a playlist, which is read only as a file of its own")
    is_raw = location.lower().endswith(UNSUPPORTED_IMAGE_SUFFIXES)  # camera raw formats have a TIFF header
    if is_tiff(head) and not is_raw:
        from .formats.tiff import TiffStack

        with close_on_error(to_binary_file(file)) as binary:
            return TiffStack(binary, identity, fps, segment)
    _check_not_dicom(head, identity.location)
    playable = resolve_playlist(file, head, location, identity, warnings)
    try:
        media = MediaFile(repair_wav(playable, identity, warnings), identity, segment, warnings, source_fps=fps)
    except MediaError:
        if not isinstance(playable, str):
            playable.close()
        raise
    if location.lower().endswith(".mpo"):
        warnings.add("holds several views of one moment, such as a stereo pair; reading the first")
    video_offset = find_appended_video(media.container)
    source: MediaSource = media
    if needs_pillow(media.container):
        from .formats.animation import open_with_pillow

        source = open_with_pillow(media.container, identity, segment)
    else:
        try:
            check_image_size(media.container, identity.location)
        except MediaError:
            media.container.close()
            raise
    if video_offset is not None:
        hint = f"to read the video, save it with `tail -c +{video_offset + 1} PHOTO > video.mp4`"
        source.warnings.add("a motion photo: reading the image, and not its video", hints=[hint])
    return source


def _check_not_dicom(head: bytes, location: str) -> None:
    """Raise MediaError for DICOM, because FFmpeg takes JPEG frames in it for raw MJPEG, and misses the first ones."""
    if head.startswith(b"DICM", DICOM_PREAMBLE_BYTES):
        raise MediaError(f"{location}: a DICOM file, which is not supported", hints=[DICOM_HINT])


def _check_not_archive(head: bytes, location: str) -> None:
    """Raise MediaError for an archive, because FFmpeg would join the frames of all its members into one video."""
    found = find_archive_format(head)
    if found is not None:
        name, command = found
        raise MediaError(
            f"{location}: an archive ({name}), not a video",
            hints=[f"unpack it with {command}, and pass the unpacked files"],
        )
