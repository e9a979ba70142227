"""`ModelFacts`: what a run needs to know about a built-in model, declared beside that model.

class ResNet(FrameModel):
    model_facts = ModelFacts(shares_gpu=True, fp16_models=("resnet50",))
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any


@dataclass(frozen=True, kw_only=True)
class ModelFacts:
    """How a model can be run. What readers of its outputs need is in `feature_traits.py`.

    Attributes:
        is_built_in: False for a user's model or a plug-in, whose code nobody has measured.
        shares_gpu: Whether the models and one input of the default size need less than 2 GB of GPU memory, so that more
            processes fit on a GPU.
        cpu_batch_size: A run's batch size in OpenVINO. Batches pay only if single inputs are limited by reading the
            weights.
        is_cpu_tuned: Whether the family has fixed architectures that `CpuTunedModel` suits, and makes faster.
        convolves_in_tf32: Whether an NVIDIA GPU convolves in TF32 by default. benchmarks/fast.py measures the error.
        prefers_channels_last: Whether TF32 convolutions make a run faster in the channels-last layout. With None, the
            gain is small or unknown, and only the setting `tf32` turns the layout on.
        fp16_models: The models, by `Stream.model`, whose published weights stay accurate in fp16, and far from
            overflowing. benchmarks/fast.py measures both. The result does not carry over to other weights.
        bf16_models: The same for bf16.
        fast_settings: The setting values that `fast` applies. They must leave the results practically the same.
        decoded_side: The length in pixels to which FFmpeg resizes a frame's shorter side while decoding, if any.
        through_jpeg: Whether frames are resized and compressed as when the `ffmpeg` command writes JPEG files.
    """

    is_built_in: bool = True
    shares_gpu: bool = False
    cpu_batch_size: int = 1
    is_cpu_tuned: bool = False
    convolves_in_tf32: bool = False
    prefers_channels_last: bool | None = None
    fp16_models: tuple[str, ...] = ()
    bf16_models: tuple[str, ...] = ()
    fast_settings: Mapping[str, Any] = field(default_factory=dict)
    decoded_side: int | None = None
    through_jpeg: bool = False


NO_FACTS = ModelFacts(is_built_in=False)
