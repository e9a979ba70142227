"""Writes tar, ZIP and Parquet files with given members."""

import io
import json
import tarfile
import zipfile
from collections.abc import Mapping
from pathlib import Path


def write_archive(file: str | Path, members: Mapping[str, bytes]) -> Path:
    """The suffix chooses the format. A ZIP file is compressed, unless its name has `stored` in it."""
    path = Path(file)
    path.parent.mkdir(parents=True, exist_ok=True)
    if path.suffix == ".parquet":
        write_parquet(path, [{"bytes": content, "path": name} for name, content in members.items()])
    elif path.suffix == ".zip":
        with zipfile.ZipFile(
            path, "w", zipfile.ZIP_STORED if "stored" in path.name else zipfile.ZIP_DEFLATED
        ) as zipped:
            for name, content in members.items():
                zipped.writestr(name, content)
    else:
        with tarfile.open(path, f"w:{path.suffix[1:]}") as archive:
            for name, content in members.items():
                header = tarfile.TarInfo(name)
                header.size = len(content)
                archive.addfile(header, io.BytesIO(content))
    return path


def write_parquet(path: Path, cells: list[dict]) -> None:
    """Write a `Video` column as `datasets` does."""
    import pyarrow as pa
    import pyarrow.parquet as pq

    metadata = {"huggingface": json.dumps({"info": {"features": {"clip": {"_type": "Video"}}}})}
    table = pa.Table.from_pylist([{"clip": cell, "label": 0} for cell in cells], metadata=metadata)
    pq.write_table(table, path, row_group_size=3)
