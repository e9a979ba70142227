"""Renders the Markdown page of a model family."""

import shlex
from collections.abc import Iterator
from itertools import groupby
from pathlib import Path
from typing import Any

from command_reference import collect_feature_options
from family_info import (
    EMPTY_CELL,
    FamilyInfo,
    describe_inputs,
    describe_preprocessing,
    format_shape,
    format_table,
    get_output_shape,
    get_symbolic_shape,
)
from figures import draw_windows

from video_features._utils.option_names import ALIASES, preferred_option
from video_features.cli.runs.option_groups import SENTENCE_END
from video_features.extraction import ExtractorCore
from video_features.model_info.feature_traits import get_traits
from video_features.model_info.trained_inputs import AUTO_STEP
from video_features.weights import Weights
from video_features.weights.resolve import list_sources

# The features of v-iashin/video_features, and what each is for. tables.py updates their pages; the other pages exist
# only on the site.
PURPOSES = {
    "clip": "CLIP embeds frames and texts in one space. Use it to [search videos by text](../search.md), or to label "
    "frames without training. open_clip's models include Perception Encoder, such as `--model PE-Core-B-16/meta`.",
    "i3d": "I3D is the usual input of models for temporal action localization, dense captioning and anomaly detection. "
    "Its flow stream runs RAFT, so **the example is very slow on a CPU**; `--streams rgb` leaves that stream out.",
    "pwc": "PWC-Net is faster and less accurate than [RAFT](raft.md). To match I3D features from before 2024, use it "
    "through `i3d --flow-type pwc`. Its weights are not licensed for commercial use.",
    "r21d": "R(2+1)D describes actions in short clips, from RGB frames alone. It is a common baseline for action "
    "recognition and retrieval.",
    "raft": "RAFT estimates how each pixel moves. Use it to measure motion, or as the input of a flow model. It is "
    "slow on a CPU, and its outputs are large, so reduce the frame size.",
    "resnet": "ResNet describes the objects and the scene in a frame, but no motion. It is a fast baseline for "
    "classifying and matching frames.",
    "s3d": "S3D describes actions in clips of a few seconds. It is a lighter variant of [I3D](i3d.md), and needs no "
    "optical flow.",
    "timm": "timm has over a thousand pretrained image models, from small convolutional models to large vision "
    "transformers. Each runs with the preprocessing of its own config.",
    "vggish": "VGGish describes audio events, such as speech, music or traffic. It is a common audio input of "
    "captioning models, and the model of FAD.",
}
COMMITTED_FAMILIES = tuple(PURPOSES)
TESTED_CHECKPOINTS = "../parity.md#which-checkpoints-are-tested"
# The families whose default checkpoint has run.
LOADED_DEFAULTS = ("ask", "caption", "clip", "embeddinggemma", "i3d", "pwc", "s3d", "shots", "speech")
CLASSIFIERS = ("clip", "i3d", "r21d", "resnet", "s3d", "timm")
Cells = tuple[tuple[str, str], ...]  # (column, text)


def render_page(info: FamilyInfo) -> str:
    parts = [
        f"# `{info.name}`: {info.title}",
        f"{info.summary} {PURPOSES.get(info.name, '')}".rstrip(),
        *_render_example(info),
        *(_render_output(info, info.extractor()) if info.shapes_are_known else _render_checkpoint_output(info)),
        *_render_settings(info),
        *(_render_preprocessing(info, info.extractor()) if info.shapes_are_known and info.models else ()),
        *_render_training(info),
        *(_render_models(info) if info.models else ()),
        *_render_papers(info),
    ]
    return "\n\n".join(parts)


def _render_example(info: FamilyInfo) -> Iterator[str]:
    settings = {**info.required, **info.example}
    options = "".join(f" {preferred_option(name)} {word}" for name, word in _iter_shell_words(settings))
    yield f"```sh\nvideo-features extract {info.name} video.mp4{options} -o features\n```"
    if info.shapes_are_known:
        files = (
            f"`features/{path}`, {stream.dtype.__name__} {format_shape('N', *get_symbolic_shape(stream))}"
            for path, stream in info.list_saved_files("video", **info.example)
        )
        sizes = "N is the number of time steps"
        if info.extractor().streams[0].is_frame_sized:
            sizes += ", and H and W are the height and width of the resized frames"
        yield f"This saves {', and '.join(files)}, plus [timestamps and metadata](../outputs.md). {sizes}."
    if info.models:
        yield _describe_checkpoint_status(info)
    yield _describe_parity(info.name)
    arguments = "".join(f", {ALIASES.get(name, name)}={value!r}".replace("'", '"') for name, value in settings.items())
    key = info.extractor().streams[0].key if info.shapes_are_known else info.name
    yield "[In Python](../python.md):"
    yield (
        "```python\nfrom video_features import extract\n\n"
        f'for outcome in extract("video.mp4", "{info.name}"{arguments}):\n'
        f'    print(outcome.features.values["{key}"].shape, outcome.features.start_seconds)\n```'
    )


def _iter_shell_words(settings: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield each setting with its quoted value. The entries of a mapping become settings such as `questions.NAME`."""
    for name, value in settings.items():
        if isinstance(value, dict):
            yield from ((f"{name}.{key}", shlex.quote(entry)) for key, entry in value.items())
        else:
            yield name, shlex.quote(str(value))


def _describe_checkpoint_status(info: FamilyInfo) -> str:
    if info.required:
        return f"There is no default checkpoint. [A few checkpoints]({TESTED_CHECKPOINTS}) have been loaded and tested."
    if info.name in LOADED_DEFAULTS:
        return f"The default checkpoint has been [loaded and run]({TESTED_CHECKPOINTS})."
    if info.name == "raft":
        return (
            f"The authors' `raft-sintel.pth` has been [loaded and tested]({TESTED_CHECKPOINTS}). **The default "
            "download, torchvision's conversion of that file, has not been loaded yet.**"
        )
    if info.weights(info.default_model).mirror is not None:
        return (
            f"The default checkpoint has been [loaded and tested]({TESTED_CHECKPOINTS}) only as timm's copy, which is "
            "used if torchvision's file is unreachable."
        )
    return f"**We have not yet loaded the default checkpoint.** [Tests]({TESTED_CHECKPOINTS}) use synthetic weights."


def _render_settings(info: FamilyInfo) -> Iterator[str]:
    yield "## Settings"
    defaults = collect_feature_options(info.name)
    options = {f"--{option.flag}".removesuffix(".NAME"): option for option in defaults}
    rows = []
    for flag in info.own_options:
        flags = [flag]
        if flag == "--weights":
            if not info.weights_suffixes:  # as for any model, so the link below the table covers it
                continue
            flags = [flag + suffix for suffix in info.weights_suffixes]
        option = options[flags[0]]
        summary = SENTENCE_END.split(option.help)[0]
        usages = [option.usage.replace(flags[0], each) for each in flags]
        rows.append([", ".join(f"`{usage}`" for usage in usages), defaults[option] or EMPTY_CELL, summary])
    yield format_table(["option", "default", "meaning"], rows)
    checkpoints = ", such as [`--weights`](index.md#your-own-checkpoint)" if "--weights" in info.own_options else ""
    yield f"See [all options](../cli/extract.md){checkpoints}."


def _render_output(info: FamilyInfo, extractor: ExtractorCore) -> Iterator[str]:
    yield "## Output"
    if info.card:
        yield f"**Each time step.** {info.card.embedding}"
    (first, *_) = extractor.streams
    if not info.models:
        return
    if first.join is not None:
        yield "N is the number of [shots](../shots.md)."
        return
    yield _describe_length(extractor)
    if info.name in CLASSIFIERS:
        yield "`--show-pred` also prints and saves the [top classes](index.md#class-predictions) of each time step."
    if first.frames_per_embedding > 2:
        yield f"The first clips with {_format_settings(info.example)}:"
        yield draw_windows(
            info.extractor(**info.example).streams[0].frames_per_embedding, int(info.example["step_size"])
        )
    model = f" with {_format_settings(info.required)}" if info.required else ""
    examples = list(info.plan_examples())
    results = (f"{', '.join(shapes)} with {_format_settings(given) or 'the defaults'}" for _, given, shapes in examples)
    yield f"The demo's `{examples[0][0].name}`{model} gives {', and '.join(results)}."
    if extractor.audio is not None:
        yield f"![Input spectrograms](../images/{info.name}_input.png)"
        yield (
            "The first input windows of `bigbuckbunny.mp4`, separated by white lines. Time runs to the right, and "
            "mel bands upward."
        )
    if first.is_frame_sized:
        yield "Flow between flat frames, such as black ones, or across a cut is arbitrary, and may be large."
        yield "![Optical flow color wheel](../images/flow.png)"
        yield (
            "In `--preview` and the viewer, hue is the direction of motion and saturation is its magnitude. White "
            "means no motion. Full color starts at 1/40 of the longer side, or at 5 pixels if that is more."
        )


def _render_checkpoint_output(info: FamilyInfo) -> Iterator[str]:
    assert info.card is not None
    yield "## Output"
    yield info.card.embedding
    if get_traits(info.name).prompts_chat_model:
        yield f"Output: `{info.name}` float32 {info.symbolic_shape}. `features.measures` has its columns by name."
        yield "See [Caption and question videos](../captions.md)."
        return
    if info.card.step_shape is not None:
        yield f"Output: `{info.name}` float32 {info.symbolic_shape}. See [{info.name}](../{info.name}.md)."
        return
    yield (
        "Shapes depend on the checkpoint; `--dry-run` prints them. "
        "See the [supported architectures](../reference/models.md#architectures)."
    )


def _describe_length(extractor: ExtractorCore) -> str:
    link = "See [sampling](../sampling.md#clips-and-output-length)."
    if extractor.audio is not None:
        audio = extractor.audio
        window = audio.size / audio.rate
        hop = float(audio.step_seconds)
        return f"For S seconds of audio and the default hop, N = ⌊(S − {window:g}) / {hop:g}⌋ + 1. {link}"
    size, step = extractor.streams[0].frames_per_embedding, extractor.streams[0].window.step
    fps = extractor.settings.shared.extraction_fps
    rate = "all frames" if fps is None else f"{fps:g} per second"
    if extractor.settings.shared.frame_step == AUTO_STEP:
        rate = "at the [trained rate](#input-in-training)"
    frames = f"For T sampled frames ({rate} by default)"
    if size == 1:
        return f"{frames}, N = T. {link}"
    if extractor.streams[0].is_frame_sized:
        return f"{frames}, N = T − {size - 1}. {link}"
    return f"{frames} and the default clips, N = ⌊(T − {size}) / {step}⌋ + 1. {link}"


def _format_settings(settings: dict[str, Any]) -> str:
    options = " ".join(f"{preferred_option(name)} {value}" for name, value in settings.items())
    return f"`{options}`" if options else ""


def _render_preprocessing(info: FamilyInfo, extractor: ExtractorCore) -> Iterator[str]:
    yield "## Preprocessing"
    models: dict[tuple[Cells, ...], list[str]] = {}  # grouped by preprocessing
    for name in info.models if info.model_setting else []:
        models.setdefault(_get_preprocessing_cells(info.extractor(name)), []).append(f"`{name}`")
    if len(models) > 1:
        rows = [{"model": ", ".join(names), **dict(cells)} for steps, names in models.items() for cells in steps]
    else:
        rows = [dict(cells) for cells in _get_preprocessing_cells(extractor)]
    for columns, group in groupby(rows, key=tuple):  # functions and image transforms have different columns
        table_rows = list(group)
        shown = [column for column in columns if any(row[column] != EMPTY_CELL for row in table_rows)]
        if not shown:
            yield "By default, frames reach the model at their own size, with values from 0 to 255."
            continue
        yield from _render_compact_table(shown, [[row[column] for column in shown] for row in table_rows])


def _get_preprocessing_cells(extractor: ExtractorCore) -> tuple[Cells, ...]:
    """Return the preprocessing of each of the extractor's models, with a name column if there are several."""
    steps = dict(pair for stream in extractor.streams for pair in describe_preprocessing(stream))
    if len(steps) == 1:
        return tuple(tuple(cells.items()) for cells in steps.values())
    return tuple((("model", f"`{key}`"), *cells.items()) for key, cells in steps.items())


def _render_compact_table(columns: list[str], rows: list[list[str]]) -> Iterator[str]:
    """Yield a table. A column that has one value in three or more rows is listed once, below the table."""
    cells = dict(zip(columns, zip(*rows, strict=True), strict=True))
    shared = {column: values[0] for column, values in cells.items() if len(values) > 2 and len(set(values)) == 1}
    varying = {column: values for column, values in cells.items() if column not in shared}
    yield format_table(varying, zip(*varying.values(), strict=True))
    if shared:
        yield f"For all of these, {'; '.join(f'{column}: {value}' for column, value in shared.items())}."


def _render_training(info: FamilyInfo) -> Iterator[str]:
    if not info.card or not info.card.training:
        return
    yield "## Input in training"
    columns = ["range", "rate", "source"]
    if len(info.card.training) > 1:
        columns.insert(0, "models")
    yield format_table(columns, ([getattr(row, column) for column in columns] for row in info.card.training))
    if info.card.bt601_decoder:
        yield f"{info.card.bt601_decoder}. That ignores a video's color tag, as `--colors bt601` does."


def _render_models(info: FamilyInfo) -> Iterator[str]:
    yield "## Models and weights"
    if info.shapes_are_known:
        yield from _render_model_shapes(info)
    rows = []
    for name in info.models:
        original, *copies = list_sources(info.weights(name))
        rows.append([f"`{name}`", *_describe_weights(original)])
        rows += [[f"`{name}` (copy)", *_describe_weights(copy)] for copy in copies]
    yield from _render_compact_table(["weights", "source", "digest", "license", "training"], rows)


def _render_model_shapes(info: FamilyInfo) -> Iterator[str]:
    if len(info.all_models) > len(info.models):  # the number itself changes with the library's version
        yield (
            f"These models are a selection: `video-features models {info.name}` lists all, and "
            f"`video-features weights list {info.name}` their weights."
        )
    size = "" if info.extractor().audio else ", for frames of 640x272 pixels"
    yield f"Shapes per window, without the batch axis{size}:"
    named = info.model_setting
    models_by_shapes: dict[tuple[str, str], list[str]] = {}
    for name in info.models if named else [""]:
        extractor = info.extractor(name)
        for stream in extractor.streams:
            output = f"{stream.dtype.__name__} {format_shape(*get_output_shape(stream))}"
            shapes = (describe_inputs(extractor, stream), output)
            models_by_shapes.setdefault(shapes, []).append(f"`{name or stream.model}`")
    rows = [[", ".join(models), *shapes] for shapes, models in models_by_shapes.items()]
    yield format_table(["`--model`" if named else "model", "input", "output"], rows)


def _describe_weights(weights: Weights) -> list[str]:
    if weights.path is not None:
        source = f"`{weights.path.name}`, from an installed package"
    elif weights.repository:
        tree = f"/tree/{weights.revision}" if weights.revision else ""
        source = f"[{weights.repository}](https://huggingface.co/{weights.repository}{tree})"
    else:
        source = f"[{Path(weights.url).name}]({weights.url})" if weights.url else "none published"
    digest = f"SHA-256 `{weights.sha256[:12]}…`" if weights.sha256 else "–"
    if weights.git_blob:
        digest = f"git blob `{weights.git_blob[:12]}…`"
    elif weights.repository and not weights.sha256:
        digest = "SHA-256, from the Hub"
    license_text = weights.license or "unknown"
    if weights.is_gated:
        license_text += " ([gated](../reference/models.md#gated-models))"
    return [source, digest, license_text, weights.trained_on or "–"]


def _describe_parity(name: str) -> str:
    text = "See the [tests against the original code](../../tests/PARITY.md#numerical-comparisons)"
    if name in COMMITTED_FAMILIES:
        text += ", and the [differences from v-iashin/video_features](../migration.md#what-changes-in-your-arrays)"
    return f"{text}."


def _render_papers(info: FamilyInfo) -> Iterator[str]:
    if not info.card or not info.card.papers:
        return
    yield "## Papers"
    yield ", ".join(f"[`{paper.key}`]({paper.url})" for paper in info.card.papers)
    yield "```bibtex\n" + "\n\n".join(paper.bibtex for paper in info.card.papers) + "\n```"
