"""Model weights: describing, downloading, verifying and strictly loading checkpoints. This is public plug-in API."""

from ..errors import WeightsError
from ..storage.caches.disk_cache import disk_cached
from .checkpoint import (
    ModelVariants,
    StateDict,
    check_finite,
    load_state_dict_strict,
    read_checkpoint,
    unreadable_checkpoint_error,
)
from .resolve import REFERENCE_WEIGHTS_URL, LocalWeights, Weights, select_weights, sha256_prefix_from_url

__all__ = [
    "REFERENCE_WEIGHTS_URL",
    "LocalWeights",
    "ModelVariants",
    "StateDict",
    "Weights",
    "WeightsError",
    "check_finite",
    "disk_cached",
    "load_state_dict_strict",
    "read_checkpoint",
    "select_weights",
    "sha256_prefix_from_url",
    "unreadable_checkpoint_error",
]
