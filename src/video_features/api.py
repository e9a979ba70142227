"""The public Python API."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from os import PathLike, fspath
from typing import TYPE_CHECKING, Any, Literal, overload

import numpy as np
import numpy.typing as npt

from ._utils.data_frames import COLUMN_HINT, DataFrame, is_data_frame, reject_data_frame
from ._utils.hints import find_keyword_spellings, names_keywords_as_written, names_unsupported_libraries
from .analysis.classification.classification import Classification, Evaluation
from .analysis.classification.classify import classify
from .analysis.duplicates.duplicate_pairs import Duplicates, Pair
from .analysis.duplicates.find_duplicates import find_duplicates
from .analysis.metrics.compare import compare
from .analysis.metrics.comparison import Comparison, Score
from .analysis.search.folder_items import create_item
from .analysis.search.queries import embed_text_queries, load_text_embedder
from .analysis.search.search import search
from .analysis.search.text_embeddings import (
    TextEmbedder,
    checkpoint_inputs,
    save_text_embeddings,
    warn_about_file_names,
)
from .analysis.table.table import table
from .cutting import Clip, cut
from .errors import SettingsError, short_repr
from .inputs.open_video import open_video
from .inputs.segment_tables import read_segment_table
from .inputs.video_lists import iter_list, read_list
from .inputs.videos import VideoInputs, unpack_column
from .media.video_reader import VideoReader
from .media.video_spec import Video
from .messages import ALIASES, Message, Setting, join_messages
from .models import registry
from .models.base import ModelFamily
from .models.custom.arguments import open_models
from .models.custom.base import CustomFeature, FeatureRef
from .models.custom.model_file import is_model_file
from .models.extractor import Extractor, load_and_wrap, load_core
from .models.loading import with_absolute_paths
from .models.lookup import is_input_path, list_names
from .models.registry import list_models
from .outputs.export.push import push
from .outputs.readers.base import SavedOutput
from .outputs.readers.index import OutputIndex, open_index
from .outputs.readers.load_features import iter_features, load_features
from .outputs.readers.stack_features import stack_features
from .outputs.readers.videos.saved_videos import SavedVideo
from .outputs.segments import SegmentRow, SegmentTable
from .results import Features, Outcome, Prediction, align
from .results.stacked_features import StackedFeatures
from .runner.background_conversion import defer_conversions
from .runner.convert import convert
from .runner.dry_run import Plan, plan_videos
from .runner.job import Job
from .runner.lazy_run import Run, RunSummary
from .runner.loaded_extractors import LoadedExtractor, add_run_settings, name_extractors
from .runner.notices import warn_about_stride_gaps, warn_about_unused_prompts
from .runner.progress import ProgressObserver
from .runner.request import Request
from .runner.status import Status, status
from .settings.parsing import coerce, get_setting_names
from .settings.recipes import find_recipe
from .settings.run_settings import RUN_SETTING_NAMES
from .storage.write_guard import WriteGuard

if TYPE_CHECKING:
    from torch import device as TorchDevice
else:
    TorchDevice = Any  # lets `get_type_hints` work without importing PyTorch

__all__ = [
    "Classification",
    "Clip",
    "Comparison",
    "Duplicates",
    "Evaluation",
    "Extractor",
    "Features",
    "Outcome",
    "OutputIndex",
    "Pair",
    "Plan",
    "Prediction",
    "Run",
    "RunSummary",
    "SavedOutput",
    "SavedVideo",
    "Score",
    "SegmentRow",
    "SegmentTable",
    "StackedFeatures",
    "Status",
    "Video",
    "VideoReader",
    "align",
    "classify",
    "compare",
    "convert",
    "cut",
    "embed_text",
    "extract",
    "find_duplicates",
    "iter_features",
    "list_models",
    "load",
    "load_features",
    "open_index",
    "open_video",
    "plan",
    "push",
    "read_list",
    "read_segment_table",
    "search",
    "stack_features",
    "status",
    "table",
]

# The callable is a `torch.nn.Module`, which cannot be named without importing PyTorch.
Model = str | PathLike[str] | type[ModelFamily] | Callable[..., Any]
Checkpoints = str | PathLike[str] | Mapping[str, str | PathLike[str]]
OutputFormat = Literal["numpy", "pickle", "pt", "safetensors", "parquet", "lance", "hdf5", "webdataset", "print"]


class _Default:
    def __repr__(self) -> str:
        return "DEFAULT"


# Marks a keyword that was not passed. None cannot do that, because `fps=None` means every frame.
DEFAULT: Any = _Default()


@names_keywords_as_written
@names_unsupported_libraries
def extract(
    paths: VideoInputs | DataFrame,
    features: Model | Extractor | Sequence[Model | Extractor] | None = None,
    *,
    model: str = DEFAULT,
    weights: Checkpoints | None = DEFAULT,
    recipe: str | PathLike[str] | None = DEFAULT,
    fps: float | str | None = DEFAULT,
    frame_step: int | Literal["auto"] | None = DEFAULT,
    extraction_total: int | None = DEFAULT,
    keyframes: bool = DEFAULT,
    sampling: Literal["middle", "first", "linspace"] = DEFAULT,
    every: str | None = DEFAULT,
    steps: int | None = DEFAULT,
    window: str | None = DEFAULT,
    anchor: Literal["start", "center", "end"] = DEFAULT,
    stack_size: int | None = DEFAULT,
    step_size: int | None = DEFAULT,
    tail: Literal["auto", "drop", "pad", "cycle", "all"] | None = DEFAULT,
    segments: str | PathLike[str] | None = DEFAULT,
    per: Literal["shot", "shot-middle", "sentence", "sentence-middle", "video"] | None = DEFAULT,
    pool: Literal["embedding", "mean", "cls", "step", "tokens"] | None = DEFAULT,
    layers: Sequence[int] | str | None = DEFAULT,
    modules: Sequence[str] | str | None = DEFAULT,
    token_grid: int | None = DEFAULT,
    normalize: bool = DEFAULT,
    colors: Literal["bt601", "tagged"] = DEFAULT,
    salvage: bool = DEFAULT,
    device: str | TorchDevice | None = DEFAULT,
    devices: Sequence[str | TorchDevice] | str | None = DEFAULT,
    workers: int | None = DEFAULT,
    batch_size: int | None = DEFAULT,
    fast: bool = DEFAULT,
    precision: Literal["fp32", "bf16", "fp16"] = DEFAULT,
    runtime: Literal["auto", "torch", "compile", "openvino"] = DEFAULT,
    dtype: Literal["float32", "float16", "int8"] = DEFAULT,
    recursive: bool = DEFAULT,
    source_fps: float | str | None = DEFAULT,
    column_map: Mapping[str, str] | str | None = DEFAULT,
    output: str | PathLike[str] | None = DEFAULT,
    format: OutputFormat | str | None = DEFAULT,
    overwrite: bool = DEFAULT,
    assume_unchanged: bool = DEFAULT,
    show_pred: bool = DEFAULT,
    progress: bool = False,
    **settings: Any,
) -> Run:
    """Extract features from videos.

    Extraction is lazy: it runs while you iterate over the result, or when you call its `run()`. A video that fails
    does not raise an exception; its outcome holds the reason, and the run continues.

    A setting applies to every feature that supports it. An omitted setting takes the recipe's value, or else the
    feature's own default.

    Args:
        paths: One or more inputs: video or audio files (paths or URLs), `Video` objects for time ranges, folders of
            videos or images, or uint8 RGB frames: an array or tensor (T, H, W, 3) or (T, 3, H, W), a list of such
            frames, or PIL images. URLs may be globs, such as `s3://bucket/videos/*.mp4`. The outputs of a single array
            are named `array`, or for a list of arrays `array_0`, `array_1` and so on; pass `{name: source}` to
            choose the names. Also tar, ZIP and Parquet files, their members (`shard.tar/a.mp4`), `.npy` files of
            frames, and videos in memory: bytes, a binary file, a cell of `datasets`, or torchcodec's `VideoDecoder`.
            A pandas or Polars DataFrame or an Arrow table is a list of videos or segments. It is read by `read_list`,
            and also takes the keywords `video_root` and `precut`.
        features: A feature or a model, or several as a list or a comma-separated string, such as "siglip,dinov2". They
            usually share one decoding pass. May be omitted with a `recipe`. For your own model, see `load`.
            An extractor from `load` keeps its settings and its device; a keyword that would change them is an error.
        model: The model, such as "ViT-B/32". `list_models(feature)` lists them.
        weights: A checkpoint file to load instead of the pretrained weights, or `{part: file}` for I3D and VGGish.
        recipe: The name of a benchmark's settings, such as "thumos14-i3d", or a YAML file. Keywords override it.
        fps: Frames sampled per second, as a number or as "30000/1001". Pass None to use every frame.
        frame_step: Take the frames 0, N, 2N and so on, in place of `fps`. Most clip models default to
            "auto", which approaches the rate that they were trained at; 1 keeps every frame.
        extraction_total: The number of frames to sample, evenly spaced, in place of `fps`.
        keyframes: Whether to decode only keyframes, for frame models. Each time step ends where the next begins.
        sampling: Which frame to take from each sampling interval: the middle or the first. "linspace" instead spreads
            the frames from the very first to the very last.
        every: One embedding per step of this length, in seconds ("1.5s") or source frames ("16f").
        steps: Divide the video into this many equal steps, in place of `every`.
        window: The duration of video that each embedding sees, such as "2s". Requires `every` or `steps`. By default,
            the step length; for a clip model with `every`, the model's clip length.
        anchor: With `every` or `steps`, whether the model's input window starts with its time step, is centered on the
            step, or ends with the step.
        stack_size: Frames per clip, for clip models.
        step_size: Frames between the starts of consecutive clips.
        tail: What to do with the frames or audio after the last full window. The valid choices depend on the feature.
        segments: Process each segment independently: "shots", "sentences", or the file of a segment table.
        per: Keep the mean embedding of each shot, spoken sentence or video. "shot-middle" and "sentence-middle" keep
            the middle embedding instead.
        pool: How tokens or feature maps are pooled. The valid choices depend on the feature.
        layers: Layers of a transformer, starting at 1, or "all". The embeddings have the shape (N, layers, …).
        modules: The submodules whose outputs to extract, such as "layer3". Each name becomes a key of
            `Features.values`.
        token_grid: With `pool="tokens"`, average-pool the tokens to a square grid with this many cells per side.
        normalize: Whether to scale each embedding to unit length.
        colors: The matrix that converts YUV to RGB: "bt601" uses BT.601 for every video, and "tagged" uses the matrix
            declared in the file.
        salvage: Whether to read damaged and truncated files as far as FFmpeg can, however much is lost. It also
            saves a video although a model's server refuses some of its time steps.
        device: "cpu", "cuda:N", "mps" or a `torch.device`. By default, a GPU if one is available.
        devices: Several devices, such as ["cuda:0", "cuda:1"], with one process each.
        workers: The number of worker processes, spread over the devices. Each decodes one video at a time.
        batch_size: Inputs per forward pass.
        fast: Whether to use the fastest settings that give practically the same results, such as bf16.
        precision: The inference precision.
        runtime: The inference runtime. "auto" is OpenVINO on a CPU if it is installed, and otherwise PyTorch.
        dtype: The data type of stored floats. `Features.embeddings` is float32, but a model's integers stay integers.
        recursive: Whether to process all videos in each input folder and its subfolders.
        source_fps: The frame rate of image folders, arrays, and raw streams that declare none, such as MJPEG.
        column_map: The columns of a DataFrame or of the table `segments`, if they cannot be guessed. See `read_list`.
        output: The folder or URL to save to. By default, nothing is saved.
        format: The output format. By default, "numpy". Plug-ins may add formats.
        overwrite: Whether to replace outputs that were computed with other settings or from another video.
        assume_unchanged: Whether to treat existing outputs as up to date if only the code or attributes of your own
            model have changed, if a release before 0.15.0 computed them, or if v-iashin/video_features computed them
            from re-encoded videos. Later runs remember this choice.
        show_pred: Whether to also compute the top-5 predictions for each time step.
        progress: Whether to report progress on standard error: a progress bar in a terminal or notebook, otherwise a
            line every 30 seconds.
        **settings: Any other option of `video-features extract FEATURE --help`, with underscores. For a setting of one
            feature only, pass `clip={"model": "RN50"}`. The names that config files and metadata use work too:
            `model_name`, `extraction_fps`, `output_path`, `on_extraction` and `colours`.

    Returns:
        An iterator with one outcome per video and feature, in input order. With several processes, outcomes arrive in
        order of completion.

    Raises:
        SettingsError: A feature or setting is invalid. Raised by the call itself, before iteration.
        WeightsError: The weights cannot be obtained or do not match the model. Also raised before iteration.
        OutputError: The output folder holds outputs with other settings, weights or code.

    Examples:
        ```python
        for outcome in extract(["a.mp4", "b.mp4"], "clip", model="ViT-B/32", fps=1):
            if outcome.features is not None:
                print(outcome.location, outcome.features.embeddings.shape)

        summary = extract("videos", "clip", recursive=True, fps=1, output="features").run()
        print(summary.failures)
        ```
    """
    _check_argument_order("extract", paths, features)
    settings |= _drop_defaults(
        model=model,
        weights=weights,
        recipe=recipe,
        fps=fps,
        frame_step=frame_step,
        extraction_total=extraction_total,
        keyframes=keyframes,
        sampling=sampling,
        every=every,
        steps=steps,
        window=window,
        anchor=anchor,
        stack_size=stack_size,
        step_size=step_size,
        tail=tail,
        segments=segments,
        per=per,
        pool=pool,
        layers=layers,
        modules=modules,
        token_grid=token_grid,
        normalize=normalize,
        colors=colors,
        salvage=salvage,
        device=device,
        devices=devices,
        workers=workers,
        batch_size=batch_size,
        fast=fast,
        precision=precision,
        runtime=runtime,
        dtype=dtype,
        recursive=recursive,
        source_fps=source_fps,
        column_map=column_map,
        output=output,
        format=format,
        overwrite=overwrite,
        assume_unchanged=assume_unchanged,
        show_pred=show_pred,
    )
    job = Job(_create_request(features, settings, paths))

    def start(shows_progress: bool) -> Iterator[Outcome]:
        observer = ProgressObserver(job.total, on_long_run=job.suggest_fast) if shows_progress else None
        return job.prepared.inputs.restore_order(job.outcomes(observer))

    spellings = find_keyword_spellings(settings)  # so that messages name each setting as the caller did
    return Run(
        "extract",
        start,
        job.root,
        num_features=len(job.names),
        progress=progress,
        spellings=spellings,
        count_pruned=lambda: job.num_pruned,
    )


@names_keywords_as_written
@names_unsupported_libraries
def load(
    feature: Model,
    *,
    transform: Callable[[Any], Any] | None = DEFAULT,
    model: str = DEFAULT,
    weights: Checkpoints | None = DEFAULT,
    recipe: str | PathLike[str] | None = DEFAULT,
    fps: float | str | None = DEFAULT,
    frame_step: int | Literal["auto"] | None = DEFAULT,
    extraction_total: int | None = DEFAULT,
    keyframes: bool = DEFAULT,
    sampling: Literal["middle", "first", "linspace"] = DEFAULT,
    every: str | None = DEFAULT,
    steps: int | None = DEFAULT,
    window: str | None = DEFAULT,
    anchor: Literal["start", "center", "end"] = DEFAULT,
    stack_size: int | None = DEFAULT,
    step_size: int | None = DEFAULT,
    tail: Literal["auto", "drop", "pad", "cycle", "all"] | None = DEFAULT,
    segments: str | PathLike[str] | None = DEFAULT,
    per: Literal["shot", "shot-middle", "sentence", "sentence-middle", "video"] | None = DEFAULT,
    pool: Literal["embedding", "mean", "cls", "step", "tokens"] | None = DEFAULT,
    layers: Sequence[int] | str | None = DEFAULT,
    modules: Sequence[str] | str | None = DEFAULT,
    token_grid: int | None = DEFAULT,
    normalize: bool = DEFAULT,
    colors: Literal["bt601", "tagged"] = DEFAULT,
    salvage: bool = DEFAULT,
    batch_size: int | None = DEFAULT,
    fast: bool = DEFAULT,
    precision: Literal["fp32", "bf16", "fp16"] = DEFAULT,
    runtime: Literal["auto", "torch", "compile", "openvino"] = DEFAULT,
    dtype: Literal["float32", "float16", "int8"] = DEFAULT,
    device: str | TorchDevice | None = None,
    show_pred: bool = False,
    **settings: Any,
) -> Extractor:
    """Load a pretrained feature extractor, for repeated calls of `extractor.extract(video)`.

    A setting that is not given has the value of the recipe, or else the feature's own default.

    Args:
        feature: The feature name, such as "clip", or your own model: a Python file ("my_model.py" or
            "my_model.py:Name"), a plug-in class, or a `torch.nn.Module`, which is copied. A module receives frames
            (B, C, H, W). With `stack_size`, it receives clips (B, C, T, H, W). With `sample_rate`, it receives mono
            audio (B, samples) of length `window_seconds`. A module's outputs are named "module", unless you pass the
            keyword `name`.
        transform: For a module, a torchvision or Pillow transform of one frame, or a function of one window of audio.
        model: The model, such as "ViT-B/32". `list_models(feature)` lists them.
        weights: A checkpoint file to load instead of the pretrained weights, or `{part: file}` for I3D and VGGish.
        recipe: The name of a benchmark's settings, such as "thumos14-i3d", or a YAML file. Keywords override it.
        fps: Frames sampled per second, as a number or as "30000/1001". Pass None to use every frame.
        frame_step: Take the frames 0, N, 2N and so on, in place of `fps`. Most clip models default to
            "auto", which approaches the rate that they were trained at; 1 keeps every frame.
        extraction_total: The number of frames to sample, evenly spaced, in place of `fps`.
        keyframes: Whether to decode only keyframes, for frame models. Each time step ends where the next begins.
        sampling: Which frame to take from each sampling interval: the middle or the first. "linspace" instead spreads
            the frames from the very first to the very last.
        every: One embedding per step of this length, in seconds ("1.5s") or source frames ("16f").
        steps: Divide the video into this many equal steps, in place of `every`.
        window: The duration of video that each embedding sees, such as "2s". Requires `every` or `steps`. By default,
            the step length; for a clip model with `every`, the model's clip length.
        anchor: With `every` or `steps`, whether the model's input window starts with its time step, is centered on the
            step, or ends with the step.
        stack_size: Frames per clip, for clip models.
        step_size: Frames between the starts of consecutive clips.
        tail: What to do with the frames or audio after the last full window. The valid choices depend on the feature.
        segments: Process each segment independently: "shots", "sentences", or the file of a segment table.
        per: Keep the mean embedding of each shot, spoken sentence or video. "shot-middle" and "sentence-middle" keep
            the middle embedding instead.
        pool: How tokens or feature maps are pooled. The valid choices depend on the feature.
        layers: Layers of a transformer, starting at 1, or "all". The embeddings have the shape (N, layers, …).
        modules: The submodules whose outputs to extract, such as "layer3". Each name becomes a key of
            `Features.values`.
        token_grid: With `pool="tokens"`, average-pool the tokens to a square grid with this many cells per side.
        normalize: Whether to scale each embedding to unit length.
        colors: The matrix that converts YUV to RGB: "bt601" uses BT.601 for every video, and "tagged" uses the matrix
            declared in the file.
        salvage: Whether to read damaged and truncated files as far as FFmpeg can, however much is lost. It also
            saves a video although a model's server refuses some of its time steps.
        batch_size: Inputs per forward pass.
        fast: Whether to use the fastest settings that give practically the same results, such as bf16.
        precision: The inference precision.
        runtime: The inference runtime. "auto" is OpenVINO on a CPU if it is installed, and otherwise PyTorch.
        dtype: The data type of stored floats. `Features.embeddings` is float32, but a model's integers stay integers.
        device: "cpu", "cuda:N", "mps" or a `torch.device`. By default, a GPU if one is available.
        show_pred: Whether to also compute the top-5 predictions for each time step.
        **settings: Any other setting of the feature.

    Returns:
        The extractor, with its weights loaded. It can be pickled, and used in worker processes.

    Raises:
        SettingsError: The feature, model or a setting is invalid.
        WeightsError: The weights cannot be obtained or do not match the model.
    """
    settings |= _drop_defaults(
        model=model,
        weights=weights,
        recipe=recipe,
        fps=fps,
        frame_step=frame_step,
        extraction_total=extraction_total,
        keyframes=keyframes,
        sampling=sampling,
        every=every,
        steps=steps,
        window=window,
        anchor=anchor,
        stack_size=stack_size,
        step_size=step_size,
        tail=tail,
        segments=segments,
        per=per,
        pool=pool,
        layers=layers,
        modules=modules,
        token_grid=token_grid,
        normalize=normalize,
        colors=colors,
        salvage=salvage,
        batch_size=batch_size,
        fast=fast,
        precision=precision,
        runtime=runtime,
        dtype=dtype,
    )
    if isinstance(feature, Extractor):
        raise SettingsError(f"{feature.name} is already loaded", hints=["for other settings, pass its name to load"])
    names, settings = open_models([feature], settings | _drop_defaults(transform=transform))
    settings = _rename_to_settings(settings, names)
    # Settings of a whole run, such as `output`, do not belong to an extractor.
    misplaced = settings.keys() & (RUN_SETTING_NAMES - {"recipe", "column_map"})
    if misplaced:
        if misplaced == {"source_fps"}:
            hint = "give it with the video: load(…).extract(video, source_fps=…)"
        else:
            hint = "give the settings of a run to video_features.extract(videos, load(…), …)"
        names_text = join_messages(" or ", map(Setting, sorted(misplaced)))
        raise SettingsError(Message("load does not take {}", names_text), hints=[hint])
    request = Request.from_settings(names, {**settings, "device": device, "show_pred": show_pred})
    request, _ = request.share_column_map()
    # Worker processes reload files such as the checkpoint, perhaps after the working directory has changed.
    features = {
        name: with_absolute_paths(request.get_feature(name), feature_settings)
        for name, feature_settings in request.features.items()
    }
    (extractor,) = replace(request, features=features).build_extractors()
    warn_about_unused_prompts(request)
    warn_about_stride_gaps(request, [extractor])
    loaded = load_and_wrap(extractor, request.run, request.get_feature(extractor.name), request.origins)
    defer_conversions(loaded)  # any conversion to OpenVINO runs in the background
    return loaded


@names_keywords_as_written
@names_unsupported_libraries
def plan(
    paths: VideoInputs | DataFrame,
    features: Model | Extractor | Sequence[Model | Extractor] | None = None,
    *,
    model: str = DEFAULT,
    recipe: str | PathLike[str] | None = DEFAULT,
    fps: float | str | None = DEFAULT,
    frame_step: int | Literal["auto"] | None = DEFAULT,
    extraction_total: int | None = DEFAULT,
    keyframes: bool = DEFAULT,
    sampling: Literal["middle", "first", "linspace"] = DEFAULT,
    every: str | None = DEFAULT,
    steps: int | None = DEFAULT,
    window: str | None = DEFAULT,
    anchor: Literal["start", "center", "end"] = DEFAULT,
    stack_size: int | None = DEFAULT,
    step_size: int | None = DEFAULT,
    tail: Literal["auto", "drop", "pad", "cycle", "all"] | None = DEFAULT,
    segments: str | PathLike[str] | None = DEFAULT,
    per: Literal["shot", "shot-middle", "sentence", "sentence-middle", "video"] | None = DEFAULT,
    pool: Literal["embedding", "mean", "cls", "step", "tokens"] | None = DEFAULT,
    layers: Sequence[int] | str | None = DEFAULT,
    modules: Sequence[str] | str | None = DEFAULT,
    token_grid: int | None = DEFAULT,
    precision: Literal["fp32", "bf16", "fp16"] = DEFAULT,
    runtime: Literal["auto", "torch", "compile", "openvino"] = DEFAULT,
    dtype: Literal["float32", "float16", "int8"] = DEFAULT,
    recursive: bool = DEFAULT,
    source_fps: float | str | None = DEFAULT,
    column_map: Mapping[str, str] | str | None = DEFAULT,
    **settings: Any,
) -> Iterator[Plan]:
    """Predict the output shapes of `extract` without extracting any features, like `--dry-run`.

    Shapes are computed from the duration and frame rate in each file's header. They may be wrong for a damaged file, or
    with `fps` at a variable frame rate. Usually, nothing is decoded. The first frame is decoded if the shape depends on
    the frame size, as for optical flow, and `every` and `steps` may have to read the whole file.

    Weights are needed only for clip's `custom` model, and if a model has to run on test inputs to reveal its output
    shapes, as with `modules` or your own model.

    Args:
        paths: The inputs, as for `extract`.
        features: The features, as for `extract`.
        **settings: Further settings. See `extract` for these settings and for the keywords not described here. The
            `device` need not be available. With `output`, each plan also says what a run would do about the saved
            outputs.

    Returns:
        A lazy iterator with one plan per video.

    Raises:
        SettingsError: A feature or setting is invalid. Raised by the call itself, before iteration.
        WeightsError: `weights` is not a file, or a checkpoint's config cannot be obtained. If this affects only some of
            the features, the others are still planned.
        OutputError: The output folder holds outputs with other settings, weights or code.
    """
    _check_argument_order("plan", paths, features)
    settings |= _drop_defaults(
        model=model,
        recipe=recipe,
        fps=fps,
        frame_step=frame_step,
        extraction_total=extraction_total,
        keyframes=keyframes,
        sampling=sampling,
        every=every,
        steps=steps,
        window=window,
        anchor=anchor,
        stack_size=stack_size,
        step_size=step_size,
        tail=tail,
        segments=segments,
        per=per,
        pool=pool,
        layers=layers,
        modules=modules,
        token_grid=token_grid,
        precision=precision,
        runtime=runtime,
        dtype=dtype,
        recursive=recursive,
        source_fps=source_fps,
        column_map=column_map,
    )
    return plan_videos(_create_request(features, settings, paths))


@overload
def embed_text(
    feature: str | PathLike[str] | type[ModelFamily] | Extractor | SavedOutput,
    texts: str | Sequence[str],
    *,
    pool: Literal["tokens"],
    model: str = ...,
    weights: Checkpoints | None = ...,
    recipe: str | PathLike[str] | None = ...,
    normalize: bool = ...,
    precision: Literal["fp32", "bf16", "fp16"] = ...,
    output: str | PathLike[str] | None = ...,
    **settings: Any,
) -> list[npt.NDArray[np.float32]]: ...
@overload
def embed_text(
    feature: str | PathLike[str] | type[ModelFamily] | Extractor | SavedOutput,
    texts: str | Sequence[str],
    *,
    pool: Literal["mean", "cls", "embedding", "step"] | None = ...,
    model: str = ...,
    weights: Checkpoints | None = ...,
    recipe: str | PathLike[str] | None = ...,
    normalize: bool = ...,
    precision: Literal["fp32", "bf16", "fp16"] = ...,
    output: str | PathLike[str] | None = ...,
    **settings: Any,
) -> npt.NDArray[np.float32]: ...
@names_keywords_as_written
@names_unsupported_libraries
def embed_text(
    feature: str | PathLike[str] | type[ModelFamily] | Extractor | SavedOutput,
    texts: str | Sequence[str],
    *,
    model: str = DEFAULT,
    weights: Checkpoints | None = DEFAULT,
    recipe: str | PathLike[str] | None = DEFAULT,
    pool: Literal["embedding", "mean", "cls", "step", "tokens"] | None = DEFAULT,
    normalize: bool = DEFAULT,
    precision: Literal["fp32", "bf16", "fp16"] = DEFAULT,
    output: str | PathLike[str] | None = None,
    **settings: Any,
) -> npt.NDArray[np.float32] | list[npt.NDArray[np.float32]]:
    """Embed texts into the same space as a feature's video or audio embeddings.

    Args:
        feature: A feature whose model has a text encoder, such as "clip", or "hf_audio" with CLAP, or the file or
            class of your own model with `embed_texts`. You can also pass an extractor from `load`, which brings its
            settings and keeps the text encoder in memory between calls. Or pass a `SavedOutput` from `open_index`, to
            use the text encoder that `search` uses for it, with the saved settings and weights.
        texts: One or more non-empty strings.
        pool: Pass "tokens" to get the text encoder's last hidden state instead of its embedding.
        output: A .npy file to also save the embeddings to. With `pool="tokens"`, shorter texts are padded with zeros;
            give a .npz file instead to save one unpadded array per text.
        **settings: Further settings. See `extract` for these settings and for the keywords not described here. Use the
            same settings as for the videos, so that the model and the normalization match.

    Returns:
        A float32 array of shape (number of texts, D). With `pool="tokens"`, a list of one array (tokens, width) per
        text, without padding.

    Raises:
        SettingsError: The model has no text encoder, a text is empty, or a `SavedOutput` comes with settings.
        WeightsError: The weights cannot be loaded.
        OutputError: `output` cannot be written.

    Examples:
        ```python
        clip = load("clip", normalize=True)
        similarity = clip.extract("video.mp4").embeddings @ embed_text(clip, "a dog jumps over a fence")[0]
        ```
    """
    _check_not_swapped(feature, texts)
    reject_data_frame("texts", texts, COLUMN_HINT)
    texts = list(texts) if isinstance(texts, Iterable) and not isinstance(texts, str) else [texts]
    if not texts or not all(isinstance(text, str) and text.strip() for text in texts):
        raise SettingsError("texts must be one or more non-empty strings")
    settings |= _drop_defaults(
        model=model,
        weights=weights,
        recipe=recipe,
        pool=DEFAULT if pool == "tokens" else pool,  # here it means the text's tokens, not the frames' tokens
        normalize=normalize,
        precision=precision,
    )
    if isinstance(feature, SavedOutput):
        return _embed_for_saved_output(feature, texts, settings, output, as_tokens=pool == "tokens")
    request = _create_request([feature], settings)
    (extractor,) = request.build_extractors()
    # If the caller passed a loaded extractor, use it. The extractor built above only validated the arguments.
    if isinstance(feature, Extractor):
        extractor = load_core(feature)
        if extractor.settings.shared.pool == "tokens":
            raise SettingsError(
                f"{extractor.name} was loaded for the tokens of frames, and so has no text encoder",
                hints=['for the tokens of a text, pass the name and the model instead, with pool="tokens"'],
            )
    guard = WriteGuard(checkpoint_inputs(extractor))  # keeps `output` from overwriting a checkpoint
    if output is not None:
        guard.check(output)  # before the model is loaded
    warn_about_file_names(texts)
    embedder = TextEmbedder(extractor, request.run.device)
    embeddings = embedder.embed_tokens(texts) if pool == "tokens" else embedder(texts)
    if output is not None:
        save_text_embeddings(embeddings, output, guard)
    return embeddings


def _embed_for_saved_output(
    saved: SavedOutput,
    texts: Sequence[str],
    settings: Mapping[str, Any],
    output: str | PathLike[str] | None,
    *,
    as_tokens: bool,
) -> npt.NDArray[np.float32] | list[npt.NDArray[np.float32]]:
    if settings:
        raise SettingsError(
            f"a saved output brings its own settings, so {', '.join(settings)} cannot be given",
            hints=["for other settings, pass the name of the feature instead"],
        )
    guard = WriteGuard(*saved.files, *(weights.file for weights in saved.metadata.provenance.weights.values()))
    guard.check(output)  # before the model is loaded
    warn_about_file_names(texts)
    item = create_item(saved)
    embeddings = load_text_embedder(item).embed_tokens(texts) if as_tokens else embed_text_queries(item, texts)
    if output is not None:
        save_text_embeddings(embeddings, output, guard)
    return embeddings


def _create_request(models: object, keywords: Mapping[str, Any], paths: VideoInputs | DataFrame = ()) -> Request:
    """Build a `Request` from the API's arguments. `models` holds names, custom models or loaded extractors."""
    features = None
    loaded: dict[str, LoadedExtractor] = {}
    if isinstance(models, Extractor):
        models = [models]
    # An `nn.Sequential` is iterable too, but is a single model. Unlike a list of models, it is callable.
    if isinstance(models, Iterable) and not isinstance(models, str) and not callable(models):
        models, loaded = name_extractors(models)  # replaces each extractor in the list with a name
    if models is not None:
        features, keywords = open_models(models, keywords)
    if features and loaded:
        # The run inherits the `device`, `show_pred` and `recipe` with which the extractors were loaded.
        keywords = add_run_settings(keywords, loaded, has_other_features=len(features) > len(loaded))
    settings = _rename_to_settings(keywords, features)
    if is_data_frame(paths):
        return _create_table_request(paths, features, settings, loaded)
    request = Request.from_settings(features, settings, unpack_column(paths), loaded)
    request, _ = request.share_column_map()
    return request


def _create_table_request(
    frame: DataFrame,
    features: str | Sequence[FeatureRef] | None,
    settings: dict[str, Any],
    loaded: Mapping[str, LoadedExtractor],
) -> Request:
    """Build a `Request` for the rows of a DataFrame, which takes the same settings as `--from-list`."""
    list_settings = {}
    for name in ("video_root", "precut"):
        if name in settings and not _has_setting(features, name):  # a plug-in's own setting takes precedence
            list_settings[name] = settings.pop(name)
    request = Request.from_settings(features, settings, loaded=loaded)
    request, column_map = request.share_column_map(num_lists=1)
    videos = iter_list(
        frame,
        list_settings.get("video_root"),
        request.run.source_fps,
        precut=coerce(Setting("precut"), list_settings.get("precut"), bool | None),
        uses_columns=request.uses_columns,
        column_map=column_map,
    )
    return replace(request, videos=list(videos), is_from_data_frame=True)


def _check_not_swapped(feature: object, texts: object) -> None:
    """Raise SettingsError for `embed_text(texts, feature)`."""
    if isinstance(texts, SavedOutput):
        raise SettingsError("the arguments are swapped: the saved output comes first, as in embed_text(output, texts)")
    if isinstance(texts, Extractor):
        raise SettingsError("the arguments are swapped: the extractor comes first, as in embed_text(extractor, texts)")
    if isinstance(feature, str):  # a name has no spaces, unless it is the path of a checkpoint folder
        looks_like_text = " " in feature.strip() and not is_model_file(feature) and not is_input_path(feature)
    else:
        looks_like_text = not isinstance(feature, Extractor | SavedOutput | type | PathLike)
    if looks_like_text and isinstance(texts, str) and texts in list_names():
        raise SettingsError(f"the arguments are swapped: the feature comes first, as in embed_text({texts!r}, texts)")


def _drop_defaults(**keywords: Any) -> dict[str, Any]:
    return {name: value for name, value in keywords.items() if not isinstance(value, _Default)}


def _rename_to_settings(keywords: Mapping[str, Any], features: str | Sequence[FeatureRef] | None) -> dict[str, Any]:
    """Rename the keywords `output` and `format` to their settings, `output_path` and `on_extraction`.

    The other aliases (`model`, `fps` and `colors`) are resolved later, by `Request`.
    """
    settings = dict(keywords)
    if features is None and settings.get("recipe") is not None:
        features = find_recipe(settings["recipe"]).features
    for setting in ("output_path", "on_extraction"):
        keyword = ALIASES[setting]
        if keyword not in settings or _has_setting(features, keyword):  # a plug-in's own setting takes precedence
            continue
        if setting in settings:
            raise SettingsError(f"{keyword} and {setting} are the same setting: give only one of them")
        settings[setting] = settings.pop(keyword)
    return settings


def _has_setting(features: str | Sequence[FeatureRef] | None, setting: str) -> bool:
    names = registry.list_features(features) if features else []
    families = [registry.family(name) for name in names if isinstance(name, CustomFeature) or name in registry.names()]
    return any(setting in get_setting_names(family.Settings) for family in families)


def _check_argument_order(function: str, paths: object, features: object) -> None:
    """Raise SettingsError for `extract("clip", "a.mp4")`, which is the order of the command line."""

    def is_input(value: object) -> bool:
        if isinstance(value, str):
            return is_input_path(value) and value not in list_names()
        return isinstance(value, Video | np.ndarray) or (isinstance(value, PathLike) and is_input_path(fspath(value)))

    def first_item(value: object) -> object:
        return value[0] if isinstance(value, list | tuple) and value else value

    path, feature = first_item(paths), first_item(features)
    if isinstance(path, Extractor):
        raise SettingsError(f"the arguments are swapped: the videos come first, as in {function}(videos, extractor)")
    if is_input(feature) and isinstance(path, str) and not is_input(path):
        raise SettingsError(
            f"the arguments are swapped: the videos come first, as in {function}(videos, {short_repr(paths)})"
        )
