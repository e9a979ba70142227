"""Sharded checkpoints as `huggingface_hub` writes them: strict reading, complete downloads, and a combined hash."""

import hashlib
import json
import logging
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import safetensors.torch
import torch
from click.testing import CliRunner, Result
from huggingface_hub import save_torch_state_dict
from safetensors.torch import save_file

from support.mocks.model_hub import Hub, files_in, serving_hub
from support.mocks.servers import Clock, Request, serving
from support.models import synthetic_weights
from support.models.cores import get_core
from support.platforms import SYMLINKS_NEED_PRIVILEGE
from support.programs import needs_program
from video_features import WeightsError, load
from video_features.cli.main import cli
from video_features.models import registry
from video_features.weights import Weights, read_checkpoint
from video_features.weights.resolve import fetch_weights, find_local_weights, resolve_weights, verify_weights

STATE = {f"layer{index}.weight": torch.full((64,), float(index)) for index in range(6)}  # two of them in a shard
INDEX = "model.safetensors.index.json"
SHARDS = tuple(f"model-0000{number}-of-00003.safetensors" for number in (1, 2, 3))
NET = Weights(repository="org/net", filenames=("model.safetensors", "pytorch_model.bin"))


def save(folder: Path, *, as_safetensors: bool = True) -> Path:
    """Save a checkpoint in three shards. Returns the path of its index."""
    folder.mkdir(exist_ok=True)
    save_torch_state_dict(STATE, folder, max_shard_size=512, safe_serialization=as_safetensors)
    (index,) = folder.glob("*.index.json")
    return index


@pytest.fixture
def index(tmp_path: Path) -> Path:
    return save(tmp_path / "net")


@pytest.mark.parametrize("as_safetensors", [True, False])
def test_tensors_of_all_shards_are_read(tmp_path: Path, as_safetensors: bool) -> None:
    index = save(tmp_path, as_safetensors=as_safetensors)
    assert len(list(tmp_path.glob("*-of-00003.*"))) == 3
    found = read_checkpoint(index)
    assert found.keys() == STATE.keys()
    assert all(torch.equal(found[name], tensor) for name, tensor in STATE.items())


@pytest.mark.slow
def test_users_own_checkpoint_may_be_an_index(tmp_path: Path) -> None:
    state = synthetic_weights.state_dict("resnet", "resnet18")
    save_torch_state_dict(state, tmp_path, max_shard_size="20MB")
    extractor = load("resnet", model="resnet18", weights=tmp_path / INDEX, device="cpu", runtime="torch")
    assert get_core(extractor).get_host(get_core(extractor).streams[0]).local_weights.path == tmp_path / INDEX


def change(index: Path, **shards: str | None) -> None:
    """Reassign tensors to other shards in an index. None removes the tensor."""
    known = json.loads(index.read_text())
    named = {**known["weight_map"], **{name.replace("_", "."): shard for name, shard in shards.items()}}
    index.write_text(json.dumps({**known, "weight_map": {name: shard for name, shard in named.items() if shard}}))


def cut(file: Path) -> None:
    file.write_bytes(file.read_bytes()[:-9])


def swap(index: Path) -> None:
    """Move a tensor from the first shard into the second, but not in the index."""
    first, second = (safetensors.torch.load(index.with_name(name).read_bytes()) for name in SHARDS[:2])
    name = min(first)
    save_file({**second, name: first.pop(name)}, index.with_name(SHARDS[1]))
    save_file(first, index.with_name(SHARDS[0]))


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda index: index.with_name(SHARDS[1]).unlink(), rf"{SHARDS[1]}: no such file, but {INDEX} names it"),
        (lambda index: cut(index.with_name(SHARDS[2])), rf"{SHARDS[2]}: not a checkpoint .* \(truncated"),
        (swap, rf"{SHARDS[0]}: does not match {INDEX}; missing: layer0\.weight;"),
        (lambda index: change(index, layer9_weight=SHARDS[0]), r"missing: layer9\.weight;"),
        (lambda index: change(index, layer0_weight=None), rf"{SHARDS[0]}: .*; unexpected: layer0\.weight;"),
        (lambda index: change(index, layer0_weight="../net/a.safetensors"), r"names the shard '\.\./net/a\.safet"),
        (
            lambda index: change(index, layer0_weight="/a.safetensors"),
            "names the shard '/a.safetensors'; expected the name",
        ),
        (lambda index: change(index, layer0_weight="..\\a"), "names the shard '..*a'; expected the name"),
        (lambda index: change(index, layer0_weight=".."), "names the shard '..'; expected the name"),
        (lambda index: change(index, layer0_weight=INDEX), f"names the shard '{INDEX}'; expected the name"),
        (lambda index: index.write_text('{"weight_map": {}}'), f"{INDEX}: expected an index of shards"),
        (lambda index: index.write_text('{"weight_map": {"a": ["b"]}}'), f"{INDEX}: expected an index of shards"),
        (lambda index: index.write_text("[]"), f"{INDEX}: expected an index of shards"),
        (cut, f"{INDEX}: expected an index of shards"),
    ],
)
def test_shards_that_do_not_agree_with_their_index(index: Path, damage: Callable[[Path], object], message: str) -> None:
    damage(index)
    with pytest.raises(WeightsError, match=message):
        resolve_weights(Weights(path=index), model="net")
        read_checkpoint(index)


def digest_of_lines(folder: Path) -> str:
    """Return what `sha256sum SHARDS | sha256sum` prints."""
    lines = (f"{hashlib.sha256((folder / name).read_bytes()).hexdigest()}  {name}\n" for name in SHARDS)
    return hashlib.sha256("".join(lines).encode()).hexdigest()


def test_folder_of_shards_and_one_of_them_lead_to_the_index(index: Path) -> None:
    for path in (index.parent, *index.parent.glob("*.safetensors")):
        with pytest.raises(WeightsError, match=re.escape(f"give the path of their index, {index}")):
            resolve_weights(Weights(path=path), model="net")


@needs_program("sha256sum")
def test_hash_of_shards_is_that_of_their_sha256sum_listing(index: Path) -> None:
    shell = subprocess.run("sha256sum model-*.safetensors | sha256sum", shell=True, cwd=index.parent, stdout=-1)
    assert verify_weights(index, Weights(path=index)) == shell.stdout.decode().split()[0]


def test_hash_covers_all_shards(index: Path, tmp_path: Path) -> None:
    found = verify_weights(index, Weights(path=index))
    assert found == digest_of_lines(index.parent)
    index.write_bytes(index.read_bytes().replace(b"\n", b"\r\n"))  # as git does on Windows
    assert verify_weights(index, Weights(path=index)) == found
    for name in SHARDS:
        copy = shutil.copytree(index.parent, tmp_path / name)
        content = bytearray((copy / name).read_bytes())
        content[-1] ^= 1
        (copy / name).write_bytes(content)
        assert verify_weights(copy / INDEX, Weights()) != found
    with pytest.raises(WeightsError, match=f"its SHA-256 should be {'0' * 64}, but is {found}"):
        verify_weights(index, Weights(path=index, sha256="0" * 64))


@pytest.fixture
def hub(index: Path, tmp_path: Path) -> Iterator[Hub]:
    with serving_hub(Hub({"a" * 40: files_in(index.parent)}), tmp_path / "hub") as hub:
        yield hub


def test_repository_with_shards_is_downloaded_once(hub: Hub, index: Path, caplog: pytest.LogCaptureFixture) -> None:
    assert find_local_weights(NET) is None
    with caplog.at_level(logging.INFO):
        found = resolve_weights(NET, model="net")
    commit = "a" * 40
    assert hub.asked() == [
        *("HEAD main/model.safetensors", "HEAD main/pytorch_model.bin"),  # single files come first
        *(f"{method} main/{INDEX}" for method in ("HEAD", "HEAD", "GET")),
        *(f"HEAD {commit}/{name}" for name in SHARDS),  # their sizes
        *(f"{method} {commit}/{name}" for name in SHARDS for method in ("HEAD", "GET")),
    ]
    megabytes = sum(index.with_name(name).stat().st_size for name in SHARDS) / 1e6
    assert f"Downloading 3 shards of org/net from the Hugging Face Hub ({megabytes:.1f} MB)" in caplog.messages
    assert found.path.name == INDEX and found.sha256 == digest_of_lines(index.parent)
    assert read_checkpoint(found.path).keys() == STATE.keys()
    assert resolve_weights(NET, model="net") == found == fetch_weights(NET, model="net") and hub.asked() == []


def test_single_file_is_preferred(hub: Hub) -> None:
    (files,) = hub.commits.values()
    files["pytorch_model.bin"] = b"all tensors"
    assert resolve_weights(NET, model="net").sha256 == hashlib.sha256(b"all tensors").hexdigest()
    asked = ["HEAD main/model.safetensors", *(f"{method} main/pytorch_model.bin" for method in ("HEAD", "HEAD", "GET"))]
    assert hub.asked() == asked


def test_interrupted_download_resumes(hub: Hub, tmp_path: Path) -> None:
    hub.refused = {SHARDS[1]}
    with pytest.raises(WeightsError, match=rf"{SHARDS[1]} and 1 other shard of org/net could not be downloaded .*403"):
        resolve_weights(NET, model="net")
    assert find_local_weights(NET) is None
    hub.refused.clear()
    hub.asked()
    assert resolve_weights(NET, model="net").sha256 == digest_of_lines(tmp_path / "net")
    assert [request for request in hub.asked() if request.startswith("GET")] == [
        f"GET {'a' * 40}/{name}" for name in SHARDS[1:]
    ]


def test_hub_that_is_busy_during_a_download(hub: Hub, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock(monkeypatch)
    hub.busy = [503, 502]  # for the index; then for a shard
    assert resolve_weights(NET, model="net").sha256 == digest_of_lines(tmp_path / "net")
    assert 80 <= clock.waited <= 97


def test_all_shards_come_from_the_commit_of_the_index(hub: Hub, tmp_path: Path) -> None:
    """The repository changes after the first shard, and every shard with it."""
    (old,) = hub.commits.values()
    expected, answer = digest_of_lines(tmp_path / "net"), hub.answer

    def change_after_first(request: Request) -> None:
        answer(request)
        if request.path.endswith(SHARDS[0]):
            hub.commits["b" * 40] = {name: content + b" " for name, content in old.items()}

    with pytest.MonkeyPatch.context() as patch, serving(change_after_first) as (address, _):
        template = address + "/{repo_id}/resolve/{revision}/{filename}"
        patch.setattr("huggingface_hub.constants.HUGGINGFACE_CO_URL_TEMPLATE", template)
        assert resolve_weights(NET, model="net").sha256 == expected
    assert len(hub.commits) == 2


def invoke(*arguments: str) -> Result:
    return CliRunner().invoke(cli, ["weights", *arguments])


def test_commands_list_verify_and_repair_shards(hub: Hub, index: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry.family("resnet"), "published_weights", lambda name: NET)
    args = ("resnet", "--model", "resnet18")
    sha256 = digest_of_lines(index.parent)
    assert f"sha256 {sha256}" in invoke("fetch", *args).stdout

    def listed() -> dict[str, Any]:
        (entry,) = json.loads(invoke("list", *args, "--json").stdout)
        return dict(entry)

    path = Path(listed()["path"])
    assert listed()["size_bytes"] == sum(file.stat().st_size for file in index.parent.iterdir())
    if not path.is_symlink():  # the cache has a digest only as the name of a link's target
        pytest.skip(SYMLINKS_NEED_PRIVILEGE)
    assert f"sha256 {sha256}  as published" in invoke("verify", *args).stdout
    for damaged in (path.with_name(SHARDS[1]), path):
        damaged.write_bytes(damaged.read_bytes()[:-1] + b"x")
        hub.asked()
        verified = invoke("verify", *args)
        assert verified.exit_code == 1 and "weights fetch resnet --model resnet18`" in verified.stderr
        assert f"sha256 {sha256}" in invoke("fetch", *args).stdout
        assert [request.rpartition("/")[2] for request in hub.asked() if "GET" in request] == [damaged.name]
        assert "as published" in invoke("verify", *args).stdout


def test_repository_without_weights_does_not_suggest_fetch(hub: Hub) -> None:
    hub.commits = {"a" * 40: {"README.md": b"soon"}}
    with pytest.raises(WeightsError) as error:
        resolve_weights(NET, model="net")
    expected = "net: org/net has no model.safetensors or pytorch_model.bin or model.safetensors.index.json or "
    assert str(error.value).startswith(expected) and "weights fetch" not in str(error.value)


def test_shard_that_the_repository_lacks(hub: Hub) -> None:
    (files,) = hub.commits.values()
    del files[SHARDS[2]]
    with pytest.raises(WeightsError, match=rf"net: org/net lacks a shard that its {INDEX} names \(.*{SHARDS[2]}"):
        resolve_weights(NET, model="net")
    assert not [request for request in hub.asked() if "GET" in request and "-of-" in request]


def test_cached_shards_work_offline(hub: Hub, monkeypatch: pytest.MonkeyPatch) -> None:
    found = resolve_weights(NET, model="net")
    monkeypatch.setattr("huggingface_hub.constants.HF_HUB_OFFLINE", True)
    hub.asked()
    assert resolve_weights(NET, model="net") == found
    found.path.with_name(SHARDS[0]).unlink()
    with pytest.raises(
        WeightsError, match=rf"{SHARDS[0]} of org/net could not be downloaded \(HF_HUB_OFFLINE is set\)"
    ):
        resolve_weights(NET, model="net")
    assert hub.asked() == []
