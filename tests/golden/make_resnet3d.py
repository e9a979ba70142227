"""Record what the authors' own SlowFast and I3D-ResNet50 compute.

    PYTHONPATH=tests python tests/golden/make_resnet3d.py MIRROR

MIRROR holds a git repository `OWNER+NAME/repo` for each of these:

    facebookresearch/pytorchvideo                      f3142bb05cdb   its networks and their keys
    linjieli222/HERO_Video_Feature_Extractor           edcc012a655f   features of frames, from a checkpoint of Caffe2
    Tushar-N/pytorch-resnet3d                          8d3e1da2c2bb   converts a checkpoint of Caffe2; logits
    GowthamGottimukkala/I3D_Feature_Extraction_resnet  4cd6a1d98160   features of frames

Their code runs unchanged but for what needs a GPU, a file or a library that is gone. It needs fvcore, yacs, iopath and
simplejson. All networks have stand-in weights, see `tests/support/models/synthetic_weights.py`.
"""

import io
import itertools
import json
import re
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import ModuleType
from typing import Any

import numpy as np
import PIL.Image
import torch

from support.models import published_forms, synthetic_weights
from video_features.cli.demo import packaged_video
from video_features.media import iter_frames, open_source

HERE = Path(__file__).parent
HERO_FRAMES = 100  # at 30 fps: a row of 2 s, and another one that is padded
I3D_FRAMES = 34
# Names of tensors in PyTorch → of blobs in Caffe2. The authors' code, which converts blobs to tensors, checks them.
TENSORS = {"weight": "w", "bias": "b", "bn.weight": "bn_s", "bn.bias": "bn_b", "bn.running_mean": "bn_rm"}
TENSORS["bn.running_var"] = "bn_riv"
OUTSIDE = {"conv1": "conv1", "bn1": "res_conv1", "fc": "pred"}
LAST_BLOCKS = {"2": 2, "3": 3, "4": 5}


def main(mirror: Path) -> None:
    torch.Tensor.cuda = lambda self, *_, **__: self  # type: ignore[method-assign]
    torch.nn.Module.cuda = lambda self, *_, **__: self  # type: ignore[method-assign]
    found: dict[str, Any] = {}
    blobs: dict[str, Any] = {}
    with tempfile.TemporaryDirectory() as folder, torch.inference_mode():
        code = Path(folder)
        slowfast_of_pytorchvideo(unpacked(mirror, "facebookresearch+pytorchvideo", code, "pytorchvideo"), found)
        parts = [f"slowfast/{part}" for part in ("slowfast", "configs", "extract_feature")]
        hero = unpacked(mirror, "linjieli222+HERO_Video_Feature_Extractor", code, *parts)
        features_of_hero(hero / "slowfast", found, blobs)
        converter = unpacked(mirror, "Tushar-N+pytorch-resnet3d", code)
        parts = ["extract_features.py", "resnet.py"]
        extractor = unpacked(mirror, "GowthamGottimukkala+I3D_Feature_Extraction_resnet", code, *parts)
        features_of_i3d(converter, extractor, found, blobs)
    np.savez_compressed(HERE / "resnet3d.npz", **found)


def unpacked(mirror: Path, name: str, folder: Path, *paths: str, commit: str = "HEAD") -> Path:
    """Unpack files of a repository and return their folder."""
    command = ["git", "-C", str(mirror / name / "repo"), "archive", commit, *paths]
    with tarfile.open(fileobj=io.BytesIO(subprocess.check_output(command))) as archive:
        archive.extractall(folder / name, filter="data")
    return folder / name


def filled(network: torch.nn.Module) -> dict[str, list[int]]:
    """Give a network stand-in weights. Returns {name: shape} of its tensors."""
    shapes = {name: list(tensor.shape) for name, tensor in network.state_dict().items()}
    network.load_state_dict(
        {
            name: torch.from_numpy(np.asarray(synthetic_weights.tensor(name, tuple(shape))))
            for name, shape in shapes.items()
        }
    )
    network.eval()
    return shapes


def slowfast_of_pytorchvideo(code: Path, found: dict[str, Any]) -> None:
    sys.path.insert(0, str(code))
    from pytorchvideo.models.hub import slowfast

    # Not in the hub. The arguments are those of SlowFast's configs/Kinetics/pytorchvideo/SLOWFAST_4x16_R50.yaml; the
    # network has the 34.48 million parameters that the model zoo states.
    slowfast_4x16_r50 = partial(
        slowfast._slowfast,
        model_depth=50,
        slowfast_fusion_conv_kernel_size=(5, 1, 1),
        slowfast_fusion_conv_stride=(8, 1, 1),
        head_pool_kernel_sizes=((4, 7, 7), (32, 7, 7)),
    )
    cases: dict[str, tuple[Callable[[], torch.nn.Module], int, int, tuple[int, ...]]] = {
        "slowfast_r50": (slowfast.slowfast_r50, 32, 8, (224, 256)),
        "slowfast_4x16_r50": (slowfast_4x16_r50, 32, 4, (224,)),
        "slowfast_r101": (slowfast.slowfast_r101, 32, 8, ()),
        "slowfast_16x8_r101_50_50": (slowfast.slowfast_16x8_r101_50_50, 64, 16, (224,)),
    }
    keys = {}
    for name, (build, frames, slow_frames, sides) in cases.items():
        network = build()
        keys[name] = filled(network)
        pooled: list[torch.Tensor] = []
        network.blocks[5].register_forward_hook(lambda *given, into=pooled: into.append(given[2].mean((2, 3, 4))))  # type: ignore[index, union-attr]
        for side in sides:
            clip = torch.from_numpy(synthetic_weights.network_input(name, (1, 3, frames, side, side), -2, 2))
            slow = clip.index_select(2, torch.linspace(0, frames - 1, slow_frames).long())  # PackPathway's
            found[f"{name}_{side}/logits"] = network([slow, clip]).numpy()
            found[f"{name}_{side}/features"] = pooled.pop().numpy()
    keys["slow_r50"] = record_slow(found)
    (HERE / "slowfast_keys.json").write_text(json.dumps(keys))


def record_slow(found: dict[str, Any]) -> dict[str, list[int]]:
    """Record Slow-R50's features of 64 frames, and return {name: shape} of its tensors."""
    from pytorchvideo.models.hub import slow_r50

    model = slow_r50()
    shapes = filled(model)
    frames = torch.from_numpy(synthetic_weights.network_input("slow", (64, 256, 256, 3), 0, 256).astype(np.uint8))
    clip = frames[torch.linspace(0, 63, 8).long()].permute(3, 0, 1, 2)  # as UniformTemporalSubsample
    model.blocks[5].proj = torch.nn.Identity()
    found["slow_r50/features"] = model((clip[None] / 255 - 0.45) / 0.225).numpy()
    return shapes


def features_of_hero(code: Path, found: dict[str, Any], blobs: dict[str, Any]) -> None:
    """The features of frames, as `extract_feature/extract.py` computes them after FFmpeg."""
    sys.path[:0] = [str(code), str(code / "extract_feature")]
    for name in ("pandas", "ffmpeg", "yuv_reader", "detectron2", "detectron2.layers"):  # of videos, and of detection
        sys.modules[name] = ModuleType(name)
    sys.modules["yuv_reader"].read_yuv420p = sys.modules["detectron2.layers"].ROIAlign = None  # type: ignore[attr-defined]
    import preprocessing
    import slowfast.utils.checkpoint as checkpoint
    from slowfast.config.defaults import get_cfg
    from slowfast.models.video_model_builder import SlowFastModel
    from video_loader import pack_pathway_output

    preprocessing.Normalize.__init__.__defaults__ = (torch.device("cpu"),)
    config = get_cfg()
    config.merge_from_file(str(code / "configs/Kinetics/c2/extract_SLOWFAST_8x8_R50.yaml"))
    network = SlowFastModel(config).eval()
    names = [name for name in network.state_dict() if not name.endswith("num_batches_tracked")]
    shapes = {name: list(tensor.shape) for name, tensor in network.state_dict().items()}
    blobs["slowfast_r50"] = {blob_of_slowfast(name): (name, shapes[name]) for name in names}
    save_blobs(blobs)
    with tempfile.TemporaryDirectory() as folder:
        path = published_forms.write("caffe2", "slowfast_r50", Path(folder))
        checkpoint.load_checkpoint(str(path), network, data_parallel=False, convert_from_caffe2=True)
    loaded = network.state_dict()
    assert all(
        np.array_equal(loaded[name].numpy(), synthetic_weights.tensor(name, tuple(shapes[name]))) for name in names
    )

    frames = torch.from_numpy(
        synthetic_weights.network_input("hero", (HERO_FRAMES, 224, 224, 3), 0, 256).astype(np.uint8)
    )
    prepare = preprocessing.Preprocessing("3d", config, target_fps=30, size=224, clip_len="2")
    clips = prepare(frames, {"fps": 30, "duration": HERO_FRAMES / 30}).float().permute(0, 4, 1, 2, 3)
    found["hero/features"] = network(pack_pathway_output(config, prepare.norm(clips / 255.0))).numpy()


def blob_of_slowfast(name: str) -> str:
    """Map a name of PySlowFast to that of Caffe2's blob."""
    name, tensor = re.fullmatch(r"(.*?)[._]?((?:bn\.)?\w+)", name).groups()  # type: ignore[union-attr]
    tensor = TENSORS[tensor]
    if match := re.fullmatch(r"s(\d)_fuse(?:\.conv_f2s)?", name):
        place = "pool1" if match[1] == "1" else f"res{match[1]}_{LAST_BLOCKS[match[1]]}_branch2c_bn"
        return f"t_{place}_subsample_{tensor}"
    if name == "head.projection":
        return f"pred_{tensor}"
    stage, pathway, part = re.fullmatch(r"s(\d)\.pathway(\d)_(.+)", name).groups()  # type: ignore[union-attr]
    prefix = "t_" if pathway == "1" else ""
    if stage == "1":
        return f"{prefix}{'conv1' if part == 'stem.conv' else 'res_conv1'}_{tensor}"
    return f"{prefix}res{stage}_{part.removeprefix('res').replace('branch2.', 'branch2').replace('.', '_')}_{tensor}"


def features_of_i3d(converter: Path, extractor: Path, found: dict[str, Any], blobs: dict[str, Any]) -> None:
    """The logits of the network with non-local blocks, and the features of a video's frames from the one without."""
    sys.path.insert(0, str(converter))
    from models.resnet import I3Res50

    for name in ("baseline", "nonlocal"):
        network = I3Res50(use_nl=name == "nonlocal").eval()
        shapes = {key: list(tensor.shape) for key, tensor in network.state_dict().items()}
        kept = {key: shape for key, shape in shapes.items() if not key.endswith("num_batches_tracked")}
        blobs[f"i3d_{name}"] = {blob_of_i3d(key): (key, shape) for key, shape in kept.items()}
        save_blobs(blobs)
        source = published_forms.write("caffe2", f"i3d_{name}", converter).replace(converter / f"{name}.pkl")
        command = [sys.executable, "-m", "utils.convert_weights", str(source), str(source.with_suffix(".pth"))]
        subprocess.run(command, cwd=converter, check=True, stdout=subprocess.DEVNULL)
        state = torch.load(source.with_suffix(".pth"), weights_only=False)
        assert state.keys() == kept.keys()
        network.load_state_dict(state, strict=False)
    clip = torch.from_numpy(synthetic_weights.network_input("i3d_nonlocal", (1, 3, 16, 224, 224), -1, 1))
    found["i3d_nonlocal/logits"] = network({"frames": clip})[0].numpy()

    sys.path.insert(0, str(extractor))
    sys.modules["natsort"] = ModuleType("natsort")
    sys.modules["natsort"].natsorted = partial(sorted, key=lambda name: int(Path(name).stem))  # type: ignore[attr-defined]
    PIL.Image.ANTIALIAS = PIL.Image.Resampling.LANCZOS  # type: ignore[attr-defined]  # its name before Pillow 10
    import extract_features
    import resnet

    network = resnet.I3Res50(use_nl=False).eval()
    network.load_state_dict(torch.load(converter / "baseline.pth", weights_only=False), strict=False)
    pictures = extractor / "pictures"
    pictures.mkdir()
    with open_source(packaged_video("carphone_pristine")) as video:
        for k, frame in enumerate(itertools.islice(iter_frames(video), I3D_FRAMES)):
            PIL.Image.fromarray(frame.rgb).save(pictures / f"{k}.png")
    features = extract_features.run(network, 16, str(pictures), 1, "center_crop")  # (rows, crops, 2048)
    found["i3d_resnet50/features"] = features[:, 0]


def blob_of_i3d(name: str) -> str:
    """Map a name of I3Res50 to that of Caffe2's blob."""
    module, _, tensor = name.rpartition(".")
    is_norm = "bn" in module or module.endswith("downsample.1")
    tensor = TENSORS[f"bn.{tensor}" if is_norm else tensor]
    if module in OUTSIDE:
        return f"{OUTSIDE[module]}_{tensor}"
    layer, block, part = re.fullmatch(r"layer(\d)\.(\d)\.(.+)", module).groups()  # type: ignore[union-attr]
    if part.startswith("nl."):
        middle = "" if is_norm else f"{part.removeprefix('nl.')}_"
        return f"nonlocal_conv{int(layer) + 1}_{block}_{middle}{tensor}"
    branch = "branch1" if part.startswith("downsample") else f"branch2{'abc'[int(part[-1]) - 1]}"
    return f"res{int(layer) + 1}_{block}_{branch}_{tensor}"


def save_blobs(blobs: dict[str, Any]) -> None:
    (HERE / "caffe2_blobs.json").write_text(json.dumps(blobs))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
