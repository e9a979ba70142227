"""The outputs of a user's own model in `search`, `embed-text`, `table` and the viewer."""

import pickle
import shutil
import sys
from contextlib import closing
from fractions import Fraction
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from PIL import Image

import video_features as vf
from support.media.media_files import write_video
from support.outputs.saved_transcripts import write_transcript
from support.running import check_line, extract_all
from support.waiting import wait_until
from video_features.models import registry
from video_features.models.base import VideoModel
from video_features.viewer.folder_contents import FolderContents
from video_features.viewer.payloads import ViewerApi

RED, GREEN, BLUE = np.broadcast_to(255 * np.eye(3, dtype=np.uint8)[:, None, None], (3, 48, 64, 3))
COLORS = """from pathlib import Path

import numpy as np

from video_features.models.base import VideoModel
from video_features.settings import VideoModelSettings, setting

NAMES = ["red", "green", "blue"]


class Colors(VideoModel):
    name = "colors"

    class Settings(VideoModelSettings):
        shift: int = setting(0, "Rotates the channels.")
        notes: Path | None = setting(None, "A file.")

    def load_model(self, device):
        with open("loads", "a") as file:
            file.write("x")
        return np.roll(np.eye(3), self.settings.shift, 1)

    def read(self, video):
        return video.frame_seconds, np.stack(list(video)).mean((1, 2))

    def compute(self, model, inputs):
        starts, means = (array[inputs[1].max(1) > 100] for array in inputs)  # black frames have nothing
        texts = [f"a {NAMES[index]} wall" for index in means.argmax(1)]
        times = {"start_seconds": starts, "end_seconds": starts + 1}
        return {**times, "level": means.max(1), "embedding": means @ model, "texts": texts}
"""
EMBED_TEXTS = """
    def embed_texts(self, model, texts):
        return model[[NAMES.index(text) for text in texts]]
"""
FRAME_MODEL = """from pathlib import Path

import torch
from torch import nn

from video_features.extraction import ImageTransform
from video_features.models.base import FrameModel
from video_features.weights import Weights


class Mean(FrameModel):
    name = "mean"
    weights = Weights(path=Path(__file__).with_name("default.pt"))
    transform = ImageTransform(resize=(8,), crop=(8, 8))

    def build_model(self, checkpoint):
        model = nn.Sequential(nn.AdaptiveAvgPool2d(1), nn.Flatten(), nn.Linear(3, 3, bias=False), nn.Dropout(0.9))
        model[2].weight.data = torch.load(checkpoint)
        return model

    def embed_texts(self, model, texts):
        return model[2:](torch.eye(3)[[["red", "green", "blue"].index(text) for text in texts]])
"""


@pytest.fixture(autouse=True)
def workdir(tmp_path, monkeypatch):
    """`a.mp4` is red for two seconds, and then blue for two."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path.copy())
    write_video(tmp_path / "a.mp4", [RED, RED, BLUE, BLUE], fps=Fraction(1))
    Path("colors.py").write_text(COLORS + EMBED_TEXTS)
    Path("mean.py").write_text(FRAME_MODEL)
    torch.save(2 * torch.eye(3), "default.pt")


def extract(model, videos="a.mp4", **settings):
    assert {outcome.status for outcome in extract_all(videos, model, **settings)} == {"done"}


def find(*texts, **options):
    return [(hit.start_seconds, hit.end_seconds) for hit in vf.search("out", *texts, **options)]


def define_class(source=COLORS + EMBED_TEXTS):
    namespace = {"__name__": __name__}
    exec(source, namespace)
    return namespace["Colors"]


def save_rows(rows, feature="rows", degrees=None, **settings):
    """Save (start, end, text) as the time steps of `a.mp4`. By default, embedding k points at k degrees."""
    angles = np.radians(degrees or range(len(rows)))

    class Rows(VideoModel):
        name = feature

        def read(self, video):
            return None

        def compute(self, model, inputs):
            starts, ends, texts = zip(*rows, strict=True)
            vectors = tuple(np.array([np.cos(angle), np.sin(angle)]) for angle in angles)
            return {"start_seconds": starts, "end_seconds": ends, "texts": texts, "embedding": vectors}

        def embed_texts(self, model, texts):
            return [[1, 0]] * len(texts)

    extract(Rows, **settings)
    return Rows


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("form", ["file", "path", "class", "extractor", "pickled"])
def test_each_form_of_a_model_answers_each_query(form, caplog):
    model = {"path": Path("colors.py"), "class": define_class()}.get(form, "colors.py:Colors")
    extract(model, shift=1)
    write_video(Path("other.mp4"), [RED], fps=Fraction(1))
    if form in ("extractor", "pickled"):
        model = vf.load(model, shift=1, device="cpu")
    if form == "pickled":
        model = pickle.loads(pickle.dumps(model))
    Path("loads").write_text("")
    for _ in range(2):
        hits = find("blue", image=BLUE, like="other.mp4", feature=model, key="embedding", top=1)
        assert hits == [(2, 4), (2, 4), (0, 2)]
    assert len(Path("loads").read_text()) == (0 if form == "extractor" else 1)
    assert vf.embed_text(model, "red", shift=1).tolist() == [[0, 1, 0]]
    assert caplog.messages == []


def test_hit_names_its_step_and_can_be_cut():
    extract("colors.py")
    assert "a blue wall" in check_line("search out blue --feature colors.py --top 1 -o hits.csv")
    (hit,) = vf.search("out", "blue", feature="colors.py", top=1)
    assert (hit.step, hit.text) == (2, "a blue wall")
    assert [clip.status for clip in vf.cut("hits.csv", output="clips")] == ["done"]


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("settings", [{"fps": 1, "normalize": True}, {"every": "2s"}, {"segments": "parts.csv"}])
def test_frame_model_gets_its_saved_checkpoint(settings, caplog):
    Path("parts.csv").write_text("path,start_seconds,end_seconds\na.mp4,0,4\n")
    torch.save(torch.eye(3).flip(0), "tuned.pt")
    extract("mean.py", weights="tuned.pt", **settings)
    for model in ("mean.py", vf.load("mean.py", weights="tuned.pt", fps=0.1, device="cpu")):
        assert find("blue", image=RED, feature=model, top=1) == [(2, 4), (0, 2)]
    assert caplog.messages == []


def test_loaded_module_answers_an_image_query(caplog):
    module = torch.nn.Sequential(torch.nn.AdaptiveAvgPool2d(1), torch.nn.Flatten())
    extractor = vf.load(module, fps=1, device="cpu")
    extract(extractor)
    assert find(image=BLUE, feature=extractor, top=1) == [(2, 4)]
    assert caplog.messages == []


def test_texts_match_the_array_of_their_size():
    Path("colors.py").write_text(COLORS.replace("means.max(1)", "means[:, :2]") + EMBED_TEXTS)
    extract("colors.py")
    assert "but the query has 3; use --key embedding" in check_line("search out blue --feature colors.py", 2)
    assert find("blue", feature="colors.py", key="embedding", top=1) == [(2, 4)]


def test_moved_model_is_the_same_until_its_checkpoint_changes(caplog):
    extract("mean.py")
    Path("moved").mkdir()
    for name in ("mean.py", "default.pt"):
        shutil.move(name, "moved")
    assert find("blue", feature="moved/mean.py", top=1) == [(2, 4)]
    assert caplog.messages == []
    shutil.copytree("moved", "retrained")
    torch.save(torch.eye(3).flip(0), "retrained/default.pt")
    with pytest.raises(vf.SettingsError, match=r"differs from the saved model \(in weights of mean.*restore"):
        find("blue", feature="retrained/mean.py")
    shutil.copy("moved/default.pt", "retrained")
    assert find("blue", feature="retrained/mean.py", top=1) == [(2, 4)]


@pytest.mark.parametrize("declaration", ["", "    weights = Weights(path=__file__)\n"], ids=["plain", "declared"])
def test_added_method_answers_with_a_warning_until_it_is_assumed_unchanged(declaration, caplog):
    source = f"from video_features.weights import Weights\n{COLORS}{declaration}"
    Path("colors.py").write_text(source)
    extract("colors.py")
    assert "add `embed_texts(self, model, texts)`" in check_line("search out blue --feature colors.py", 2)
    Path("colors.py").write_text(source + EMBED_TEXTS)
    caplog.clear()
    assert find("blue", feature="colors.py", key="embedding", top=1) == [(2, 4)]
    (warning,) = caplog.messages
    assert warning.startswith("colors.py differs from the saved model (in code)")
    check_line("extract colors.py a.mp4 -o out --assume-unchanged")
    caplog.clear()
    assert find("blue", feature="colors.py", key="embedding", top=1) == [(2, 4)]
    assert caplog.messages == []


def test_settings_that_are_not_the_saved_ones_are_reported(caplog):
    extract("colors.py", notes="mean.py")
    for model in ("colors.py", vf.load("colors.py", notes="mean.py"), vf.load("colors.py", notes="mean.py", shift=1)):
        find("blue", feature=model, key="embedding")
    first, second = caplog.messages
    assert "(in notes)" in first and "(in shift)" in second


@pytest.mark.parametrize("line", ["search out blue", "search out blue --feature colors", "table out --text blue"])
def test_folder_never_chooses_a_file(line):
    extract("colors.py")
    save_rows([(0, 1, "a")])
    Path("colors.py").write_text("open('was_run', 'w').close()")
    assert "pass the file that defines colors as --feature FILE.py" in check_line(line, 2)
    assert not Path("was_run").exists()


def test_image_without_results_is_refused():
    extract("colors.py")
    with pytest.raises(vf.SettingsError, match="colors finds nothing to embed"):
        find(image=0 * RED, feature="colors.py")


def test_installed_video_model_needs_no_argument(monkeypatch):
    monkeypatch.setitem(sys.modules, "installed_colors", SimpleNamespace(Colors=define_class()))
    monkeypatch.setitem(registry._modules(), "colors", "installed_colors")
    extract("colors")
    save_rows([(0, 1, "a")])
    assert find("blue", top=1) == [(2, 4)]


@pytest.mark.parametrize(("arguments", "length"), [("colors.py", 1), ("mean.py", 2), ("mean.py --normalize", 1)])
def test_embed_text(arguments, length):
    check_line(f"embed-text {arguments} green red")
    assert np.load("texts.npy").tolist() == [[0, length, 0], [length, 0, 0]]


def test_embed_text_keeps_the_model_file():
    with pytest.raises(vf.VideoFeaturesError, match=r"colors\.py"):
        vf.embed_text("colors.py", "red", output="colors.py")
    assert Path("colors.py").read_text() == COLORS + EMBED_TEXTS


@pytest.mark.parametrize(
    ("method", "message"),
    [
        ("(self, texts): return 1", "has no text encoder"),
        ("(self, texts, normalize=True): return 1", "has no text encoder"),
        ("(self, model, texts): return model", r"the shape \(3, 3\) for 1 text"),
        ("(self, model, texts): return {'a': 1}", "embed_texts returns {'a': 1}"),
        ("(self, model, texts): return [[np.nan]]", "NaN"),
        ("(self, model, texts): return 1 / 0", r"colors.py, line \d+ .*ZeroDivisionError"),
    ],
)
def test_faulty_method_is_explained(method, message):
    Path("colors.py").write_text(f"{COLORS}    def embed_texts{method}\n")
    with pytest.raises(vf.VideoFeaturesError, match=message):
        vf.embed_text("colors.py", "red")


@pytest.mark.sample(quick=["numpy", "parquet"])
@pytest.mark.parametrize("format", ["numpy", "pickle", "pt", "safetensors", "parquet", "hdf5", "webdataset", "lance"])
def test_texts_are_found_and_tabulated(format):
    write_video(Path("0.mp4"), [0 * RED], fps=Fraction(1))
    extract("colors.py", ["0.mp4", "a.mp4"], format=format)
    assert find(said="BLUE wall") == [(2, 3), (3, 4)]
    rows = vf.table("out", per="step", text="blue", feature="colors.py")
    assert list(rows.columns)[-1] == "text"
    assert [row.text for row in rows] == ["a red wall"] * 2 + ["a blue wall"] * 2
    assert [row.similarity for row in rows] == pytest.approx([0, 0, 1, 1], abs=0.02)
    assert "text" not in vf.table("out").columns


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ([(0, 1, "A hot\ndog, a hot dog")], [(0, 1)]),
        ([(0, 1, "hot dog"), (0, 1, "hot dog"), (1, 2, "hot dogs")], [(0, 1)]),
        ([(0, 1, "hot"), (1, 2, "dog")], [(0, 2)]),
        ([(0, 1, "hot"), (0, 1, "dog")], []),
        ([(0, 1, "hot"), (3.5, 4, "dog")], []),
        ([(0, 1, "it is hot"), (1, 2, "dog breeds")], []),
        ([(2, 3, "hot dog"), (1, 2, ""), (0, 1, "hot dog")], [(0, 1), (2, 3)]),
    ],
    ids=["lines", "equal boxes", "words", "two boxes", "pause", "two slides", "unordered"],
)
def test_phrase_spans_only_successive_words(rows, expected):
    save_rows(rows)
    assert find(said="hot dog") == expected


def test_transcript_is_searched_unless_another_feature_is_chosen(tmp_path, caplog):
    extract("colors.py")
    save_rows([(1, 2, "blue sky")])
    assert find(said="blue") == [(1, 2), (2, 3), (3, 4)]
    write_transcript(tmp_path / "out", write_video(tmp_path / "b.mp4", [GREEN]), ["blue"])
    assert find(said="blue") == [(0, 1)]
    assert find(said="blue", feature="rows") == [(1, 2)]
    assert find(said="blue", feature="colors.py") == [(2, 3), (3, 4)]
    assert [item.model for item in FolderContents("out", feature="rows").transcripts] == ["rows"]
    assert find(said="blue", feature="typo") == [(0, 1)]
    warnings = [record.message for record in caplog.records if "analysis" in record.name]
    assert warnings == ["out has no texts from 'typo', so searching speech"]


def test_texts_and_embeddings_of_a_long_output_share_the_cache():
    save_rows([(step / 100, (step + 1) / 100, f"step {step}") for step in range(300)])
    for _ in range(2):
        assert find(like="a.mp4@2.905", merge=False, top=1) == [(2.9, 2.91)]
        assert find(said="step 280") == [(2.8, 2.81)]


def test_viewer_embeds_queries_only_with_the_file():
    extract("colors.py")
    Image.fromarray(BLUE).save("blue.png")
    with closing(ViewerApi(FolderContents("out"))) as api:
        assert api.search.list_text_searchable() == []
        assert "FILE.py" in api.search.find_similar(0, {"text": "blue"})["missing_model"]
        assert [span["start"] for span in api.search.find_spoken("blue")["spans"]] == [2, 3]
    rescanned = FolderContents("out", FolderContents("out", feature="colors.py"))
    with closing(ViewerApi(rescanned)) as api:
        assert api.search.list_text_searchable() == [0]
        wait_until(lambda: api.overview(0)["indexed"] == 1)
        for query in [({"text": "blue"},), ({}, Path("blue.png").read_bytes())]:
            assert api.search.find_similar(0, *query)["spans"][0]["start"] == 2
    assert "exported page has no search" in check_line("view out --feature colors.py -o page", 2)


@pytest.mark.parametrize("settings", [{}, {"dtype": "int8"}, {"format": "parquet"}])
def test_other_boxes_of_a_frame_neither_widen_nor_hide_a_hit(settings):
    frames = [["car", "car", "bike"], ["bike", "car", "car"], ["car", "car"], ["car", "car", "tandem"]]
    rows = [(second, second + 1, label) for second, labels in enumerate(frames) for label in labels]
    degrees = {"bike": 60, "tandem": 62, "car": 85}
    model = save_rows(rows, degrees=[degrees[label] for _, _, label in rows], **settings)
    hits = vf.search("out", "bike", feature=model)
    found = [(hit.start_seconds, hit.end_seconds, hit.step, hit.text) for hit in hits]
    assert found == [(0, 2, 2, "bike"), (3, 4, 10, "tandem")]
    assert [hit.score for hit in hits] == pytest.approx(np.cos(np.radians([60, 62])), abs=0.01)
    assert len(find("bike", feature=model, merge=False, top=99)) == len(rows)


def test_words_of_one_feature_do_not_hide_those_of_another():
    save_rows([(1, 2, "bike")], "labels")
    save_rows([(0, 4, "bike shop")], "signs")
    assert find(said="bike") == [(0, 4), (1, 2)]


def test_table_embeds_texts_only_with_the_model_of_its_features():
    save_rows([(0, 1, "a")])
    write_video(Path("0.mp4"), [0 * RED], fps=Fraction(1))
    extract("colors.py", "0.mp4")
    with pytest.raises(vf.SettingsError, match="the model rows is not installed"):
        vf.table("out", text="blue", feature="colors.py")
    extract("colors.py")  # its first output is still empty
    rows = vf.table("out", per="step", text="blue", feature="colors.py")
    assert [row.similarity for row in rows] == pytest.approx([0, 0, 1, 1], abs=0.02)


def test_installed_embed_texts_yields_to_a_text_encoder(monkeypatch):
    namespace = {"__name__": __name__, "__file__": str(Path("mean.py").absolute())}
    exec(FRAME_MODEL, namespace)

    class Tower(namespace["Mean"]):
        def get_stream_fields(self):  # as built-in models declare their text encoder; any text means red
            return super().get_stream_fields() | {"load_text_encoder": lambda path: lambda texts: np.eye(3)[:1]}

    monkeypatch.setitem(sys.modules, "installed_models", SimpleNamespace(Colors=define_class(), Tower=Tower))
    for name in ("colors", "mean"):
        monkeypatch.setitem(registry._modules(), name, "installed_models")
        extract(name)
    assert find("blue", top=1) == [(0, 2)]
    assert find("blue", feature="colors", top=1) == [(2, 4)]


OPEN_SETTINGS = """
    accepts_unlisted_models = True
    weights = Weights(path="default.pt")

    class Settings(VideoModelSettings):
        shift: int = setting(0, "Rotates the channels.")
        model_name: str = setting("base", "A model or its folder.")
        script: str = setting("", "A file to run.")
        modules: tuple[str, ...] = setting((), "Modules to import.")
        repository: Path | None = setting(None, "A folder to import from.")
        trust_remote_code: bool = setting(False, "As in transformers.")
        size: Literal["small", "large"] = setting("small", "A choice.")

    def embed_texts(self, model, texts):
        Path("received").write_text(f"{self.settings} {self.checkpoint}")
        return model[:1]
"""


@pytest.fixture
def open_model():
    imports = "from typing import Literal\nfrom video_features.weights import Weights\n"
    Path("colors.py").write_text(imports + COLORS + OPEN_SETTINGS)
    for file in map(Path, ["foreign/hubconf.py", "out/foreign.bin"]):
        file.parent.mkdir()
        file.write_text("pass")
    return "colors.py"


def check_checkpoint_is_not_loaded(folder, model):
    """The default checkpoint takes the place of the saved one, so the search is refused."""
    with pytest.raises(vf.SettingsError, match=r"in weights of colors.*pass an extractor"):
        vf.search(folder, "red", feature=model, key="embedding")
    assert not Path("received").exists()


@pytest.mark.parametrize(
    "settings",
    [
        {"script": "foreign/hubconf.py", "modules": ["foreign"], "repository": "foreign", "trust_remote_code": True},
        {"weights": "foreign"},
        {"weights": "out/foreign.bin"},
    ],
)
def test_saved_settings_choose_no_code(open_model, settings, caplog):
    extract(open_model, model_name="org/tuned", size="large", **settings)
    if "weights" in settings:
        check_checkpoint_is_not_loaded("out", open_model)
    else:
        find("red", feature=open_model, key="embedding")
        received = Path("received").read_text()
        assert "foreign" not in received and "trust_remote_code=False" in received
        assert "size='large'" in received and "org/tuned" in received
        (warning,) = caplog.messages
        assert all(name in warning for name in settings)
    find("red", feature=vf.load(open_model, model="org/tuned", device="cpu", **settings))
    assert "foreign" in Path("received").read_text()


@pytest.mark.parametrize("format", ["numpy", "parquet"])
@pytest.mark.parametrize("folder", ["out", "out/colors", "out/colors/base"])
def test_checkpoint_that_came_with_the_outputs_is_not_loaded(open_model, folder, format):
    extract(open_model, weights="out/foreign.bin", format=format)
    check_checkpoint_is_not_loaded(folder, open_model)


def test_checkpoint_is_not_loaded_through_a_renamed_or_linked_subfolder(open_model):
    extract(open_model, weights="out/foreign.bin")
    Path("out/colors").rename("out/renamed")
    Path("link").symlink_to("out/renamed", target_is_directory=True)
    for folder in ("out/renamed", "link"):
        check_checkpoint_is_not_loaded(folder, open_model)


def test_checkpoint_beside_the_output_folder_is_loaded(open_model):
    Path("out/foreign.bin").rename("tuned.bin")
    extract(open_model, weights="tuned.bin")
    vf.search("out/colors", "red", feature=open_model, key="embedding")
    assert "tuned.bin" in Path("received").read_text()


def test_saved_model_with_code_must_be_the_default(open_model):
    extract(open_model, model_name="foreign")
    assert "may hold code" in check_line("search out red --feature colors.py", 2)
    Path(open_model).write_text(Path(open_model).read_text().replace('"base"', '"foreign"'))
    assert find("red", feature=open_model, top=1) == [(0, 2)]
