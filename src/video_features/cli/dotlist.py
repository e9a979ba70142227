"""Parses the reference tool's `key=value` arguments. Values stay strings; only `null` and quotes are interpreted."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any

import click
import yaml

from .._utils.hints import shell_quote
from ..errors import SettingsError
from ..models import registry
from ..runner.request import merge_settings
from ..settings.parsing import drop_empty_values
from ..settings.raw_values import QuotedString
from ..settings.yaml_loader import YAML_NULLS, StringLoader
from .config import read_config_values

CONFIG_KEY = "config"


def parse_dotlist(words: Sequence[str]) -> dict[str, Any]:
    """Parse the arguments, on top of the values in `config=FILE`. For `--key value`, the error shows the fix."""
    if option := next((word for word in words if word.startswith("-")), None):
        raise SettingsError(f"expected key=value, found {option!r}: write {shell_quote(*_to_dotlist_syntax(words))}")
    values: dict[str, Any] = {}
    for key, value in map(_split_pair, words):
        if key in values:
            click.echo(f"Warning: {key} is given more than once; {key}={value} is used", err=True)
        values[key] = _parse_value(value)
    values = drop_empty_values(values)
    if (file := values.pop(CONFIG_KEY, None)) is None:
        return values
    return merge_settings(read_config_values(file, f"{CONFIG_KEY}={file}"), values, registry.names())


def _split_pair(word: str) -> tuple[str, str]:
    key, equals, value = word.partition("=")
    if not equals or not key.strip():
        example = f"write {key}=VALUE; " if key.isidentifier() else ""
        raise SettingsError(f'expected key=value, found {word!r} ({example}quote a word with spaces: "key=a b")')
    return key, value


def _parse_value(text: str) -> str | None:
    value = text
    if text.lstrip().startswith(("'", '"')):
        with suppress(yaml.YAMLError, ValueError, RecursionError):
            parsed = yaml.load(text, StringLoader)
            value = parsed if isinstance(parsed, QuotedString) else text
    return None if value in YAML_NULLS and not isinstance(value, QuotedString) else value


def _to_dotlist_syntax(words: Iterable[str]) -> Iterator[str]:
    """Rewrite `--key value`, `--key=value` and `--key` as `key=value`, leaving other arguments unchanged."""
    key, values = "", list[str]()
    for word in (*words, "--"):
        if key and not word.startswith("-") and "=" not in word:
            values.append(word)
            continue
        if key:
            joined = ", ".join(values) or "true"
            yield f"{key}=[{joined}]" if len(values) > 1 else f"{key}={joined}"
        name, equals, value = word.lstrip("-").partition("=")
        key, values = "", []
        if not word.startswith("-"):
            yield word
        elif equals:
            yield f"{name.replace('-', '_')}={value}"
        else:
            key = name.replace("-", "_")
