"""The result of `classify`."""

from __future__ import annotations

import os
from dataclasses import asdict, dataclass, field, fields
from pathlib import PurePath
from typing import TYPE_CHECKING, Any

from ...errors import SettingsError
from ...outputs.segments import SegmentTable, protect_inputs
from ...storage.locations import display_location
from ...storage.write_guard import WriteGuard
from .classifier import Classifier
from .evaluation import Evaluation

if TYPE_CHECKING:
    from matplotlib.figure import Figure

FIGURE_FORMATS = ("png", "svg", "pdf")


@dataclass(frozen=True)
class Classification:
    """How well the saved features separate the classes, and the predictions of the best feature.

    Attributes:
        feature: The feature that made the predictions.
        evaluations: One per feature, by descending balanced accuracy. Empty if there was no cross-validation.
        folds: The fold in which each video or group was tested.
        predictions: Time ranges with the columns `label` and `confidence`, the label's mean probability.
        num_predicted: The number of videos that were predicted. Those with only background have no row.
        warnings: Caveats about the labels and the result.
    """

    feature: str
    evaluations: tuple[Evaluation, ...]
    folds: dict[str, int] = field(repr=False)
    predictions: SegmentTable
    num_predicted: int
    warnings: tuple[str, ...]
    classifier: Classifier = field(repr=False, compare=False)
    _guard: WriteGuard = field(default_factory=WriteGuard, repr=False, compare=False)

    def __post_init__(self) -> None:
        protect_inputs(self.predictions, self._guard)

    @property
    def accuracy(self) -> float | None:
        """The cross-validated accuracy of the best feature."""
        return self.evaluations[0].accuracy if self.evaluations else None

    def as_json(self) -> dict[str, Any]:
        """Return the metrics of the best feature at the top level, and those of all under `features`."""
        features = [asdict(evaluation) for evaluation in self.evaluations]
        best = features[0] if features else dict.fromkeys(metric.name for metric in fields(Evaluation))
        return best | {
            "feature": self.feature,
            "classes": self.classifier.classes,
            "per": self.classifier.per,
            "features": features,
            "folds": self.folds,
            "predictions": self.predictions.to_dicts(),
            "warnings": list(self.warnings),
        }

    def save_classifier(self, location: str | os.PathLike[str]) -> None:
        """Save the classifier as safetensors, for `classify(..., classifier=location)`."""
        self.classifier.save(location, self._guard)

    def plot(self) -> Figure:
        """Plot the best feature's confusion matrix, and the ranking of the features. Needs Matplotlib."""
        from .figure import draw_evaluations

        if not self.evaluations:
            raise SettingsError("there is no figure without cross-validation, which needs labels for two videos")
        return draw_evaluations(self.evaluations)

    def save_figure(self, location: str | os.PathLike[str]) -> None:
        """Save the figure of `plot` as PNG, SVG or PDF."""
        format = check_figure_path(location)
        with self._guard.write(location) as temporary:
            self.plot().savefig(temporary, format=format, dpi=150)


def check_figure_path(location: str | os.PathLike[str]) -> str:
    """Return the format of a figure's file. Raises SettingsError if it cannot be drawn."""
    if (format := PurePath(location).suffix.lower().removeprefix(".")) not in FIGURE_FORMATS:
        raise SettingsError(f"{display_location(os.fspath(location))}: a figure's name ends in .png, .svg or .pdf")
    try:
        import matplotlib  # noqa: F401
    except ImportError:
        raise SettingsError('figures need matplotlib: pip install "video_features[classify]"') from None
    return format
