"""Finds the weight of each channel in a mono mix."""

import math
from functools import cache
from typing import cast

import numpy as np
import numpy.typing as npt
from av.audio.frame import AudioFrame
from av.error import FFmpegError
from av.filter import Graph

from ..source import AudioChunk

PROBE_SAMPLE_RATE = 48_000  # Hz; the weights do not depend on it
PROBE_LEVEL = 1 << 30  # of the int32 impulses that measure the weights; half of full scale


def is_custom(layout: str) -> bool:
    """Return whether a layout has no standard name, and lists its channels instead: "3 channels (FL+FC+FR)"."""
    return " channels (" in layout


def mix_channels(waveform: npt.NDArray[np.float32], weights: npt.NDArray[np.float32]) -> npt.NDArray[np.float32]:
    """Return the weighted sum of the channels: (n, channels) → (n,)."""
    mixed: npt.NDArray[np.float32] = waveform[:, 0] * weights[0]
    for channel in range(1, len(weights)):  # much faster than np.sum over such a short axis
        mixed += waveform[:, channel] * weights[channel]
    return mixed


def choose_mono_weights(chunk: AudioChunk, count: int) -> npt.NDArray[np.float32]:
    """Return the weights (count,) with which a player mixes a chunk's channels for one speaker.

    Without a declared layout, the channels may be any microphones, and all count the same.
    """
    mean = np.full(count, 1 / count, np.float32)
    if count <= 2:
        return mean
    if chunk.omnidirectional_channel is None:
        is_declared = chunk.layout not in ("", f"{count} channels")
        weights = measure_downmix_weights(chunk.layout, count) if is_declared else None
        return mean if weights is None else weights
    weights = np.zeros(count, np.float32)
    weights[chunk.omnidirectional_channel] = 1
    has_stereo_pair = count - math.isqrt(count) ** 2 == 2  # after the sound field, as for a narrator
    if has_stereo_pair:
        weights[-2:] = 0.5
    return weights


@cache
def measure_downmix_weights(layout: str, channels: int) -> npt.NDArray[np.float32] | None:
    """Return the weights (channels,) of FFmpeg's 16-bit `-ac 1` downmix, or None if FFmpeg cannot mix the layout.

    The weights are measured by sending an impulse through each channel.
    """
    # Interleaved audio in which sample k is nonzero only in channel k.
    impulses = np.diag(np.full(channels, PROBE_LEVEL, np.int32)).reshape(1, -1)
    try:
        frame = AudioFrame.from_ndarray(impulses, format="s32", layout=layout)
        frame.sample_rate = PROBE_SAMPLE_RATE
        graph = Graph()
        graph.threads = 1
        source = graph.add("abuffer", f"sample_rate={PROBE_SAMPLE_RATE}:sample_fmt=s32:channel_layout={layout}")
        mixer = graph.add("aformat", "sample_fmts=s32:channel_layouts=mono")
        graph.link_nodes(source, mixer, graph.add("abuffersink")).configure()
        graph.push(frame)
        mixed = cast(AudioFrame, graph.pull())
    except FFmpegError, ValueError:
        return None
    return (mixed.to_ndarray()[0] / PROBE_LEVEL).astype(np.float32)
