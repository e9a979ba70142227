"""Generates the reference of all public Python names from their signatures and docstrings."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Literal, get_origin

import griffe

import video_features

SOURCE = Path(__file__).parents[2] / "src"
LINE_LENGTH = 88  # a longer signature gets one line per parameter
# Classes of which only some members are public.
MEMBERS = {
    "Extractor": ["extract", "iter_extract"],
    "Run": ["run"],
    "SavedOutput": ["name", "model_name", "digest", "version", "load"],
    "Video": ["location"],
    "OutputIndex": ["videos", "features", "outputs", "find", "load"],
}
INTERNAL_MEMBERS = ("with_name", "with_warnings", "file_key", "get_spellings", "find_changed_path")
CONSTRUCTED_CLASSES = ("Video", "SegmentRow", "SegmentTable")  # by users; the others are only returned
STARS = {griffe.ParameterKind.var_positional: "*", griffe.ParameterKind.var_keyword: "**"}


def render_api() -> str:
    """Return a section for each public name: functions, then classes, then errors."""
    package = griffe.load("video_features", search_paths=[SOURCE])
    names = sorted(video_features.__all__, key=lambda name: (name[0].isupper(), name.endswith("Error"), name))
    blocks = []
    for name in names:
        # From its own module, because a name such as `table` may also be that of a submodule.
        public = getattr(video_features, name)
        definition = package.modules_collection[f"{public.__module__}.{public.__name__}"]
        blocks += [f"## {name}", *_describe(definition)]
        if definition.is_class:
            blocks += _describe_members(definition)
    return "\n\n".join(blocks)


def _describe_members(cls: griffe.Class) -> Iterator[str]:
    for name in MEMBERS.get(cls.name, cls.members):
        member = cls[name]
        is_public = not name.startswith("_") and name not in INTERNAL_MEMBERS
        if is_public and member.docstring is not None:
            yield f"### {cls.name}.{name}"
            yield from _describe(member)


def _describe(definition: griffe.Object) -> Iterator[str]:
    if definition.is_function or definition.name in CONSTRUCTED_CLASSES:
        yield f"```py\n{_format_signature(definition)}\n```"
    elif definition.name.endswith("Error"):
        yield f"```py\nclass {definition.name}({', '.join(map(str, definition.bases))})\n```"
    assert definition.docstring is not None, f"{definition.path} needs a docstring"
    sections = definition.docstring.parse(
        "google", warnings=False, returns_multiple_items=False, returns_named_value=False
    )
    for section in sections:
        yield _format_section(section)


def _format_signature(function: griffe.Function | griffe.Class) -> str:
    parameters: list[str] = []
    for parameter in function.parameters:
        if parameter.name in ("self", "cls"):
            continue
        has_star = any(text.startswith("*") for text in parameters)
        if parameter.kind is griffe.ParameterKind.keyword_only and not has_star:
            parameters.append("*")
        text = f"{parameter.name}: {_expand_names(parameter.annotation, function.module)}"
        if parameter.kind in STARS:
            text = STARS[parameter.kind] + text
        elif parameter.default is not None:
            text += f" = {_expand_names(parameter.default, function.module)}"
        parameters.append(text)
    returns = f" -> {function.returns}" if function.is_function else ""
    one_line = f"{function.name}({', '.join(parameters)}){returns}"
    if len(one_line) <= LINE_LENGTH:
        return one_line
    lines = "".join(f"    {text},\n" for text in parameters)
    return f"{function.name}(\n{lines}){returns}"


def _expand_names(expression: object, module: griffe.Module) -> str:
    """Replace the names of constants and of `Literal` aliases with their values."""
    variables = vars(sys.modules[module.path])

    def expand(name: re.Match[str]) -> str:
        value = variables.get(name[0])
        if isinstance(value, int | float | str) or get_origin(value) is Literal:
            return repr(value).removeprefix("typing.")
        return name[0]

    return re.sub(r"\b[A-Z]\w+", expand, str(expression))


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
