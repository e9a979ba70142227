"""Each script fragment of the guide "Reproduce a paper's features" gives the same array as the command after it."""

import shlex
import sys
import wave
from functools import partial
from itertools import islice
from pathlib import Path
from string import ascii_lowercase
from types import SimpleNamespace

import av
import numpy as np
import pytest
import torch
import torchvision
import transformers
from doc_examples import blocks, commands, run_example_command
from PIL import Image

import video_features
from video_features import load_features
from video_features.cli.demo import packaged_video

pytestmark = pytest.mark.slow

PAGE = (Path(__file__).parents[2] / "docs" / "reproduce.md").read_text(encoding="utf-8")
SECTIONS = {section.partition("\n")[0]: section for section in PAGE.split("\n### ")[1:]}
FRAGMENTS = [title for title, section in SECTIONS.items() if "(VideoModel)" not in section]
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


@pytest.mark.sweep
@pytest.mark.parametrize("title", FRAGMENTS)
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
    assert run_example_command([*words, "--device", "cpu", "-o", str(tmp_path)], folder) in (0, None)
    actual = load_features(tmp_path, video=source).embeddings
    np.testing.assert_allclose(actual, expected, atol=1e-4 * abs(expected).max(), strict=True)


@pytest.fixture
def run_file(script_globals, folder, tmp_path, monkeypatch):
    """Save a section's file, run its command, and return the features by name."""
    monkeypatch.chdir(folder)
    monkeypatch.setattr(video_features, "load", partial(video_features.load, weights="resnet.pth"))

    def run_section(title):
        (_, code), (_, shell) = blocks(SECTIONS[title], "python", "sh")
        assert len(code.splitlines()) <= 25
        words = shlex.split(shell, comments=True)  # `commands` would replace the file
        Path(words[2]).write_text(code)
        assert run_example_command([*words, "--device", "cpu", "-o", str(tmp_path)], folder) in (0, None)
        return {features.name: features for features in video_features.iter_features(tmp_path)}

    return run_section


def assert_close(actual, expected):
    expected = expected.detach().numpy()
    np.testing.assert_allclose(actual, expected, atol=1e-4 * abs(expected).max(), strict=True)


@pytest.mark.sweep
def test_stride(run_file, script_globals):
    embeddings = script_globals["embed_frames"](script_globals["frames"][:16])
    assert_close(run_file("A stride of T // 16")["video"].embeddings, embeddings[None])
    doubled = script_globals["frames"].repeat(2, axis=0)  # 42 frames, so the stride is 2
    assert_close(video_features.api.load("stride.py").extract(doubled, source_fps=FPS).embeddings, embeddings[None])


class Autoencoder(torch.nn.Module):
    """Has the interface of diffusers' autoencoders, and keeps every fourth frame and every eighth pixel."""

    device = "cpu"

    @classmethod
    def from_pretrained(cls, name, subfolder):
        return cls()

    def encode(self, clips):
        latents = clips[:, :, ::4, ::8, ::8]
        return SimpleNamespace(latent_dist=SimpleNamespace(mean=latents, std=latents.exp()))


def test_autoencoder(run_file, script_globals, monkeypatch):
    monkeypatch.setitem(sys.modules, "diffusers", SimpleNamespace(AutoencoderKLCogVideoX=Autoencoder))
    features = run_file("A whole clip through an autoencoder")["video"]
    pixels = torch.from_numpy(script_globals["frames"][[0, 4, 8, 12, 16], ::8, ::8]).movedim(3, 0)[None] / 255
    assert_close(features["mean"], 2 * pixels - 1)
    assert_close(features["std"], (2 * pixels - 1).exp())


def test_questions(run_file, script_globals):
    tokens = [*ascii_lowercase, *(f"{letter}</w>" for letter in ascii_lowercase), "<|startoftext|>", "<|endoftext|>"]
    tokenizer = transformers.CLIPTokenizer(vocab={token: index for index, token in enumerate(tokens)}, merges=[])
    processor = transformers.CLIPProcessor(transformers.CLIPImageProcessor(), tokenizer)
    text_config = {**SMALL, "eos_token_id": tokenizer.eos_token_id}
    model = transformers.CLIPModel(transformers.CLIPConfig(text_config=text_config, vision_config=SMALL))
    for part in (processor, model):
        part.save_pretrained("openai/clip-vit-base-patch32")
    Path("questions.csv").write_text("path,id,question\nvideo.mp4,who,who rides\nvideo.mp4,where,where is it\n")
    saved = run_file("A score for each row's question")
    for name, question in {"who": "who rides", "where": "where is it"}.items():
        batch = processor(images=list(script_globals["frames"][::FPS]), text=question, return_tensors="pt")
        assert_close(saved[name].embeddings, model(**batch).logits_per_image)
        assert saved[name].start_seconds.tolist() == [0, 1, 2]


def test_tracked_people(run_file, script_globals):
    Path("gt.txt").write_text("1,7,11,21,30,60,1,1,1\n3,7,-4,1,30,60,1,1,1\n3,9,201,41,40,80,1,1,0.5\n")
    Path("videos.csv").write_text("path,tracks\nvideo.mp4,gt.txt\n")
    features = run_file("An embedding per tracked person")["video"]
    frames = script_globals["frames"]
    transform = torchvision.models.ResNet18_Weights.DEFAULT.transforms()
    transform.resize_size = [224, 224]
    crops = frames[0, 20:80, 10:40], frames[2, :60, :25], frames[2, 40:120, 200:240]
    rows = script_globals["resnet"](torch.stack([transform(Image.fromarray(crop).resize((64, 128))) for crop in crops]))
    assert features["person"].tolist() == [[7, 9]]
    assert_close(features["embedding"][0], torch.stack([rows[:2].mean(0), rows[2]]))
