"""The PyTorch modules that a `VideoModel` loads."""

import json
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from support.media.media_files import gray_frames, write_video
from support.running import extract_all, extract_refused
from video_features import SettingsError, WeightsError, load, load_features, plan, search, stack_features, status
from video_features.models.base import VideoModel

RED = np.broadcast_to(np.uint8([255, 0, 0]), (2, 8, 8, 3))


def keep_in_attribute(owner, module):
    owner.module = module


# {name: (what `load_model` returns for a module, how `compute` gets a callable from it)}
HOLDERS = {
    "module": (lambda owner, module: module, lambda owner, model: model),
    "tuple": (lambda owner, module: (None, module), lambda owner, model: model[1]),
    "dict": (lambda owner, module: {"parts": [module]}, lambda owner, model: model["parts"][0]),
    "object": (lambda owner, module: SimpleNamespace(module=module), lambda owner, model: model.module),
    "method": (lambda owner, module: module.forward, lambda owner, model: model),
    "closure": (lambda owner, module: lambda batch: module(batch), lambda owner, model: model),
    "default": (lambda owner, module: lambda batch, net=module: net(batch), lambda owner, model: model),
    "keyword": (lambda owner, module: lambda batch, *, net=module: net(batch), lambda owner, model: model),
    "partial": (lambda owner, module: partial(module), lambda owner, model: model),
    "attribute": (keep_in_attribute, lambda owner, model: owner.module),
}


def extract_mean_color(create_module, holder="module"):
    hold, get = HOLDERS[holder]

    class MeanColor(VideoModel):
        name = "mean_color"

        def load_model(self, device):
            return hold(self, create_module())

        def read(self, video):
            return video.get_frames_at([0, 1])

        def compute(self, model, frames):
            return get(self, model)(torch.tensor(frames).permute(0, 3, 1, 2) / 255).mean((0, 2, 3))

    return load(MeanColor, device="cpu").extract(RED, source_fps=1).embeddings[0]


@pytest.mark.parametrize("holder", HOLDERS)
def test_module_runs_in_evaluation_mode(holder):
    """A new batch normalization is the identity in evaluation mode, and subtracts the mean in training mode."""
    assert extract_mean_color(lambda: torch.nn.BatchNorm2d(3), holder) == pytest.approx([1, 0, 0], abs=1e-4)


@pytest.mark.slow
def test_exported_module_keeps_its_mode():
    def export():
        return torch.export.export(torch.nn.BatchNorm2d(3).eval(), (torch.zeros(2, 3, 8, 8),)).module()

    assert extract_mean_color(export) == pytest.approx([1, 0, 0], abs=1e-4)


@pytest.mark.slow
def test_module_after_an_exported_one_runs_in_evaluation_mode():
    def create():
        exported = torch.export.export(torch.nn.Identity(), (torch.zeros(2, 3, 8, 8),)).module()
        return torch.nn.Sequential(exported, torch.nn.BatchNorm2d(3))

    assert extract_mean_color(create) == pytest.approx([1, 0, 0], abs=1e-4)


class Trainable(torch.nn.Sequential):
    def train(self, trainer=None, **options):  # as in Ultralytics' YOLO
        raise AssertionError("a training run has started")


class Evaluable(torch.nn.Sequential):
    def eval(self, dataset):
        raise AssertionError("an evaluation has started")


@pytest.mark.parametrize("cls", [Trainable, Evaluable])
@pytest.mark.parametrize("wrap", [lambda module: module, torch.nn.Sequential], ids=["alone", "wrapped"])
def test_methods_with_another_meaning_are_not_called(cls, wrap):
    assert extract_mean_color(lambda: wrap(cls(torch.nn.BatchNorm2d(3)))) == pytest.approx([1, 0, 0], abs=1e-4)


# It returns its checkpoint's bias, and has an unused head with random weights, as `AutoModel` may have a pooler.
TUNED = """
from pathlib import Path

from video_features.models.base import VideoModel


class Tuned(VideoModel):
    name = "tuned"

    def load_model(self, device):
        import torch

        with open("loads.txt", "a") as file:
            file.write("x")
        model = torch.nn.ModuleDict({"linear": torch.nn.Linear(1, 2), "head": torch.nn.Linear(2, 2)})
        model.linear.load_state_dict(torch.load("best.pt"))
        return model.double() if Path("other_device").exists() else model

    def read(self, video):
        return None

    def compute(self, model, inputs):
        return model.linear.bias

    def embed_texts(self, model, texts):
        return model.linear.bias.expand(len(texts), 2)
"""
NO_SEED = 2**40  # as in a program that sets no seed
ISOLATION = [False, pytest.param(True, marks=pytest.mark.slow)]


def save_checkpoint(value):
    torch.save({"weight": torch.zeros(2, 1), "bias": torch.full((2,), value)}, "best.pt")


def extract_tuned(videos, **settings):
    return [outcome.status for outcome in extract_all(videos, "tuned.py", **settings)]


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("tuned.py").write_text(TUNED)
    save_checkpoint(1.0)
    for name in ("a.mp4", "b.mp4"):
        write_video(Path(name), gray_frames(2))


@pytest.mark.parametrize("isolate", ISOLATION)
@pytest.mark.parametrize("output_format", ["npy", "parquet"])
def test_replaced_checkpoint_is_a_conflict(project, isolate, output_format):
    settings = {"isolate": isolate, "format": output_format}
    assert extract_tuned("a.mp4", **settings) == ["done"]
    save_checkpoint(2.0)
    for video in ("a.mp4", "b.mp4"):
        assert "other weights" in extract_refused(video, "tuned.py", assume_unchanged=True, **settings)
    assert extract_tuned(["a.mp4", "b.mp4"], overwrite=True, **settings) == ["done", "done"]
    assert [load_features("out", video=name).embeddings.tolist() for name in "ab"] == [[[2, 2]]] * 2


def test_dry_run_and_status_say_that_they_do_not_compare_the_weights(project, caplog):
    extract_tuned("a.mp4")
    list(plan("a.mp4", "tuned.py", output="out"))
    assert "tuned: a dry run cannot compare these weights" in caplog.text
    assert "were not compared" in status("out")[0].notes[0]


@pytest.mark.parametrize("isolate", ISOLATION)
def test_same_checkpoint_resumes_despite_a_random_head(project, isolate):
    torch.manual_seed(NO_SEED)
    assert extract_tuned("a.mp4") == ["done"]
    save_checkpoint(1.0)
    assert extract_tuned(["a.mp4", "b.mp4"], isolate=isolate) == ["skipped", "done"]
    assert len(stack_features("out").embeddings) == 2
    if not isolate:
        assert Path("loads.txt").read_text() == "xx"


@pytest.mark.parametrize("isolate", ISOLATION)
@pytest.mark.parametrize("seed", [1, NO_SEED])
def test_seed_of_the_program_does_not_identify_the_model(project, seed, isolate):
    torch.manual_seed(0)
    extract_tuned("a.mp4")
    torch.manual_seed(seed)
    assert extract_tuned(["a.mp4", "b.mp4"], isolate=isolate) == ["skipped", "done"]
    assert search("out", "anything", feature="tuned.py")[0].score == pytest.approx(1)
    save_checkpoint(2.0)
    assert "other weights" in extract_refused("a.mp4", "tuned.py", isolate=isolate)


@pytest.mark.parametrize("seed", [0, 1])
def test_random_layer_follows_the_seed_of_the_program(seed):
    torch.manual_seed(seed)
    expected = torch.nn.Conv2d(3, 2, 1)(torch.tensor([1.0, 0, 0]).reshape(3, 1, 1)).flatten().tolist()
    torch.manual_seed(seed)
    assert extract_mean_color(lambda: torch.nn.Conv2d(3, 2, 1)) == pytest.approx(expected, abs=1e-4)


def test_random_generator_is_left_alone(project):
    state = torch.get_rng_state()
    load("tuned.py", device="cpu")
    assert torch.equal(torch.get_rng_state(), state)


def test_other_dtype_resumes(project):
    extract_tuned("a.mp4")
    Path("other_device").touch()
    assert extract_tuned(["a.mp4", "b.mp4"]) == ["skipped", "done"]


def test_legacy_output_stays_done(project):
    extract_tuned("a.mp4")
    (sidecar,) = Path("out").rglob("a_tuned.json")
    metadata = json.loads(sidecar.read_text())
    del metadata["loaded_tensors"]
    sidecar.unlink()
    sidecar.write_text(json.dumps(metadata))
    assert extract_tuned(["a.mp4", "b.mp4"]) == ["skipped", "done"]
    assert len(stack_features("out").embeddings) == 2


def test_finished_run_needs_no_checkpoint(project):
    extract_tuned("a.mp4")
    Path("best.pt").unlink()
    assert extract_tuned("a.mp4") == ["skipped"]


@pytest.mark.slow
def test_worker_refuses_other_weights_than_a_loaded_extractor_has(project):
    extractor = load("tuned.py", device="cpu")
    save_checkpoint(2.0)
    with pytest.raises(WeightsError, match="now returns other weights"):
        extract_all("a.mp4", extractor, isolate=True)


def test_search_refuses_a_replaced_checkpoint(project):
    extract_tuned("a.mp4")
    save_checkpoint(2.0)
    with pytest.raises(SettingsError, match="other weights than during extraction"):
        search("out", "anything", feature="tuned.py")
    save_checkpoint(1.0)
    assert search("out", "anything", feature="tuned.py")[0].score == pytest.approx(1)
