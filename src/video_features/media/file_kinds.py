"""The file suffixes of video, audio and images, and the classification of a file by its name or its first bytes."""

import logging
import posixpath
import re
from collections.abc import Callable
from typing import IO, Literal

from .._utils.logs import log_and_ignore
from ..storage.paths.member_paths import FIRST_PART_END, find_archive_format, has_archive_suffix
from .checks.image_header import open_image_header
from .checks.placeholders import describe_pointer

log = logging.getLogger(__name__)

# "text" is a text file with a video suffix, such as `index.ts`. "archive" includes unsupported formats, such as RAR.
FileKind = Literal["video", "audio", "image", "archive", "text", "other"]

# Formats that Pillow reads; HEIC needs an extra.
IMAGE_SUFFIXES = (
    *(".avif", ".bmp", ".dib", ".heic", ".heif", ".j2k", ".jfif", ".jp2", ".jpe", ".jpeg", ".jpg"),
    *(".pbm", ".pgm", ".png", ".pnm", ".ppm", ".tga", ".tif", ".tiff", ".webp"),
)
PREVIEW_SUFFIXES = (".gif",)  # next to other images, a GIF is taken to be a preview of them
# Formats that Pillow cannot read. Cameras save raw files next to a JPEG of the same name.
RAW_SUFFIXES = (".arw", ".cr2", ".cr3", ".dng", ".nef", ".orf", ".raf", ".rw2")
UNSUPPORTED_IMAGE_SUFFIXES = (*RAW_SUFFIXES, ".dpx", ".exr", ".hdr", ".jxl")
UNSUPPORTED_ARCHIVE_SUFFIXES = (".7z", ".rar", ".z01", ".zipx")

# The usual video and audio suffixes. FFmpeg reads more, which `--pattern` can select.
COMMON_VIDEO_SUFFIXES = (
    *(".3gp", ".asf", ".avi", ".flv", ".m2ts", ".m4v", ".mkv", ".mov", ".mp4", ".mpeg", ".mpg", ".mts", ".mxf"),
    *(".ogv", ".ts", ".webm", ".wmv"),
)
RAW_H26X_SUFFIXES = (".264", ".265", ".h264", ".h265", ".hevc")  # H.264 and HEVC without a container
# Streams without a container, which need not declare a frame rate.
RAW_STREAM_SUFFIXES = (*RAW_H26X_SUFFIXES, ".266", ".av1", ".dnxhd", ".dnxhr", ".evc", ".h266", ".obu", ".vc1", ".vvc")
HEADERLESS_SUFFIXES = (".cif", ".qcif", ".rgb", ".yuv")  # uncompressed frames of an unknown size
VIDEO_SUFFIXES = (
    *COMMON_VIDEO_SUFFIXES,
    *RAW_H26X_SUFFIXES,
    *(".3g2", ".dav", ".divx", ".dv", ".f4v", ".ivf", ".m2t", ".m2v"),
    *(".mjpeg", ".mjpg", ".mod", ".nut", ".ogm", ".qt", ".rm", ".rmvb", ".tod", ".vob", ".vro", ".wtv", ".y4m"),
)
# FFmpeg reads these too. A scan does not select them by their suffixes, but names them among the skipped files.
RARE_VIDEO_SUFFIXES = (
    *(".cine", ".mlv", ".ser"),  # high-speed, cinema and astronomy cameras
    *(".avifs", ".heics", ".heifs"),  # image sequences
    *(".266", ".amv", ".bik", ".flc", ".fli", ".gxf", ".h263", ".h266", ".m1v", ".nsv", ".obu", ".smk", ".vc1", ".vvc"),
)
HEIC_SUFFIXES = (".heic", ".heif")
AUDIO_SUFFIXES = (".aac", ".aif", ".aiff", ".flac", ".m4a", ".mp3", ".oga", ".ogg", ".opus", ".wav", ".wma")
# A scan selects these only if it finds no other input. Otherwise it names them among the skipped files.
RARE_AUDIO_SUFFIXES = (
    *(".ac3", ".aifc", ".amr", ".ape", ".au", ".caf", ".eac3", ".m4b", ".mka", ".mp2", ".mpc", ".sph", ".spx", ".tta"),
    *(".w64", ".wv"),
)
PLAYLIST_SUFFIXES = (".m3u", ".m3u8", ".mpd")

ANIMATION_SUFFIXES = (".apng", ".avif", ".gif", ".png", ".webp")
SHARED_SUFFIXES = (".mod", ".mts", ".nut", ".ts")  # also used for text: go.mod, TypeScript, Squirrel and Qt
MODULE_SUFFIX = ".mod"  # used by camcorders, but also for tracker music and compiled Fortran modules
COMPRESSION_SUFFIXES = (".bz2", ".gz", ".lz", ".lz4", ".xz", ".zst")
# Subtitles, labels and notes, which are skipped without a warning.
IGNORED_SUFFIXES = (
    *(".ass", ".bup", ".csv", ".edl", ".ifo", ".log", ".md", ".moi", ".nfo", ".otio", ".pdf", ".py", ".sh", ".srt"),
    *(".thm", ".tsv", ".txt", ".vtt", ".xlsx", ".xml", ".xmp", ".yaml", ".yml"),
)
DATA_SUFFIXES = (".cls", ".json", ".jsonl", ".npy", ".npz", ".pkl", ".pt")
KINDS_BY_SUFFIX: dict[str, FileKind] = {
    **dict.fromkeys(VIDEO_SUFFIXES, "video"),
    **dict.fromkeys(AUDIO_SUFFIXES, "audio"),
    **dict.fromkeys(IMAGE_SUFFIXES, "image"),
    **dict.fromkeys(UNSUPPORTED_ARCHIVE_SUFFIXES, "archive"),
    **dict.fromkeys((*IGNORED_SUFFIXES, *DATA_SUFFIXES, *PLAYLIST_SUFFIXES, *UNSUPPORTED_IMAGE_SUFFIXES), "other"),
    ".gif": "video",
}

SIGNATURE_BYTES = 1024  # enough for four packets of a transport stream
VIDEO_SIGNATURE = re.compile(
    b"|".join(
        [
            rb"....(ftyp(?!heic|heix|mif1|avif|crx |M4[ABP] )|moov|mdat|wide)",  # MP4 and MOV, but no photo or audio
            rb"\x1a\x45\xdf\xa3",  # Matroska and WebM
            rb"RIFF....AVI ",
            rb"FLV\x01",
            rb"\x00\x00\x01[\xba\xb3]",  # MPEG program and elementary streams
            rb".{0,187}\x47(.{187}\x47){3}|....\x47(.{191}\x47){3}",  # MPEG transport streams, and M2TS
            rb"\x30\x26\xb2\x75\x8e\x66\xcf\x11",  # ASF
            rb"\x06\x0e\x2b\x34\x02\x05\x01\x01",  # MXF
        ]
    ),
    re.DOTALL,
)
TEXT = re.compile(rb"(\xff\xfe|\xfe\xff)([\t-\r -~]\0|\0[\t-\r -~]){4}.*|[^\0-\x08\x0e-\x1a]+", re.DOTALL)


def classify_file(name: str, open_file: Callable[[], IO[bytes]] | None = None) -> FileKind:
    """Classify a file by its suffix. If the suffix is unknown or ambiguous, use `open_file` to check the content."""
    stem, suffix = posixpath.splitext(name.lower())
    kind = KINDS_BY_SUFFIX.get(suffix)
    if kind is None and has_archive_suffix(name):
        return "archive"
    if suffix in COMPRESSION_SUFFIXES:  # `a.mp4.gz`, but not `labels.json.gz`
        return "archive" if classify_file(stem) in ("video", "archive") else "other"
    is_ambiguous = kind is None or suffix in ANIMATION_SUFFIXES or suffix in SHARED_SUFFIXES
    if is_ambiguous and open_file is not None:
        with log_and_ignore(OSError, log, "Judging %s by its name", name), open_file() as file:
            return _classify_content(name, suffix, file)
    return kind or "other"


def _classify_content(name: str, suffix: str, file: IO[bytes]) -> FileKind:
    """Classify a file by its content, for a suffix that is unknown or ambiguous."""
    if suffix in ANIMATION_SUFFIXES:
        if _is_animated(file):
            return "video"
        return "image" if suffix in IMAGE_SUFFIXES else "other"
    head = file.read(SIGNATURE_BYTES)
    if suffix in SHARED_SUFFIXES:  # used for both video and text, such as `.ts`
        # An empty `.ts` file is more likely TypeScript than a transport stream.
        is_text = TEXT.fullmatch(head) is not None or (not head and name.endswith(".ts"))
        # A Git LFS pointer is text, but counts as a video so that the user gets an error about the missing content.
        if is_text and not describe_pointer(head):
            return "text"
        if suffix != MODULE_SUFFIX:  # a binary `.mod` file may also be music or Fortran, so check its signature
            return "video"
    if VIDEO_SIGNATURE.match(head):
        return "video"
    # A ZIP file with another suffix, such as .docx or .pth, is a document or a checkpoint.
    # So only a file without a suffix, or the first part of a split archive (`videos.001`), counts as an archive.
    may_be_archive = not suffix or FIRST_PART_END.search(name) is not None
    return "archive" if may_be_archive and find_archive_format(head) else "other"


def is_heic_sequence(file: IO[bytes]) -> bool:
    """Return whether a HEIC file declares an image sequence, such as a burst, among the brands of its first box."""
    head = file.read(SIGNATURE_BYTES)
    brands = head[8 : int.from_bytes(head[:4], "big")]
    return any(brand in brands for brand in (b"msf1", b"hevc", b"hevx"))


def _is_animated(file: IO[bytes]) -> bool:
    # Pillow raises errors of any type; a damaged file is reported when it is read.
    with log_and_ignore(Exception, log, "Taking a file as one image"), open_image_header(file) as image:
        return bool(getattr(image, "is_animated", False))
    return False
