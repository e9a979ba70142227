"""Record the features that the code behind published benchmarks makes of real videos, on stand-in weights.

    PYTHONPATH=tests python tests/golden/make_recipes.py MIRROR

MIRROR holds a git repository `OWNER+NAME/repo` for each of these:

    Finspire13/pytorch-i3d-feature-extraction          d7f54526eba5   thumos14-i3d
    OpenGVLab/VideoMAEv2                               29eab1e8a588   openTAD-videomae
    GowthamGottimukkala/I3D_Feature_Extraction_resnet  4cd6a1d98160   ucfcrime-i3d-tencrop
    linjieli222/HERO_Video_Feature_Extractor           edcc012a655f   qvhighlights
    hkchengrex/MMAudio                                 974010a026c7   mmaudio
    v-iashin/video_features                            a2f61b7a4cf0   OpenAI's network of CLIP, for both

Their code decodes, samples, resizes and crops by itself, and runs unchanged but for what needs a GPU or a library that
is gone. It needs ffmpeg, natsort, fvcore, yacs, iopath, simplejson, einops, the Python package ffmpeg-python, and the
extra `tvl1`.

`recipes.npz`: RECIPE/VIDEO/OUTPUT, the rows of the first seconds that `CASES` states.
`tests/settings/recipes/test_recipe_parity.py` compares them with ours.
"""

import itertools
import subprocess
import sys
import tempfile
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

import numpy as np
import numpy.typing as npt
import PIL.Image
import torch
from torch import Tensor, nn

from golden.make_resnet3d import filled, unpacked
from golden.make_videomae_v2 import transform_of
from support.models import published_forms, synthetic_weights
from video_features.cli.demo import packaged_video

sys.path.append(str(Path(__file__).parents[2] / "benchmarks"))
from model_cases import loop_stream

HERE = Path(__file__).parent
# Seconds of each video. All of `carphone_pristine` has 120 frames at 29.97 fps; the others have 25 fps.
CASES: dict[str, dict[str, float | None]] = {
    "thumos14-i3d": {"bikes": 0.88, "bigbuckbunny": 0.88},
    "thumos14-i3d-flow": {"carphone_pristine": 0.6, "bikes": 0.72},
    "openTAD-videomae": {"bikes": 0.88, "bigbuckbunny": 0.88},
    "ucfcrime-i3d-tencrop": {"bikes": 0.8, "carphone_pristine": 0.8},
    "qvhighlights": {"bikes": 2.8, "carphone_pristine": None},
    "qvhighlights-clip": {"bikes": None, "bigbuckbunny": None},
    "mmaudio": {"bikes": None, "carphone_pristine": None},  # see `eight_seconds`
}
EVERY = 12  # of the values of a row of `Thumbnails`, to keep the file small


class Thumbnails(nn.Module):
    """Stands in for Synchformer, which takes minutes: a row is a small picture of each two frames.

    Clips (B, 3, 16, 224, 224) → (B, 8, 768)
    """

    def forward(self, clips: Tensor) -> Tensor:
        return nn.functional.adaptive_avg_pool3d(clips, (8, 16, 16)).transpose(1, 2).flatten(2)


def small_clip() -> dict[str, Tensor]:
    """Return stand-in weights, in OpenAI's format, of a small CLIP for pictures of 378 pixels, as MMAudio's is."""
    width, patch, side = 64, 14, 27
    shapes: dict[str, tuple[int, ...]] = {
        "visual.class_embedding": (width,),
        "visual.positional_embedding": (side**2 + 1, width),
        "visual.proj": (width, width),
        "visual.conv1.weight": (width, 3, patch, patch),
        "positional_embedding": (77, width),
        "text_projection": (width, width),
        "logit_scale": (),
        "token_embedding.weight": (49408, width),
    }
    norms = ["visual.ln_pre", "visual.ln_post", "ln_final"]
    for block in ("visual.transformer.resblocks.0", "visual.transformer.resblocks.1", "transformer.resblocks.0"):
        norms += [f"{block}.ln_1", f"{block}.ln_2"]
        linear = {"attn.out_proj": (width, width), "mlp.c_fc": (4 * width, width), "mlp.c_proj": (width, 4 * width)}
        shapes |= {f"{block}.{name}.weight": shape for name, shape in linear.items()}
        shapes |= {f"{block}.{name}.bias": shape[:1] for name, shape in linear.items()}
        shapes |= {f"{block}.attn.in_proj_weight": (3 * width, width), f"{block}.attn.in_proj_bias": (3 * width,)}
    shapes |= {f"{norm}.{part}": (width,) for norm in norms for part in ("weight", "bias")}
    return {name: torch.from_numpy(np.asarray(synthetic_weights.tensor(name, shape))) for name, shape in shapes.items()}


def main(mirror: Path) -> None:
    torch.Tensor.cuda = lambda self, *_, **__: self  # type: ignore[method-assign]
    torch.nn.Module.cuda = lambda self, *_, **__: self  # type: ignore[method-assign]
    PIL.Image.ANTIALIAS = PIL.Image.Resampling.LANCZOS  # type: ignore[attr-defined]  # its name before Pillow 10
    found: dict[str, Any] = {}
    with tempfile.TemporaryDirectory() as folder, torch.inference_mode():
        code = Path(folder)
        openai = unpacked(mirror, "v-iashin+video_features", code, "models/clip/clip_src/model.py")
        sys.modules["openai_clip"] = loaded(openai / "models/clip/clip_src/model.py")
        parts = ["clip", *(f"slowfast/{part}" for part in ("slowfast", "configs", "extract_feature"))]
        hero = unpacked(mirror, "linjieli222+HERO_Video_Feature_Extractor", code, *parts)
        clip_of_hero(hero, found)
        slowfast_of_hero(hero, found)
        i3d_of_thumos(unpacked(mirror, "Finspire13+pytorch-i3d-feature-extraction", code, "*.py"), found)
        videomae_of_thumos(unpacked(mirror, "OpenGVLab+VideoMAEv2", code, "models", "extract_tad_feature.py"), found)
        ten_crops(unpacked(mirror, "GowthamGottimukkala+I3D_Feature_Extraction_resnet", code, "*.py"), found)
        mmaudio(unpacked(mirror, "hkchengrex+MMAudio", code, "mmaudio"), found)
    np.savez_compressed(HERE / "recipes.npz", **found)


def cases(recipe: str, folder: Path) -> list[tuple[str, Path]]:
    """Return the names and the paths of a recipe's videos."""
    return [(name, cut(name, seconds, folder)) for name, seconds in CASES[recipe].items()]


def cut(name: str, seconds: float | None, folder: Path) -> Path:
    """Return the path of a video, or of its first seconds, encoded again without loss."""
    path = packaged_video(name)
    if seconds is None:
        return path
    options = ["-t", str(seconds), "-an", "-c:v", "libx264", "-qp", "0", str(folder / f"{name}.mp4")]
    subprocess.run(["ffmpeg", "-v", "error", "-y", "-i", str(path), *options], check=True)
    return folder / f"{name}.mp4"


def eight_seconds(name: str, folder: Path) -> Path:
    """Return the path of a video that is long enough for MMAudio: `carphone_pristine` twice in a row."""
    return loop_stream(packaged_video(name), folder / f"{name}.mp4", 1 if name == "bikes" else 2, "video")


def write_pictures(video: Path, folder: Path, name: str, *options: str) -> None:
    """Write the frames of a video as pictures without loss, whatever their names end in."""
    folder.mkdir(parents=True)
    command = ["ffmpeg", "-v", "error", "-i", str(video), *options, "-start_number", "0", "-f", "image2"]
    subprocess.run([*command, "-c:v", "png", str(folder / name)], check=True)


def loaded(path: Path, *names: str) -> ModuleType:
    """Import a module of the authors' code, without those of the same name that were imported before."""
    for name in (path.stem, *names):
        sys.modules.pop(name, None)
    sys.path.insert(0, str(path.parent))
    return __import__(path.stem)


def clip_of_openai(state: dict[str, Tensor]) -> Any:
    """Build OpenAI's network, which rounds weights to float16, and load them again."""
    network = sys.modules["openai_clip"].build_model(dict(state)).float().eval()
    network.load_state_dict(state)
    return network


def clip_of_hero(code: Path, found: dict[str, Any]) -> None:
    """What `clip/extract.py --clip_len 2` does."""
    network = clip_of_openai(synthetic_weights.state_dict("clip", "clip_ViT-B_32"))
    loader = loaded(code / "clip" / "video_loader.py")
    prepare = loaded(code / "clip" / "preprocessing.py").Preprocessing()
    for name, path in cases("qvhighlights-clip", code):
        (code / "videos.csv").write_text(f"video_path,feature_path\n{path},{code}/none.npz\n")
        data = loader.VideoLoader(code / "videos.csv", framerate=1 / 2, size=224, centercrop=True)[0]
        found[f"qvhighlights/{name}/clip"] = network.encode_image(prepare(data["video"])).numpy().astype(np.float16)


def slowfast_of_hero(code: Path, found: dict[str, Any]) -> None:
    """What `slowfast/extract_feature/extract.py --clip_len 2` does."""
    sys.path[:0] = [str(code / "slowfast"), str(code / "slowfast" / "extract_feature")]
    for name in ("detectron2", "detectron2.layers", "yuv_reader"):
        sys.modules[name] = MagicMock()
    import slowfast.utils.checkpoint as checkpoint
    from slowfast.config.defaults import get_cfg
    from slowfast.models.video_model_builder import SlowFastModel

    loader = loaded(code / "slowfast" / "extract_feature" / "video_loader.py")
    preprocessing = loaded(code / "slowfast" / "extract_feature" / "preprocessing.py")
    preprocessing.Normalize.__init__.__defaults__ = (torch.device("cpu"),)
    config = get_cfg()
    config.merge_from_file(str(code / "slowfast/configs/Kinetics/c2/extract_SLOWFAST_8x8_R50.yaml"))
    network = SlowFastModel(config).eval()
    weights = published_forms.write("caffe2", "slowfast_r50", code)
    checkpoint.load_checkpoint(str(weights), network, data_parallel=False, convert_from_caffe2=True)
    prepare = preprocessing.Preprocessing("3d", config, target_fps=30, size=224, clip_len="2", padding_mode="tile")
    for name, path in cases("qvhighlights", code):
        (code / "videos.csv").write_text(f"video_path,feature_path\n{path},{code}/none.npz\n")
        options = {"framerate": 30, "size": 224, "centercrop": True, "pix_fmt": "rgb24"}
        data = loader.VideoLoader(code / "videos.csv", prepare, **options)[0]
        clips = prepare.norm(data["video"].float().permute(0, 4, 1, 2, 3) / 255.0)
        rows = network(loader.pack_pathway_output(config, clips))
        found[f"qvhighlights/{name}/slowfast"] = rows.numpy().astype(np.float32)


def i3d_of_thumos(code: Path, found: dict[str, Any]) -> None:
    """The rows of pictures that another program has made of 340 × 256 pixels, as the code demands."""
    script = loaded(code / "extract_features.py")
    for mode, channels in (("rgb", 3), ("flow", 2)):
        network = loaded(code / "pytorch_i3d.py").InceptionI3d(400, in_channels=channels)
        names = {name: renamed(name) for name in network.state_dict()}
        ours = synthetic_weights.state_dict("i3d", f"i3d_{mode}")
        assert sorted(names.values()) == sorted(ours)
        torch.save({name: ours[renamed_] for name, renamed_ in names.items()}, code / f"{mode}.pt")

    def rows(mode: str, folder: Path) -> npt.NDArray[np.float32]:
        options = {"load_model": str(code / f"{mode}.pt"), "sample_mode": "center_crop", "frequency": 4}
        script.run(mode=mode, input_dir=str(folder.parent), output_dir=str(folder.parent), **options)
        return np.load(folder.parent / f"{folder.name}-{mode}.npz")["feature"][0]

    for name, path in cases("thumos14-i3d", code):
        write_frames(decoded(path), code / name / "v_")
        found[f"thumos14-i3d/{name}/rgb"] = rows("rgb", code / name / "v_")
    for name, path in cases("thumos14-i3d-flow", code):
        write_flow(decoded(path), code / f"{name}_flow" / "v_")
        found[f"thumos14-i3d/{name}/flow"] = rows("flow", code / f"{name}_flow" / "v_")


def write_frames(frames: npt.NDArray[np.uint8], folder: Path) -> None:
    """Write the frames as dense_flow's `extract_gpu -w 340 -h 256` does."""
    import cv2

    folder.mkdir(parents=True)
    for index, frame in enumerate(frames):
        cv2.imwrite(str(folder / f"img_{index:05d}.jpg"), cv2.resize(frame[..., ::-1].copy(), (340, 256)))


def write_flow(frames: npt.NDArray[np.uint8], folder: Path) -> None:
    """Write pictures of flow as dense_flow's `extract_gpu -b 20 -t 1 -w 340 -h 256` does, but on the CPU.

    OpenCV's algorithm for GPUs has no median filter.
    """
    import cv2

    folder.mkdir(parents=True)
    grey = [cv2.cvtColor(cv2.resize(frame, (340, 256))[..., ::-1].copy(), cv2.COLOR_BGR2GRAY) for frame in frames]
    algorithm = cv2.optflow.DualTVL1OpticalFlow.create(medianFiltering=1)
    for index, (frame, following) in enumerate(itertools.pairwise(grey), start=1):
        flow = algorithm.calc(frame, following, None).astype(np.float64)
        levels = np.rint(255 * (np.clip(flow, -20, 20) + 20) / 40).astype(np.uint8)
        for axis, picture in zip("xy", cv2.split(levels), strict=True):
            cv2.imwrite(str(folder / f"flow_{axis}_{index:05d}.jpg"), picture)


def renamed(name: str) -> str:
    """Map a name of pytorch_i3d's network to the one in the checkpoints of the reference tool."""
    name = name.replace(".bn.", ".batch3d.").replace("logits.", "conv3d_0c_1x1.")
    for branch in ("b0", "b1a", "b1b", "b2a", "b2b", "b3b"):
        number = {"a": ".0", "b": ".1"}.get(branch[2:], "")
        name = name.replace(f".{branch}.", f".branch_{branch[1]}{number}.")
    return name[0].lower() + name[1:]


def videomae_of_thumos(code: Path, found: dict[str, Any]) -> None:
    """What `extract_tad_feature.py` does, with its small network and FFmpeg in place of decord."""
    network = loaded(code / "models" / "modeling_finetune.py").vit_small_patch16_224(
        img_size=224, num_classes=710, all_frames=16, tubelet_size=2, drop_path_rate=0.3, use_mean_pooling=True
    )
    filled(network)
    transform = transform_of(code / "extract_tad_feature.py")
    for name, path in cases("openTAD-videomae", code):
        frames = decoded(path)
        clips = [transform(frames[start : start + 16]) for start in range(0, len(frames) - 15, 4)]
        found[f"openTAD-videomae/{name}/videomae_v2"] = network.forward_features(torch.stack(clips)).numpy()


def ten_crops(code: Path, found: dict[str, Any]) -> None:
    """What `main.py --sample_mode oversample` does, but for its JPEG files: frames are kept without loss."""
    script = loaded(code / "extract_features.py")
    network = loaded(code / "resnet.py").I3Res50(use_nl=False)
    filled(network)
    for name, path in cases("ucfcrime-i3d-tencrop", code):
        write_pictures(path, code / name, "%d.jpg")
        found[f"ucfcrime-i3d-tencrop/{name}/i3d"] = script.run(network, 16, str(code / name), 20, "oversample")


class Decoder:
    """Does with the program ffmpeg what torio's `StreamingMediaDecoder` does, which has no release for new PyTorch."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._chunks: list[Tensor] = []

    def add_basic_video_stream(self, *, frames_per_chunk: int, frame_rate: float, format: str) -> None:
        frames = decoded(self._path, "-vf", f"fps={frame_rate},format=pix_fmts={format}")
        self._chunks.append(torch.from_numpy(frames[:frames_per_chunk]).permute(0, 3, 1, 2))

    def add_basic_audio_stream(self, **_: int) -> None:
        self._chunks.append(torch.ones(200_000, 1))  # of no effect on the video's features

    def fill_buffer(self) -> None:
        pass

    def pop_chunks(self) -> list[Tensor]:
        return self._chunks

    def get_out_stream_info(self, _: int) -> Any:
        return SimpleNamespace(sample_rate=16_000)


def mmaudio(code: Path, found: dict[str, Any]) -> None:
    """What `training/extract_video_training_latents.py` does with pictures, with small networks."""
    import open_clip  # noqa: F401  # before the modules that it would look for are replaced
    from torchvision.transforms import Normalize

    parts = ("utils.dist_utils", "ext.autoencoder", "ext.mel_converter", "ext.synchformer")
    sys.modules.update({name: MagicMock() for name in ("torchaudio", "torio", *(f"mmaudio.{part}" for part in parts))})
    sys.modules["torio.io"] = SimpleNamespace(StreamingMediaDecoder=Decoder)  # type: ignore[assignment]
    sys.path.insert(0, str(code))
    from mmaudio.data.extraction.vgg_sound import VGGSound
    from mmaudio.model.utils.features_utils import FeaturesUtils

    clip = clip_of_openai(small_clip())
    # The normalisation is `FeaturesUtils.__init__`'s, which downloads its networks.
    networks = SimpleNamespace(
        clip_model=SimpleNamespace(
            encode_image=lambda pictures, normalize: nn.functional.normalize(clip.encode_image(pictures), dim=-1)
        ),
        clip_preprocess=Normalize([0.48145466, 0.4578275, 0.40821073], [0.26862954, 0.26130258, 0.27577711]),
        synchformer=lambda clips: Thumbnails()(clips[:, 0].transpose(1, 2))[:, None],
    )
    for name in CASES["mmaudio"]:
        path = eight_seconds(name, code)
        (code / "videos.tsv").write_text(f"id\tlabel\n{name}\tnone\n")
        sample = VGGSound(path.parent, tsv_path=code / "videos.tsv", audio_samples=128_000).sample(0)
        pictures = FeaturesUtils.encode_video_with_clip(networks, sample["clip_video"][None])
        clips = FeaturesUtils.encode_video_with_sync(networks, sample["sync_video"][None])
        found[f"mmaudio/{name}/clip_features"] = pictures.numpy()
        found[f"mmaudio/{name}/sync_features"] = clips.numpy()[..., ::EVERY]


def decoded(path: Path, *options: str) -> npt.NDArray[np.uint8]:
    """Return the frames of a video as FFmpeg gives them, uint8 (T, H, W, 3)."""
    probe = ["ffprobe", "-v", "error", "-select_streams", "v", "-show_entries", "stream=width,height", "-of", "csv=p=0"]
    width, height = map(int, subprocess.check_output([*probe, str(path)]).decode().strip().split(","))
    command = ["ffmpeg", "-v", "error", "-i", str(path), *options, "-f", "rawvideo", "-pix_fmt", "rgb24", "pipe:"]
    return np.frombuffer(subprocess.check_output(command), np.uint8).reshape(-1, height, width, 3)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
