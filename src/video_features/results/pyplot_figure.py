"""A figure that `pyplot.show()` shows, and that a notebook displays once. This module imports Matplotlib."""

from typing import Any

from matplotlib import pyplot
from matplotlib._pylab_helpers import Gcf
from matplotlib.figure import Figure


class _DisplayedOnce(Figure):
    def _repr_mimebundle_(self, **options: Any) -> None:
        """Close the figure when IPython displays it as a cell's result, so that it is not drawn a second time."""
        if "inline" in pyplot.get_backend():
            pyplot.close(self)


def create_pyplot_figure(**options: Any) -> Figure:
    _close_oldest_at_limit()
    return pyplot.figure(FigureClass=_DisplayedOnce, **options)


def _close_oldest_at_limit() -> None:
    """Close our oldest figure once pyplot has too many, as in a loop over videos. The user's figures stay open."""
    figures = [manager.canvas.figure for manager in Gcf.get_all_fig_managers()]  # the least recently used first
    closable = [figure for figure in figures if isinstance(figure, _DisplayedOnce)]
    limit = pyplot.rcParams["figure.max_open_warning"]
    if closable and 0 < limit <= len(figures):
        pyplot.close(closable[0])
