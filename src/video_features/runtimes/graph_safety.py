"""Which models may be replayed as CUDA graphs.

A graph replays the addresses that it captured, and runs no Python. If a module replaces a tensor between passes, as
w2v-BERT replaces its rotary table when the input length changes, a replay silently reads freed memory. Verifying a new
graph cannot detect that, so every module of a model must be listed here.

Before you list a class, read its forward pass and the functions that it calls. They must not keep a tensor or any
other state between passes, except in a cache that never evicts.
"""

from torch import nn

# {package: Python modules, which stand for all their classes, and single classes}
STATELESS_CODE = {
    "video_features.extraction": ("layers.token_pooling", "predictions.heads"),
    "video_features.models": (
        "_patches.modeling_patches",
        "_resnet3d.modeling_resnet3d",
        "clip.modeling_clip.ImageEncoder",
        "i3d.modeling_i3d",
        "i3d_resnet50.modeling_i3d_resnet50",
        "pwc.modeling_pwc",
        "raft.modeling_raft",
        "shots.modeling_shots",
        "slowfast.modeling_slowfast",
        "sscd.modeling_sscd",
        "synchformer.modeling_synchformer",
        "vggish.modeling_vggish",
        "videomae_v2.modeling_videomae_v2",
    ),
    "torch.nn.modules": (
        "activation",
        "batchnorm",
        "container",
        "conv",
        "dropout",
        "flatten",
        "instancenorm",
        "linear",
        "normalization",
        "padding",
        "pooling",
        "sparse",
    ),
    "torchvision": (
        "models.optical_flow.raft",  # `CorrBlock` keeps its pyramid, but `modeling_raft` never calls it
        "models.resnet",
        "models.swin_transformer",
        "models.video.mvit",
        "models.video.resnet",
        "models.video.s3d",
        "models.video.swin_transformer",
        "ops.misc",
        "ops.stochastic_depth",
    ),
    "open_clip": (
        "layers",
        "model.CLIP",
        "modified_resnet",
        "transformer.Attention",
        "transformer.ResidualAttentionBlock",
        "transformer.Transformer",
        "transformer.VisionTransformer",
    ),
    "timm": (
        "layers.adaptive_avgmax_pool",
        "layers.conv2d_same.Conv2dSame",
        "layers.linear",
        "layers.norm_act.BatchNormAct2d",
        "models._efficientnet_blocks",
        "models.efficientnet.EfficientNet",
        "models.resnet",
    ),
}
STATELESS_NAMES = frozenset(f"{package}.{name}" for package, names in STATELESS_CODE.items() for name in names)


def find_graph_obstacle(model: nn.Module) -> str | None:
    """Return why the model must not be replayed as a CUDA graph, or None if it may be."""
    for module in model.modules():
        source, name = type(module).__module__, type(module).__name__
        if source not in STATELESS_NAMES and f"{source}.{name}" not in STATELESS_NAMES:
            return f"{name} is not known to be stateless"
        if module._forward_hooks or module._forward_pre_hooks or "forward" in vars(module):
            return f"{name} has a hook or a replaced forward method"
    return None
