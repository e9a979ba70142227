"""Measures the word error rate of `speech`, and how far its sentences start and end from the true times.

    pip install jiwer    # or into a folder on PYTHONPATH
    python benchmarks/speech_accuracy.py

See speech_recordings.py for the Debian packages that the recordings need.
"""

import harness
from speech_recordings import get_recording, score

from video_features import load

MODEL = "openai/whisper-base"
# {name: (language, seed, RMS of the background music)}
RECORDINGS = {
    "English": ("en", 1, 0),
    "English, music": ("en", 2, 0.02),
    "French": ("fr", 3, 0),
    "French, music": ("fr", 4, 0.02),
}


def main() -> None:
    extractor = load("speech", model=MODEL, device="cpu")
    rows = []
    for name, arguments in RECORDINGS.items():
        file, truth = get_recording(*arguments)
        transcript = extractor.extract(file)
        words = list(zip(transcript.texts, transcript.start_seconds, transcript.end_seconds, strict=True))
        errors, outside, median, p95 = score(words, truth).values()
        rows.append([name, f"{errors:.1%}", outside, f"{median} / {p95} ms"])
    header = ["recording", "word error rate", "words outside speech", "error of sentence boundaries (median / p95)"]
    harness.print_table(header, rows)


if __name__ == "__main__":
    main()
