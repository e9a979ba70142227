"""`caption` and `ask` equal a plain transformers script, with each architecture."""

from __future__ import annotations

import json
import logging
import shutil
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pytest
from torch.nn.modules.module import register_module_forward_pre_hook

from support.models import tiny_vlm
from support.models.hub_models import download_or_skip
from support.models.tiny_vlm import MODELS, NOISE, NOISE_FPS, QUESTIONS, PlainScript, write_noise
from video_features import load, open_video

checkpoint = tiny_vlm.checkpoint

PROMPT = "What happens?"
MIDDLES = {1: [12], 3: [4, 12, 20], 8: [1, 4, 7, 10, 14, 17, 20, 23]}  # of equal parts of 25 frames
TOLERANCE = 1e-5


@pytest.fixture(scope="module")
def video(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_noise(tmp_path_factory.mktemp("video") / "noise.mov")


@pytest.fixture
def passes() -> Iterator[Counter[str]]:
    """The number of forward passes of each class of module."""
    counts = Counter()
    with register_module_forward_pre_hook(lambda module, _: counts.update([type(module).__name__])):
        yield counts


def ask(folder: Path, video: Path, num_frames: int) -> np.ndarray:
    extractor = load("ask", model=folder, questions=QUESTIONS, stack_size=num_frames, device="cpu")
    (answers,) = extractor.extract(video).values["ask"]
    return answers


@pytest.mark.sample(quick=["smolvlm-3"], ci=["qwen2_5_vl-3", "qwen3_vl-1", "qwen3_5-8", "gemma3-3", "internvl-8"])
@pytest.mark.parametrize("num_frames", MIDDLES)
@pytest.mark.parametrize("name", MODELS)
def test_equals_a_plain_script(name, num_frames, checkpoint, video, passes):
    architecture, folder = MODELS[name], checkpoint(name)
    captioner = load("caption", model=folder, prompt=PROMPT, max_tokens=8, stack_size=num_frames, device="cpu")
    (caption,) = captioner.extract(video).texts
    passes.clear()
    answers = ask(folder, video, num_frames)
    assert passes[architecture.vision_encoder] == (1 if architecture.shares_frames else len(QUESTIONS))

    script, clip = PlainScript(folder, architecture.min_video_frames), (NOISE, NOISE_FPS, MIDDLES[num_frames])
    assert caption and caption == script.caption(*clip, prompt=PROMPT, max_tokens=8)
    np.testing.assert_allclose(answers, script.ask(*clip, questions=QUESTIONS.values()), atol=TOLERANCE)


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("name", MODELS)
def test_random_weights_reveal_a_wrong_frame_order_or_time(name, checkpoint):
    script = PlainScript(checkpoint(name), MODELS[name].min_video_frames)
    right = script.ask(NOISE, NOISE_FPS, MIDDLES[3], questions=QUESTIONS.values())
    other_frame, other_order = NOISE.copy(), NOISE.copy()
    other_frame[12] = NOISE[13]
    other_order[[4, 20]] = NOISE[[20, 4]]
    mistakes = [(other_frame, NOISE_FPS), (other_order, NOISE_FPS)]
    if name != "internvl":  # its processor numbers the frames, without times
        mistakes.append((NOISE, NOISE_FPS / 2))
    for frames, fps in mistakes:
        wrong = script.ask(frames, fps, MIDDLES[3], questions=QUESTIONS.values())
        assert np.abs(np.subtract(wrong, right)).max() > 10 * TOLERANCE


@pytest.mark.slow
def test_bidirectional_attention_takes_separate_passes(checkpoint, tmp_path, video, passes, caplog):
    """Its cache looks like any other, but the frames' keys depend on the question."""
    folder = shutil.copytree(checkpoint("smolvlm"), tmp_path / "bidirectional")
    config = json.loads((folder / "config.json").read_text())
    config["text_config"]["is_causal"] = False
    (folder / "config.json").write_text(json.dumps(config))
    with caplog.at_level(logging.INFO, "video_features"):
        answers = ask(folder, video, 3)
    num_passes = passes["SmolVLMVisionTransformer"]
    expected = PlainScript(folder).ask(NOISE, NOISE_FPS, MIDDLES[3], questions=QUESTIONS.values())
    np.testing.assert_allclose(answers, expected, atol=TOLERANCE)
    assert num_passes == len(QUESTIONS) and "each takes a full pass" in caplog.text


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("name", ["gemma3", "qwen2_5_vl", "qwen3_5"])
def test_published_form_has_shards_in_bf16_and_a_tied_head(name, checkpoint, video, tmp_path):
    folder = shutil.copytree(checkpoint(name), tmp_path / "published", ignore=shutil.ignore_patterns("*.safetensors"))
    model = PlainScript(checkpoint(name)).model.bfloat16()
    model.config.tie_word_embeddings = True
    model.lm_head.weight = model.get_input_embeddings().weight
    state = {key: tensor for key, tensor in model.state_dict().items() if key != "lm_head.weight"}
    model.save_pretrained(folder, state_dict=state, max_shard_size="20KB")
    assert len(list(folder.glob("*.safetensors"))) > 1
    script = PlainScript(folder, MODELS[name].min_video_frames)
    expected = script.ask(NOISE, NOISE_FPS, MIDDLES[3], questions=QUESTIONS.values())
    np.testing.assert_allclose(ask(folder, video, 3), expected, atol=TOLERANCE)


@pytest.mark.slow
def test_model_that_always_thinks_gets_its_thoughts_closed(checkpoint, video, tmp_path):
    folder = shutil.copytree(checkpoint("qwen3_vl"), tmp_path / "thinking")
    template = folder / "chat_template.jinja"
    template.write_text(tiny_vlm.make_chatml(tiny_vlm.QWEN_MEDIA, ending=tiny_vlm.THINKING_SWITCH))
    expected = PlainScript(folder).ask(NOISE, NOISE_FPS, MIDDLES[3], questions=QUESTIONS.values())
    template.write_text(tiny_vlm.make_chatml(tiny_vlm.QWEN_MEDIA, ending="{{ '<think>\n' }}"))
    np.testing.assert_allclose(ask(folder, video, 3), expected, atol=TOLERANCE)


@pytest.mark.slow
def test_template_that_raises_for_videos_gets_images(checkpoint, video, tmp_path):
    folder = shutil.copytree(checkpoint("internvl"), tmp_path / "images_only")
    refusal = "{{ raise_exception('only text and images') if messages[0].content[0].type == 'video' else '' }}"
    (folder / "chat_template.jinja").write_text(tiny_vlm.make_chatml({"image": "<IMG_CONTEXT>\n"}, ending=refusal))
    expected = PlainScript(folder, np.inf).ask(NOISE, NOISE_FPS, MIDDLES[3], questions=QUESTIONS.values())
    np.testing.assert_allclose(ask(folder, video, 3), expected, atol=TOLERANCE)


@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("name", MODELS)
def test_half_precision_is_close_and_shares_the_frames(name, checkpoint, video, passes):
    expected = ask(checkpoint(name), video, 3)
    passes.clear()
    extractor = load("ask", model=checkpoint(name), questions=QUESTIONS, stack_size=3, precision="bf16", device="cpu")
    (answers,) = extractor.extract(video).values["ask"]
    assert passes[MODELS[name].vision_encoder] == (1 if MODELS[name].shares_frames else len(QUESTIONS))
    assert 0 < np.abs(answers - expected).max() < 0.05


@pytest.mark.slow
@pytest.mark.downloads
def test_trained_smolvlm_equals_a_plain_script(bikes, tmp_path):
    name = "HuggingFaceTB/SmolVLM2-256M-Video-Instruct"
    questions = {"bicycle": "Is there a bicycle?", "cartoon": "Is this an animated cartoon?"}
    script = PlainScript(download_or_skip(name))
    with open_video(bikes) as reader:
        frames = np.asarray(reader.get_frames_played_at(np.linspace(3.1, 5.4, 6)))
    video, clip = write_noise(tmp_path / "bikes.mov", frames), (frames, NOISE_FPS, [1, 4])
    captioner = load("caption", model=name, prompt=PROMPT, max_tokens=12, stack_size=2, device="cpu")
    assert captioner.extract(video).texts == [script.caption(*clip, prompt=PROMPT, max_tokens=12)]
    (answers,) = load("ask", model=name, questions=questions, stack_size=2, device="cpu").extract(video).values["ask"]
    np.testing.assert_allclose(answers, script.ask(*clip, questions=questions.values()), atol=1e-4)
    assert answers[0] > 0.5 > answers[1]
