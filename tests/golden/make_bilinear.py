"""Writes `bilinear.npy`: samples of PyTorch's bilinear resize. Run it with PyTorch 2.14, whose rounding we follow.

python tests/golden/make_bilinear.py
"""

import sys
from pathlib import Path

import numpy as np

sys.path.append(str(Path(__file__).parents[1]))

from support.media.bilinear_cases import CASES, noise, pytorchs_bilinear, sample

samples = [sample(pytorchs_bilinear(noise(shape), size, scale)) for shape, size, scale in CASES]
np.save(Path(__file__).with_name("bilinear.npy"), np.stack(samples))
