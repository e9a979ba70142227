"""`caption` and `ask` equal a plain transformers script, with each architecture."""

import json
import logging
import shutil
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pytest
from torch.nn.modules.module import register_module_forward_pre_hook

from support.mocks.simulated_precision import simulated_bf16_cpu
from support.models import tiny_vlm
from support.models.hub_models import download_or_skip
from support.models.tiny_vlm import MODELS, NOISE, NOISE_FPS, QUESTIONS, PlainScript, write_noise
from video_features import SettingsError, extract, load, open_video
from video_features.models import _vlm
from video_features.models._vlm import encoder_cache

checkpoint = tiny_vlm.checkpoint
pytestmark = pytest.mark.usefixtures("any_share_answers")

PROMPT = "What happens?"
MIDDLES = {1: [12], 3: [4, 12, 20], 8: [1, 4, 7, 10, 14, 17, 20, 23]}  # of equal parts of 25 frames
TOLERANCE = 1e-5


@pytest.fixture(scope="module")
def video(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_noise(tmp_path_factory.mktemp("video") / "noise.mov")


@pytest.fixture
def passes() -> Iterator[Counter[str]]:
    """The number of forward passes of each class of module."""
    _vlm._loaded_hosts.clear()  # an earlier test's model may have encoded the same frames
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
def test_equals_a_plain_script(name, num_frames, checkpoint, video, passes, caplog):
    architecture, folder = MODELS[name], checkpoint(name)
    captioner = load("caption", model=folder, prompt=PROMPT, max_tokens=8, stack_size=num_frames, device="cpu")
    (caption,) = captioner.extract(video).texts
    answers = ask(folder, video, num_frames)
    assert passes[architecture.vision_encoder] == 1  # for the caption and all questions
    assert ("each takes a full pass" not in caplog.text) == architecture.shares_frames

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
    assert num_passes == 1 and "each takes a full pass" in caplog.text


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
def test_stop_string_of_the_checkpoint_ends_the_caption(checkpoint, video, tmp_path):
    whole = PlainScript(checkpoint("smolvlm")).caption(NOISE, NOISE_FPS, MIDDLES[3], prompt=PROMPT, max_tokens=8)
    folder = shutil.copytree(checkpoint("smolvlm"), tmp_path / "stopping")
    config = json.loads((folder / "generation_config.json").read_text())
    (folder / "generation_config.json").write_text(json.dumps({**config, "stop_strings": [whole[0]]}))
    features = load("caption", model=folder, prompt=PROMPT, max_tokens=8, stack_size=3, device="cpu").extract(video)
    (caption,) = features.texts
    assert caption and whole.startswith(caption) and len(caption) < len(whole)
    assert features.measures["caption_truncated"].tolist() == [0]


@pytest.mark.slow
def test_encoder_decoder_model_is_refused(checkpoint, tmp_path):
    folder = shutil.copytree(checkpoint("smolvlm"), tmp_path / "seq2seq")
    tiny_vlm.transformers.Pix2StructConfig().save_pretrained(folder)
    with pytest.raises(SettingsError, match="is an encoder-decoder model"):
        load("caption", model=folder)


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
def test_half_precision_is_close_and_shares_the_frames(name, checkpoint, video, passes, caplog):
    expected = ask(checkpoint(name), video, 3)
    passes.clear()
    extractor = load("ask", model=checkpoint(name), questions=QUESTIONS, stack_size=3, precision="bf16", device="cpu")
    (answers,) = extractor.extract(video).values["ask"]
    assert passes[MODELS[name].vision_encoder] == 1
    assert ("each takes a full pass" not in caplog.text) == MODELS[name].shares_frames
    assert 0 < np.abs(answers - expected).max() < 0.05


@pytest.mark.slow
@pytest.mark.parametrize("max_bytes", [encoder_cache.MAX_BYTES, 0])
def test_run_encodes_each_step_once_for_caption_and_ask(max_bytes, checkpoint, video, passes, monkeypatch):
    """With room for one clip only, a step may be encoded again, but never gets the frames of another."""
    monkeypatch.setattr(encoder_cache, "MAX_BYTES", max_bytes)
    settings = {"model": checkpoint("smolvlm"), "stack_size": 1, "steps": 5, "device": "cpu"}
    models = [load("caption", prompt=PROMPT, max_tokens=4, **settings), load("ask", questions=QUESTIONS, **settings)]
    captions, answers = (outcome.features for outcome in extract([video], models))
    assert passes["SmolVLMVisionTransformer"] in ([5] if max_bytes else range(5, 11))
    script = PlainScript(checkpoint("smolvlm"))
    for step in range(5):
        clip = NOISE[5 * step : 5 * step + 5], NOISE_FPS, [2]
        assert captions.texts[step] == script.caption(*clip, prompt=PROMPT, max_tokens=4)
        expected = script.ask(*clip, questions=QUESTIONS.values())
        np.testing.assert_allclose(answers.embeddings[step], expected, atol=TOLERANCE)


@pytest.mark.slow
def test_fast_loads_only_the_default_model_in_bf16(checkpoint, video, monkeypatch):
    def answer(**settings):
        extractor = load("ask", model=checkpoint("smolvlm"), questions=QUESTIONS, stack_size=3, **settings)
        features = extractor.extract(video)
        return features.record["settings"]["precision"], features.embeddings.tolist()

    with simulated_bf16_cpu():
        assert answer(fast=True) == answer()
        monkeypatch.setattr("video_features.models._vlm.DEFAULT_MODEL", str(checkpoint("smolvlm")))
        assert answer(fast=True) == answer(precision="bf16") != answer(fast=True, precision="fp32")


@pytest.mark.long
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
