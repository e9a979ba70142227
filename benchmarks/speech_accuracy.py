"""Measures the word error rate and the word times of `speech` and of faster-whisper, and the memory of `speech`.

    apt-get install pocketsphinx-testdata    # and what speech.py needs
    python benchmarks/speech_accuracy.py

Takes about five minutes on two cores the first time. The results of faster-whisper are cached.
"""

import json
import re
import wave
from concurrent.futures import ProcessPoolExecutor
from difflib import SequenceMatcher
from pathlib import Path

import harness
import numpy as np
import speech_recordings
from speech import MODEL, PEER_PACKAGES, get_recording, run_ours, run_peer
from speech_recordings import RATE, Word

RECORDINGS = {"English": ("en", 1, 0), "English, music": ("en", 2, 0.02)}
RECORDINGS |= {"French": ("fr", 3, 0), "French, music": ("fr", 4, 0.02)}
SPHINX = Path("/usr/share/pocketsphinx/test/data")
ALIGNER, ALIGNER_FRAME_SECONDS = "facebook/wav2vec2-base-960h", 0.02


def get_peer_words(name: str, *files: Path) -> list[list[Word]]:
    path = harness.cached(f"{name}.faster-whisper.json", lambda path: path.write_text(json.dumps(run_peer(*files)[1])))
    return json.loads(path.read_text())


def print_sentence_table() -> None:
    rows = []
    for name, arguments in RECORDINGS.items():
        file, truth = get_recording(*arguments)
        for system, (words,) in {
            "`speech`": run_ours(file)[1],
            "faster-whisper": get_peer_words(file.stem, file),
        }.items():
            errors, outside, median, p95 = speech_recordings.score(words, truth).values()
            rows.append([name, system, f"{100 * errors:.1f} %", outside, f"{median} / {p95} ms"])
    header = ["Recording", MODEL, "Word error rate", "Words outside speech", "Sentence edges, median / p95"]
    harness.print_table(header, rows, *PEER_PACKAGES)


def read_utterances() -> dict[Path, list[str]]:
    """Return the words of PocketSphinx's test recordings: an audiobook from LibriVox, and names of playing cards."""
    return {
        listing.with_name(f"{name}.wav"): text.split()
        for listing in (SPHINX / "librivox/transcription", SPHINX / "cards/cards.transcription")
        for text, name in re.findall(r"<s>(.*)</s> \((.*)\)", listing.read_text())
    }


def force_align(utterances: dict[Path, list[str]]) -> list[list[Word]]:
    """Return each word's time from its first to its last letter, by CTC alignment."""
    import torch
    from transformers import AutoModelForCTC, AutoProcessor

    processor, model = AutoProcessor.from_pretrained(ALIGNER), AutoModelForCTC.from_pretrained(ALIGNER).eval()
    ids, results = processor.tokenizer.get_vocab(), []
    for path, words in utterances.items():
        with wave.open(str(path)) as file:
            samples = np.frombuffer(file.readframes(file.getnframes()), "<i2") / 32768
        with torch.inference_mode():
            logits = model(**processor(samples, sampling_rate=RATE, return_tensors="pt")).logits[0]
        text = "|".join(words).upper()
        states = find_ctc_path(logits.log_softmax(-1).numpy(), [ids[letter] for letter in text], ids["<pad>"])
        results.append([])
        for match in re.finditer(r"[^|]+", text):
            frames = np.flatnonzero((states > 2 * match.start()) & (states < 2 * match.end()))
            results[-1].append((match[0], frames[0] * ALIGNER_FRAME_SECONDS, (frames[-1] + 1) * ALIGNER_FRAME_SECONDS))
    return results


def find_ctc_path(log_probabilities: np.ndarray, letters: list[int], blank: int) -> np.ndarray:
    """Return the best state of each frame (Viterbi). State 2 i + 1 is letter i, and even states are blanks."""
    labels = np.full(2 * len(letters) + 1, blank)
    labels[1::2] = letters
    can_skip = (labels != blank) & (labels != np.roll(labels, 2))
    scores, moves = np.where(np.arange(len(labels)), -np.inf, 0), []
    for frame in log_probabilities:
        padded = np.pad(scores, (2, 0), constant_values=-np.inf)
        options = np.stack([scores, padded[1:-1], np.where(can_skip, padded[:-2], -np.inf)])
        moves.append(options.argmax(axis=0))
        scores = options.max(axis=0) + frame[labels]
    states = [len(labels) - 2 + int(scores[-2:].argmax())]
    for move in moves[:0:-1]:
        states.append(states[-1] - move[states[-1]])
    return np.array(states[::-1])


def measure_inner_words(found: list[list[Word]], expected: list[list[Word]]) -> dict[tuple[int, int], np.ndarray]:
    """Return the errors of the start and end of correct words by (utterance, word), except each first and last word."""
    errors = {}
    for utterance, (words, reference) in enumerate(zip(found, expected, strict=True)):
        texts = ([re.sub(r"\W", "", text).lower() for text, *_ in each] for each in (words, reference))
        for first, first_expected, count in SequenceMatcher(None, *texts, autojunk=False).get_matching_blocks():
            for index, word in enumerate(words[first : first + count], first_expected):
                if 0 < index < len(reference) - 1:
                    errors[utterance, index] = np.abs(np.subtract(word[1:], reference[index][1:]))
    return errors


def get_forced_alignment() -> list[list[Word]]:
    def build(path: Path) -> None:
        with ProcessPoolExecutor(1) as pool:  # keeps PyTorch out of this process, see `harness.run`
            path.write_text(json.dumps(pool.submit(force_align, read_utterances()).result()))

    return json.loads(harness.cached("pocketsphinx.alignment.json", build).read_text())


def print_word_table() -> None:
    """Compare the inner words that both systems recognize."""
    files, expected = list(read_utterances()), get_forced_alignment()
    found = {"`speech`": run_ours(*files)[1], "faster-whisper": get_peer_words("pocketsphinx", *files)}
    errors = {system: measure_inner_words(words, expected) for system, words in found.items()}
    shared, rows = set.intersection(*map(set, errors.values())), []
    for system, by_word in errors.items():
        edges = 1000 * np.array([by_word[word] for word in shared]).T
        cells = (f"{np.median(each):.0f} / {each.mean():.0f} / {np.percentile(each, 95):.0f} ms" for each in edges)
        rows.append([system, len(shared), *cells])
    harness.print_table([MODEL, "Words", "Start, median / mean / p95", "End"], rows, *PEER_PACKAGES)


def print_memory_table() -> None:
    """Measure mostly silent recordings, with 25 s of speech every five minutes."""
    excerpt = ["-ss", 35, "-t", 25, "-i", get_recording()[0], "-af", "apad=whole_dur=300"]
    five_minutes = harness.cached("speech_sparse.wav", lambda path: harness.ffmpeg(*excerpt, path))
    rows = []
    for minutes in (20, 60):
        timing, (words,) = run_ours(harness.looped(five_minutes, minutes // 5))
        rows.append([f"{minutes} min", len(words), f"{timing.peak_mb:.0f} MB"])
    harness.print_table([MODEL, "Words", "Peak memory"], rows)


if __name__ == "__main__":
    print_sentence_table()
    print_word_table()
    print_memory_table()
