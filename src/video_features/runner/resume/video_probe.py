"""Re-exports `VideoProbe` for `bare_arrays`."""

from ..legacy import VideoProbe as VideoProbe
