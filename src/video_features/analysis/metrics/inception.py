"""The Inception Score: high if each prediction is confident and the set covers many classes.

Salimans et al., 2016, https://arxiv.org/abs/1606.03498, as in torch-fidelity 0.4.0 with one split
"""

from collections.abc import Callable
from functools import cache

import numpy as np

from ..._utils.signals import signals_blocked
from ...errors import SettingsError
from ...models.loading import build_extractor
from ...results.selectors import name_model
from ..saved_model import restore_model_settings
from .base import Metric, MetricContext, MetricValues
from .moments import Matrix, require_samples
from .video_groups import VideoGroup, VideoGroups, concat_samples


class InceptionScore(Metric):
    name = "inception_score"
    formula = "exp of the mean KL divergence between each class distribution and the marginal distribution (one split)"
    is_distance = False
    higher_is_better = True
    sampled_sets = ("generated",)
    bounds = (1, np.inf)

    def __init__(self, context: MetricContext) -> None:
        super().__init__(context)
        self._head = _load_classifier_head(context)
        self._group_sums = cache(self._sum_group)

    def __call__(self, reference: VideoGroups, generated: VideoGroups) -> MetricValues:
        sums = [self._group_sums(group) for group in generated if group.sample]
        require_samples(1, len(sums))
        count, probabilities, entropy = map(sum, zip(*sums, strict=True))
        # The mean KL divergence equals the entropy of the mean distribution minus the mean entropy.
        return {self.name: float(np.exp(_entropy(np.divide(probabilities, count)) - entropy / count))}

    def _sum_group(self, group: VideoGroup) -> tuple[int, Matrix, float]:
        """Return the number of embeddings, and the sums of their class probabilities and of their entropies."""
        logits = self._head(concat_samples([group]))
        probabilities = np.exp(logits - np.logaddexp.reduce(logits, axis=1, keepdims=True))
        return len(logits), probabilities.sum(axis=0), _entropy(probabilities)

    def deviations(self) -> tuple[str, ...]:
        return ("papers use Inception-v3, C3D on UCF-101, PANNs or PaSST, usually with ten splits",)


def _entropy(probabilities: Matrix) -> float:
    positive = probabilities[probabilities > 0]
    return float(-positive @ np.log(positive))


def _load_classifier_head(context: MetricContext) -> Callable[[Matrix], Matrix]:
    """Return the model's classifier head, as a function from embeddings to logits.

    Raises SettingsError if the saved embeddings are not the input of such a head.
    """
    provenance = context.provenance
    if provenance.settings.get("logits"):  # the saved features are logits already
        return lambda logits: logits
    unsupported = SettingsError(
        "inception_score needs the input of a classifier head, which resnet, timm, r21d, s3d and i3d save by "
        f"default; these features are from {name_model(provenance.model_label)}"
    )
    if provenance.settings.get("normalize"):  # the head needs unnormalized embeddings
        raise unsupported
    settings = restore_model_settings(provenance, context.example)
    try:
        extractor = build_extractor(provenance.feature, settings, predict=True)
    except SettingsError as error:
        raise unsupported from error
    with signals_blocked():  # an interrupt during the import of PyTorch aborts the process
        import torch

        from ...extraction.predictions.heads import WithHead
    (stream,) = (stream for stream in extractor.streams if stream.key == context.key)
    model = extractor.get_host(stream).build_model()
    # A zero-shot head, which is built from text `prompts`, does not count as a classifier.
    if not isinstance(model, WithHead) or model.head is None or stream.prompts is not None:
        raise unsupported
    head = model.head.eval().double().requires_grad_(False)
    return lambda embeddings: head(torch.from_numpy(embeddings)).numpy()
