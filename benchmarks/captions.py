"""Compare the CPU time of `caption` and `ask` with that of a plain transformers script, after startup."""

import argparse
import statistics
import time
from collections.abc import Callable, Iterable
from typing import Any

import numpy as np
import torch
from harness import footage, print_table
from transformers import AutoModelForImageTextToText, AutoProcessor

import video_features
from video_features.models._vlm.modeling_vlm import ChatModel
from video_features.models.extractor import get_core

VIDEO, VIDEO_SECONDS, FPS = footage("bikes.mp4"), 10, 25
PROMPT = "Describe this video in one sentence."
MAX_TOKENS = 200
SUBJECTS = ("bicycle", "car", "person", "dog", "building", "tree", "sign", "boat")
QUESTIONS = {subject: f"Is there a {subject}?" for subject in SUBJECTS}


class PlainScript:
    """Decodes the frames once for each call, and runs one full pass for each prompt."""

    def __init__(self, model: str, num_frames: int) -> None:
        self._processor: Any = AutoProcessor.from_pretrained(model)
        self._model: Any = AutoModelForImageTextToText.from_pretrained(model, dtype=torch.float32)
        self._indices = [int((k + 0.5) / num_frames * VIDEO_SECONDS * FPS) for k in range(num_frames)]

    def caption(self) -> str:
        inputs = self._prepare(self._decode(), PROMPT)
        tokens = self._model.generate(**inputs, do_sample=False, max_new_tokens=MAX_TOKENS)
        return str(self._processor.decode(tokens[0, inputs["input_ids"].shape[1] :], skip_special_tokens=True)).strip()

    @torch.inference_mode()
    def ask(self, questions: Iterable[str]) -> list[float]:
        frames, answers = self._decode(), []
        for question in questions:
            inputs = self._prepare(frames, f"{question} Answer yes or no.")
            probabilities = self._model(**inputs, logits_to_keep=1).logits[0, -1].softmax(-1)
            yes, no = (float(probabilities[self._spell(word)].sum()) for word in ("yes", "no"))
            answers.append(yes / (yes + no))
        return answers

    def _spell(self, word: str) -> list[int]:
        spellings = (word, word.capitalize(), f" {word}", f" {word.capitalize()}")
        return [self._processor.tokenizer.encode(spelling, add_special_tokens=False)[0] for spelling in spellings]

    def _decode(self) -> Any:
        with video_features.open_video(VIDEO) as video:
            return video.get_frames_at(self._indices)

    def _prepare(self, frames: Any, text: str) -> Any:
        chat = [{"role": "user", "content": [{"type": "video"}, {"type": "text", "text": text}]}]
        metadata = {"fps": FPS, "duration": VIDEO_SECONDS, "total_num_frames": VIDEO_SECONDS * FPS}
        return self._processor(
            text=self._processor.apply_chat_template(chat, add_generation_prompt=True),
            videos=[[frames]],
            video_metadata=[[{**metadata, "frames_indices": self._indices}]],
            do_sample_frames=False,
            return_tensors="pt",
        )


def run_together(*extractors: video_features.Extractor) -> None:
    for outcome in video_features.extract([VIDEO], list(extractors), isolate=False):
        assert outcome.status == "done", outcome.reason


def forget_frames(extractor: video_features.Extractor) -> None:
    """Empty the cache of the vision encoder, which all extractors share: each case must encode its own frames."""
    core = get_core(extractor)
    runtime: Any = core.get_host(core.streams[0]).runner.runtime
    for module in runtime.model.modules():
        if isinstance(module, ChatModel):
            module.encoder_cache.clear()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--model", default="HuggingFaceTB/SmolVLM2-256M-Video-Instruct")
    parser.add_argument("--frames", type=int, default=8)
    parser.add_argument("--repeats", type=int, default=3)
    arguments = parser.parse_args()

    settings = {"model": arguments.model, "stack_size": arguments.frames, "device": "cpu"}
    captioner = video_features.load("caption", prompt=PROMPT, max_tokens=MAX_TOKENS, **settings)
    ask_one = video_features.load("ask", questions={"bicycle": QUESTIONS["bicycle"]}, **settings)
    ask_eight = video_features.load("ask", questions=QUESTIONS, **settings)
    script = PlainScript(arguments.model, arguments.frames)
    by_shot = {**settings, "segments": "shots"}
    shot_captioner = video_features.load("caption", prompt=PROMPT, max_tokens=MAX_TOKENS, **by_shot)
    shot_asker = video_features.load("ask", questions={"bicycle": QUESTIONS["bicycle"]}, **by_shot)
    cases: dict[str, Callable[[], Any]] = {
        "one question": lambda: ask_one.extract(VIDEO).values["ask"][0],
        "eight questions": lambda: ask_eight.extract(VIDEO).values["ask"][0],
        "plain loop": lambda: script.ask(QUESTIONS.values()),
        "`caption`": lambda: captioner.extract(VIDEO).texts[0],
        "plain script": script.caption,
        "`caption,ask`": lambda: run_together(captioner, ask_one),
        "`caption` of six shots": lambda: run_together(shot_captioner),
        "`caption,ask` of six shots": lambda: run_together(shot_captioner, shot_asker),
    }
    cases["one question"]()  # the first pass of each model reads its weights from disk
    script.ask([QUESTIONS["bicycle"]])

    results = {}
    seconds: dict[str, list[float]] = {name: [] for name in cases}
    for _ in range(arguments.repeats):  # in turns, so that a change of the machine's load affects all cases
        for name, case in cases.items():
            forget_frames(captioner)
            started = time.process_time()
            results[name] = case()
            seconds[name].append(time.process_time() - started)
    np.testing.assert_allclose(results["eight questions"], results["plain loop"], atol=1e-3)
    np.testing.assert_equal(results["`caption`"], results["plain script"])

    rows = []
    pairs = [("eight questions", "one question"), ("eight questions", "plain loop"), ("`caption`", "plain script")]
    pairs += [("`caption,ask`", "`caption`"), ("`caption,ask` of six shots", "`caption` of six shots")]
    for ours, baseline in pairs:
        our_seconds, baseline_seconds = statistics.median(seconds[ours]), statistics.median(seconds[baseline])
        times = f"{our_seconds:.1f} s", f"{baseline_seconds:.1f} s"
        rows.append((ours, times[0], baseline, times[1], f"{our_seconds / baseline_seconds:.2f}"))
    print_table(("case", "CPU time", "baseline", "CPU time", "ratio"), rows, "transformers")


if __name__ == "__main__":
    main()
