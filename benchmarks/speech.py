"""Times `video-features extract speech` against faster-whisper with the same weights, as whole warm commands.

    pip install faster-whisper jiwer    # or into a folder on PYTHONPATH
    python benchmarks/speech.py

See speech_recordings.py for the Debian packages that the recording needs.
"""

import json
import sys
import tempfile
from pathlib import Path

import harness
import speech_recordings
from speech_recordings import Word

MODEL = "openai/whisper-base"
PEER_PACKAGES = ("faster-whisper", "ctranslate2")
PEER_RUNS = {"fp32, beam 5 (its default)": ("float32", 5), "fp32, greedy": ("float32", 1), "int8, greedy": ("int8", 1)}


def get_recording(language: str = "en", seed: int = 0, background: float = 0) -> tuple[Path, list[dict]]:
    """Return a recording of 40 sentences, and their texts and times."""
    samples, truth = speech_recordings.build(language, 40, seed, background)
    name = f"speech_{language}_{seed}_{background:g}.wav"
    return harness.cached(name, lambda path: speech_recordings.write_wav(path, samples)), truth


def run_ours(*files: Path) -> tuple[harness.Timing, list[list[Word]]]:
    from video_features import load_features

    with tempfile.TemporaryDirectory() as output:
        timing = harness.run([*harness.VIDEO_FEATURES, "extract", "speech", *files, "--model", MODEL, "-o", output])
        results = [load_features(output, video=file.stem) for file in files]
        return timing, [list(zip(each.texts, each.start_seconds, each.end_seconds, strict=True)) for each in results]


def run_peer(
    *files: Path, compute_type: str = "float32", beam_size: int = 5
) -> tuple[harness.Timing, list[list[Word]]]:
    def convert(path: Path) -> None:
        options = ["--model", MODEL, "--output_dir", path, "--copy_files", "tokenizer.json", "preprocessor_config.json"]
        harness.run([sys.executable, "-m", "ctranslate2.converters.transformers", *options])

    folder = harness.cached(f"{Path(MODEL).name}-ctranslate2", convert)
    script = Path(__file__).with_name("speech_peer.py")
    timing = harness.run([sys.executable, script, folder, compute_type, beam_size, *files])
    return timing, [json.loads(line) for line in timing.stdout.splitlines()]


def main() -> None:
    recording, truth = get_recording()
    warm_up = harness.cached("speech_warm_up.wav", lambda path: harness.ffmpeg("-i", recording, "-t", 40, path))
    run_ours(warm_up)  # converts the model to OpenVINO
    run_peer(warm_up, beam_size=1)
    runs = {"`extract speech`, fp32, greedy": run_ours(recording)}
    for name, (compute_type, beam_size) in PEER_RUNS.items():
        runs[f"faster-whisper, {name}"] = run_peer(recording, compute_type=compute_type, beam_size=beam_size)
    rows = []
    for name, (timing, (words,)) in runs.items():
        errors = speech_recordings.score(words, truth)["word_error_rate"]
        rows.append([name, f"{timing.seconds:.1f} s", f"{timing.peak_mb:.0f} MB", f"{100 * errors:.1f} %"])
    title = f"{MODEL}, {truth[-1]['end']:.0f} s of audio"
    harness.print_table([title, "Time", "Peak memory", "Word error rate"], rows, *PEER_PACKAGES)


if __name__ == "__main__":
    main()
