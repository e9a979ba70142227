"""Says how a score was computed, in a sentence for a paper."""

from __future__ import annotations

from collections.abc import Sequence

from ..errors import counted
from ..outputs.provenance import versions
from .base import Method
from .origin import Origin
from .results import Score, in_digits


def sentence(score: Score, method: Method, rows: str, forced: Sequence[str]) -> str:
    """rows: what they are, as a noun phrase"""
    text = f"{score.name} = {in_digits(score.value)}"
    if score.interval:
        text += f" (95 % interval {' to '.join(map(in_digits, score.interval))}, half-sample bootstrap over videos)"
    text += f": {method.formula}, on {rows}, "
    text += f"for {counted(score.rows[1], 'row')} of {counted(score.videos[1], 'generated video')}"
    if method.is_distance:
        text += f" against {counted(score.rows[0], 'row')} of {counted(score.videos[0], 'reference video')}"
    text += f", computed with video_features {versions()['video_features']}."
    if score.deviations:
        text += f" Non-standard: {'; '.join(score.deviations)}."
    if forced:
        text += f" Compared by force: {'; '.join(forced)}."
    return text


def rows_in_words(origin: Origin) -> str:
    made_by = origin.made_by[0]
    settings = [f"{name}={value}" for name, value in made_by.settings.items() if value and name != "model_name"]
    weights = [
        f"SHA-256 of the weights {record.sha256[:12]}" for key, record in made_by.weights.items() if key == origin.key
    ]
    key = "" if origin.key == made_by.feature else f"{origin.key} "
    return f"the {origin.width} {key}features of {made_by.network} ({', '.join([*settings, *weights]) or 'no record'})"
