"""VGGish and the PCA of AudioSet's features, with the parameter names of torchvggish.

Hershey et al.: CNN Architectures for Large-Scale Audio Classification, 2017, https://arxiv.org/abs/1609.09430. Model
and quantization follow AudioSet's release (https://github.com/tensorflow/models, research/audioset/vggish); the weights
were converted by https://github.com/harritaylor/torchvggish (release v0.1).
"""

from pathlib import Path

import torch
from torch import Tensor, nn

from ...extraction.predictions.heads import WithHead
from ...weights import load_state_dict_strict, read_checkpoint
from ...weights.meta_init import build_without_init

WHITENED_LIMIT = 2.0  # whitened values are clipped to ±2 before quantization


class Vggish(nn.Module):
    """Log-mel spectrograms (B, 1, 96, 64) → embeddings (B, 128)."""

    def __init__(self) -> None:
        super().__init__()
        self.features = nn.Sequential(
            *(*_convolution(1, 64), nn.MaxPool2d(2)),
            *(*_convolution(64, 128), nn.MaxPool2d(2)),
            *(*_convolution(128, 256), *_convolution(256, 256), nn.MaxPool2d(2)),
            *(*_convolution(256, 512), *_convolution(512, 512), nn.MaxPool2d(2)),
        )
        self.embeddings = nn.Sequential(
            *(nn.Linear(6 * 4 * 512, 4096), nn.ReLU()),
            *(nn.Linear(4096, 4096), nn.ReLU()),
            *(nn.Linear(4096, 128), nn.ReLU()),
        )

    def forward(self, spectrograms: Tensor) -> Tensor:
        maps = self.features(spectrograms)  # (B, 512, 6, 4): time and bands are 16 times smaller
        channels_last = maps.permute(0, 2, 3, 1)  # TensorFlow's layout, for which the linear layers were trained
        return self.embeddings(channels_last.flatten(1))


class Pca(nn.Module):
    """Whitens embeddings (B, 128) with a PCA and quantizes them to integers in [0, 255]."""

    pca_eigen_vectors: Tensor
    pca_means: Tensor

    def __init__(self) -> None:
        super().__init__()
        self.register_buffer("pca_eigen_vectors", torch.empty(128, 128))
        self.register_buffer("pca_means", torch.empty(128))

    def forward(self, embeddings: Tensor) -> Tensor:
        whitened = (embeddings - self.pca_means) @ self.pca_eigen_vectors.T
        clipped = whitened.clamp(-WHITENED_LIMIT, WHITENED_LIMIT)
        return ((clipped + WHITENED_LIMIT) * (255 / (2 * WHITENED_LIMIT))).round()


def _convolution(channels: int, filters: int) -> tuple[nn.Module, nn.Module]:
    return nn.Conv2d(channels, filters, kernel_size=3, padding=1), nn.ReLU()


def load(path: Path, *, before_relu: bool = False) -> nn.Module:
    model = build_without_init(Vggish)
    load_state_dict_strict(model, read_checkpoint(path), path)
    if before_relu:
        del model.embeddings[-1]
    return WithHead(model, head=None)


def load_pca(path: Path) -> nn.Module:
    """Load the PCA from a file of tensors or NumPy arrays."""
    model = Pca()
    state = read_checkpoint(path)
    means = state.get("pca_means")
    if means is not None and means.shape == (128, 1):  # as torchvggish reshapes them
        state["pca_means"] = means.flatten()
    load_state_dict_strict(model, state, path)
    return WithHead(model, head=None)
