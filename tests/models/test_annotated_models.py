"""Users' models with comments, and with annotations whose names only a type checker imports."""

import pickle
import sys
from pathlib import Path
from types import ModuleType

import numpy as np
import pytest

from support.media.media_files import write_video
from support.running import run_cli
from video_features import OutputError, SettingsError, extract
from video_features.models.custom.pickling import pickle_model

HEAD = """
import functools, os
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar, NamedTuple
import numpy as np
from video_features.models.base import FrameModel, VideoModel
from video_features.settings import FrameSettings, VideoModelSettings, setting
from video_features.weights import Weights
if TYPE_CHECKING:
    from torch import Tensor
"""
PLAIN = """
@dataclass
class Config:
    offset: int = 1
    scale: int = 3

class Toy(VideoModel):
    name = "toy"
    gain = 2.0
    def read(self, video):
        return video.num_frames
    def compute(self, model, frames):
        def double(value, factor=2):
            return value * factor if frames else 0
        class Pair(NamedTuple):
            first: int
            second: int
            def subtract(self):
                return self.first - self.second
        for _ in range(2):
            def add(value):
                return value + Config(5).offset
        total = add(double(Pair(frames, 7).subtract()))
        return np.array([total * self.gain])
"""
HARMLESS_EDITS = {
    "comment": ("@dataclass", "# A comment.\n" * 300 + "@dataclass"),
    "attribute": ("gain = 2.0", "gain: float = 2.0"),
    "method": ("read(self, video)", "read(self, video: Tensor) -> Tensor"),
    "inner function": ("double(value, factor=2)", "double(value: Tensor, factor: int = 2) -> Tensor"),
    "function in a loop": ("def add(value)", "def add(value: Tensor)"),
    "inner method": ("subtract(self)", "subtract(self) -> Tensor"),
    "variable": ("total =", "total: Tensor ="),
    "type of a field": ("offset: int", "offset: Tensor | int"),
}
REAL_EDITS = {
    "attribute": ("gain = 2.0", "gain: float = 3.0"),
    "inner default": ("factor=2", "factor: int = 3"),
    "inner code": ("value * factor", "value / factor"),
    "inner method": ("first - self", "first + self"),
    "loop": ("range(2)", "range(3)"),
    "order of fields": ("offset: int = 1\n    scale: int = 3", "scale: int = 3\n    offset: int = 1"),
    "order of inner fields": ("first: int\n            second: int", "second: int\n            first: int"),
}
UNDEFINED_NAMES = """
@dataclass
class Config:
    mask: Tensor | None = None

def prepare(image) -> Tensor:
    from torchvision.transforms.functional import to_tensor
    return to_tensor(image[:2, :2].copy())

class Toy(FrameModel):
    name = "toy"
    dimension = 12
    transform = prepare
    weights = Weights(path=Path(__file__))
    config: Config = Config()
    cache: Tensor | None = None

    @dataclass(frozen=True, kw_only=True)
    class Settings(FrameSettings, without=["anchor"]):
        mask: ClassVar[Tensor | None] = None
        window = "hann"
        gain: float = setting(1.0, "Gain.")

    def __init__(self, settings: Tensor):
        super().__init__(settings)

    def build_model(self, checkpoint) -> Tensor:
        from torch import nn
        class Flatten(nn.Module):
            def forward(self, images: Tensor) -> Tensor:
                return images.flatten(1)
            def train(self, mode: Tensor = True):
                return super().train(mode)
        return Flatten()

    def embed_texts(self, model, texts) -> Tensor:
        return np.ones((len(texts), 12))
"""


@pytest.fixture(autouse=True)
def video(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path.copy())
    write_video(Path("a.avi"), np.full((1, 16, 16, 3), 255, np.uint8), codec="rawvideo", pix_fmt="bgr24")


def define(source: str, form: str = "class") -> object:
    """Return the model as a file's name, or as a class that no worker could import, like a notebook's."""
    path = Path("toy.py").resolve()
    path.write_text(HEAD + source)
    if form == "file":
        return path.name
    namespace = {"__name__": "__main__", "__file__": str(path)}
    exec(compile(HEAD + source, path, "exec", dont_inherit=True), namespace)
    return namespace["Toy"]


def run(model: object, **settings: object) -> str:
    [outcome] = extract("a.avi", model, output="out", device="cpu", **settings)
    return outcome.status


@pytest.mark.sample(quick=4, ci=16)
@pytest.mark.parametrize("form", ["class", "file"])
@pytest.mark.parametrize("edit", HARMLESS_EDITS.values(), ids=HARMLESS_EDITS)
def test_comment_or_annotation_keeps_outputs_done(edit: tuple[str, str], form: str) -> None:
    assert edit[0] in PLAIN
    assert run(define(PLAIN, form)) == "done"
    assert run(define(PLAIN.replace(*edit), form)) == "skipped"


@pytest.mark.sample(quick=2, ci=14)
@pytest.mark.parametrize("form", ["class", "file"])
@pytest.mark.parametrize("edit", REAL_EDITS.values(), ids=REAL_EDITS)
def test_similar_edit_of_the_code_is_refused(edit: tuple[str, str], form: str) -> None:
    assert run(define(PLAIN, form)) == "done"
    with pytest.raises(OutputError, match="assume_unchanged"):
        run(define(PLAIN.replace(*edit), form))


@pytest.mark.parametrize("form", ["class", "file"])
def test_comment_in_a_helper_module_or_in_declared_source(form: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(Path.cwd())
    source = PLAIN.replace("gain = 2.0", "gain = 2.0; weights = Weights(path=Path(__file__))")
    source = source.replace("return video.num_frames", "import annotated_helper; return annotated_helper.COUNT")

    def run_with(helper: str, comment: str) -> str:
        Path("annotated_helper.py").write_text(helper)
        try:
            return run(define(source + comment, form))
        finally:
            sys.modules.pop("annotated_helper", None)

    assert run_with("COUNT = 1", "") == "done"
    assert run_with("COUNT: int = 1  # one", "# A comment.") == "skipped"
    with pytest.raises(OutputError, match="assume_unchanged"):
        run_with("COUNT: int = 20", "")


def test_annotation_that_chooses_a_function_is_code() -> None:
    dispatch = """
@functools.singledispatch
def count(value): return 1
@count.register
def _(value: int): return 2
"""
    assert run(define(dispatch + PLAIN, "file")) == "done"
    with pytest.raises(OutputError, match="assume_unchanged"):
        run(define(dispatch.replace("int", "str") + PLAIN, "file"))


def test_undefined_names_in_a_model_file() -> None:
    model = define(UNDEFINED_NAMES, "file")
    assert "--gain" in run_cli("extract", model, "--help").output
    [outcome] = extract("a.avi", model, device="cpu", gain="2")
    assert outcome.features.embeddings.tolist() == [[1.0] * 12]  # a white frame


@pytest.mark.long
@pytest.mark.sample(quick=0, ci=["torch"])
@pytest.mark.parametrize("runtime", ["torch", "openvino"])
def test_undefined_names_in_a_class_for_a_worker(runtime: str) -> None:
    [outcome] = extract("a.avi", define(UNDEFINED_NAMES), device="cpu", isolate=True, runtime=runtime, gain=2)
    assert outcome.features.embeddings.tolist() == [[1.0] * 12]


def test_pickling_leaves_annotations_deferred() -> None:
    model = define(UNDEFINED_NAMES)
    assert pickle.loads(pickle_model(model.transform)).__name__ == "prepare"
    model.transform.__globals__["Tensor"] = ModuleType
    assert model.transform.__annotations__ == {"return": ModuleType}


def test_setting_with_an_undefined_type_is_refused() -> None:
    with pytest.raises(SettingsError, match="the type of the model's setting gain is not defined at run time"):
        run(define(UNDEFINED_NAMES.replace("gain: float", "gain: list[Tensor] | None")))


def test_comment_in_an_imported_helper_needs_no_reload(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.syspath_prepend(Path.cwd())
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    helper = "class Counter:\n    def count(self): return 1\n"
    Path("commented_helper.py").write_text(helper)
    source = "import commented_helper" + PLAIN.replace("video.num_frames", "commented_helper.Counter().count()")
    try:
        model = define(source)
        assert run(model) == "done"
        Path("commented_helper.py").write_text("# A comment.\n" + helper.replace("(self)", "(self) -> int"))
        assert run(model) == "skipped"
    finally:
        sys.modules.pop("commented_helper", None)
