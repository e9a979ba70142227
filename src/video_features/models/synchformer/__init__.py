"""Synchformer: video embeddings that capture timing, as used by video-to-audio models.

This is the visual encoder of a model that estimates the offset between audio and video. Clips, frame rate and
preprocessing follow MMAudio, https://github.com/hkchengrex/MMAudio at 974010a026c7, which publishes the weights.

    synchformer   float32 (N, 8, 768): one vector for each pair of frames in a clip of 16

Clips overlap by half. MMAudio concatenates the vectors of all clips, including the overlaps. For 8 s of video, or 24
clips, `values.reshape(-1, 768)` gives MMAudio's features of shape (192, 768).
"""

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from ...errors import SettingsError
from ...extraction import ImageTransform, ModelCard, Paper, Training
from ...extraction.layers.selection import ModelStructure
from ...messages import Hint, Message
from ...model_info.model_catalog import get_dimension
from ...model_info.model_facts import ModelFacts
from ...settings import ClipSettings, ResizeSettings, setting
from ...settings.visual_settings import auto_tail_setting, check_crop_size
from ...weights import Weights
from ..base import ClipModel

if TYPE_CHECKING:
    from torch import nn

PAPER = Paper(
    key="iashin2024synchformer",
    title="Synchformer: Efficient Synchronization from Sparse Cues",
    authors="Iashin, Vladimir and Xie, Weidi and Rahtu, Esa and Zisserman, Andrew",
    venue="IEEE International Conference on Acoustics, Speech and Signal Processing (ICASSP)",
    year=2024,
    url="https://arxiv.org/abs/2401.16423",
)
MMAUDIO = Paper(
    key="cheng2025taming",
    title="MMAudio: Taming Multimodal Joint Training for High-Quality Video-to-Audio Synthesis",
    authors="Cheng, Ho Kei and Ishii, Masato and Hayakawa, Akio and Shibuya, Takashi and Schwing, Alexander and "
    "Mitsufuji, Yuki",
    venue="Proceedings of the IEEE/CVF Conference on Computer Vision and Pattern Recognition (CVPR)",
    year=2025,
    url="https://arxiv.org/abs/2412.15322",
)
FRAMES, SIDE = 16, 224  # fixed by the position embeddings


class Synchformer(ClipModel):
    name = "synchformer"
    model_facts = ModelFacts(convolves_in_tf32=True)
    structure = ModelStructure(feature_maps="norm")
    dimension = get_dimension("synchformer")
    transform = ImageTransform(
        resize=(SIDE,), interpolation="bicubic", crop=(SIDE, SIDE), mean=(0.5, 0.5, 0.5), std=(0.5, 0.5, 0.5)
    )
    weights = Weights(
        url="https://github.com/hkchengrex/MMAudio/releases/download/v0.1/synchformer_state_dict.pth",
        sha256="8aff082f2df5c3bc52759db0c865c7ee772ae6400b860d1b7e90413f2defb67c",  # as several projects record it
        has_unique_name=True,
        license="cc-by-nc-4.0",  # of all MMAudio checkpoints, according to its README
        paper=PAPER.url,
        trained_on="Something-Something v2, then AudioSet",
        size_bytes=950_000_000,
    )
    card = ModelCard(
        embedding="One clip of 16 frames: a vector for each pair of frames, in temporal order.",
        papers=(PAPER, MMAUDIO),
        bt601_decoder="The [authors of Synchformer](https://github.com/v-iashin/Synchformer/blob/b66668a1521d/dataset/"
        "dataset_utils.py) read videos with PyAV before version 17",
        training=(
            Training(
                range="−1 to 1",
                rate="25 fps",
                source="[Synchformer](https://github.com/v-iashin/Synchformer)'s `example.py`",
            ),
        ),
    )

    @dataclass(frozen=True, kw_only=True)
    class Settings(ClipSettings, ResizeSettings):
        extraction_fps: float | None = setting(
            25.0, "Frames sampled per second, as by FFmpeg's fps filter. Use null for every frame.", metavar="FPS"
        )
        stack_size: int = setting(FRAMES, f"Frames per clip, always {FRAMES}.", metavar="N")
        step_size: int = setting(8, "Stride between consecutive clips, in frames.", metavar="N")
        tail: Literal["auto", "drop", "pad"] = auto_tail_setting()  # type: ignore[assignment]

        def __post_init__(self) -> None:
            super().__post_init__()
            check_crop_size(self, "synchformer", SIDE, is_fixed=True)
            if self.stack_size != FRAMES:
                raise SettingsError(
                    Message(
                        "synchformer cannot take {stack_size}: it has position embeddings for {} frames",
                        FRAMES,
                        stack_size=self.stack_size,
                    ),
                    hints=[Hint("use {step_size} to change the distance between clips")],
                )

    settings: Settings

    def build_model(self, checkpoint: Path) -> nn.Module:
        from .modeling_synchformer import load

        return load(checkpoint)
