"""The types of values in YAML files. They have their own module so that using them does not import PyYAML."""

from typing import Any


class QuotedString(str):
    """A string that was written in quotes. Quoted, "null" is a string; unquoted, it means None."""


class UnquotedQuestion(str):
    """An unquoted value below `questions:` in a file. It may be a setting that is indented too far."""


class RawMapping(dict[str, Any]):
    """A mapping that keeps its source text, because in a list of prompts `note: a dog` is meant as a string.

    Attributes:
        text: The source text, if the mapping has exactly one entry.
    """

    text: str = ""
