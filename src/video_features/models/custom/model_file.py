"""Takes a model family from a Python file: `my_model.py`, or `my_model.py:Name` if it defines several."""

import ast
import hashlib
import inspect
import logging
import os
import re
import sys
import traceback
from abc import ABCMeta
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING, NamedTuple

from ..._utils.signals import signals_blocked
from ...errors import SettingsError, describe_os_error, format_exception
from ...messages import shell_quote, to_message
from ...results.selectors import FILE_ARGUMENT
from ...storage.atomic_write import short_hash
from ...storage.http.hub_timeouts import cap_hub_timeouts
from .bare_code import to_bare_source
from .base import CustomFeature, ModelIdentity
from .library_paths import is_library_path
from .stale_imports import runs_older_code

if TYPE_CHECKING:
    from ..base import ModelFamily

log = logging.getLogger(__name__)

READ_AHEAD_LINE = re.compile(rb"^[ \t]+read_ahead(: bool)? *= *(True|False) *(#.*)?(\r?\n|\Z)", re.MULTILINE)
READ_AHEAD_PARAGRAPH = re.compile(rb"^\r?\n" + READ_AHEAD_LINE.pattern + rb"(?=\r?\n|\Z)", re.MULTILINE)

# The digest of each user module when it was imported. Python imports a module once, so later edits have no effect.
_imported_digests: dict[Path, str] = {}


def is_model_file(name: str) -> bool:
    return FILE_ARGUMENT.fullmatch(name) is not None and not os.path.isdir(name)  # noqa: PTH112


def check_not_a_model_file(name: str) -> None:
    """Raise SettingsError if `name` is a Python file. Names from config files and recipes must not run code."""
    if is_model_file(name):
        raise SettingsError(
            f"{name} is not run, because a config file or recipe cannot choose a Python file",
            hints=[
                "write the model's `name` there",
                f"if you trust the file, pass it yourself: `video-features extract {shell_quote(name)} …`",
            ],
        )


def open_model_file(argument: str) -> CustomFeature:
    """Run the file in `model.py` or `model.py:Name`, and return the model that it defines.

    Raises SettingsError if running the file fails, or if it is unclear which of its classes is meant.
    """
    match = FILE_ARGUMENT.fullmatch(argument)
    assert match is not None
    path = Path(os.path.realpath(os.path.expanduser(match["path"])))  # noqa: PTH111  # no error for a bad `~user`
    try:
        source = path.read_bytes()
    except OSError as error:
        raise SettingsError(f"{match['path']}: the model file cannot be read ({describe_os_error(error)})") from error
    module, folders = _run_file(path, source)
    class_name = _choose_class(module, match["path"], match["class_name"])
    import_digests = _hash_imports(path, source, folders)
    file = ModelFile(path, source, class_name, sorted(import_digests.values()))
    # Hash the code, file by file and as a whole, so that outputs of an edited model are recognized.
    identity = ModelIdentity(parts={path.name: short_hash(repr((source, class_name))), **import_digests})
    digest = short_hash(repr((source, class_name, file.imports)), 16)
    sources = [source, *(other.read_bytes() for other in _find_imports(path, source, folders).values())]
    if not any(map(_uses_read_ahead, sources)):
        sources = [without_read_ahead(text) for text in sources]
    bare_sources = [to_bare_source(text) for text in sources]
    identity.aliases = sorted({_hash_sources(sources, class_name), _hash_sources(bare_sources, class_name)} - {digest})
    feature_name = getattr(getattr(module, class_name), "name", "")
    return CustomFeature(feature_name, file.load_family, digest, argument, identity)


def _hash_sources(sources: Sequence[bytes], class_name: str) -> str:
    """Return the digest that a model has if these are the sources of its file and of the modules that it imports."""
    imports = sorted(hashlib.sha256(text).hexdigest() for text in sources[1:])
    return short_hash(repr((sources[0], class_name, imports)), 16)


def without_read_ahead(source: bytes) -> bytes:
    """Return Python source without the lines that set `read_ahead`, unless the source also uses that name."""
    if _uses_read_ahead(source):
        return source
    return READ_AHEAD_LINE.sub(b"", READ_AHEAD_PARAGRAPH.sub(b"", source))


def module_uses_read_ahead(name: str) -> bool:
    files = _find_imports(None, f"import {name}".encode(), _list_user_folders())
    return any(_uses_read_ahead(file.read_bytes()) for file in files.values())


def _uses_read_ahead(source: bytes) -> bool:
    """Return whether source does more with `read_ahead` than assign it. Its value may then change a model's results."""
    if b"read_ahead" not in source:
        return False
    try:
        tree = ast.parse(source)
    except SyntaxError, ValueError:
        return True
    for node in ast.walk(tree):
        match node:
            case ast.Name("read_ahead", ast.Load()) | ast.Attribute(attr="read_ahead", ctx=ast.Load()):
                return True
            case ast.keyword("read_ahead") | ast.Constant("read_ahead"):
                return True
    return False


@dataclass(frozen=True)
class ModelFile:
    """The source of a model file, as it was when the run began.

    Workers execute this copy, so it does not matter if the file is edited later or is missing on their machine.

    Attributes:
        imports: The digests of the user's own modules that the file imports.
    """

    path: Path
    source: bytes
    class_name: str
    imports: list[str]

    def load_family(self) -> type[ModelFamily]:
        module, folders = _run_file(self.path, self.source)
        if not set(self.imports) <= set(_hash_imports(self.path, self.source, folders).values()):
            raise SettingsError(
                f"{self.path}: a module that it imports has changed during the run, or is missing on this machine",
                hints=["start again, with the same code in this folder on all machines"],
            )
        family: type[ModelFamily] = getattr(module, self.class_name)
        return family


@cache
def _run_file(path: Path, source: bytes) -> tuple[ModuleType, list[Path]]:
    """Execute a model file. Return its module, and the folders from which it may import the user's own code."""
    if _find_imports(path, source, [path.parent]):
        # The file imports modules beside it, so search its folder first, as Python does for a script. The entry is
        # never removed, because the model's methods may import more modules later.
        sys.path.insert(0, str(path.parent))
    elif str(path.parent) not in sys.path:
        # pickle and importlib may still need the folder. Search it last, or a user's `timm.py` would hide timm.
        sys.path.append(str(path.parent))
    cap_hub_timeouts()  # the model may download its weights by itself
    module = ModuleType(f"_model_file_{short_hash(repr((str(path), source)))}")
    module.__file__ = str(path)
    sys.modules[module.__name__] = module  # dataclasses look their module up
    try:
        with signals_blocked():  # an interrupt while PyTorch is being imported aborts the process
            exec(compile(source, path, "exec", dont_inherit=True), vars(module))
    except (Exception, SystemExit) as error:
        del sys.modules[module.__name__]
        lines = [frame.lineno for frame in traceback.extract_tb(error.__traceback__) if frame.filename == str(path)]
        where = f"{path}, line {lines[-1]}" if lines else path
        raise SettingsError(f"{where}: {format_exception(error)}") from error
    return module, _list_user_folders()


def _list_user_folders() -> list[Path]:
    return [Path(folder).resolve() for folder in sys.path if not is_library_path(folder)]


def select_user_modules(names: Iterable[str]) -> list[str]:
    """Return the dotted names that belong to a user's module, in sorted order."""
    folders = _list_user_folders()
    return sorted(name for name in set(names) if _find_module(name, folders))


class ModuleDigests(NamedTuple):
    exact: list[str]
    bare: list[str]  # without comments and annotations


def hash_module_files(name: str) -> ModuleDigests:
    """Return the digests of a user's module and of the user's modules that it imports. A library has none."""
    files = _find_imports(None, f"import {name}".encode(), _list_user_folders())
    exact, bare = [], []
    for module_name, file in files.items():
        prefix = ""
        if runs_older_code(module_name, file):
            hint = "reload it with importlib.reload, or restart Python"
            log.warning(to_message(f"{file} has changed since it was imported, so its old code runs", hints=[hint]))
            # Alter the digest, so that outputs of the old code are not mistaken for outputs of the edited file.
            prefix = "before "
        exact.append(prefix + _hash_file(file))
        bare.append(prefix + hashlib.sha256(to_bare_source(file.read_bytes())).hexdigest())
    return ModuleDigests(sorted(exact), sorted(bare))


def _hash_file(file: Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest()


def _choose_class(module: ModuleType, file: str, requested: str | None) -> str:
    """Return the name of the model class to use from a user's file. Raises SettingsError unless exactly one fits.

    `requested` is a class name, a feature name, or None.
    """
    if requested is not None:
        getattr(module, requested, None)  # runs a lazy import of the class
    families = _find_families(module)  # {class name: model class}, including imported classes
    if requested is not None and requested in families:
        return requested
    defined = [name for name, cls in families.items() if cls.__module__ == module.__name__]
    if not defined:
        raise SettingsError(
            f"{file} defines no model", hints=["add a subclass of FrameModel, ClipModel, AudioModel or VideoModel"]
        )
    # A class that is abstract or has no `name` is probably a base class of the models, so skip it. If all classes are
    # incomplete, keep them, so that a later error can say what is missing.
    complete = [name for name in defined if _is_complete(families[name])]
    candidates = complete or defined
    matches = candidates
    if requested is not None:
        matches = [name for name in candidates if getattr(families[name], "name", None) == requested]
    if len(matches) == 1:
        return matches[0]
    cause = f"{file} defines several models" if matches else f"{file} has no model {requested}"
    choices = " or ".join(f"{file}:{name}" for name in candidates)
    raise SettingsError(cause, hints=[f"write {choices}"])


def _find_families(module: ModuleType) -> dict[str, type[ModelFamily]]:
    """Return the subclasses of `ModelFamily` that a module defines or imports, by their names in the module."""
    from ..base import ModelFamily  # keeps --help fast

    classes = {name: value for name, value in vars(module).items() if isinstance(value, ABCMeta)}
    return {name: cls for name, cls in classes.items() if issubclass(cls, ModelFamily)}


def _is_complete(family: type[ModelFamily]) -> bool:
    return hasattr(family, "name") and not inspect.isabstract(family)


def _hash_imports(path: Path, source: bytes, folders: Sequence[Path]) -> dict[str, str]:
    """Return {relative path: digest} of the user's modules that a model file imports.

    Raises SettingsError if Python has already imported another file under the same name, or an older version of the
    file, because the digest would then not describe the code that runs.
    """
    # `_imported_digests` remembers, for the whole process, the digest that each file had when it was imported.
    digests = {}
    for name, file in _find_imports(path, source, folders).items():
        digest = _hash_file(file)
        imported_file = getattr(sys.modules.get(name), "__file__", None)
        if imported_file is None:  # not imported yet, so the current version will run
            _imported_digests[file] = digest
        elif is_library_path(imported_file):
            log.debug("%s is hidden by %s", file, imported_file)
        elif Path(imported_file).resolve() != file.resolve():
            cause = f"{path} imports {file}, but {imported_file} is already imported as {name}"
            raise SettingsError(cause, hints=["rename one of them, or use separate processes"])
        elif _imported_digests.setdefault(file, digest) != digest or runs_older_code(name, file):
            raise SettingsError(f"{file} has changed since it was imported", hints=["restart Python"])
        suffix = "/__init__.py" if file.name == "__init__.py" else ".py"
        digests[name.replace(".", "/") + suffix] = digest
    return digests


def _find_imports(path: Path | None, source: bytes, folders: Sequence[Path]) -> dict[str, Path]:
    """Return {module name: file} of the modules in `folders` that `source` imports, directly or indirectly.

    The source is parsed instead of watching which imports run. Imports inside `build_model` would otherwise be missed,
    because that method is not called when a converted model is cached.
    """
    found: dict[str, Path] = {}
    seen = set()
    pending = list(_iter_imported_names(source, package=""))
    while pending:
        name = pending.pop()
        if not name or name in seen:
            continue
        seen.add(name)
        parent = name.rpartition(".")[0]
        pending.append(parent)  # importing `a.b` also imports `a`
        file = _find_module(name, folders)
        if file is not None and file != path and not is_library_path(file):
            found[name] = file
            pending += _iter_imported_names(file.read_bytes(), name if file.name == "__init__.py" else parent)
    return found


def _find_module(name: str, folders: Sequence[Path]) -> Path | None:
    for folder in folders:
        stem = folder.joinpath(*name.split("."))
        for file in (stem / "__init__.py", stem.with_suffix(".py")):
            if os.path.isfile(file):  # noqa: PTH113  # `Path.is_file` raises in an unreadable folder
                return file
    return None


def _iter_imported_names(source: bytes, package: str) -> Iterator[str]:
    """Yield `a.b` for `import a.b` and for `from a import b`. Relative imports start from `package`."""
    try:
        tree = ast.parse(source)
    except SyntaxError, ValueError:  # reported if the module is run
        return
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            base = package.rsplit(".", node.level - 1)[0] if node.level else ""
            for alias in node.names:
                yield ".".join(part for part in (base, node.module, alias.name) if part)
