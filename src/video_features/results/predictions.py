"""Class predictions per time step, and their text and JSON Lines forms."""

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass
from itertools import groupby
from statistics import fmean
from typing import Any

from .._utils.strict_json import dump_json


@dataclass(frozen=True)
class ClassScore:
    """The score of one class.

    Attributes:
        label: The class name.
        logit: The model's raw output.
        probability: The softmax over all classes, or the sigmoid for SigLIP, PE-AV and multi-label classifiers.
    """

    label: str
    logit: float
    probability: float


@dataclass(frozen=True)
class Prediction:
    """The top classes of one time step.

    Attributes:
        start_seconds: The start of the step.
        end_seconds: The end of the step.
        classes: Best first, each with its `label`, `logit` and `probability`.
    """

    start_seconds: float
    end_seconds: float
    classes: tuple[ClassScore, ...]

    def as_json(self) -> dict[str, Any]:
        return asdict(self)

    def as_table(self) -> str:
        """Return a text table with the header `Logits | Prob. | Label` and one line per class."""
        lines = [f"{score.logit:8.3f} | {score.probability:.3f} | {score.label}" for score in self.classes]
        return "\n".join(["  Logits | Prob. | Label", *lines])


def format_predictions(predictions: Iterable[Prediction]) -> Iterator[str]:
    """Yield one line for each run of consecutive time steps with the same top class.

    A line lists the classes that all of its steps share, with their mean probabilities:

        0.00–1.60 s  0.75 a dog · 0.10 a cat  (40 time steps)
    """
    for _, group in groupby(predictions, key=lambda prediction: prediction.classes[0].label):
        run = list(group)
        steps = [{score.label: score.probability for score in prediction.classes} for prediction in run]
        shared = [label for label in steps[0] if all(label in step for step in steps)]
        means = {label: fmean(step[label] for step in steps) for label in shared}
        classes = " · ".join(f"{mean:.2f} {label}" for label, mean in sorted(means.items(), key=lambda item: -item[1]))
        count = f"  ({len(run)} time steps)" if len(run) > 1 else ""
        yield f"{run[0].start_seconds:.2f}–{run[-1].end_seconds:.2f} s  {classes}{count}"


def dump_predictions(predictions: Mapping[str, list[Prediction]]) -> str:
    """Serialize predictions as JSON Lines, one line per time step."""
    return "".join(
        dump_json({"row": index, "key": key, **prediction.as_json()}) + "\n"
        for key, steps in predictions.items()
        for index, prediction in enumerate(steps)
    )


def load_predictions(text: str) -> dict[str, list[Prediction]]:
    """Parse the result of `dump_predictions`. Raises ValueError, KeyError or TypeError if it is damaged."""
    predictions: dict[str, list[Prediction]] = {}
    for step in map(json.loads, text.splitlines()):
        classes = tuple(ClassScore(**fields) for fields in step["classes"])
        predictions.setdefault(step["key"], []).append(Prediction(step["start_seconds"], step["end_seconds"], classes))
    return predictions
