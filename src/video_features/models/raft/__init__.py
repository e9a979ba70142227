"""RAFT: optical flow, one flow field per pair of consecutive frames.

Models and weights are torchvision's `raft_large` and `raft_small`. Weights without `v2` in their name were converted
from the authors' (https://github.com/princeton-vl/RAFT). Checkpoints of both sizes in the authors' own format,
whose keys start with `module.`, load too. Preprocessing, padding and the number of updates follow the reference tool,
v-iashin/video_features at a2f61b7a4cf0.

    raft   float32 (N − 1, 2, H, W): each pixel's displacement to the right (x) and down (y), in pixels
"""

import math
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar

from ...errors import MediaError
from ...extraction import ImageTransform, ModelCard, Paper, StreamFields, Training
from ...messages import Hint, Message
from ...model_info.model_facts import ModelFacts
from ...settings import Bounds, setting
from ...weights import Weights, sha256_prefix_from_url
from .._flow import FLOW_DESCRIPTION, FlowModel, FlowSettings
from .padding import STRIDE, crop_padding

if TYPE_CHECKING:
    from torch import nn

PAPER = Paper(
    key="teed2020raft",
    title="RAFT: Recurrent All-Pairs Field Transforms for Optical Flow",
    authors="Teed, Zachary and Deng, Jia",
    venue="Proceedings of the European Conference on Computer Vision (ECCV)",
    year=2020,
    url="https://arxiv.org/abs/2003.12039",
)
CARD = ModelCard(
    embedding=f"{FLOW_DESCRIPTION} The model pads width and height to multiples of 8, and "
    "scales pixel values to [-1, 1].",
    papers=(PAPER,),
    training=(
        Training(
            range="−1 to 1",
            rate="consecutive frames",
            source="[the authors' `raft.py`](https://github.com/princeton-vl/RAFT)",
        ),
    ),
)
PYTORCH = "https://download.pytorch.org/models/"
URLS = {
    "sintel": f"{PYTORCH}raft_large_C_T_SKHT_V1-0b8c9e55.pth",
    "kitti": f"{PYTORCH}raft_large_C_T_SKHT_K_V1-4a6a5039.pth",
    "things": f"{PYTORCH}raft_large_C_T_V1-22a6c225.pth",
    "sintel_v2": f"{PYTORCH}raft_large_C_T_SKHT_V2-ff5fadd5.pth",
    "kitti_v2": f"{PYTORCH}raft_large_C_T_SKHT_K_V2-b5c70766.pth",
    "things_v2": f"{PYTORCH}raft_large_C_T_V2-1bb1363a.pth",
    "raft_small": f"{PYTORCH}raft_small_C_T_V1-ad48884c.pth",
    "raft_small_v2": f"{PYTORCH}raft_small_C_T_V2-01064c6d.pth",
}
TRAINED_ON = {
    "sintel": "FlyingChairs, FlyingThings3D, then Sintel, KITTI, HD1K and FlyingThings3D together",
    "kitti": "FlyingChairs, FlyingThings3D, then Sintel, KITTI, HD1K and FlyingThings3D together, then KITTI",
    "things": "FlyingChairs, FlyingThings3D",
    "raft_small": "FlyingChairs, FlyingThings3D",
}
# The smallest padded side for which the coarsest correlation map is 2×2. With only one row or column in that map,
# bilinear sampling would give NaN.
MIN_PADDED_SIDE = 128
MIN_SIDE = MIN_PADDED_SIDE - STRIDE + 1  # the smallest side that is padded to MIN_PADDED_SIDE


class RaftTransform(ImageTransform):
    """Resizes frames, uint8 (H, W, 3) → uint8 (3, h, w). Raises MediaError if they are too small for RAFT."""

    def size(self, height: int, width: int) -> tuple[int, int]:
        """Return the (height, width) after resizing. Raises MediaError if that is too small for RAFT."""
        resized = super().size(height, width)
        if min(resized) >= MIN_SIDE:
            return resized
        min_side_size = MIN_SIDE
        if self.longest:  # side_size applies to the longer side
            min_side_size = math.ceil(MIN_SIDE * max(height, width) / min(height, width))
        frames_text = f"frames of {resized[1]}×{resized[0]} pixels"
        if self.resize:
            frames_text = Message("{} with {side_size}", frames_text, side_size=self.resize[0])
        raise MediaError(
            Message("{} are too small for raft, which needs at least {} pixels on each side", frames_text, MIN_SIDE),
            hints=[Hint("set {side_size} or more", side_size=min_side_size)],
        )


@dataclass(frozen=True, kw_only=True)
class Settings(FlowSettings):
    finetuned_on: str = setting(
        "sintel",
        Message(
            "Pretrained weights: sintel, kitti or things (trained by RAFT's authors); sintel_v2, kitti_v2 or "
            "things_v2 (trained by torchvision); raft_small or raft_small_v2 (the small model, trained on "
            "FlyingThings3D). If you load your own checkpoint with {weights}, the name only selects the architecture: "
            "large or small."
        ),
        metavar="NAME",
        names_model=True,
    )
    num_flow_updates: int = setting(
        20,
        "Number of iterations that refine the flow. More iterations are slower and more accurate.",
        metavar="N",
        bounds=Bounds(1, 1000, "the authors use at most 32"),
    )


class Raft(FlowModel):
    name = "raft"
    model_facts = ModelFacts(convolves_in_tf32=True, prefers_channels_last=False)
    card = CARD
    weights: ClassVar = {
        name: Weights(
            url=url,
            sha256=sha256_prefix_from_url(url),
            # The license of the authors' release. torchvision declares none for the weights that it trained.
            license="" if name.endswith("_v2") else "bsd-3-clause",
            paper=PAPER.url,
            trained_on=TRAINED_ON[name.removesuffix("_v2")],
        )
        for name, url in URLS.items()
    }
    transform_class = RaftTransform
    settings: Settings
    Settings = Settings

    def get_stream_fields(self) -> StreamFields:
        fields = super().get_stream_fields()
        fields["model"] = f"raft {self.model_name}"
        fields["postprocess"] = crop_padding
        fields["estimate_untiled_bytes"] = estimate_volume_bytes
        return fields

    def build_model(self, checkpoint: Path) -> nn.Module:
        from .modeling_raft import load

        # If the checkpoint is for the other model size, the error suggests one of these `finetuned_on` values. When
        # RAFT runs as part of I3D, that setting does not exist, so nothing is suggested.
        others = {"sintel": False, "raft_small": True} if self.weights_setting == "weights" else {}
        is_small = self.model_name.startswith("raft_small")
        return load(checkpoint, is_small=is_small, updates=self.settings.num_flow_updates, others=others)


def estimate_volume_bytes(frame_shape: tuple[int, ...]) -> int:
    """Return the size of the float32 correlations of all pixel pairs, for two frames (3, H, W)."""
    num_pixels = math.prod(math.ceil(side / STRIDE) for side in frame_shape[1:])
    finest_bytes = 4 * num_pixels**2
    return finest_bytes + finest_bytes // 3  # each further level of the pyramid is a quarter of the previous level
