"""Introspects a model family for its docs page: models, shapes and preprocessing. No weights are loaded."""

import dataclasses
import inspect
import re
from collections.abc import Iterable, Iterator
from functools import cached_property
from pathlib import Path
from typing import Any
from unittest.mock import patch

import numpy as np

from video_features import SettingsError, plan
from video_features._utils.option_names import ALL_ALIASES, to_option
from video_features.cli.demo import packaged_video
from video_features.extraction import ExtractorCore, Stream
from video_features.extraction.preprocessing.image_transform import ImageTransform
from video_features.models import registry
from video_features.outputs.file_names import OutputPaths
from video_features.outputs.formats.numpy import FORMAT as NUMPY_FORMAT
from video_features.settings.parsing import get_model_name
from video_features.weights import Weights

VIDEOS = ("bikes", "bigbuckbunny")
EMPTY_CELL = "–"
HEIGHT, WIDTH = 272, 640  # frame size of bikes.mp4, used for the example shapes
# Listed although they are shared.
LISTED_SETTINGS = ("weights", "extraction_fps", "stack_size", "step_size", "crop_rounding", "preview")
# Each page's example uses the first of these that its family accepts.
EXAMPLES: tuple[dict[str, Any], ...] = (
    {"hop_seconds": 0.32},
    {"stack_size": 24, "step_size": 8},
    {"step_size": 4},
    {"side_size": 256},
    {"extraction_fps": 1},
)


class FamilyInfo:
    """The content of a family's page.

    Attributes:
        name: The feature name.
        title: The family's summary line, up to the colon.
        summary: The rest of that line.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self._family = registry.family(name)
        self.card = registry.card(name)
        self.title, _, summary = registry.summary(name).partition(": ")
        self.summary = summary[:1].upper() + summary[1:]

    @property
    def shapes_are_known(self) -> bool:
        """Whether the input and output shapes are known without a checkpoint."""
        return self.card is None or self.card.shapes_are_known

    @property
    def own_options(self) -> list[str]:
        """The options that the family declares or changes, and those of `LISTED_SETTINGS`, with the model first."""
        declared = [field for field in dataclasses.fields(self._family.Settings) if _is_listed(field)]
        names = sorted((field.name for field in declared), key=lambda name: name != self.model_setting)
        return [to_option(ALL_ALIASES.get(name, name)) for name in names]

    @property
    def weights_suffixes(self) -> list[str]:
        """The suffixes of the options for checkpoints, such as ".rgb". The main checkpoint has an empty one."""
        (field,) = (field for field in dataclasses.fields(self._family.Settings) if field.name == "weights")
        return ["" if part == field.metadata["main_part"] else f".{part}" for part in field.metadata["parts"]]

    @property
    def model_setting(self) -> str:
        """The setting that selects a model; empty if the family uses all of its models."""
        fields = dataclasses.fields(self._family.Settings)
        return next((f.name for f in fields if f.name == "model_name" or f.metadata["names_model"]), "")

    @cached_property
    def models(self) -> list[str]:
        """The models listed on the page."""
        return list(self.card.shown) if self.card and self.card.shown else self._family.list_models()

    @cached_property
    def all_models(self) -> list[str]:
        return self._family.list_models()

    @property
    def example(self) -> dict[str, Any]:
        """The settings used in the page's example."""
        if self.name == "slowfast":  # it would fill a shorter clip with repeated frames
            return {"step_size": 32}
        if self.name == "ask":
            return {"questions": {"indoors": "Is this scene indoors?"}}
        return next(filter(self._accepts, EXAMPLES), {})

    def _accepts(self, settings: dict[str, Any]) -> bool:
        if not set(settings) <= {field.name for field in dataclasses.fields(self._family.Settings)}:
            return False
        try:
            self._family.Settings(**settings)
        except SettingsError:  # some models have a fixed clip length
            return False
        return True

    @property
    def required(self) -> dict[str, Any]:
        """Mandatory settings: the model, if the family has no default."""
        return {self.model_setting: self.models[0]} if get_model_name(self._family.Settings) == "" else {}

    @property
    def default_model(self) -> str:
        return get_model_name(self._family.Settings) or self.models[0]

    @property
    def symbolic_shape(self) -> str:
        """The default model's output shape, such as `(N, 512)`."""
        if self.name == "ask":
            return format_shape("N", "questions")
        if not self.shapes_are_known:
            return format_shape("N", *(self.card.step_shape or ["D"]))
        return format_shape("N", *get_symbolic_shape(self.extractor().streams[0]))

    def weights(self, model: str) -> Weights:
        """Return the weights that users get, and not the copies that the extra `dev` installs."""
        with (
            patch("video_features.models.timm.find_packaged_file", return_value=None),
            patch("video_features.models.shots.find_packaged_file", return_value=None),
        ):
            return self._family.published_weights(model)

    def extractor(self, model: str = "", **settings: Any) -> ExtractorCore:
        """Build an extractor for `model`, or for the default model."""
        chosen = {self.model_setting: model} if model else self.required
        return self._family.build(self._family.Settings(**{**chosen, **settings}), predict=False)

    def list_saved_files(self, video_name: str, **settings: Any) -> list[tuple[str, Stream]]:
        """Return the path of each stream's NumPy file in the output folder."""
        extractor = self.extractor(**settings)
        paths = OutputPaths.for_video(video_name, extractor.provenance(lambda extractor: {}))
        return [(paths.array(stream.key, NUMPY_FORMAT), stream) for stream in extractor.streams]

    def plan_examples(self) -> Iterator[tuple[Path, dict[str, Any], list[str]]]:
        """Yield (demo video, settings, planned output shapes), for the first video that the feature applies to."""
        for settings in ({}, self.example):
            for video in map(packaged_video, VIDEOS):
                (planned,) = plan(video, self.name, **self.required, **settings)
                if shapes := planned.shapes.get(self.name):  # missing if the video has no audio
                    yield video, settings, [f"`{key}` {format_shape(*sizes)}" for key, sizes in shapes.items()]
                    break


def _is_listed(field: dataclasses.Field[Any]) -> bool:
    if field.name in ("frame_step", "resize") and field.default == "auto":  # the family has its own rule
        return True
    return field.name in LISTED_SETTINGS or field.metadata["group"] is None  # only shared settings have a group


def format_shape(*sizes: Any) -> str:
    """Return `(N, 512)`, with a comma if there is one size only."""
    return f"({', '.join(map(str, sizes))}{',' if len(sizes) == 1 else ''})"


def get_symbolic_shape(stream: Stream) -> tuple[Any, ...]:
    """Return the shape of one time step, with H and W for the frame size."""
    return (2, "H", "W") if callable(stream.output_shape) else stream.output_shape


def format_table(head: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    """Format a Markdown table."""
    lines = [list(head)]
    lines.append(["---"] * len(lines[0]))
    lines += [[str(cell).replace("|", "\\|") for cell in row] for row in rows]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)


def describe_inputs(extractor: ExtractorCore, stream: Stream) -> str:
    """Describe one window's input to each model in the stream's chain, for frames of 640x272 pixels."""
    item: Any = np.zeros((HEIGHT, WIDTH, 3), np.uint8)
    if extractor.audio is not None:
        item = np.zeros(extractor.audio.size, np.float32)
    stages = []
    for link in stream.chain():
        preprocessed = np.asarray(link.preprocess(item))
        batch = link.collate([preprocessed] * link.window.size)
        stages.append(f"`{link.key}` {_describe_array(batch)}" if stream.over else _describe_array(batch))
        item = np.zeros(get_output_shape(link), np.float32)
    return ", then ".join(stages)


def get_output_shape(stream: Stream) -> tuple[int, ...]:
    """Return the shape of one time step, for frames of 640x272 pixels."""
    return stream.output_shape(HEIGHT, WIDTH) if callable(stream.output_shape) else stream.output_shape


def _describe_array(value: Any) -> str:
    if isinstance(value, list):
        return f"{len(value)} × {_describe_array(value[0])}"
    return f"{value.dtype} {format_shape(*value.shape)}"


ARRAYS = re.compile(r"(?:uint8|float32) \([^)]*\)[^→]*→")  # where the types and shapes begin in a docstring


def describe_preprocessing(stream: Stream) -> Iterator[tuple[str, dict[str, str]]]:
    """Yield the key and the preprocessing, as {column: text}, of each model in the stream's chain."""
    for link in stream.chain():
        yield link.key, _describe_step(link.preprocess)


def _describe_step(preprocess: Any) -> dict[str, str]:
    if isinstance(preprocess, ImageTransform):
        return _describe_transform(preprocess)
    preprocess = getattr(preprocess, "func", preprocess)  # unwrap a `partial`
    if not inspect.isfunction(preprocess) or not preprocess.__doc__:
        return {"preprocessing": "the source library's evaluation transform"}
    paragraphs = inspect.cleandoc(preprocess.__doc__).split("\n\n")
    text = " ".join(
        " ".join(each.split()) for each in paragraphs if not re.match(r"\w+:\s", each)
    )  # without parameters
    arrays = ARRAYS.search(text)
    start = arrays.start() if arrays else len(text)
    return {"preprocessing": text[:start].strip(), "arrays": text[start:]}


def _describe_transform(transform: ImageTransform) -> dict[str, str]:
    """Describe an image transform as {column: text}."""
    filter = f"{transform.interpolation}, antialiased" if transform.interpolation else "bilinear, not antialiased"
    if len(transform.resize) == 1:
        resize = f"smaller side to {transform.resize[0]}"
    elif transform.resize and transform.longest is not None:
        side = {0: "smaller", 1: "larger"}.get(int(transform.longest), "")
        resize = f"to {_format_size(transform.resize)} by the {side} side"
    else:
        resize = f"to {_format_size(transform.resize)}, ignoring aspect ratio" if transform.resize else ""
    mean, std = (
        EMPTY_CELL if transform.keeps_levels else ", ".join(f"{value:.6g}" for value in values)
        for values in (transform.mean, transform.std)
    )
    return {
        "resize": f"{resize} ({filter})" if resize else EMPTY_CELL,
        "center crop": _format_size(transform.crop) if transform.crop else EMPTY_CELL,
        "mean": mean,
        "std": std,
    }


def _format_size(size: tuple[int, ...]) -> str:
    """Return a (height, width) as `--resize` takes it: WIDTHxHEIGHT."""
    return "x".join(map(str, reversed(size)))
