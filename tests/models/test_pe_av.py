"""PE-AV: audio-visual embeddings equal those that transformers computes for the same clip."""

from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
import pytest
import torch

from support.media.media_files import gray_frames, tones, write_audio, write_video
from support.models.cores import get_core
from support.models.tiny_pe_av import checkpoint
from video_features import SettingsError, embed_text, extract, load
from video_features.media import iter_samples, open_source

__all__ = ["checkpoint"]

transformers = pytest.importorskip("transformers")

pytestmark = pytest.mark.slow
RATE = 48_000
TEXTS = ("a dog jumps", "rain")


@pytest.fixture(scope="module")
def video(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """2.2 s: 55 frames, and audio that differs at every moment."""
    images = np.random.default_rng(0).integers(0, 256, (55, 8, 8, 3), np.uint8).repeat(4, 1).repeat(4, 2)
    path = tmp_path_factory.mktemp("video") / "a.mkv"
    return write_audio(path, tones(2.2, RATE), rate=RATE, pictures=images)


def clips(video: Path) -> tuple[list[npt.NDArray[np.uint8]], npt.NDArray[np.float32]]:
    """Return the decoded frames and mono audio of the video."""
    with open_source(video) as source:
        frames = [frame.rgb for frame in iter_samples(source, source.video)]
    with open_source(video) as source:
        audio = np.concatenate([block.samples[:, 0] for block in iter_samples(source, source.audio)])
    return frames, audio / np.float32(32768)


def library_features(folder: Path, video: Path, modality: str) -> npt.NDArray[np.float32]:
    """Return the embeddings that transformers computes for the first two seconds: 5 frames and 48,000 samples each."""
    model = transformers.PeAudioVideoModel.from_pretrained(folder).eval()
    video_processor = transformers.AutoVideoProcessor.from_pretrained(folder)
    audio_processor = transformers.AutoFeatureExtractor.from_pretrained(folder)
    frames, audio = clips(video)
    embeddings = []
    for second in (0, 1):
        # Frame k at 5 fps is the one displayed at k / 5 + 1 / 10 s, as FFmpeg's fps filter rounds.
        clip = np.stack([frames[25 * second + 5 * k + 2] for k in range(5)])
        pixels = video_processor(clip, input_data_format="channels_last", return_tensors="pt", do_sample_frames=False)
        waveform = audio_processor(audio[second * RATE : (second + 1) * RATE], sampling_rate=RATE, return_tensors="pt")
        with torch.inference_mode():
            both = model.get_audio_video_embeds(
                waveform["input_values"],
                pixels["pixel_values_videos"],
                padding_mask=waveform["padding_mask"],
                return_audio_embeds=True,
                return_video_embeds=True,
            )
        embeddings.append(
            {"both": both.audio_video_embeds, "audio": both.audio_embeds, "video": both.video_embeds}[modality]
        )
    return torch.cat(embeddings).numpy()


@pytest.mark.parametrize("modality", ["both", "audio"])
def test_features_match_library(modality: str, checkpoint: Path, video: Path) -> None:
    extractor = load("pe_av", model=str(checkpoint), modality=modality, fps=5, stack_size=5, device="cpu")
    features = extractor.extract(video)
    actual, expected = features.values["pe_av"], library_features(checkpoint, video, modality)
    assert actual.shape == (3, 24) and expected.shape == (2, 24)  # the last clip is padded, so that search covers it
    assert np.abs(actual[:2] - expected).max() <= 1e-5 * np.abs(expected).max()
    assert np.abs(expected[0] - expected[1]).max() > 0.01 * np.abs(expected).max(), "embeddings must differ"
    assert features.start_seconds.tolist() == [0, 1, 2] and features.end_seconds == pytest.approx([1, 2, 2.2], abs=0.01)


def test_collate_keeps_frames_on_their_device(checkpoint: Path) -> None:
    (stream,) = get_core(load("pe_av", model=str(checkpoint), modality="video", device="cpu")).streams
    frames = [torch.empty(3, 32, 32, device="meta")] * 5
    assert stream.collate(frames).shape == (5, 3, 32, 32)


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("modality", ["both", "video"])
def test_text_embeddings_and_predictions_match_library(modality: str, checkpoint: Path, video: Path) -> None:
    settings: dict[str, Any] = {"model": str(checkpoint), "modality": modality}
    clip = {"fps": 5, "stack_size": 5, "device": "cpu"}
    model = transformers.PeAudioVideoModel.from_pretrained(checkpoint).eval()
    words = transformers.AutoTokenizer.from_pretrained(checkpoint)(list(TEXTS), padding=True, return_tensors="pt")
    with torch.inference_mode():
        hidden = model.text_model(words["input_ids"], words["attention_mask"], output_hidden_states=True)
        first = hidden.hidden_states[-1][:, 0]
        if modality == "both":
            expected = model.get_text_audio_video_embeds(words["input_ids"], words["attention_mask"])
            scale, bias = model.text_audio_video_logit_scale, model.text_audio_video_logit_bias
        else:  # the library's own methods for one modality fail in transformers 5.27
            expected = model.video_model.text_video_head(first)
            scale, bias = model.video_model.text_video_logit_scale, model.video_model.text_video_logit_bias
    texts = embed_text("pe_av", TEXTS, **settings)
    assert np.abs(texts - expected.numpy()).max() <= 1e-5
    (outcome,) = extract(video, "pe_av", show_pred=True, pred_texts=TEXTS, **settings, **clip)
    assert outcome.features is not None and outcome.features.predictions is not None, outcome.reason
    logits = outcome.features.values["pe_av"][0] @ texts.T * scale.item() + bias.item()
    classes = outcome.features.predictions["pe_av"][0].classes
    actual = {entry.label: entry.logit for entry in classes}
    assert actual == pytest.approx(dict(zip(TEXTS, logits.tolist(), strict=True)), abs=1e-4)
    for entry in classes:  # PE-AV is trained with a pairwise sigmoid loss
        assert entry.probability == pytest.approx(torch.tensor(entry.logit).sigmoid().item())


def test_video_without_audio_is_not_applicable(checkpoint: Path, tmp_path: Path) -> None:
    silent = write_video(tmp_path / "silent.mp4", gray_frames(30))
    settings = {
        "pe_av": {"model": str(checkpoint), "fps": 5},
        "timm": {"model": "tf_efficientnet_lite0", "extraction_total": 1},
    }
    outcomes = {outcome.feature: outcome for outcome in extract(silent, list(settings), device="cpu", **settings)}
    assert outcomes["pe_av"].status == "not applicable" and "no audio" in outcomes["pe_av"].reason
    assert outcomes["timm"].status == "done"


def test_fps_must_divide_the_sample_rate(checkpoint: Path) -> None:
    with pytest.raises(SettingsError, match=r"^fps=29\.97 does not divide the audio sample rate"):
        load("pe_av", model=str(checkpoint), fps=29.97, device="cpu")
    load("pe_av", model=str(checkpoint), fps=29.97, modality="video", device="cpu")
