"""The marker `sample` decides what CI runs, so a mistake in it would drop tests silently."""

from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import pytest

from support.case_samples import check_ci_runs_a_case, choose_by_id


def get_tier(request):
    markers = {marker.name for marker in request.node.iter_markers()}
    return markers & {"slow", "sweep"}


@pytest.mark.sample(quick=2, ci=3)
@pytest.mark.parametrize("number", [1, 2])
@pytest.mark.parametrize("letter", "abc")
def test_sample_varies_every_argument(letter, number, request):
    tiers = {"a1": set(), "b2": set(), "c1": {"slow"}}
    assert get_tier(request) == tiers.get(f"{letter}{number}", {"slow", "sweep"})


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize("letter", [pytest.param("a", marks=pytest.mark.slow), "b"])
def test_ci_keeps_the_quick_cases(letter, request):
    assert get_tier(request) == {"a": {"slow", "sweep"}, "b": set()}[letter]


@pytest.mark.sample(quick=["b"])
@pytest.mark.parametrize("letter", "ab")
def test_sample_of_ids(letter, request):
    assert get_tier(request) == {"a": {"slow"}, "b": set()}[letter]
    with pytest.raises(ValueError, match=r"test_sample_of_ids has no case \['z'\]"):
        choose_by_id([request.node], [letter, "z"])


def test_function_outside_ci_needs_a_reason():
    def make_case(marker):
        return SimpleNamespace(originalname="test_a", get_closest_marker=lambda name: marker)

    check_ci_runs_a_case([make_case(pytest.mark.sweep.mark), make_case(None)])
    check_ci_runs_a_case([make_case(pytest.mark.sweep(reason="takes an hour").mark)])
    with pytest.raises(ValueError, match="CI runs no case of test_a"):
        check_ci_runs_a_case([make_case(pytest.mark.sweep.mark)])


def test_names_of_test_files_are_unique():
    """pytest refuses two modules of one name, but only in a tier that collects both."""
    counts = Counter(path.name for path in Path(__file__).parent.rglob("test_*.py"))
    assert counts[Path(__file__).name] == 1
    assert [name for name, count in counts.items() if count > 1] == []
