"""Pickle-based checkpoints load on every PyTorch version, run no code, and are refused quickly when damaged."""

import argparse
import os
import pickle
import random
import struct
import sys
import zipfile
from collections import Counter

import numpy as np
import pytest
import torch

from support.models.checkpoint_files import write_legacy, write_pytorch_0_3, write_torchscript
from video_features import WeightsError
from video_features.models import timm as timm_family
from video_features.weights import read_checkpoint

needs_torchscript = pytest.mark.skipif(not hasattr(torch.jit, "script"), reason="this PyTorch has no TorchScript")


def write_zip(saved, path):
    torch.save(saved, path)
    return path


WRITERS = [write_legacy, write_pytorch_0_3, write_torchscript, write_zip]


def small_state():
    values = torch.arange(24.0)
    return {
        "conv.weight": values.reshape(2, 3, 4),
        "conv.bias": values[5:7].half(),
        "layers.0.count": torch.tensor([7]),
    }


def assert_same(found, expected):
    assert list(found) == list(expected)
    for name, tensor in expected.items():
        assert found[name].dtype == tensor.dtype and found[name].tolist() == tensor.tolist(), name


@pytest.fixture
def without_torch_load(monkeypatch):
    """PyTorch 2.16 refuses every file that is not a zip archive, and has no `torch.jit.load`."""
    monkeypatch.delattr(torch, "load")
    monkeypatch.delattr(torch.jit, "load", raising=False)


@pytest.mark.parametrize("write", WRITERS[:3])
def test_old_formats_are_read_without_pytorchs_loaders(write, tmp_path, without_torch_load):
    assert_same(read_checkpoint(write(small_state(), tmp_path / "model.pt")), small_state())


def test_real_file_from_before_pytorch_1_6(request):
    path = timm_family.Timm.published_weights("tf_efficientnet_lite0").path
    expected = torch.load(path, map_location="cpu", weights_only=False)  # trusted: a package with a known digest
    request.getfixturevalue("without_torch_load")
    found = read_checkpoint(path)
    assert not zipfile.is_zipfile(path) and list(found) == list(expected)
    assert all(torch.equal(found[name], expected[name]) for name in expected)


def test_pytorch_reads_our_0_3_files(tmp_path):
    path = write_pytorch_0_3(small_state(), tmp_path / "model.pt", location="cuda:0")
    assert_same(torch.load(path, map_location="cpu", weights_only=False), small_state())
    assert_same(read_checkpoint(path), small_state())


@needs_torchscript
def test_pytorch_reads_our_torchscript_archives(tmp_path):
    path = write_torchscript({**small_state(), "conv.mask": torch.ones(2)}, tmp_path / "model.pt", ("mask",))
    assert_same(torch.jit.load(path).state_dict(), small_state())
    assert_same(read_checkpoint(path), small_state())


class Masked(torch.nn.Module):
    def __init__(self):
        super().__init__()
        self.layers = torch.nn.Sequential(torch.nn.Conv1d(2, 2, 1), torch.nn.BatchNorm1d(2), torch.nn.Conv1d(2, 2, 1))
        self.mask = torch.ones(3)  # not in the state dict, like CLIP's attention mask

    def forward(self, x):
        return self.layers(x) * self.mask


@needs_torchscript
@pytest.mark.parametrize("traced", [False, True])
def test_real_torchscript_archive_gives_the_state_dict(tmp_path, traced):
    model = Masked().eval()
    compiled = torch.jit.trace(model, torch.zeros(1, 2, 3)) if traced else torch.jit.script(model)
    compiled.save(tmp_path / "model.pt")
    assert_same(read_checkpoint(tmp_path / "model.pt"), model.state_dict())


@pytest.mark.parametrize("write", [write_legacy, write_zip])
def test_views_dtypes_and_parameters_beside_a_training_state(write, tmp_path):
    shared = torch.arange(24.0).reshape(4, 6)
    tagged = torch.ones(2)
    tagged.note = "an attribute"
    dtypes = (torch.float64, torch.bfloat16, torch.int32, torch.int16, torch.int8, torch.uint8, torch.bool)
    state = {
        "transposed": shared.T,
        "sliced": shared[1:, 2::2],
        "expanded": torch.arange(3.0).expand(4, 3),
        "scalar": torch.tensor(2.5),
        "empty": torch.zeros(0, 3),
        "parameter": torch.nn.Parameter(torch.ones(3)),
        "tagged": tagged,
        "float8": torch.arange(3.0).to(torch.float8_e4m3fn),
        **{str(dtype): torch.arange(3).to(dtype) for dtype in dtypes},
    }
    training = {
        "args": argparse.Namespace(lr=0.1, output=tmp_path, device=torch.device("cpu"), frozen={"stem"}),
        "scheduler": {"milestones": Counter([30, 60])},
        "optimizer": {"state": {0: {"momentum_buffer": torch.ones(5)}}},
        "best": np.float64(0.7),
    }
    assert_same(read_checkpoint(write({"model": state, **training}, tmp_path / "model.pt")), state)


class Call:
    def __init__(self, function, *args):
        self.call = function, args

    def __reduce__(self):
        return self.call


def write_caffe2(saved, path):
    path.write_bytes(pickle.dumps({"blobs": saved}, protocol=2))
    return path


@pytest.mark.parametrize("write", [write_legacy, write_zip, write_caffe2])
@pytest.mark.parametrize("function", ["os", "builtins", "numpy", "torch"])
def test_no_code_runs(write, function, tmp_path):
    marker = str(tmp_path / "marker.npy")
    call = {
        "os": Call(os.mkdir, marker),
        "builtins": Call(exec, f"open({marker!r}, 'w')"),
        "numpy": Call(np.save, marker, [1]),
        "torch": Call(torch.save, [1], marker),
    }[function]
    with pytest.raises(WeightsError, match=r"not a checkpoint that can be read safely \(it holds '"):
        read_checkpoint(write({"weight": np.ones(2), "bias": call}, tmp_path / "model.pt"))
    beside = write({"model": {"weight": np.ones(2)}, "hook": call}, tmp_path / "model.pt")
    assert read_checkpoint(beside)["weight"].tolist() == [1, 1]
    assert [file.name for file in tmp_path.iterdir()] == ["model.pt"]


TRAINER = """
import enum, functools, torch

class Config(dict):
    class Stage(enum.Enum):
        FIT = 1

    class History(list):
        def mean(self): ...

OBJECTS = [Config.Stage.FIT, Config.History([1]), Config.History.mean, functools.partial(torch.optim.Adam, lr=1)]
"""


@pytest.mark.parametrize("write", [write_legacy, write_zip])
def test_objects_of_a_trainer_are_skipped_without_importing_it(write, tmp_path, monkeypatch, caplog):
    (tmp_path / "lab_trainer.py").write_text(TRAINER)
    monkeypatch.syspath_prepend(tmp_path)
    import lab_trainer

    teacher = torch.nn.Sequential(torch.nn.Linear(1, 1))
    saved = lab_trainer.Config(state_dict=small_state(), hyper_parameters=lab_trainer.OBJECTS, teacher=teacher)
    path = write(saved, tmp_path / "last.ckpt")
    del sys.modules["lab_trainer"]
    assert_same(read_checkpoint(path), saved["state_dict"])
    assert "lab_trainer" not in sys.modules
    assert "ignoring teacher" in caplog.text


@pytest.mark.parametrize("write", [write_legacy, write_zip])
def test_pickled_module_is_rejected_by_name(write, tmp_path):
    with pytest.raises(WeightsError, match=r"torch\.nn\.modules\.linear\.Linear.*save only the state_dict"):
        read_checkpoint(write(torch.nn.Linear(2, 2), tmp_path / "model.pt"))


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("write", WRITERS)
def test_every_truncation_is_refused(write, tmp_path):
    path = write(small_state(), tmp_path / "model.pt")
    content = path.read_bytes()
    for size in {*random.Random(0).sample(range(len(content)), 300), len(content) - 1}:
        path.write_bytes(content[:size])
        with pytest.raises(WeightsError, match=r"model\.pt: not a checkpoint that can be read safely .*again\)$"):
            read_checkpoint(path)


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize("write", WRITERS[:3])
def test_random_damage_gives_tensors_or_a_one_line_refusal(write, tmp_path):
    path = write(small_state(), tmp_path / "model.pt")
    content, rng, refused = path.read_bytes(), random.Random(0), 0
    for _ in range(500):
        damaged, start = bytearray(content), rng.randrange(len(content))
        damaged[start : start + rng.choice([0, 1, 1, 4])] = rng.randbytes(rng.choice([1, 1, 4]))
        path.write_bytes(damaged)
        try:
            state = read_checkpoint(path)
        except WeightsError as error:
            refused += 1
            assert str(error).startswith(str(path)) and "\n" not in str(error)
        else:  # these formats have no checksum for every byte
            assert all(tensor.untyped_storage().nbytes() <= len(content) for tensor in state.values())
    assert refused > 250


def binint(number):
    return pickle.BININT + struct.pack("<i", number)


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        (binint(70_000) + pickle.NONE, binint(2**31 - 1) + pickle.NONE, r"truncated: \d+ of 85\d{8} bytes"),
        (binint(70_000) + pickle.TUPLE1, binint(70_001) + pickle.TUPLE1, "a tensor does not fit its data"),
        (pickle.BINPERSID + b"K\0", pickle.BINPERSID + binint(-1), "a tensor does not fit its data"),
        (struct.pack("<q", 70_000), struct.pack("<q", 69_999), "does not match its index"),
        (pickle.BINPERSID, pickle.LONG_BINPUT + b"\xff" * 4 + pickle.STOP, "damaged"),
    ],
    ids=["storage beyond the file", "shape beyond the storage", "negative offset", "element count", "memo index"],
)
def test_inconsistent_sizes_are_refused_before_memory_is_allocated(tmp_path, old, new, message):
    path = write_pytorch_0_3({"weight": torch.ones(70_000)}, tmp_path / "model.pt")
    assert path.read_bytes().count(old) == 1
    path.write_bytes(path.read_bytes().replace(old, new))
    with pytest.raises(WeightsError, match=message):
        read_checkpoint(path)


def test_tensor_of_terabytes_over_one_element_is_refused(tmp_path):
    path = write_legacy({"weight": torch.ones(1).expand(10**6, 10**6)}, tmp_path / "model.pt")
    with pytest.raises(WeightsError, match="a tensor does not fit its data"):
        read_checkpoint(path)
