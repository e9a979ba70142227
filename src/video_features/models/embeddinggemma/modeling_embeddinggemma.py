"""EmbeddingGemma 2's encoders, as implemented by transformers, joined with fixed shapes so that they can be exported.

Frames and audio become soft tokens, which the text backbone reads in place of words. The embedding is the mean of its
outputs:

    <bos> <image> frame 1 </image> <image> frame 2 </image> … <audio> audio </audio> <eos>
"""

from pathlib import Path
from typing import Any, NamedTuple

import torch
from torch import Tensor, nn

from .._transformers.modeling_transformers import TransformersTextTower, load
from .preprocessing import PADDING

QUERY_PROMPT = "task: search result | query: "  # SearchQuery in the model card; frames and audio take no prompt


class Span(NamedTuple):
    """A part of the backbone's input."""

    tokens: Tensor  # (B, n, width)
    mask: Tensor  # bool (B, n): False for padding


class EmbeddingGemma(nn.Module):
    """Maps frames, audio or both to embeddings (B, D).

    The input is [pixels, positions] for frames, a spectrogram for audio, or [pixels, positions, spectrogram] for both.
    With `predict`, the embeddings are also returned as the second output, for zero-shot classification. Only the
    encoders that are needed are loaded.
    """

    def __init__(self, path: Path, folder: Path, *, has_frames: bool, has_audio: bool, predict: bool) -> None:
        super().__init__()
        unused = [name for name, used in (("vision_config", has_frames), ("audio_config", has_audio)) if not used]
        self.model = load(path, folder, without=unused)
        self._has_frames, self._has_audio, self._predict = has_frames, has_audio, predict
        config, text = self.model.config, self.model.config.text_config
        ids = [text.bos_token_id, text.eos_token_id, config.boi_token_id, config.eoi_token_id]
        ids += [config.boa_token_id, config.eoa_token_index]
        # Embed the start and end tokens of the whole input, of a frame and of the audio: (3, 2, width). No other tokens
        # are needed, so the large embedding table can then be freed.
        self.markers: Tensor
        self.register_buffer("markers", self.model.language_model.embed_tokens(torch.tensor(ids).view(3, 2)).detach())
        self.model.language_model.embed_tokens = None

    def get_wrapped_modules(self) -> dict[str, nn.Module]:
        return {"": self.model}

    def forward(self, inputs: Any) -> tuple[Tensor, Tensor | None]:
        """Embed [pixels, positions], a spectrogram, or [pixels, positions, spectrogram] as (B, D).

        With `predict`, the embeddings are also the second output, for zero-shot classification.
        """
        spans = [self._encode_frames(*inputs[:2])] if self._has_frames else []
        if self._has_audio:
            spans.append(self._encode_audio(inputs[2] if self._has_frames else inputs))
        tokens = torch.cat([span.tokens for span in spans], dim=1)
        mask = torch.cat([span.mask for span in spans], dim=1)
        tokens, mask = _enclose(Span(tokens, mask), self.markers[0])  # add the BOS and EOS tokens
        # Move the padding to the end, as it would count toward positions and the sliding attention window.
        length = mask.shape[1]
        order = (torch.arange(length, device=mask.device) + length * (~mask).long()).argsort(dim=1)
        tokens = tokens.gather(1, order[..., None].expand_as(tokens))
        mask = mask.long().gather(1, order)
        embeddings = _mean_pool(self.model.language_model(inputs_embeds=tokens, attention_mask=mask), mask)
        return embeddings, embeddings if self._predict else None

    def _encode_frames(self, pixels: Tensor, positions: Tensor) -> Span:
        """Return the tokens of all frames of each clip, with a start and an end token around each frame.

        `pixels` has n flattened patches per frame, (B, T, n, values). `positions` has their (x, y), (B, T, n, 2).

        This reimplements the forward pass of transformers' vision tower, but keeps the padding. The original drops the
        padding, which makes its output shape depend on the data and prevents exporting the model.
        """
        tower = self.model.vision_tower
        num_clips = len(pixels)
        pixels, positions = pixels.flatten(0, 1), positions.flatten(0, 1)
        is_padding = positions[..., 0] == PADDING
        patches = tower.patch_embedder(pixels, positions, is_padding)
        patches = tower.encoder(patches, attention_mask=~is_padding, pixel_position_ids=positions).last_hidden_state
        patches_per_token = tower.config.pooling_kernel_size**2
        pooled = patches.float().unflatten(1, (-1, patches_per_token)).mean(2) * tower.config.hidden_size**0.5
        if tower.config.standardize:
            pooled = (pooled - tower.std_bias) * tower.std_scale
        frames = Span(self.model.embed_vision(pooled), ~is_padding[:, ::patches_per_token])
        tokens, mask = _enclose(frames, self.markers[1])  # the start and end tokens of a frame
        return Span(tokens.reshape(num_clips, -1, tokens.shape[-1]), mask.reshape(num_clips, -1))

    def _encode_audio(self, spectrogram: Tensor) -> Span:
        is_valid = spectrogram[..., -1] > 0  # the last band is 0 for padding
        output = self.model.get_audio_features(spectrogram[..., :-1], is_valid)
        return _enclose(Span(output.pooler_output, output.attention_mask), self.markers[2])


def _enclose(span: Span, markers: Tensor) -> Span:
    """Put a span between two markers (2, width)."""
    start, end = (marker.expand(len(span.tokens), 1, -1) for marker in markers.unbind())
    valid = span.mask.new_ones(len(span.mask), 1)
    return Span(torch.cat([start, span.tokens, end], dim=1), torch.cat([valid, span.mask, valid], dim=1))


def _mean_pool(output: Any, mask: Tensor) -> Tensor:
    weights = mask[..., None].float()
    return (output.last_hidden_state * weights).sum(1) / weights.sum(1)


class EmbeddingGemmaTextTower(TransformersTextTower):
    """Embeds texts as search queries."""

    prompt = QUERY_PROMPT

    def __init__(self, path: Path, folder: Path, max_length: int) -> None:
        super().__init__(path, folder, without=("vision_config", "audio_config"))
        self._max_length = min(self._max_length, max_length)

    def forward(self, tokens: list[Tensor]) -> tuple[Tensor, Tensor | None]:
        ids, mask = tokens
        output = self.model.language_model(input_ids=ids, attention_mask=mask)
        # Zero the features of padding tokens. Far from the text, such tokens attend to nothing, so their values would
        # differ between runtimes.
        return _mean_pool(output, mask), output.last_hidden_state * mask[..., None]
