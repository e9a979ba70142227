"""Checkpoints that a second publisher offers with the same tensors in another file.

timm publishes torchvision's ImageNet ResNets on the Hugging Face Hub, which is often reachable where PyTorch's server
is not. List only copies that have been loaded.
"""

from typing import NamedTuple

from .hub_cache import join_revision


class HubCopy(NamedTuple):
    """A pinned file on the Hub, and the SHA-256 of the checkpoint that it is a copy of."""

    repository: str
    revision: str
    sha256: str
    size_bytes: int
    original_sha256: str


RESNET_COPIES = {
    "resnet18": HubCopy(
        repository="timm/resnet18.tv_in1k",
        revision="bbd144b3e5565108aad885f145491d11bc6ce807",
        sha256="694f673df6520a3158624e8a89af086f59923ee4cd7436fe5bc3bc71d295ad81",
        size_bytes=46_807_446,
        original_sha256="f37072fd47e89c5e827621c5baffa7500819f7896bbacec160b1a16c560e07ec",
    ),
    "resnet34": HubCopy(
        repository="timm/resnet34.tv_in1k",
        revision="1b7b21cca82ff974d341713f777bf740c2db38c4",
        sha256="0bb82595a564991a9d424708b33f5d843f5aaed7f6c0886ff10849ff97022235",
        size_bytes=87_278_522,
        original_sha256="b627a593bcbe140c234610266fe4f8ae95ea42fc881d091c9b6052e6b1d0590f",
    ),
    "resnet50": HubCopy(
        repository="timm/resnet50.tv_in1k",
        revision="78f3ecfdb38e06d9b8397f662e7ab8fee96026fa",
        sha256="5d061a3c593d795bfe682d9b152bafbcf550579873492def3515b46db1189888",
        size_bytes=102_469_840,
        original_sha256="0676ba61b6795bbe1773cffd859882e5e297624d384b6993f7c9e683e722fb8a",
    ),
}


def get_original_sha256(sha256: str) -> str:
    """Return the SHA-256 of the checkpoint that a file is a copy of. Any other file is its own original."""
    return next((copy.original_sha256 for copy in RESNET_COPIES.values() if copy.sha256 == sha256), sha256)


def is_copy_source(source: str) -> bool:
    """Return whether a `Weights.source` is one of the pinned copies."""
    return any(source == f"hf-hub:{join_revision(copy.repository, copy.revision)}" for copy in RESNET_COPIES.values())
