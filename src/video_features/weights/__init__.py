"""Model weights: describing, downloading, verifying and strictly loading checkpoints.

`__all__` is the public API for model authors. The names imported as `X as X` are for this package's own code.
"""

from ..errors import WeightsError as WeightsError
from ..storage.caches.disk_cache import disk_cached as disk_cached
from .checkpoint import ModelVariants as ModelVariants
from .checkpoint import StateDict as StateDict
from .checkpoint import check_finite as check_finite
from .checkpoint import load_state_dict_strict, read_checkpoint
from .checkpoint import unreadable_checkpoint_error as unreadable_checkpoint_error
from .resolve import REFERENCE_WEIGHTS_URL as REFERENCE_WEIGHTS_URL
from .resolve import LocalWeights as LocalWeights
from .resolve import Weights
from .resolve import select_weights as select_weights
from .resolve import sha256_prefix_from_url as sha256_prefix_from_url

__all__ = ["Weights", "load_state_dict_strict", "read_checkpoint"]
