"""NumPy's `.npy` files."""

from __future__ import annotations

import numpy as np

from ._base import Format

FORMAT = Format(".npy", lambda array, file: np.save(file, array), np.load, is_npy=True)
