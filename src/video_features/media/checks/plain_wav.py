"""Rules out that a WAV file holds compressed audio, such as DTS or AC-3, although its header declares 16-bit PCM.

FFmpeg tests the first 32 packets of such a file against every format, which takes longer than decoding a short clip.
"""

from typing import IO

import numpy as np

CHECKED_BYTES = 600_000  # the header, and 32 packets of stereo at 48 kHz
# In words of 16 and of 14 bits, and in both byte orders.
DTS_SYNC_WORDS = np.frombuffer(bytes.fromhex("7ffe8001 fe7f0180 1fffe800 ff1f00e8"), np.uint32)
# Read as PCM, compressed data is noise in which every fourth sample jumps by half of the range. Audio hardly ever does.
MIN_JUMP = 1 << 15
MAX_JUMP_SHARE = 0.005
JUMP_STRIDE = 17  # odd, to test both channels


def is_plain_wav(file: IO[bytes]) -> bool:
    """Return True for a WAV file whose start does not resemble compressed audio."""
    if file.read(12)[8:] != b"WAVE":
        return False
    data = file.read(CHECKED_BYTES)
    for shifted in (data, memoryview(data)[2:]):  # a DTS frame can start at any sample
        words = np.frombuffer(shifted, np.uint32, len(shifted) // 4)
        if any(sync_word in words for sync_word in DTS_SYNC_WORDS):
            return False
    samples = np.frombuffer(data, "<i2", len(data) // 2)
    steps = samples[2::JUMP_STRIDE].astype(np.int32) - samples[:-2:JUMP_STRIDE]  # within one channel of stereo
    return bool(np.count_nonzero(np.abs(steps) >= MIN_JUMP) <= MAX_JUMP_SHARE * len(steps))
