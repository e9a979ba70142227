"""The warning that captions were cut off at `max_tokens`."""

from ..messages import Hint, Message
from ..model_info.feature_traits import get_traits
from ..results import Features
from ..results.vectors import TRUNCATED_MEASURE


def count_truncated(features: Features) -> int:
    """Return how many captions were cut off. For any other feature, a user's `caption` too, that is 0."""
    if not get_traits(features.feature).writes_captions or features.record.get("measures") != [TRUNCATED_MEASURE]:
        return 0
    return int(features.measures[TRUNCATED_MEASURE].sum())


def describe_truncation(count: int) -> Message:
    captions = "1 caption is" if count == 1 else f"{count} captions are"
    return Message(
        "{} cut off at {max_tokens}, and marked in the column {}",
        captions,
        TRUNCATED_MEASURE,
        hints=[Hint("raise {max_tokens}, or ask for less with {prompt}")],
    )
