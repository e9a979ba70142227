"""What the probe finds out about a user's model, and the outputs and settings that such a model gets."""

import argparse
import random
import shutil
import sys
from pathlib import Path

import numpy as np
import pytest
import torch
from torch import nn
from torchvision.transforms import v2

from support.media.media_files import gray_frames, write_audio, write_video
from support.models.custom_project import (
    COLOR,
    CPU,
    FRAMES,
    MEANS,
    OPTIONS,
    PIXELS,
    assert_close,
    embed,
    make_module,
    project,
    run_cell,
    save,
    try_saving,
)
from support.running import run_cli
from support.warning_lists import get_warnings
from video_features import MediaError, OutputError, SettingsError, extract, load, load_features, plan

pytestmark = pytest.mark.slow

__all__ = ["project"]

BRIGHTEST = FRAMES.reshape(8, -1, 3).argmax(1)
APPLY = """
from torch import nn

class Apply(nn.Module):
    def __init__(self, function, net=None):
        super().__init__()
        self.function, self.net = function, net

    def forward(self, batch):
        return self.function(batch) if self.net is None else self.function(self.net, batch)
"""
Apply = run_cell(APPLY)["Apply"]  # workers cannot import this file


def mean_color(batch):
    return batch.flatten(2).mean(2)


def color_and_ids(batch):
    return {"color": mean_color(batch), "ids": batch.flatten(2).argmax(2) + 2**40, "peak": batch.flatten(1).amax(1)}


@pytest.mark.parametrize("dtype", ["float32", "float16", "int8"])
def test_dictionary_keeps_its_keys_and_integers(dtype):
    save(Apply(color_and_ids), dtype=dtype, normalize=True, batch_size=3)
    features = load_features("out", video="frames")
    assert features.select("ids").embeddings.tolist() == (BRIGHTEST + 2**40).tolist()
    assert features.values["color"].dtype == dtype
    unit_colors = MEANS / np.linalg.norm(MEANS, axis=1, keepdims=True)
    np.testing.assert_allclose(features.select("color").embeddings, unit_colors, atol=0.005)
    np.testing.assert_allclose(features.select("peak").embeddings, FRAMES.max((1, 2, 3)) / 255, atol=0.001)


def test_mean_of_integers_is_reported(caplog):
    assert_close(embed(Apply(lambda batch: batch.flatten(2).argmax(2)), per="video"), [BRIGHTEST.mean(0)])
    assert "averaged" in caplog.text


@pytest.mark.long
@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_dictionary_is_converted_at_the_size_of_the_video(runtime):
    model = Apply(lambda batch: {"half": batch[:, :, ::2], "color": mean_color(batch)})
    features = load(model, device="cpu", runtime=runtime).extract(FRAMES, source_fps=4)
    assert features.record["runtime"]["module"].startswith("openvino")
    assert_close(features.values["half"], PIXELS[:, :, ::2] / 255)
    assert_close(features.values["color"], MEANS)


@pytest.mark.parametrize("key", ["fps", "../color"])
def test_unusable_key_is_refused(key):
    with pytest.raises(SettingsError, match="rename it"):
        embed(Apply(lambda batch: {key: mean_color(batch)}))


def test_first_clip_and_padded_audio():
    assert_close(embed(Apply(mean_color), stack_size=3, first_clip=True), [MEANS[:3].mean(0)])
    audio = write_audio(Path("a.wav"), np.full((24_000, 1), 2**14, np.int16))
    assert_close(load(nn.AdaptiveAvgPool1d(1), sample_rate=16_000, tail="pad", **CPU).extract(audio), [[0.5], [0.25]])


def test_file_gets_normalize_unless_it_has_its_own():
    assert run_cli("extract", "color.py", "frames", *OPTIONS, "--normalize").exit_code == 0
    assert_close(load_features("out", video="frames").embeddings, MEANS / np.linalg.norm(MEANS, axis=1, keepdims=True))
    own = "    class Settings(FrameSettings):\n        normalize: bool = setting(False, 'Of the pixels.')\n"
    Path("color.py").write_text("from video_features.settings import FrameSettings, setting" + COLOR + own)
    assert_close(embed("color.py", normalize=True), MEANS)


def test_model_with_a_float64_constant_gets_float64():
    model = Apply(lambda net, x: net((x.mean((1, 2)) @ torch.from_numpy(np.eye(3))).float()), nn.Linear(3, 4))
    family = run_cell(COLOR)["Color"]
    family.transform = staticmethod(lambda frame: frame / 255)
    family.build_model = lambda self, checkpoint: model
    assert_close(embed(family), model(torch.from_numpy(FRAMES / 255)))


def test_registries_of_subclasses_see_only_the_users_classes():
    color = run_cell(COLOR)["Color"]
    registered = []

    class Registry(type(color)):
        def __init__(cls, name, *args, **kwargs):
            registered.append(name)

    class Base(color, metaclass=Registry):
        def __init_subclass__(cls, key):
            super().__init_subclass__()
            registered.append(key)

    class Mine(Base, key="mine"):
        pass

    assert_close(embed(Mine), MEANS)
    assert registered == ["Base", "mine", "Mine"]


def test_transform_of_a_class_may_return_float64():
    family = run_cell(COLOR)["Color"]
    family.transform = staticmethod(lambda frame: frame.transpose(2, 0, 1) / 255)
    family.build_model = lambda self, checkpoint: make_module()
    assert_close(embed(family), make_module().eval()(PIXELS / 255))


def test_model_may_cast_its_input_to_half():
    model = Apply(lambda net, batch: net(batch.half()), make_module().half())
    np.testing.assert_allclose(embed(model), make_module().eval()(PIXELS / 255).detach(), atol=1e-3)


class RunningSum(nn.Module):
    def __init__(self):
        super().__init__()
        self.register_buffer("total", torch.zeros(1, 3))

    def forward(self, frame):
        return self.total.add_(mean_color(frame)).clone()


class ChangeSinceFirstFrame(nn.Module):
    first = None

    def forward(self, frame):
        if self.first is None:
            self.first = mean_color(frame)
        return mean_color(frame) - self.first


@pytest.mark.parametrize(
    ("cls", "expected"), [(RunningSum, MEANS.cumsum(0)), (ChangeSinceFirstFrame, MEANS - MEANS[0])]
)
def test_state_is_reported_and_has_no_trace_of_the_probe(cls, expected, caplog):
    extractor = load(cls(), **CPU)
    assert_close([extractor.extract([frame], source_fps=1).embeddings[0] for frame in FRAMES], expected)
    assert caplog.text.count("keeps a state") == 1


@pytest.mark.parametrize(
    ("function", "settings", "warning"),
    [
        (lambda batch: mean_color(batch) + torch.rand(3), {}, "samples"),
        (mean_color, {"transform": v2.UniformTemporalSubsample(2), "stack_size": 4}, "single frames"),
        (mean_color, {"transform": v2.ToDtype(torch.float32)}, "ToImage"),
    ],
)
def test_model_with_a_warning_still_resumes(function, settings, warning, caplog):
    assert [save(Apply(function), **settings).status for _ in range(2)] == ["done", "skipped"]
    assert warning in caplog.text


@pytest.mark.parametrize(
    "transform", [lambda image: image.rotate(90 * (random.random() < 0.1)), v2.RandomResizedCrop(8)]
)
def test_random_transform_is_refused(transform):
    with pytest.raises(SettingsError, match=r"is random or keeps a state.*pass the evaluation transform"):
        embed(Apply(mean_color), transform=transform)


def make_scaled_color(draw_gain):
    source = f"""
import random, numpy, torch

class Scaled(Color):
    def build_model(self, checkpoint):
        gain = torch.tensor([{draw_gain} for _ in range(3)])
        return Apply(lambda batch: gain * batch.mean((2, 3)))
"""
    return run_cell(COLOR + APPLY + source)["Scaled"]


@pytest.mark.parametrize("draw_gain", ["torch.rand(())", "random.random()", "numpy.random.default_rng().random()"])
def test_random_weights_are_reported_and_still_resume(draw_gain, caplog):
    for status in ("done", "skipped"):
        with torch.random.fork_rng(devices=[]):
            torch.default_generator.seed()  # as in a new process
            assert save(make_scaled_color(draw_gain)).status == status
    assert "random weights" in caplog.text


def test_another_seed_is_another_model():
    for seed, status in [(0, "done"), (0, "skipped"), (1, "refused")]:
        torch.manual_seed(seed)
        assert try_saving(make_scaled_color("torch.rand(())")) == status


def test_probe_does_not_use_up_the_programs_random_numbers():
    np.random.seed(0)
    assert_close(embed(make_scaled_color("numpy.random.rand()")), MEANS * np.random.RandomState(0).rand(3))


def test_model_that_samples_from_few_values_resumes():
    model = Apply(lambda batch: mean_color(batch) * random.choice([1, 2]))
    for seed in range(6):
        random.seed(seed)
        assert save(model).status == ("skipped" if seed else "done")


def test_complex_output_is_refused():
    with pytest.raises(SettingsError, match="view_as_real"):
        embed(Apply(lambda batch: torch.fft.fft(mean_color(batch))))


def test_gem_pooling_in_forward_is_reported(caplog):
    embed(Apply(lambda net, batch: mean_color(net(batch).relu() ** 3) ** (1 / 3), nn.Conv2d(3, 4, 3)), pool="mean")
    assert "no obvious final feature map" in caplog.text


def test_selected_modules_are_normalized():
    values = load(make_module(), modules=["0", "1"], normalize=True, **CPU).extract(FRAMES, source_fps=4).values
    assert_close(values["0"], nn.functional.normalize(make_module()[0](PIXELS / 255).mean((2, 3))))


def test_ordinary_transform_gets_no_warning(caplog):
    embed(Apply(mean_color), transform=v2.Compose([v2.RandomHorizontalFlip(0), v2.Resize(8)]), stack_size=4)
    assert get_warnings(caplog) == []


def test_class_with_a_dimension_is_probed_too(caplog):
    family = run_cell(COLOR + "    dimension = 3")["Color"]
    family.build_model = lambda self, checkpoint: Apply(lambda batch: mean_color(batch).flip(0))
    assert_close(embed(family, batch_size=4), MEANS)
    assert "batches of one" in caplog.text


@pytest.mark.parametrize("runtime", ["openvino"], indirect=True)
def test_edited_config_file_is_another_model(runtime):
    Path("color.py").write_text(COLOR.replace("nn.AdaptiveAvgPool2d", "getattr(nn, Path('pool.txt').read_text())"))
    Path("pool.txt").write_text("AdaptiveAvgPool2d")
    assert_close(save("color.py", runtime=runtime).features.embeddings, MEANS)
    Path("pool.txt").write_text("AdaptiveMaxPool2d")
    with pytest.raises(OutputError, match="other results"):
        save("color.py", runtime=runtime)
    assert_close(embed("color.py", runtime=runtime), FRAMES.max((1, 2)) / 255)


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_rounding_is_no_change(format):
    model = Apply(lambda batch: mean_color(batch) * float(Path("gain.txt").read_text()))
    for gain, status in [("1", "done"), ("1.0001", "skipped"), ("1.01", "refused")]:
        Path("gain.txt").write_text(gain)
        assert try_saving(model, format=format) == status


def test_clamp_to_the_loudest_input_is_found_before_any_audio(caplog):
    def clamped_level(samples):
        level = samples.square().mean(1, keepdim=True).clamp(min=1e-10).log10()
        return torch.maximum(level, level.max() - 8)

    load(Apply(clamped_level), sample_rate=2000, batch_size=4, **CPU)
    assert "batches of one" in caplog.text


@pytest.mark.parametrize(
    "function",
    [
        lambda batch: mean_color(batch)[torch.arange(len(batch)) % 2],
        lambda batch: mean_color(batch)[:2],
        lambda batch: mean_color(batch) * torch.ones(2, 1)[: len(batch)],
    ],
)
def test_batch_effect_beyond_two_inputs_is_found_on_real_inputs(function, caplog):
    assert_close(embed(Apply(function), batch_size=4), MEANS)
    assert caplog.text.count("batches of one") == 1


@pytest.mark.parametrize("dtype", [torch.float32, torch.float16, torch.bfloat16])
def test_tolerance_for_batches_follows_the_dtype(dtype, caplog):
    embed(Apply(lambda batch: mean_color(batch).to(dtype).float() * (1.004 if len(batch) > 1 else 1)), batch_size=4)
    assert ("batches of one" in caplog.text) == (dtype == torch.float32)


def test_callers_autocast_is_no_change():
    with torch.autocast("cpu", torch.bfloat16):
        save(make_module())
    assert save(make_module()).status == "skipped"


def only_real_frames(image):
    if np.shape(image) != FRAMES.shape[1:]:
        raise MediaError("no face")
    return image


def test_real_inputs_give_the_keys_and_dtypes_if_generated_inputs_fail():
    settings = {"transform": only_real_frames, "normalize": True, "batch_size": 3}
    assert [save(Apply(color_and_ids), **settings).status for _ in range(2)] == ["done", "skipped"]
    values = load_features("out", video="frames").values
    assert values["ids"].tolist() == (BRIGHTEST + 2**40).tolist()
    assert_close(values["color"], MEANS / np.linalg.norm(MEANS, axis=1, keepdims=True))


def test_table_refuses_another_shape_from_a_model_without_a_signature():
    def column_means(batch):
        assert batch.shape[2] == 2  # rejects the generated frames
        return batch.mean((1, 2))

    for width, status in [(4, "done"), (6, "failed")]:
        np.save(f"{width}.npy", np.ones((1, 2, width, 3), np.uint8))
        (outcome,) = extract(f"{width}.npy", Apply(column_means), source_fps=1, output="out", format="parquet", **CPU)
        assert outcome.status == status
    assert "one shape" in outcome.reason


def test_model_that_takes_only_the_videos_size():
    model = nn.Sequential(nn.Flatten(), nn.Linear(FRAMES[0].size, 4), nn.Tanh())
    assert_close(embed(model), model(PIXELS / 255))
    assert_close(embed(model, modules=["1"]), model[:2](PIXELS / 255))


def test_model_that_rejects_real_inputs_too_is_blamed():
    assert save(nn.Conv1d(1, 1, 1)).fault == "model"


def test_state_has_no_trace_of_a_probe_on_real_inputs():
    extractor = load(RunningSum(), transform=only_real_frames, **CPU)
    assert_close([extractor.extract([frame], source_fps=1).embeddings[0] for frame in FRAMES], MEANS.cumsum(0))


@pytest.mark.parametrize("settings", [{}, {"modules": ["0"]}])
def test_loaded_model_is_not_built_again_for_other_sizes(settings):
    source = COLOR.replace(", crop=(16, 16)", "").replace("from torch", "Path('built').touch(); from torch")
    extractor = load(run_cell(source)["Color"], **CPU, **settings)
    Path("built").unlink()
    videos = {str(width): np.full((1, 16, width, 3), width, np.uint8) for width in (17, 18, 19)}
    for width, outcome in zip((17, 18, 19), extract(videos, extractor, source_fps=1), strict=True):
        assert_close(outcome.features.embeddings, [[width / 255] * 3])
    assert not Path("built").exists()


def test_one_tensor_in_a_list():
    assert_close(embed(Apply(lambda batch: [mean_color(batch)])), MEANS)


@pytest.mark.parametrize(("declaration", "shapes"), [("    dimension = 3", {"color": (8, 3)}), ("", {})])
def test_dry_run_of_a_model_that_cannot_be_built_here(declaration, shapes, caplog):
    source = COLOR.replace("from torch import nn", "raise RuntimeError('no GPU')") + declaration
    (planned,) = plan("frames", run_cell(source)["Color"], source_fps=4)
    assert planned.shapes == {"color": shapes} and "no GPU" in caplog.text


def test_dry_run_downloads_nothing_for_the_probe():
    source = COLOR.replace('path=Path("color.pth").absolute()', 'url="not-served://color.pth"')
    (planned,) = plan("frames", run_cell(source + "    dimension = 3")["Color"], source_fps=4)
    assert planned.shapes == {"color": {"color": (8, 3)}}


def test_conflict_names_what_differs():
    def build(job=0, shift=0):
        model = Apply(lambda net, batch: net(batch), make_module())
        model.args = argparse.Namespace(job=job)
        model.net[1].running_mean += shift
        return model

    save(build())
    with pytest.raises(OutputError, match=r"changed: args.job\)"):
        save(build(job=1))
    with pytest.raises(OutputError, match=r"changed: net.1.running_mean\)"):
        save(build(shift=1))
    with pytest.raises(OutputError, match=r"changed: transform\)"):
        save(build(), transform=v2.Resize(8))


@pytest.mark.skipif(not hasattr(torch.jit, "freeze"), reason="this PyTorch has no TorchScript")
@pytest.mark.filterwarnings("ignore:.*torch.jit")
def test_slightly_other_weights_in_frozen_torchscript():
    for shift, status in [(0, "done"), (0, "skipped"), (1e-6, "refused")]:
        model = make_module().eval()
        model[0].bias.data += shift
        assert try_saving(torch.jit.freeze(torch.jit.script(model))) == status


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    "statement",
    ["state['last'] = x", "seen.append(x)", "global last; last = x; last.sum()", "box.last = x", "Box.last = x"],
)
def test_what_a_run_leaves_in_globals_is_no_change(statement):
    cell = run_cell(
        "class Box: ...\n"
        "state, seen, last, box = {'gain': 1}, [], None, Box()\n"
        f"def compute(x): {statement}; return state['gain'] * x.mean((2, 3))"
    )
    model = Apply(cell["compute"])
    assert [save(model).status for _ in range(3)] == ["done", "skipped", "skipped"]
    cell["state"]["gain"] = 1.000001
    assert try_saving(model) == "refused"


@pytest.mark.long
def test_worker_does_not_run_with_another_config(monkeypatch):
    Path("color_net.py").write_text("GAIN = 1")
    monkeypatch.syspath_prepend(Path.cwd())
    model = Apply(run_cell("import color_net\ncompute = lambda x: color_net.GAIN * x.mean((2, 3))")["compute"])
    sys.modules["color_net"].GAIN = 2
    with pytest.raises(SettingsError, match="worker process"):
        save(model, isolate=True)


@pytest.mark.long
def test_model_of_transformers_that_has_run_works_in_a_worker_with_its_processor():
    import transformers

    sizes = {"hidden_size": 8, "num_hidden_layers": 2, "num_attention_heads": 2, "intermediate_size": 8}
    vit = transformers.ViTModel(transformers.ViTConfig(**sizes, image_size=16, patch_size=8)).eval()
    processor = transformers.ViTImageProcessor(size={"height": 16, "width": 16})
    model = Apply(lambda vit, batch: vit(batch, output_hidden_states=True).hidden_states[1][:, 0], vit)
    expected = model(processor(list(FRAMES), return_tensors="pt").pixel_values)
    assert_close(save(model, transform=processor, isolate=True).features.embeddings, expected)


def test_worker_that_probes_for_its_parent_uses_the_programs_seed(monkeypatch):
    monkeypatch.setattr("video_features.runner.engines.process_executor.CPU", None)  # any device counts as a GPU
    torch.manual_seed(0)
    family = make_scaled_color("torch.rand(())")
    assert [save(family, isolate=isolate).status for isolate in (False, True)] == ["done", "skipped"]


def test_outputs_of_a_worker_without_the_programs_seed_count_as_done():
    torch.manual_seed(0)
    family = make_scaled_color("torch.rand(())")
    assert [save(family, isolate=isolate).status for isolate in (True, False)] == ["done", "skipped"]


def test_identical_videos_get_their_own_random_features():
    shutil.copy(write_video(Path("a.mp4"), gray_frames(3)), "b.mp4")
    transform = v2.Compose([v2.ToImage(), v2.ToDtype(torch.float32, scale=True)])
    model = Apply(lambda batch: mean_color(batch + torch.rand_like(batch)))
    extract(["a.mp4", "b.mp4"], model, transform=transform, output="out", device="cpu").run()
    first, second = (load_features("out", video=name).embeddings for name in ("a.mp4", "b.mp4"))
    assert not np.array_equal(first, second)


@pytest.mark.parametrize("field", ["normalize: bool = True", "scale: float = 2.0", "batch_size: int = 4"])
def test_plain_settings_field_is_refused_with_its_correction(field):
    def write_model(file, declaration):
        settings = f"\n    class Settings(FrameSettings):\n        {declaration}\n"
        Path(file).write_text(f"from video_features.settings import FrameSettings, setting\n{COLOR}{settings}")

    annotation, default = field.split(" = ")
    correction = f'setting({default}, "Help text.")'
    write_model("plain.py", field)
    for run in (embed, save):
        with pytest.raises(SettingsError, match="not declared as a setting"):
            run("plain.py")
    result = run_cli("extract", "plain.py", "frames", *OPTIONS)
    assert result.exit_code == 2 and correction in result.output
    write_model("corrected.py", f"{annotation} = {correction}")
    assert_close(embed("corrected.py"), MEANS)
