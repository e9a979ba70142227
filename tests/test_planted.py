"""`planted.py` runs only by hand, so this keeps its faults in step with the source."""

import planted


def test_planted_faults_match_the_source() -> None:
    assert planted.FAULTS and planted.problems() == []
