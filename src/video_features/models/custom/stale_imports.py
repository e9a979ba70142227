"""Detects a user's module that was edited after Python imported it, as often happens in a notebook."""

import logging
import marshal
import os
import sys
import warnings
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType, FunctionType, ModuleType
from typing import Any

from .bare_code import to_bare_code

log = logging.getLogger(__name__)

BYTECODE_HEADER_BYTES = 16  # PEP 552


def runs_older_code(name: str, file: Path) -> bool:
    """Return whether the code in `file` has changed since it was imported as `name`. False if that is unknown."""
    module = sys.modules.get(name)
    loader = getattr(module, "__loader__", None)
    if module is None or type(loader) is not SourceFileLoader:  # other loaders may rewrite the code
        return False
    if Path(loader.path).resolve() != file.resolve():
        return False
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # any syntax warnings were already shown on import
            current = compile(file.read_bytes(), loader.path, "exec", dont_inherit=True)
    except SyntaxError, ValueError:  # the file compiled when it was imported, so it has changed
        return True
    # Compare with the `.pyc` file, which also covers module-level code, and then with the functions in memory.
    cached = _read_cached_bytecode(module)
    if cached is not None and _without_positions(cached) != _without_positions(current):
        return True
    return _has_other_functions(module, current)


def _read_cached_bytecode(module: ModuleType) -> CodeType | None:
    """Return the bytecode in the module's `.pyc` file, or None if that file is missing or may be outdated."""
    path = getattr(module.__spec__, "cached", None)
    if path is None or sys.dont_write_bytecode or not os.access(Path(path).parent, os.W_OK):
        return None
    try:
        code: CodeType = marshal.loads(Path(path).read_bytes()[BYTECODE_HEADER_BYTES:])
    except (OSError, ValueError, EOFError) as error:
        log.debug("Cannot compare %s with its bytecode: %s", module.__name__, error)
        return None
    return code


def _has_other_functions(namespace: ModuleType | type, current: CodeType) -> bool:
    """Return whether a function or method loaded in `namespace` differs from its definition in `current`.

    `current` is the code of the same module or class, freshly compiled from its file.
    """
    definitions = [constant for constant in current.co_consts if isinstance(constant, CodeType)]
    names = [definition.co_name for definition in definitions]
    for definition in definitions:
        if names.count(definition.co_name) > 1:  # it is unknown which definition is in effect
            continue
        value = vars(namespace).get(definition.co_name)
        if isinstance(value, type) and _has_other_functions(value, definition):
            return True
        if isinstance(value, FunctionType):
            loaded = value.__code__
            is_undecorated = (loaded.co_filename, loaded.co_name) == (definition.co_filename, definition.co_name)
            if is_undecorated and _without_positions(loaded) != _without_positions(definition):
                return True
    return False


def _without_positions(constant: Any) -> Any:
    """Return a comparable form of code or of one of its constants, without positions and annotations."""
    if isinstance(constant, CodeType):
        return _without_positions(tuple(to_bare_code(constant)))
    if isinstance(constant, tuple):
        return [_without_positions(item) for item in constant]
    return constant
