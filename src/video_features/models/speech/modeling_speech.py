"""Whisper from transformers, as the two fixed-shape methods that decoding calls: `encode` and `step`.

The library's own decoder grows its cache with every token, so OpenVINO would need a conversion for each length.
"""

from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor, nn


class Whisper(nn.Module):
    """Whisper's encoder, and its decoder with a key-value cache of fixed size.

    Shapes use B windows, L decoder layers, H heads of size d, T encoder frames and P cache positions.

    Args:
        model: A `WhisperForConditionalGeneration`.
        alignment_heads: The (layer, head) pairs whose cross-attention follows the speech.
    """

    runs_in_pure_fp16 = True  # see `TorchRuntime`; the weights were trained and released in fp16

    def __init__(self, model: Any, alignment_heads: Sequence[Sequence[int]]) -> None:
        super().__init__()
        self.encoder, self.decoder, self.output = model.model.encoder, model.model.decoder, model.proj_out
        self._num_heads = model.config.decoder_attention_heads
        self._alignment_heads = alignment_heads

    def encode(self, inputs: Sequence[Tensor]) -> list[Tensor]:
        """Encode [spectrograms (B, bands, 2 T)] into the decoder's cross-attention keys and values.

        Returns one key tensor and one value tensor (B, H, T, d) per decoder layer.
        """
        states = self.encoder(inputs[0].to(self.output.weight.dtype)).last_hidden_state
        outputs = []
        for layer in self.decoder.layers:
            outputs.append(self._split_heads(layer.encoder_attn.k_proj(states)))
            outputs.append(self._split_heads(layer.encoder_attn.v_proj(states)))
        return outputs

    def step(self, inputs: Sequence[Tensor]) -> list[Tensor]:
        """Decode one token per window.

        Args:
            inputs: The tokens (B,), their position (1,), a mask (B, T) that is 1 for the encoder frames to ignore, the
                outputs of `encode`, and the cache. The cache has the self-attention keys and values of earlier tokens,
                as two tensors (B, H, P, d) per layer. Only its entries before the position are used.

        Returns:
            The logits (B, vocabulary), the cross-attention of the alignment heads (B, heads, T), and the self-attention
            keys and values of these tokens, as two tensors (B, H, 1, d) per layer.
        """
        tokens, position, mask, *tensors = inputs
        is_masked = mask[:, None, None] > 0
        audio, cache = tensors[: len(tensors) // 2], tensors[len(tensors) // 2 :]
        hidden = (self.decoder.embed_tokens(tokens) + self.decoder.embed_positions.weight[position])[:, None]
        is_unused = torch.arange(cache[0].shape[2], device=tokens.device) >= position
        new_cache_entries, scores = [], []
        for index, layer in enumerate(self.decoder.layers):
            pair = slice(2 * index, 2 * index + 2)  # this layer's keys and values
            update, *key_and_value = self._attend_to_text(
                layer.self_attn, layer.self_attn_layer_norm(hidden), cache[pair], is_unused
            )
            hidden = hidden + update
            update, layer_scores = self._attend_to_audio(
                layer.encoder_attn, layer.encoder_attn_layer_norm(hidden), audio[pair], is_masked
            )
            hidden = hidden + update
            hidden = hidden + layer.fc2(layer.activation_fn(layer.fc1(layer.final_layer_norm(hidden))))
            new_cache_entries += key_and_value
            scores.append(layer_scores)
        alignment = torch.cat([scores[layer].select(1, head) for layer, head in self._alignment_heads], dim=1)
        alignment = alignment.float().softmax(-1)  # word times depend on weights that would underflow in fp16
        return [self.output(self.decoder.layer_norm(hidden)).squeeze(1), alignment, *new_cache_entries]

    def _attend_to_text(
        self, attention: Any, hidden: Tensor, cache: Sequence[Tensor], is_unused: Tensor
    ) -> tuple[Tensor, Tensor, Tensor]:
        """Apply self-attention, and return its output and the new token's key and value.

        The cache is preallocated, and `is_unused` marks its positions that hold no token yet.
        The caller writes the key and value into the cache, because appending them here would copy the whole cache.
        """
        cached_keys, cached_values = cache
        query = self._split_heads(attention.q_proj(hidden) * attention.scaling)
        key, value = self._split_heads(attention.k_proj(hidden)), self._split_heads(attention.v_proj(hidden))
        cached_scores = (query @ cached_keys.transpose(2, 3)).masked_fill(is_unused, -torch.inf)
        weights = torch.cat([cached_scores, query @ key.transpose(2, 3)], dim=-1).softmax(-1)
        cached_weights, own_weight = torch.split(weights, [cached_keys.shape[2], 1], dim=-1)
        attended = cached_weights @ cached_values + own_weight * value
        return attention.out_proj(self._merge_heads(attended)), key, value

    def _attend_to_audio(
        self, attention: Any, hidden: Tensor, audio: Sequence[Tensor], is_masked: Tensor
    ) -> tuple[Tensor, Tensor]:
        """Return the output, and the attention scores (B, H, 1, T) before the softmax."""
        keys, values = audio
        query = self._split_heads(attention.q_proj(hidden) * attention.scaling)
        scores = (query @ keys.transpose(2, 3)).masked_fill(is_masked, -torch.inf)
        return attention.out_proj(self._merge_heads(scores.softmax(-1) @ values)), scores

    def _split_heads(self, states: Tensor) -> Tensor:
        """(B, n, H × d) → (B, H, n, d)"""
        return states.reshape(*states.shape[:2], self._num_heads, -1).transpose(1, 2)

    def _merge_heads(self, states: Tensor) -> Tensor:
        """(B, H, n, d) → (B, n, H × d)"""
        return states.transpose(1, 2).flatten(2)
