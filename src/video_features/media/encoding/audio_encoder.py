"""Encodes audio samples as AAC, FLAC or PCM."""

from fractions import Fraction
from typing import TYPE_CHECKING, Literal

import av
import numpy as np
import numpy.typing as npt
from av.audio.frame import AudioFrame
from av.container import OutputContainer

from ..audio.audio_track import MAX_OVERSHOOT, AudioFileTrack
from ..audio.channel_layouts import is_custom
from ..audio.omitted_channels import NARROW_LFE_CODECS

if TYPE_CHECKING:
    from av.audio.stream import AudioStream

AudioCodec = Literal["aac", "flac", "pcm_s24le", "pcm_f32le"]

FALLBACK_SAMPLE_RATE = 48_000  # Hz, for audio at a rate that AAC does not support
AAC_BITS_PER_CHANNEL = 96_000  # per second
AAC_LAYOUTS = {"3.0", "4.0", "quad", "5.0", "5.0(side)"}
# AAC low-pass filters the channel that is labeled as the subwoofer (LFE). In multitrack recordings, that channel is
# often an ordinary microphone. So these layouts are encoded as AAC only if the source's codec has already low-pass
# filtered that channel.
AAC_LFE_LAYOUTS = {"5.1", "5.1(side)", "7.1"}
MAX_FLAC_CHANNELS = 8
# FLAC in MP4 stores only the channel count, so it preserves only the layouts that players assume for each count.
MP4_FLAC_LAYOUTS = {*AAC_LFE_LAYOUTS, "6.1"}


def to_audio_frame(waveform: npt.NDArray[np.float32], rate: int, layout: str) -> AudioFrame:
    """Wrap samples (n, channels) for FFmpeg."""
    frame = AudioFrame.from_ndarray(waveform.reshape(1, -1), format="flt", layout=layout)
    frame.sample_rate, frame.time_base = rate, Fraction(1, rate)
    return frame


def choose_audio_codec(track: AudioFileTrack, *, has_video: bool) -> AudioCodec:
    """Return the most widely supported codec that keeps all channels, and does not clip floating-point PCM."""
    context = track.stream.codec_context
    source_codec = context.codec.canonical_name
    is_float = context.format is not None and context.format.name.startswith(("flt", "dbl"))
    if is_float and (source_codec.startswith("pcm_") or source_codec == "wavpack"):  # lossy decoders return floats, too
        return "pcm_f32le"
    if track.channels > MAX_FLAC_CHANNELS:
        return "pcm_f32le" if is_float else "pcm_s24le"
    if not has_video:
        return "flac"
    if track.channels <= 2 or track.layout in AAC_LAYOUTS:
        return "aac"
    # AAC low-pass filters the subwoofer (LFE) channel, which is harmless only if the source's codec has done so too.
    if track.layout in AAC_LFE_LAYOUTS and source_codec in NARROW_LFE_CODECS:
        return "aac"
    is_unnamed_layout = " channels" in track.layout  # such as "6 channels"
    return "flac" if is_unnamed_layout or track.layout in MP4_FLAC_LAYOUTS else "pcm_s24le"


class AudioEncoder:
    """An audio stream of an output container. The sample rate is kept if the codec supports it."""

    def __init__(self, container: OutputContainer, rate: int, layout: str, codec: AudioCodec = "aac") -> None:
        self._container = container
        self._codec = codec
        channels = av.AudioLayout(layout).nb_channels
        self._layout = _choose_layout(layout, channels, codec)
        supported_rates = av.Codec(codec, "w").audio_rates
        if supported_rates and rate not in supported_rates:
            rate = FALLBACK_SAMPLE_RATE
        self._stream: AudioStream = container.add_stream(codec, rate=rate, layout=self._layout)
        if codec == "aac":
            self._stream.codec_context.bit_rate = AAC_BITS_PER_CHANNEL * channels
        elif codec == "flac":
            self._stream.codec_context.format = "s32"  # stored with 24 bits
        self._values_over_full_scale = self._values_seen = 0

    @property
    def has_clipped(self) -> bool:
        """Whether encoding has clipped the audio. The few overshoots that lossy decoding causes do not count."""
        return self._codec != "pcm_f32le" and self._values_over_full_scale > MAX_OVERSHOOT * self._values_seen

    def write(self, waveform: npt.NDArray[np.float32], position: int, rate: int) -> None:
        """Encode samples (n, channels) at `rate` Hz, which begin `position` samples after the start of the file."""
        self._values_over_full_scale += int(np.count_nonzero(np.abs(waveform) > 1))
        self._values_seen += waveform.size
        frame = to_audio_frame(waveform, rate, self._layout)
        frame.pts = position
        self._container.mux(self._stream.encode(frame))

    def finish(self) -> None:
        self._container.mux(self._stream.encode(None))


def _choose_layout(layout: str, channels: int, codec: AudioCodec) -> str:
    """Return the layout to declare. The channels are never mixed or reordered."""
    if channels <= 2:
        return "mono" if channels == 1 else "stereo"
    if codec == "aac":
        return layout.removesuffix("(side)")  # AAC can also store the "(side)" variants, but few players support them
    return f"{channels} channels" if is_custom(layout) else layout
