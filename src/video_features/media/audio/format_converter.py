"""Converts the sample format, the channel layout or the rate of FFmpeg's audio frames."""

from typing import cast

from av.audio.frame import AudioFrame
from av.filter import Graph


class AudioFormatConverter:
    """Converts frames that have the format of `template`. By default, their layout and rate stay the same.

    PyAV's `AudioResampler` does the same, but its filter graph starts threads. Only the garbage collector frees a
    graph, and if that happens in a forked process, the process waits forever for those threads.
    """

    def __init__(
        self, template: AudioFrame, sample_format: str, layout: str | None = None, rate: int | None = None
    ) -> None:
        self._graph = graph = Graph()
        graph.threads = 1
        source = graph.add(
            "abuffer",
            sample_fmt=template.format.name,
            channel_layout=template.layout.name,
            sample_rate=str(template.sample_rate),
        )
        conversion = graph.add(
            "aformat",
            sample_fmts=sample_format,
            channel_layouts=layout or template.layout.name,
            sample_rates=str(rate or template.sample_rate),
        )
        graph.link_nodes(source, conversion, graph.add("abuffersink")).configure()

    def convert(self, frame: AudioFrame | None) -> list[AudioFrame]:
        """Add a frame, or None after the last frame, and return the converted frames that become available."""
        self._graph.push(frame)
        converted: list[AudioFrame] = []
        while True:
            try:
                converted.append(cast(AudioFrame, self._graph.pull()))
            except BlockingIOError, EOFError:  # the filter needs more input, or is drained
                return converted
