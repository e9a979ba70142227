"""Parses the names of Hugging Face Hub models, `OWNER/NAME[@REVISION]`, and finds their files in the Hub cache.

Lookups avoid importing `huggingface_hub` (0.2 s) unless a file is not found. The cache's layout is documented at
https://huggingface.co/docs/huggingface_hub/guides/manage-cache.
"""

import logging
import os
import re
import sys
from pathlib import Path

from .._utils.logs import log_and_ignore
from ..errors import SettingsError

log = logging.getLogger(__name__)

MAX_SYMLINKS = 40  # the Linux limit

REPOSITORY = r"(?!\.)[\w.-]+(/[\w.-]+)?"
# A revision becomes a path in the cache. As in git, none of its components starts with a dot.
REVISION = r"(?!\.)[\w.+-]+(/(?!\.)[\w.+-]+)*"


def is_hub_name(name: str) -> bool:
    """Return whether a name starts with a well-formed repository. `split_revision` validates the rest."""
    return re.fullmatch(REPOSITORY, name.partition("@")[0]) is not None


def split_revision(name: str) -> tuple[str, str]:
    """Return the repository and the revision ("" if absent). Raises SettingsError if the revision is malformed."""
    repository, at, revision = name.partition("@")
    if at and not re.fullmatch(REVISION, revision):
        raise SettingsError(f"{name}: expected a branch, tag or commit after the @, as in {repository}@main")
    return repository, revision


def join_revision(repository: str, revision: str) -> str:
    return f"{repository}@{revision}" if revision else repository


def find_in_hub_cache(repository: str, filenames: tuple[str, ...], revision: str = "") -> Path | None:
    """Return the first of `filenames` that is cached for a revision, without network access."""
    path = _find_by_layout(repository, filenames, revision)
    if path is not None:
        return path
    from huggingface_hub import try_to_load_from_cache

    for filename in filenames:
        cached = try_to_load_from_cache(repository, filename, revision=revision or None)
        if isinstance(cached, str):
            return Path(cached)
    return None


def sha256_in_name(path: Path) -> str:
    """Return a file's SHA-256 from the name of its blob in the Hub cache, or "" if it has no such name.

    The symlinks may be snapshots/COMMIT/net.bin → blobs/SHA256 → ../blobs/ab/ab…. The final target is named after a
    different kind of hash, so it is skipped. It is recognized by its folder, which is named after the first two digits.
    """
    names = (file.name for file in _symlink_chain(path) if file.parent.name != file.name[:2])
    return next((name for name in names if re.fullmatch("[0-9a-f]{64}", name)), "")


def delete_with_links(path: Path) -> None:
    """Delete a cached file along with the symlinks that lead from `path` to it."""
    for file in _symlink_chain(path):
        file.unlink(missing_ok=True)


def _symlink_chain(path: Path) -> list[Path]:
    files = [path]
    while files[-1].is_symlink() and len(files) < MAX_SYMLINKS:
        files.append(files[-1].parent / files[-1].readlink())
    return files


def _find_by_layout(repository: str, filenames: tuple[str, ...], revision: str = "") -> Path | None:
    """Look for the files in the cache's folders directly, without `huggingface_hub`."""
    folder = repository_folder(repository)
    ref = folder / "refs" / (revision or "main")
    with log_and_ignore((OSError, ValueError), log, "No cached snapshot in %s", folder):
        commit = revision if re.fullmatch("[0-9a-f]{40}", revision) else ref.read_text(encoding="ascii")
        for filename in filenames:
            path = folder / "snapshots" / commit / filename
            if path.is_file() and not (folder / ".no_exist" / commit / filename).is_file():
                return path
    return None


def repository_folder(repository: str) -> Path:
    return hub_cache_root() / f"models--{repository.replace('/', '--')}"


def hub_cache_root() -> Path:
    """Return `HF_HUB_CACHE`, from the library if it is imported, or else from the same environment variables."""
    folder = getattr(sys.modules.get("huggingface_hub.constants"), "HF_HUB_CACHE", None)
    if folder:
        return Path(folder)
    shared = os.environ.get("XDG_CACHE_HOME", _expand("~/.cache"))
    home = _expand(os.environ.get("HF_HOME", str(Path(shared, "huggingface"))))
    default = os.environ.get("HUGGINGFACE_HUB_CACHE", str(Path(home, "hub")))
    return Path(_expand(os.environ.get("HF_HUB_CACHE", default)))


def _expand(path: str) -> str:
    return os.path.expandvars(os.path.expanduser(path))  # noqa: PTH111  # same as the library
