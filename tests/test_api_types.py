"""The named keywords of the Python API: their types, and that they change nothing unless they are given."""

import importlib
import inspect
import re
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, get_args, get_type_hints

import numpy as np
import pytest
import torch
from PIL import Image

from video_features import MediaError, SettingsError, Video, api, embed_text, extract, load, plan
from video_features._utils.option_names import ALIASES
from video_features.models import registry
from video_features.outputs import formats
from video_features.runner.request import Request
from video_features.settings import RunSettings
from video_features.settings.parsing import get_setting_names
from video_features.settings.validation import get_choices, literal_values

SETTING_BY_KEYWORD = {keyword: setting for setting, keyword in ALIASES.items()}
FRAMES = np.zeros((20, 4, 6, 3), np.uint8)
CALLS: dict[Callable[..., Any], tuple[Any, ...]] = {
    extract: ("a.mp4", "clip"),
    load: ("clip",),
    plan: ("a.mp4", "clip"),
    embed_text: ("clip", "a dog"),
}
SCRIPT = """\
from pathlib import Path

import numpy as np

import video_features
from video_features import align, embed_text, extract, iter_features, load, load_features, plan, search

for outcome in extract("a.mp4", "clip", precision="bf16", output_path=Path("out"), extraction_fps=1, crops=3):
    if outcome.status != "failed" and outcome.features is not None:
        print(outcome.features.between(1, 2.5).embeddings.mean(axis=0), outcome.features.name.upper())
frames = load("clip", model_name="ViT-B/32", precision="fp32", extraction_fps="30000/1001").extract("a.mp4")
audio = load_features("out", video=Path("a.mp4"), feature="vggish", to="numpy")
print(align([frames, audio], step_seconds=1, missing="drop").to_pandas(), list(plan("a.mp4", "r21d", tail="pad")))
print(np.dot(frames.embeddings, embed_text("clip", "a dog", normalize=True)[0]), load("i3d", weights={"rgb": "a.pt"}))
print(extract("videos", "clip", recursive=True, segments="shots", devices=["cpu"]).run().failures[0].reason)
print([hit.end_seconds - hit.start_seconds for hit in sorted(search("out", "a dog")[:3], key=lambda hit: hit.score)])
tensors = load_features("out", to="torch")
print(tensors.between(0, 1).embeddings.unsqueeze(0), align([tensors]).values["clip"].cuda())
print(next(iter_features("out", to="torch"))[0].cuda())
audio.embeddings.unsqueeze(0)  # wrong
video_features.extrct("a.mp4", "clip")  # wrong
extract("a.mp4", "clip", extraction_total="8")  # wrong
extract("a.mp4", "clip", precision="bf61")  # wrong
load("clip", precision="float16")  # wrong
plan("a.mp4", "clip", precision="FP32")  # wrong
embed_text("clip", "a dog", precision="half")  # wrong
load_features("out", to="pytorch")  # wrong
align([frames, audio], like="clip", missing="skip")  # wrong
print(next(extract("a.mp4", "clip")).status == "error")  # wrong
"""


def list_keywords(function: Callable[..., Any]) -> list[str]:
    current = function.__annotations__  # without the released names
    parameters = [item for item in inspect.signature(function).parameters.values() if item.name in current]
    not_settings = ("progress", "output") if function is embed_text else ("progress", "transform")
    return [item.name for item in parameters if item.kind is item.KEYWORD_ONLY and item.name not in not_settings]


@pytest.mark.parametrize("function", CALLS)
def test_keywords_have_the_names_and_choices_of_the_settings(function: Callable[..., Any]) -> None:
    families = [registry.family(name) for name in registry.names()]
    classes = [RunSettings, *(item.Settings for item in families if item.Settings.__module__.startswith("video_f"))]
    hints = get_type_hints(function)
    for name in list_keywords(function):
        setting = SETTING_BY_KEYWORD.get(name, name)
        assert any(setting in get_setting_names(cls) for cls in classes), name
        choices = {value for cls in classes for value in get_choices(cls).get(setting, ())}
        assert set(literal_values(hints[name])) == choices, name


def test_model_and_fps_are_short_for_their_settings(installed_families: None) -> None:
    for given in ({"fps": 2}, {"colour": {"fps": 2}}, {"colour.fps": 2}):
        (outcome,) = extract(FRAMES, "colour", source_fps=10, device="cpu", **given)
        assert len(outcome.features) == len(load("colour", device="cpu", **given).extract(FRAMES, source_fps=10)) == 4
    for model, size in (("resnet18", 512), ("resnet50", 2048)):
        (planned,) = plan(FRAMES, "resnet", model=model, fps=2, source_fps=10)
        assert planned.shapes == {"resnet": {"resnet": (4, size)}}
    with pytest.raises(SettingsError, match="fps and extraction_fps are the same setting"):
        load("colour", fps=1, extraction_fps=2)


def test_frames_in_every_form_give_the_same_features(installed_families: None) -> None:
    frames = np.random.default_rng(0).integers(0, 256, (3, 4, 6, 3), np.uint8)
    tensor, images = torch.from_numpy(frames).permute(0, 3, 1, 2), [Image.fromarray(frame) for frame in frames]
    extractor = load("colour", device="cpu")
    for form in (tensor, tensor.numpy(), list(tensor), tuple(frames), images, [one.convert("RGBA") for one in images]):
        found = [extractor.extract(form, source_fps=1), extractor.extract(Video(form), source_fps=1)]
        for paths in (form, [form], {"a": form}):
            (outcome,) = extract(paths, "colour", source_fps=1, device="cpu")
            found.append(outcome.features)
        for features in found:
            np.testing.assert_allclose(features.embeddings[:, :3], frames.mean((1, 2)), rtol=1e-5)
            assert features.embeddings[0, 3:].tolist() == [4, 6]
    assert len(extractor.extract(images[0], source_fps=1)) == 1
    with pytest.raises(MediaError, match=r"frame 1 has the shape \(2, 6, 3\)"):
        extractor.extract([frames[0], frames[1, :2]], source_fps=1)
    with pytest.raises(MediaError, match="found mode I;16"):
        extractor.extract([Image.new("I;16", (4, 4))], source_fps=1)


def test_torch_devices_are_accepted() -> None:
    gpu = torch.device("cuda", 1)
    assert Request.from_settings("r21d", {"device": gpu}).run.device_names == ["cuda:1"]
    assert Request.from_settings("r21d", {"devices": [gpu, "cpu"]}).run.device_names == ["cuda:1", "cpu"]


def test_output_formats_are_the_builtin_ones() -> None:
    modules = {path.stem for path in Path(formats.__file__).parent.glob("[!_]*.py")}
    assert set(get_args(api.OutputFormat)) == {*modules, "print"}


@pytest.mark.parametrize("function", CALLS)
def test_only_given_keywords_are_passed_on(function: Callable[..., Any], monkeypatch: pytest.MonkeyPatch) -> None:
    def report(features: Any, settings: dict[str, Any], *others: Any) -> None:
        raise LookupError(settings)

    monkeypatch.setattr(Request, "from_settings", report)
    always = {"device": None, "show_pred": False} if function is load else {}
    for given in ({}, {name: f"{name}!" for name in list_keywords(function)}, {"pool": None, "other": 1}):
        with pytest.raises(LookupError) as error:
            function(*CALLS[function], **given)
        passed = {ALIASES.get(name, name): value for name, value in error.value.args[0].items()}
        assert passed == always | given


def test_only_a_given_keyword_overrides_a_recipe(tmp_path: Path, installed_families: None) -> None:
    recipe = tmp_path / "mine.yaml"
    recipe.write_text("feature: colour\nextraction_fps: 2\ndtype: float16\n")
    for given, count in [({}, 4), ({"extraction_fps": None}, 20), ({"extraction_fps": "10/2", "batch_size": "2"}, 10)]:
        (outcome,) = extract(FRAMES, recipe=recipe, source_fps=10, device="cpu", **given)
        loaded = load("colour", recipe=recipe, device="cpu", **given).extract(FRAMES, source_fps=10)
        (planned,) = plan(FRAMES, recipe=recipe, source_fps=10, **given)
        assert outcome.features.shapes == loaded.shapes == planned.shapes["colour"] == {"colour": (count, 5)}
        assert outcome.features.values["colour"].dtype == loaded.values["colour"].dtype == np.float16


def test_a_keyword_that_the_feature_lacks_is_refused(installed_families: None) -> None:
    with pytest.raises(SettingsError, match="stack_size"):
        load("colour", stack_size=8)


@pytest.mark.long
@pytest.mark.slow
def test_mypy_rejects_exactly_the_wrong_lines(tmp_path: Path) -> None:
    (tmp_path / "script.py").write_text(SCRIPT)
    # Skipping the other libraries saves most of the time. A tensor then has the type Any.
    (tmp_path / "mypy.ini").write_text(
        f"[mypy]\nstrict = True\nfollow_imports = skip\nmypy_path = {Path(api.__file__).parents[1]}\n"
        "[mypy-video_features.*,numpy.*]\nfollow_imports = silent\n"
    )
    result = subprocess.run([sys.executable, "-m", "mypy", "script.py"], cwd=tmp_path, capture_output=True, text=True)
    rejected = {int(number) for number in re.findall(r"^script\.py:(\d+): error", result.stdout, re.MULTILINE)}
    wrong = {number for number, line in enumerate(SCRIPT.splitlines(), 1) if line.endswith("# wrong")}
    assert rejected == wrong, result.stdout + result.stderr


@pytest.mark.parametrize("package", ["", ".models.base", ".extraction", ".weights", ".settings", ".reference"])
def test_public_signatures_can_be_inspected(package: str) -> None:
    """`inspect` evaluates annotations, and fails on a name that only a type checker imports."""
    module = importlib.import_module(f"video_features{package}")
    public = [getattr(module, name) for name in getattr(module, "__all__", dir(module)) if not name.startswith("_")]
    classes = [base for found in public if inspect.isclass(found) for base in found.__mro__]
    methods = [member for cls in classes for name, member in vars(cls).items() if not re.match("_[^_]", name)]
    annotated = [*classes, *filter(inspect.isfunction, public + methods)]
    own = [found for found in annotated if str(found.__module__).startswith("video_features")]
    annotations = [inspect.get_annotations(found) for found in own]
    assert any(annotations)
