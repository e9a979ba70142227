"""Greedy decoding of a batch of windows, without timestamp tokens and without the text of earlier windows.

Each step also returns its cross-attention, so aligning the words needs no further pass.
"""

import math
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import numpy.typing as npt

from ...errors import MediaError
from ...messages import Hint, either
from ...runtimes.base import Session
from .vocabulary import Vocabulary
from .voice_activity import Floats
from .words import FRAME

# Whisper's own rule: a window has no speech if the model predicts no speech and is unsure of its text.
NO_SPEECH_PROBABILITY, MIN_LOG_PROBABILITY = 0.6, -1.0
# Whisper is considered stuck in a loop if its text ends in at least MIN_LOOP_COPIES copies of a phrase, and the copies
# have at least MIN_LOOP_TOKENS tokens in total.
MIN_LOOP_COPIES, MIN_LOOP_TOKENS = 3, 20


@dataclass
class Hypothesis:
    """The text tokens of one window.

    Attributes:
        log_probabilities: One value per token, and a last value for the step that ended the text.
        attention: The cross-attention (heads, frames) of each step, including the step that ended the text.
        is_complete: Whether the model generated its end token. If not, decoding was stopped because the text kept
            repeating itself or reached the maximum length.
    """

    tokens: list[int] = field(default_factory=list)
    log_probabilities: list[float] = field(default_factory=list)
    attention: list[Floats] = field(default_factory=list)
    is_complete: bool = False

    def append_token(self, token: int) -> bool:
        """Add a token, and return whether decoding can continue. If the text now loops, remove the repeats."""
        self.tokens.append(token)
        num_repeated = count_repeated_tokens(self.tokens)
        if num_repeated:
            self.truncate(len(self.tokens) - num_repeated)
        return num_repeated == 0

    def truncate(self, num_tokens: int) -> None:
        """Keep the first `num_tokens` tokens.

        The log probability and the attention of the first removed token are kept, as the values of the end token.
        """
        del self.tokens[num_tokens:]
        del self.log_probabilities[num_tokens + 1 :]
        del self.attention[num_tokens + 1 :]


class BatchDecoder:
    """Runs Whisper's encoder on each spectrogram, and then decodes all of them in one batch.

    The batch always has `size` rows. If there are fewer spectrograms, the remaining rows are padding.
    """

    def __init__(self, session: Session, vocabulary: Vocabulary, spectrograms: Sequence[Floats], size: int) -> None:
        """Encode each audio window, and allocate the decoder's key-value cache for a batch padded to `size` rows."""
        self._session, self._vocabulary = session, vocabulary
        self._count, self._size = len(spectrograms), size
        self._audio: list[Any] = []  # the cross-attention keys and values of each layer, (size, heads, frames, d)
        # Encode one window at a time. Batching would gain little, because a window already has 1,500 frames.
        for row, spectrogram in enumerate(spectrograms):
            outputs = session.call("encode", [spectrogram[None]])
            if not self._audio:
                self._audio = [session.zeros((size, *output.shape[1:]), output) for output in outputs]
            for batch, output in zip(self._audio, outputs, strict=True):
                batch[row] = output[0]
        _, heads, num_frames, width = self._audio[0].shape
        self._no_mask = np.zeros((size, num_frames), np.int64)
        # The self-attention keys and values of each layer, which `_step` fills one position at a time.
        self._cache = [session.zeros((size, heads, vocabulary.max_tokens, width), like) for like in self._audio]

    def classify(self, ignored: Sequence[Sequence[range]] = ()) -> tuple[Floats, Floats]:
        """Return the probabilities of `vocabulary.languages` (B, languages), and the probability of no speech (B,).

        Args:
            ignored: For each window, the ranges of samples that the decoder does not attend to.
        """
        mask = self._no_mask.copy()
        for row, ranges in enumerate(ignored):
            for samples in ranges:
                mask[row, samples.start // FRAME : samples.stop // FRAME] = 1
        logits, _ = self._step([self._vocabulary.start] * self._count, 0, mask)
        languages = logits[:, list(self._vocabulary.languages.values())]
        return np.exp(_log_softmax(languages)), np.exp(_log_softmax(logits)[:, self._vocabulary.no_speech])

    def compute_logits(self, tokens: Sequence[int]) -> list[Floats]:
        """Feed the same tokens to every window, and return the logits (B, vocabulary) after each token."""
        return [self._step([token] * self._count, position, self._no_mask)[0] for position, token in enumerate(tokens)]

    def decode(self, prefixes: Sequence[Sequence[int]], skipped: Collection[int] = ()) -> list[Hypothesis]:
        """Greedily generate the text of each window, starting from the window's prefix tokens.

        All prefixes must have the same length. The windows whose index is in `skipped` get an empty hypothesis.
        """
        vocabulary = self._vocabulary
        end_token = vocabulary.end
        hypotheses = [Hypothesis() for _ in prefixes]
        active = {row: hypothesis for row, hypothesis in enumerate(hypotheses) if row not in skipped}
        if not active:
            return hypotheses
        # Feed the prefixes, position by position. Only the output after their last token is needed.
        *forced, tokens = zip(*prefixes, strict=True)
        for position, tokens_at_position in enumerate(forced):
            self._step(tokens_at_position, position, self._no_mask)
        bias = self._make_suppression_bias()
        for position in range(len(forced), vocabulary.max_tokens):
            logits, attention = self._step(tokens, position, self._no_mask)
            scores = logits[:, : end_token + 1] + bias  # no special token other than the end is ever generated
            if position == len(forced):  # a text has at least one token
                scores[:, end_token] = -np.inf
            log_probabilities = _log_softmax(scores)
            tokens = tuple(scores.argmax(axis=1).tolist())
            for row, hypothesis in list(active.items()):
                hypothesis.log_probabilities.append(float(log_probabilities[row, tokens[row]]))
                hypothesis.attention.append(attention[row])
                hypothesis.is_complete = tokens[row] == end_token
                if hypothesis.is_complete or position == vocabulary.max_tokens - 1:
                    del active[row]
                    continue
                can_continue = hypothesis.append_token(tokens[row])
                if not can_continue:  # the text has started to repeat itself
                    del active[row]
            if not active:
                break
        return hypotheses

    def _make_suppression_bias(self) -> Floats:
        """Return what to add to the logits of the text tokens and the end token: -inf for a suppressed token."""
        end = self._vocabulary.end
        bias = np.zeros(end + 1, np.float32)
        bias[[token for token in self._vocabulary.suppressed if token < end]] = -np.inf
        return bias

    def _step(self, tokens: Sequence[int], position: int, mask: npt.NDArray[np.int64]) -> tuple[Floats, Floats]:
        """Return the logits (B, vocabulary) and the cross-attention (B, heads, frames) after one more token.

        `tokens` has one token per window. Their keys and values are written into the key-value cache at `position`.
        """
        padded_tokens = np.pad(np.array(tokens, np.int64), (0, self._size - self._count))
        inputs = [padded_tokens, np.array([position], np.int64), mask, *self._audio, *self._cache]
        logits, attention, *new_entries = self._session.call("step", inputs)
        for cache, entry in zip(self._cache, new_entries, strict=True):
            cache[:, :, position : position + 1] = entry
        logits, attention = (self._session.to_numpy(output)[: self._count] for output in (logits, attention))
        if not np.isfinite(logits).all():
            raise MediaError(
                "NaN or infinity in the output of Whisper",
                hints=[either(Hint("use {precision}", precision="fp32"), "check the weights")],
            )
        return logits, attention


def count_repeated_tokens(tokens: Sequence[int]) -> int:
    """If the tokens end in a looping phrase, return the number of tokens after its first copy. Otherwise return 0."""
    for period in range(1, len(tokens) // MIN_LOOP_COPIES + 1):
        copies = max(MIN_LOOP_COPIES, math.ceil(MIN_LOOP_TOKENS / period))
        length = period * copies
        # The last tokens repeat with this period if shifting them by it changes nothing.
        if length <= len(tokens) and tokens[-length:-period] == tokens[period - length :]:
            return length - period
    return 0


def _log_softmax(logits: Floats) -> Floats:
    if not logits.size:
        return logits
    shifted = logits - logits.max(axis=1, keepdims=True)
    return shifted - np.log(np.exp(shifted).sum(axis=1, keepdims=True))
