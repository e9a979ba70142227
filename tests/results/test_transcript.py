"""Words become text, sentences and subtitle cues."""

from dataclasses import replace
from itertools import accumulate, pairwise

import pytest

from support.media.transcripts import make_transcript
from video_features import SettingsError
from video_features.results.transcript import join_words, split_cues, split_sentences, strip_spacing

LONG_SENTENCE = (
    "When the learning rate is too large, gradient descent overshoots the minimum again and again, and the loss "
    "that we plot after every epoch goes up instead of down, which is rarely what anybody in this room had hoped for."
)


@pytest.mark.parametrize(
    "pieces",
    [
        [" Hello,", " world."],
        [" Ça", " va", " ?"],
        ["我", "用", " Python", " 写", "代码。", "GPU", "很", "快"],
        ["今日", "は", "晴れ", "です。"],
        ["สวัสดี", "ครับ", " วันนี้", "อากาศ", "ดี"],
        [" 안녕하세요", " 여러분"],
    ],
)
def test_stored_words_restore_the_spacing_of_the_model(pieces: list[str]) -> None:
    words = strip_spacing(pieces)
    assert join_words(words) == "".join(pieces).strip()


def test_words_of_spaced_languages_are_stored_bare() -> None:
    assert strip_spacing([" Hello,", " world."]) == ["Hello,", "world."]


@pytest.mark.parametrize(
    "sentences",
    [
        ["It works.", "Does it?", "Yes!"],
        ["Dr. Smith met J. K. Rowling at 5 p.m. on Monday.", "So did I.", "Good."],
        ['He said "stop."', "Then he left."],
        ["Il a dit « non. »", "Ça va ?", "Oui."],
        ["Well... maybe 3.5 is enough.", "No"],
        ["The U.S. Army left the U.K.", "Then it rained.", "She has a Ph.D. in the non-U.S. Midwest."],
        ["We met at 5 p.m. Monday on Mt. Everest.", "Apple Inc. CEO Tim Cook was No. 1.", "No.", "Peter was."],
        ["I am 30.", "Peter is 20.", "It was in 1990.", "Germany won.", "See example.com.", "Google did."],
        ["Wir kommen am 3. Oktober zu seinem 50. Jubiläum.", "Ich bin 30.", "Peter kommt am 4.", "Dann gehen wir."],
        ["Montag, 3. Oktober, z. B. Äpfel bzw. Birnen für ca. 30 Euro.", "Der 1. und 2. Preis ist weg."],
        ["Maj. Smith met Messrs. Lee and Day.", "Fr. Müller kennt Dipl.-Ing. Novak.", "Es kostet 20 Fr.", "Das geht."],
        ["Это А. С. Пушкин.", "Да."],
        ["यह ठीक है।", "हाँ"],
    ],
)
def test_sentences_end_at_their_punctuation(sentences: list[str]) -> None:
    assert [sentence.text for sentence in split_sentences(make_transcript(" ".join(sentences).split()))] == sentences


def test_sentences_of_a_language_without_spaces() -> None:
    speech = make_transcript(["你好", "世界。", "「再", "见！」", "好"])
    assert [sentence.text for sentence in split_sentences(speech)] == ["你好世界。", "「再见！」", "好"]


def test_speech_without_punctuation_is_divided_at_pauses() -> None:
    """One word per second: 40 words with a short pause after the 18th, and 5 more after a long pause."""
    starts = [k + 0.5 * (k >= 18) + 3 * (k >= 40) for k in range(45)]
    sentences = split_sentences(make_transcript(["word"] * 45, [(start, start + 1) for start in starts]))
    assert [(item.start_seconds, item.end_seconds) for item in sentences] == [(0, 18), (18.5, 40.5), (43.5, 48.5)]


def test_empty_and_missing_transcripts() -> None:
    assert split_sentences(make_transcript([])) == split_cues(make_transcript([])) == []
    with pytest.raises(SettingsError, match="extract speech"):
        split_sentences(replace(make_transcript([]), texts=None))


def test_cues_fit_two_lines_and_break_at_commas() -> None:
    cues = split_cues(make_transcript(LONG_SENTENCE.split()))
    lines = [cue.text.split("\n") for cue in cues]
    assert " ".join(line for pair in lines for line in pair) == LONG_SENTENCE
    assert all(len(pair) <= 2 and all(12 <= len(line) <= 42 for line in pair) for pair in lines)
    assert all(cue.text.endswith((",", ".")) for cue in cues)
    assert all(cue.end_seconds <= following.start_seconds for cue, following in pairwise(cues))


def test_chinese_cues_count_characters_twice_and_keep_punctuation_behind() -> None:
    text = "今天我们讨论梯度下降，它是训练神经网络最常用的方法，学习率太大的时候损失不会下降反而会上升。"
    cues = split_cues(make_transcript(list(text), [(k / 10, (k + 1) / 10) for k in range(len(text))]))
    lines = [line for cue in cues for line in cue.text.split("\n")]
    assert "".join(lines) == text
    assert all(len(line) <= 21 and line[0] not in "，。" for line in lines)


@pytest.mark.parametrize("seconds", [0.05, 0.12, 0.4])
@pytest.mark.parametrize(
    "text",
    [
        "วัน|นี้|เรา|จะ|มา|พูด|ถึง|ประวัติศาสตร์|ของ|เมือง|เชียงใหม่|และ|การ|เปลี่ยน|แปลง|ทาง|เศรษฐกิจ|ที่|เกิด|ขึ้น|ใน|ช่วง|ห้า|สิบ|ปี|ที่|ผ่าน|มา",
        "今日は|コンピューター|サイエンスの|歴史に|ついて|話したいと|思いますが|その|前に|機械|学習|アルゴリズムの|基本的な|考え方を|説明します。",
        "今天|我们|讨论|如何|使用|梯度|下降|训练|神经|网络|以及|为什么|学习|速度|太大|的|时候|损失|不会|下降|反而|上升。",
    ],
)
def test_cues_and_lines_break_between_words_in_scripts_without_spaces(text: str, seconds: float) -> None:
    """The words are stored in pieces, here of one character."""
    words, pieces = text.split("|"), list(text.replace("|", ""))
    cues = split_cues(make_transcript(pieces, [(k * seconds, (k + 1) * seconds) for k in range(len(pieces))]))
    lines = [line for cue in cues for line in cue.text.split("\n")]
    assert len(lines) > 1 and "".join(lines) == "".join(words)
    assert set(accumulate(map(len, lines))) <= set(accumulate(map(len, words)))


def test_pause_does_not_separate_a_thai_vowel_from_its_consonant() -> None:
    speech = make_transcript(["เ", "ร", "า"], [(0, 0.1), (3, 3.1), (4.5, 4.6)])
    assert [cue.text for cue in split_cues(speech)] == ["เรา"]


def test_pause_after_an_abbreviation_ends_the_sentence() -> None:
    speech = make_transcript(["The", "U.S.", "Canada", "too."], [(0, 0.2), (0.2, 0.5), (1.5, 2), (2, 2.2)])
    assert [sentence.text for sentence in split_sentences(speech)] == ["The U.S.", "Canada too."]


def test_cues_end_at_pauses_and_stay_long_enough_to_be_read() -> None:
    speech = make_transcript(["Yes.", "No.", "So", "then"], [(0, 0.2), (0.5, 0.7), (3, 3.2), (4.5, 4.7)])
    speech = replace(speech, record={"source": {"duration_seconds": 5}})
    cues = [(cue.start_seconds, cue.end_seconds, cue.text) for cue in split_cues(speech)]
    assert cues == [(0, 0.5, "Yes."), (0.5, 1.5, "No."), (3, 4, "So"), (4.5, 5, "then")]


def test_slow_speech_gets_cues_of_at_most_seven_seconds() -> None:
    cues = split_cues(make_transcript(["la"] * 12, [(k, k + 1) for k in range(12)]))
    assert [(cue.start_seconds, cue.end_seconds) for cue in cues] == [(0, 6), (6, 12)]
