"""Published checkpoints from the Hugging Face Hub, run in OpenVINO and compared with their own libraries.

The first run downloads about 1.1 GB. Without internet access, these tests are skipped.
"""

from itertools import islice
from pathlib import Path

import av
import huggingface_hub
import numpy as np
import PIL.Image
import pytest
import timm
import torch
import transformers

from support.media.media_files import tones, write_audio
from support.models.hub_models import load_published
from video_features import embed_text

pytestmark = [pytest.mark.slow, pytest.mark.downloads]
on_openvino = pytest.mark.parametrize("runtime", ["openvino"], indirect=True)

SIGLIP = "google/siglip-base-patch16-224"
TEXTS = ("a man in a car", "an elephant", "a cartoon rabbit")


def cached_folder(repository):
    """Given a repository's name, transformers would ask the Hub for optional files, and retry for minutes offline."""
    return Path(huggingface_hub.hf_hub_download(repository, "config.json", local_files_only=True)).parent


def extract_in_openvino(extractor, source, **options):
    features = extractor.extract(source, **options)
    assert features.record["runtime"][extractor.feature].startswith("openvino")
    return features


def assert_close(actual, expected, tolerance=1e-4):
    expected = np.asarray(expected)
    assert actual.shape == expected.shape and np.abs(actual - expected).max() <= tolerance * np.abs(expected).max()


@pytest.fixture(scope="module")
def frames(carphone):
    """Two frames of a man in a car."""
    with av.open(str(carphone)) as container:
        return np.stack([frame.to_ndarray(format="rgb24") for frame in islice(container.decode(video=0), 0, 61, 60)])


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("runtime", ["torch", "openvino"], indirect=True)
def test_siglip_embeddings_texts_and_probabilities(frames, runtime):
    extractor = load_published("hf_image", SIGLIP, show_pred=True, pred_texts=TEXTS)
    features = extractor.extract(frames, source_fps=1)
    assert features.record["runtime"]["hf_image"].startswith(runtime)
    model = transformers.AutoModel.from_pretrained(cached_folder(SIGLIP)).eval()
    processor = transformers.AutoProcessor.from_pretrained(cached_folder(SIGLIP))
    inputs = processor(text=list(TEXTS), images=list(frames), padding="max_length", return_tensors="pt")
    with torch.no_grad():
        expected = model(**inputs)
    assert_close(features.values["hf_image"], expected.vision_model_output.pooler_output)
    assert_close(embed_text("hf_image", TEXTS, model=SIGLIP), expected.text_model_output.pooler_output)
    for prediction, logits in zip(features.predictions["hf_image"], expected.logits_per_image, strict=True):
        actual = {entry.label: entry for entry in prediction.classes}
        assert [actual[text].logit for text in TEXTS] == pytest.approx(logits.tolist(), abs=1e-3)
        assert [actual[text].probability for text in TEXTS] == pytest.approx(logits.sigmoid().tolist(), rel=2e-3)
        assert prediction.classes[0].label == "a man in a car" and actual["an elephant"].probability < 1e-4


@on_openvino
def test_dinov2(frames):
    name = "facebook/dinov2-small"
    features = extract_in_openvino(load_published("hf_image", name), frames, source_fps=1)
    inputs = transformers.AutoImageProcessor.from_pretrained(cached_folder(name))(list(frames), return_tensors="pt")
    with torch.no_grad():
        expected = transformers.AutoModel.from_pretrained(cached_folder(name)).eval()(**inputs).pooler_output
    # A resized pixel may differ from the processor's by 1: see models/_transformers/processors.py.
    assert_close(features.values["hf_image"], expected, 1e-2)


@on_openvino
def test_timm_resnet(frames):
    name = "resnet18.a1_in1k"
    features = extract_in_openvino(load_published("timm", name), frames, source_fps=1)
    model = timm.create_model(name, pretrained=True, num_classes=0).eval()
    transform = timm.data.create_transform(**timm.data.resolve_model_data_config(model))
    with torch.no_grad():
        expected = model(torch.stack([transform(PIL.Image.fromarray(frame)) for frame in frames]))
    assert_close(features.values["timm"], expected)


@on_openvino
def test_whisper(tmp_path):
    name, samples = "openai/whisper-tiny", tones(4)
    features = extract_in_openvino(load_published("hf_audio", name), write_audio(tmp_path / "tones.wav", samples))
    processor = transformers.AutoFeatureExtractor.from_pretrained(cached_folder(name))
    inputs = processor(samples[:, 0] / 32768, sampling_rate=16_000, return_tensors="pt")
    with torch.no_grad():
        expected = transformers.WhisperModel.from_pretrained(cached_folder(name)).eval().encoder(inputs.input_features)
    assert_close(features.values["hf_audio"], expected.last_hidden_state[0, :200], 1e-3)  # 50 time steps per second
