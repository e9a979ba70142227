"""Checks on a generated clip that a model downloads, loads and runs, and that a GPU agrees with the CPU."""

import math
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import av
import numpy as np

from ..._utils.hints import render
from ...analysis.search.text_embeddings import TextEmbedder
from ...api import load
from ...errors import WeightsError
from ...extraction import ExtractorCore
from ...extraction.probing.device_check import FRAME_HEIGHT, FRAME_WIDTH, make_test_frame
from ...models import registry
from ...models.custom.base import FeatureRef
from ...models.extractor import load_core
from ...runtimes.devices import CPU, Device, choose_device
from ...runtimes.fallbacks import record_fallbacks
from ...settings import SettingsError
from ...settings.parsing import get_model_name, get_model_setting, get_setting_names
from .gpu_check import capture_graphs, compare_runs, describe_fast_path, with_gpu_decoding
from .observed_run import ObservedRun, observe_run

FPS = 25
SAMPLE_RATE = 16_000
TONE_HERTZ = 440
TEST_QUESTIONS = {"colorful": "Is this video colorful?", "person": "Is there a person?"}


@dataclass
class ModelReport:
    """The result for a feature whose extraction ran.

    Attributes:
        summary: The models, their outputs and their runtime.
        details: For a GPU, report lines on the differences from the CPU and on the GPU optimizations that were used.
        failures: What does not work. The check has passed if there are none.
    """

    summary: str
    details: list[str] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)


def check_model(feature: FeatureRef, options: dict[str, str]) -> ModelReport:
    """Run a feature's models and its text encoder. Raises if extraction fails, or leaves a loaded model unused."""
    settings: dict[str, Any] = _resolve_model_option(feature, options)
    setting_names = get_setting_names(registry.family(feature).Settings)
    if "questions.NAME" in setting_names:
        settings["questions"] = TEST_QUESTIONS
    device = choose_device(settings.pop("device", None))
    if device.type == "cuda" and "tf32" in setting_names:  # its rounding could hide a fault
        settings["tf32"] = False
    model: Any = feature  # `load` also takes a `CustomFeature`
    with record_fallbacks() as fallbacks, tempfile.TemporaryDirectory() as folder:
        extractor = load_core(load(model, device=str(device), **settings))
        clip = Path(folder, "clip.mp4")
        _write_clip(clip, extractor.output_spec.choose_test_seconds(FPS))
        # The allowed differences from the CPU, by stream. Empty for a model whose results need not agree.
        tolerances = {} if device == CPU else extractor.output_spec.get_device_tolerances()
        if tolerances:
            reference = load_core(load(model, device="cpu", runtime="torch", **settings))
            report = _check_gpu(extractor, reference, device, clip, tolerances)
        else:  # there is nothing to compare
            report = ModelReport(_describe_run(extractor, observe_run(extractor, clip)))
        _check_text_encoder(extractor, report)
    if fallbacks:
        report.failures.append(f"works, but off the fast path: {'. '.join(dict.fromkeys(fallbacks))}")
    return report


def _check_gpu(
    extractor: ExtractorCore, reference: ExtractorCore, device: Device, clip: Path, tolerances: dict[str, float]
) -> ModelReport:
    """Compare the outputs on a GPU with the outputs of `reference` on the CPU, and list the GPU optimizations used."""
    if device.type == "cuda":
        # Capture the graphs on a different clip, so that a graph that just repeats its old result fails the check.
        warm_up_clip = clip.with_name("warm_up.mp4")
        _write_clip(warm_up_clip, extractor.output_spec.choose_test_seconds(FPS), speed=3)
        capture_graphs(extractor, warm_up_clip)
        extractor = with_gpu_decoding(extractor, device)  # NVDEC must not run during a capture
    run = observe_run(extractor, clip)
    differences = compare_runs(extractor.streams, run, observe_run(reference, clip), tolerances)
    report = ModelReport(_describe_run(extractor, run), [difference.describe() for difference in differences])
    if device.type == "cuda":
        report.details += describe_fast_path(extractor, run)
    else:
        report.details.append("GPU decoding, GPU preprocessing and CUDA graphs: not used (they need an NVIDIA GPU)")
    if not all(difference.is_acceptable for difference in differences):
        report.failures.append(
            "the GPU's results differ from the CPU's; use --device cpu, and paste this output into a bug report"
        )
    return report


def _check_text_encoder(extractor: ExtractorCore, report: ModelReport) -> None:
    if not extractor.output_spec.has_text_encoder:
        return
    try:
        encode = TextEmbedder(extractor)
    except (SettingsError, WeightsError) as error:
        report.failures.append(f"extraction runs, but its text encoder does not load: {render(error)}")
        return
    embeddings = encode(["a dog jumps over a fence"])
    if not np.isfinite(embeddings).all():
        report.failures.append("extraction runs, but its text encoder returns NaN or infinity; check the weights")
    report.summary += f"; text → {embeddings.shape}"


def _describe_run(extractor: ExtractorCore, run: ObservedRun) -> str:
    streams = extractor.all_streams()
    models = ", ".join(dict.fromkeys(stream.model for stream in streams))
    shapes = ", ".join(f"{key} {shape}" for key, shape in run.features.shapes.items())
    if not streams:
        return shapes
    description = f"{models} → {shapes} with {extractor.get_host(streams[0]).runner.runtime.name}"
    # Whisper finds no words in a tone, so its output's shape does not show that it ran.
    methods = dict.fromkeys(call.method for calls in run.calls.values() for call in calls)
    return f"{description}; ran {' and '.join(methods)}" if methods else description


def _resolve_model_option(feature: FeatureRef, options: dict[str, str]) -> dict[str, str]:
    """Map `--model` to the family's model setting. A family without a default model gets its first example."""
    family = registry.family(feature)
    settings = dict(options)
    model = settings.pop("model_name", None)
    setting = get_model_setting(family.Settings)
    if setting is None:
        if model is not None:
            raise SettingsError(f"{feature} has no choice of models: leave --model out")
        return settings
    if model is None and get_model_name(family.Settings) == "":  # the family has no default model
        card = registry.card(feature)  # the family's description; `shown` lists its example models
        examples = card.shown if card and card.shown else family.list_models()
        model = examples[0]
    return settings if model is None else {**settings, setting: model}


def _write_clip(path: Path, seconds: float, *, speed: int = 1) -> None:
    """Write a moving color pattern with a tone. `speed` scales the motion and the pitch."""
    times = np.arange(math.ceil(seconds * SAMPLE_RATE)) / SAMPLE_RATE
    tone = 0.3 * np.sin(2 * np.pi * TONE_HERTZ * speed * times)
    # Prefer H.264, so that GPU decoding is tested too. Every FFmpeg build can encode the fallback, MPEG-4.
    codec = "libx264" if "libx264" in av.codecs_available else "mpeg4"
    with av.open(str(path), "w") as container:
        video = container.add_stream(codec, rate=FPS, width=FRAME_WIDTH, height=FRAME_HEIGHT)
        assert isinstance(video, av.VideoStream)
        audio = container.add_stream("aac", rate=SAMPLE_RATE, layout="mono")
        for index in range(math.ceil(seconds * FPS)):
            shifted = make_test_frame(shift=2 * speed * (index + 1))
            container.mux(video.encode(av.VideoFrame.from_ndarray(shifted, format="rgb24")))
        samples = av.AudioFrame.from_ndarray(tone[None].astype(np.float32), format="fltp", layout="mono")
        samples.sample_rate, samples.pts = SAMPLE_RATE, 0
        container.mux([*audio.encode(samples), *audio.encode(), *video.encode()])
