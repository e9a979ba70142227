"""Chooses the container for a stream copy, and carries over what the source's container declares about the streams."""

from __future__ import annotations

import struct
from contextlib import suppress
from fractions import Fraction
from itertools import islice
from pathlib import Path
from typing import Any

import av
from av.container import InputContainer, OutputContainer
from av.error import FFmpegError
from av.packet import Packet
from av.video.reformatter import VideoReformatter

from ...errors import MediaError
from ..audio.audio_track import AudioFileTrack
from ..audio.channel_layouts import detach_custom_layouts
from ..container import MP4, iter_packets
from ..file_track import FileTrack
from ..parsers.container_elements import Element, find_matroska_track, iter_elements, parse_ebml_element, unpack_at
from ..rendering.alpha import has_webm_alpha
from ..rendering.container_crop import MATROSKA_FIELDS, MATROSKA_VIDEO
from ..rendering.frame_converter import to_rgb_bt601
from ..video.video_track import VideoFileTrack
from .video_encoder import DISK_ERRNOS, open_output

REENCODE_HINT = "remove copy (--copy) to re-encode it"
MP4_CODECS = {"h264", "hevc", "av1", "vp9", "mpeg4", "aac", "mp3", "opus", "flac", "ac3", "eac3", "alac"}
# By FFmpeg's demuxer name, for codecs that neither Matroska nor MOV holds.
SOURCE_SUFFIXES = {
    "asf": [".wmv"],
    "avi": [".avi"],
    "flv": [".flv"],
    "mpeg": [".vob"],
    "mpegts": [".ts", ".m2ts"],
    "rm": [".rm"],
}
TRIAL_PACKETS = 16  # per stream; enough for FFmpeg to detect the format of the copy
MAX_SEARCHED_PACKETS = 2000
# The decoders of these codecs take the pixel format or the profile from the container's FourCC.
TAG_DEPENDENT_CODECS = {"hap", "magicyuv", "prores", "rawvideo", "speedhq", "utvideo"}
KEPT_TAGS = {"alpha_mode", "language", "stereo_mode"}
# Matroska's element IDs.
TRACK_NAME, DISPLAY_WIDTH, DISPLAY_HEIGHT, DISPLAY_UNIT, VOID = map(
    bytes.fromhex, ("536E", "54B0", "54BA", "54B2", "EC")
)
ASPECT_RATIO_UNIT = b"\3"
MAX_ASPECT_DENOMINATOR = 1 << 16
HEADER_PLACEHOLDER = " " * 256  # room for the display size, and for longer size fields in the other elements


def get_pixel_aspect(track: VideoFileTrack) -> Fraction:
    """Return the pixel aspect ratio. As in FFmpeg, the container's overrides the codec's."""
    return Fraction(track.stream.sample_aspect_ratio or track.stream.codec_context.sample_aspect_ratio or 1)


def has_container_aspect(track: VideoFileTrack) -> bool:
    """Return whether the container declares another pixel aspect ratio than the codec."""
    return get_pixel_aspect(track) != (track.stream.codec_context.sample_aspect_ratio or Fraction(1))


def choose_suffix(video: VideoFileTrack, audio: AudioFileTrack | None, scratch: Path) -> str:
    """Return the suffix of the most common container that holds these tracks. Trial copies are written to `scratch`.

    Raises:
        MediaError: There is none.
    """
    source = video.container
    codecs = [track.stream.codec_context.codec.canonical_name for track in (video, audio) if track is not None]
    if has_webm_alpha(source, video.stream):
        suffixes = [".mkv"]
    elif set(codecs) <= MP4_CODECS:
        return ".mp4"
    else:
        suffixes = [".mov", ".mkv"] if source.format == MP4 else [".mkv", ".mov"]
        suffixes += [*SOURCE_SUFFIXES.get(source.format, ()), ".nut", ".avi"]
    try:
        for suffix in dict.fromkeys(suffixes):
            if _survives_copy(video, audio, suffix, scratch):
                if suffix not in (".mov", ".mkv") and has_container_aspect(video):
                    source.warnings.add(
                        f"these codecs need a {suffix} file, which loses the aspect ratio; {REENCODE_HINT}"
                    )
                return suffix
    finally:
        scratch.unlink(missing_ok=True)
    raise MediaError(f"{source.location}: no container holds a copy of {' with '.join(codecs)}; {REENCODE_HINT}")


def _survives_copy(video: VideoFileTrack, audio: AudioFileTrack | None, suffix: str, scratch: Path) -> bool:
    """Return whether the first packets decode from a copy as from the source. Muxers accept more than they can hold."""
    with video.container.reopen() as source:
        streams = [source.handle.streams[track.stream.index] for track in (video, audio) if track is not None]
        packets = _read_first_packets(source.handle, streams)
        expected = {stream.type: _describe_decoding(stream, packets[stream.type]) for stream in streams}
        try:
            with open_output(scratch, suffix) as output:
                copies = add_streams(output, suffix, video, audio)
                for kind, stream in copies.items():
                    ticks = 0
                    for packet in packets[kind]:
                        packet.stream, packet.pts, packet.dts = stream, ticks, ticks
                        ticks += packet.duration or 1
                        output.mux(packet)
            with av.open(f"file:{scratch}", metadata_errors="replace") as copy:
                streams = [*copy.streams.video, *copy.streams.audio]
                detach_custom_layouts(copy)
                packets = _read_first_packets(copy, streams)
                return expected == {stream.type: _describe_decoding(stream, packets[stream.type]) for stream in streams}
        except (ValueError, FFmpegError) as error:
            if getattr(error, "errno", None) in DISK_ERRNOS:
                raise
            return False


def _read_first_packets(container: InputContainer, streams: list[Any]) -> dict[str, list[Packet[Any]]]:
    """Return {kind: packets}. Those of the video begin with a keyframe."""
    packets: dict[str, list[Packet[Any]]] = {stream.type: [] for stream in streams}
    for packet in islice(iter_packets(container, *streams), MAX_SEARCHED_PACKETS if streams else 0):
        found = packets[packet.stream.type]
        can_start = packet.is_keyframe or packet.stream.type == "audio"
        if packet.size and (found or can_start) and len(found) < TRIAL_PACKETS:
            found.append(packet)
        if all(len(found) == TRIAL_PACKETS for found in packets.values()):
            break
    return packets


def _describe_decoding(stream: Any, packets: list[Packet[Any]]) -> object:
    """Return the first frame's pixels, or the audio's sample rate and channel count. None if nothing is decoded."""
    if stream.codec_context is None:
        return None
    for packet in [*packets, None]:
        with suppress(FFmpegError):
            for frame in stream.codec_context.decode(packet):
                if stream.type == "audio":
                    return frame.sample_rate, frame.layout.nb_channels
                return to_rgb_bt601(frame, VideoReformatter(), "rgba").to_ndarray().tobytes()
    return None


def add_streams(
    container: OutputContainer, suffix: str, video: VideoFileTrack, audio: AudioFileTrack | None
) -> dict[str, Any]:
    """Return {kind: stream}. The template supplies rotation, crop, color and HDR metadata, but not what is set here."""
    streams: dict[str, Any] = {}
    tracks: list[FileTrack[Any]] = [video] if audio is None else [video, audio]
    for track in tracks:
        stream = streams[track.kind] = container.add_stream_from_template(track.stream, opaque=True)
        stream.metadata.update({key: value for key, value in track.stream.metadata.items() if key.lower() in KEPT_TAGS})
    if video.stream.sample_aspect_ratio:
        streams["video"].codec_context.sample_aspect_ratio = video.stream.sample_aspect_ratio
    if needs_display_size(video, suffix):
        streams["video"].metadata["title"] = HEADER_PLACEHOLDER
    # Apple's players reject FFmpeg's default tag for HEVC.
    is_hvc1 = video.codec == "hevc" and suffix in (".mp4", ".mov") and video.stream.codec_tag == "hvc1"
    if is_hvc1 or video.codec in TAG_DEPENDENT_CODECS:
        streams["video"].codec_tag = video.stream.codec_tag
    return streams


def needs_display_size(video: VideoFileTrack, suffix: str) -> bool:
    """Matroska's muxer takes the pixel aspect ratio from a field that PyAV cannot set."""
    return suffix == ".mkv" and (get_pixel_aspect(video) != 1 or has_container_aspect(video))


def write_display_size(path: Path, pixel_aspect: Fraction) -> None:
    """Declare a pixel aspect ratio in a Matroska file. The track's placeholder title makes room, so nothing moves:

    before    [title ..........] [other] [Video: size]
    after     [other] [Video: size, display size] [Void]
    """
    with path.open("r+b") as file:

        def read_children(parent: Element | None) -> dict[bytes, bytes]:
            assert parent is not None
            children = iter_elements(file, parse_ebml_element, parent.start, parent.end)
            return {name: unpack_at(file, start, f"{end - start}s")[0] for name, start, end in children}

        entry = find_matroska_track(file, 0)
        assert entry is not None
        track, video = read_children(entry), read_children(find_matroska_track(file, 0, MATROSKA_VIDEO))
        width, height, left, top, right, bottom = (
            int.from_bytes(video.get(name, b""), "big") for name in MATROSKA_FIELDS
        )
        shape = Fraction(width - left - right, height - top - bottom) * pixel_aspect
        shape = shape.limit_denominator(MAX_ASPECT_DENOMINATOR)
        video[DISPLAY_WIDTH], video[DISPLAY_HEIGHT] = (
            struct.pack(">Q", shape.numerator),
            struct.pack(">Q", shape.denominator),
        )
        video[DISPLAY_UNIT] = ASPECT_RATIO_UNIT
        track[MATROSKA_VIDEO] = _encode_elements(video)
        del track[TRACK_NAME]
        track[VOID] = b""
        track[VOID] = bytes(entry.end - entry.start - len(_encode_elements(track)))
        file.seek(entry.start)
        file.write(_encode_elements(track))


def _encode_elements(elements: dict[bytes, bytes]) -> bytes:
    """Return EBML elements whose sizes take four bytes, the first of which marks that length."""
    return b"".join(name + struct.pack(">I", 1 << 28 | len(payload)) + payload for name, payload in elements.items())
