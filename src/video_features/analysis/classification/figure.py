"""Draws a confusion matrix, and a ranking if there are several features."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from ...errors import escape_unprintable
from .evaluation import Evaluation

MAX_ANNOTATED_CLASSES = 20
MAX_NAMED_CLASSES = 120


def draw_evaluations(evaluations: Sequence[Evaluation]) -> Figure:
    side = min(20, 4 + 0.3 * len(evaluations[0].f1))  # inches
    heights = [side, 0.9 + 0.3 * len(evaluations)][: len(evaluations)]
    figure = Figure((side + 1.5, sum(heights)), layout="constrained")
    panels = figure.subfigures(len(heights), height_ratios=heights, squeeze=False)[:, 0]
    _draw_confusion_matrix(panels[0].subplots(), evaluations[0])
    if len(evaluations) > 1:
        _draw_ranking(panels[1].subplots(), evaluations)
    return figure


def _draw_confusion_matrix(axes: Axes, evaluation: Evaluation) -> None:
    counts, names = np.array(evaluation.confusion_matrix), list(map(escape_unprintable, evaluation.f1))
    shares = counts / counts.sum(axis=1, keepdims=True)
    image = axes.imshow(shares, cmap="Blues", vmin=0, vmax=1)
    axes.figure.colorbar(image, label="share of the true class", shrink=0.7)
    if len(names) <= MAX_NAMED_CLASSES:
        axes.set_xticks(range(len(names)), names, rotation=45, ha="right", rotation_mode="anchor", parse_math=False)
        axes.set_yticks(range(len(names)), names, parse_math=False)
    if len(names) <= MAX_ANNOTATED_CLASSES:
        for (row, column), count in np.ndenumerate(counts):
            color = "white" if shares[row, column] > 0.5 else "black"
            axes.text(column, row, f"{count:,}", ha="center", va="center", color=color, fontsize=9)
    axes.set(xlabel="predicted", ylabel="true")
    scores = f"accuracy {evaluation.accuracy:.1%}, majority baseline {evaluation.majority_baseline:.1%}"
    axes.set_title(f"{evaluation.feature}\n{scores}", fontsize=10, parse_math=False)


def _draw_ranking(axes: Axes, evaluations: Sequence[Evaluation]) -> None:
    positions = range(len(evaluations))
    bars = axes.barh(positions, [evaluation.balanced_accuracy for evaluation in evaluations], height=0.6)
    axes.bar_label(bars, fmt="{:.1%}", padding=3, fontsize=9)
    axes.set_yticks(positions, [evaluation.feature for evaluation in evaluations], parse_math=False)
    axes.set(xlim=(0, 1), xlabel="balanced accuracy")
    axes.invert_yaxis()
    axes.spines[["top", "right"]].set_visible(False)
