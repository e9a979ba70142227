"""Videos with different types, or without time steps, form one table that other tools can read."""

import fsspec
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import video_features as vf
from support.models.fixed_results import extract_results, timed
from support.outputs.packed_datasets import SUFFIXES
from video_features.outputs.base import write_copy
from video_features.outputs.datasets import packer
from video_features.outputs.datasets.dataset_sink import DatasetSink
from video_features.outputs.formats import find_format
from video_features.outputs.provenance import OutputMetadata

TABLES = [format for format in ("parquet", "lance") if format in SUFFIXES]


def read_table(folder, format):
    assert not list(folder.rglob("*.safetensors"))
    if format == "lance":
        import lance

        return lance.dataset(folder / "mine/mine.lance").to_table().sort_by("video")
    return pa.concat_tables(map(pq.read_table, folder.rglob("*.parquet"))).sort_by("video")  # needs equal schemas


def extract_in_runs(results, folder, num_runs, **settings):
    """Each run after the first adds one video. A further run verifies the checksums."""
    for count in range(len(results) - num_runs + 1, len(results) + 1):
        outcomes = extract_results(results, folder, count=count, **settings)
        assert outcomes[-1].status == "done", outcomes[-1].reason
        assert all(outcome.features.values for outcome in outcomes)  # read after packing
    assert {outcome.status for outcome in extract_results(results, folder, verify=True, **settings)} == {"skipped"}


@pytest.mark.sample(quick=2, ci=2)
@pytest.mark.parametrize("format", TABLES)
@pytest.mark.parametrize(
    ("numbers", "num_runs", "column_type"),
    [
        ([0, 0.5, True], 1, "float32"),
        ([True, 300, 0.5, 7], 4, "float32"),
        ([0.5, 2**24 + 1], 2, "float64"),
        ([True, 2**60 + 1], 1, "int64"),
    ],
)
def test_types_are_promoted_without_rounding(numbers, num_runs, column_type, format, tmp_path):
    extract_in_runs(numbers, tmp_path, num_runs, format=format)
    column = read_table(tmp_path, format)["values"]
    assert (column.to_pylist(), column.type) == (numbers, pa.type_for_alias(column_type))


def test_types_are_promoted_in_object_storage(tmp_path, monkeypatch):
    monkeypatch.setattr("video_features.storage.locks.folder_lock.SETTLE_SECONDS", 0)
    url = f"memory://{tmp_path.name}"
    extract_in_runs([True, 300, 0.5], url, 3, format="parquet")
    memory = fsspec.filesystem("memory")
    tables = [pq.read_table(pa.BufferReader(memory.cat(file))) for file in memory.glob(f"{url}/**/*.parquet")]
    memory.rm(url, recursive=True)
    assert pa.concat_tables(tables).sort_by("video")["values"].to_pylist() == [1, 300, 0.5]


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize("format", SUFFIXES)
def test_integers_join_quantized_floats(format, tmp_path):
    extract_in_runs([[1000, 3], [63.5, 0.5]], tmp_path, 2, format=format, dtype="int8")
    saved = {features.name: features.embeddings.tolist() for features in vf.iter_features(tmp_path)}
    assert saved == {"v0": [[1000, 3]], "v1": [[63.5, 0.5]]}


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(("format", "num_runs"), [*((name, 1) for name in SUFFIXES), *((name, 4) for name in TABLES)])
def test_empty_videos_and_key_order_do_not_decide_the_schema(format, num_runs, tmp_path):
    results = [timed(box=np.zeros((0, 0))), timed(box=[[1, 2]], size=[3]), timed(size=[6], box=[[4, 5]]), timed(box=[])]
    extract_in_runs(results, tmp_path, num_runs, format=format)
    saved = {features.name: features["box"].tolist() for features in vf.iter_features(tmp_path)}
    assert saved == {"v0": [], "v1": [[1, 2]], "v2": [[4, 5]], "v3": []}
    if format in TABLES:
        sizes = read_table(tmp_path, format)["size"]
        assert (sizes.to_pylist(), sizes.type) == ([3, 6], pa.int64())


@pytest.mark.slow
@pytest.mark.parametrize("format", TABLES)
def test_interrupted_promotion_is_completed(format, tmp_path, monkeypatch):
    numbers = [1, 2, 0.5]
    for count in (1, 2):
        extract_results(numbers, tmp_path, count=count, format=format)
    write_shard = packer.Packer._write_shard

    def write_and_fail(*arguments, **keywords):
        write_shard(*arguments, **keywords)
        raise vf.OutputError("disk full")

    with monkeypatch.context() as patch:
        patch.setattr(packer.Packer, "_write_shard", write_and_fail)
        with pytest.raises(vf.OutputError, match="disk full"):
            extract_results(numbers, tmp_path, format=format)
    extract_results(numbers, tmp_path, format=format)
    assert read_table(tmp_path, format)["values"].to_pylist() == numbers


@pytest.mark.parametrize("format", TABLES)
def test_grid_of_tokens_continues_a_table_of_sequences(format, tmp_path):
    tokens = np.arange(12, dtype=np.float32).reshape(4, 3)
    sink = DatasetSink(tmp_path, find_format(f"save_{format}"))
    for outcome in extract_results([tokens, tokens.reshape(2, 2, 3)], None):
        metadata = OutputMetadata.from_json({**outcome.features.record, "settings": {"pool": "tokens"}})
        write_copy(sink, outcome.features.name, outcome.features, metadata)
    assert [features["mine"].tolist() for features in vf.iter_features(tmp_path)] == [[tokens.tolist()]] * 2


def test_time_step_with_an_empty_array_fails_only_its_video(tmp_path):
    empty, other = extract_results([[], [1, 2]], tmp_path, format="parquet")
    assert "empty shape (0,)" in empty.reason
    assert other.status == "done"


def test_run_fails_if_no_type_holds_all_values(tmp_path):
    with pytest.raises(vf.OutputError, match="float64 would round"):
        extract_results([2**60 + 1, 0.5], tmp_path, format="parquet")
    assert vf.load_features(tmp_path, video="v0")["mine"].item() == 2**60 + 1
