"""Silero VAD (https://github.com/snakers4/silero-vad) in NumPy, and the speech regions that its output implies.

The model is tiny and recurrent, so it would gain nothing from PyTorch or OpenVINO. It runs in the thread that decodes
the audio. The package `silero_vad` is never imported, because it imports PyTorch and limits PyTorch to one thread.
"""

from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path

import numpy as np
import numpy.typing as npt
from numpy.lib.stride_tricks import sliding_window_view

from ..._installation import suggest_extra
from ...errors import WeightsError
from ...weights import unreadable_checkpoint_error

Floats = npt.NDArray[np.float32]

SAMPLE_RATE = 16_000
FRAME = 512  # the model outputs one speech probability for each frame of this many samples
CONTEXT = 64  # samples before a frame that the model also sees
FFT_SIZE, FFT_HOP = 256, 128
HIDDEN = 128
# {name: (output channels, input channels, stride)}
CONVOLUTIONS = {"conv1": (128, 129, 1), "conv2": (64, 128, 2), "conv3": (64, 64, 2), "conv4": (128, 64, 1)}
SHAPES = {
    "stft_conv.weight": (FFT_SIZE + 2, 1, FFT_SIZE),
    **{f"{name}.weight": (outputs, inputs, 3) for name, (outputs, inputs, _stride) in CONVOLUTIONS.items()},
    **{f"{name}.bias": (outputs,) for name, (outputs, _inputs, _stride) in CONVOLUTIONS.items()},
    **{f"lstm_cell.weight_{name}": (4 * HIDDEN, HIDDEN) for name in ("ih", "hh")},
    **{f"lstm_cell.bias_{name}": (4 * HIDDEN,) for name in ("ih", "hh")},
    "final_conv.weight": (1, HIDDEN, 1),
    "final_conv.bias": (1,),
}

START_THRESHOLD, END_THRESHOLD = 0.5, 0.35  # Silero's defaults
MIN_PAUSE_FRAMES = 4
MIN_SPEECH_FRAMES = 6


@lru_cache(maxsize=1)
def load_vad_weights(path: Path) -> dict[str, Floats]:
    """Read `silero_vad_16k.safetensors`. Raises WeightsError unless it has exactly the expected tensors."""
    from safetensors.numpy import load_file

    try:
        weights = load_file(path)
    except Exception as error:  # the library has its own error type
        raise unreadable_checkpoint_error(path, error) from error
    if {name: array.shape for name, array in weights.items()} != SHAPES:
        raise WeightsError(f"{path}: not the weights of Silero VAD 6", hints=[suggest_extra("speech")])
    return weights


class VoiceActivityDetector:
    """Classifies consecutive frames of one recording at 16 kHz."""

    def __init__(self, weights: Mapping[str, Floats]) -> None:
        self._weights = weights
        self._context = np.zeros(CONTEXT, np.float32)
        self._hidden = self._cell = np.zeros(HIDDEN, np.float32)
        self._is_speech = False

    def detect(self, samples: Floats) -> list[bool]:
        """Return whether each frame of the next samples is speech.

        Speech starts when its probability reaches `START_THRESHOLD`, and ends when it falls below `END_THRESHOLD`.
        """
        decisions = []
        for probability in self.compute_probabilities(samples).tolist():
            self._is_speech = probability >= (END_THRESHOLD if self._is_speech else START_THRESHOLD)
            decisions.append(self._is_speech)
        return decisions

    def compute_probabilities(self, samples: Floats) -> Floats:
        """The next samples (n × FRAME,) → the probability of speech in each frame (n,)."""
        weights = self._weights
        samples = np.concatenate([self._context, samples])
        self._context = samples[-CONTEXT:]
        encodings = self._encode(sliding_window_view(samples, CONTEXT + FRAME)[::FRAME])
        states = self._run_lstm(encodings)
        return _sigmoid(np.maximum(states, 0) @ weights["final_conv.weight"].ravel() + weights["final_conv.bias"])

    def _encode(self, frames: Floats) -> Floats:
        """(n, CONTEXT + FRAME) → (n, HIDDEN)"""
        padded = np.pad(frames, ((0, 0), (0, CONTEXT)), mode="reflect")
        spectrum = _convolve(padded[..., None], self._weights["stft_conv.weight"], FFT_HOP)
        hidden: Floats = np.hypot(*np.split(spectrum, 2, axis=-1))  # (n, 4, 129)
        for name, (*_, stride) in CONVOLUTIONS.items():
            hidden = _convolve(np.pad(hidden, ((0, 0), (1, 1), (0, 0))), self._weights[f"{name}.weight"], stride)
            hidden = np.maximum(hidden + self._weights[f"{name}.bias"], 0)
        return hidden[:, 0]

    def _run_lstm(self, inputs: Floats) -> Floats:
        """(n, HIDDEN) → (n, HIDDEN)"""
        weights = self._weights
        states = np.empty_like(inputs)
        bias = weights["lstm_cell.bias_ih"] + weights["lstm_cell.bias_hh"]
        for index, encoding in enumerate(inputs):
            gates = weights["lstm_cell.weight_ih"] @ encoding + weights["lstm_cell.weight_hh"] @ self._hidden + bias
            gates = gates.reshape(4, HIDDEN)
            input_gate, forget_gate, _, output_gate = _sigmoid(gates)
            self._cell = forget_gate * self._cell + input_gate * np.tanh(gates[2])
            self._hidden = states[index] = output_gate * np.tanh(self._cell)
        return states


def _convolve(inputs: Floats, kernel: Floats, stride: int) -> Floats:
    """Inputs (n, T, in) and a kernel (out, in, size) → (n, T', out)"""
    patches = sliding_window_view(inputs, kernel.shape[-1], axis=1)[:, ::stride]
    # Compute one small matrix product per frame. For a single large product, BLAS would start threads that compete with
    # Whisper for the CPU.
    matrix = np.ascontiguousarray(kernel.reshape(len(kernel), -1).T)
    return np.ascontiguousarray(patches).reshape(*patches.shape[:2], -1) @ matrix


def _sigmoid(values: Floats) -> Floats:
    return np.asarray(0.5 + 0.5 * np.tanh(0.5 * values), np.float32)  # cannot overflow


def find_runs(flags: list[bool]) -> list[range]:
    """Return the ranges of consecutive true values."""
    edges = np.flatnonzero(np.diff([False, *flags, False])).tolist()
    return [range(start, stop) for start, stop in zip(edges[::2], edges[1::2], strict=True)]


def find_speech_regions(is_speech: list[bool]) -> list[range]:
    """Return the runs of speech frames as ranges of samples, bridging short pauses and dropping short noises."""
    runs: list[range] = []
    for run in find_runs(is_speech):
        if runs and run.start - runs[-1].stop < MIN_PAUSE_FRAMES:
            runs[-1] = range(runs[-1].start, run.stop)
        else:
            runs.append(run)
    return [range(run.start * FRAME, run.stop * FRAME) for run in runs if len(run) >= MIN_SPEECH_FRAMES]
