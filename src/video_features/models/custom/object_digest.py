"""A digest of the code and data of a Python object, which is the same in every process.

Hashing a pickle would not work: it contains tensor addresses and notebook cell numbers, which vary between processes,
and it omits the code of imported functions.

The walk stops at our own objects. A function or class of this package counts as its name, and an instance as
`to_meaning` describes it. Any other change of what is hashed needs a new `DIGEST_SCHEME`.

Comments and annotations can change a digest, through source files and bytecode. A model therefore also gets a "bare"
digest without them, as an alias under which its outputs are recognized.
"""

import hashlib
import inspect
import logging
import math
import sys
from argparse import Namespace
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import is_dataclass, replace
from functools import cache, cached_property, partial
from pathlib import PurePath
from types import CodeType, FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any

import numpy as np

from ..._utils.bytecode import iter_instructions, reads_name
from ..._utils.introspection import resolve_lazy_import
from ..._utils.logs import log_and_ignore
from ..extractor import Extractor, get_core
from .bare_code import to_bare_code
from .base import CustomFeature, ModelIdentity
from .equivalents import describe_array, extends_our_dataclass, to_meaning
from .library_paths import is_library_path, is_our_path
from .model_file import hash_module_files, module_uses_read_ahead, select_user_modules
from .path_rules import PathRule, create_class_rule, ignore_all_paths, without_origin
from .run_state import Container, read_original_entries

log = logging.getLogger(__name__)

PICKLE_PROTOCOL = 4
MAX_REHASHED_BYTES = 1 << 20  # a larger array is hashed only once per call of `extract`
MAX_NAMED_FIELDS = 200  # every sidecar file stores a hash for each field
CYCLE = b"cycle"  # the digest of an object where it refers to itself, directly or indirectly
SCALAR_TYPES = (str, int, float, complex, bytes, type(None))
MODULE_TABLES = ("_parameters", "_buffers", "_modules", "_forward_hooks", "_forward_pre_hooks")
FIELD_TABLES = ("__pydantic_fields__", "__struct_defaults__")  # where pydantic and msgspec keep a class's defaults

EntryReader = Callable[[Container], dict[Any, Any]]

# {digest of a model after a run has changed its state: the model's digest and identity before that run}
_states_after_runs: dict[str, tuple[str, ModelIdentity]] = {}


def hash_object(value: object) -> str:
    """Return a SHA-256 of an object, in hex.

    The user's functions are hashed with their code and the globals that they use. Library code is hashed by name.
    """
    return _ObjectHasher().hash(value).hex()


def identify_model(model: object, parts: Mapping[str, object]) -> tuple[str, ModelIdentity]:
    """Return the digest and the identity of a model that was given as a class or an `nn.Module`.

    Each of the named `parts`, such as a tensor, is also hashed separately, so that an error can say what has changed.
    """
    hasher = _ObjectHasher(feature=getattr(model, "name", ""))
    digest = hasher.hash_model(model)
    constants = hasher.list_graph_constants()
    containers = list(hasher.containers.values())
    if digest in _states_after_runs:  # only a run has changed the model, so keep its identity from before that run
        digest, identity = _states_after_runs[digest]
    else:
        # Hash again with file paths ignored, so that the model is still recognized after its files have moved.
        path_rule = create_class_rule(model) if isinstance(model, type) else ignore_all_paths
        pathless = hasher.restart(path_rule)
        digest_without_paths = pathless.hash_model(model)
        identity = ModelIdentity(
            digest_without_paths="" if digest_without_paths == digest else digest_without_paths,
            tensors=hasher.hash_weights() if isinstance(model, type) else "",
            parts={name: pathless.hash(part).hex() for name, part in parts.items()},
            covers_weights=hasher.has_seen_weights(),
        )
        identity.checkpoints = hasher.hash_checkpoints()
        ignores_read_ahead = hasher.has_unused_read_ahead()
        identity.aliases = sorted(hasher.hash_aliases(model, None) - {digest})
        identity.aliases_without_paths = sorted(hasher.hash_aliases(model, path_rule) - {digest_without_paths})
        if hasher.has_seen_submodules:
            identity.legacy_digest = hasher.hash_without_submodules(model, None)
            identity.legacy_digest_without_paths = hasher.hash_without_submodules(model, path_rule)
        identity.details = hasher.restart(path_rule, ignores_read_ahead=ignores_read_ahead).hash_details(model, parts)
    return digest, replace(
        identity,
        containers=containers,
        constants=hash_object(constants)[:16] if constants else "",
        signatures={},
        # A run cannot change the user's `nn.Module`, which is copied, so only a class needs rehashing.
        rehash=partial(hasher.restart().rehash, model) if isinstance(model, type) else None,
    )


@contextmanager
def ignoring_changes(feature: CustomFeature) -> Iterator[None]:
    """Keep a model's digest unchanged if the `with` block changes the model's state, as by advancing its RNG.

    The model's exact state at the end of the block is registered as equivalent to the original. Anything that the user
    changes before or after the block still changes the digest.
    """
    rehash = feature.identity.rehash
    assert rehash is not None
    digest_before = rehash()
    # If an earlier run left the model in this state, look up the digest that the model had before that run.
    original_digest = _states_after_runs[digest_before][0] if digest_before in _states_after_runs else digest_before
    is_untouched_by_user = original_digest == feature.digest
    try:
        yield
    except GeneratorExit:  # a lazy run was abandoned, perhaps long ago, so the user may have changed the model since
        is_untouched_by_user = False
        raise
    finally:
        digest_after = rehash() if is_untouched_by_user else digest_before
        # The digest is "" if the new state cannot be hashed.
        if digest_after and digest_after != digest_before:
            _states_after_runs[digest_after] = feature.digest, replace(feature.identity, containers=[], rehash=None)


def list_module_parts(model: Any) -> dict[str, object]:
    """Split a module into named parts that are hashed separately, so that an error can say which part has changed.

    Each tensor is a part, and so is each attribute of the root module or of a user's layer. All attributes of a
    library's layer form a single part.
    """
    import torch

    parts: dict[str, object] = dict(model.state_dict(keep_vars=True))
    for name, module in model.named_modules():
        if isinstance(module, torch.fx.GraphModule):  # its attributes may have tensors without data
            continue
        prefix = f"{name}." if name else ""
        state = _get_module_state(vars(module))
        attributes = {prefix + key: value for key, value in state.items() if not key.startswith("_")}
        code = [type(module), state.get("_forward_hooks"), state.get("_forward_pre_hooks")]
        if name and _is_library_class(type(module)):
            parts[name] = [code, attributes]
        else:
            parts |= attributes
            parts[f"the code, globals or hooks of {name or type(module).__name__}"] = code
    return parts


class _ObjectHasher:
    def __init__(
        self,
        path_rule: PathRule | None = None,
        *,
        feature: str = "",
        ignores_read_ahead: bool = False,
        is_bare: bool = False,
    ) -> None:
        self._path_rule = path_rule
        self._feature = feature
        self._ignores_read_ahead = ignores_read_ahead
        self._is_bare = is_bare
        self._ignores_submodules = False
        self.has_seen_submodules = False
        self._hash_module_files = cache(hash_module_files)
        self.containers: dict[int, Container] = {}  # the mutable containers that were read, by id
        # {id: (object, digest)}. Keeping each object alive prevents another object from getting the same id.
        self._seen: dict[int, tuple[Any, bytes]] = {}

    def restart(
        self, path_rule: PathRule | None = None, *, ignores_read_ahead: bool = False, is_bare: bool = False
    ) -> _ObjectHasher:
        """Return a new hasher that reuses only the digests of source files, parameters and large arrays."""
        hasher = _ObjectHasher(path_rule, feature=self._feature, ignores_read_ahead=ignores_read_ahead, is_bare=is_bare)
        hasher._hash_module_files = self._hash_module_files
        hasher._seen = {key: (value, digest) for key, (value, digest) in self._seen.items() if _is_bulk_data(value)}
        return hasher

    def hash_model(self, model: object) -> str:
        return self.hash(model).hex()[:16]

    def hash_aliases(self, model: object, path_rule: PathRule | None) -> set[str]:
        """Return the digests of the hashed model without an unused `read_ahead`, and also in its bare form."""
        ignores_read_ahead = self.has_unused_read_ahead()
        hashers = [self.restart(path_rule, ignores_read_ahead=ignores_read_ahead, is_bare=True)]
        if ignores_read_ahead:
            hashers.append(self.restart(path_rule, ignores_read_ahead=True))
        return {hasher.hash_model(model) for hasher in hashers}

    def hash_without_submodules(self, model: object, path_rule: PathRule | None) -> str:
        """Return the digest that releases up to 0.17 have saved, which missed `b` after `import a.b`."""
        hasher = self.restart(path_rule)
        hasher._ignores_submodules = True
        return hasher.hash_model(model)

    def rehash(self, model: object) -> str:
        """Return the digest that a model has now, or "" if a run has left something in it that cannot be hashed."""
        hasher = self.restart()
        with log_and_ignore(Exception, log, "Cannot hash the state of the model"):  # raised by the user's objects
            digest = hasher.hash_model(model)
            self._seen = hasher.restart()._seen  # `load_model` may have put large weights in a global
            return digest
        return ""

    def hash_weights(self) -> str:
        """Return a digest of the tensors and floating-point arrays that were hashed, or "" if there are none."""
        digests = {digest for value, digest in self._seen.values() if _may_be_weights(value)}
        return hash_object(digests)[:16] if digests else ""

    def hash_checkpoints(self) -> str:
        """Return a digest of the weights of the extractors that were hashed, or "" if there are none."""
        extractors = [get_core(value) for value, _ in self._seen.values() if isinstance(value, Extractor)]
        checkpoints = [weights for extractor in extractors for weights in extractor.describe_weights().values()]
        digests = {weights.requested_sha256 for weights in checkpoints if not weights.file.endswith(".py")}
        for extractor in extractors:
            if extractor.tracked is not None:  # a user's class may hold weights, or another extractor
                code = extractor.tracked.code
                digests.update(filter(None, [code.tensors, code.checkpoints]))
        return hash_object(digests)[:16] if digests else ""

    def has_seen_weights(self) -> bool:
        """Return whether a parameter was hashed, or an array with more values than a mean for each color channel."""
        arrays = [value for value, _ in self._seen.values() if _may_be_weights(value)]
        return any(_is_bulk_data(array) or math.prod(array.shape) > 3 for array in arrays)

    def has_unused_read_ahead(self) -> bool:
        """Return whether a hashed class sets `read_ahead`, and no hashed code reads it. It then affects no value."""
        seen = [value for value, _ in self._seen.values()]
        return any(map(_sets_read_ahead, seen)) and not any(map(_uses_read_ahead, seen))

    def hash_details(self, model: object, parts: Mapping[str, object]) -> dict[str, dict[str, str]]:
        """Return the digests of the variables and fields in each part, and in each member that a class inherits."""
        members = dict(parts)
        for base in getattr(model, "__mro__", ()):
            if not _is_library_class(base):
                self._seen[id(base)] = base, CYCLE  # a method that calls `super` refers to its class
                members = {name: item for name, item in self._read(base).items() if not name.startswith("__")} | members
        if self._ignores_read_ahead:
            members.pop("read_ahead", None)
        details = {}
        for name, member in members.items():
            if "." not in name:  # a module's layers are detailed enough
                details[name] = {key: self.hash(item).hex() for key, item in self._iter_details(name, member, set())}
        return details

    def _iter_details(self, name: str, value: Any, visited: set[object]) -> Iterator[tuple[str, object]]:
        """Split a function into its code and the variables that it uses, and a config object into its fields."""
        value = _resolve_if_importable(value)
        if isinstance(value, FunctionType | staticmethod):
            value = inspect.unwrap(value)
        if isinstance(value, FunctionType) and not is_library_path(value.__code__.co_filename):
            if value in visited:
                return
            visited.add(value)
            code = value.__code__
            yield name, (code, value.__defaults__, value.__kwdefaults__)
            namespace = self._read(value.__globals__)
            for instruction in iter_instructions(code):
                if instruction.opname == "LOAD_GLOBAL" and instruction.argval in namespace:
                    yield from self._iter_details(instruction.argval, namespace[instruction.argval], visited)
            for variable, cell in zip(code.co_freevars, value.__closure__ or (), strict=True):
                yield from self._iter_details(variable, self._read(cell).get("value"), visited)
            return
        is_users_dataclass = is_dataclass(type(value)) and not extends_our_dataclass(type(value))
        if isinstance(value, Namespace | SimpleNamespace) or is_users_dataclass:
            value = getattr(value, "__dict__", value)
        if isinstance(value, dict) and len(value) <= MAX_NAMED_FIELDS:
            yield from ((f"{name}.{key}", item) for key, item in self._read(value).items())
        else:
            yield name, value

    def hash(self, value: Any) -> bytes:
        """Return the SHA-256 digest of a value and, recursively, of everything that it refers to."""
        value = _resolve_if_importable(value)
        if self._path_rule is not None and isinstance(value, str | PurePath):
            value = self._path_rule(value)  # mask file paths that must not affect the digest
        if isinstance(value, SCALAR_TYPES):
            return hashlib.sha256(repr(value).encode()).digest()
        if id(value) not in self._seen:
            # `CYCLE` is a placeholder digest for references back to `value`. Storing `value` keeps its ID unique.
            self._seen[id(value)] = value, CYCLE
            digest = hashlib.sha256()
            for part in self._list_parts(to_meaning(value, self._feature)):
                digest.update(self.hash(part))
            self._seen[id(value)] = value, digest.digest()
        return self._seen[id(value)][1]

    def list_graph_constants(self) -> list[Any]:
        """Return the constant tensors in the TorchScript graphs that this hasher has seen.

        They are part of the model's signature, and not of its digest.
        """
        script_class: Any = getattr(sys.modules.get("torch.jit"), "ScriptModule", ())
        scripts: list[Any] = [value for value, _ in self._seen.values() if isinstance(value, script_class)]
        constants = []
        for script in scripts:
            if hasattr(script, "code_with_constants"):
                constants += script.code_with_constants[1].const_mapping.values()
        return constants

    def _read(self, container: Container) -> dict[Any, Any]:
        self.containers[id(container)] = container
        entries = read_original_entries(container)
        return entries if self._path_rule is None else without_origin(entries)

    def _list_parts(self, value: Any) -> list[Any]:
        """Return the values whose digests make up the digest of `value`."""
        if isinstance(value, list):
            return list(self._read(value).values())
        if isinstance(value, tuple):
            return list(value)
        if isinstance(value, set | frozenset):
            return sorted(map(self.hash, value))
        if isinstance(value, dict):
            return list(self._read(value).items())
        if isinstance(value, ModuleType):
            return [value.__name__, self._hash_files(value.__name__)]
        if isinstance(value, type):
            return self._list_class_parts(value)
        if isinstance(value, FunctionType):
            return self._list_function_parts(value)
        if isinstance(value, CodeType):
            return to_bare_code(value) if self._is_bare else [value.co_code, value.co_consts, value.co_names]
        if isinstance(value, MethodType):
            return [value.__func__, value.__self__]
        if isinstance(value, staticmethod | classmethod):
            return [value.__func__]
        if isinstance(value, property):
            return [value.fget]
        if isinstance(value, cached_property):
            return [value.func]
        return _list_instance_parts(value, self._read)

    def _list_class_parts(self, cls: type) -> list[Any]:
        """Return the values to hash for a class: a library class's name, or a user class's bases and members."""
        if _is_library_class(cls):
            return [cls.__qualname__]
        # Skip dunder attributes other than methods: Python adds some, such as `__slotnames__`, when a class is used.
        members = {
            name: item
            for name, item in self._read(cls).items()
            if not name.startswith("__") or inspect.isfunction(item) or (self._is_bare and name in FIELD_TABLES)
        }
        if self._ignores_read_ahead and _sets_read_ahead(cls):
            members.pop("read_ahead", None)
        if extends_our_dataclass(cls):  # generated methods such as `__init__` list our fields too
            members = {name: item for name, item in members.items() if not _is_generated(item)}
        if self._is_bare or extends_our_dataclass(cls):
            members.pop("__annotate_func__", None)  # it captures the class's dictionary, which has its line number
        return [cls.__bases__, sorted(members.items())]

    def _list_function_parts(self, function: FunctionType) -> list[Any]:
        """Return the values to hash for a function.

        Our functions are hashed by name, and a library's by name and closure. A user's function is hashed by its code,
        defaults and closure, and by the globals and modules that it uses.
        """
        if _is_our_public_function(function):
            return [function.__qualname__]
        captured = [value for cell in function.__closure__ or () for value in self._read(cell).values()]
        code = function.__code__
        if is_library_path(code.co_filename):
            return [function.__qualname__, captured]
        namespace = self._read(function.__globals__)
        used = []
        for instruction in iter_instructions(code, annotations=not self._is_bare):
            if instruction.opname in ("LOAD_GLOBAL", "LOAD_NAME"):
                used.append(namespace.get(instruction.argval))
            elif instruction.opname == "IMPORT_NAME":
                used.append(self._hash_files(instruction.argval))
        if not self._ignores_submodules:
            used += self._hash_submodules(code, namespace)
        return [code, function.__defaults__, function.__kwdefaults__, captured, used]

    def _hash_submodules(self, code: CodeType, namespace: Mapping[str, object]) -> list[str]:
        """Return the digests of the submodules that code uses, except those that their package imports itself."""
        digests: set[str] = set()
        for name in select_user_modules(_iter_module_attributes(code, namespace)):
            package = name.rpartition(".")[0]
            digests |= set(self._hash_files(name)) - set(self._hash_files(package))
        self.has_seen_submodules |= bool(digests)
        return sorted(digests)

    def _hash_files(self, module_name: str) -> list[str]:
        digests = self._hash_module_files(module_name)
        return digests.bare if self._is_bare else digests.exact


def _iter_module_attributes(code: CodeType, namespace: Mapping[str, object]) -> Iterator[str]:
    """Yield `a.b` and `a.b.c` for the expression `a.b.c` if `a` is a global module, and `a.b` for `from a import b`."""
    expression = ""
    imported = ""
    for instruction in iter_instructions(code, annotations=False):
        if instruction.opname in ("LOAD_GLOBAL", "LOAD_NAME"):
            value = _resolve_if_importable(namespace.get(instruction.argval))
            expression = value.__name__ if isinstance(value, ModuleType) else ""
        elif instruction.opname == "LOAD_ATTR" and expression:
            expression += f".{instruction.argval}"
            yield expression
        elif instruction.opname == "IMPORT_NAME":
            imported = instruction.argval
        elif instruction.opname == "IMPORT_FROM" and imported:
            yield f"{imported}.{instruction.argval}"
        elif instruction.opname != "EXTENDED_ARG":
            expression = ""


def _resolve_if_importable(value: object) -> object:
    """Run a lazy import. If that fails, keep the placeholder: the model may work without ever using the name."""
    with log_and_ignore(Exception, log, "A lazy import of the model fails"):  # raised by the user's modules
        return resolve_lazy_import(value)
    return value


def _sets_read_ahead(value: object) -> bool:
    return isinstance(value, type) and isinstance(vars(value).get("read_ahead"), bool) and not _is_library_class(value)


def _uses_read_ahead(value: object) -> bool:
    if isinstance(value, ModuleType):
        return module_uses_read_ahead(value.__name__)
    return isinstance(value, CodeType) and reads_name(value, "read_ahead")


def _may_be_weights(value: object) -> bool:
    if isinstance(value, np.ndarray):
        return bool(value.dtype.kind == "f")  # an integer array may be the state of a random generator
    torch = sys.modules.get("torch")
    return torch is not None and isinstance(value, torch.Tensor)


def _is_bulk_data(value: object) -> bool:
    torch = sys.modules.get("torch")
    if torch is not None and isinstance(value, torch.Tensor):
        return isinstance(value, torch.nn.Parameter) or value.numel() * value.element_size() > MAX_REHASHED_BYTES
    return isinstance(value, np.ndarray) and value.nbytes > MAX_REHASHED_BYTES and not value.dtype.names


def _is_library_class(cls: type) -> bool:
    file = getattr(sys.modules.get(cls.__module__), "__file__", None)
    # `__main__` holds the user's code even if its file is an installed launcher, as in a notebook.
    is_installed = file is not None and is_library_path(file) and cls.__module__ != "__main__"
    return is_installed or cls.__module__ == "builtins"


def _is_our_public_function(function: FunctionType) -> bool:
    """Return False for a closure, whose captured values are its arguments, and for a user's wrapper of our function."""
    codes = [function.__code__, getattr(inspect.unwrap(function), "__code__", None)]
    is_ours = all(code is not None and is_our_path(code.co_filename) for code in codes)
    return is_ours and "<locals>" not in function.__qualname__


def _is_generated(member: object) -> bool:
    return inspect.isfunction(member) and inspect.unwrap(member).__code__.co_filename == "<string>"


def _list_instance_parts(value: Any, read: EntryReader) -> list[Any]:
    """Return the values to hash for a tensor, a module or an array. Other objects use what pickle would save."""
    torch = sys.modules.get("torch")  # unless PyTorch is imported, there are no tensors or modules
    if torch is not None and isinstance(value, torch.Tensor | torch.nn.Module):
        return _list_pytorch_parts(value, read)
    if isinstance(value, np.ndarray | np.void) and value.dtype.names:  # the padding between fields has random bytes
        return [(name, value[name]) for name in value.dtype.names]
    if isinstance(value, np.ndarray) and not value.dtype.hasobject:
        return describe_array(value)
    try:
        reduced = value.__reduce_ex__(PICKLE_PROTOCOL)
    except Exception as error:  # such as a lock or an open file
        log.debug("Only the type of a %s identifies the model: %s", type(value).__name__, error)
        return [type(value)]
    reduced = _without_run_state(value, reduced, read)
    wrapped = getattr(value, "__wrapped__", None)  # a function under `functools.cache` reduces to only its name
    return [type(value), reduced, wrapped]


def _list_pytorch_parts(value: Any, read: EntryReader) -> list[Any]:
    """Return the values to hash for a tensor, or for any kind of `nn.Module`."""
    import torch

    if isinstance(value, torch.Tensor):
        dense = value.dequantize() if value.is_quantized else value.detach().to_dense()
        data = dense.cpu().contiguous().reshape(-1).view(torch.uint8).numpy()
        return [str(value.dtype), tuple(value.shape), hashlib.sha256(data.data).digest()]
    if isinstance(value, torch.jit.ScriptModule):
        return [getattr(value, "code", ""), value.state_dict(), list(value.children())]
    if isinstance(value, torch.fx.GraphModule):  # its graph may have tensors without data
        constants = {name: item for name, item in vars(value).items() if isinstance(item, torch.Tensor)}
        state = _get_module_state(vars(value))
        return [type(value).forward, constants, [state[name] for name in MODULE_TABLES]]
    return [type(value), _get_module_state(read(vars(value)))]


def _without_run_state(value: Any, reduced: Any, read: EntryReader) -> Any:
    """Adjust the result of `value.__reduce_ex__`, so that forward passes do not change its hash.

    `reduced` is a tuple (constructor, arguments, state, …), in which the state is optional, or the name of a global.
    """
    # `read` returns the attributes from before any forward pass. If there were none, pickle would have saved no state.
    attributes = getattr(value, "__dict__", None)
    was_empty_before_passes = isinstance(attributes, dict) and not read(attributes)
    if was_empty_before_passes and attributes and _has_state(reduced, attributes):
        reduced = _with_state(reduced, None)
    return reduced


def _has_state(reduced: Any, state: object) -> bool:
    return bool(reduced[2:3] == (state,))


def _with_state(reduced: tuple[Any, ...], state: object) -> tuple[Any, ...]:
    return (*reduced[:2], state, *reduced[3:])


def _get_module_state(attributes: Mapping[str, Any]) -> dict[str, Any]:
    """Return a module's attributes without PyTorch's bookkeeping.

    Hook IDs are dropped, because they come from a process-wide counter. Hook tables other than the forward hooks and
    pre-hooks are dropped, because they differ between PyTorch versions.
    """
    state = {}
    for name, value in attributes.items():
        if name in ("_forward_hooks", "_forward_pre_hooks"):
            state[name] = list(value.values())
        elif name != "training" and not (name.startswith("_") and "_hook" in name):
            state[name] = value
    return state
