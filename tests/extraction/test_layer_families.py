"""The feature maps and layers of many architectures, at a tiny size, against what their libraries return."""

import logging

import numpy as np
import pytest
import timm
import torch
import transformers
from torch import nn

from video_features import load
from video_features.extraction import ImageTransform

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("size", [(64, 96), (96, 64)], ids=["wide", "upright"])]

ONES, WIDTHS = (1, 1, 1, 1), (16, 32, 48, 64)
VIT = {"img_size": None, "depth": 2, "embed_dim": 32, "num_heads": 2}
SWIN = {"img_size": None, "depths": (2, 1, 1, 1), "embed_dim": 8, "num_heads": ONES, "window_size": 4}
# One model from each module of timm, with arguments that shrink it. `img_size` becomes that of the input.
TIMM_MODELS = {
    "beit_base_patch16_224": VIT,
    "cait_xxs24_224": VIT,
    "davit_tiny": {"depths": ONES, "embed_dims": WIDTHS, "num_heads": ONES},
    "deit_tiny_distilled_patch16_224": VIT,
    "densenet121": {"growth_rate": 4, "block_config": ONES},
    "dla46_c": {},
    "dpn48b": {"k_sec": ONES, "k_r": 32},
    "edgenext_xx_small": {"depths": ONES},
    "eva02_tiny_patch14_224": {**VIT, "patch_size": 16},
    "fasternet_t0": {"depths": ONES, "embed_dim": 8},
    "fastvit_t8": {"layers": ONES, "embed_dims": (8, 16, 32, 64)},
    "ghostnet_050": {},
    "hgnetv2_b0": {},
    "hiera_tiny_224": {"img_size": None, "embed_dim": 8, "stages": ONES},
    "inception_next_atto": {"depths": ONES, "dims": WIDTHS},
    "lcnet_035": {},
    "mobilevit_xxs": {},
    "pvt_v2_b0": {"depths": ONES, "embed_dims": WIDTHS, "num_heads": ONES},
    "regnety_002": {},
    "repghostnet_050": {},
    "repvit_m0_9": {"depth": ONES, "embed_dim": WIDTHS},
    "res2net50_26w_4s": {"layers": ONES, "channels": WIDTHS},
    "resnest14d": {"channels": WIDTHS},
    "resnetv2_18": {"layers": ONES, "channels": WIDTHS},
    "sam2_hiera_tiny": {"embed_dim": 8, "stages": ONES, "global_att_blocks": ()},
    "shvit_s1": {"depth": (1, 1, 1)},
    "skresnet18": {"layers": ONES, "channels": WIDTHS},
    "starnet_s050": {},
    "swiftformer_xs": {"layers": ONES, "embed_dims": WIDTHS},
    "swin_tiny_patch4_window7_224": SWIN,
    "swinv2_tiny_window8_256": SWIN,
    "test_byobnet": {},
    "test_convnext": {},
    "test_efficientnet": {},
    "test_mambaout": {},
    "test_nfnet": {},
    "test_resnet": {},
    "tiny_vit_5m_224": {"depths": ONES, "embed_dims": WIDTHS, "num_heads": ONES},
    "twins_svt_small": {"depths": ONES, "embed_dims": WIDTHS, "num_heads": ONES},
    "vit_base_patch16_siglip_224": VIT,
    "xcit_nano_12_p16_224": VIT,
}
# One of each layout: prefix tokens, shifted windows, reordered tokens, channels first and last, attention pooling.
TIMM_IN_CI = [
    "deit_tiny_distilled_patch16_224-upright",
    "swin_tiny_patch4_window7_224-upright",
    "swin_tiny_patch4_window7_224-wide",
    "hiera_tiny_224-upright",
    "test_resnet-upright",
    "test_convnext-wide",
    "test_mambaout-upright",
    "vit_base_patch16_siglip_224-upright",
]
ENCODER = {
    "hidden_size": 24,
    "num_hidden_layers": 2,
    "num_attention_heads": 2,
    "intermediate_size": 8,
    "patch_size": 16,
}
STAGES = {"depths": [1, 1, 1, 1], "hidden_sizes": list(WIDTHS)}
WINDOWS = {"depths": [2, 1, 1], "embed_dim": 8, "num_heads": [1, 1, 1], "window_size": 2}
TRANSFORMERS_MODELS = {
    "beit": ENCODER,
    "convnext": STAGES,
    "convnextv2": STAGES,
    "deit": ENCODER,
    "dinov3_vit": {**ENCODER, "num_register_tokens": 12},
    "hiera": {"depths": [1, 1, 1, 1], "embed_dim": 8},
    "ijepa": ENCODER,
    "poolformer": STAGES,
    "regnet": {**STAGES, "groups_width": 8},
    "resnet": STAGES,
    "swin": WINDOWS,
    "swinv2": WINDOWS,
    "vit": ENCODER,
}


@pytest.fixture(autouse=True)
def without_warnings(caplog):
    torch.manual_seed(0)
    with torch.no_grad():
        yield
    assert [record.message for record in caplog.get_records("call") if record.levelno >= logging.WARNING] == []


def make_frames(size):
    frames = np.random.default_rng(0).integers(0, 256, (3, *size, 3), np.uint8)
    return frames, torch.from_numpy(frames).permute(0, 3, 1, 2).contiguous() / 255


def check_tokens(feature, frames, expected, **settings):
    extractor = load(feature, pool="tokens", batch_size=3, device="cpu", runtime="torch", **settings)
    actual = extractor.extract(frames, source_fps=1).embeddings
    assert actual.shape == tuple(expected.shape)
    np.testing.assert_allclose(actual, expected, atol=1e-4 * float(expected.abs().max()))


@pytest.mark.sample(ci=2)
@pytest.mark.parametrize("name", TIMM_MODELS)
def test_last_feature_map_of_timm(name, size):
    options = {key: size if key == "img_size" else value for key, value in TIMM_MODELS[name].items()}
    model = timm.create_model(name, num_classes=0, **options).eval()
    frames, pixels = make_frames(size)
    features = model.forward_features(pixels)
    if features.dim() == 3:
        (last_stage,) = model.forward_intermediates(pixels, indices=1, intermediates_only=True)
        grid = last_stage.shape[2:]
        features = features[:, -grid.numel() :].unflatten(1, grid)
    elif getattr(model, "output_fmt", "NCHW") == "NCHW":
        features = features.permute(0, 2, 3, 1)
    # Within another module, the model cannot be asked for its feature map.
    module = model if size[0] < size[1] else nn.Sequential(model)
    check_tokens(module, frames, features, transform=ImageTransform(resize=size))


@pytest.mark.sample(ci=["convnext-wide", "dinov3_vit-upright", "hiera-upright", "swin-upright"])
@pytest.mark.parametrize("model_type", TRANSFORMERS_MODELS)
def test_first_layer_of_transformers(model_type, size, tmp_path):
    config = transformers.AutoConfig.for_model(model_type, **TRANSFORMERS_MODELS[model_type])
    if model_type != "dinov3_vit":  # it takes any size
        config.image_size = list(size)
    model = transformers.AutoModel.from_config(config).eval()
    model.save_pretrained(tmp_path)
    processor = transformers.ViTImageProcessor(size={"height": size[0], "width": size[1]}, do_normalize=False)
    processor.save_pretrained(tmp_path)
    frames, pixels = make_frames(size)
    output = model(pixels, output_hidden_states=True)
    state = output.get("reshaped_hidden_states", output.hidden_states)[1]
    if state.dim() == 3:
        rows, columns = size[0] // config.patch_size, size[1] // config.patch_size
        state = state[:, -rows * columns :].unflatten(1, (rows, columns))
    elif model_type != "hiera":  # its channels are already last
        state = state.permute(0, 2, 3, 1)
    check_tokens("hf_image", frames, state, model=str(tmp_path), layer=1)
