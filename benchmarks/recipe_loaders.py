"""Read a recipe's files with the data loader of the project that the recipe is for.

    python benchmarks/recipe_loaders.py {bmt,actionformer,moment-detr} CLONE [--synthetic]

CLONE is an unchanged clone of v-iashin/BMT, happyharrycn/actionformer_release or jayleicn/moment_detr. The script runs
its code, and fails unless the loader returns the values that were extracted. It also compares CLIP's features with
those of Moment-DETR's own extractor, and the start of BMT's sample video with BMT's published features.

ActionFormer needs the extra tvl1, h5py, joblib and pandas. Moment-DETR needs ffmpeg-python, pandas and
`torch.jit.load`, which PyTorch 2.16 no longer has.
"""

import argparse
import json
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

import harness
import numpy as np
import open_clip
import torch

import video_features
from video_features import Video

sys.path.append(str(Path(__file__).parents[1] / "tests"))
from support.models import published_forms

BMT_SAMPLE = "women_long_jump"
QUERY = "A cyclist with a helmet rides past a van."

Row = tuple[str, object]


def write_synthetic(family: str, checkpoint: str) -> Path:
    return published_forms.write(family, checkpoint, harness.cached("published_forms", Path.mkdir))


def write_synthetic_i3d() -> dict[str, Path]:
    return {stream: write_synthetic("i3d", f"i3d_{stream}") for stream in ("rgb", "flow")}


def run_recipe(recipe: str, video: Video, folder: Path, settings: dict[str, Any]) -> dict[str, np.ndarray]:
    """Write the recipe's files to `folder / recipe`, and return the arrays of the regular outputs by key."""
    summary = video_features.extract(video, recipe=recipe, output=folder, runtime="torch", **settings).run()
    if summary.failures:
        raise SystemExit(summary.text)
    return {key: array for saved in video_features.iter_features(folder) for key, array in saved.values.items()}


def format_error(ours: np.ndarray, theirs: np.ndarray) -> str:
    """Return the largest ‖ours − theirs‖ / ‖theirs‖ of an embedding."""
    return f"{harness.relative_errors(ours, theirs).max():.1e}"


def check_bmt(clone: Path, folder: Path, is_synthetic: bool) -> Iterator[Row]:
    sys.path.insert(0, str(clone / "datasets"))  # as a package, it would be hidden by Hugging Face's `datasets`
    from load_features import load_features_from_npy

    settings = {}
    if is_synthetic:
        settings["i3d"] = {"weights": {**write_synthetic_i3d(), "pwc": write_synthetic("pwc", "pwc")}}
        settings["vggish"] = {"weights": write_synthetic("vggish", "vggish")}
    sample = clone / "sample" / f"{BMT_SAMPLE}.mp4"
    seconds = 2.6  # one clip: 65 frames at 25 fps
    ours = run_recipe("activitynet-bmt", Video(sample, end_seconds=seconds, id="a"), folder, settings)
    config = SimpleNamespace(
        video_features_path=folder / "activitynet-bmt/i3d_25fps_stack64step64_2stream_npy",
        audio_features_path=folder / "activitynet-bmt/vggish_npy",
    )
    loaded = load_features_from_npy(config, ["i3d_features", "vggish_features"], "a", 0, seconds, seconds, pad_idx=1)
    (planned,) = video_features.plan(sample, recipe="activitynet-bmt")
    planned_shapes = {**planned.shapes["i3d"], **planned.shapes["vggish"]}
    for key, their_key in {"rgb": "rgb", "flow": "flow", "vggish": "audio"}.items():
        np.testing.assert_array_equal(loaded[their_key].numpy(), ours[key])
        yield f"{key}: load_features_from_npy", tuple(loaded[their_key].shape)
        published = np.load(sample.with_name(f"{BMT_SAMPLE}_{key}.npy"))
        yield f"{key}: shape of the whole sample", f"{planned_shapes[key]} planned, {published.shape} published"
        error = format_error(ours[key], published[: len(ours[key])])
        yield f"{key}: error against the published values", "needs trained weights" if is_synthetic else error


def check_actionformer(clone: Path, folder: Path, is_synthetic: bool) -> Iterator[Row]:
    sys.path.insert(0, str(clone))
    sys.modules["nms_1d_cpu"] = ModuleType("nms_1d_cpu")  # a C++ extension that the loader imports, but does not use
    from libs.core import load_config
    from libs.datasets import make_dataset

    settings = {"weights": write_synthetic_i3d()} if is_synthetic else {}
    seconds = 0.84  # two clips: 21 frames at 25 fps
    video = Video(harness.footage("bikes.mp4"), end_seconds=seconds, id="a")
    ours = run_recipe("thumos14-i3d", video, folder, settings)
    action = {"label": "cycling", "label_id": 0, "segment": [0, seconds]}
    labels = folder / "labels.json"
    labels.write_text(json.dumps({"database": {"a": {"subset": "test", "fps": 25, "annotations": [action]}}}))
    config = load_config(clone / "configs/thumos_i3d.yaml")["dataset"]
    config.update(feat_folder=folder / "thumos14-i3d", json_file=labels, num_classes=1)
    loaded = make_dataset("thumos", False, ["test"], **config)[0]["feats"].numpy()
    np.testing.assert_array_equal(loaded, np.hstack([ours["rgb"], ours["flow"]]).T)
    assert len(loaded) == config["input_dim"]
    yield "THUMOS14Dataset", loaded.shape


def check_moment_detr(clone: Path, folder: Path, is_synthetic: bool) -> Iterator[Row]:
    sys.path.insert(0, str(clone))
    from moment_detr.start_end_dataset import StartEndDataset
    from run_on_video.data_utils import ClipFeatureExtractor

    video = harness.footage("bikes.mp4")
    queries, texts = folder / "queries.jsonl", folder / "texts"
    queries.write_text(json.dumps({"qid": 1, "query": QUERY, "vid": video.stem}))
    harness.run([*harness.VIDEO_FEATURES, "embed-text", "clip", "--queries", queries, "-o", texts])
    settings = {"slowfast": {"weights": write_synthetic("caffe2", "slowfast_r50")}} if is_synthetic else {}
    ours = run_recipe("qvhighlights", Video(video), folder / "out", settings)
    folders = [folder / "out/qvhighlights" / name for name in ("slowfast_features", "clip_features")]
    dataset = StartEndDataset(
        "hl", str(queries), folders, texts, normalize_v=False, normalize_t=False, load_labels=False
    )
    inputs = dataset[0]["model_inputs"]
    loaded_video, loaded_query = inputs["video_feat"].numpy(), inputs["query_feat"].numpy()
    assert np.isfinite(loaded_video).all()
    np.testing.assert_array_equal(loaded_video, np.hstack([ours["slowfast"], ours["clip"]]).astype(np.float16))
    yield "StartEndDataset", f"video {loaded_video.shape}, query {loaded_query.shape}"

    # Both sides use the Hugging Face Hub's copy of OpenAI's weights.
    checkpoint = folder / "clip.pt"
    torch.save(open_clip.create_model("ViT-B-32-quickgelu", pretrained="openai").state_dict(), checkpoint)
    extractor = ClipFeatureExtractor(model_name_or_path=str(checkpoint), device="cpu")
    their_video = extractor.encode_video(str(video)).numpy()
    their_query = extractor.encode_text([QUERY])[0].numpy()
    loaded_clip = loaded_video[:, ours["slowfast"].shape[1] :]
    yield "CLIP's error: video, in the float16 file", format_error(loaded_clip, their_video)
    yield "CLIP's error: video, before rounding", format_error(ours["clip"], their_video)
    yield "CLIP's error: query", format_error(loaded_query, their_query)


def main() -> None:
    checks = {"bmt": check_bmt, "actionformer": check_actionformer, "moment-detr": check_moment_detr}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("project", choices=checks)
    parser.add_argument("clone", type=Path)
    parser.add_argument("--synthetic", action="store_true", help="use synthetic weights for all models except CLIP")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        rows = list(checks[options.project](options.clone.resolve(), Path(folder), options.synthetic))
    harness.print_table(["check", "result"], rows)


if __name__ == "__main__":
    main()
