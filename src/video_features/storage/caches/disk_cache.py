"""A disk cache for results that would take seconds to recompute, typically because they need a heavy import."""

import functools
import hashlib
import importlib.metadata
import json
import logging
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Any

from ..._utils.signals import signals_blocked
from ...errors import WriteError, missing_dependency_error
from ..atomic_write import short_hash, write_file_atomically
from ..paths.locations import glob_user_files

log = logging.getLogger(__name__)


def torch_hub_folder() -> Path:
    """Return `torch.hub.get_dir()` without importing PyTorch."""
    # Honor `torch.hub.set_dir`. While another thread is importing PyTorch, `get_dir` may not exist yet.
    if get_dir := getattr(sys.modules.get("torch.hub"), "get_dir", None):
        return Path(get_dir())
    home = os.environ.get("TORCH_HOME", str(Path(os.environ.get("XDG_CACHE_HOME", "~/.cache"), "torch")))
    return Path(os.path.expanduser(home), "hub")  # noqa: PTH111  # like PyTorch, keeps an unknown `~user`


def cache_folder() -> Path:
    """Return this package's cache folder, which is safe to delete at any time."""
    return torch_hub_folder() / "video_features"


class CacheMissError(Exception):
    """A `disk_cached` function had no cached result inside `cached_only`."""


_cached_only = ContextVar("_cached_only", default=False)
_miss_handler: ContextVar[Callable[[], object] | None] = ContextVar("_miss_handler", default=None)


def cached_only() -> AbstractContextManager[None]:
    """Inside the block, `disk_cached` functions raise CacheMissError instead of running."""
    return _set_temporarily(_cached_only, True)


def on_cache_miss(handler: Callable[[], object]) -> AbstractContextManager[None]:
    """Inside the block, call `handler` on the first cache miss, so that another process can fill the cache."""
    return _set_temporarily(_miss_handler, handler)


@contextmanager
def _set_temporarily(variable: ContextVar[Any], value: object) -> Iterator[None]:
    token = variable.set(value)
    try:
        yield
    finally:
        variable.reset(token)


def disk_cached[Function: Callable[..., Any]](
    *libraries: str, unless: Callable[..., bool] = lambda *arguments: False
) -> Callable[[Function], Function]:
    """Cache a function's results on disk, so that later processes need not import `libraries`.

        @disk_cached("torchvision")
        def class_names(model_name: str) -> list[str]:
            from torchvision.models import get_model_weights
            ...

    Arguments must be positional. The arguments and the result must be JSON values, so tuples come back as lists. The
    cache key covers the arguments, the versions of Python and the libraries, and the source code of this package and of
    the function's package. Corrupt entries are recomputed. Nothing is cached if the function raises, or if a version or
    the source code cannot be determined.

    Args:
        *libraries: Distribution names of the packages that the result depends on.
        unless: Called with the function's arguments. If it returns True, the cache is bypassed.
    """

    def decorate(function: Function) -> Function:
        in_memory: dict[str, Any] = {}

        @functools.wraps(function)
        def cached(*arguments: Any) -> Any:
            key = None if unless(*arguments) else _cache_key(function, arguments, libraries)
            # Without a key, nothing is cached. The result still goes through JSON, so that it has the same types as a
            # cached result.
            if key is None:
                return json.loads(compute(arguments))
            if key not in in_memory:
                path = cache_folder() / "facts" / f"{function.__name__.strip('_')}-{short_hash(key)}.json"
                in_memory[key] = _read_or_compute(path, key, functools.partial(compute, arguments))
            return json.loads(in_memory[key])  # a fresh copy, because the caller may modify it

        def compute(arguments: tuple[Any, ...]) -> str:
            if _cached_only.get():  # inside a `cached_only()` block
                raise CacheMissError(function.__qualname__)
            try:
                with signals_blocked():  # an interrupt during PyTorch's import aborts the process
                    return json.dumps(function(*arguments))
            except ImportError as error:
                raise missing_dependency_error(function.__module__.rpartition(".")[2], error) from error

        return cached  # type: ignore[return-value]  # the same signature

    return decorate


def _read_or_compute(path: Path, key: str, compute: Callable[[], str]) -> str:
    """Return a cache entry. On a miss, let the `on_cache_miss` handler fill it, or else compute and store it."""
    text = read_cache_entry(path, key)
    handler = _miss_handler.get()
    if text is None and handler is not None:
        _miss_handler.set(None)  # the handler runs only for the first miss
        handler()
        text = read_cache_entry(path, key)
    if text is None:
        text = compute()
        log.debug("Cache miss: computed %s", path)
        write_cache_entry(path, key, text)
    else:
        log.debug("Cache hit: %s", path)
    return text


def _cache_key(function: Callable[..., Any], arguments: tuple[Any, ...], libraries: tuple[str, ...]) -> str | None:
    """Return a cache key for a call, or None if a library's version or the source code cannot be determined."""
    try:
        versions = {name: _version(name) for name in libraries}
        code = code_digest(function.__module__)
    except importlib.metadata.PackageNotFoundError, AttributeError, KeyError, OSError:
        return None
    return json.dumps([function.__module__, function.__qualname__, arguments, sys.version, versions, code])


_version = functools.cache(importlib.metadata.version)


def read_cache_entry(path: Path, key: str) -> str | None:
    """Return the text stored under `key`, or None if the entry is missing, stale or corrupt."""
    try:
        entry = json.loads(path.read_text(encoding="utf-8"))
        if entry["key"] == key and entry["digest"] == short_hash(entry["value"]):
            return str(entry["value"])
        log.debug("Ignoring the cache entry %s, which is stale or damaged", path)
    except FileNotFoundError:
        return None
    except (OSError, ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        log.debug("Ignoring the cache entry %s, which cannot be read: %s", path, error)
    return None


def write_cache_entry(path: Path, key: str, text: str) -> None:
    """Store a text with its key and checksum, ignoring write errors."""
    content = json.dumps({"key": key, "value": text, "digest": short_hash(text)}).encode()
    try:
        write_file_atomically(path, lambda file: file.write(content))
    except WriteError as error:
        log.debug("The result is not cached: %s", error)


def code_files(module: str) -> list[Path]:
    """Return the source files of the module, or of the module's entire package if it has one."""
    files = {Path(str(sys.modules[module].__file__))}
    package, dot, _ = module.partition(".")
    init = getattr(sys.modules.get(package), "__file__", None) if dot else None
    if init is not None:
        files.update(glob_user_files(Path(init).parent, "**/*.py"))
    return sorted(files)


def code_digest(module: str) -> str:
    """Return a hash of the source code of this package and of the package that contains `module`."""
    is_in_this_package = module.partition(".")[0] == __name__.partition(".")[0]
    if is_in_this_package:
        return _code_digest(__name__)
    return _code_digest(__name__) + _code_digest(module)


@functools.cache
def _code_digest(module: str) -> str:
    return hashlib.sha256(b"".join(file.read_bytes() for file in code_files(module))).hexdigest()
