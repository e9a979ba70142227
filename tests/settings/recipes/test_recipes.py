"""Recipes: their settings, the benchmark files that they write, and errors for invalid ones."""

import pickle
import re
import shutil
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
from click.testing import CliRunner

from support.media.media_files import gray_frames, write_video
from support.platforms import portable, require
from support.running import check_line
from support.warning_lists import assert_warnings, get_warnings
from video_features import OutputError, SettingsError, extract, load_features, plan
from video_features.cli.main import cli
from video_features.cli.runs.config import CLI_DEFAULTS
from video_features.models.base import VideoModel
from video_features.runner.request import Request
from video_features.settings.recipes import find_recipe, list_recipes

RECIPE = """
about: A recipe of a user
feature: timm
timm:
  model_name: tf_efficientnet_lite0
  crops: 5
  resize: 64
  crop_size: 32
files:
  - path: "{video}.npy"
    array: {of: timm, dtype: float16, crops: [4, 0, 1, 2, 3]}
  - path: "{video}__{crop}.npy"
    array: timm
  - path: "more/{video}.npz"
    arrays:
      features: {of: [timm, timm], rows: 2}
      vectors: {of: timm, vectors: true}
  - path: "{video}.pkl"
    array: {of: timm, rows: 7, cycled: true}
  - path: "{video}.pth"
    arrays: {clip_features: timm}
  - path: "long_{video}.npy"
    array: {of: timm, rows: 4}
"""


@pytest.fixture
def recipe(tmp_path: Path) -> Path:
    path = tmp_path / "mine.yaml"
    path.write_text(RECIPE)
    return path


@pytest.fixture
def video(tmp_path: Path) -> Path:
    return write_video(tmp_path / "a.mp4", gray_frames(3, height=240, width=320))


@pytest.mark.parametrize("name", list_recipes())
def test_recipe_has_valid_settings_and_a_source(name: str) -> None:
    recipe = find_recipe(name)
    by_feature = Request.from_settings(None, {"recipe": name}).features
    assert set(by_feature) == set(recipe.features) >= {feature for file in recipe.files for feature in file.features}
    assert by_feature == Request.from_settings(recipe.features, recipe.settings).features
    assert recipe.about.endswith(".") and recipe.source.startswith("https://") and recipe.compared


def test_the_files_of_a_recipe_are_written_beside_the_outputs(recipe: Path, video: Path, tmp_path: Path) -> None:
    outputs, folder = tmp_path / "out", tmp_path / "out" / "mine"
    (planned,) = plan(video, recipe=recipe)
    (outcome,) = extract(video, recipe=recipe, output=outputs)
    assert outcome.features is not None and outcome.features.values["timm"].shape == (3, 5, 1280)
    values = outcome.features.values["timm"]
    found = {
        "mine/a.npy": np.load(folder / "a.npy"),
        "mine/a.pkl": pickle.loads((folder / "a.pkl").read_bytes()),
        "mine/a__N.npy": np.load(folder / "a__1.npy"),
    }
    assert found["mine/a.npy"].dtype == np.float16
    assert np.array_equal(found["mine/a.npy"], values[:, [4, 0, 1, 2, 3]].astype(np.float16))
    assert np.array_equal(found["mine/a__N.npy"], values[:, 1]) and not (folder / "a__5.npy").exists()
    assert np.array_equal(found["mine/a.pkl"], values[[0, 1, 2, 0, 1, 2, 0]])
    assert {path: array.shape for path, array in found.items()} == {path: planned.files[path][""] for path in found}
    with np.load(folder / "more" / "a.npz") as arrays:
        assert np.array_equal(arrays["features"], np.concatenate([values[:2]] * 2, axis=-1))
        assert np.array_equal(arrays["vectors"], values.reshape(15, 1280))
        assert planned.files["mine/more/a.npz"] == {name: arrays[name].shape for name in ("features", "vectors")}
    tensors = torch.load(folder / "a.pth", weights_only=True)
    assert tensors["id"] == ["a"] and np.array_equal(tensors["clip_features"][0].numpy(), values)
    assert not (folder / "long_a.npy").exists()  # 3 rows, and the benchmark needs 4
    assert load_features(outputs).values["timm"].shape == (3, 5, 1280)  # the files are no outputs of their own


def test_only_missing_files_are_written_again(recipe: Path, video: Path, tmp_path: Path) -> None:
    folder = tmp_path / "out" / "mine"
    assert [outcome.status for outcome in extract(video, recipe=recipe, output=tmp_path / "out")] == ["done"]
    kept = (folder / "a.npy").stat().st_mtime_ns
    (folder / "a.pkl").unlink()
    assert [outcome.status for outcome in extract(video, recipe=recipe, output=tmp_path / "out")] == ["skipped"]
    assert (folder / "a.pkl").exists() and (folder / "a.npy").stat().st_mtime_ns == kept


@pytest.mark.long
@pytest.mark.slow
def test_damaged_or_stale_files_are_rewritten(recipe: Path, video: Path, tmp_path: Path) -> None:
    path = tmp_path / "out" / "mine" / "a.npy"

    def shape_and_type(**settings: Any) -> tuple[Any, ...]:
        (outcome,) = extract(video, recipe=recipe, output=tmp_path / "out", **settings)
        assert outcome.status != "failed", outcome.reason
        array = np.load(path)
        return outcome.status, array.shape, array.dtype

    first = shape_and_type()
    assert first == ("done", (3, 5, 1280), np.float16)
    path.write_bytes(path.read_bytes()[:-1])
    assert shape_and_type() == ("skipped", *first[1:])
    original = path.read_bytes()
    for damaged, verify in ((bytes(len(original)), False), (original[:-8] + bytes(8), True)):
        path.write_bytes(damaged)
        assert shape_and_type(verify=verify)[0] == "skipped" and path.read_bytes() == original
    assert shape_and_type(extraction_total=2, overwrite=True)[1] == (2, 5, 1280)
    assert shape_and_type(overwrite=True) == first
    recipe.write_text(RECIPE.replace("float16", "float64"))
    assert shape_and_type() == ("skipped", (3, 5, 1280), np.float64)


@pytest.mark.long
@pytest.mark.slow
def test_files_are_removed_when_the_features_no_longer_fit(recipe: Path, video: Path, tmp_path: Path) -> None:
    recipe.write_text(RECIPE.replace("rows: 4", "rows: 3"))
    folder = tmp_path / "out" / "mine"

    def files(**settings: Any) -> set[str]:
        list(extract(video, recipe=recipe, output=tmp_path / "out", overwrite=True, **settings))
        return {path.name for path in folder.iterdir() if path.suffix == ".npy"}

    crops = {f"a__{crop}.npy" for crop in range(10)}
    assert files(crops=10) == {"a.npy", "long_a.npy", *crops}
    assert files() == {"a.npy", "long_a.npy", *(f"a__{crop}.npy" for crop in range(5))}
    assert "long_a.npy" not in files(extraction_total=2)


def test_runs_that_share_a_folder_write_each_file_once(
    recipe: Path, video: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "video_features")

    def run() -> list[str]:
        return [outcome.reason for outcome in extract(video, recipe=recipe, output=tmp_path / "out")]

    run()
    shutil.rmtree(tmp_path / "out" / "mine")
    caplog.clear()
    with ThreadPoolExecutor(4) as pool:
        assert [future.result() for future in [pool.submit(run) for _ in range(4)]] == [["already extracted"]] * 4
    assert caplog.text.count("Wrote ") == caplog.text.count("Wrote 9 files of mine") == 1


@pytest.mark.long
@pytest.mark.slow
def test_files_come_from_the_model_of_the_run(
    tmp_path: Path, video: Path, synthetic_checkpoint: Callable[..., Path]
) -> None:
    """Both models have finished outputs in the folder, but the benchmark file has only one name."""
    recipe = tmp_path / "mine.yaml"
    recipe.write_text("feature: resnet\nfiles: [{path: '{video}.npy', array: resnet}]")
    for name in ("resnet18", "resnet50", "resnet18"):
        settings = {"model": name, "weights": synthetic_checkpoint("resnet", name), "extraction_total": 1}
        (outcome,) = extract(video, recipe=recipe, output=tmp_path / "out", device="cpu", **settings)
        assert outcome.features is not None
        assert np.array_equal(np.load(tmp_path / "out" / "mine" / "a.npy"), outcome.features.values["resnet"])


@pytest.mark.long
@pytest.mark.slow
def test_skipped_files_are_reported(
    recipe: Path, video: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    (planned,) = plan(video, recipe=recipe)
    reason = "3 rows of timm, and the benchmark needs 4; no file"
    assert "mine/long_a.npy" not in planned.files and f"mine/long_a.npy: {reason} would be written" in caplog.text
    list(extract(video, recipe=recipe, output=tmp_path / "out"))
    assert f"long_a.npy: {reason} is written" in caplog.text
    list(extract(video, recipe=recipe, output="memory://recipes/out"))
    assert "the files of mine are written only to a local folder; download the outputs" in caplog.text


def test_a_recipe_may_take_some_of_the_crops(recipe: Path, video: Path, tmp_path: Path) -> None:
    recipe.write_text(f"""{RECIPE.partition("files")[0]}
files:
  - path: "{{video}}.npy"
    array: {{of: timm, crops: [4]}}
  - path: "{{video}}__{{crop}}.npy"
    array: {{of: timm, crops: [4, 0]}}
""")
    (planned,) = plan(video, recipe=recipe)
    assert planned.files == {"mine/a.npy": {"": (3, 1, 1280)}, "mine/a__N.npy": {"": (3, 1280)}}
    (outcome,) = extract(video, recipe=recipe, output=tmp_path / "out")
    assert outcome.features is not None
    found = [np.load(tmp_path / "out" / "mine" / name) for name in ("a.npy", "a__0.npy", "a__1.npy")]
    centre, first = (outcome.features.values["timm"][:, crop] for crop in (4, 0))
    for array, expected in zip(found, (centre[:, None], centre, first), strict=True):
        assert np.array_equal(array, expected)


def test_explicit_setting_overrides_the_recipe(recipe: Path) -> None:
    for given in ({"crops": 1}, {"timm.crops": 1}):
        by_feature = Request.from_settings("timm", {"recipe": str(recipe), **given}).features
        assert by_feature["timm"].crops == 1  # type: ignore[attr-defined]
        assert by_feature["timm"].model_name == "tf_efficientnet_lite0"  # type: ignore[attr-defined]


def test_the_documentation_compares_every_recipe() -> None:
    docs = Path(__file__).parents[3] / "docs"
    guide = (docs / "recipes.md").read_text(encoding="utf-8")
    comparisons = (docs / "reference" / "recipes.md").read_text(encoding="utf-8").partition("## Comparisons")[2]
    for text in (guide, comparisons):
        table = text.partition("\n## ")[0]
        assert re.findall(r"^\| `(.+?)` \|", table, re.MULTILINE) == list_recipes()


def test_wrong_recipes_are_explained(tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match=r"unknown recipe 'thumos-i3d': did you mean thumos14-i3d"):
        extract("a.mp4", recipe="thumos-i3d")
    with pytest.raises(SettingsError, match="feature of the recipe thumos14-i3d 'clip': available: i3d"):
        extract("a.mp4", "clip", recipe="thumos14-i3d")
    with pytest.raises(SettingsError, match="recipe must be a name, or the path of a YAML file, got 5"):
        extract("a.mp4", recipe=5)
    with pytest.raises(SettingsError, match=r"no features: give their names, such as .*, or a recipe"):
        extract("a.mp4")


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ("[{path: '{video}_{name}.npy', array: clip}]", r"no braces but {video} and {crop}, got {video}_{name}.npy"),
        ("[{path: a.npy, array: clip}]", "path: expected a path with {video} that ends in .npy"),
        ("[{path: '../{video}.npy', array: clip}]", "path: expected a path below the folder of the recipe"),
        ("[{path: '{video}_{crop:02d}.npy', array: clip}]", "no braces but {video} and {crop}, got"),
        ("[{path: '{video.npy', array: clip}]", "no braces but {video} and {crop}, got {video.npy"),
        ("[{path: '{video}.npy', array: {x: clip}}]", "an array needs `of`, the name of a feature"),
        ("[{path: '{video}.npy', array: {of: []}}]", "an array needs `of`, the name of a feature or a list"),
        ("[{path: '{video}_{crop}.npy', array: {of: clip, vectors: true}}]", "vectors flattens the crops"),
        ("[{path: '{video}.npz', arrays: {file: clip}}]", "{video}.npz: an array in it cannot have the name file"),
        ("[{path: '{video}.npy', arrays: {x: clip}}]", "expected an `array` for .npy and .pkl"),
        ("[{path: '{video}.npy', aray: clip}]", "unknown key of a file 'aray': did you mean array"),
        ("[{path: '{video}.npy'}]", "a file needs a `path`, and an `array` or `arrays`"),
        ("[{path: '{video}.npy', array: r21d}]", "{video}.npy needs r21d, and the recipe has only clip"),
        ("[{path: '{video}.npy', array: clip}, {path: './{video}.npy', array: clip}]", "is given more than once"),
        ("[{path: '{video}.npy', array: {of: clip, dtyp: float16}}]", "'dtyp': did you mean dtype"),
        ("[{path: '{video}.npy', array: {of: clip, dtype: float33}}]", "unknown dtype 'float33': did you mean float32"),
        ("[{path: '{video}.npy', array: {of: clip, rows: many}}]", "rows must be a whole number, got 'many'"),
        ("[{path: '{video}.npy', array: {of: clip, rows: 0}}]", "rows must be at least 1, got 0"),
        ("[{path: '{video}.npy', array: {of: clip, crops: [-1]}}]", "crops must be indices from 0"),
        ("[{path: '{video}.npy', array: {of: clip, crops: 4}}]", "crops must be a list of whole numbers"),
        ("{path: '{video}.npy', array: clip}", "expected a list; each file begins with a -"),
    ],
)
def test_mistakes_in_the_files_of_a_recipe_are_explained(files: str, reason: str, tmp_path: Path) -> None:
    (tmp_path / "wrong.yaml").write_text(f"feature: clip\nfiles: {files}")
    with pytest.raises(SettingsError, match=f"wrong.yaml: files: .*{re.escape(reason)}"):
        extract("a.mp4", recipe=tmp_path / "wrong.yaml")


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        ("feature: 3", "unknown feature '3'"),
        ("feature: [timm, 3]", "unknown feature '3'"),
        ("feature: timm\ntimm: {extraction_fsp: 1}", "recipe .*wrong.yaml: unknown setting of timm 'extraction_fsp'"),
        ("feature: timm\nrecipe: qvhighlights", "wrong.yaml: a recipe cannot name another recipe"),
    ],
)
def test_mistakes_in_a_recipe_are_explained(content: str, reason: str, tmp_path: Path) -> None:
    (tmp_path / "wrong.yaml").write_text(content)
    with pytest.raises(SettingsError, match=reason):
        extract("a.mp4", recipe=tmp_path / "wrong.yaml")


def test_empty_recipe_section_is_ignored(tmp_path: Path) -> None:
    (tmp_path / "mine.yaml").write_text("feature: timm\ntimm:\n  # extraction_fps: 1")
    assert find_recipe(tmp_path / "mine.yaml").settings == {}


def test_reserved_recipe_names_are_rejected(recipe: Path) -> None:
    for name in ("timm", "configs"):
        with pytest.raises(SettingsError, match="is reserved for other files"):
            plan("a.mp4", recipe=recipe.rename(recipe.with_name(f"{name}.yaml")))
        recipe.with_name(f"{name}.yaml").rename(recipe)


def test_per_crop_files_need_equal_crop_counts(tmp_path: Path) -> None:
    (tmp_path / "mine.yaml").write_text("""feature: timm
timm: {model-name: tf_efficientnet_lite0, crops: 5}
files: [{path: "{video}_{crop}.npz", arrays: {all: timm, some: {of: timm, crops: [0, 1]}}}]""")
    with pytest.raises(SettingsError, match="its arrays have different numbers of crops"):
        plan("a.mp4", recipe=tmp_path / "mine.yaml")


def test_a_file_that_needs_another_feature_is_named(caplog: pytest.LogCaptureFixture) -> None:
    plan("a.mp4", "clip", recipe="mmaudio")
    assert "mmaudio/{video}.pth is not written: it needs synchformer, too" in caplog.text


@pytest.mark.parametrize(
    ("name", "settings", "reason"),
    [
        ("thumos14-i3d", {"streams": "rgb"}, "needs flow of i3d, and these settings give only rgb"),
        (
            "ucfcrime-i3d-tencrop",
            {"crops": 1},
            "needs at least 10 crops of i3d_resnet50, and these settings give crops=1",
        ),
        ("xdviolence-i3d", {"i3d": {"crops": 3}}, "needs at least 5 crops of i3d, and these settings give crops=3"),
    ],
)
def test_incompatible_settings_are_rejected_early(
    name: str, settings: dict[str, Any], reason: str, tmp_path: Path
) -> None:
    for function in (extract, plan):
        with pytest.raises(SettingsError, match=reason):
            function("a.mp4", recipe=name, output=tmp_path / "out", **settings)
    assert not (tmp_path / "out").exists()


def test_recipes_on_the_command_line(recipe: Path, video: Path) -> None:
    listed = CliRunner().invoke(cli, ["recipes"]).output
    assert all(f"{name} " in listed for name in list_recipes())
    planned = CliRunner().invoke(cli, ["extract", "--recipe", str(recipe), str(video), "--dry-run"]).output
    assert "→ output/mine/more/a.npz: features (2, 5, 2560), vectors (15, 1280)" in portable(planned)


@pytest.mark.parametrize("name", list_recipes())
def test_printed_recipe_works_as_ones_own(name: str, tmp_path: Path) -> None:
    (copy := tmp_path / f"{name}.yaml").write_text(CliRunner().invoke(cli, ["recipes", name]).output, encoding="utf-8")
    assert find_recipe(copy) == find_recipe(name)


@pytest.mark.parametrize(
    ("settings", "array", "expected"),
    [
        ("", "i3d.rgb", (None, "drop")),
        (", frame_step: 2, tail: pad", "i3d.rgb", (2, "pad")),
        (", fps: 25", "i3d.rgb", (None, "drop")),
        ("", "{of: i3d.rgb, time_axis: false}", ("auto", "auto")),
    ],
)
def test_files_with_rows_get_one_grid(settings: str, array: str, expected: tuple[Any, str], tmp_path: Path) -> None:
    (path := tmp_path / "mine.yaml").write_text(
        f"{{feature: i3d, i3d: {{streams: rgb{settings}}}, files: [{{path: '{{video}}.npy', array: {array}}}]}}"
    )
    chosen = Request.from_settings(None, {"recipe": str(path)}).features["i3d"]
    assert (chosen.frame_step, chosen.tail) == expected


class Counter(VideoModel):
    """Returns `long` only for a video of more than three frames, as a model may return a key only if there is audio."""

    name = "counter"

    def read(self, video: Any) -> int:
        return len(video)

    def compute(self, model: None, count: int) -> dict[str, Any]:
        return {"count": [count], "long": [1]} if count > 3 else {"count": [count]}


@pytest.mark.parametrize(
    "file", ["{path: '{video}.npy', array: counter.long}", "{path: all.h5, arrays: {'{video}': counter.long}}"]
)
def test_array_that_no_video_has_is_an_error(file: str, recipe: Path, video: Path, tmp_path: Path) -> None:
    if ".h5" in file:
        pytest.importorskip("h5py")
    recipe.write_text(f"feature: counter\nfiles: [{file}]")
    with pytest.raises(SettingsError, match="needs long of counter, but the saved features have only count"):
        list(extract(video, Counter, recipe=recipe, output=tmp_path / "out"))
    assert not (tmp_path / "out" / "mine").exists()
    longer = write_video(tmp_path / "b.mp4", gray_frames(4))
    outcomes = extract([video, longer], Counter, recipe=recipe, output=tmp_path / "out")
    assert [outcome.status for outcome in outcomes] == ["skipped", "done"]
    assert len(list((tmp_path / "out" / "mine").iterdir())) == 1


@pytest.mark.usefixtures("installed_families")
def test_unused_output_path_of_a_recipe_is_reported(
    recipe: Path, video: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.chdir(recipe.parent)
    recipe.write_text("feature: colour\noutput_path: features")
    list(extract(video, recipe=recipe))  # the function has no default folder, so it takes the recipe's
    assert Path("features/colour/a_colour.npy").exists()
    check_line("extract --recipe mine.yaml a.mp4 -o features")
    assert_warnings(get_warnings(caplog))
    for options in ("", "--dry-run"):
        caplog.clear()
        check_line(f"extract --recipe mine.yaml a.mp4 {options}")
        assert_warnings(get_warnings(caplog), "its output_path has no effect, and the outputs go to output")


@pytest.mark.usefixtures("installed_families", "video")
@pytest.mark.parametrize(("value", "options"), [("no", ""), ("no", "--no-isolate"), ("yes", "")])
def test_recipe_value_that_a_default_replaces_is_reported(recipe, value, options, monkeypatch, caplog):
    monkeypatch.chdir(recipe.parent)
    monkeypatch.setitem(CLI_DEFAULTS, "isolate", True)  # as outside the tests
    recipe.write_text(f"feature: colour\nisolate: {value}")
    check_line(f"extract --recipe mine.yaml a.mp4 --dry-run {options}")
    is_ignored = (value, options) == ("no", "")
    assert_warnings(get_warnings(caplog), *["its isolate has no effect"] * is_ignored)


SMALL_MODEL = "feature: timm\ntimm: {model_name: tf_efficientnet_lite0, resize: 32, crop_size: 32, runtime: torch}\n"


@pytest.mark.slow
@pytest.mark.parametrize("frames", [8, 11])
def test_full_steps_transposed_in_a_portable_pickle(frames: int, recipe: Path, tmp_path: Path) -> None:
    recipe.write_text(
        SMALL_MODEL + 'files: [{path: "{video}.pkl", array: {of: timm, full_steps: true, transposed: true}}]'
    )
    list(
        extract(
            write_video(tmp_path / "a.mp4", gray_frames(frames)), recipe=recipe, every="4f", output=tmp_path / "out"
        )
    )
    data = (tmp_path / "out/mine/a.pkl").read_bytes()
    assert b"numpy._core" not in data and b"numpy.core" not in data
    array = pickle.loads(data)
    assert type(array) is np.ndarray and array.flags.writeable
    np.testing.assert_array_equal(array, load_features(tmp_path / "out/timm").embeddings[:2].T)


@pytest.mark.slow
def test_hdf5_file_follows_the_folder(recipe: Path, tmp_path: Path) -> None:
    h5py = require("h5py")
    recipe.write_text(SMALL_MODEL + 'files: [{path: all.hdf5, arrays: {"{video}/rgb": timm}}]')
    videos, out = tmp_path / "videos", tmp_path / "out"
    path = out / "mine/all.hdf5"
    videos.mkdir()

    def run(source: Path, **settings: Any) -> dict[str, int]:
        list(extract(source, recipe=recipe, output=out, **settings))
        with h5py.File(path) as file:
            return {name: len(file[name]["rgb"]) for name in file}

    path.parent.mkdir(parents=True)
    path.write_text("the published features")
    with pytest.raises(OutputError, match="was not written by"):
        run(write_video(videos / "a.mp4", gray_frames(2)))
    path.unlink()
    assert run(write_video(videos / "b.mp4", gray_frames(3))) == {"a": 2, "b": 3}
    modified = path.stat().st_mtime_ns
    assert run(videos) == {"a": 2, "b": 3} and path.stat().st_mtime_ns == modified
    (videos / "a.mp4").unlink()
    assert run(videos, prune=True) == {"b": 3}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "file", "shapes"),
    [
        ("ucfcrime-i3d-tencrop", "a_i3d.npy", [(2, 10, 2048)]),
        ("mstcn-i3d", "features/a.npy", [(2048, 25)]),
        ("activitynet-mdvc", "sub_activitynet_v1-3.i3d_25fps_stack24step24_2stream.hdf5", [(1, 1024), (1, 1024)]),
    ],
)
def test_planned_shapes(name: str, file: str, shapes: list[tuple[int, ...]], tmp_path: Path) -> None:
    (planned,) = plan(write_video(tmp_path / "a.mp4", gray_frames(25)), recipe=name)
    assert list(planned.files[f"{name}/{file}"].values()) == shapes
