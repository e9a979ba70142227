"""Detects the files whose holes or joined parts releases up to 0.17 read wrongly. Each check reads all packets."""

import logging

from .._utils.logs import log_and_ignore
from .checks.skipped_bytes import MAX_HEADER_BYTES, SkipDetector
from .containers.container import iter_packets
from .containers.ffmpeg_calls import FFMPEG_ERRORS
from .containers.file_track import AnyFileTrack
from .parsers.lasting_tags import LastingTagFinder
from .video.video_track import VideoFileTrack

log = logging.getLogger(__name__)


def has_skipped_bytes(track: AnyFileTrack) -> bool:
    with track.reopen() as reopened, log_and_ignore(FFMPEG_ERRORS, log, "The scan for holes ended early"):
        detector = SkipDetector.create(reopened.container, reopened.stream)
        if detector is None:
            return False
        bytes_before = 0
        for packet in iter_packets(reopened.container.handle):
            if packet.stream is reopened.stream and detector.check(packet, bytes_before):
                return True
            bytes_before += packet.size + MAX_HEADER_BYTES
    return False


def has_inherited_tags(track: VideoFileTrack) -> bool:
    """Return whether a keyframe has no tags, and so keeps those of an earlier keyframe other than the first."""
    finder = LastingTagFinder(track.stream)
    with track.reopen() as reopened, log_and_ignore(FFMPEG_ERRORS, log, "The scan for tags ended early"):
        packets = iter_packets(reopened.container.handle, reopened.stream)
        tags = (finder.find(packet) for packet in packets if packet.is_keyframe)
        first = next(tags, frozenset())
        has_changed = False
        for later in tags:
            if has_changed and not later:
                return True
            has_changed |= not later <= first
    return False
