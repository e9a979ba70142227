"""The library inside the user's program: in worker processes, and without changes to the process's global state."""

import copy
import os
import pickle
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch

import video_features
from video_features import SettingsError, load
from video_features.runtimes.pytorch import allow_tf32

FRAMES = np.random.default_rng(0).integers(0, 256, (3, 48, 64, 3), np.uint8)
PREAMBLE = """
import sys
import numpy as np, torch
import video_features

FRAMES = np.random.default_rng(0).integers(0, 256, (3, 48, 64, 3), np.uint8)

def load(runtime, **settings):
    settings |= {"model": "test_efficientnet", "weights": sys.argv[1], "runtime": runtime, "device": "cpu"}
    return video_features.load("timm", **settings)
"""
WORKERS = """
import multiprocessing, os
from functools import partial
from video_features.runtimes.thread_pools import get_num_cores

def embed(extractor, _=None):
    embeddings = extractor.extract(FRAMES, source_fps=1).embeddings
    assert multiprocessing.parent_process() is None or get_num_cores() == 1
    return embeddings

class Videos(torch.utils.data.Dataset):
    def __init__(self, runtime):
        self.extractor = load(runtime)
    def __len__(self):
        return 2
    def __getitem__(self, index):
        return embed(self.extractor)

def get_runtime_of_compiled():
    return compiled.extract(FRAMES, source_fps=1).record["runtime"]["timm"]

def in_loader(dataset, context):
    return list(torch.utils.data.DataLoader(dataset, None, num_workers=1, multiprocessing_context=context))

if __name__ == "__main__":
    dataset = Videos(sys.argv[2])
    found = in_loader(dataset, "fork")  # before the parent has run the model
    expected = dataset[0]
    torch.ones(500, 500).exp() @ torch.ones(500, 500)  # starts OpenMP's threads
    found += in_loader(dataset, "fork")
    task = partial(embed, dataset.extractor)
    with multiprocessing.get_context("fork").Pool(1) as pool:
        found += pool.map(task, range(2), chunksize=1)
        found.append(pool.apply(dataset.extractor.extract, [FRAMES], {"source_fps": 1}).embeddings)
    if sys.argv[2] == "auto":  # once is enough for these, which unpickle the extractor
        import datasets, joblib

        found += in_loader(dataset, "spawn")
        found += joblib.Parallel(2)([joblib.delayed(dataset.extractor.extract)(FRAMES, source_fps=1)])
        table = datasets.Dataset.from_dict({"video": [0, 1]})
        found += table.map(lambda row: {"embeddings": task()}, num_proc=2)["embeddings"]
    for embeddings in found:
        np.testing.assert_allclose(np.asarray(embeddings), expected, atol=1e-4 * np.abs(expected).max())

    if os.fork() == 0:  # a child that frees everything, and exits through the interpreter's cleanup
        del dataset, task
        sys.exit()
    assert os.wait()[1] == 0

    if sys.argv[2] == "auto":
        try:
            in_loader(Videos("openvino"), "fork")
        except video_features.SettingsError as error:
            assert 'multiprocessing_context="spawn"' in str(error)
        else:
            raise AssertionError("OpenVINO ran in a forked process")
    else:
        import torch._inductor.compile_fx  # as after any compilation, which would take a minute

        compiled = load("compile")
        with multiprocessing.get_context("fork").Pool(1) as pool:
            assert pool.apply(get_runtime_of_compiled).startswith("torch "), "the parent's compiler was used"
"""
REPLACED_FILES = """
import multiprocessing, pathlib, timm

if __name__ == "__main__":
    with multiprocessing.get_context("spawn").Pool(1) as pool:  # joblib keeps its workers like this
        results = []
        for epoch in range(2):
            model = timm.create_model("test_efficientnet")
            model.bn2.bias.data.fill_(epoch + 1)
            torch.save(model.state_dict(), sys.argv[1])
            extractor = load("torch")
            results.append(extractor.extract(FRAMES, source_fps=1).embeddings)
            in_worker = pool.apply(extractor.extract, [FRAMES], {"source_fps": 1}).embeddings
            np.testing.assert_allclose(in_worker, results[-1], atol=1e-4)
        assert np.abs(results[1] - results[0]).max() > 0.1

        for start in (0, 2):
            pathlib.Path("parts.csv").write_text(f"path,start_seconds,end_seconds\\nbikes.mp4,{start},{start + 1}")
            extractor = load("torch", segments="parts.csv", extraction_fps=1)
            assert pool.apply(extractor.extract, [sys.argv[2]]).start_seconds.tolist() == [start]
"""
GLOBAL_STATE = """
import logging, os, random, signal, warnings
from concurrent.futures import ThreadPoolExecutor
# What these libraries do on import is their own business.
import cv2, timm, torch._dynamo, torch.export, transformers.modeling_utils, transformers.utils.auto_docstring
sys.modules["openvino_telemetry"] = None  # or the next import would send it
import openvino.frontend.pytorch.fx_decoder

def get_state():
    loggers = [logging.root, *(item for item in logging.root.manager.loggerDict.values() if hasattr(item, "level"))]
    return {
        "flags": (torch.backends.cuda.matmul.allow_tf32, torch.backends.cudnn.allow_tf32, torch.is_grad_enabled(),
                  torch.backends.cudnn.benchmark, torch.backends.mkldnn.enabled, torch.get_default_dtype()),
        "threads": (torch.get_num_threads(), torch.get_num_interop_threads(), cv2.getNumThreads()),
        "threads of a new thread": ThreadPoolExecutor(1).submit(torch.get_num_threads).result(),
        "random": (torch.get_rng_state().tolist(), np.random.get_state()[1].tolist(), random.getstate()),
        "logging": {log.name: (log.level, *log.filters, *log.handlers) for log in loggers if log.name in names},
        "warnings": [*warnings.filters],
        "signals": [signal.getsignal(number) for number in signal.valid_signals()],
        "blocked signals": signal.pthread_sigmask(signal.SIG_BLOCK, []),
        "environment": dict(os.environ),
        "patches": (torch.nn.Module.load_state_dict, "print" in vars(sys.modules["transformers.utils.auto_docstring"])),
        "progress bars": transformers.utils.logging.is_progress_bar_enabled(),
    }

logging.getLogger("openvino"), logging.getLogger("video_features")
names = {"root", *logging.root.manager.loggerDict} - {"torch.__trace"}  # whose handler removes itself on first use
before = get_state()
for runtime in ("torch", "openvino"):
    load(runtime).extract(FRAMES, source_fps=1)
list(video_features.extract(FRAMES, "quality", source_fps=1))
video_features.load("hf_audio", model=sys.argv[2], runtime="torch", device="cpu").extract(sys.argv[3])
for name, value in get_state().items():
    assert value == before[name], name
"""


@pytest.fixture(scope="module")
def weights(tmp_path_factory: pytest.TempPathFactory) -> Path:
    import timm

    path = tmp_path_factory.mktemp("timm") / "tiny.pth"
    torch.save(timm.create_model("test_efficientnet").state_dict(), path)
    return path


def run_script(folder: Path, text: str, *arguments: object) -> None:
    (folder / "script.py").write_text(PREAMBLE + text, encoding="utf-8")
    environment = {
        **os.environ,
        "PYTHONPATH": os.pathsep.join([str(Path(video_features.__file__).parents[1]), os.environ["PYTHONPATH"]]),
    }
    command = [sys.executable, "script.py", *map(str, arguments)]
    with subprocess.Popen(command, cwd=folder, env=environment, start_new_session=True) as process:
        try:
            assert process.wait(timeout=300) == 0
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)  # including the workers that hang
            raise


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.sample(ci=1)
@pytest.mark.skipif(sys.platform != "linux", reason="forking is safe only on Linux")
@pytest.mark.parametrize("choice", ["torch", "auto"])
def test_workers_compute_the_same_embeddings(choice: str, weights: Path, tmp_path: Path) -> None:
    if choice == "auto":
        pytest.importorskip("openvino")
    run_script(tmp_path, WORKERS, weights, choice)


@pytest.mark.long
@pytest.mark.slow
def test_worker_loads_a_replaced_checkpoint_and_segment_table(tmp_path: Path, bikes: Path) -> None:
    run_script(tmp_path, REPLACED_FILES, tmp_path / "latest.pth", bikes)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no signal masks")
def test_global_state_is_unchanged(weights: Path, tmp_path: Path, bigbuckbunny: Path) -> None:
    pytest.importorskip("openvino")
    transformers = pytest.importorskip("transformers")
    config = transformers.Wav2Vec2Config(
        hidden_size=16, num_hidden_layers=1, num_attention_heads=2, intermediate_size=16, conv_dim=[8] * 7
    )
    transformers.Wav2Vec2Model(config).save_pretrained(tmp_path / "wav2vec2")
    transformers.Wav2Vec2FeatureExtractor().save_pretrained(tmp_path / "wav2vec2")
    run_script(tmp_path, GLOBAL_STATE, weights, tmp_path / "wav2vec2", bigbuckbunny)


def test_tf32_for_convolutions_leaves_matrix_products_in_fp32() -> None:
    with allow_tf32(False):
        with allow_tf32(False, convolutions=True):
            assert (torch.backends.cudnn.allow_tf32, torch.backends.cuda.matmul.allow_tf32) == (True, False)
        assert not torch.backends.cudnn.allow_tf32


@pytest.mark.parametrize("precision", ["highest", "high", "medium"])
@pytest.mark.parametrize("allowed", [False, True])
def test_tf32_flags_are_restored(precision: str, allowed: bool) -> None:
    with allow_tf32(False):  # undoes the user's setting below
        torch.set_float32_matmul_precision(precision)
        torch.backends.cudnn.allow_tf32 = True
        with allow_tf32(allowed):
            assert torch.backends.cuda.matmul.allow_tf32 is torch.backends.cudnn.allow_tf32 is allowed
        assert (torch.get_float32_matmul_precision(), torch.backends.cudnn.allow_tf32) == (precision, True)


def test_precision_of_each_operation_is_restored() -> None:
    matmul, convolution = torch.backends.cuda.matmul, torch.backends.cudnn.conv
    with allow_tf32(True):
        torch.set_float32_matmul_precision("highest")
        matmul.fp32_precision, convolution.fp32_precision = "tf32", "ieee"
        with allow_tf32(False):
            assert not matmul.allow_tf32
        assert (matmul.fp32_precision, convolution.fp32_precision) == ("tf32", "ieee")


@pytest.mark.parametrize("parent", [torch.backends, torch.backends.cudnn], ids=["all", "cudnn"])
@pytest.mark.parametrize(("precision", "allowed", "expected"), [("tf32", False, "ieee"), ("ieee", True, "tf32")])
def test_tf32_overrides_an_inherited_precision(parent: Any, precision: str, allowed: bool, expected: str) -> None:
    cudnn = torch.backends.cudnn
    operations = [torch.backends.cuda.matmul, cudnn.conv, cudnn.rnn]
    with allow_tf32(False):  # undoes the user's settings below, except the parent's
        for operation in operations:
            operation.fp32_precision = "none"
        parent.fp32_precision = precision
        try:
            with allow_tf32(allowed):
                assert [operation.fp32_precision for operation in operations] == [expected] * 3
                assert torch.backends.cuda.matmul.allow_tf32 is cudnn.allow_tf32 is allowed
            assert [each.fp32_precision for each in (parent, *operations)] == [precision] * 4
        finally:
            parent.fp32_precision = "none"
        assert [operation.fp32_precision for operation in operations] == ["none"] * 3, "they still inherit"
        assert not cudnn.allow_tf32


@pytest.mark.usefixtures("installed_families")
def test_extractor_is_pickled_as_its_settings() -> None:
    extractor = load("colour", fps=2, dtype="float16", device="cpu")
    pickled = pickle.dumps(extractor)
    expected = extractor.extract(FRAMES, source_fps=4)
    assert pickle.dumps(extractor) == pickled, "`datasets` identifies its cached results by these bytes"
    for restored in (pickle.loads(pickle.dumps(pickle.loads(pickled))), copy.deepcopy(extractor), copy.copy(extractor)):
        assert restored.settings == extractor.settings
        assert restored.extract(FRAMES, source_fps=4) == expected


@pytest.mark.usefixtures("installed_families")
def test_unpickling_defers_errors(tmp_path: Path) -> None:
    """`multiprocessing.Pool` hangs if a task cannot be unpickled."""
    table = tmp_path / "segments.csv"
    table.write_text("path,start_seconds,end_seconds\narray,0,1\n", encoding="utf-8")
    pickled = pickle.dumps(load("colour", segments=table, device="cpu"))
    table.unlink()
    restored = pickle.loads(pickled)
    with pytest.raises(SettingsError, match=r"segments\.csv"):
        restored.extract(FRAMES, source_fps=1)


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["weights file", "checkpoint folder"])
def test_copy_loads_the_same_files_from_another_directory(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each directory has a checkpoint of the same name, with other random weights."""
    import timm

    transformers = pytest.importorskip("transformers")
    config = transformers.ViTConfig(hidden_size=16, num_hidden_layers=1, num_attention_heads=2, intermediate_size=16)
    for name in ("first", "second"):
        transformers.ViTModel(config).save_pretrained(tmp_path / name / "models/vit")
        transformers.ViTImageProcessor().save_pretrained(tmp_path / name / "models/vit")
        torch.save(timm.create_model("test_efficientnet").state_dict(), tmp_path / name / "tiny.pth")
    settings = {
        "weights file": {"feature": "timm", "model": "test_efficientnet", "weights": "tiny.pth"},
        "checkpoint folder": {"feature": "hf_image", "model": "models/vit"},
    }[kind]

    monkeypatch.chdir(tmp_path / "first")
    extractor = load(runtime="torch", device="cpu", **settings)
    expected = extractor.extract(FRAMES, source_fps=1)
    monkeypatch.chdir(tmp_path / "second")
    assert load(runtime="torch", device="cpu", **settings).extract(FRAMES, source_fps=1) != expected
    assert pickle.loads(pickle.dumps(extractor)).extract(FRAMES, source_fps=1) == expected
