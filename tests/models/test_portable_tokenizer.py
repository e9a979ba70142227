"""Converted open_clip tokenizers give the library's token IDs. Those of transformers are in test_warm_runs.py."""

from pathlib import Path
from typing import Any

import pytest
from open_clip.tokenizer import HFTokenizer, SimpleTokenizer

from support.models.random_checkpoints import save_tokenizer
from video_features.models._text.portable_tokenizer import convert_open_clip_tokenizer, describe_tokenizer
from video_features.models.clip.modeling_clip import ClipTextTower

pytest.importorskip("transformers")

TEXTS = ["A Dog_jumps!!", "they'll   pay 3.50 €", "rain &amp;amp; schÃ¶n", "<end_of_text> dog", "雨", "dog rain " * 60]
TEXTS.append("IT'S HERE")  # open_clip splits words without regard to case


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize("clean", ["lower", "whitespace", "canonicalize"])
@pytest.mark.parametrize("kind", ["clip", "transformers"])
def test_token_ids_match_open_clip(kind: str, clean: str, tmp_path: Path) -> None:
    save_tokenizer(tmp_path)
    original: Any = SimpleTokenizer(clean=clean) if kind == "clip" else HFTokenizer(str(tmp_path), clean=clean)
    converted = convert_open_clip_tokenizer(original)
    assert [converted.tokenize(text)[0] for text in TEXTS] == original(TEXTS).tolist()


@pytest.mark.parametrize("kind", ["clip", "transformers"])
def test_truncation_is_detected_from_the_first_lost_token(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Both have a context of 77 tokens, two of which mark the start and the end."""
    save_tokenizer(tmp_path)
    original: Any = SimpleTokenizer() if kind == "clip" else HFTokenizer(str(tmp_path))
    monkeypatch.setattr("open_clip.get_tokenizer", lambda model_name, context_length=None: original)
    for tokenizer in (ClipTextTower(None, kind), convert_open_clip_tokenizer(original)):
        assert [tokenizer.is_truncated("dog " * count) for count in (0, 74, 75, 76, 500)] == [False] * 3 + [True] * 2


def test_tokenizer_that_behaves_differently_is_not_used() -> None:
    original = SimpleTokenizer(context_length=8, reduction_mask="shuffle")
    found = describe_tokenizer(lambda: convert_open_clip_tokenizer(original), lambda text: original([text]).tolist())
    assert found["error"] == "its tokenizer could not be reproduced on test texts"
