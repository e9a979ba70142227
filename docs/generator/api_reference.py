"""Generates the references of the public Python names from their signatures and docstrings."""

import importlib
import re
import sys
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Literal, get_origin

import griffe
from family_info import format_table
from public_names import CONSTRUCTED_CLASSES, MEMBERS, MODEL_MODULES

import video_features

SOURCE = Path(__file__).parents[2] / "src"
LINE_LENGTH = 88  # a longer signature gets one line per parameter
STARS = {griffe.ParameterKind.var_positional: "*", griffe.ParameterKind.var_keyword: "**"}
PATH_TYPE = re.compile(r"str \| (?:os\.)?PathLike\[str\]")
ITEM_SECTIONS = ("parameters", "attributes")
# Functions that repeat parameters of another function. The page gives such a parameter's type and description once.
SHARES_PARAMETERS_WITH = {"load": "extract", "plan": "extract", "read_segment_table": "read_list"}


def render_api() -> str:
    """Return a section for each name of `video_features`: functions, then classes, then errors."""
    names = sorted(video_features.__all__, key=lambda name: (name[0].isupper(), name.endswith("Error"), name))
    return "\n\n".join(render_name("video_features", name) for name in names)


def render_model_api() -> str:
    """Return a table of the modules that model authors import, and a section for each of their names."""
    rows = []
    sections = []
    for module in MODEL_MODULES:
        names = importlib.import_module(module).__all__
        rows.append([f"`{module}`", ", ".join(f"[`{name}`](#{name.lower()})" for name in names)])
        sections += [render_name(module, name) for name in names]
    return "\n\n".join([format_table(["module", "names"], rows), *sections])


def render_name(module: str, name: str) -> str:
    """Return the section of a function or a class, with a subsection for each listed method and property."""
    definition = _find_definition(module, name)
    listed = MEMBERS.get(name, "").split()
    items = _list_items(definition)
    # A function has only public parameters, unless it has a list.
    hidden = set() if definition.is_function and not listed else items - set(listed)
    blocks = [f"## {name}", *_describe(definition, hidden)]
    for member in listed:
        if member not in items:
            assert member in definition.all_members, f"{name}.{member} is listed in public_names.py, but does not exist"
            blocks += [f"### {name}.{member}", *_describe(definition[member], hidden=set())]
    return "\n\n".join(blocks)


def _find_definition(module: str, name: str) -> griffe.Object:
    # Look it up in the module that defines it, because a name such as `table` may also be that of a submodule.
    public = getattr(importlib.import_module(module), name)
    return _load_source()[f"{public.__module__}.{public.__name__}"]


@cache
def _load_source() -> griffe.ModulesCollection:
    return griffe.load("video_features", search_paths=[SOURCE]).modules_collection


def _parse_docstring(definition: griffe.Object) -> list[griffe.DocstringSection]:
    assert definition.docstring is not None, f"{definition.path} needs a docstring"
    return definition.docstring.parse("google", warnings=False, returns_multiple_items=False, returns_named_value=False)


def _has_signature(definition: griffe.Object) -> bool:
    return definition.is_function or definition.name in CONSTRUCTED_CLASSES


def _list_items(definition: griffe.Object) -> set[str]:
    """Return the names of the parameters and attributes in the signature and the docstring."""
    names = set()
    if _has_signature(definition):
        names.update(parameter.name for parameter in definition.parameters)
    for section in _parse_docstring(definition):
        if section.kind.value in ITEM_SECTIONS:
            names.update(item.name for item in section.value)
    return names


def _describe(definition: griffe.Object, hidden: set[str]) -> Iterator[str]:
    """Yield the signature and the docstring's sections, without the `hidden` parameters and attributes."""
    if _has_signature(definition):
        decorator = "@classmethod\n" if "classmethod" in definition.labels else ""
        yield f"```py\n{decorator}{_format_signature(definition, hidden)}\n```"
    elif definition.name.endswith("Error"):
        yield f"```py\nclass {definition.name}({', '.join(map(str, definition.bases))})\n```"
    for section in _parse_docstring(definition):
        if section.kind.value in ITEM_SECTIONS:
            section.value = [item for item in section.value if item.name not in hidden]
        if section.kind.value == "parameters" and definition.name in SHARES_PARAMETERS_WITH:
            yield _format_own_parameters(section, SHARES_PARAMETERS_WITH[definition.name])
        elif section.value:
            yield _format_section(section)


def _format_own_parameters(section: griffe.DocstringSection, other_name: str) -> str:
    """Format the parameters, and refer to the function `other_name` for those that it describes in the same words."""
    other_sections = _parse_docstring(_find_definition("video_features", other_name))
    (other_parameters,) = (other.value for other in other_sections if other.kind.value == "parameters")
    described = {(item.name, _unwrap(item.description)) for item in other_parameters}
    section.value = [item for item in section.value if (item.name, _unwrap(item.description)) not in described]
    return f"{_format_section(section)}\n\nThe other parameters are those of [`{other_name}`](#{other_name})."


def _format_signature(function: griffe.Function | griffe.Class, hidden: set[str]) -> str:
    parameters: list[str] = []
    follows_hidden = False  # if so, a parameter's position in the code differs, and it must be passed by keyword
    for parameter in function.parameters:
        if parameter.name in ("self", "cls"):
            continue
        if parameter.name in hidden:
            follows_hidden = True
            continue
        needs_keyword = follows_hidden or parameter.kind is griffe.ParameterKind.keyword_only
        has_star = any(text.startswith("*") for text in parameters)
        if needs_keyword and not has_star:
            parameters.append("*")
        text = f"{parameter.name}: {_expand_names(parameter.annotation, function.module)}"
        if parameter.kind in STARS:
            text = STARS[parameter.kind] + text
        elif _is_shared_setting(parameter, function.name):
            text = f"{parameter.name}=DEFAULT"
        elif parameter.default is not None:
            text += f" = {_expand_names(parameter.default, function.module)}"
        parameters.append(text)
    returns = f" -> {function.returns}" if function.is_function else ""
    one_line = f"{function.name}({', '.join(parameters)}){returns}"
    if len(one_line) <= LINE_LENGTH:
        return one_line
    lines = "".join(f"    {text},\n" for text in parameters)
    return f"{function.name}(\n{lines}){returns}"


def _is_shared_setting(parameter: griffe.Parameter, function_name: str) -> bool:
    if function_name not in SHARES_PARAMETERS_WITH or str(parameter.default) != "DEFAULT":
        return False
    return parameter.name in _find_definition("video_features", SHARES_PARAMETERS_WITH[function_name]).parameters


def _expand_names(expression: object, module: griffe.Module) -> str:
    """Replace the names of constants and of `Literal` aliases with their values, and abbreviate the type of paths."""
    variables = vars(sys.modules[module.path])

    def expand(name: re.Match[str]) -> str:
        value = variables.get(name[0])
        if isinstance(value, int | float | str) or get_origin(value) is Literal:
            return repr(value).removeprefix("typing.")
        return name[0]

    return re.sub(r"\b[A-Z]\w+", expand, PATH_TYPE.sub("StrPath", str(expression)))


def _format_section(section: griffe.DocstringSection) -> str:
    title = f"**{section.kind.value.capitalize()}:**"
    match section.kind.value:
        case "text":
            return str(section.value)
        case "examples":
            examples = "\n".join(text for _, text in section.value)
            return examples.replace("```python", "```py")  # fragments, unlike the manual's examples, which tests run
        case "returns" | "yields":
            return f"{title} {_unwrap(section.value[0].description)}"
        case "parameters" | "attributes":
            items = [f"- `{item.name}`: {_unwrap(item.description)}" for item in section.value]
        case "raises":
            items = [f"- `{item.annotation}`: {_unwrap(item.description)}" for item in section.value]
        case _:
            raise ValueError(f"the reference cannot show a docstring's section {section.title or title}")
    return "\n".join([title, "", *items])


def _unwrap(text: str) -> str:
    return " ".join(text.split())
