"""Models from a file, a class or a module. Expected values come from NumPy, or from calling the module directly."""

import copy
import json
import pickle
import re
import sys
from functools import partial
from pathlib import Path

import numpy as np
import pytest
import torch
from torch import nn
from torchvision import transforms
from torchvision.models.video import R3D_18_Weights
from torchvision.transforms import v2

from support.media.media_files import write_audio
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
)
from support.running import run_cli
from video_features import OutputError, SettingsError, extract, load, load_features, plan, status
from video_features.cli import reference

__all__ = ["project"]

LEAVES_A_TRACE = COLOR + "Path('was_run').touch()\n"


def test_status_counts_the_outputs_of_a_module_as_done():
    save(nn.Sequential(nn.Conv2d(3, 2, 16), nn.Flatten()))
    (report,) = status("out")
    assert (report.done, report.conflicting, report.notes) == (1, {}, [])


def test_file_is_extracted_and_resumed_until_it_is_edited():
    result = run_cli("extract", "color.py", "frames", *OPTIONS, "--color.every", "1s")
    assert result.exit_code == 0, result.output
    assert_close(load_features("out", video="frames").embeddings, MEANS.reshape(2, 4, 3).mean(1))
    Path("color.py").rename("moved.py")
    assert save(Path("moved.py"), every="1s").status == "skipped"
    Path("moved.py").write_text(COLOR.replace("Avg", "Max"))
    with pytest.raises(OutputError, match="other code"):
        save("moved.py", every="1s")


def test_class_is_chosen_by_name():
    Path("color.py").write_text(COLOR + COLOR.replace("Avg", "Max").replace("Color", "Peak"))
    with pytest.raises(SettingsError, match=r"color\.py:Color or color\.py:Peak"):
        load("color.py")
    assert_close(embed("color.py:Peak"), FRAMES.max((1, 2)) / 255)
    with pytest.raises(SettingsError, match="two models are named color"):
        save("color.py:Color,color.py:Peak")


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("", "defines no model"),
        ("\nimport no_such_package", "line 2: ModuleNotFoundError"),
        ("def", "SyntaxError"),
        (COLOR.replace('"color"', '"clip"'), "clip is taken"),
        (COLOR.replace('"color"', '"../color"'), "needs a `name`"),
        (COLOR.replace('name = "color"', ""), "needs a `name`"),
    ],
    ids=["empty", "import", "syntax", "taken", "path", "nameless"],
)
def test_faulty_file_is_explained(source, message):
    Path("color.py").write_text(source)
    with pytest.raises(SettingsError, match=message):
        load("color.py")


def test_editing_an_imported_module_changes_the_model():
    Path("color_net").mkdir()
    Path("color_net/__init__.py").write_text("from .pool import nn")
    Path("color_net/pool.py").write_text("from torch import nn")
    Path("color.py").write_text(COLOR.replace("from torch", "from color_net"))
    assert_close(save("color.py").features.embeddings, MEANS)
    assert save("color.py").status == "skipped"
    Path("color_net/pool.py").write_text("from torch import nn, fft")
    with pytest.raises(SettingsError, match="restart Python"):
        save("color.py")
    del sys.modules["color_net"], sys.modules["color_net.pool"]
    with pytest.raises(OutputError, match="other code"):
        save("color.py")


@pytest.mark.long
@pytest.mark.parametrize("forged", [pytest.param(False, marks=pytest.mark.slow), True])
def test_reading_a_folder_runs_no_file(forged):
    save("color.py")
    Path("color.py").write_text(LEAVES_A_TRACE)
    sys.path.insert(0, str(Path.cwd()))  # as with `python -m`
    (config,) = Path("out").rglob("*.yaml")
    if forged:
        for file in (config, *Path("out").rglob("*.json*")):
            file.write_text(re.sub(r"color(\.pth)?", "color.py", file.read_text()))
        for file in (*Path("out/color").iterdir(), Path("out/color")):
            file.rename(file.with_name(file.name.replace("color", "color.py")))
        assert load_features("out", video="frames").feature == "color.py"
    Path("labels.csv").write_text("path,start_seconds,end_seconds,label\nframes,0,1,a\nframes,1,2,b\n")
    for command in (
        ["status", "out"],
        ["search", "out", "a dog"],
        ["search", "out", "--like", "frames@0-1"],
        ["search", "out", "--image", "frames/0.png"],
        ["view", "out", "-o", "page"],
        ["classify", "out", "--labels", "labels.csv"],
        ["compare", "out", "out"],
        ["table", "out"],
        ["duplicates", "out"],
        ["convert", "out", "-o", "converted", "--format", "safetensors"],
        ["extract", "--config", config, "frames"],
        ["extract", "quality", "--config", config, "frames", "--dry-run"],
    ):
        output = run_cli(*command).output
        assert not Path("was_run").exists(), command
        assert "unexpected" not in output, command


@pytest.mark.parametrize("feature", ["color.py", "quality, color.py:Color ", ["quality", "color.py"]])
def test_config_or_recipe_cannot_choose_a_file(feature):
    Path("color.py").write_text(LEAVES_A_TRACE)
    Path("direct.yaml").write_text(json.dumps({"feature": feature}))
    Path("reference.yaml").write_text(json.dumps({"feature_type": feature}))
    Path("indirect.yaml").write_text("recipe: direct.yaml")
    assert "is not run" in run_cli("extract", "--recipe", "direct.yaml", "frames").output
    for config in ("direct.yaml", "reference.yaml", "indirect.yaml"):
        assert "is not run" in run_cli("extract", "--config", config, "frames").output
        with pytest.raises(SystemExit):
            reference.main([f"config={config}", "video_paths=frames"])
    with pytest.raises(SettingsError):
        extract("frames", recipe="direct.yaml")
    assert not Path("was_run").exists()


@pytest.mark.parametrize("name", ["color", "caption", "ask"])
def test_saved_config_repeats_a_run_when_the_file_is_given(name):
    Path("color.py").write_text(COLOR.replace('"color"', f'"{name}"'))
    save("color.py", frame_step=3)
    (config,) = Path("out").rglob("*.yaml")
    assert f"extract FILE_OF_{name}.py --config THIS_FILE" in config.read_text(encoding="utf-8").splitlines()[0]
    assert "pass its file" in run_cli("extract", "--config", config, "frames").output
    assert run_cli("extract", "color.py", "--config", config, "frames", "-o", "again").exit_code == 0
    assert_close(load_features("again", video="frames").embeddings, MEANS[::3])


def test_class_of_a_notebook_is_identified_by_its_code():
    color = run_cell(COLOR)["Color"]
    assert_close(save(color).features.embeddings, MEANS)
    assert save(color).status == "skipped"
    assert save(run_cell("\n\n" + COLOR)["Color"]).status == "skipped"
    with pytest.raises(OutputError, match="other code"):
        save(run_cell(COLOR.replace("Avg", "Max"))["Color"])


@pytest.mark.long
@pytest.mark.slow
def test_workers_run_the_models_as_they_were_at_the_start():
    cls = run_cell(COLOR.replace('"color"', '"cell"'))["Color"]
    module = nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten())
    settings = {"source_fps": 4, "frame_step": 2, "isolate": True, "output": "out", **CPU}
    outcomes = extract("frames", ["color.py", cls, module], transform=lambda image: image, **settings)
    Path("color.py").write_text(COLOR.replace("Avg", "Max"))
    assert_close([outcome.features.embeddings for outcome in outcomes], [MEANS[::2]] * 3)


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize(
    "transform",
    [
        None,
        transforms.ToTensor(),
        lambda image: image.convert("RGB"),
        transforms.ConvertImageDtype(torch.float32),
        v2.Compose([v2.ToDtype(torch.float32, scale=True), v2.Normalize([0], [1])]),
    ],
)
def test_module_gets_transformed_frames(transform):
    assert_close(embed(make_module(), transform=transform), make_module().eval()(PIXELS / 255))


def test_module_gets_clips():
    module = nn.Sequential(nn.Conv3d(3, 2, 3), nn.AdaptiveAvgPool3d(1), nn.Flatten())
    transform = R3D_18_Weights.DEFAULT.transforms()
    assert_close(embed(module, transform=transform, stack_size=4), module(transform(PIXELS.reshape(2, 4, 3, 16, 16))))


def test_module_gets_audio():
    samples = np.random.default_rng(0).integers(-9000, 9000, (32_000, 1), np.int16)
    audio = write_audio(Path("a.wav"), samples)
    settings = {"transform": torch.abs, "sample_rate": 16_000, "window_seconds": 0.5, **CPU}
    levels = abs(samples / 32768)
    assert_close(load(nn.AdaptiveAvgPool1d(2), **settings).extract(audio), levels.reshape(4, 2, -1).mean(2))
    assert_close(load(nn.AdaptiveAvgPool1d(1), every="1s", **settings).extract(audio), levels.reshape(2, 1, -1).mean(2))


def test_submodules_have_their_own_names():
    values = load(make_module(), modules=["0"], frame_step=2, **CPU).extract(FRAMES, source_fps=4).values
    assert_close(values["0"], make_module()[0](PIXELS[::2] / 255).mean((2, 3)))


def test_module_and_extractor_do_not_affect_each_other():
    module = make_module().double()
    state, random_state = copy.deepcopy(module.state_dict()), torch.get_rng_state()
    extractor = load(nn.DataParallel(module), **CPU)
    extractor.extract(FRAMES, source_fps=4)
    assert module.training
    assert module[0].weight.requires_grad
    assert torch.equal(torch.get_rng_state(), random_state)
    torch.testing.assert_close(module.state_dict(), state, rtol=0, atol=0)
    nn.init.zeros_(module[0].weight)
    load(module, **CPU)
    for used in (extractor, pickle.loads(pickle.dumps(extractor))):
        assert_close(used.extract(FRAMES, source_fps=4), make_module().eval()(PIXELS / 255))


@pytest.mark.long
@pytest.mark.slow
def test_outputs_are_tied_to_weights_structure_and_transform():
    def rotate(degrees):
        return lambda image: image.rotate(degrees)

    save(make_module(), transform=rotate(90))
    assert save(make_module().eval(), transform=rotate(90)).status == "skipped"
    with pytest.raises(OutputError, match="other code"):
        save(make_module(), transform=rotate(180))
    with pytest.raises(OutputError, match="other code"):
        save(make_module().append(nn.ReLU()), transform=rotate(90))
    trained = make_module()
    trained[1].running_mean += 1
    with pytest.raises(OutputError, match="other weights"):
        save(trained, transform=rotate(90))
    assert save(trained, name="trained").features.shapes == {"trained": (8, 4)}


def test_plan_has_the_inferred_shape():
    (planned,) = plan("frames", nn.AdaptiveAvgPool2d(2), source_fps=4)
    assert planned.shapes == {"module": {"module": (8, 3, 2, 2)}}


@pytest.mark.parametrize(
    ("module", "settings", "message"),
    [
        (nn.Conv1d(1, 1, 1), {}, r"fails on a batch of shape \(1, 3, "),
        (nn.MaxPool2d(2, return_indices=True), {}, "returns tuple"),
        (nn.Flatten(0), {}, "batch of one input"),
        (nn.Identity(), {"transform": lambda image: image - 0.5}, "ToTensor"),
        (nn.Identity(), {"weights": "color.pth"}, "load_state_dict"),
        (nn.Identity(), {"stack_size": 4, "sample_rate": 8000}, "only one"),
        (nn.Identity, {}, "pass an instance"),
    ],
)
def test_unusable_module_is_explained(module, settings, message):
    with pytest.raises(SettingsError, match=message):
        embed(module, **settings)


class Hooked(nn.Module):
    def __init__(self):
        super().__init__()
        self.model, self.outputs = make_module(), {}
        self.model[3].register_forward_hook(lambda layer, inputs, output: self.outputs.update(pooled=output))

    def forward(self, images):
        self.model(images)
        return self.outputs["pooled"].flatten(1)


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize(
    "cell",
    [
        "model = Hooked()",
        "model = Hooked(); model(images[:1])",
        "model = Hooked().requires_grad_(False); model(images[:1])",
        "model = make_module(); model.forward = lambda x: model[:3](x).mean((2, 3))",
        "model = make_module(); old = model.forward; model.forward = torch.no_grad()(lambda x: 2 * old(x))",
        "model = make_module(); model.forward = partial(lambda k, x, old=model.forward: k * old(x), 2)",
    ],
)
def test_hooks_and_replaced_methods_run_the_copy(cell):
    namespace = {**globals(), "__name__": "__main__", "partial": partial, "images": PIXELS / 255}
    exec(cell, namespace)
    model = namespace["model"]
    before = copy.deepcopy(model.state_dict())
    extractor = load(model, **CPU)
    found = [one.extract(FRAMES, source_fps=4) for one in (extractor, pickle.loads(pickle.dumps(extractor)))]
    torch.testing.assert_close(model.state_dict(), before)
    for features in found:
        assert_close(features.embeddings, model.eval()(PIXELS / 255))


def test_torchvision_transform_of_a_class_is_explained():
    family = run_cell(COLOR)["Color"]
    steps = [transforms.Resize((16, 16)), transforms.ToTensor()]
    family.transform = transforms.Compose(steps)
    with pytest.raises(SettingsError, match="ToPILImage"):
        embed(family)
    family.transform = transforms.Compose([transforms.ToPILImage(), *steps])
    assert_close(embed(family), MEANS)


def test_checkpoint_path_may_be_a_string():
    Path("color.py").write_text(COLOR.replace('Path("color.pth").absolute()', '"color.pth"'))
    assert_close(save("color.py").features.embeddings, MEANS)


def test_method_and_weights_key_are_refused():
    with pytest.raises(SettingsError, match=r"Sequential\.forward is not a torch\.nn\.Module"):
        embed(make_module().forward)
    with pytest.raises(SettingsError, match="load_state_dict"):
        embed(make_module(), weights_key="teacher")


@pytest.mark.slow
def test_exported_module_is_tied_to_its_graph():
    def export(activation):
        model = make_module().append(activation).eval()
        return torch.export.export(model, (PIXELS[:1] / 255,)).module()

    resize = transforms.Resize((16, 16))
    assert_close(
        save(export(nn.Tanh()), transform=resize).features.embeddings, make_module().eval()(PIXELS / 255).tanh()
    )
    assert save(export(nn.Tanh()), transform=resize).status == "skipped"
    with pytest.raises(OutputError, match="other code"):
        save(export(nn.ReLU()), transform=resize)
