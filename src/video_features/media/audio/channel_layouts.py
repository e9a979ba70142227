"""Handles FFmpeg's custom channel layouts, and measures the weight of each channel in FFmpeg's downmix."""

from __future__ import annotations

from functools import cache
from typing import cast

import numpy as np
import numpy.typing as npt
from av.audio.frame import AudioFrame
from av.container import InputContainer
from av.error import FFmpegError
from av.filter import Graph

PROBE_SAMPLE_RATE = 48_000  # Hz; the weights do not depend on it
PROBE_LEVEL = 1 << 30  # of the int32 impulses that measure the weights; half of full scale


def is_custom(layout: str) -> bool:
    """Return whether a layout has no standard name, and lists its channels instead: "3 channels (FL+FC+FR)"."""
    return " channels (" in layout


def detach_custom_layouts(container: InputContainer) -> dict[int, str]:
    """Reduce the decoders' custom layouts to a channel count, and return them as {stream index: layout}.

    PyAV 17 frees a custom layout's channel map once for each object that refers to it, and this double
    free aborts the process. So no codec context, frame or resampler may have a custom layout, and such
    layouts are passed around only by name.
    """
    names = {}
    for stream in container.streams.audio:
        if stream.codec_context is None:
            continue
        layout = stream.codec_context.layout  # in PyAV 17, the only owner of the map after the assignment below
        if is_custom(layout.name):
            count_only_layout = f"{layout.nb_channels} channels"
            stream.codec_context.layout = count_only_layout
            is_name_complete = layout.name.endswith(")")  # PyAV truncates long names
            names[stream.index] = layout.name if is_name_complete else count_only_layout
    return names


@cache
def measure_downmix_weights(layout: str, channels: int) -> npt.NDArray[np.float32] | None:
    """Return the weights (channels,) of FFmpeg's 16-bit `-ac 1` downmix, or None if FFmpeg cannot mix the layout.

    The weights are measured by sending an impulse through each channel.
    """
    # Interleaved audio in which sample k is nonzero only in channel k.
    impulses = np.diag(np.full(channels, PROBE_LEVEL, np.int32)).reshape(1, -1)
    # A frame with a custom layout crashes PyAV, so it gets only a channel count. `channelmap` restores the layout.
    input_layout = f"{channels} channels" if is_custom(layout) else layout
    try:
        frame = AudioFrame.from_ndarray(impulses, format="s32", layout=input_layout)
        frame.sample_rate = PROBE_SAMPLE_RATE
        graph = Graph()
        graph.threads = 1
        filters = [
            graph.add("abuffer", f"sample_rate={PROBE_SAMPLE_RATE}:sample_fmt=s32:channel_layout={input_layout}")
        ]
        if is_custom(layout):
            filters.append(graph.add("channelmap", map="|".join(map(str, range(channels))), channel_layout=layout))
        filters += [graph.add("aformat", "sample_fmts=s32:channel_layouts=mono"), graph.add("abuffersink")]
        graph.link_nodes(*filters).configure()
        graph.push(frame)
        mixed = cast(AudioFrame, graph.pull())
    except (FFmpegError, ValueError):
        return None
    return (mixed.to_ndarray()[0] / PROBE_LEVEL).astype(np.float32)
