"""The marker `sample`, which spreads the cases of a parametrized test over the tiers of tests/README.md."""

from collections import Counter
from collections.abc import Sequence

import pytest


def mark_cases(
    cases: Sequence[pytest.Function], *, quick: int | list[str] | None = None, ci: int | list[str] | None = None
) -> None:
    """Mark the cases outside the `quick` sample as `slow`, and those outside the `ci` sample also as `sweep`."""
    for sample, markers in ((quick, ["slow"]), (ci, ["slow", "sweep"])):
        if sample is None:
            continue
        eligible = [case for case in cases if case.get_closest_marker(markers[-1]) is None]
        chosen = choose_varied(eligible, sample) if isinstance(sample, int) else choose_by_id(eligible, sample)
        for case in set(cases) - set(chosen):
            for marker in markers:
                case.add_marker(marker)


def check_ci_runs_a_case(cases: Sequence[pytest.Function]) -> None:
    """Raise if all cases of a function are marked `sweep`, and the marker gives no reason."""
    markers = [case.get_closest_marker("sweep") for case in cases]
    if all(markers) and not any("reason" in marker.kwargs for marker in markers):
        raise ValueError(f"CI runs no case of {cases[0].originalname}; use sample(ci=1), or give sweep a reason")


def choose_by_id(cases: Sequence[pytest.Function], ids: list[str]) -> list[pytest.Function]:
    by_id = {case.callspec.id: case for case in cases}
    unknown = [name for name in ids if name not in by_id]
    if unknown:
        raise ValueError(f"{cases[0].originalname} has no case {unknown}; choose from {list(by_id)}")
    return [by_id[name] for name in ids]


def choose_varied(cases: Sequence[pytest.Function], count: int) -> list[pytest.Function]:
    """Repeatedly choose the first case whose arguments have been used least. Quick cases come before slow ones.

    Of a list, these are the first cases. Of the product of a, b, c and 1, 2, three cases are a-1, b-2 and c-1.
    """
    remaining = {case: [repr(argument) for argument in case.callspec.params.items()] for case in cases}
    uses: Counter[str] = Counter()
    chosen = []
    while remaining and len(chosen) < count:
        quick = [case for case in remaining if case.get_closest_marker("slow") is None]
        best = min(quick or remaining, key=lambda case: sum(uses[argument] for argument in remaining[case]))
        uses.update(remaining.pop(best))
        chosen.append(best)
    return chosen
