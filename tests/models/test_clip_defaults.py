"""What `clip` declares about OpenAI's models equals open_clip's catalog, and its default batches keep the values."""

import logging
import re
import subprocess
import sys

import numpy as np
import open_clip
import pytest
from open_clip.transform import PreprocessCfg, image_transform_v2, merge_preprocess_dict
from PIL import Image

from support.running import extract_all
from video_features import Video, load, load_features
from video_features.models.clip import OPENAI_ARCHITECTURES, Clip
from video_features.models.clip.open_clip_catalog import describe_openai_model
from video_features.models.loading import build_extractor


@pytest.mark.parametrize(("name", "architecture"), OPENAI_ARCHITECTURES.items())
def test_openai_models_match_open_clip(name, architecture):
    config, pretrained = open_clip.get_model_config(architecture), open_clip.get_pretrained_cfg(architecture, "openai")
    preprocessing = merge_preprocess_dict(PreprocessCfg(size=config["vision_cfg"]["image_size"]), pretrained)
    transform = image_transform_v2(PreprocessCfg(**preprocessing), is_train=False)
    frame = np.random.default_rng(0).integers(0, 256, (241, 322, 3), np.uint8)
    (stream,) = build_extractor("clip", {"model_name": name}).streams
    assert np.array_equal(stream.preprocess(frame), transform(Image.fromarray(frame)))
    assert stream.embedding_shape == (config["embed_dim"],)
    assert f"{Clip.published_weights(name).repository}/" == pretrained["hf_hub"]
    assert describe_openai_model(name)["preprocessing"] == preprocessing | {"size": (preprocessing["size"],) * 2}
    # open_clip's name for the same model is looked up in its catalog.
    assert stream.preprocess == build_extractor("clip", {"model_name": f"{architecture}/openai"}).streams[0].preprocess


def test_first_run_finds_the_default_weights_without_pytorch(tmp_path, monkeypatch):
    monkeypatch.setenv("TORCH_HOME", str(tmp_path))
    program = (
        "import sys; from video_features.models.loading import build_extractor; "
        "build_extractor('clip', {}); assert 'torch' not in sys.modules"
    )
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_only_a_run_of_every_frame_is_batched(runtime, carphone, synthetic_checkpoint, tmp_path, caplog, monkeypatch):
    caplog.set_level(logging.INFO, "video_features")
    monkeypatch.setenv("TORCH_HOME", str(tmp_path / "torch"))
    weights = synthetic_checkpoint("clip", "clip_ViT-B_32")
    video = Video(carphone, end_seconds=0.19)  # six frames, so the second batch is incomplete

    extract_all([video], "clip", tmp_path / "sampled", weights=weights, fps=10)
    load("clip", weights=weights, device="cpu").extract(video)  # may also get a live source
    assert re.findall(r"for inputs of (\d)×", caplog.text) == ["1"]
    extract_all([video], "clip", tmp_path / "all", weights=weights)
    assert re.findall(r"for inputs of (\d)×", caplog.text) == ["1", "4"]

    batched = load_features(tmp_path / "all")
    expected = load("clip", weights=weights, device="cpu", runtime="torch").extract(video).embeddings
    assert batched.record["runtime"]["clip"].startswith("openvino") and len(expected) == 6
    np.testing.assert_allclose(batched.embeddings, expected, atol=1e-4 * np.abs(expected).max())


@pytest.mark.slow
@pytest.mark.parametrize("model", ["ViT-B/16", "ViT-L/14"])
def test_hero_resizes_to_the_input_size_of_the_model(model: str) -> None:
    settings = Clip.Settings(model_name=model, preprocessing="hero")
    assert (
        Clip.get_model_facts(settings).decoded_side
        == open_clip.get_model_config(model.replace("/", "-"))["vision_cfg"]["image_size"]
    )
