"""Each script fragment of the guide "Reproduce a paper's features" gives the same array as the command after it."""

import wave
from itertools import islice
from pathlib import Path

import av
import numpy as np
import pytest
import torch
import torchvision
import transformers
from doc_examples import blocks, commands, run
from PIL import Image

from video_features import load_features
from video_features.cli.demo import packaged_video

pytestmark = pytest.mark.slow

PAGE = (Path(__file__).parents[2] / "docs" / "reproduce.md").read_text(encoding="utf-8")
SECTIONS = {section.partition("\n")[0]: section for section in PAGE.split("\n### ")[1:]}
FPS = 10
SMALL = {"hidden_size": 16, "num_attention_heads": 2}


def write_video(path):
    """Write 21 frames that all differ, and return them as decoded."""
    with av.open(str(packaged_video("bikes"))) as source, av.open(str(path), "w") as target:
        stream = target.add_stream("mpeg4", rate=FPS, width=320, height=136)
        for frame in islice(source.decode(video=0), 0, 210, 10):
            target.mux(stream.encode(av.VideoFrame.from_image(frame.to_image())))
        target.mux(stream.encode())
    with av.open(str(path)) as video:
        return np.stack([frame.to_ndarray(format="rgb24") for frame in video.decode(video=0)])


def write_audio(path):
    samples = np.random.default_rng(0).integers(-9000, 9000, 3 * 16000, np.int16)
    with wave.open(str(path), "wb") as file:
        file.setparams((1, 2, 16000, 0, "NONE", ""))
        file.writeframes(samples.tobytes())
    return samples / np.float32(32768)


def save_hub_models(folder):
    """Both sides prefer a folder to the Hub repository of the same name."""
    dino, wav2vec = folder / "facebook/dinov2-small", folder / "facebook/wav2vec2-base-960h"
    transformers.Dinov2Model(transformers.Dinov2Config(initializer_range=0.2, **SMALL)).save_pretrained(dino)
    transformers.BitImageProcessor(size={"shortest_edge": 256}).save_pretrained(dino)
    config = transformers.Wav2Vec2Config(num_hidden_layers=2, conv_dim=[16] * 7, **SMALL)
    transformers.Wav2Vec2Model(config).save_pretrained(wav2vec)
    transformers.Wav2Vec2FeatureExtractor().save_pretrained(wav2vec)


def save_backbone(model, path):
    torch.save(model.state_dict(), path)
    model.fc = torch.nn.Identity()
    return model.eval()


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("reproduce")


@pytest.fixture(scope="module")
def script_globals(folder):
    """The names that the fragments use, with synthetic weights."""
    torch.manual_seed(0)
    save_hub_models(folder)
    resnet = save_backbone(torchvision.models.resnet18(), folder / "resnet.pth")
    r21d = save_backbone(torchvision.models.video.r2plus1d_18(), folder / "r21d.pth")

    def embed_frames(frames):
        transform = torchvision.models.ResNet18_Weights.DEFAULT.transforms()
        return resnet(torch.stack([transform(Image.fromarray(frame)) for frame in frames]))

    def embed_clip(frames):
        transform = torchvision.models.video.R2Plus1D_18_Weights.DEFAULT.transforms()
        return r21d(transform(torch.from_numpy(frames).permute(0, 3, 1, 2) / 255)[None])[0]

    return {
        "np": np,
        "torch": torch,
        **{name: getattr(transformers, name) for name in ("AutoModel", "AutoImageProcessor", "AutoFeatureExtractor")},
        "frames": write_video(folder / "video.mp4"),
        "fps": FPS,
        "samples": write_audio(folder / "audio.wav"),
        "resnet": resnet,
        "embed_frames": embed_frames,
        "embed_clip": embed_clip,
    }


@pytest.mark.parametrize("title", SECTIONS)
def test_command_replaces_fragment(title, script_globals, folder, tmp_path, monkeypatch):
    monkeypatch.chdir(folder)
    (_, fragment), (_, shell) = blocks(SECTIONS[title], "python", "sh")
    script = dict(script_globals)
    with torch.no_grad():
        exec(fragment, script)
    expected = torch.stack(list(script["features"])).numpy()

    (words,) = commands(shell)
    feature, source = words[2:4]
    if Path(f"{feature}.pth").exists():
        words += ["--weights", f"{feature}.pth"]
    assert run([*words, "--device", "cpu", "-o", str(tmp_path)], folder) in (0, None)
    actual = load_features(tmp_path, video=source).embeddings
    np.testing.assert_allclose(actual, expected, atol=1e-4 * abs(expected).max(), strict=True)
