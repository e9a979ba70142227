"""`push`, against a fake of the Hugging Face Hub's HTTP API."""

import json
import re
import shlex
import shutil
from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import chain
from pathlib import Path
from typing import Any

import datasets
import lance
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import yaml
from click.testing import CliRunner
from markdown_it import MarkdownIt

from support.mocks.dataset_hub import Hub, serve_fake_hub
from support.mocks.servers import Clock
from support.outputs.packed_datasets import extracted, videos
from support.platforms import IS_WINDOWS
from support.warning_lists import get_warnings
from video_features import OutputError, SettingsError, extract, open_index, push
from video_features.cli.main import cli
from video_features.outputs.export.dataset_card import FeatureGroup, build_dataset_card
from video_features.outputs.export.hub_upload import HubDataset
from video_features.runner.convert import convert

TARGET = "hf://datasets/me/my-videos"
pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("installed_families")]


@pytest.fixture
def outputs(tmp_path: Path) -> Path:
    videos = {f"v{k}": np.full((k + 1, 4, 6, 3), k, np.uint8) for k in range(3)}
    settings = {"output": tmp_path / "out", "format": "save_parquet", "source_fps": 25, "device": "cpu"}
    assert {outcome.status for outcome in extract(videos, "colour", **settings)} == {"done"}
    return tmp_path / "out"


@pytest.fixture
def hub(monkeypatch: pytest.MonkeyPatch) -> Iterator[Hub]:
    with serve_fake_hub(monkeypatch) as hub:
        yield hub


def test_card_describes_the_features_and_how_to_load_them(outputs: Path) -> None:
    card, names = push(outputs, TARGET, dry_run=True)
    (name,) = names  # outcomes and claims contain host names
    assert re.fullmatch(r"colour/colour-00000-[0-9a-f]{8}\.parquet", name)
    _, front_matter, text = card.split("---\n", 2)
    configs = yaml.safe_load(front_matter)["configs"]
    assert configs == [{"config_name": "colour", "data_files": names}]
    assert "| colour |  | 3 | 6 | colour 5 |" in text
    assert re.search(r"weights of colour: SHA-256 `[0-9a-f]{64}`", text)
    assert 'load_dataset("me/my-videos", "colour")' in text


def test_card_shows_prompts_as_typed(outputs: Path) -> None:
    prompts = ["a <person> walks", "a *fast* café", "`x` &amp; [y](z)"]
    provenance = open_index(outputs).outputs[0].metadata.provenance
    group = FeatureGroup(replace(provenance, settings={"pred_texts": prompts, "prompt": "_say_ it"}))
    tokens = MarkdownIt().parse(build_dataset_card("owner/name", [group], outputs).render())
    spans = [child.content for token in tokens for child in token.children or () if child.type == "code_inline"]
    assert spans[:4] == [*prompts, "_say_ it"]


def write_model_outputs(folder: Path, model: str, rows: tuple[int, ...] = (5,), name: str = "v") -> Path:
    """Write outputs of two videos in `.npy` files, for a model with this name and embedding shape."""
    given = {f"{name}{k}": np.full((k, 4, 6, 3), k, np.uint8) for k in (1, 2)}
    settings = {"output": folder, "format": "save_numpy", "source_fps": 25, "device": "cpu"}
    assert {outcome.status for outcome in extract(given, "colour", **settings)} == {"done"}
    for k, path in enumerate(sorted(folder.glob("colour/*.json")), 1):
        record = json.loads(path.read_text())
        record["settings"]["model_name"] = model
        record["shapes"]["colour"] = [k, *rows]
        del record["checksums"]  # the array is replaced below
        path.write_text(json.dumps(record))
        np.save(path.with_suffix(".npy"), np.full((k, *rows), k, np.float32))
    return folder


def test_datasets_library_loads_every_config(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    special_model, special_config = "<a>:b\\c|d?e*", "colour _a__b_c_d_e_"
    if IS_WINDOWS:  # a model's name is also that of a folder
        special_model, special_config = "a:b", "colour a_b"
    for folder, model, size, video in (
        ("a", "RN50", 1, "v"),
        ("a", "RN50", 2, "w"),  # another table in the same folder
        ("b", "ViT-B/32", 3, "v"),
        ("c", "ViT-B_32", 4, "v"),
        ("d", "OWNER/NAME", 5, "v"),
        ("[v2] 50%25 #1 ü" if IS_WINDOWS else "[v2] 50%25 #1 ü*", "x", 6, "v"),
        ("_e/__f@g", special_model, 7, "v"),
    ):
        npy = write_model_outputs(tmp_path / "npy" / str(size), model, (size,), video)
        assert {outcome.status for outcome in convert(npy, "parquet", tmp_path / "out" / folder)} == {"done"}
    card, names = push(tmp_path / "out", TARGET, dry_run=True)
    for name in names:  # as the Hub has them
        (tmp_path / "hub" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(tmp_path / "out" / name, tmp_path / "hub" / name)
    (tmp_path / "hub/README.md").write_text(card, encoding="utf-8")
    monkeypatch.setattr("datasets.config.HF_HUB_OFFLINE", True)
    found = {}
    for name in datasets.get_dataset_config_names(str(tmp_path / "hub")):
        rows = datasets.load_dataset(str(tmp_path / "hub"), name, split="train", cache_dir=str(tmp_path / "cache"))
        (found[name],) = {(model, len(row)) for model, row in zip(rows["model"], rows["values"], strict=True)}
        assert sorted(row[0] for row in rows["values"]) == [1, 2, 2]
    assert found == {
        "colour RN50 3": ("RN50", 1),
        "colour RN50 4": ("RN50", 2),
        "colour ViT-B_32 2": ("ViT-B/32", 3),
        "colour ViT-B_32": ("ViT-B_32", 4),  # as it was
        "colour OWNER_NAME": ("OWNER/NAME", 5),
        "colour x": ("x", 6),
        special_config: (special_model, 7),
    }
    (example,) = re.findall(r'load_dataset\("me/my-videos", "(.*)"\)', card)
    assert example in found


def test_all_output_files_are_uploaded(outputs: Path, hub: Hub) -> None:
    card, names = push(outputs, TARGET)
    assert hub.files.keys() == {"README.md", *names} and hub.card == card
    for name in names:  # only the checkpoint's path in the footer differs
        assert pq.read_table(pa.BufferReader(hub.files[name])).equals(pq.read_table(outputs / name))
    assert push(outputs, TARGET) == (card, names) and len(hub.uploaded) == 2, "nothing has changed"


def test_upload_retries_and_resumes_after_an_interruption(
    tmp_path: Path, hub: Hub, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("video_features.outputs.export.hub_upload.FILES_PER_COMMIT", 3)
    clock = Clock(monkeypatch)
    folder = write_model_outputs(tmp_path / "out", "x")
    hub.refusals, hub.retry_after = [429, 503, 200, 403], 400
    with pytest.raises(OutputError, match=r"cannot be written \(.*403.*\); rerun the command to resume"):
        push(folder, TARGET)
    assert 800 <= clock.waited <= 961
    assert [len(names) for names in hub.uploaded] == [3] and "README.md" not in hub.files
    _, names = push(folder, TARGET)
    assert [len(names) for names in hub.uploaded] == [3, 3, 3, 1, 1]
    assert sorted(chain(*hub.uploaded)) == sorted([*names, "README.md"]), "each file once"


@pytest.mark.parametrize(("rows", "format"), [((5,), "parquet"), ((2, 4, 6), "webdataset")])
def test_too_many_files_in_a_folder_are_refused_until_packed(
    tmp_path: Path, hub: Hub, monkeypatch: pytest.MonkeyPatch, rows: tuple[int, ...], format: str
) -> None:
    monkeypatch.setattr(
        "video_features.outputs.export.hub_upload.MAX_FOLDER_ENTRIES", 9
    )  # 5 files for each of 2 videos
    folder = write_model_outputs(tmp_path / "my out", "x", rows)
    for words in (["--dry-run"], []):
        result = CliRunner().invoke(cli, ["push", str(folder), TARGET, *words])
        assert result.exit_code == 1 and hub.uploaded == []
        assert f"{folder / 'colour'}: has 10 files to upload, and the Hugging Face Hub takes up to 9" in result.stderr
    commands = re.findall("`video-features (.*?)`", result.stderr)
    expected = [["convert", str(folder), "--format", format], ["push", f"{folder}-{format}", TARGET]]
    assert [shlex.split(command) for command in commands] == expected
    for command in commands:
        assert CliRunner().invoke(cli, shlex.split(command)).exit_code == 0
    assert len(hub.files) == 2


def test_exceeding_recommended_hub_limits_warns(
    outputs: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("video_features.outputs.export.hub_upload.RECOMMENDED_MAX_FILES", 0)
    monkeypatch.setattr("video_features.outputs.export.hub_upload.RECOMMENDED_MAX_FILE_BYTES", 1000)
    push(outputs, TARGET, dry_run=True)
    assert [record.levelname for record in caplog.records] == ["WARNING", "WARNING"]


EDITED = """---
license: no
tags: &tags [cats, no, 007]
keywords: *tags
pretty_name: "🎬 Cats: the film"
date: 2024-01-01
language:
- no
- "no"
configs:
- data_files: no_name.csv
- config_name: 2024
  data_files: labels.csv
- config_name: colour
  default: true
  data_files: [old.parquet]
- config_name: first
  data_files: [colour/colour-00000-1f3a9c2e.parquet]
- config_name: colour 2
  data_files: [colour/colour-00000-1f3a9c2e.parquet]
- config_name: clip ViT-B/32
  data_files: [clip/ViT-B_32/clip-00000-1f3a9c2e.parquet]
version: 1.10
seconds: 007
quoted: "007"
empty:
---
"""


@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
def test_manual_edits_of_the_card_are_kept(outputs: Path, hub: Hub, line_end: str) -> None:
    first, _ = push(outputs, TARGET)
    description = first.partition("# my-videos\n\n")[2]
    above, below = "# Cats  \n\n\nBefore.\n", "\n    After.\n\n\n"
    hub.edit(f"{EDITED}{above}{description}{below}".replace("\n", line_end))
    extracted({"v3": np.zeros((4, 4, 6, 3), np.uint8)}, outputs, "parquet")
    for _ in range(2):
        card, names = push(outputs, TARGET)
        assert card == hub.files["README.md"].decode()
        assert card.count("\n") == card.count(line_end)
        _, metadata, body = card.replace("\r\n", "\n").split("---\n", 2)
        known, expected = yaml.safe_load(metadata), yaml.safe_load(EDITED.strip("-\n"))
        assert list(known) == list(expected)
        assert known.pop("tags") == [*expected.pop("tags"), "video_features"]
        assert known.pop("configs") == [
            {"data_files": "no_name.csv"},
            {"config_name": 2024, "data_files": "labels.csv"},
            {"config_name": "colour", "default": True, "data_files": names},
            {"config_name": "first", "data_files": ["colour/colour-00000-1f3a9c2e.parquet"]},
            {"config_name": "clip ViT-B_32", "data_files": ["clip/ViT-B_32/clip-00000-1f3a9c2e.parquet"]},
        ]
        assert known == {key: value for key, value in expected.items() if key != "configs"}
        for line in ("license: no", "- no", "version: 1.10", "seconds: 007", "pretty_name: '🎬 Cats: the film'"):
            assert line in metadata.splitlines(), "other readers of YAML take `no` for a text, and 007 for 7"
        assert body.startswith(f"{above}<!-- video-features push: begin")
        assert body.endswith(f"push: end -->\n{below}")
        assert body.count("| colour |") == 1 and "| colour |  | 4 | 10 | colour 5 |" in body


def test_table_that_splits_in_two_gets_two_configs(tmp_path: Path, hub: Hub) -> None:
    for size, expected in ((1, ["colour x"]), (2, ["colour x 1", "colour x 2"])):
        npy = write_model_outputs(tmp_path / str(size), "x", (size,), f"v{size}")
        assert {outcome.status for outcome in convert(npy, "parquet", tmp_path / "out")} == {"done"}
        card, _ = push(tmp_path / "out", TARGET)
        assert [config["config_name"] for config in yaml.safe_load(card.split("---\n")[1])["configs"]] == expected


BEGIN, END = "<!-- video-features push: begin", "<!-- video-features push: end -->\n"


def test_description_is_found_without_its_end_marker(outputs: Path, hub: Hub) -> None:
    first, _ = push(outputs, TARGET)
    hub.edit(f"{first.replace(END, '')}\nMine.\n")
    assert push(outputs, TARGET)[0] == f"{first}\nMine.\n"


LEGACY_CARD = """# my-videos

Features of videos, with the time span of each row.

| feature | model | videos | rows | a row |
|---|---|---|---|---|
| clip | ViT-B/32 | 3 | 6 | clip 512 |
"""


@pytest.mark.parametrize(
    ("edit", "should_warn"),
    [
        (lambda first: LEGACY_CARD, True),
        (lambda first: first.replace("## How they were made", "Filmed in Oslo.\n\n## How they were made"), True),
        (lambda first: "# Cats\n\nMine.", False),
        (lambda first: "---\nMine.\n\n---\nToo.\n", False),
        (lambda first: "---\n# Mine\n---\n", False),
    ],
    ids=["earlier version", "edited inside", "no metadata", "a line at the start", "a title between lines"],
)
def test_edited_description_is_kept_next_to_the_new_one(
    outputs: Path, hub: Hub, caplog: pytest.LogCaptureFixture, edit: Callable[[str], str], should_warn: bool
) -> None:
    first, _ = push(outputs, TARGET)
    description = first[first.index(BEGIN) :]
    hub.edit(edited := edit(first))
    card, _ = push(outputs, TARGET)
    assert card.count(BEGIN) == card.count(END) == card.count(description) == 1
    existing_card = "".join(line for line in edited.splitlines(keepends=True) if "<!--" not in line)
    assert existing_card.split("# my-videos\n")[-1] in card
    assert ("keeps a previous description" in caplog.text) == should_warn
    assert push(outputs, TARGET)[0] == card


@pytest.mark.parametrize(
    ("card", "why"),
    [
        (b"---\nlicense: mit\na: b: c\n---\n", "mapping values are not allowed here .*line 3"),
        (b"---\nlicense: {{ license }}\n---\n", "found unhashable key"),
        (b"---\nkeywords: *tags\n---\n", "found undefined alias 'tags'"),
        (b"# Caf\xe9\n", "can't decode byte 0xe9"),
    ],
)
def test_nothing_is_uploaded_if_the_card_cannot_be_parsed(outputs: Path, hub: Hub, card: bytes, why: str) -> None:
    hub.files["README.md"] = card
    where = "edit it at https://huggingface.co/datasets/me/my-videos/edit/main/README.md, then push again"
    with pytest.raises(OutputError, match=f"expected README.md in UTF-8, with metadata in YAML .*{why}.*{where}"):
        push(outputs, TARGET)
    assert hub.uploaded == [] and hub.files == {"README.md": card}


def test_card_edit_during_the_upload_is_kept(outputs: Path, hub: Hub, monkeypatch: pytest.MonkeyPatch) -> None:
    upload = HubDataset.upload

    def edited_meanwhile(self: HubDataset, *arguments: Any) -> None:
        upload(self, *arguments)
        hub.edit("---\n{license: mit}\n---\nMine.\n")

    monkeypatch.setattr(HubDataset, "upload", edited_meanwhile)
    card, _ = push(outputs, TARGET)
    assert card.startswith("---\nlicense: mit\ntags:\n") and "---\nMine.\n" in card


def test_legacy_parquet_that_datasets_cannot_load_warns(
    tmp_path: Path, hub: Hub, caplog: pytest.LogCaptureFixture
) -> None:
    folder = tmp_path / "my out"
    npy = write_model_outputs(tmp_path / "npy", "x", (2, 3))
    assert {outcome.status for outcome in convert(npy, "parquet", folder)} == {"done"}
    (file,) = folder.rglob("*.parquet")
    table = pq.read_table(file)
    rows = np.array(table["values"].to_pylist(), np.float32)
    tensors = pa.FixedShapeTensorArray.from_numpy_ndarray(rows)  # as in legacy shards
    pq.write_table(table.set_column(table.column_names.index("values"), "values", tensors), file)
    card, (name,) = push(folder, TARGET, dry_run=True)
    assert "configs" not in card and "load_dataset" not in card
    assert f"{folder}: the `datasets` library cannot load these legacy files: {name}" in caplog.text
    to_convert, to_push = re.findall("`video-features (.*?)`", caplog.text)
    assert CliRunner().invoke(cli, shlex.split(to_convert)).exit_code == 0
    caplog.clear()
    assert CliRunner().invoke(cli, shlex.split(to_push)).exit_code == 0
    assert b'load_dataset("me/my-videos", "colour x")' in hub.files["README.md"] and get_warnings(caplog) == []


def test_uploaded_lance_dataset_is_complete(tmp_path: Path) -> None:
    extracted(videos(3), tmp_path / "out", "lance")
    card, names = push(tmp_path / "out", "hf://datasets/me/my-videos", dry_run=True)
    for name in names:
        (tmp_path / "hub" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(tmp_path / "out" / name, tmp_path / "hub" / name)
    assert lance.dataset(str(tmp_path / "hub/colour/colour.lance")).to_table(["video"]).num_rows == 6
    assert 'lance.dataset("hf://datasets/me/my-videos/colour/colour.lance")' in card


def test_invalid_push_arguments_are_reported(
    outputs: Path, tmp_path: Path, hub: Hub, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(SettingsError, match="expected hf://datasets/OWNER/NAME, got me/my-videos"):
        push(outputs, "me/my-videos")
    (tmp_path / "empty").mkdir()
    with pytest.raises(OutputError, match="has no finished outputs to upload"):
        push(tmp_path / "empty", TARGET)
    monkeypatch.setenv("HF_TOKEN", "hf_wrong")
    with pytest.raises(OutputError, match=r"hf://datasets/me/my-videos: cannot be written \(.*401"):
        push(outputs, TARGET)
