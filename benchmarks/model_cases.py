"""One short extraction for each model family, for precision.py and gpu.py. None needs a download."""

from __future__ import annotations

import sys
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import av
import timm
import torch
from torchvision.models import get_model

from video_features.cli.demo import packaged_video
from video_features.models.registry import family
from video_features.models.shots.modeling_shots import TransNetV2
from video_features.settings.parsing import get_setting_names

sys.path.append(str(Path(__file__).parents[1] / "tests"))
from support.models import synthetic_weights

BIKES = "bikes"  # 640×272, 250 frames at 25 fps
BUNNY = "bigbuckbunny"  # 1280×720, 132 frames at 25 fps, 5.1 audio
CARPHONE = "carphone_pristine"  # 176×144, 120 frames at 29.97 fps
LITE0 = "tf_efficientnet_lite0"  # its trained weights come with the extra `dev`
SQUARE_SIDE = 144  # pixels
AUDIO_LOOPS = 12
FLOW_FEATURES = ("raft", "pwc")
# Overrides of each processor's defaults. CLAP's default is for its other model, which fuses several spectrograms.
PROCESSORS: dict[str, dict[str, Any]] = {
    "ClapFeatureExtractor": {"truncation": "rand_trunc"},
    "PeVideoVideoProcessor": {
        **dict.fromkeys(("do_resize", "do_rescale", "do_normalize"), True),
        "size": {"height": 336, "width": 336},
        "image_mean": [0.5] * 3,
        "image_std": [0.5] * 3,
    },
}


@dataclass(frozen=True)
class Case:
    """A feature, its weights and its input.

    Attributes:
        name: Selects the case on the command line.
        label: Names it in tables.
        end_seconds: How much of the input is extracted.
        settings: The feature's settings, without `weights`.
        checkpoints: The synthetic weights, as {key in `weights`, or "": (family, checkpoint name)}.
        input: "bikes", "audio" (Big Buck Bunny's, looped) or "square" (the center of carphone, for cheap flow).
        hf_classes: The transformers model and processor classes from which to build a random checkpoint.
        configuration: Overrides of that model's default configuration.
    """

    name: str
    label: str
    feature: str
    end_seconds: float
    settings: dict[str, Any] = field(default_factory=dict)
    checkpoints: dict[str, tuple[str, str]] = field(default_factory=dict)
    input: str = BIKES
    hf_classes: tuple[str, ...] = ()
    configuration: dict[str, Any] = field(default_factory=dict)

    def prepare(self, folder: Path) -> None:
        """Write the weights and the input, unless they exist."""
        for key, checkpoint in self.checkpoints.items():
            if not (path := self._weights_path(folder, key)).exists():
                torch.save(create_state_dict(*checkpoint), path)
        if self.hf_classes and not (folder / self.name).exists():
            save_random_checkpoint(folder / self.name, self.configuration, *self.hf_classes)
        if (source := self.source(folder)).exists():
            return
        if self.input == "square":
            crop_to_square(packaged_video(CARPHONE), source)
        else:
            loop_stream(packaged_video(BUNNY), source, AUDIO_LOOPS, "audio")

    def source(self, folder: Path) -> Path:
        return packaged_video(BIKES) if self.input == BIKES else folder / f"{self.input}.mp4"

    def all_settings(self, folder: Path, runtime: str) -> dict[str, Any]:
        """Return the settings with the weights, and with `runtime` if the feature has that setting."""
        weights: Any = {key: str(self._weights_path(folder, key)) for key in self.checkpoints}
        settings = {**self.settings}
        if self.hf_classes:
            settings["model_name"] = str(folder / self.name)
        if weights:
            settings["weights"] = weights.get("", weights)
        if "runtime" in get_setting_names(family(self.feature).Settings):
            settings["runtime"] = runtime
        return settings

    def _weights_path(self, folder: Path, key: str) -> Path:
        return folder / f"{'_'.join(self.checkpoints[key])}.pth"


def _synthetic(feature: str, label: str, seconds: float, checkpoint: tuple[str, str], **settings: Any) -> Case:
    return Case(feature, label, feature, seconds, settings, {"": checkpoint})


_CASES = [
    Case("lite0", f"timm {LITE0}", "timm", 4, {"model_name": LITE0}),
    Case("resnet18", "resnet18", "resnet", 4, {"model_name": "resnet18"}, {"": ("resnet", "resnet18")}),
    Case("resnet50", "resnet50", "resnet", 2, {"model_name": "resnet50"}, {"": ("resnet", "resnet50")}),
    _synthetic("clip", "clip ViT-B/32", 2, ("clip", "clip_ViT-B_32"), model_name="ViT-B/32"),
    _synthetic("r21d", "r21d", 5.2, ("r21d", "r2plus1d_18_16_kinetics")),
    _synthetic("s3d", "s3d", 10, ("s3d", "s3d")),
    _synthetic("torchvision_video", "torchvision_video r3d_18", 5.2, ("torchvision", "r3d_18"), model_name="r3d_18"),
    _synthetic("slowfast", "slowfast_r50", 5.12, ("slowfast", "slowfast_r50"), extraction_fps=25),
    _synthetic("i3d_resnet50", "i3d_resnet50", 1.28, ("caffe2", "i3d_baseline")),
    _synthetic(
        "videomae_v2",
        "videomae_v2 small (step 16)",
        1.28,
        ("videomae_v2", "vit_small_patch16_224"),
        model_name="vit_small_patch16_224",
        step_size=16,
    ),
    _synthetic("synchformer", "synchformer", 0.96, ("synchformer", "visual_encoder")),
    Case("shots", "shots", "shots", 4),
    _synthetic("sscd", "sscd", 1, ("sscd", "disc_mixup")),
    Case("i3d_rgb", "i3d rgb", "i3d", 10, {"streams": "rgb"}, {"rgb": ("i3d", "i3d_rgb")}),
    Case(
        "i3d_flow",
        "i3d flow (stack 24, step 8)",
        "i3d",
        1.25,
        {"streams": "flow", "stack_size": 24, "step_size": 8},
        {"flow": ("i3d", "i3d_flow"), "raft": ("raft", "raft")},
        input="square",
    ),
    _synthetic("raft", "raft", 0.16, ("raft", "raft")),
    _synthetic("pwc", "pwc", 0.24, ("pwc", "pwc")),
    Case("vggish", "vggish", "vggish", 30, checkpoints={"": ("vggish", "vggish")}, input="audio"),
    Case(
        "vjepa2",
        "hf_video V-JEPA 2 ViT-L (16 frames)",
        "hf_video",
        0.64,
        {"stack_size": 16, "extraction_fps": 25},
        hf_classes=("VJEPA2Model", "VJEPA2VideoProcessor"),
    ),
    Case(
        "videomae",
        "hf_video VideoMAE-B",
        "hf_video",
        1.28,
        {"extraction_fps": 25},
        hf_classes=("VideoMAEForPreTraining", "VideoMAEVideoProcessor"),
    ),
    Case("dinov2", "hf_image DINOv2-B", "hf_image", 0.64, hf_classes=("Dinov2Model", "BitImageProcessor")),
    Case("clap", "hf_audio CLAP", "hf_audio", 20, input="audio", hf_classes=("ClapModel", "ClapFeatureExtractor")),
    Case(
        "wavlm",
        "hf_audio WavLM-B",
        "hf_audio",
        20.005,  # one full window
        input="audio",
        hf_classes=("WavLMModel", "Wav2Vec2FeatureExtractor"),
    ),
]
CASES = {case.name: case for case in _CASES}


def create_state_dict(family_name: str, checkpoint: str) -> dict[str, torch.Tensor]:
    """Return the tests' synthetic weights, or seeded random ones for models that have none."""
    if family_name == "caffe2":
        return synthetic_weights.converted(checkpoint)
    builders = {"timm": timm.create_model, "torchvision": get_model, "shots": lambda name: TransNetV2()}
    if family_name not in builders:
        return synthetic_weights.state_dict(family_name, checkpoint)
    torch.manual_seed(0)
    return builders[family_name](checkpoint).state_dict()


def save_random_checkpoint(folder: Path, configuration: dict[str, Any], model: str, *processors: str) -> None:
    """Save a transformers model with random weights, and its processors, given their class names."""
    import transformers

    torch.manual_seed(0)
    model_class = getattr(transformers, model)
    model_class(model_class.config_class(**configuration)).save_pretrained(folder)
    for name in processors:
        getattr(transformers, name)(**PROCESSORS.get(name, {})).save_pretrained(folder)


def loop_stream(source: Path, target: Path, times: int, kind: str) -> Path:
    """Repeat the first "video" or "audio" stream by stream copy. Unlike `harness.looped`, this needs no ffmpeg."""
    with av.open(str(target), "w") as output:
        copy = None
        for loop in range(times):
            with av.open(str(source)) as container:
                stream = getattr(container.streams, kind)[0]
                copy = copy or output.add_stream_from_template(stream)
                offset = loop * stream.duration
                for packet in container.demux(stream):
                    if packet.dts is None:
                        continue
                    packet.pts += offset
                    packet.dts += offset
                    packet.stream = copy
                    output.mux(packet)
    return target


def crop_to_square(source: Path, target: Path) -> None:
    with av.open(str(source)) as container, av.open(str(target), "w") as output:
        stream = output.add_stream("libx264", rate=container.streams.video[0].average_rate)
        stream.width, stream.height, stream.pix_fmt = SQUARE_SIDE, SQUARE_SIDE, "yuv420p"
        stream.bit_rate = 2_000_000
        for frame in container.decode(video=0):
            left, top = (frame.width - SQUARE_SIDE) // 2, (frame.height - SQUARE_SIDE) // 2
            rgb = frame.to_ndarray(format="rgb24")[top : top + SQUARE_SIDE, left : left + SQUARE_SIDE]
            output.mux(stream.encode(av.VideoFrame.from_ndarray(rgb.copy(), format="rgb24")))
        output.mux(stream.encode())
