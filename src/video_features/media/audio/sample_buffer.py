"""Joins decoded audio frames into one array."""

from typing import Any

import numpy as np
import numpy.typing as npt
from av.audio.fifo import AudioFifo
from av.audio.frame import AudioFrame

from .format_converter import AudioFormatConverter

# Samples are converted to a packed format because PyAV reads at most eight planes. Formats not listed become float.
PACKED_SAMPLE_FORMATS = {"u8": "s16", "u8p": "s16", "s16": "s16", "s16p": "s16", "s32": "s32", "s32p": "s32"}
DTYPES = {"s16": np.int16, "s32": np.int32, "flt": np.float32}


class SampleBuffer:
    """Collects frames that have the format of `template`, and converts them together, which is much faster."""

    def __init__(self, template: AudioFrame) -> None:
        self.rate = template.sample_rate
        self.layout = template.layout
        self.count = 0  # samples per channel
        self._format = template.format.name
        packed_format = PACKED_SAMPLE_FORMATS.get(self._format, "flt")
        self._dtype = DTYPES[packed_format]
        self._converter = None if self._format == packed_format else AudioFormatConverter(template, packed_format)
        self._arrays: list[npt.NDArray[Any]] = []
        self._fifo = AudioFifo()  # the samples after `_arrays`

    def accepts(self, frame: AudioFrame) -> bool:
        return frame.sample_rate == self.rate and frame.format.name == self._format and frame.layout == self.layout

    def add_frame(self, frame: AudioFrame, skip: int) -> None:
        """Add a frame without its first `skip` samples."""
        frame.pts = None  # the FIFO would require timestamps that count from 0
        self.count += frame.samples - skip
        if skip or self._converter is None:
            self._drain_fifo()
            self._arrays.append(self._to_array(frame)[skip:])
        else:
            self._fifo.write(frame)

    def add_silence(self, count: int) -> None:
        self._drain_fifo()
        self._arrays.append(np.zeros((count, self.layout.nb_channels), self._dtype))
        self.count += count

    def take(self) -> npt.NDArray[Any]:
        """Remove and return all samples, as int16, int32 or float32 (n, channels)."""
        self._drain_fifo()
        samples = np.concatenate(self._arrays)
        self._arrays = []
        self.count = 0
        return samples

    def _drain_fifo(self) -> None:
        frame = self._fifo.read()
        if frame is not None:
            self._arrays.append(self._to_array(frame))

    def _to_array(self, frame: AudioFrame) -> npt.NDArray[Any]:
        if self._converter is not None:
            (frame,) = self._converter.convert(frame)
        interleaved: Any = frame.planes[0]
        return np.ndarray((frame.samples, self.layout.nb_channels), self._dtype, interleaved)
