"""Prepares the benchmarks of tests/support/models/family_cases.py for precision.py and gpu.py."""

import sys
from dataclasses import dataclass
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
from support.models.family_cases import FAMILIES, Benchmark

BIKES = "bikes"  # 640×272, 250 frames at 25 fps
BUNNY = "bigbuckbunny"  # 1280×720, 132 frames at 25 fps, 5.1 audio
CARPHONE = "carphone_pristine"  # 176×144, 120 frames at 29.97 fps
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


@dataclass(frozen=True, kw_only=True)
class Case(Benchmark):
    """A benchmark of a feature, which can write its weights and its input."""

    name: str
    feature: str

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


CASES = {
    name: Case(name=name, feature=feature, **vars(benchmark))
    for feature, cases in FAMILIES.items()
    for name, benchmark in cases.benchmarks.items()
}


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
