"""Transcribes WAV files with faster-whisper, and prints a line of JSON with the timed words of each.

python benchmarks/speech_peer.py MODEL_FOLDER COMPUTE_TYPE BEAM_SIZE FILE...
"""

import json
import os
import sys
import wave

import numpy as np


def read_samples(path: str) -> np.ndarray:
    """Read a 16 kHz mono WAV file. faster-whisper's own decoding fails with PyAV 19."""
    with wave.open(path) as file:
        return np.frombuffer(file.readframes(file.getnframes()), "<i2").astype(np.float32) / 32768


if __name__ == "__main__":
    # CTranslate2 imports these for its converters if they are installed, which costs seconds that its users do not pay.
    sys.modules.update(torch=None, transformers=None)
    from faster_whisper import WhisperModel

    folder, compute_type, beam_size, *files = sys.argv[1:]
    model = WhisperModel(folder, device="cpu", compute_type=compute_type, cpu_threads=len(os.sched_getaffinity(0)))
    for file in files:
        samples = read_samples(file)
        segments, _ = model.transcribe(samples, beam_size=int(beam_size), vad_filter=True, word_timestamps=True)
        print(json.dumps([(word.word, word.start, word.end) for segment in segments for word in segment.words]))
