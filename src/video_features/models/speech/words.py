"""Turns Whisper's tokens into timed words: groups them, aligns them with the audio, and joins consecutive windows.

    regions       ▇▇▇▇▇▇▇▇▇▇▇▇▇▇▇       ▇▇▇▇▇▇▇▇▇▇▇
    attention       Thank  you  .         Good bye .       a monotonic path through the frames of the regions
    words         [Thank ][you.  ]      [Good][bye.]       the first and last word take the edges of their region

The cross-attention is filtered as in https://github.com/openai/whisper/blob/main/whisper/timing.py.
"""

import codecs
import unicodedata
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from fractions import Fraction
from itertools import groupby, pairwise
from typing import NamedTuple

import numpy as np
import numpy.typing as npt
from numpy.lib.stride_tricks import sliding_window_view

from ...extraction.time_steps import TimedEmbedding
from ...results.transcript import UNSPACED_CHARACTER, strip_spacing
from .voice_activity import SAMPLE_RATE, Floats, find_runs

SPOKEN_PUNCTUATION = "%&#@"
# Equal words in two overlapping windows count as duplicates only if their times differ by at most this much.
MAX_MATCH_SECONDS = Fraction(3, 10)

Indices = npt.NDArray[np.intp]

# Lengths in samples, 16 per millisecond.
FRAME = 320  # one frame of Whisper's encoder, 20 ms
ATTENTION_LEAD = 320  # the attention turns to a word this long before the previous word has ended
MIN_WORD = 960
MAX_WORD, MAX_TOKEN = SAMPLE_RATE, SAMPLE_RATE // 4  # a word lasts at most MAX_WORD, plus MAX_TOKEN per token
LEVEL_FRAME = 160  # to find silences between words, the audio's power is measured in frames of this length
MIN_GAP = 480  # the shortest silence that separates two words
GAP_REACH = 1600  # a silence may start this long after the word boundary that the attention suggests
GAP_POWER = 0.06  # audio is silent below this fraction of the peak power of the quieter of the two words
OWNER_FRAMES = 2  # a word's speech region is taken from its second-to-last frame; the last may be in the next region
MEDIAN_FRAMES = 7


@dataclass
class TokenGroup:
    """A word. `text` includes its spacing and punctuation, and `tokens` has the indices of its spoken tokens."""

    text: str
    tokens: list[int]


def group_tokens(tokens: Sequence[bytes]) -> list[TokenGroup]:
    """Group tokens into words.

    In scripts without spaces, such as Chinese, each token is a word. Tokens that hold only part of a character's bytes
    are combined first.
    """
    words: list[TokenGroup] = []
    for text, indices in _decode_pieces(tokens):
        if not words or _starts_word(words[-1], text):
            words.append(TokenGroup("", []))
        words[-1].text += text
        if _is_spoken(text):
            words[-1].tokens += indices
    return _attach_punctuation(words)


def _decode_pieces(tokens: Sequence[bytes]) -> Iterator[tuple[str, list[int]]]:
    """Decode UTF-8 tokens and yield (text, token indices). Tokens that split a character are yielded together."""
    decoder = codecs.getincrementaldecoder("utf-8")("ignore")
    text, first = "", 0
    for index, token in enumerate(tokens):
        text += decoder.decode(token)
        pending_bytes, _ = decoder.getstate()
        if text and (not pending_bytes or index == len(tokens) - 1):
            yield text, list(range(first, index + 1))
            text, first = "", index + 1


def _starts_word(word: TokenGroup, piece: str) -> bool:
    """Whether `piece` starts a new word after `word`: at a space, or anywhere in a script without spaces."""
    if piece[0].isspace():
        return True
    is_mark = unicodedata.category(unicodedata.normalize("NFKD", piece)[0]).startswith("M")  # such as a vowel sign
    if is_mark or not word.tokens:
        return False
    return (_is_spoken(piece) or _is_opening(piece)) and bool(UNSPACED_CHARACTER.search(word.text[-1] + piece[0]))


def _attach_punctuation(groups: Sequence[TokenGroup]) -> list[TokenGroup]:
    """Merge punctuation that stands alone, as in the French "Oui !", into a neighboring word.

    Opening brackets and quotes join the next word. Other punctuation joins the previous word.
    """
    words: list[TokenGroup] = []
    pending_prefix = ""
    for group in groups:
        if group.tokens:  # a spoken word; punctuation has no spoken tokens
            words.append(TokenGroup(pending_prefix + group.text, group.tokens))
            pending_prefix = ""
        elif pending_prefix or not words or _is_opening(group.text):
            pending_prefix += group.text
        else:
            words[-1].text += group.text.rstrip()
    return words


def _is_spoken(text: str) -> bool:
    """Whether the text has a letter, mark, number or symbol, or punctuation that is read aloud."""
    return any(unicodedata.category(char)[0] in "LMNS" or char in SPOKEN_PUNCTUATION for char in text)


def _is_opening(text: str) -> bool:
    """Whether the text has an opening bracket or quote, or Spanish opening punctuation."""
    return any(unicodedata.category(char) in ("Ps", "Pi") or char in "¿¡" for char in text)


def list_speech_frames(regions: Sequence[range]) -> Indices:
    """Return the indices of the encoder frames that start within the speech `regions`, which are sample ranges."""
    return np.concatenate([np.arange(-(-region.start // FRAME), -(-region.stop // FRAME)) for region in regions])


def align_tokens(attention: Floats, frames: Indices) -> list[Indices]:
    """Assign each decoding step a consecutive run of `frames`, following its attention (steps, heads, all frames).

    Each step gets at least one frame, so there must be no more steps than frames.
    """
    heard = attention[..., : frames[-1] + 1]
    weights = heard / np.maximum(heard.sum(axis=-1, keepdims=True), 1e-12)
    weights = (weights - weights.mean(axis=0)) / np.maximum(weights.std(axis=0), 1e-12)
    scores = np.mean([_filter_median(head)[:, frames] for head in weights.swapaxes(0, 1)], axis=0)
    return np.split(frames, _find_monotonic_path(scores)[1:])


def _filter_median(values: Floats) -> Floats:
    half = MEDIAN_FRAMES // 2
    windows = sliding_window_view(np.pad(values, ((0, 0), (half, half)), mode="edge"), MEDIAN_FRAMES, axis=1)
    return np.sort(windows, axis=-1)[..., half]


def _find_monotonic_path(scores: Floats) -> list[int]:
    """Assign each row of `scores` a consecutive run of columns, in order, so that the total score is highest.

    Returns the first column of each row's run. Rows are tokens and columns are audio frames.
    """
    # totals[row, k] is the sum of scores[row, :k].
    totals = np.pad(scores.cumsum(axis=1, dtype=np.float64), ((0, 0), (1, 0)))
    # Dynamic programming. If `row` takes the columns `start:stop`, the best total score of the rows up to and including
    # it is gains[row, start] + totals[row, stop].
    gains = np.empty_like(totals)
    best = np.full(totals.shape[1], -np.inf)  # best[stop]: the best score if the previous row ends at column `stop`
    best[0] = 0
    for row, total in enumerate(totals):
        gains[row] = best - total
        # For each stop, take the best start before it. A row needs at least one column, so stop 0 is impossible.
        best = np.concatenate([[-np.inf], np.maximum.accumulate(gains[row])[:-1] + total[1:]])
    starts = []
    stop = scores.shape[1]
    for gain in gains[::-1]:  # backtrack: each row stops where the next one starts
        stop = int(gain[:stop].argmax())
        starts.append(stop)
    return starts[::-1]


def place_words(words: Sequence[Sequence[Indices]], regions: Sequence[range], samples: Floats) -> list[range]:
    """Return the range of samples in which each word is spoken.

    `words` has the encoder frames of each token of each word. Every word is placed within one of the speech `regions`.
    """
    starts = [region.start for region in regions]
    located = [_locate_word(tokens, starts) for tokens in words]
    spans: list[range] = []
    for region_index, group in groupby(located, key=lambda word: word.region_index):
        # For each word: the samples that the decoder attended to, and the word's maximum length in samples.
        _, attended, max_lengths = zip(*group, strict=True)
        first_span, *other_spans = _divide_region(regions[region_index], attended, samples)
        # A region may start or end with noise, which would make a word too long. Shorten the first word from its start,
        # but not past where its attention begins. Then shorten any word that is still too long from its end.
        start = max(first_span.start, min(attended[0].start, first_span.stop - max_lengths[0]))
        first_span = first_span[start - first_span.start :]
        spans += (span[:length] for span, length in zip([first_span, *other_spans], max_lengths, strict=True))
    return spans


class _LocatedWord(NamedTuple):
    region_index: int
    attended: range  # the samples of that region to which the word's tokens attend
    max_length: int  # in samples


def _locate_word(token_frames: Sequence[Indices], region_starts: Sequence[int]) -> _LocatedWord:
    times = np.concatenate(token_frames) * FRAME
    owners = np.searchsorted(region_starts, times, side="right") - 1  # the region of each frame
    # The attention moves to a word as soon as the previous word ends, even if a pause follows. The word's first frames
    # may thus lie in the previous speech region, so take the region from the word's end.
    owner = int(owners[-min(OWNER_FRAMES, len(owners))])
    times_in_region = times[owners == owner].tolist()
    attended = range(times_in_region[0], times_in_region[-1] + FRAME)
    return _LocatedWord(owner, attended, MAX_WORD + MAX_TOKEN * len(token_frames))


def _divide_region(region: range, attended: Sequence[range], samples: Floats) -> list[range]:
    """Divide a speech region into one range of samples per word. A silence between two words belongs to neither.

    `attended` has the range of samples that the decoder attended to for each word.
    """
    shortest = min(MIN_WORD, len(region) // len(attended))
    spans, start = [], region.start
    for index, (word, following) in enumerate(pairwise(attended), 1):
        # This word and each later word must keep at least `shortest` samples.
        earliest = start + shortest
        latest = region.stop - shortest * (len(attended) - index)
        # The attention moves to the next word ATTENTION_LEAD samples before this word ends.
        boundary = min(max(following.start + ATTENTION_LEAD, earliest), latest)
        # Prefer the longest silence near the boundary.
        latest_gap_start = boundary + GAP_REACH
        latest_gap_stop = min(following.stop + ATTENTION_LEAD - shortest, latest)
        gaps = [
            gap
            for gap in _find_gaps(word, following, samples)
            if earliest <= gap.start <= latest_gap_start and word.stop <= gap.stop <= latest_gap_stop
        ]
        gap = max(gaps, key=len, default=range(boundary, boundary))
        spans.append(range(start, gap.start))
        start = gap.stop
    return [*spans, range(start, region.stop)]


def _find_gaps(word: range, following: range, samples: Floats) -> list[range]:
    """Return the silences within two consecutive words, which were too brief for the voice activity detector."""
    both = samples[word.start : following.stop]
    power = np.pad(both, (0, -len(both) % LEVEL_FRAME)).reshape(-1, LEVEL_FRAME).var(axis=1)
    boundary = (following.start - word.start) // LEVEL_FRAME
    quieter_peak = min(power[:boundary].max(), power[boundary:].max())
    runs = find_runs((power < GAP_POWER * quieter_peak).tolist())
    gaps = (range(word.start + run.start * LEVEL_FRAME, word.start + run.stop * LEVEL_FRAME) for run in runs)
    return [gap for gap in gaps if len(gap) >= MIN_GAP]


def measure_unattended_speech(attention: Floats, frames: Indices) -> int:
    """Return the length in samples of the longest run of speech in which no token's attention has its peak."""
    peaks = np.sort(attention.mean(axis=1)[:, frames].argmax(axis=1))
    return int(np.diff(peaks, prepend=0, append=len(frames)).max()) * FRAME


class WordJoiner:
    """Turns consecutive windows into single words, without the duplicates where windows overlap."""

    def __init__(self) -> None:
        self._window: TimedEmbedding | None = None  # held back, because the next window may replace its last words
        self._previous = ""

    def push(self, window: TimedEmbedding) -> Iterator[TimedEmbedding]:
        if self._window is not None:
            self._window, window = trim_overlap(self._window, window)
        yield from self.finish()  # the words of the previous window are now final
        self._window = window

    def finish(self) -> Iterator[TimedEmbedding]:
        if self._window is None:
            return
        for span, value in zip(self._window.steps, self._window.value, strict=True):
            texts = [text for text in (self._previous, span.text) if text]  # the spacing depends on the previous word
            self._previous = strip_spacing(texts)[-1]
            yield TimedEmbedding(replace(span, text=self._previous), value)
        self._window = None


def trim_overlap(first: TimedEmbedding, second: TimedEmbedding) -> tuple[TimedEmbedding, TimedEmbedding]:
    """Trim two overlapping windows, so that each word appears once and no word is cut off by a window's edge.

    first     … over the lazy do
    second        er the lazy dog and …
    result    … over the | lazy dog and …
    """
    if second.span.seconds >= first.span.end_seconds:
        return first, second
    kept, dropped = _find_seam(first, second)
    before, after = list(first.steps[:kept]), list(second.steps[dropped:])
    if before and after and before[-1].end_seconds > after[0].seconds:  # the two windows' times differ slightly
        left, right = before[-1], after[0]
        seam = (max(left.seconds, right.seconds) + min(left.end_seconds, right.end_seconds)) / 2
        before[-1] = replace(left, end_seconds=seam)
        after[0] = replace(right, seconds=seam)
    return (
        replace(first, value=first.value[:kept], steps=tuple(before)),
        replace(second, value=second.value[dropped:], steps=tuple(after)),
    )


def _find_seam(first: TimedEmbedding, second: TimedEmbedding) -> tuple[int, int]:
    """Return how many words of `first` to keep and of `second` to drop, so that the windows no longer overlap.

    The windows are preferably joined after a word that both have at nearly the same time, near the middle of the
    overlap. Without such a word, they are joined at the middle.
    """
    start, end = second.span.seconds, first.span.end_seconds
    middle = (start + end) / 2
    first_times = [(span.seconds + span.end_seconds) / 2 for span in first.steps]
    second_times = [(span.seconds + span.end_seconds) / 2 for span in second.steps]
    matches = []  # (cost, words of `first` to keep, words of `second` to drop)
    for index, time in enumerate(first_times):
        if time <= start:
            continue
        for other_index, other_time in enumerate(second_times):
            distance = abs(time - other_time)
            if distance > MAX_MATCH_SECONDS:
                continue
            if _normalize(first.steps[index].text) == _normalize(second.steps[other_index].text):
                cost = abs(time - middle) + 2 * distance  # agreeing on the time counts twice as much as being central
                matches.append((cost, index + 1, other_index + 1))
    if matches:
        _, kept, dropped = min(matches)
        return kept, dropped
    return sum(time < middle for time in first_times), sum(time < middle for time in second_times)


def _normalize(word: str) -> str:
    return "".join(filter(str.isalnum, word.casefold()))
