"""Encodes one clip: H.264 and AAC in MP4, or FLAC for a source without video. Some audio needs another codec."""

import logging
import math
import sys
from collections.abc import Iterable
from fractions import Fraction
from pathlib import Path

from .._utils.logs import log_and_ignore
from .._utils.signals import raise_if_stopped
from ..errors import MediaError
from ..extraction.chunks import Chunk, pack_frames, unpack_frames
from ..extraction.sampling.frame_sampler import FrameSampler
from ..extraction.sampling.visual_sampler import FrameSource
from ..media import Frame, FrameTrack, MediaSource
from ..media.containers.container import get_time_base
from ..media.containers.ffmpeg_calls import FFMPEG_ERRORS
from ..media.encoding.audio_encoder import AudioCodec, AudioEncoder, choose_audio_codec
from ..media.encoding.spatial_tags import SpatialTags, read_spatial_tags
from ..media.encoding.video_encoder import MAX_SHAPE_ERROR, FrameFormatter, VideoEncoder, open_output
from ..media.rendering.alpha import may_have_alpha
from ..media.rendering.container_crop import find_container_crop
from ..media.rendering.render_plan import NEARLY_SQUARE_TOLERANCE
from ..media.seeking.range_readers import AudioReader
from ..media.timeline.frame_ranges import ROUNDING_SECONDS, SLIDE_SECONDS
from ..media.timeline.segments import Segment
from ..media.video.video_track import VideoFileTrack
from ..messages import Hint
from ..settings import VisualSettings
from .clip import CutSettings, TooShort, WrittenClip

log = logging.getLogger(__name__)


class VideoClipEncoder:
    """Encodes one segment of a video with its audio. It selects the same frames as `extract` does for that segment."""

    def __init__(
        self,
        path: Path,
        segment: Segment | None,
        settings: CutSettings,
        source: MediaSource,
        track: FrameTrack,
        audio: AudioReader | None,
    ) -> None:
        limit = settings.frames or sys.maxsize
        self.sampler = FrameSampler(
            VisualSettings(extraction_fps=settings.fps), FrameSource(track, segment), limit=limit
        )
        self._path = path
        self._settings = settings
        self._source = source
        self._audio_reader = audio
        self._output: _Output | None = None  # opened at the first frame, which determines the format
        self._audio_end = Fraction(0)  # set if the clip's audio outlasts the video's last frame

    @property
    def seconds(self) -> Fraction:
        """The duration of the video that has been written so far."""
        return Fraction(0) if self._output is None else self._output.end - self._output.start

    def push(self, frame: Frame) -> None:
        """Add the source's next frame."""
        self._write_all(self.sampler.push(pack_frames([frame])))

    def _write_all(self, selected: Iterable[Chunk[Frame]]) -> None:
        for frames in selected:
            for frame in unpack_frames(frames):
                self._write(frame)

    def continue_after(self, last: Frame) -> None:
        """Keep the segment's audio after the video's last frame. A segment that starts later displays that frame."""
        is_video_lost = "video" in self._source.warnings.salvaged_ends
        if self._audio_reader is None or is_video_lost:
            return
        segment = self.sampler.segment
        if segment.ends_by(last.end_seconds):
            return
        audio_end = self._audio_reader.track.find_end_after(last.end_seconds)
        if audio_end is None or audio_end <= segment.start:
            return
        end = min(audio_end, segment.end or audio_end)
        if segment.start >= last.end_seconds:
            self.push(last.retimed(segment.start, end))
        if self._settings.frames is None:
            self._audio_end = end

    def finish(self) -> WrittenClip | TooShort:
        """Complete the file. Raises MediaError if the segment has no frame."""
        if not self.sampler.is_done:
            self._write_all(self.sampler.finish())
        if self._output is None:
            raise empty_range_error(self._source, "frame", self.sampler.track.end_seconds)
        num_frames = self.sampler.num_selected
        if self._settings.frames is not None and num_frames < self._settings.frames:
            self.discard()
            return TooShort(num_frames)
        self._output.finish(self._audio_end)
        if self._output.has_clipped_audio:
            self._source.warnings.add(
                "the audio exceeds full scale, so it is clipped", hints=[Hint("{copy} keeps its peaks", copy=True)]
            )
        if any(self.sampler.warnings()):
            self._source.warnings.add("the video timestamps have a gap, during which a clip displays one frame")
        return WrittenClip(
            self._path, self._output.suffix, float(self._output.start), float(self._output.end), num_frames
        )

    def discard(self) -> None:
        with log_and_ignore(FFMPEG_ERRORS, log, "Cannot close %s", self._path):
            if self._output is not None:
                self._output.container.close()
            self._path.unlink(missing_ok=True)

    def _write(self, frame: Frame) -> None:
        raise_if_stopped()
        if self._output is None:
            formatter = self._choose_formatter(frame)
            first = self._prepare(frame, formatter)
            self._output = _Output(self._path, first, formatter, self.sampler, self._settings, self._audio_reader)
        end = frame.end_seconds
        until = self.sampler.segment.end
        if self._settings.fps is None and until is not None and frame.seconds < until <= end - SLIDE_SECONDS:
            # The frame lasts far beyond the segment, as in a slide show, so end it with the segment.
            end = until
        self._output.write(self._prepare(frame, self._output.formatter), end)
        if self._output.formatter.has_added_bars:
            self._source.warnings.add(
                "the frames change their shape within a clip, and get black bars",
                hints=["end the clip where the shape changes"],
            )

    def _prepare(self, frame: Frame, formatter: FrameFormatter) -> Frame:
        return frame.with_fields() if formatter.keeps_fields else frame

    def _choose_formatter(self, first: Frame) -> FrameFormatter:
        """Choose the clip's format from its first frame, with its fields if their order survives."""
        settings = self._settings
        formatter = None
        if not settings.deinterlace and not settings.is_for_training:
            formatter = self._create_formatter(first.with_fields())
        if formatter is None or not formatter.keeps_fields:
            formatter = self._create_formatter(first)
        if formatter.keeps_size and formatter.size != formatter.source_size:
            old, new = ("{}×{}".format(*size) for size in (formatter.source_size, formatter.size))
            unit = " for each field" if formatter.keeps_fields else ""
            self._source.warnings.add(f"H.264 needs an even size{unit}, so {old} becomes {new}")
        return formatter

    def _create_formatter(self, first: Frame) -> FrameFormatter:
        settings, track = self._settings, self.sampler.track
        box = settings.region
        cropped_lines = 0 if box is None else box.y  # an odd number swaps the fields of an interlaced frame
        if isinstance(track, VideoFileTrack) and track.options.container_crop and is_interlaced(first):
            cropped_lines += find_container_crop(track.container, track.stream).top
        # Compositing gives SDR, which the opaque frames of the same clip must match.
        needs_sdr = settings.is_for_training or _may_be_transparent(first)
        return FrameFormatter(
            first,
            settings.frame_size or self._choose_square_size(first),
            has_shifted_fields=cropped_lines % 2 == 1,
            is_one_view=settings.read_options.one_view or settings.size is not None or box is not None,
            box=box,
            tone_map=settings.read_options.tone_map if needs_sdr else settings.tone_map,
        )

    def _choose_square_size(self, first: Frame) -> int | None:
        """For a trainer, return the shorter side at which a frame with other pixels gets square ones."""
        decoded = first.decoded() if self._settings.is_for_training else None
        if decoded is None or abs(decoded.pixel_aspect - 1) <= NEARLY_SQUARE_TOLERANCE:
            return None
        box = self._settings.region
        side = min(first.shape if box is None else (box.width, box.height))
        return max(2, side - side % 2)


class _Output:
    """An MP4 or MOV file whose time 0 is the start of its first frame. `start` and `end` are times in the source."""

    def __init__(
        self,
        path: Path,
        first: Frame,
        formatter: FrameFormatter,
        sampler: FrameSampler,
        settings: CutSettings,
        audio: AudioReader | None,
    ) -> None:
        """Open the clip's file, and create its video and audio encoders. The frame `first` determines the format."""
        self.start = self.end = first.seconds
        self.frames = 0
        self.formatter = formatter
        self._fps = fps = sampler.fps
        track = sampler.track
        self._source_tick = get_time_base(track.stream) if isinstance(track, VideoFileTrack) else Fraction(0)
        template = formatter.convert(first)
        video_options = {"crf": f"{settings.crf:g}", "preset": settings.preset}
        audio_codec = "aac" if audio is None else choose_audio_codec(audio.track, has_video=True)
        self.suffix = ".mov" if audio_codec.startswith("pcm_") else ".mp4"  # few programs read PCM in MP4
        self.container = open_output(path, self.suffix)
        self._path = path
        self._tags = _choose_spatial_tags(track, audio, first, formatter, settings)
        self._tags.reserve_space(self.container)
        self._video = VideoEncoder(self.container, template, fps, video_options, pixel_aspect=formatter.pixel_aspect)
        self._audio: _AudioWriter | None = None
        if audio is not None:
            encoder = AudioEncoder(self.container, audio.rate, audio.track.layout, audio_codec)
            self._audio = _AudioWriter(audio, encoder, self.start)

    @property
    def has_clipped_audio(self) -> bool:
        return self._audio is not None and self._audio.encoder.has_clipped

    def write(self, frame: Frame, end: Fraction) -> None:
        duration = frame.end_seconds - frame.seconds
        clip_start, clip_end = (self._to_clip_time(seconds, duration) for seconds in (frame.seconds, end))
        self._video.write(self.formatter.convert(frame), clip_start, clip_end)
        self.end = max(self.end, end)
        self.frames += 1
        # Let the audio catch up with the video, in whole seconds. `finish` writes the rest.
        while self._audio and self._audio.write_step(self.end, partial=False):
            pass

    def finish(self, audio_end: Fraction) -> None:
        """Complete the file. Its audio lasts as long as its frames, or until `audio_end` if that is later."""
        self._video.finish()
        if self._audio:
            self.end = max(self.end, audio_end)
            while self._audio.write_step(self.end):
                pass
            self._audio.encoder.finish()
        self.container.close()
        self._tags.write(self._path)

    def _to_clip_time(self, seconds: Fraction, frame_duration: Fraction) -> Fraction:
        """Convert a time in the source to a time in the clip, snapped to a multiple of 1/fps if it is very close.

        Matroska rounds timestamps to milliseconds. Without snapping, a constant frame rate would become variable.
        """
        time = seconds - self.start
        on_grid = round(time * self._fps) / self._fps
        error = abs(on_grid - time)
        # In high-speed video, that tolerance would reach other frames. Undo only what the source can have rounded.
        if frame_duration <= 2 * ROUNDING_SECONDS and error >= self._source_tick:
            return time
        return on_grid if error <= ROUNDING_SECONDS else time


class _AudioWriter:
    """Copies audio from a reader to an encoder, one second at a time, from `start` seconds into the source."""

    def __init__(self, reader: AudioReader, encoder: AudioEncoder, start: Fraction) -> None:
        self.encoder = encoder
        self._reader = reader
        self._first = self._position = round(start * reader.rate)

    def write_step(self, until: Fraction, *, partial: bool = True) -> bool:
        """Write the next second of audio, but not beyond `until`, and return whether anything was written.

        Without `partial`, only a full second is written.
        """
        raise_if_stopped()
        full_second_stop = self._position + self._reader.rate  # positions count audio samples
        stop = min(full_second_stop, round(until * self._reader.rate))
        if stop <= self._position or (stop < full_second_stop and not partial):
            return False
        self.encoder.write(self._reader.read(self._position, stop), self._position - self._first, self._reader.rate)
        self._position = stop
        return True


def _choose_spatial_tags(
    track: FrameTrack, audio: AudioReader | None, first: Frame, formatter: FrameFormatter, settings: CutSettings
) -> SpatialTags:
    """Return the source's tags of 360° and stereo video, as far as they hold for the clip's frames."""
    if not isinstance(track, VideoFileTrack):
        return SpatialTags()
    tags = read_spatial_tags(track, None if audio is None else audio.track)
    decoded = first.decoded()
    is_rotated = first.is_transposed or (decoded is not None and bool(decoded.mirrored))
    shape_change = Fraction(*formatter.size) / Fraction(*formatter.source_size)
    is_center_cropped = isinstance(settings.frame_size, tuple) and abs(shape_change - 1) > MAX_SHAPE_ERROR
    if is_rotated or is_center_cropped or settings.box is not None:
        return tags._replace(spherical=None, stereo=None)
    return tags._replace(stereo=None) if settings.read_options.one_view else tags


def encode_audio_clip(path: Path, segment: Segment, source: MediaSource, reader: AudioReader) -> WrittenClip:
    """Write exactly the samples of a segment. Raises MediaError if it has none."""
    return _encode_audio(path, segment, source, reader, choose_audio_codec(reader.track, has_video=False))


def _encode_audio(
    path: Path, segment: Segment, source: MediaSource, reader: AudioReader, codec: AudioCodec
) -> WrittenClip:
    """Encode the samples of a segment. If `codec` clips their peaks, start over with floating-point PCM."""
    rate = reader.rate
    suffix = ".flac" if codec == "flac" else ".wav"
    first_sample = position = math.ceil(max(segment.start, reader.track.start_seconds) * rate)
    with open_output(path, suffix) as container:
        encoder = AudioEncoder(container, rate, reader.track.layout, codec)
        while True:
            raise_if_stopped()
            stop = position + rate  # one second at a time
            if segment.end is not None:
                stop = min(stop, math.ceil(segment.end * rate))
            waveform = reader.read(position, max(position, stop))
            if reader.end is not None:
                waveform = waveform[: max(0, reader.end - position)]
            if not len(waveform):
                break
            encoder.write(waveform, position - first_sample, rate)
            position += len(waveform)
        if position == first_sample:
            raise empty_range_error(source, "audio", reader.track.end_seconds)
        encoder.finish()
    if encoder.has_clipped:  # audio that was decoded from a lossy codec can exceed full scale
        return _encode_audio(path, segment, source, reader, "pcm_f32le")
    return WrittenClip(path, suffix, first_sample / rate, position / rate)


def empty_range_error(source: MediaSource, noun: str, end: Fraction | None) -> MediaError:
    length = "" if end is None else f", and the source ends at {float(end):.2f} s"
    return MediaError(f"{source.location}: no {noun} lies in this range{length}; correct or remove the row")


def is_interlaced(frame: Frame) -> bool:
    decoded = frame.with_fields().decoded()
    return decoded is not None and bool(decoded.pixels.interlaced_frame)


def _may_be_transparent(frame: Frame) -> bool:
    decoded = frame.decoded()
    return decoded is None or may_have_alpha(decoded.pixels.format.name)
