"""Names what a player would correct in a source that is read as it is stored."""

import logging
from dataclasses import replace

from av.video.frame import VideoFrame
from av.video.reformatter import VideoReformatter

from .._utils.logs import log_and_ignore
from ..errors import MediaError
from .audio.ambisonics import find_omnidirectional_channel
from .audio.audio_track import AudioFileTrack
from .containers.stream_selection import select_audio_streams
from .formats.numbered_images import NumberedImageFolder
from .rendering.alpha import find_heif_alpha, has_webm_alpha, may_have_alpha
from .rendering.container_crop import NO_MARGINS
from .rendering.frame_converter import to_rgb_bt601
from .rendering.render_plan import BT601, NEARLY_SQUARE_TOLERANCE, RenderPlanner, follows_matrix_tag
from .rendering.renderer import MIN_OPAQUE_ALPHA
from .source import PLAYBACK_READ_OPTIONS, Frame, ReadOptions, SourceWarnings, Track
from .video.video_track import VideoFileTrack

log = logging.getLogger(__name__)

_PLAYER = replace(PLAYBACK_READ_OPTIONS, square_pixels=False)  # which would refuse an implausible pixel shape


def list_skipped_frame_corrections(track: Track, first: Frame) -> list[str]:
    """Judge a track by its first frame, which costs no further decoding."""
    if isinstance(track, NumberedImageFolder):
        return ["missing images"] if track.has_holes else []
    decoded = first.decoded()
    if not isinstance(track, VideoFileTrack) or decoded is None:
        return []
    options, container, pixels = track.options, track.container, decoded.pixels
    planner = RenderPlanner(container, track.stream, _PLAYER)
    plan = planner.plan(pixels)
    has_two_views = planner.note_frame(pixels).stereo is not None
    has_wrong_shape = abs(plan.pixel_aspect - 1) > NEARLY_SQUARE_TOLERANCE
    is_skipped = {
        "HDR": plan.tags.is_hdr and options.tone_map is None,
        "wide color primaries": plan.tags.is_wide_sdr and options.tone_map is None,
        "the color matrix": not plan.tags.is_hdr and plan.matrix != BT601 and not follows_matrix_tag(options),
        "interlacing": (plan.deinterlaces or plan.field_order is not None) and not options.deinterlace,
        "non-square pixels": has_wrong_shape and not has_two_views and not options.square_pixels,
        "stereo views": has_two_views,
        "the container's crop": plan.margins != NO_MARGINS and not has_two_views and not options.container_crop,
        "transparency": options.background is None and _is_transparent(track, pixels),
    }
    return [name for name, value in is_skipped.items() if value]


def _is_transparent(track: VideoFileTrack, pixels: VideoFrame) -> bool:
    if has_webm_alpha(track.container, track.stream) or find_heif_alpha(track.container, track.stream) is not None:
        return True
    if not may_have_alpha(pixels.format.name):
        return False
    alpha = to_rgb_bt601(pixels, VideoReformatter(), "rgba").to_ndarray()[..., 3]
    return bool(alpha.any() and alpha.min() < MIN_OPAQUE_ALPHA)


def list_skipped_audio_corrections(track: Track, options: ReadOptions) -> list[str]:
    """Call this before decoding, because a file with several audio streams is opened again."""
    if not isinstance(track, AudioFileTrack):
        return []
    container = track.container
    skipped = []
    is_surround = track.channels > 2 and track.layout != f"{track.channels} channels"
    if options.channels == "mean" and (
        is_surround or find_omnidirectional_channel(container, track.stream) is not None
    ):
        skipped.append("surround audio")
    if len(container.handle.streams.audio) > 1 and not container.is_live:
        warnings = SourceWarnings(container.location)
        warnings.is_quiet = True
        with (
            log_and_ignore(MediaError, log, "Cannot rank the audio streams"),
            container.reopen(warnings=warnings) as copy,
        ):
            chosen = select_audio_streams(copy, replace(options, ignores_roles=False))
            if [stream.index for stream in chosen] != [track.stream.index]:
                skipped.append("the choice of audio streams")
    return skipped
