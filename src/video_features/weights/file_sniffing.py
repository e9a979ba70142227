"""Guesses what an unusable checkpoint file really is, because the loaders' own errors do not help."""

import json
import tarfile
import zipfile
from collections.abc import Collection
from pathlib import Path

from ..errors import pluralize
from .selection import has_component

HEAD_BYTES = 4096
SAFETENSORS_PREFIX_BYTES = 8  # the length of the JSON header that follows, as a little-endian integer
MAX_SAFETENSORS_HEADER_BYTES = 100_000_000  # the library's limit
# {first bytes: what the file is, and what to do}
SIGNATURES = {
    b"version https://git-lfs.github.com/": "a Git LFS pointer, not the file itself: run `git lfs pull` in its "
    "repository, or download the file",
    b"\x1f\x8b": "compressed with gzip: unpack it first",
    b"BZh": "compressed with bzip2: unpack it first",
    b"\xfd7zXZ\0": "compressed with xz: unpack it first",
    b"\x28\xb5\x2f\xfd": "compressed with zstd: unpack it first",
    b"7z\xbc\xaf\x27\x1c": "a 7z archive: unpack it first",
    b"Rar!": "a RAR archive: unpack it first",
    b"\x89HDF\r\n\x1a\n": "an HDF5 file, as used by Keras: convert it to PyTorch",
    b"\x93NUMPY": "a NumPy array, not named tensors",
    b"GGUF": "a GGUF file: convert it to PyTorch",
}
# The only layout whose code is known to compute what our model does, so that it may be loaded by order
PYSLOWFAST = "PySlowFast, whose listed architectures slowfast can load by order"
# Published checkpoints that are easily mistaken for those of a built-in model.
# {a submodule or tensor that identifies the file: what the file is, and what to do}
LAYOUTS = {
    "conv1aa": "NVIDIA's PWC-Net: pwc takes the conversions of sniklaus/pytorch-pwc",
    "initial_block._module": "Classy Vision: sscd takes the authors' files that end in .torchvision.pt",
    "features.5.branch0": "torchvision's S3D: use the feature torchvision_video with the model s3d",
    "s1.pathway0_stem": PYSLOWFAST,
    "conv1_middle_w": "VMZ's R(2+1)D in Caffe2: r21d takes the conversions of moabitcoin/ig65m-pytorch",
    "encoder_to_decoder": "VideoMAE's pretraining: videomae_v2 takes the fine-tuned and the distilled models",
}
HTML_PREFIXES = (b"<!doctype html", b"<html", b"<head", b"<body")
DOWNLOAD_AGAIN = "download or copy it again"
MISNAMED_SAFETENSORS = "a safetensors file: give it the extension .safetensors"
MISNAMED_PYTORCH = "a PyTorch checkpoint with the extension .safetensors: rename it to .pth"


def sniff_file(path: Path) -> str:
    """Return what the file appears to be and what to do about it, or "" if unknown."""
    try:
        size = path.stat().st_size
        with path.open("rb") as file:
            head = file.read(HEAD_BYTES)
        if not head:
            return f"an empty file: {DOWNLOAD_AGAIN}"
        if not head.strip(b"\0"):  # this includes an empty tar archive
            content = f"{pluralize(size, 'byte')} that begin with {len(head)} zeros"
            return f"{content}, typical of an interrupted copy: {DOWNLOAD_AGAIN}"
        known = next((text for signature, text in SIGNATURES.items() if head.startswith(signature)), "")
        return known or _sniff_archive(path, head) or _sniff_checkpoint(path, head, size) or _sniff_text(head)
    except Exception:  # this is only a hint, so fall back to the loader's error
        return ""


def sniff_state_dict(names: Collection[str], expected_names: Collection[str]) -> str:
    """Return which other implementation a checkpoint's tensor names come from and what to do, or "" if unknown."""
    for component, description in LAYOUTS.items():
        if has_component(names, component) and not has_component(expected_names, component):
            return description
    return ""


def _sniff_archive(path: Path, head: bytes) -> str:
    """Explain why a zip or tar file cannot be loaded as weights. Return "" for other files, or if nothing is wrong."""
    if zipfile.is_zipfile(path):
        with zipfile.ZipFile(path) as archive:
            names = archive.namelist()
        is_pytorch_checkpoint = any(name.endswith("/data.pkl") for name in names)
        if is_pytorch_checkpoint:
            return MISNAMED_PYTORCH if path.suffix == ".safetensors" else ""
        return f"a zip archive that is not a checkpoint{_describe_contents(names)}: unpack it first"
    if head.startswith(b"PK\3\4"):  # it starts like a zip file, but lacks the directory at the end
        return f"a truncated or damaged PyTorch checkpoint, or another zip archive: {DOWNLOAD_AGAIN}"
    if tarfile.is_tarfile(path):
        with tarfile.open(path) as archive:
            names = archive.getnames()
        if {"pickle", "storages", "tensors"} <= set(names):
            return "the tar format of PyTorch 0.1: use the current file of this model, or save it again with PyTorch"
        return f"a tar archive that is not a checkpoint{_describe_contents(names)}: unpack it first"
    return ""


def _describe_contents(names: list[str]) -> str:
    more = ", …" if len(names) > 3 else ""
    return f", with {', '.join(names[:3])}{more} in it" if names else ", with nothing in it"


def _sniff_checkpoint(path: Path, head: bytes, size: int) -> str:
    """Recognize the non-zip checkpoint formats: safetensors and pickles."""
    prefix, rest = head[:SAFETENSORS_PREFIX_BYTES], head[SAFETENSORS_PREFIX_BYTES:]
    header_bytes = int.from_bytes(prefix, "little")
    if rest.startswith(b"{") and 0 < header_bytes < MAX_SAFETENSORS_HEADER_BYTES:
        if SAFETENSORS_PREFIX_BYTES + header_bytes <= size and path.suffix != ".safetensors":
            return MISNAMED_SAFETENSORS
        return _truncated_safetensors(path, header_bytes, size)
    is_pickle = head[:1] == b"\x80" and head[1:2] in b"\2\3\4\5"  # the opcode PROTO, and its version
    if is_pickle and path.suffix == ".safetensors":
        return MISNAMED_PYTORCH
    return ""


def _truncated_safetensors(path: Path, header_bytes: int, size: int) -> str:
    """Return a message if the file is shorter than its header declares, or else ""."""
    expected = SAFETENSORS_PREFIX_BYTES + header_bytes
    if expected <= size:
        with path.open("rb") as file:
            file.seek(SAFETENSORS_PREFIX_BYTES)
            tensors = json.loads(file.read(header_bytes))
        ends = [tensor["data_offsets"][1] for tensor in tensors.values() if "data_offsets" in tensor]
        expected += max(ends, default=0)
    if size < expected:
        return f"truncated: {size} bytes, and its header declares at least {expected}: {DOWNLOAD_AGAIN}"
    return ""


def _sniff_text(head: bytes) -> str:
    """Describe a text file, such as a saved error page. Return "" for binary content."""
    try:
        text = head.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        # An error in the last 4 bytes may just be a UTF-8 character that was cut off. An earlier error means binary
        # data.
        if error.start < len(head) - 4:
            return ""
        text = head[: error.start].decode("utf-8-sig")
    if any(character < " " and character not in "\t\n\r\f" for character in text):  # control characters
        return ""
    start = text.lstrip().lower().encode()
    if start.startswith(HTML_PREFIXES):
        return f"an HTML page, such as a login or an error page: {DOWNLOAD_AGAIN}"
    content = {b"<": "an XML file", b"{": "a JSON file", b"[": "a JSON file"}.get(start[:1], "a text file")
    return f"{content}, such as a server's error: {DOWNLOAD_AGAIN}"
