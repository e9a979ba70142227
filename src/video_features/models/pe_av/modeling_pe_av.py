"""PE-AV's video, audio and text encoders, as implemented by transformers.

Vyas et al.: Pushing the Frontier of Audiovisual Perception with Large-Scale Multimodal Correspondence Learning, 2025,
https://arxiv.org/abs/2512.19687.
"""

from pathlib import Path
from typing import Any

from torch import Tensor, nn
from torch.nn.functional import interpolate

from ...extraction.predictions.zero_shot import Calibration
from .._transformers.modeling_transformers import TransformersTextTower


class PeAv(nn.Module):
    """Maps frames (B, T, 3, h, w), audio (B, 1, n), or a list of both to embeddings (B, D).

    With `predict`, the embeddings are also returned as the second output, for zero-shot classification.
    """

    def __init__(self, model: Any, modality: str, *, predict: bool) -> None:
        super().__init__()
        self.model = model
        self._modality, self._predict = modality, predict
        if modality == "both":
            model.audio_video_encoder.embedder._align_video_hidden_state = _align_video_to_audio

    def get_wrapped_modules(self) -> dict[str, nn.Module]:
        return {"": self.model}

    def forward(self, inputs: Any) -> tuple[Tensor, Tensor | None]:
        if self._modality == "both":
            frames, audio = inputs
            embeddings = self.model.get_audio_video_embeds(audio, frames).audio_video_embeds
        elif self._modality == "audio":
            embeddings = self.model.get_audio_embeds(inputs)
        else:
            video = self.model.video_model
            embeddings = video.video_head(video.video_encoder(inputs).pooler_output)
        return embeddings, embeddings if self._predict else None


def _align_video_to_audio(video_hidden_state: Tensor, audio_hidden_state: Tensor, **masks: Any) -> Tensor:
    """Upsample the video's time steps (B, T, D) to the audio's time steps (B, T', D') → (B, T', D).

    This replaces transformers' function, which is slow because it waits for the GPU once per batch item. The results
    are the same for input without padding.
    """
    steps = audio_hidden_state.shape[1]
    return interpolate(video_hidden_state.transpose(1, 2), size=steps, mode="nearest").transpose(1, 2)


def _get_text_head(model: Any, modality: str) -> tuple[Any, Tensor, Tensor]:
    """Return the projection from the text encoder into a modality's embedding space, and its logit scale and bias."""
    if modality == "both":
        return model.text_audio_video_head, model.text_audio_video_logit_scale, model.text_audio_video_logit_bias
    if modality == "audio":
        audio = model.audio_model
        return audio.text_audio_head, audio.text_audio_logit_scale, audio.text_audio_logit_bias
    video = model.video_model
    return video.text_video_head, video.text_video_logit_scale, video.text_video_logit_bias


class PeAvTextTower(TransformersTextTower):
    """Embeds texts in the space of one modality."""

    def __init__(self, path: Path, folder: Path, modality: str) -> None:
        super().__init__(path, folder)
        self._modality = modality

    def forward(self, tokens: list[Tensor]) -> tuple[Tensor, Tensor | None]:
        ids, mask = tokens
        head, _, _ = _get_text_head(self.model, self._modality)
        output = self.model.text_model(input_ids=ids, attention_mask=mask, output_hidden_states=True)
        return head(output.hidden_states[-1][:, 0]), output.hidden_states[-1]

    def get_calibration(self) -> Calibration:
        _, scale, bias = _get_text_head(self.model, self._modality)
        return Calibration(scale.item(), bias.item(), is_cosine=False)
