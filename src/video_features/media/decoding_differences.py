"""Finds out whether other decoding settings would give a model other frames or other audio from a source.

Pixels prove little: a video may begin with black or opaque frames. So this compares the steps that would render a
video's keyframes, where its tags, size and interlacing can change. Only transparency is compared frame by frame.
"""

import weakref
import zlib
from collections.abc import Collection, Iterator
from contextlib import AbstractContextManager, nullcontext
from typing import TYPE_CHECKING, NamedTuple, cast

import numpy as np

from ..errors import MediaError, NotApplicableError
from .audio.audio_track import AudioFileTrack
from .audio.downmix import Downmixer
from .audio.merged_track import have_same_audio
from .containers.container import Container, iter_packets
from .containers.ffmpeg_calls import FFMPEG_ERRORS
from .containers.file_track import AnyFileTrack, decode_track
from .containers.scan_cache import ScanCache
from .formats.stills import Stills
from .rendering.render_plan import RenderPlan, Size
from .source import AudioChunk, MediaSource, ReadOptions, iter_samples
from .video.video_track import VideoFileTrack

if TYPE_CHECKING:
    from av.video.frame import VideoFrame

MIN_KEYFRAME_DISTANCE = 10  # in packets; in an intra-only codec, every frame is a keyframe
BROADCAST_CODECS = ("mpeg2video", "dvvideo")  # recordings that may switch their shape, in any container


class KeyframePlan(NamedTuple):
    stored_size: Size
    plan: RenderPlan


# By track, and then by the compared options. The segments of one video share its verdicts.
_verdicts = ScanCache[dict[object, bool]](max_hours=1024)
_read_containers = weakref.WeakSet[Container]()
_keyframe_plans = weakref.WeakKeyDictionary[VideoFileTrack, list[KeyframePlan]]()  # so that checks share one pass


def decodes_differently(
    source: MediaSource, first: ReadOptions, second: ReadOptions, media_types: Collection[str]
) -> bool:
    """Return whether two sets of options give different frames or mono audio. If in doubt, return True.

    The options may differ in `as_stored`, `colours` and the corrections. A source that one set refuses differs.

    Args:
        source: Opened for such checks alone. They read its packets, and silence its warnings.
        media_types: What the model takes: "video", "audio" or both.
    """
    source.warnings.is_quiet = True
    for media_type, differs in (("video", _video_differs), ("audio", _audio_differs)):
        try:
            if media_type in media_types and differs(source, first, second):
                return True
        except NotApplicableError:  # the source lacks this media type
            continue
        except (MediaError, *FFMPEG_ERRORS):
            return True
    return False


def _video_differs(source: MediaSource, first: ReadOptions, second: ReadOptions) -> bool:
    one, other = source.frame_track(first), source.frame_track(second)
    if one is other:
        return False
    if not isinstance(one, VideoFileTrack) or not isinstance(other, VideoFileTrack):
        if one.end_seconds != other.end_seconds:  # a microscope's stack, or a folder that lacks images
            return True
        depends_on_options = first.bit_depth != second.bit_depth or cast(Stills, source).may_have_alpha_or_hdr()
        return depends_on_options and _pixels_differ(source, first, second)
    verdicts = _verdicts.get(one) or {}
    if second not in verdicts:
        verdicts[second] = _rendering_differs(source, one, other)
        _verdicts.put(one, verdicts)
    return verdicts[second]


def _rendering_differs(source: MediaSource, one: VideoFileTrack, other: VideoFileTrack) -> bool:
    if one.stream.index != other.stream.index or one.options.bit_depth != other.options.bit_depth:
        return True
    has_alpha = False
    left_plans: list[KeyframePlan] = []
    right_plans: list[KeyframePlan] = []
    with from_start(one) as left:
        right = VideoFileTrack(left.container, left.stream, other.options)
        for decoded in decode_keyframes(left):
            plan, right_plan = left.converter.planner.plan(decoded), right.converter.planner.plan(decoded)
            if not left_plans or _may_be_broadcast(one):
                left_plans.append(KeyframePlan((decoded.width, decoded.height), plan))
                right_plans.append(KeyframePlan((decoded.width, decoded.height), right_plan))
            if plan != right_plan._replace(pixel_aspect=plan.pixel_aspect):
                return True
            if not plan.maps_tones and not left.converter.converts_like(right.converter, decoded, plan):
                return True
            if plan.maps_tones and one.options.tone_map != other.options.tone_map:
                return True
            has_alpha = has_alpha or left.converter.may_composite(decoded) or right.converter.may_composite(decoded)
            if not one.container.is_local and not one.container.has_discontinuous_clock:
                break  # a download of all keyframes pays only for a broadcast
        else:
            _keyframe_plans[one], _keyframe_plans[other] = left_plans, right_plans
    if not has_alpha or one.options.background == other.options.background:
        return False
    return _hash_file_frames(one) != _hash_file_frames(other)


def iter_keyframe_plans(track: VideoFileTrack) -> Iterator[KeyframePlan]:
    """Yield the plan of the first keyframe and, in a broadcast, of all others. The source is for checks alone."""
    if track in _keyframe_plans:
        yield from _keyframe_plans[track]
        return
    plans = []
    with from_start(track) as unread:
        for decoded in decode_keyframes(unread):
            plans.append(KeyframePlan((decoded.width, decoded.height), unread.converter.planner.plan(decoded)))
            yield plans[-1]
            if not _may_be_broadcast(track):
                break
    _keyframe_plans[track] = plans


def _may_be_broadcast(track: VideoFileTrack) -> bool:
    return track.container.has_discontinuous_clock or track.codec in BROADCAST_CODECS


def decode_keyframes(track: VideoFileTrack) -> Iterator[VideoFrame]:
    """Yield the keyframes of an unread track. Raises MediaError if none can be decoded."""
    decoder = track.stream.codec_context
    decoder.thread_count = 1
    packets = (packet for packet in iter_packets(track.container.handle, track.stream) if packet.size)
    next_index = 0
    has_frames = False
    is_decoding = True  # from a keyframe to the first frame. Fields and edit lists take several packets
    for index, packet in enumerate(packets):
        is_decoding = is_decoding or (packet.is_keyframe and index >= next_index)
        if not is_decoding:
            continue
        try:
            frames = decoder.decode(packet)
        except FFMPEG_ERRORS:  # damage is the same for all options
            continue
        if frames:
            yield frames[0]
            decoder.flush_buffers()
            has_frames, is_decoding = True, False
            next_index = index + MIN_KEYFRAME_DISTANCE
    last_frames = decoder.decode(None)
    yield from last_frames
    if not has_frames and not last_frames:
        raise MediaError(f"{track.container.location}: no frame in the video stream could be decoded")


def _pixels_differ(source: MediaSource, first: ReadOptions, second: ReadOptions) -> bool:
    """Compare all frames. The two passes run one after the other, because they may share a file position."""
    return _hash_frames(source, first) != _hash_frames(source, second)


def _hash_frames(source: MediaSource, options: ReadOptions) -> list[int]:
    return [zlib.crc32(frame.rgb.tobytes()) for frame in iter_samples(source, source.frame_track(options))]


def _hash_file_frames(track: VideoFileTrack) -> list[int]:
    with from_start(track) as unread:
        return [zlib.crc32(frame.rgb.tobytes()) for frame in decode_track(unread)]


def _audio_differs(source: MediaSource, first: ReadOptions, second: ReadOptions) -> bool:
    if (first.channels, first.ignores_roles) == (second.channels, second.ignores_roles):
        return False
    if _has_audio(source, first) != _has_audio(source, second):  # it is declared late, or in another program
        return True
    track = source.sound_track(first)
    other = source.sound_track(second)
    assert isinstance(track, AudioFileTrack) and isinstance(other, AudioFileTrack)
    if not have_same_audio(track, other):  # another stream, or several
        return True
    if first.channels == second.channels:
        return False
    if track.channels == 1 and not track.container.has_discontinuous_clock:  # a broadcast may switch to 5.1
        return False
    verdicts = _verdicts.get(track) or {}
    key = first.channels, second.channels
    if key not in verdicts:
        verdicts[key] = _mixes_differ(track, Downmixer(track, first.channels), Downmixer(track, second.channels))
        _verdicts.put(track, verdicts)
    return verdicts[key]


def _has_audio(source: MediaSource, options: ReadOptions) -> bool:
    try:
        source.sound_track(options)
    except NotApplicableError:
        return False
    return True


def _mixes_differ(track: AudioFileTrack, one: Downmixer, other: Downmixer) -> bool:
    with from_start(track) as unread:
        chunks = (chunk for chunk in decode_track(unread) if isinstance(chunk, AudioChunk))
        return any(not np.array_equal(one.mix(chunk), other.mix(chunk)) for chunk in chunks)


def from_start[T: AnyFileTrack](track: T) -> AbstractContextManager[T]:
    """Return a track that is unread. Only a second pass over a file opens it again."""
    if track.container in _read_containers:
        return track.reopen()
    _read_containers.add(track.container)
    return nullcontext(track)
