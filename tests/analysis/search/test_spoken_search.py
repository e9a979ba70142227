"""`search --said` on transcripts in which word k lasts from k to k + 1 seconds."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from support.outputs.saved_transcripts import write_transcript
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


@pytest.mark.parametrize(
    ("language", "words", "expected"),
    [
        ("en", "3.5%|3,5|3-5|35.|3:50|3.50|350", {"35": [3], "3.5": [0, 1], "3:50": [4], "350": [6], "3 5": [2]}),
        ("en", "3.5|3:50|1,000|1/3|.5|5,|3.", {"3": [6], "5": [5], "50": [], "1": [], "000": [], ".5": [4]}),
        ("en", "1,000|1000|1,000,000|$1,000.50", {"1000": [0, 1], "1,000": [0, 1], "1000000": [2], "1000.50": [3]}),
        ("en", "3.141|3,141|0,125|1,00,000", {"3141": [1], "3.141": [0], "125": [], "100000": [3]}),
        ("de", "2.500|2,500|1.234,5|am|3.|Mai", {"2500": [0], "2.500": [0], "1234,5": [2], "3 mai": [4]}),
        ("fr", "2|500|euros|2|ans", {"2500": [0], "2 500 euros": [0], "500": [], "2": [3]}),
        ("en", "COVID-19|1,2,3|v1.2", {"covid19": [0], "19": [0], "2": [1], "v1.2": [2], "v12": []}),
        ("en", "3½|10²|m²|½", {"31": [], "102": [], "2": [1], "3 1/2": [0], "3½": [0], "1/2": [0, 3], "m2": [2]}),
        ("zh", "是|3.5|度|35|度|2020\uff0c|300|人", {"35度": [3], "5度": [], "3.5": [1]}),
    ],
)
def test_numbers_match_as_a_whole(language: str, words: str, expected: dict[str, list[int]], tmp_path: Path) -> None:
    write_transcript(tmp_path, tmp_path / "a.mp4", words.split("|"), language=language)
    assert {said: [hit.start_seconds for hit in search(tmp_path, said=said)] for said in expected} == expected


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


def test_words_in_overlapping_time_ranges_are_found_once(tmp_path: Path) -> None:
    for folder, words in {"all": ["no", "yes", "no"], "start": ["no", "yes"]}.items():
        write_transcript(tmp_path / folder, tmp_path / "a.mp4", words)
    sidecar = tmp_path / "start" / "speech" / "a_speech.json"
    metadata = json.loads(sidecar.read_text())
    metadata["source"]["segment"] = {"start_seconds": 0, "end_seconds": 2}
    sidecar.write_text(json.dumps(metadata))
    assert [hit.start_seconds for hit in search(tmp_path, said="no")] == [0, 2]
