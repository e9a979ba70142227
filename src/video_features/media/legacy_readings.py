"""Detects the sources that releases up to 0.16 gave other frames or other audio with the same options."""

from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from typing import IO

import numpy as np
import PIL.Image

from ..errors import MediaError, NotApplicableError
from .audio.ambisonics import find_omnidirectional_channel
from .audio.audio_track import AudioFileTrack
from .audio.channel_layouts import measure_downmix_weights
from .audio.omitted_channels import may_omit_microphones, scan_omitted_channels
from .containers.late_audio import FullyProbedContainer
from .containers.media_file import MediaFile
from .containers.stream_selection import select_by_header
from .decoding_differences import iter_keyframe_plans
from .formats.animation import Animation
from .formats.numbered_images import NumberedImageFolder
from .formats.stills import ImageFolder, Stills, read_color_tags
from .parsers.tiff_pages import is_tiff, is_white_zero
from .rendering.alpha import find_matte
from .rendering.color_tags import DCI_P3
from .rendering.render_plan import get_pixel_aspect
from .source import MediaSource, ReadOptions, iter_samples
from .video.video_track import VideoFileTrack


def is_refused_now(source: MediaSource, options: ReadOptions) -> bool:
    """Return whether the first frame is refused for what the source declares, and not for damage."""
    return _fails(source, options) and not _fails(source, replace(options, as_stored=True))


def _fails(source: MediaSource, options: ReadOptions) -> bool:
    try:
        track = source.frame_track(options)
        if isinstance(track, VideoFileTrack):
            next(iter_keyframe_plans(track))
        else:
            _ = next(iter_samples(source, track)).rgb
    except MediaError:
        return True
    return False


def find_frame_change(source: MediaSource, options: ReadOptions) -> str | None:
    """Name what older releases got wrong in the frames, or return None. Raises MediaError if they are refused."""
    track = source.frame_track(options)
    if not isinstance(track, VideoFileTrack):
        _ = next(iter_samples(source, track)).rgb  # which checks the bit depth
        return _find_image_change(track, options) if isinstance(track, Stills) else None
    corrections = options.square_pixels, options.deinterlace, options.tone_map, options.background
    if options.as_stored and not any(corrections):
        return None
    if options.background is not None and find_matte(track.container, track.stream) is not None:
        return "premultiplied alpha"
    declared_aspect = get_pixel_aspect(track.stream)
    first_size = None
    for size, plan in iter_keyframe_plans(track):
        first_size = first_size or size
        if plan.field_order is not None:
            return "fields"
        if plan.maps_tones and (not plan.tags.is_hdr or plan.tags.primaries == DCI_P3):
            return "color primaries"
        # Older releases followed the shape of a frame only if its size differed from that of the first frames.
        if plan.pixel_aspect != declared_aspect and size == first_size:
            return "shape of the frames"
    return None


def _find_image_change(track: Stills, options: ReadOptions) -> str | None:
    if isinstance(track, NumberedImageFolder) and track.has_holes and not options.ignores_roles:
        return "times after missing images"
    opened: AbstractContextManager[IO[bytes]]
    if isinstance(track, ImageFolder):
        opened = track._images[0].open("rb")
    elif isinstance(track, Animation):
        opened = nullcontext(track._file)
    else:
        return None
    with opened as file:
        if options.tone_map is not None and read_color_tags(file).is_wide_sdr:
            return "color primaries"
        file.seek(0)
        if not is_tiff(file.read(4)):
            return None
        image = PIL.Image.open(file)
        return "gray levels" if image.mode.startswith("I;16") and is_white_zero(image) else None


def has_other_audio_streams(source: MediaSource, options: ReadOptions) -> bool:
    """Return whether older releases read another audio stream, only one of several, or none."""
    if options.ignores_roles or not isinstance(source, MediaFile):
        return False
    try:
        track = source.sound_track(options)
    except NotApplicableError:  # the video's program may have no audio
        return select_by_header(source.container, options) is not None
    is_late = isinstance(track.container, FullyProbedContainer)
    return (
        is_late or bool(track.options.merged_streams) or track.stream is not select_by_header(track.container, options)
    )


def omitted_microphones(source: MediaSource, options: ReadOptions) -> bool:
    """Return whether older releases mixed the channels by a guessed layout, or left out more than bass."""
    if options.channels != "auto":
        return False
    track = source.sound_track(options)
    assert isinstance(track, AudioFileTrack)
    if track.channels <= 2 or find_omnidirectional_channel(track.container, track.stream) is not None:
        return False
    if track.layout == f"{track.channels} channels":
        guessed = measure_downmix_weights(track.layout, track.channels)
        return guessed is not None and not np.allclose(guessed, 1 / track.channels)
    return may_omit_microphones(track) and bool(scan_omitted_channels(track, reads_all=True).microphones)
