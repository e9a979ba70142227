"""`search --said` on transcripts in which word k lasts from k to k + 1 seconds."""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from support.saved_transcripts import write_transcript
from video_features import SettingsError, convert, search
from video_features.cli.main import cli


@pytest.mark.parametrize(
    ("words", "said", "expected"),
    [
        ("We|use|Gradient|Descent,|then|gradient-descent.", "gradient descent", [(2, 4), (5, 6)]),
        ("Déjà|vu|à|l'été", "DEJA VU, a l\u2019ete", [(0, 4)]),
        ("deja|vu", "de\u0301ja\u0300", [(0, 1)]),
        ("l'homme|hommes", "homme", [(0, 1)]),
        ("Straße|Łódź|cœur|İstanbul", "strasse lodz coeur istanbul", [(0, 4)]),
        ("an|e-mail|or|email|don't", "e-mail", [(1, 2), (3, 4)]),
        ("I|don't", "dont", [(1, 2)]),
        ("the|category|concat|cat", "cat", [(3, 4)]),
        ("now|here|nowhere", "nowhere", [(2, 3)]),
        ("now|here|nowhere", "now here", [(0, 2)]),
        ("ha-ha|ha", "ha", [(0, 1), (1, 2)]),
        ("Ёлка|ΟΔΌΣ", "елка οδος", [(0, 2)]),
        ("我们|使用|梯度|下降。", "用梯度下", [(1, 4)]),
        ("你好\uff0c|世界", "你好 世界", [(0, 2)]),
        ("我|用| Python|写", "用python", [(1, 3)]),
        ("我|用|Python|写", "python", [(2, 3)]),
        ("かき|がき|ｶﾞｷ", "がき", [(1, 2)]),
        ("ガキ|ｶﾞｷ", "ガキ", [(0, 1), (1, 2)]),
        ("สวัสดี|ครับ", "ดีครับ", [(0, 2)]),
        ("학교에|갑니다", "학교", [(0, 1)]),
        ("कम|काम", "काम", [(1, 2)]),
        ("كَتَبَ", "كتب", [(0, 1)]),
        ("a|b", "a.*|(b", [(0, 2)]),
    ],
)
def test_phrases_are_found(words: str, said: str, expected: list[tuple[int, int]], tmp_path: Path) -> None:
    write_transcript(tmp_path, tmp_path / "a.mp4", words.split("|"))
    assert [(hit.start_seconds, hit.end_seconds) for hit in search(tmp_path, said=said)] == expected


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_hits_have_their_sentences_and_probability(format: str, tmp_path: Path) -> None:
    out, words = tmp_path / "out", ["Hello.", "It", "goes", "down.", "Down", "it", "goes!", "Bye."]
    write_transcript(out, tmp_path / "a.mp4", words, [1, 1, 1, 0.5, 0.25, 1, 1, 1])
    write_transcript(out, tmp_path / "silent.mp4", [])
    if format != "numpy":
        assert {outcome.status for outcome in convert(out, format, tmp_path / format)} == {"done"}
        out = tmp_path / format
    assert [(hit.query, hit.sentence, hit.score) for hit in search(out, said=["down", "down down", "up"])] == [
        ("down", "It goes down.", 0.5),
        ("down", "Down it goes!", 0.25),
        ("down down", "It goes down. Down it goes!", 0.375),
    ]
    assert len(search(out, said="down", top=1)) == len(search(out, said="down", min_score=0.3)) == 1


def test_all_matches_are_listed_and_new_transcripts_are_seen(tmp_path: Path) -> None:
    write_transcript(tmp_path, tmp_path / "a.mp4", ["Yes."] * 30)
    assert len(search(tmp_path, said="yes")) == 30 and not search(tmp_path, said="no")
    write_transcript(tmp_path, tmp_path / "a.mp4", ["No\x1b[2J"])
    printed = CliRunner().invoke(cli, ["search", str(tmp_path), "--said", "no"], color=True).stdout
    assert printed.rstrip().endswith("No\\x1b[2J")
    with pytest.raises(SettingsError, match="expected a word"):
        search(tmp_path, said="?!")
