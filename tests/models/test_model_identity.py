"""What counts as a change of a user's model, and how `assume_unchanged` overrules a change."""

import dataclasses
import errno
import hashlib
import importlib
import json
import shutil
import sys
from contextlib import nullcontext
from pathlib import Path

import numpy as np
import PIL.Image
import pytest
import torch
from torch import nn

from support.media.media_files import write_audio
from support.mocks.file_calls import fail_to_read
from support.running import extract_refused, run_cli
from support.warning_lists import get_warnings
from video_features import (
    OutputError,
    SettingsError,
    WeightsError,
    classify,
    compare,
    extract,
    find_duplicates,
    iter_features,
    load_features,
    plan,
    search,
    status,
)
from video_features.extraction import ImageTransform
from video_features.models.custom.object_digest import hash_object
from video_features.outputs.comparison.differences import get_kind
from video_features.outputs.provenance import Provenance, get_library_versions

TOY = """
from pathlib import Path
import numpy as np
from video_features.models.base import VideoModel
from video_features.settings import VideoModelSettings, setting
from video_features.weights import Weights
{top}
class Toy(VideoModel):
    name = "toy"
    {body}
    def read(self, video):
        return video.num_frames
    def compute(self, model, frames):
        return {result}
"""
LEVEL = """
from pathlib import Path
from torch import nn
from video_features.models.base import AudioModel
from video_features.weights import Weights

class Level(AudioModel):
    name = "level"
    sample_rate = 8000
    window_seconds = 1.0
    hop_seconds = float(Path("hop.txt").read_text())
    weights = Weights(path=__file__)
    def build_model(self, checkpoint):
        return nn.AdaptiveAvgPool1d(4)
"""
SETTINGS = {"source_fps": 4, "output": "out", "device": "cpu"}


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    """The videos a, b and c have 1, 2 and 3 frames."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", sys.path.copy())
    Path("code").mkdir()
    for count, name in enumerate("abc", 1):
        Path(name).mkdir()
        for index in range(count):
            PIL.Image.new("RGB", (8, 8), (count, 9, 9)).save(f"{name}/{index}.png")
    yield
    sys.modules.pop("toy_helper", None)


def write_toy(result="frames", top="", body=""):
    Path("code/toy.py").write_text(TOY.format(result=result, top=top, body=body))
    return "code/toy.py"


def run_file(path):
    namespace = {"__name__": "__main__", "__file__": str(Path(path).absolute())}
    exec(Path(path).read_text(), namespace)
    return namespace


def run(model, videos="a", **settings):
    return [outcome.status for outcome in extract(list(videos), model, **SETTINGS, **settings)]


def get_conflict(model, video="a", **settings):
    return extract_refused(list(video), model, **SETTINGS, **settings)


def load_provenance(video):
    return Provenance.from_json(load_features("out", video=video).record)


def count_models(videos):
    """Count the models that readers of the folder see."""
    provenances = map(load_provenance, videos)
    return len({(one.get_fingerprint(), get_kind(one)) for one in provenances})


@pytest.mark.sample(quick=1, ci=1)
@pytest.mark.parametrize("format", ["numpy", "parquet", "safetensors"])
def test_assume_unchanged_keeps_outputs_in_this_run_and_in_later_runs(format):
    def get_actions(**settings):
        return [one.actions["toy"] for one in plan(["a", "b"], toy, format=format, **SETTINGS, **settings)]

    assert run(write_toy("6 // (2 - frames)"), "ab", format=format) == ["done", "failed"]
    toy = write_toy("6 // max(2 - frames, 1)")
    assert "(changed: toy.py); set assume_unchanged=True" in get_conflict(toy, "ab", format=format)
    assert get_actions(assume_unchanged=True) == ["skip", "extract"]
    with pytest.raises(OutputError, match="assume_unchanged=True"):
        get_actions()

    assert run(toy, "ab", format=format, assume_unchanged=True) == ["skipped", "done"]
    assert get_actions() == ["skip", "skip"]
    assert run(toy, "abc", format=format) == ["skipped", "skipped", "done"]
    (report,) = status("out")
    assert (report.done, report.conflicting) == (3, {})
    a, b, c = (load_provenance(video).settings["configuration"] for video in "abc")
    assert a != b == c
    assert count_models("abc") == 1

    assert "other code" in get_conflict(write_toy("6"), "abc", format=format)
    assert run(toy, "a", format=format, assume_unchanged=True) == ["skipped"]
    assert run(toy, "abc", format=format) == ["skipped"] * 3


@pytest.mark.slow
def test_assume_unchanged_from_a_config_file_reaches_workers():
    run(write_toy())
    Path("run.yaml").write_text("assume_unchanged: true\nsource_fps: 4\n")
    run_cli("extract", write_toy("+frames"), "a", "b", "--config", "run.yaml", "--isolate", "-o", "out")
    assert count_models("ab") == 1
    assert not any("assume_unchanged:" in path.read_text() for path in Path("out/configs").iterdir())


def test_adding_a_video_after_an_edit_offers_assume_unchanged():
    run(write_toy())
    assert "assume_unchanged=True" in get_conflict(write_toy("+frames"), "b")


def test_assume_unchanged_covers_neither_weights_nor_settings():
    body = "weights = Weights(path='w.txt')"
    Path("w.txt").write_text("1")
    run(write_toy(body=body))
    toy = write_toy("+frames", body=body)
    assert "dtype" in get_conflict(toy, assume_unchanged=True, dtype="float16")
    Path("w.txt").write_text("22")
    assert "other weights" in get_conflict(toy, assume_unchanged=True)


def test_assume_unchanged_does_not_cover_the_weights_of_a_global_module():
    cell = run_file(write_toy("net.bias", top="import torch\nnet = torch.nn.Linear(1, 1)"))
    assert run(cell["Toy"]) == ["done"]
    cell["net"].bias.data += 1
    assert "other weights" in get_conflict(cell["Toy"], assume_unchanged=True)


@pytest.mark.parametrize("library", ["numpy", "torch"])
def test_assume_unchanged_does_not_cover_weights_outside_of_a_module(library):
    cell = run_file(write_toy("state['bias']", top=f"import {library}\nstate = dict(bias={library}.ones(2))"))
    assert run(cell["Toy"]) == ["done"]
    cell["state"]["bias"] += 1
    assert "other weights" in get_conflict(cell["Toy"], assume_unchanged=True)


def test_readers_take_linked_versions_for_one_model(caplog):
    body = "weights = Weights(path=__file__)"
    run(write_toy("np.array([frames, 1.0])", body=body))
    run(write_toy("np.array([+frames, 1.0])", body=body), "ab", assume_unchanged=True)
    assert "b" in [Path(hit.path).name for hit in search("out", like="a")]
    assert len(list(iter_features("out"))) == 2
    assert get_warnings(caplog) == []


def test_recipe_writes_the_files_of_all_linked_versions():
    Path("counts.yaml").write_text('feature: toy\nfiles: [{path: "{video}.npy", array: toy}]')
    run(write_toy())
    run(write_toy("+frames"), "ab", recipe="counts.yaml", assume_unchanged=True)
    assert {path.stem: np.load(path).item() for path in Path("out/counts").glob("*.npy")} == {"a": 1, "b": 2}


def test_assume_unchanged_covers_an_unused_line_but_neither_time_steps_nor_results():
    def write_level(hop, source):
        Path("hop.txt").write_text(hop)
        Path(f"level{hop}.py").write_text(source)
        return f"level{hop}.py"

    write_audio(Path("a.wav"), np.arange(16000, dtype=np.int16)[:, None], rate=8000)
    assume = {"assume_unchanged": True, "runtime": "torch"}
    assert run(write_level("1", LEVEL), ["a.wav"], runtime="torch") == ["done"]
    assert "hop_seconds was 1 and is 0.5" in get_conflict(write_level("0.5", LEVEL), "a.wav", **assume)
    assert "other results" in get_conflict(write_level("1", LEVEL.replace("Avg", "Max")), "a.wav", **assume)
    assert run(write_level("1", LEVEL + "UNUSED = 1"), ["a.wav"], **assume) == ["skipped"]


def test_class_resumes_after_its_folder_has_moved():
    Path("code/w.txt").write_text("1")
    toy = write_toy(body="folder = Path(__file__).parent; weights = Weights(path=folder / 'w.txt')")
    run(run_file(toy)["Toy"])
    Path("code").rename("moved")
    assert run(run_file("moved/toy.py")["Toy"], "ab") == ["skipped", "done"]
    assert count_models("ab") == 1


def test_path_of_an_undeclared_checkpoint_still_counts():
    run(run_file(write_toy(body="file = Path('first.pt').absolute()"))["Toy"])
    assert "changed: file)" in get_conflict(run_file(write_toy(body="file = Path('last.pt').absolute()"))["Toy"])


class NoisyPool(nn.AdaptiveAvgPool2d):
    def forward(self, batch):
        return super().forward(batch) + torch.rand(1)


@pytest.mark.parametrize("module_class", [nn.AdaptiveAvgPool2d, NoisyPool])
def test_path_in_a_module_is_no_change_if_results_can_be_compared(module_class):
    module = module_class(1)
    module.loaded_from = str(Path("job1/best.pt").absolute())
    run(module)
    module.loaded_from = str(Path("job2/best.pt").absolute())
    if module_class is NoisyPool:
        assert "other code" in get_conflict(module)
    else:
        assert run(module) == ["skipped"]


def test_globals_count_only_if_the_user_changes_them():
    top = "generator, seen, scale = np.random.default_rng(0), set(), 1"
    cell = run_file(write_toy("seen.add(frames) or scale * generator.random()", top=top))
    run(cell["Toy"])
    assert run(cell["Toy"], "ab") == ["skipped", "done"]
    assert run(cell["Toy"], "abc") == ["skipped", "skipped", "done"]
    cell["scale"] = 2
    assert "scale" in get_conflict(cell["Toy"])


def test_weights_may_be_a_folder():
    Path("tuned/text").mkdir(parents=True)
    Path("tuned/text/w.txt").write_text("7")
    toy = write_toy("np.loadtxt(self.checkpoint / 'text/w.txt')", body="weights = Weights(path='tuned')")
    run(toy)
    listing = f"{hashlib.sha256(b'7').hexdigest()}  text/w.txt\n"
    assert load_provenance("a").weights["toy"].sha256 == hashlib.sha256(listing.encode()).hexdigest()
    shutil.copytree("tuned", "copy")
    Path("copy/.lock").touch()
    assert run(toy, weights="copy") == ["skipped"]
    Path("tuned/text/w.txt").write_text("22")
    assert "other weights" in get_conflict(toy)


@pytest.mark.parametrize("unreadable", ["tuned/text", "tuned/text/w.txt"])
def test_unreadable_part_of_a_weights_folder_is_not_left_out_of_its_hash(unreadable, monkeypatch):
    Path("tuned/text").mkdir(parents=True)
    Path("tuned/text/w.txt").write_text("7")
    Path("tuned/w.txt").write_text("8")
    toy = write_toy(body="weights = Weights(path='tuned')")
    fail_to_read(monkeypatch, unreadable, errno.EIO)
    with pytest.raises(WeightsError, match="cannot be read"):
        run(toy)


def write_toy_with_two_checkpoints():
    Path("one").write_text("1")
    Path("two").write_text("1")
    return write_toy(body="selects_model = False; weights = {name: Weights(path=name) for name in ('one', 'two')}")


def test_every_declared_checkpoint_counts():
    toy = write_toy_with_two_checkpoints()
    run(toy)
    Path("two").write_text("22")
    assert status("out")[0].conflicting
    assert "other weights" in get_conflict(toy)


def test_legacy_output_with_only_the_first_checkpoint_counts_as_done():
    toy = write_toy_with_two_checkpoints()
    run(toy)
    (sidecar,) = Path("out/toy").glob("*.json")
    metadata = json.loads(sidecar.read_text())
    del metadata["code"], metadata["weights"]["toy/two"]
    sidecar.write_text(json.dumps(metadata))
    assert run(toy, "ab") == ["skipped", "done"]
    assert count_models("ab") == 1


def test_file_of_a_setting_counts_by_content():
    toy = write_toy(body="class Settings(VideoModelSettings): labels: Path = setting(Path('labels'), 'Labels.')")
    Path("labels").write_text("dog")
    run(toy)
    assert run(toy, labels=shutil.copy("labels", "copy")) == ["skipped"]
    Path("labels").write_text("horse")
    assert "labels had a file with other content" in get_conflict(toy)


@pytest.mark.parametrize(("body", "expected"), [("", 1), ("weights = Weights(path=__file__)", 0)])
def test_skipping_without_a_checkpoint_warns_once(body, expected, caplog):
    run(write_toy(body=body), "ab")
    run("code/toy.py", "ab")
    assert caplog.text.count("Weights(path=") == expected


@pytest.mark.parametrize("has_bytecode_cache", [True, False])
def test_outputs_of_a_stale_helper_do_not_pass_for_the_new_code(has_bytecode_cache, monkeypatch, caplog):
    monkeypatch.setattr(sys, "dont_write_bytecode", not has_bytecode_cache)
    source = "N = {}\ndef score(): return N" if has_bytecode_cache else "def score(): return {}"
    Path("code/toy_helper.py").write_text(source.format(1))
    monkeypatch.syspath_prepend(Path("code").absolute())
    cell = run_file(write_toy("toy_helper.score()", top="import toy_helper"))
    Path("code/toy_helper.py").write_text(source.format(22))
    assert run(cell["Toy"]) == ["done"]
    assert "toy_helper.py has changed since it was imported" in caplog.text
    importlib.reload(cell["toy_helper"])
    assert "other code" in get_conflict(cell["Toy"])


def test_importlib_finds_a_module_beside_the_file():
    Path("code/toy_helper.py").write_text("SIZE = 7")
    run(write_toy("importlib.import_module('toy_helper').SIZE", top="import importlib"))
    assert load_features("out", video="a").values["toy"].tolist() == [7]


@pytest.mark.parametrize("body", ["def __init__(self): pass", "def __init__(self, size=3): self.size = size"])
def test_constructor_that_drops_the_settings_is_explained(body):
    with pytest.raises(SettingsError, match=r"super\(\).__init__\(settings\)"):
        run(write_toy(body=body))


def define_toy(*arguments, **keywords):
    return run_file(write_toy(*arguments, **keywords))["Toy"]


def edit_sidecars(edit):
    for sidecar in Path("out/toy").glob("*.json"):
        metadata = json.loads(sidecar.read_text())
        edit(metadata)
        sidecar.write_text(json.dumps(metadata))


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("create", [write_toy, define_toy])
@pytest.mark.parametrize("body", ["size = 1", "weights = Weights(path=__file__)"])
def test_read_ahead_is_no_change(create, body):
    run(create(body=body))
    ahead = body + "\n    read_ahead = True  # faster"
    assert run(create(body=ahead), "ab") == ["skipped", "done"]
    assert not status("out")[0].conflicting
    assert run(create(body=body), "abc") == ["skipped", "skipped", "done"]
    assert count_models("abc") == 1
    assert "other code" in get_conflict(create("-frames", body=ahead))


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("create", [write_toy, define_toy])
@pytest.mark.parametrize("use", ["self.read_ahead", "getattr(self, 'read_ahead')", "toy_helper.get(self)"])
def test_read_ahead_counts_if_the_model_reads_it(create, use, monkeypatch):
    Path("code/toy_helper.py").write_text("def get(model): return model.read_ahead")
    monkeypatch.syspath_prepend(Path("code").absolute())
    top = "import toy_helper" if "toy_helper" in use else ""
    assert run(create(f"int({use})", top, "read_ahead = False")) == ["done"]
    assert run(create(f"int({use})", top, "read_ahead = False")) == ["skipped"]
    assert "other code" in get_conflict(create(f"int({use})", top, "read_ahead = True"))


def test_held_extractor_counts_by_its_settings_and_weights(caplog):
    def hold(settings):
        return define_toy("len(held.name)", top=f"from video_features import load\nheld = load('inner.py', {settings})")

    Path("w.txt").write_text("1")
    Path(write_toy(body="weights = Weights(path='w.txt')")).rename("inner.py")
    run(hold(""))
    assert run(hold("device='cpu'"), "ab") == ["skipped", "done"]
    assert count_models("ab") == 1
    assert get_warnings(caplog) == []
    assert "(changed: held)" in get_conflict(hold("dtype='float16'"))
    Path("w.txt").write_text("22")
    assert "other weights" in get_conflict(hold(""), assume_unchanged=True)


def test_held_features_survive_an_upgrade(monkeypatch):
    top = "from video_features import load\nheld = load('quality').extract('{}', source_fps=4)"
    run(define_toy("len(held)", top=top.format("b")))
    monkeypatch.setitem(get_library_versions(), "av", "99")
    monkeypatch.setitem(get_library_versions(), "video_features", "99")
    assert run(define_toy("len(held)", top=top.format("b"))) == ["skipped"]
    assert "other code" in get_conflict(define_toy("len(held)", top=top.format("c")))


@pytest.mark.parametrize("format", ["numpy", "parquet"])
def test_held_index_counts_by_the_outputs_of_other_models(format):
    top = "from video_features import open_index\nindex = open_index('out')"
    run("quality", format=format)
    run(define_toy("len(index.load('a', 'quality'))", top=top))
    assert run(define_toy("len(index.load('a', 'quality'))", top=top + "\nindex.videos")) == ["skipped"]
    run("quality", "b", format=format)
    assert "(changed: index)" in get_conflict(define_toy("len(index.load('a', 'quality'))", top=top))


def test_padding_of_a_structured_array_is_no_data():
    top = "nodes = np.frombuffer(bytes({}), np.dtype('u1,u2', align=True))"  # the second byte is padding
    run(define_toy("len(nodes)", top=top.format([1, 0, 2, 2])))
    assert run(define_toy("len(nodes)", top=top.format([1, 9, 2, 2]))) == ["skipped"]
    assert "other code" in get_conflict(define_toy("len(nodes)", top=top.format([1, 0, 9, 2])))


@pytest.mark.parametrize("is_inherited", [False, True])
def test_conflict_names_the_field_of_args(is_inherited):
    cell = run_file(write_toy("args.size", top="import argparse\nargs = argparse.Namespace(size=1, workers=8)"))
    toy = type("Child", (cell["Toy"],), {"__module__": "__main__"}) if is_inherited else cell["Toy"]
    run(toy)
    cell["args"].workers = 4
    assert "(changed: args.workers); set assume_unchanged" in get_conflict(toy)
    assert run(toy, assume_unchanged=True) == ["skipped"]


def test_conflict_names_another_python():
    run(define_toy())
    edit_sidecars(lambda metadata: metadata["versions"].update(python="3.9.1"))
    toy = define_toy("+frames")  # other bytecode
    assert "Python was 3.9 and is 3." in get_conflict(toy)
    assert run(toy, assume_unchanged=True) == ["skipped"]


def test_hint_for_random_weights_ends_the_conflicts(caplog):
    top = "import torch\ntorch.manual_seed({})\nnet = torch.nn.Linear(1, 1)"
    run(define_toy("net.bias", top=top.format(1)))
    reason = get_conflict(define_toy("net.bias", top=top.format(2)))
    assert all(word in reason for word in ("changed: net", "manual_seed", "load_model", "overwrite"))
    assert run(define_toy("net.bias", top=top.format(0)), overwrite=True) == ["done"]
    assert run(define_toy("net.bias", top=top.format(0))) == ["skipped"]
    assert get_warnings(caplog) == []


@pytest.mark.parametrize("has_weights_option", [False, True])
def test_saved_classifier_names_no_folder(has_weights_option, tmp_path):
    Path("one").write_text("1")
    toy = write_toy(body=f"weights = Weights(path={str(tmp_path / 'one')!r})")
    run(str(tmp_path / toy), "abc", **({"weights": tmp_path / "one"} if has_weights_option else {}))
    Path("labels.csv").write_text("path,label,split\na,x,train\nb,y,train\nc,x,test\n")
    classify("out", labels="labels.csv").save_classifier("kinds.safetensors")
    assert tmp_path.name.encode() in next(Path("out/toy").rglob("*.json")).read_bytes()
    assert tmp_path.name.encode() not in Path("kinds.safetensors").read_bytes()
    classify("out", classifier="kinds.safetensors")


def test_analysis_accepts_a_legacy_folder_with_only_the_first_checkpoint():
    toy = Path(write_toy_with_two_checkpoints())
    toy.write_text(toy.read_text().replace("return frames", "return [frames, 1.0]"))
    run(str(toy), "abc")
    Path("out").rename("new")
    run(str(toy), "abc")
    edit_sidecars(lambda metadata: (metadata.pop("code"), metadata["weights"].pop("toy/two")))
    Path("labels.csv").write_text("path,label,split\na,x,train\nb,y,train\nc,x,test\n")
    classify("out", labels="labels.csv").save_classifier("kinds.safetensors")
    classify("new", classifier="kinds.safetensors")
    compare("out", "new")
    assert find_duplicates("new", 0.999, against="out").pairs

    Path("two").write_text("22")
    shutil.rmtree("out")
    run(str(toy), "abc")
    with pytest.raises(OutputError, match="weights of toy/two"):
        find_duplicates("new", 0.999, against="out")


class Shifted(nn.Module):
    def __init__(self, path):
        super().__init__()
        self.path = path

    def forward(self, frames):
        return frames.mean((2, 3)) + float(Path(self.path).read_text())


def test_analysis_refuses_a_module_whose_other_path_gives_other_results():
    for name, shift in {"first": "1", "moved": "1", "other": "-500"}.items():
        Path(f"{name}.txt").write_text(shift)
        run(Shifted(f"{name}.txt"), "ab", name="toy", transform=lambda image: torch.ones(3, 2, 2))
        Path("out").rename(name)
    compare("first", "moved")
    with pytest.raises(SettingsError, match="results on test inputs"):
        compare("first", "other")


@pytest.mark.parametrize(
    ("held", "before", "after"),
    [
        ("vf.Outcome('{}/a.mp4', 'quality', 'done', features=features(1))", "cats", "dogs"),
        ("features({})", 1, 2),
        ("vf.load('quality', fast={})", True, False),
    ],
)
def test_location_fps_and_fast_of_a_held_object_count(held, before, after):
    top = "import video_features as vf\n"
    top += "features = lambda fps: vf.Features({'x': np.ones((1, 2))}, np.zeros(1), np.ones(1), fps)\n"
    run(define_toy("len([held])", top=f"{top}held = {held.format(before)}"))
    assert "(changed: held)" in get_conflict(define_toy("len([held])", top=f"{top}held = {held.format(after)}"))


def test_assume_unchanged_does_not_cover_the_tensors_of_a_held_class():
    def hold(weight):
        cell = run_file(write_toy("len(held.name)", top="from video_features import load"))
        cell["held"] = cell["load"](define_toy("head", top=f"head = np.full(4, {weight})"))
        return cell["Toy"]

    run(hold(1.0))
    reason = get_conflict(hold(2.0), assume_unchanged=True)
    assert "other weights" in reason
    assert "manual_seed" in reason


@pytest.mark.parametrize("ending", ["    read_ahead = True", "\n    read_ahead = True\n"])
def test_read_ahead_may_end_the_file(ending):
    toy = Path(write_toy())
    run(str(toy))
    toy.write_text(toy.read_text() + ending)
    assert run(str(toy)) == ["skipped"]


def save_with_the_first_scheme():
    """Give the saved outputs another digest and no scheme, as releases up to 0.15 have saved them."""

    def edit(metadata):
        del metadata["code"]["scheme"]
        metadata["code"]["digest"] = metadata["settings"]["configuration"] = "0123456789abcdef"
        metadata["code"].pop("digest_without_paths", None)

    edit_sidecars(edit)
    shutil.rmtree("out/.video_features")


def test_class_of_an_older_release_is_adopted_once():
    run(define_toy())
    save_with_the_first_scheme()
    conflict = get_conflict(define_toy())
    assert "saved by 0.15 or older" in conflict and "assume_unchanged" in conflict
    assert run(define_toy(), assume_unchanged=True) == ["skipped"]
    assert run(define_toy(), "ab") == ["skipped", "done"]
    assert count_models("ab") == 1
    assert "changed: compute" in get_conflict(define_toy("-frames"), "b")
    assert "other code" in get_conflict(define_toy("-frames"))


@pytest.mark.parametrize(
    ("create", "weight", "is_comparable"), [(define_toy, 1, True), (define_toy, 2, False), (write_toy, 2, False)]
)
def test_features_of_an_older_release_are_comparable_unless_the_model_differs(create, weight, is_comparable):
    result = "np.arange(4) * frames * WEIGHT"
    run(create(result, top="WEIGHT = np.full(4, 1.0)"), "abc")
    save_with_the_first_scheme()
    Path("out").rename("old")
    run(create(result, top=f"WEIGHT = np.full(4, {weight}.0)"), "abc")
    with nullcontext() if is_comparable else pytest.raises(OutputError, match="differ in their code"):
        find_duplicates("out", against="old", threshold=0.99, with_flat=True)


def test_new_field_of_ours_counts_only_with_a_value():
    later = dataclasses.make_dataclass("ImageTransform", [("gamma", float, 1.0)], bases=(ImageTransform,), frozen=True)
    later.__module__ = ImageTransform.__module__
    assert hash_object(later(crop=(8, 8))) == hash_object(ImageTransform(crop=(8, 8)))
    assert hash_object(later(gamma=2.2)) != hash_object(later())


def test_attribute_of_a_users_transform_counts():
    class Gamma(ImageTransform):
        def __init__(self, gamma):
            super().__init__()
            object.__setattr__(self, "gamma", gamma)

    assert hash_object(Gamma(1.0)) == hash_object(Gamma(1.0)) != hash_object(Gamma(2.2))


FLAT = """
from pathlib import Path
from torch import nn
from video_features.extraction import ImageTransform
from video_features.models.base import FrameModel
from video_features.weights import Weights

class Flat(FrameModel):
    name = "flat"
    transform = ImageTransform(resize=(2, 2))
    weights = Weights(path=Path(__file__))
    def build_model(self, checkpoint):
        return nn.Flatten()
"""


def test_module_that_has_moved_into_a_file_is_not_said_to_have_other_weights():
    assert run(nn.Flatten(), name="flat", transform=ImageTransform(resize=(2, 2)), runtime="torch") == ["done"]
    Path("flat.py").write_text(FLAT)
    conflict = get_conflict("flat.py", runtime="torch")
    assert "cannot be compared" in conflict and "other weights" not in conflict and "manual_seed" not in conflict


def define_toy_with_package(top, expression, monkeypatch):
    """Import `toys`, whose `__init__.py` is empty, as a new Python would."""
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    monkeypatch.syspath_prepend(Path("code").absolute())
    for name in ("toys", "toys.scores"):
        monkeypatch.setitem(sys.modules, name, None)  # so that the module is removed after the test
        del sys.modules[name]
    return run_file(write_toy(expression, top=top))["Toy"]


@pytest.fixture
def package():
    Path("code/toys").mkdir()
    Path("code/toys/__init__.py").touch()
    Path("code/toys/scores.py").write_text("def score(): return 1\n")


@pytest.mark.usefixtures("package")
@pytest.mark.parametrize(
    ("top", "expression"),
    [
        ("import toys.scores", "toys.scores.score()"),
        ("def score():\n    from toys import scores\n    return scores.score()", "score()"),
    ],
)
def test_edit_of_a_submodule_counts_only_if_it_is_used(top, expression, monkeypatch):
    assert run(define_toy_with_package(top, expression, monkeypatch)) == ["done"]
    Path("code/toys/score.py").write_text("UNUSED = 1\n")
    Path("code/toys/scores.py").write_text("def score() -> int: return 1  # one\n")
    assert run(define_toy_with_package(top, expression, monkeypatch)) == ["skipped"]
    Path("code/toys/scores.py").write_text("def score(): return 22\n")
    assert "other code" in get_conflict(define_toy_with_package(top, expression, monkeypatch))


@pytest.mark.usefixtures("package")
def test_outputs_whose_digest_lacks_a_submodule_stay_done(monkeypatch):
    toy = define_toy_with_package("import toys.scores", "toys.scores.score()", monkeypatch)
    with monkeypatch.context() as legacy:
        legacy.setattr("video_features.models.custom.object_digest.select_user_modules", lambda names: [])
        assert run(toy) == ["done"]
    assert run(toy, "ab") == ["skipped", "done"]
    assert run(toy, "ab") == ["skipped", "skipped"]
