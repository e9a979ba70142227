"""NumPy's `.npy` files."""

import numpy as np

from ._base import Format

FORMAT = Format(".npy", lambda array, file: np.save(file, array), np.load, is_npy=True)
