"""`--path-pattern`, against `PurePath.match` and against a backtracking regular expression."""

import random
import re
from pathlib import PurePosixPath

import pytest

from video_features import SettingsError
from video_features.analysis.classification.path_pattern import PathPattern


@pytest.mark.parametrize(
    ("pattern", "path", "expected"),
    [
        ("v_*_g{recording}_c*.avi", "/ucf/v_Playing_guitar_g08_c01.avi", {"recording": "08"}),
        ("{Subject}/{label}/*", "/data/anna/walk/1.mp4", {"subject": "anna", "label": "walk"}),
        ("{label}/*", r"D:\data\walk\1.mp4", {"label": "walk"}),
        ("{label}/*", "s3://bucket/data.tar/walk/1.mp4", {"label": "walk"}),
        ("{a}_{b}.wav", "/x_y_z.wav", {"a": "x", "b": "y_z"}),
        ("*_{a}.wav", "/x_y_z.wav", {"a": "z"}),
        ("S???A{label}_[rd]*", "/S001A050_rgb.avi", {"label": "050"}),
        ("[{]{a}[}] (1).mp4", "/{x} (1).mp4", {"a": "x"}),
        ("{a}_*", "/_x.wav", None),  # a name is never empty
        ("{a}_x", "/a_x.wav", None),  # each part matches as a whole
        ("x{a}y", "/x/y", None),
        ("{a}/{b}/*", "/x/y", None),
        ("/{a}/*", "/data/x/y", None),
    ],
)
def test_examples(pattern, path, expected):
    assert PathPattern(pattern).match(path) == expected


def test_random_patterns_match_as_pathlib_and_re_do():
    expressions = {"*": "[^/]*", "?": "[^/]", "[!a]": "[^a/]", "{}": "([^/]+?)"}
    choose = random.Random(0)
    num_matches = 0
    for _ in range(4000):
        parts = [choose.choices(["a", "_", "?", "[!a]", "*", "{}"], k=choose.randint(1, 5)) for _ in range(2)]
        parts = parts[: choose.randint(1, 2)]
        path = "".join("/" + "".join(choose.choices("ab_", k=choose.randint(1, 8))) for _ in range(2))
        text = "/".join(map("".join, parts))
        found = PathPattern(text.format(*(f"{{n{number}}}" for number in range(10)))).match(path)
        expected = re.search("".join(expressions.get(one, one) for part in parts for one in ["/", *part]) + "$", path)
        assert (found is None) == (expected is None), (text, path)
        assert found is None or tuple(found.values()) == expected.groups(), (text, path)
        if "**" not in text.replace("{}", "?*"):
            assert (found is not None) == PurePosixPath(path).match(text.replace("{}", "?*")), (text, path)
        num_matches += found is not None
    assert num_matches > 500


def test_many_wildcards_do_not_backtrack():
    """A regular expression would try about 250 choose 80 ways to fail."""
    pattern = PathPattern("".join(f"{{n{number}}}a*a" for number in range(40)) + "b*")
    assert pattern.match("/" + "a" * 250) is None
    assert pattern.match("/" + "a" * 250 + "b")["n0"] == "a"


@pytest.mark.parametrize(
    "pattern", ["", "/", "{label", "label}", "{}", "{a/b}", "{a}_{A}", "*" * 2000, 3], ids=range(9)
)
def test_invalid_patterns_are_refused(pattern):
    with pytest.raises(SettingsError, match="path_pattern"):
        PathPattern(pattern)
