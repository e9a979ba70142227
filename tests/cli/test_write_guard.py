"""Every command that writes to a path of the user's choice follows one rule.

A new command or text option fails `test_every_option_is_classified` until it is listed here.
"""

import errno
import os
import pickle
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import click
import numpy as np
import pytest

import video_features
from plugins import colour
from support.media.media_files import write_video
from support.outputs.saved_transcripts import write_transcript
from support.outputs.viewer_run import write_features
from support.running import check_line, run_line
from video_features import OutputError, SegmentRow, SegmentTable, SettingsError
from video_features.cli.main import cli

CLASSIFY = "classify run --labels labels.csv --folds 2 --predict all"
# {(command, parameter): (command line, a file name for {})}
FILES = {
    ("search", "output"): ("search run --like a.mp4@1 --output {}", "x.csv"),
    ("search", "contact_sheet"): ("search run --like a.mp4@1 --top 1 --contact-sheet {}", "x.png"),
    ("table", "output"): ("table run --segments labels.csv --output {}", "x.csv"),
    ("classify", "output"): (f"{CLASSIFY} --output {{}}", "x.csv"),
    ("classify", "figure"): (f"{CLASSIFY} --figure {{}}", "x.svg"),
    ("classify", "save_classifier"): (f"{CLASSIFY} --save-classifier {{}}", "x.safetensors"),
    ("compare", "output"): ("compare run --output {}", "x.npz"),
    ("embed-text", "output"): ("embed-text colour rain -o {}", "x.npy"),
}
# {(command, parameter): (command line, the files that it writes into the folder `out`)}
FOLDERS = {
    ("view", "output"): ("view run --video a -o out", "index.html video.mp4 strip.jpg saved.js static/main.js"),
    ("cut", "output"): ("cut parts.csv -o out", "part.mp4 metadata.csv"),
    ("duplicates", "output"): ("duplicates run --threshold 0.99 --with-flat --output out", "pairs.csv keep.csv"),
    ("convert", "output"): ("convert run --format csv -o out", "words.csv sentences.csv"),
}
# Destinations with tests of their own, below or in test_demo.py.
OTHER_DESTINATIONS = {("config", "output"), ("demo", "output"), ("extract", "output_path")}
# The text parameters that name nothing to write to. `target` of `push` is a repository, which keeps its history.
NOT_DESTINATIONS = {
    "models": "feature containing",
    "search": "folder text image like said queries feature key",
    "embed-text": "feature texts model_name weights model_kwargs modality truncate_dim queries",
    "table": "folder segments where text feature duplicates video_root column_map",
    "classify": "folder labels background group feature classifier key label_column video_root column_map "
    "test_labels split_column path_pattern",
    "cut": "box text_column table size preset video_root audio_stream video_stream background column_map",
    "compare": "reference generated metrics texts feature key",
    "duplicates": "folder against prefer feature key format",
    "convert": "folder feature",
    "push": "folder target",
    "status": "folder",
    "weights": "feature model_name",
    "doctor": "features model_name weights device",
    "config": "features",
    "view": "folder feature host segments video column_map",
    "recipes": "name",
}


def read_files() -> dict[Path, bytes]:
    """Return the visible files below the working directory."""
    return {path: path.read_bytes() for path in Path().rglob("[!.]*") if path.is_file()}


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Four videos, their features in `run`, the checkpoint of these, and two tables."""
    monkeypatch.chdir(tmp_path)
    Path("model.pth").write_text("weights")
    weights = {"clip": {"sha256": "0", "file": str(tmp_path / "model.pth")}}
    write_video(Path("a.mp4"), [np.full((32, 32, 3), 8 * k, np.uint8) for k in range(25)])
    for number, name in enumerate("abcd"):
        video = tmp_path / f"{name}.mp4"
        video.write_bytes(Path("a.mp4").read_bytes())
        values = np.random.default_rng(number).random((8, 4), np.float32)
        write_features(Path("run"), video, "clip", values, "ViT-B_32", weights)
    write_transcript(Path("run"), tmp_path / "a.mp4", ["Hello", " there."])
    Path("labels.csv").write_text("path,label\na.mp4,x\nb.mp4,y\nc.mp4,x\nd.mp4,y\n")
    Path("parts.csv").write_text("path,start_seconds,end_seconds,id\na.mp4,0,0.2,part\n")
    colour.change_stream(
        monkeypatch,
        weights=colour.Weights(path=tmp_path / "model.pth"),
        load_text_encoder=lambda path: lambda texts: np.ones((len(texts), 5), np.float32),
    )


def iter_text_parameters(name: str, command: click.Command) -> Iterator[tuple[str, str | None]]:
    for parameter in command.params:
        if isinstance(parameter.type, click.types.StringParamType | click.Path | click.File):
            yield name, parameter.name
    for subcommand in getattr(command, "commands", {}).values():
        yield from iter_text_parameters(name, subcommand)


def test_every_option_is_classified() -> None:
    found = {pair for name, command in cli.commands.items() for pair in iter_text_parameters(name, command)}
    inputs = {(command, name) for command, names in NOT_DESTINATIONS.items() for name in names.split()}
    assert found - inputs - OTHER_DESTINATIONS == {*FILES, *FOLDERS}


@pytest.mark.slow
@pytest.mark.sample(ci=2)
@pytest.mark.parametrize(("line", "name"), FILES.values(), ids=map(" ".join, FILES))
def test_a_named_file_is_refused_if_it_is_an_input(line: str, name: str) -> None:
    inputs = ["model.pth"]
    if " run " in line:
        inputs += ["d.mp4", "run/clip/ViT-B_32/b_clip.npy", "run/clip/ViT-B_32/b_clip.json"]
    if "labels.csv" in line:
        inputs.append("labels.csv")
    links: list[Callable[[str, str], None]] = [os.link, os.symlink]
    for file in inputs:
        for link in links:
            link(file, name)
            before = read_files()
            for spelling in (name, f"new/../{name}", Path(name).absolute().as_uri()):
                done = run_line(line.format(spelling))
                assert done.exit_code == 2 and "is an input" in done.output, (file, done.output)
            assert read_files() == before
            Path(name).unlink()


@pytest.mark.parametrize(("line", "name"), [*FILES.values(), ("config colour -o {}", "x.yaml")])
def test_a_named_file_never_destroys_the_users_bytes(line: str, name: str, caplog: pytest.LogCaptureFixture) -> None:
    file, command = Path(name), line.format(name)
    file.write_text("mine")
    check_line(command)
    assert f"kept as {name}.edited" in caplog.text
    check_line(command)
    file.write_bytes(b"")
    check_line(command)
    assert [path.read_text() for path in Path().glob("*.edited*")] == ["mine"]
    file.write_bytes(edited := file.read_bytes() + b"\n")
    shutil.rmtree("run")  # the work would fail with another message
    assert f"{name} has changed since it was written" in check_line(command, exit_code=1)
    assert file.read_bytes() == edited


@pytest.mark.parametrize(("line", "name"), FILES.values(), ids=map(" ".join, FILES))
def test_the_destination_is_checked_before_the_work(line: str, name: str) -> None:
    shutil.rmtree("run")  # the work would fail with another message
    Path(name).mkdir()
    assert "found a folder" in run_line(line.format(name)).output
    assert "a.mp4 is not a folder" in run_line(line.format(f"a.mp4/new/{name}")).output


@pytest.mark.slow
@pytest.mark.parametrize(("line", "names"), FOLDERS.values(), ids=map(" ".join, FOLDERS))
def test_in_a_folder_only_own_files_are_replaced(line: str, names: str, caplog: pytest.LogCaptureFixture) -> None:
    for name in names.split():
        file = Path("out", name)
        file.parent.mkdir(parents=True)
        file.write_text("path,start_seconds,end_seconds,id\nmine.mp4,1,2,x\n")
        before = read_files()
        done = run_line(line)
        assert f"{file} was not written by" in done.output + caplog.text
        if line.startswith("cut"):  # trainers find its files by their names
            assert done.exit_code == 1 and read_files() == before
        else:
            assert done.exit_code == 0 and Path(f"{file}.edited").read_bytes() == before[file]
        shutil.rmtree("out")
    assert [run_line(line).exit_code, run_line(line).exit_code] == [0, 0]
    edited = Path("out", names.split()[0])
    edited.write_bytes(content := edited.read_bytes() + b"\n")
    assert run_line(line).exit_code == 1 and edited.read_bytes() == content


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        "view run --video a -o out",
        "duplicates run --threshold 0.9 --with-flat --output out",
        "duplicates run --threshold 0.9 --with-flat --output out --format parquet",
        *(f"convert run --format {format} --per word -o out" for format in ("csv", "json", "parquet", "edl", "otio")),
    ],
)
def test_equal_files_need_no_journal(line: str) -> None:
    assert run_line(line).exit_code == 0
    (journal,) = Path("out").glob(".*.jsonl")
    journal.unlink()
    done = run_line(line)
    assert done.exit_code == 0 and not list(Path("out").rglob("*.edited")), done.output


@pytest.mark.slow
@pytest.mark.sample(ci=4)
@pytest.mark.parametrize(
    "line", [*(line.format(name) for line, name in FILES.values()), *(line for line, _ in FOLDERS.values())]
)
def test_a_failed_write_leaves_the_old_files_whole(line: str, monkeypatch: pytest.MonkeyPatch) -> None:
    assert run_line(line).exit_code == 0
    before = read_files()

    def fail(temporary: Path, path: Path) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with monkeypatch.context() as patch:
        patch.setattr(Path, "replace", fail)
        assert "No space left" in run_line(line).output
    assert read_files() == before and not list(Path().rglob("*.tmp"))
    assert run_line(line).exit_code == 0


@pytest.mark.slow
def test_an_own_file_that_became_an_input_is_kept() -> None:
    assert run_line("view run --video a -o out").exit_code == run_line("cut parts.csv -o out").exit_code == 0
    write_features(Path("again"), Path("out/video.mp4").absolute(), "clip", np.eye(4, dtype=np.float32))
    before = read_files()
    assert "video.mp4 is an input" in run_line("view again -o out").output
    assert "metadata.csv is an input" in run_line("cut out/metadata.csv -o out --overwrite --fps 5").output
    assert read_files() == before


def test_saved_files_and_videos_are_inputs_under_the_name_of_a_table() -> None:
    shutil.copy("a.mp4", "video.csv")
    write_features(Path("run"), Path("video.csv").absolute(), "clip", np.eye(4, dtype=np.float32), "ViT-B_32")
    for name in ("video.csv", "run/clip/ViT-B_32/b_clip.json"):
        assert "is an input" in run_line(f"table run --output {name}").output


def test_a_frame_of_a_folder_of_images_is_an_input() -> None:
    Path("frames").mkdir()
    Path("frames/1.png").write_text("a frame")
    write_features(Path("run"), Path("frames").absolute(), "clip", np.eye(4, dtype=np.float32), "ViT-B_32")
    assert "is an input" in run_line("search run --like a.mp4@1 --contact-sheet frames/1.png").output


def test_two_outputs_cannot_share_a_file() -> None:
    Path("x.csv").symlink_to("x.png")
    assert "two outputs" in run_line("search run --like a.mp4@1 --output x.csv --contact-sheet x.png").output


def test_extract_keeps_other_files_in_the_folder_of_a_recipe() -> None:
    recipe = "feature: colour\nfiles:\n  - path: '{video}.npy'\n    array: colour\n"
    Path("mine.yaml").write_text(recipe)
    published = Path("out/mine/a.npy")
    published.parent.mkdir(parents=True)
    published.write_text("published features")
    done = run_line("extract --recipe mine.yaml a.mp4 -o out")
    assert "was not written by `extract`" in done.output and published.read_text() == "published features"
    published.unlink()
    assert run_line("extract --recipe mine.yaml a.mp4 -o out").exit_code == 0
    shutil.rmtree("out/.video_features/recipes")  # as after a kill
    assert run_line("extract --recipe mine.yaml a.mp4 -o out").exit_code == 0


@pytest.mark.slow
def test_results_in_python_keep_their_inputs(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("queries.csv").write_text("like\na.mp4@1\n")
    Path("video.csv").symlink_to("a.mp4")
    Path("model.safetensors").symlink_to("model.pth")
    trained = video_features.classify("run", "labels.csv", folds=2)
    rows = pickle.loads(pickle.dumps(video_features.table("run", segments="labels.csv")))
    saves = [
        (trained.predictions.save, "labels.csv"),
        (trained.save_classifier, "model.safetensors"),
        (rows[:2].save, "labels.csv"),
        (video_features.search("run", queries="queries.csv").save, "queries.csv"),
        (SegmentTable([SegmentRow(str(Path("a.mp4").absolute()), 0, 1)]).save, "video.csv"),
    ]
    monkeypatch.chdir("run")
    for save, name in saves:
        with pytest.raises(SettingsError, match="is an input"):
            save(f"../{name}")
    with pytest.raises(OutputError, match="is not a folder"):
        rows.save("../a.mp4/x.csv")
