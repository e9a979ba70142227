"""A figure that `pyplot.show()` shows, and that a notebook displays once. This module imports Matplotlib."""

from __future__ import annotations

from typing import Any

from matplotlib import pyplot
from matplotlib.figure import Figure


class _DisplayedOnce(Figure):
    def _repr_mimebundle_(self, **options: Any) -> None:
        """Close the figure when IPython displays it as a cell's result, or IPython would draw it a second time."""
        if "inline" in pyplot.get_backend():
            pyplot.close(self)


def create_pyplot_figure(**options: Any) -> Figure:
    return pyplot.figure(FigureClass=_DisplayedOnce, **options)
