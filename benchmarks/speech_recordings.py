"""Builds recordings of real speech whose words and times are known, and scores transcripts against them.

    apt-get install asterisk-core-sounds-{en,fr} asterisk-core-sounds-{en,fr}-g722 asterisk-moh-opsound-g722

The speech is Asterisk's telephone prompts (Allison Smith and June Wallack, 16 kHz, CC BY-SA 3.0), placed at known
offsets between pauses. Sections of silence, noise, a tone and music contain no speech: a word there is a hallucination.
The true times are those of each prompt's first and last audible sample, so they judge sentence boundaries only. Clean
pauses flatter a voice activity detector, so `background` puts music of that RMS under everything.
"""

import gzip
import re
import wave
from pathlib import Path

import av
import harness
import numpy as np

RATE = 16_000
SHARE = Path("/usr/share")
VOICES = {"en": "en_US_f_Allison", "fr": "fr_CA_f_June"}
Word = tuple[str, float, float]  # text, start and end in seconds


def decode(path: Path) -> np.ndarray:
    with av.open(str(path), format="g722") as file:
        return np.concatenate([frame.to_ndarray().ravel() for frame in file.decode()]).astype(np.float32) / 32768


def trim(samples: np.ndarray) -> np.ndarray:
    loud = np.flatnonzero(np.abs(samples) > 0.02 * np.abs(samples).max())
    return samples[loud[0] : loud[-1] + 1]


def prompts(language: str) -> list[tuple[Path, str]]:
    """Return the prompts that are plain sentences of 5 to 30 words."""
    listing = SHARE / f"doc/asterisk-core-sounds-{language}/core-sounds-{language}.txt.gz"
    found = []
    for line in gzip.decompress(listing.read_bytes()).decode("utf-8-sig").splitlines():
        name, _, text = line.partition(": ")
        path = SHARE / f"asterisk/sounds/{VOICES[language]}/{name}.g722"
        if path.is_file() and 5 <= len(text.split()) <= 30 and not re.search(r"[\d\[\]<>()*#]|\.\.\.", text):
            found.append((path, text.strip()))
    return found


def build(language: str, count: int, seed: int, background: float) -> tuple[np.ndarray, list[dict]]:
    rng = np.random.default_rng(seed)
    available = prompts(language)
    music = decode(sorted((SHARE / "asterisk/moh").glob("*.g722"))[seed % 5])
    no_speech = [
        0.02 * rng.standard_normal(15 * RATE),
        0.1 * np.sin(2 * np.pi * 440 * np.arange(10 * RATE) / RATE),
        music[10 * RATE : 45 * RATE],
    ]
    parts, truth = [np.zeros(35 * RATE)], []  # a silent start defeats naive language detection
    for number, index in enumerate(rng.choice(len(available), count, replace=False), 1):
        path, text = available[index]
        start = sum(map(len, parts)) / RATE
        parts.append(trim(decode(path)))
        truth.append({"text": text, "start": start, "end": start + len(parts[-1]) / RATE})
        parts.append(np.zeros(int(rng.uniform(0.3, 2.0) * RATE)))
        if number % (count // 4) == 0 and no_speech:
            parts += [no_speech.pop(), np.zeros(RATE)]
    samples = np.concatenate(parts)
    return samples + background * np.resize(music / music.std(), len(samples)), truth


def score(words: list[Word], truth: list[dict]) -> dict[str, float]:
    """Return the word error rate, the words outside speech, and the errors of sentence boundaries. Needs jiwer."""
    import jiwer

    def tokens(text: str) -> list[str]:
        return re.findall(r"[\w']+", text.lower().replace("’", "'"))

    said = [(token, start, end) for text, start, end in words for token in tokens(text)]
    wanted = [token for sentence in truth for token in tokens(sentence["text"])]
    result = jiwer.process_words(" ".join(wanted), " ".join(token for token, _, _ in said))
    matched = {
        chunk.ref_start_idx + k: said[chunk.hyp_start_idx + k]
        for chunk in result.alignments[0]
        if chunk.type == "equal"
        for k in range(chunk.ref_end_idx - chunk.ref_start_idx)
    }
    errors, first = [], 0
    for sentence in truth:
        last = first + len(tokens(sentence["text"])) - 1
        errors += [abs(matched[first][1] - sentence["start"])] if first in matched else []
        errors += [abs(matched[last][2] - sentence["end"])] if last in matched else []
        first = last + 1
    outside = sum(not any(start < s["end"] + 1 and end > s["start"] - 1 for s in truth) for _, start, end in said)
    return {
        "word_error_rate": round(result.wer, 4),
        "words_outside_speech": outside,
        "boundary_median_ms": round(1000 * float(np.median(errors))),
        "boundary_p95_ms": round(1000 * float(np.percentile(errors, 95))),
    }


def write_wav(path: Path, samples: np.ndarray) -> None:
    with wave.open(str(path), "wb") as file:
        file.setparams((1, 2, RATE, 0, "NONE", ""))
        file.writeframes((samples.clip(-1, 1) * 32767).astype("<i2").tobytes())


def get_recording(language: str = "en", seed: int = 0, background: float = 0) -> tuple[Path, list[dict]]:
    """Return a recording of 40 sentences, and their texts and times."""
    samples, truth = build(language, 40, seed, background)
    name = f"speech_{language}_{seed}_{background:g}.wav"
    return harness.cached(name, lambda path: write_wav(path, samples)), truth
