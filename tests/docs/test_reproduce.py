"""Each script fragment of the guide "Reproduce a paper's features" gives the same array as the command after it."""

import sys
import wave
from itertools import islice
from pathlib import Path
from string import ascii_lowercase
from types import SimpleNamespace
from unittest import mock

import av
import numpy as np
import pytest
import torch
import torchvision
import transformers
from doc_examples import BLOCK, blocks, commands, install_fake_models, run_examples, run_first_command
from PIL import Image

from video_features import iter_features
from video_features.cli.demo import packaged_video
from video_features.weights import Weights

pytestmark = pytest.mark.slow

PAGE = (Path(__file__).parents[2] / "docs" / "reproduce.md").read_text(encoding="utf-8")
CLIP = "openai/clip-vit-base-patch32"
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


@pytest.fixture
def script_globals(tmp_path, monkeypatch):
    """The names that the page's text defines for the fragments. The default checkpoints get synthetic weights."""
    resnet = save_backbone(torchvision.models.resnet18(), tmp_path / "resnet.pth")
    r21d = save_backbone(torchvision.models.video.r2plus1d_18(), tmp_path / "r21d.pth")
    for family, file in {"resnet.ResNet": "resnet.pth", "r21d.R2Plus1D": "r21d.pth"}.items():
        published_weights = mock.Mock(return_value=Weights(path=tmp_path / file))
        monkeypatch.setattr(f"video_features.models.{family}.published_weights", published_weights)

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
        "frames": write_video(tmp_path / "video.mp4"),
        "fps": FPS,
        "samples": write_audio(tmp_path / "audio.wav"),
        "resnet": resnet,
        "embed_frames": embed_frames,
        "embed_clip": embed_clip,
    }


def assert_close(actual, expected):
    expected = expected.detach().numpy()
    np.testing.assert_allclose(actual, expected, atol=1e-4 * abs(expected).max(), strict=True)


def check_fragment(saved, script_globals):
    (features,) = saved.values()
    assert_close(features.embeddings, torch.stack(list(script_globals.pop("features"))))


class Autoencoder(torch.nn.Module):
    """Has the interface of diffusers' autoencoders, and keeps every fourth frame and every eighth pixel."""

    device = "cpu"

    @classmethod
    def from_pretrained(cls, name, subfolder):
        return cls()

    def encode(self, clips):
        latents = clips[:, :, ::4, ::8, ::8]
        return SimpleNamespace(latent_dist=SimpleNamespace(mean=latents, std=latents.exp()))


def check_autoencoder(saved, script_globals):
    features = saved["video"]
    pixels = torch.from_numpy(script_globals["frames"][[0, 4, 8, 12, 16], ::8, ::8]).movedim(3, 0)[None] / 255
    assert_close(features["mean"], 2 * pixels - 1)
    assert_close(features["std"], (2 * pixels - 1).exp())


def save_clip():
    tokens = [*ascii_lowercase, *(f"{letter}</w>" for letter in ascii_lowercase), "<|startoftext|>", "<|endoftext|>"]
    tokenizer = transformers.CLIPTokenizer(vocab={token: index for index, token in enumerate(tokens)}, merges=[])
    processor = transformers.CLIPProcessor(transformers.CLIPImageProcessor(), tokenizer)
    text_config = {**SMALL, "eos_token_id": tokenizer.eos_token_id}
    model = transformers.CLIPModel(transformers.CLIPConfig(text_config=text_config, vision_config=SMALL))
    for part in (processor, model):
        part.save_pretrained(CLIP)


def check_questions(saved, script_globals):
    processor, model = transformers.CLIPProcessor.from_pretrained(CLIP), transformers.CLIPModel.from_pretrained(CLIP)
    for name, question in {"who": "who rides", "where": "where is it"}.items():
        batch = processor(images=list(script_globals["frames"][::FPS]), text=question, return_tensors="pt")
        assert_close(saved[name].embeddings, model(**batch).logits_per_image)
        assert saved[name].start_seconds.tolist() == [0, 1, 2]


def check_tracked_people(saved, script_globals):
    features = saved["video"]
    frames = script_globals["frames"]
    transform = torchvision.models.ResNet18_Weights.DEFAULT.transforms()
    transform.resize_size = [224, 224]
    crops = frames[0, 20:80, 10:40], frames[2, :60, :25], frames[2, 40:120, 200:240]
    rows = script_globals["resnet"](torch.stack([transform(Image.fromarray(crop).resize((64, 128))) for crop in crops]))
    assert features["person"].tolist() == [[7, 9]]
    assert_close(features["embedding"][0], torch.stack([rows[:2].mean(0), rows[2]]))


FILE_CHECKS = {
    "latents.py": check_autoencoder,
    "relevance.py": check_questions,
    "people.py": check_tracked_people,
}


def run_commands_with_fake_models(section, folder):
    without_python = BLOCK.sub(lambda block: "" if block[1] == "python" else block[0], section)
    with pytest.MonkeyPatch.context() as patch:
        install_fake_models(patch)
        run_examples(without_python, folder, {})


@pytest.mark.long
@pytest.mark.parametrize("compares_fragments", [False, pytest.param(True, marks=pytest.mark.sweep)])
def test_commands_replace_the_scripts(compares_fragments, script_globals, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(sys.modules, "diffusers", SimpleNamespace(AutoencoderKLCogVideoX=Autoencoder))
    save_hub_models(tmp_path)
    save_clip()
    Path("questions.csv").write_text("path,id,question\nvideo.mp4,who,who rides\nvideo.mp4,where,where is it\n")
    Path("gt.txt").write_text("1,7,11,21,30,60,1,1,1\n3,7,-4,1,30,60,1,1,1\n3,9,201,41,40,80,1,1,0.5\n")
    Path("videos.csv").write_text("path,tracks\nvideo.mp4,gt.txt\n")

    run_first_command(tmp_path)
    introduction, *sections = PAGE.split("\n### ")
    assert sections
    run_examples(introduction, tmp_path, script_globals)
    for section in sections:
        print(section.splitlines()[0])  # shows which section has failed
        if "(VideoModel)" not in section and not compares_fragments:
            run_commands_with_fake_models(section, tmp_path)
            continue
        with torch.no_grad():
            run_examples(section, tmp_path, script_globals)
        (_, code), (_, shell) = blocks(section, "python", "sh")
        assert len(code.splitlines()) <= 25
        (words,) = commands(shell)
        feature = words[2]
        output = words[words.index("-o") + 1] if "-o" in words else "output"
        saved = {features.name: features for features in iter_features(output, feature.removesuffix(".py"))}
        check = FILE_CHECKS.get(feature, check_fragment)
        check(saved, script_globals)
