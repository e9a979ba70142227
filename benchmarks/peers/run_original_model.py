"""Runs a model of the reference tool as a plain script would: torchcodec, torchvision's transforms and eager PyTorch.

    python benchmarks/peers/run_original_model.py FEATURE WEIGHTS VIDEO OUTPUT.npy

ResNet, R(2+1)D, S3D and RAFT are torchvision's. No library has I3D, PWC-Net and VGGish, so their layers are ours.
"""

import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn.functional import interpolate, pad
from torchcodec.decoders import AudioDecoder, VideoDecoder
from torchvision import models
from torchvision.transforms.functional import center_crop, resize, to_pil_image, to_tensor

BATCH_SIZE = 8


def read_clips(video: str, size: int, step: int) -> Iterator[Tensor]:
    """Yield all complete clips, uint8 (size, 3, H, W)."""
    frames = []
    for frame in VideoDecoder(video, num_ffmpeg_threads=0):
        frames.append(frame)
        if len(frames) == size:
            yield torch.stack(frames)
            frames = frames[step:]


def load_weights(model: nn.Module, weights: Path, published_name: Callable[[str], str] = str) -> nn.Module:
    state = torch.load(weights)
    model.load_state_dict({name: state[published_name(name)] for name in model.state_dict()})
    return model.eval()


def run_resnet(weights: Path, video: str) -> Iterator[Tensor]:
    model = load_weights(models.resnet18(), weights)
    model.fc = nn.Identity()
    transform = models.ResNet18_Weights.IMAGENET1K_V1.transforms()
    for frames in read_clips(video, BATCH_SIZE, BATCH_SIZE):
        yield model(torch.stack([transform(to_pil_image(frame)) for frame in frames]))


def run_r21d(weights: Path, video: str) -> Iterator[Tensor]:
    model = load_weights(models.video.r2plus1d_18(), weights)
    model.fc = nn.Identity()
    transform = models.video.R2Plus1D_18_Weights.KINETICS400_V1.transforms()
    for clip in read_clips(video, 16, 16):
        yield model(transform(clip[None] / 255))


def run_s3d(weights: Path, video: str) -> Iterator[Tensor]:
    from video_features.models.s3d import to_kylemin_name

    model = load_weights(models.video.s3d(), weights, to_kylemin_name)
    model.classifier = nn.Identity()
    for clip in read_clips(video, 64, 64):
        resized = interpolate(clip / 255, scale_factor=224 / min(clip.shape[2:]), mode="bilinear")
        yield model(center_crop(resized, 224).transpose(0, 1)[None])


def run_i3d(weights: Path, video: str) -> Iterator[Tensor]:
    from video_features.models.i3d.modeling_i3d import InceptionI3d

    model = load_weights(InceptionI3d(3), weights)
    for clip in read_clips(video, 65, 64):  # the last frame is only for the flow stream
        frames = [to_tensor(center_crop(resize(to_pil_image(frame), 256), 224)) for frame in clip[:-1]]
        yield model(torch.stack(frames, dim=1)[None] * 2 - 1)


def run_raft(weights: Path, video: str) -> Iterator[Tensor]:
    from video_features.models.raft.modeling_raft import to_princeton_name
    from video_features.models.raft.padding import compute_padding

    model = load_weights(models.optical_flow.raft_large(), weights, to_princeton_name)
    for pair in read_clips(video, 2, 1):
        first, second = pad(pair / 255 * 2 - 1, compute_padding(*pair.shape[2:]), mode="replicate").chunk(2)
        yield center_crop(model(first, second, num_flow_updates=20)[-1], pair.shape[2:])


def run_pwc(weights: Path, video: str) -> Iterator[Tensor]:
    from video_features.models.pwc.modeling_pwc import PwcNet
    from video_features.models.pwc.rescaling import rescale_to_frame

    model = load_weights(PwcNet(), weights)
    for first, second in read_clips(video, 2, 1):
        flow, _ = model((model.encode(first[None]), model.encode(second[None])))
        yield torch.from_numpy(rescale_to_frame(flow.numpy(), first.shape))


def run_vggish(weights: Path, audio: str) -> Iterator[Tensor]:
    from video_features.models.vggish import log_mel
    from video_features.models.vggish.modeling_vggish import Vggish

    model = load_weights(Vggish(), weights)
    (samples,) = AudioDecoder(audio, sample_rate=16_000, num_channels=1).get_all_samples().data
    for windows in samples.unfold(0, size=15_600, step=15_360).split(BATCH_SIZE):
        yield model(torch.from_numpy(np.stack([log_mel(window) for window in windows.numpy()])))


FEATURES = {
    "resnet": run_resnet,
    "r21d": run_r21d,
    "s3d": run_s3d,
    "i3d": run_i3d,
    "raft": run_raft,
    "pwc": run_pwc,
    "vggish": run_vggish,
}


def main(feature: str, weights: str, video: str, output: str) -> None:
    with torch.inference_mode():
        np.save(output, torch.cat(list(FEATURES[feature](Path(weights), video))).numpy())


if __name__ == "__main__":
    main(*sys.argv[1:])
