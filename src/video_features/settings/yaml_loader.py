"""A YAML loader without implicit typing: `yes`, `12:30` and `007` stay strings.

`null` and `~` are None only as the value of a key. Items of flow lists need quotes less often than in standard YAML:

    [what is it?, 'tis a dog, the "big" one, #1, a [MASK] dog]
"""

import re
from collections.abc import Iterator
from itertools import chain
from typing import Any, cast

import yaml

from .yaml_values import QuotedString, RawMapping

MAX_ALIAS_CHARACTERS = 1_000_000  # ten levels of nested aliases could otherwise expand to gigabytes
YAML_NULLS = ("null", "Null", "NULL", "~")
# A closing quote must end the item. In `'tis a dog, the dogs' toy`, the quotes are apostrophes.
QUOTED_ITEM = re.compile(r"""("(?:[^"\\]|\\.)*"|'(?:[^']|'')*')[^\S\n]*[],:}#\n\0]""", re.DOTALL)
# `#` starts a comment, unless the list is closed later on the same line, as in `[a dog, #1]`.
NUMBER_SIGN = r"\#(?=(?:[^][\n]|\[[^][\n]*\])*\])"
# The text between two commas or brackets, without surrounding whitespace.
ITEM = re.compile(
    rf"""
    (?: [^][{{}},:\#\s\0] | {NUMBER_SIGN} )
    (?:
        \s* (?: [^][{{}},:\#\s\0] | :(?![][{{}},\s\0]) | [\[{{][^][{{}}\n]*[]}}] )
        | (?<=\S)\# | [^\S\n]*{NUMBER_SIGN}
    )*
    """,
    re.VERBOSE,
)
# The whitespace before an unquoted item. Does not match before a quote, anchor, alias or tag, which PyYAML handles.
BEFORE_ITEM = re.compile(r"""(?:\s*(?![\s#])|[^\S\n]*(?=\#))(?!["']|[&*][\w-]+[],}\s]|!!\w|!<)""")


class AliasLimitError(yaml.YAMLError):
    """The aliases of a document expand to more than `MAX_ALIAS_CHARACTERS`."""


class StringLoader(yaml.SafeLoader):
    """Loads scalars as `str` or `QuotedString`, mappings as `RawMapping`, and null or missing values as None."""

    # Only resolve empty values (None) and merge keys (`<<: *shared`).
    yaml_implicit_resolvers = {first: yaml.SafeLoader.yaml_implicit_resolvers[first] for first in ("", "<")}  # noqa: RUF012

    def get_single_node(self) -> yaml.Node | None:
        root = super().get_single_node()
        if root is not None and _expanded_size(root, {}) > 2 * len(self.buffer) + MAX_ALIAS_CHARACTERS:
            raise AliasLimitError(
                f"its aliases (*name) expand to more than the limit of {MAX_ALIAS_CHARACTERS:,} characters"
            )
        return root

    def fetch_more_tokens(self) -> None:
        """Inside brackets, read an item as plain text even if it starts with a character that is special in YAML."""
        before = BEFORE_ITEM.match(self.buffer, self.pointer) if self.flow_level else None
        if before is not None and ITEM.match(self.buffer, before.end()):
            self.forward(len(before[0]))
            self.fetch_plain()
        else:
            super().fetch_more_tokens()

    def fetch_flow_scalar(self, style: str) -> None:
        """Read a quoted string. If its closing quote does not end the item, read it as plain text with apostrophes."""
        if QUOTED_ITEM.match(self.buffer, self.pointer):
            super().fetch_flow_scalar(style)
            return
        self.fetch_plain()
        token = cast(yaml.ScalarToken, self.tokens[-1])
        if token.value.endswith(style) and token.value.count(style) % 2:  # strip the outer quotes of 'don't'
            token.value = token.value[1:-1]

    def scan_plain(self) -> yaml.ScalarToken:
        """Inside brackets, read unquoted text up to the end of the item, including `?`, `#` and inner brackets."""
        match = ITEM.match(self.buffer, self.pointer) if self.flow_level else None
        if match is None:
            return super().scan_plain()
        start = self.get_mark()
        self.forward(len(match[0]))
        self.allow_simple_key = False
        return yaml.ScalarToken(_join_lines(match[0]), True, start, self.get_mark())

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Any, Any]:
        items = super().construct_mapping(node, deep).items()
        return {name: None if type(value) is str and value in YAML_NULLS else value for name, value in items}


def _expanded_size(node: yaml.Node, sizes: dict[yaml.Node, int]) -> int:
    """Return a node's size in characters after alias expansion. Raises RecursionError if it contains itself."""
    if isinstance(node, yaml.ScalarNode):
        return 1 + len(node.value)
    if node not in sizes:
        children = chain.from_iterable(node.value) if isinstance(node, yaml.MappingNode) else node.value
        sizes[node] = 1 + sum(_expanded_size(child, sizes) for child in children)
    return sizes[node]


def _construct_string(loader: StringLoader, node: yaml.ScalarNode) -> str:
    text = str(loader.construct_scalar(node))
    return text if node.style is None else QuotedString(text)


def _construct_mapping(loader: StringLoader, node: yaml.MappingNode) -> Iterator[RawMapping]:
    """Build a mapping that keeps its source text.

    PyYAML requires a constructor to yield the empty mapping before filling it, to support recursive documents.
    """
    mapping = RawMapping()
    # A mapping with one entry may be meant as a string, such as the prompt `note: a dog`.
    if len(node.value) == 1:
        start = node.start_mark.pointer
        assert start is not None  # only the C loader has no positions
        buffer = str(node.start_mark.buffer)
        in_braces = buffer[start] == "{"
        # Without braces, the text ends with the entry's value. `node.value` is a list of (key, value) nodes.
        end = node.end_mark if in_braces else node.value[0][1].end_mark
        mapping.text = _join_lines(buffer[start : end.pointer].strip())
    yield mapping
    mapping.update(loader.construct_mapping(node))


def _join_lines(text: str) -> str:
    return re.sub(r"\s*\n\s*", " ", text)


StringLoader.add_constructor("tag:yaml.org,2002:str", _construct_string)
StringLoader.add_constructor("tag:yaml.org,2002:map", _construct_mapping)
