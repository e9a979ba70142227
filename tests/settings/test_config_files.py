"""Configuration files: templates, files given with --config and config=, and the settings that a run used."""

import re
import shlex
import shutil
import socket
from collections.abc import Callable
from dataclasses import fields
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import Result

from support.media.media_files import gray_frames, write_video
from support.mocks.s3_server import objects, s3
from support.running import run_cli
from video_features import extract
from video_features.cli import reference
from video_features.cli.runs import config
from video_features.cli.runs.extract import CLI_DEFAULTS
from video_features.errors import SettingsError
from video_features.models import registry
from video_features.models.base import VideoModel
from video_features.runner.request import Request
from video_features.settings import RunSettings
from video_features.settings.config_files import ConfigSnapshot, read_config
from video_features.settings.parsing import get_model_name

__all__ = ["s3"]


# Features without a default model.
NEED_MODEL = {name for name in registry.names() if get_model_name(registry.family(name).Settings) == ""}


def written(path: Path, text: str) -> Path:
    path.write_text(text, encoding="utf-8")
    return path


@pytest.mark.sample(quick=6, ci=6)
@pytest.mark.parametrize("features", [*registry.names(), "clip,r21d"])
def test_a_template_has_every_setting_with_its_default(features: str, tmp_path: Path) -> None:
    file = written(tmp_path / "run.yaml", run_cli("config", features).stdout)
    needs_model = features in NEED_MODEL
    required = {f"{features}.model_name", "model_name"} if needs_model else set()
    if features == "ask":
        required = {"questions"}
    assert set(config.load_config_file(str(file)).settings) <= required
    # Each line that starts with #name: is a setting.
    text = re.sub(r"(?m)^( *)#(?=\w+:)", r"\1", file.read_text(encoding="utf-8"))
    text = text.replace("model: null  # must be set", "model: resnet18")
    found = config.load_config_file(str(written(file, text)))
    assert found.features == features.split(",")
    plain = {"model_name": "resnet18"} if needs_model else {}
    if features == "ask":
        plain = {"questions": {"indoors": "Is this scene indoors?"}}
    default = Request.from_settings(found.features, {**CLI_DEFAULTS, **plain})
    parts = {name: value for name, value in found.settings.items() if "weights." not in name}
    assert Request.from_settings(found.features, parts) == default
    own = {name.rpartition("weights.")[0] + "weights" if "weights." in name else name for name in found.settings}
    names = {name.rpartition(".")[2] for name in own} if "," in features else {name.partition(".")[0] for name in own}
    expected = {field.name for name in found.features for field in fields(registry.family(name).Settings)}
    assert names == expected | set(RunSettings.__dataclass_fields__)


def test_an_edited_template_is_kept(tmp_path: Path) -> None:
    file = tmp_path / "run.yaml"
    first = run_cli("config", "r21d", "--output", file)
    assert (
        first.exit_code == 0
        and "extract --config" in first.stderr
        and file.read_text(encoding="utf-8").startswith("# video-features config")
    )
    file.write_text("fps: 1")
    again = run_cli("config", "r21d", "--output", file)
    assert again.exit_code != 0 and f"{file} has changed since it was written" in again.stderr
    assert "unknown feature 'r21': did you mean r21d?" in run_cli("config", "r21").stderr


MODEL_FILE = """
from video_features.models.base import VideoModel

class Mine(VideoModel):
    name = "mine"

    def read(self, video): ...

    def compute(self, model, inputs): ...
"""


def follow_suggestion(message):
    (command,) = re.findall(r"see `(.*)`", str(message))
    return run_cli(*shlex.split(command)[1:]).stdout


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("features", ["r21d", "siglip", "my model.py", "my model.py:Mine", "my model.py,r21d"])
def test_unknown_setting_suggests_a_command_that_works(features, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    written(tmp_path / "my model.py", MODEL_FILE)
    written(tmp_path / "run.yaml", "zzzzz: 1")
    with pytest.raises(SettingsError) as error:
        extract("a.mp4", features, zzzzz=1)
    assert "#device:" in follow_suggestion(error.value)
    assert "#device:" in follow_suggestion(run_cli("extract", features, "a.mp4", "--config", "run.yaml").stderr)
    assert "--device" in follow_suggestion(run_cli("extract", features, "a.mp4", "--zzzzz", 1).stderr)
    with pytest.raises(SettingsError) as error:
        reference.dotlist_to_request(reference.parse_dotlist([f"feature_type={features.split(',')[0]}", "zzzzz=1"]))
    assert "#device:" in follow_suggestion(error.value)


def test_unknown_setting_of_a_model_in_memory_suggests_no_command():
    class Mine(VideoModel):
        name = "mine"

        def read(self, video): ...

        def compute(self, model, inputs): ...

    with pytest.raises(SettingsError, match=r"unknown setting of mine 'zzzzz'$"):
        extract("a.mp4", Mine, zzzzz=1)


def test_unknown_setting_of_a_file_with_a_comma_suggests_no_command(tmp_path):
    with pytest.raises(SettingsError, match=r"unknown setting of mine 'zzzzz'$"):
        extract("a.mp4", written(tmp_path / "a,b.py", MODEL_FILE), zzzzz=1)


def resolved(file: Path, features: list[str], **given: Any) -> Any:
    found = config.load_config_file(str(file), features).with_overrides(given, (), None)
    return Request.from_settings(features, found.settings).features


def test_the_command_line_wins_over_the_file(tmp_path: Path) -> None:
    file = written(
        tmp_path / "run.yaml",
        "feature: [r21d, i3d]\nr21d: {stack-size: 8}\nr21d.step_size: 4\ni3d:\n  weights: {rgb: a.pt}\nbatch-size: 2\n",
    )
    both = ["r21d", "i3d"]
    found = resolved(file, both)
    assert (found["r21d"].stack_size, found["r21d"].step_size, found["i3d"].stack_size) == (8, 4, 64)
    assert found["i3d"].batch_size == 2 and found["i3d"].weights == {"rgb": Path("a.pt")}
    assert resolved(file, both, stack_size="16")["r21d"].stack_size == 16
    assert resolved(file, both, **{"r21d.batch_size": "3"})["r21d"].batch_size == 3
    rgb = {"i3d.weights": "b.pt", "i3d.streams": "rgb"}
    assert resolved(file, both, **rgb)["i3d"].weights == {"": Path("b.pt")}
    assert resolved(file, both, **{"i3d.weights.rgb": "b.pt"})["i3d"].weights == {"rgb": Path("b.pt")}
    assert resolved(file, ["r21d"])["r21d"].stack_size == 8, "settings of i3d are left out"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("feature: r21d\nstack_sze: 8", "unknown setting of r21d 'stack_sze': did you mean stack_size"),
        ("feature: r21d\nr21d.stack_sze: 8", "unknown setting of r21d 'stack_sze': did you mean stack_size"),
        ("feature: r21d\noutput_pth: a", "unknown setting of r21d 'output_pth': did you mean output?"),
        ("feature: r21d\nclip: {batch_size: 1}", "unknown setting of r21d 'clip.batch_size'"),
        ("feature: r21\n", "unknown feature 'r21': did you mean r21d?"),
        ("batch_size: 1\n", "names no feature; add `feature: NAME` to it"),
        ("feature: r21d\nfeature: clip\n", "feature is given more than once"),
        ("feature: r21d\nr21d: {step_size: 1, step_size: 2}\n", "r21d.step_size is given more than once"),
        ("feature: r21d\nr21d: &all {step_size: *all}\n", "a value is nested too deeply, or contains itself"),
        ("[", "not a YAML file (line 1, column 2: expected the node content, but found '<stream end>')"),
        (
            "feature: r21d\na: s3://key:secret@b: c",
            "not a YAML file (line 2, column 21: mapping values are not",
        ),
        ("feature: r21d\nstack_size: many\n", "stack_size must be a whole number, got 'many'"),
    ],
)
def test_mistakes_in_a_file_are_explained(text: str, message: str, tmp_path: Path) -> None:
    found = run_cli("extract", "--config", written(tmp_path / "run.yaml", text), tmp_path / "a.mp4")
    assert found.exit_code == 2 and message in " ".join(found.stderr.split()) and "secret" not in found.stderr
    missing = run_cli("extract", f"--config={tmp_path / 'none.yaml'}", "a.mp4")
    assert missing.exit_code == 1 and "none.yaml: no such file" in " ".join(missing.stderr.split())


@pytest.mark.parametrize("level", ["[{0}, {0}, {0}]", "{{a: {0}, b: {0}, c: {0}}}", "{{<<: [{0}, {0}, {0}]}}"])
def test_aliases_expand_up_to_a_limit(level: str, tmp_path: Path) -> None:
    def nested(depth: int) -> str:
        lines = ["k0: &k0 {a: dog}", *(f"k{k + 1}: &k{k + 1} {level.format(f'*k{k}')}" for k in range(depth))]
        return str(written(tmp_path / "run.yaml", "\n".join(lines)))

    assert read_config(nested(3), "config")["k0.a"] == "dog"
    with pytest.raises(SettingsError, match=r"config: its aliases .* limit of 1,000,000 characters"):
        read_config(nested(12), "config")


@pytest.mark.parametrize("feature", registry.names())
def test_snapshot_round_trips_for_every_family(feature: str, tmp_path: Path) -> None:
    given = {"model_name": "resnet18"} if feature in NEED_MODEL else {}
    request = Request.from_settings(feature, given)
    used = ConfigSnapshot(request.run, request.features)
    found = config.load_config_file(str(written(tmp_path / used.name, used.as_text())))
    assert found.features == [feature]
    assert Request.from_settings(feature, found.settings) == request


@pytest.fixture
def video(tmp_path: Path, installed_families: None) -> Path:
    return write_video(tmp_path / "grey.mp4", gray_frames(6))


def outcome(result: Result) -> str:
    """How the only video of a run ended: done, skipped or failed."""
    found = re.search(r"^(done|skipped|failed)", result.output, re.MULTILINE)
    assert found is not None, result.output
    return found[0]


def test_snapshot_reproduces_the_run(video: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    shared = ["--output", "out", "--device", "cpu", "--format", "save_pickle"]
    assert outcome(run_cli("extract", "colour", video, *shared, "--fps", 5)) == "done"
    (file,) = Path("out", "configs").iterdir()
    assert re.fullmatch(r"colour-[0-9a-f]{8}\.yaml", file.name)
    kept = yaml.safe_load(file.read_text(encoding="utf-8"))
    assert kept["feature"] == ["colour"] and kept["colour"]["fps"] == 5
    assert kept["output"] == str(tmp_path / "out") and kept["format"] == "pickle" and "device" not in kept
    assert socket.gethostname() not in file.read_text(encoding="utf-8")
    before = file.read_bytes(), file.stat().st_mtime_ns
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    monkeypatch.chdir(elsewhere)
    file = tmp_path / "out" / "configs" / file.name
    for command in (["extract", "--config", file, video], ["extract", "colour", video, f"--config={file}"]):
        assert outcome(run_cli(*command, "--shard", "1/1")) == "skipped"
    assert not list(elsewhere.iterdir()) and (file.read_bytes(), file.stat().st_mtime_ns) == before
    assert reference.main([f"config={file}", f"video_paths={video}"]) == 0, "main.py reads it, too"
    assert reference.main([f"config={file}", f"video_paths={video}", "extraction_fps=10", "output_path=../ten"]) == 0
    (overridden,) = (tmp_path / "ten/configs").iterdir()
    assert yaml.safe_load(overridden.read_bytes())["colour"]["fps"] == 10
    # Another setting is another file, and paths may be in the file, too.
    more = written(elsewhere / "run.yaml", f"{file.read_text(encoding='utf-8')}paths: [{video}]\ndevice: cpu\n")
    assert outcome(run_cli("extract", "--config", more, "--output", "other", "--fps", 10)) == "done"
    assert len(list(Path("other", "configs").iterdir())) == 1


@pytest.mark.parametrize("keys", ["output format from_list", "output_path on_extraction file_with_video_paths"])
def test_both_names_of_a_setting_load(keys: str, tmp_path: Path) -> None:
    output, format, from_list = keys.split()
    file = written(tmp_path / "run.yaml", f"feature: clip\n{output}: out\n{format}: pt\n{from_list}: videos.txt\n")
    found = config.load_config_file(str(file))
    assert (found.settings, found.list_files) == ({"output_path": "out", "on_extraction": "pt"}, ("videos.txt",))


@pytest.fixture
def saved_config(video: Path, tmp_path: Path) -> Path:
    """The config of a run in the project `old`, relative to that project."""
    (tmp_path / "old/videos").mkdir(parents=True)
    shutil.copy(video, tmp_path / "old/videos")
    options = ["--layout", "mirror", "--input-root", tmp_path / "old/videos", "--device", "cpu"]
    run_cli("extract", "colour", tmp_path / "old/videos", "-o", tmp_path / "old/out", *options)
    (file,) = tmp_path.glob("old/out/configs/*.yaml")
    return file.relative_to(tmp_path / "old")


@pytest.mark.parametrize("is_edited", [False, True])
@pytest.mark.parametrize("transfer", [shutil.move, shutil.copytree])
def test_snapshot_follows_its_project(
    saved_config: Path, tmp_path: Path, transfer: Callable[[Path, Path], object], is_edited: bool
) -> None:
    new = tmp_path / "new"
    transfer(tmp_path / "old", new)
    if is_edited:
        written(new / saved_config, f"{(new / saved_config).read_text(encoding='utf-8')}device: cpu\n")
    write_video(new / "videos/added.mp4", gray_frames(3))
    assert outcome(run_cli("extract", "--config", new / saved_config, new / "videos/added.mp4")) == "done"
    assert list(tmp_path.rglob("added_colour.npy")) == [new / "out/colour/added_colour.npy"]


def test_snapshot_keeps_the_paths_that_did_not_move(saved_config: Path, tmp_path: Path) -> None:
    shutil.move(tmp_path / "old/out", tmp_path / "archived")
    values = read_config(str(tmp_path / "archived/configs" / saved_config.name), "file")
    assert (values["output"], values["input_root"]) == (str(tmp_path / "archived"), str(tmp_path / "old/videos"))


def test_snapshot_keeps_an_output_path_that_the_user_chose(saved_config: Path, tmp_path: Path) -> None:
    file = tmp_path / "old" / saved_config
    shutil.copytree(file.parent, tmp_path / "configs")  # the project's own folder of configs
    assert read_config(str(tmp_path / "configs" / file.name), "file")["output"] == str(tmp_path / "old/out")
    for chosen in (tmp_path / "out", tmp_path / "old/second"):
        written(file, yaml.safe_dump(yaml.safe_load(file.read_bytes()) | {"output": str(chosen)}))
        assert read_config(str(file), "file")["output"] == str(chosen)


def test_a_file_that_cannot_be_written_is_a_warning(
    video: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    written(tmp_path / "configs", "in the way")
    (outcome,) = extract(video, "colour", output=tmp_path, device="cpu")
    assert outcome.status == "done"
    assert "configs" in caplog.text and "the settings of this run are not saved" in caplog.text


def test_no_file_is_written_where_nothing_runs(video: Path, tmp_path: Path) -> None:
    out = ["--output", tmp_path / "out", "--device", "cpu"]
    assert run_cli("extract", "colour", video, *out, "--dry-run").exit_code == 0
    assert run_cli("extract", "colour", video, *out, "--batch-size", "none at all").exit_code == 2
    assert run_cli("extract", "colour", tmp_path / "none.txt", "--retry-failed", *out).exit_code == 2
    list(extract([], "colour", output=tmp_path / "out", device="cpu"))
    assert not (tmp_path / "out" / "configs").exists()


@pytest.mark.slow
def test_snapshot_in_object_storage_has_no_secrets(video: Path, s3: str) -> None:
    out = f"{s3}/test_configs"
    for _ in range(2):
        list(extract(video, "colour", output=out, device="cpu"))
    (name,) = (name for name in objects(out) if name.startswith("configs/"))
    assert re.fullmatch(r"configs/colour-[0-9a-f]{8}\.yaml", name)


def test_snapshot_redacts_urls(tmp_path: Path) -> None:
    settings = {
        "output_path": "s3://key:SECRET@bucket/features",
        "layout": "mirror",
        "input_root": "https://me:SECRET@host/videos?X-Amz-Signature=SECRET",
        "weights": "a.pt",
    }
    request = Request.from_settings("clip,i3d", settings | {"clip": {"model_name": "RN50"}, "i3d": {"streams": "rgb"}})
    used = ConfigSnapshot(request.run, request.features)
    assert "SECRET" not in used.as_text() and "//key" not in used.as_text()
    kept = read_config(str(written(tmp_path / used.name, used.as_text())), "file")
    assert kept["output"] == "s3://bucket/features" and kept["input_root"] == "https://host/videos"
    assert kept["i3d.weights"] == kept["clip.weights"] == str(Path("a.pt").absolute())
    again = Request.from_settings("clip,i3d", config.load_config_file(str(tmp_path / used.name)).settings).features
    assert {name: (s.model_name if name == "clip" else s.weights) for name, s in again.items()} == {
        "clip": "RN50",
        "i3d": {"": Path("a.pt").absolute()},
    }
    with pytest.raises(SettingsError, match=r"^here: no such file"):
        read_config(str(tmp_path / "none"), "here")
