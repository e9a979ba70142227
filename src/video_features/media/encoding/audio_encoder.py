"""Encodes audio samples as AAC or FLAC."""

from __future__ import annotations

from fractions import Fraction
from typing import Any, Literal

import av
import numpy as np
import numpy.typing as npt
from av.audio.frame import AudioFrame
from av.container import OutputContainer

FALLBACK_SAMPLE_RATE = 48_000  # Hz, for audio at a rate that AAC does not support
AAC_BITS_PER_CHANNEL = 96_000  # per second
# AAC can describe variants such as 5.1(side) too, but few players read that description.
STANDARD_LAYOUTS = {1: "mono", 2: "stereo", 5: "5.0", 6: "5.1", 8: "7.1"}


def to_audio_frame(waveform: npt.NDArray[np.float32], rate: int, layout: str) -> AudioFrame:
    """Wrap samples (n, channels) for FFmpeg."""
    frame = AudioFrame.from_ndarray(waveform.reshape(1, -1), format="flt", layout=layout)
    frame.sample_rate, frame.time_base = rate, Fraction(1, rate)
    return frame


class AudioEncoder:
    """An audio stream of an output container. The sample rate is kept if the codec supports it."""

    def __init__(
        self, container: OutputContainer, rate: int, layout: str, codec: Literal["aac", "flac"] = "aac"
    ) -> None:
        self._container = container
        channels = av.AudioLayout(layout).nb_channels
        self._layout = STANDARD_LAYOUTS.get(channels, layout)
        rates = av.Codec(codec, "w").audio_rates
        self._stream: Any = container.add_stream(
            codec, rate=rate if not rates or rate in rates else FALLBACK_SAMPLE_RATE, layout=self._layout
        )
        if codec == "aac":
            self._stream.bit_rate = AAC_BITS_PER_CHANNEL * channels
        else:
            self._stream.format = "s32"  # stored with 24 bits

    def write(self, waveform: npt.NDArray[np.float32], position: int, rate: int) -> None:
        """Encode samples (n, channels) at `rate` Hz, which begin `position` samples after the start of the file."""
        frame = to_audio_frame(waveform, rate, self._layout)
        frame.pts = position
        self._container.mux(self._stream.encode(frame))

    def finish(self) -> None:
        self._container.mux(self._stream.encode(None))
