"""The package layout: layered folders, no import cycles."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

import planted
import video_features

PACKAGE = Path(video_features.__file__).parent
# Top to bottom, as in CONTRIBUTING. A layer imports only lower layers. A subfolder belongs to the layer of its parent.
LAYERS = [
    "__main__",
    "earlier",
    "cli",
    "__init__",
    "viewer",
    "api",
    "duplicates",
    "scores",
    "runs",
    "engines",
    "tasks",
    "registry",
    "recipes",
    "families",
    "extraction",
    "pipeline",
    "outputs",
    "runtimes",
    "settings",
    "media",
    "weights",
    "features",
    "timeline",
    "cache",
    "storage",
    "web",
    "plugins",
    "text_files",
    "locations",
    "signals",
    "errors",
]


def modules(package: Path) -> dict[str, Path]:
    """{dotted name below the package: file}. A folder is named `folder.__init__`, the package itself `__init__`."""
    return {".".join(path.relative_to(package).with_suffix("").parts): path for path in package.rglob("*.py")}


def imports(package: Path) -> dict[str, set[str]]:
    """{module: imported modules of the package}. Imports inside functions count too."""
    known = modules(package)
    return {name: set(_imported(name, path, known)) for name, path in known.items()}


def _imported(name: str, path: Path, known: dict[str, Path]) -> Iterator[str]:
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.Import):
            targets = [alias.name.split(".")[1:] for alias in node.names if alias.name.startswith("video_features")]
            yield from (_module(target, known) for target in targets)
        elif isinstance(node, ast.ImportFrom):
            start = name.split(".")[: -node.level] if node.level else []
            if not node.level and (node.module or "").partition(".")[0] != "video_features":
                continue
            within = node.module.split(".") if node.module else []
            base = [*start, *(within if node.level else within[1:])]
            for alias in node.names:
                yield _module([*base, alias.name], known)


def _module(parts: list[str], known: dict[str, Path]) -> str:
    """Resolve a dotted name to a module. The last part may be a name defined in the module."""
    for end in (parts, parts[:-1]):
        for found in (".".join(end), ".".join([*end, "__init__"])):
            if found in known:
                return found
    raise AssertionError(f"no such module: {parts}")


def upward_imports(package: Path) -> list[str]:
    """List the imports of a higher layer by a lower layer."""
    return [
        f"{importer} imports {imported}"
        for importer, found in sorted(imports(package).items())
        for imported in sorted(found)
        if _layer(importer) != _layer(imported) and LAYERS.index(_layer(importer)) > LAYERS.index(_layer(imported))
    ]


def _layer(module: str) -> str:
    return module.partition(".")[0]


def cycle(package: Path) -> list[str]:
    """Return the modules of an import cycle, or an empty list."""
    graph, finished, path = imports(package), set[str](), list[str]()

    def visit(module: str) -> list[str]:
        if module in path:
            return [*path[path.index(module) :], module]
        if module in finished:
            return []
        path.append(module)
        for imported in sorted(graph[module] - {module}):
            if found := visit(imported):
                return found
        finished.add(path.pop())
        return []

    return next(filter(None, map(visit, sorted(graph))), [])


def test_each_folder_imports_only_those_below_it() -> None:
    assert {_layer(module) for module in modules(PACKAGE)} == set(LAYERS)
    assert sum(map(len, imports(PACKAGE).values())) > 300, "too few imports were found to trust this check"
    assert upward_imports(PACKAGE) == []


def test_there_are_no_import_cycles() -> None:
    assert cycle(PACKAGE) == []


def _only_in_storage(text: str) -> list[str]:
    """List what a module does that belongs to `storage/`: imports of fsspec and filelock, and renaming."""
    found = []
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, (ast.Import, ast.ImportFrom)):
            names = [alias.name for alias in node.names] if isinstance(node, ast.Import) else [node.module or ""]
            found += [name for name in names if name.partition(".")[0] in ("fsspec", "filelock")]
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
            is_path_replace = node.func.attr == "replace" and len(node.args) == 1 and not node.keywords
            is_os_replace = node.func.attr == "replace" and ast.unparse(node.func.value) == "os"
            if is_path_replace or is_os_replace or node.func.attr in ("rename", "renames", "mv", "move"):
                found.append(ast.unparse(node))
    return found


def test_only_the_storage_locks_renames_and_asks_stores() -> None:
    texts = {name: path.read_text(encoding="utf-8") for name, path in modules(PACKAGE).items()}
    assert {
        name: found for name, text in texts.items() if _layer(name) != "storage" and (found := _only_in_storage(text))
    } == {}
    assert {_layer(name) for name, text in texts.items() if _only_in_storage(text)} == {"storage"}, "the check finds it"


def test_every_folder_says_in_a_sentence_what_it_is_for() -> None:
    contributing = (PACKAGE.parents[1] / "CONTRIBUTING.md").read_text(encoding="utf-8")
    for folder in (path.parent for path in PACKAGE.rglob("__init__.py")):
        assert ast.get_docstring(ast.parse((folder / "__init__.py").read_text(encoding="utf-8"))), folder
        is_family = folder.parent == PACKAGE / "families" and folder.name[0] != "_"  # the registry finds these
        named = folder == PACKAGE or is_family or f"{folder.name}/" in contributing
        assert named, f"the tree in CONTRIBUTING must name {folder}"


def test_every_planted_fault_fits_the_source() -> None:
    assert len(planted.FAULTS) >= 40 and planted.problems() == []
