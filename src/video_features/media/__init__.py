"""Decoding of timestamped frames and audio from files, URLs, image folders and arrays.

open_source.py        picks the reader for a source; source.py defines the interface that all readers implement
containers/           the FFmpeg reader: container.py → stream_selection.py → file_track.py → video/, audio/
formats/              readers for everything else, and HLS and WAV input that is rewritten for FFmpeg
seeking/              segments and low frame rates without decoding every frame
encoding/             writing clips and previews
rendering/            decoded pixels → 8-bit RGB
checks/, parsers/     detection of encryption, truncation and damage; the binary parsers that it needs
timeline/             time ranges, frame rates and windows
"""

from .identification.identity import Identity, Source, identify
from .open_source import open_source
from .source import (
    RGB,
    AudioChunk,
    AudioTrack,
    Frame,
    FramePredicate,
    FrameTrack,
    MediaSource,
    ReadOptions,
    Track,
    iter_frames,
    iter_samples,
)
from .sources.memory_frames import as_source

__all__ = [
    "RGB",
    "AudioChunk",
    "AudioTrack",
    "Frame",
    "FramePredicate",
    "FrameTrack",
    "Identity",
    "MediaSource",
    "ReadOptions",
    "Source",
    "Track",
    "as_source",
    "identify",
    "iter_frames",
    "iter_samples",
    "open_source",
]
