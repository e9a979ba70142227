"""A click option that also accepts its former spellings, without listing them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import click

from .._utils.hints import render
from ..messages import Message, Setting


class _ListedSpellings(list[str]):
    """The option names that help displays.

    The `in` operator also matches the hidden aliases, so that click's shell completion recognizes them.
    """

    def __init__(self, listed: Sequence[str], aliases: Sequence[str]) -> None:
        super().__init__(listed)
        self._aliases = aliases

    def __contains__(self, spelling: object) -> bool:
        return spelling in self._aliases or super().__contains__(spelling)


class AliasedOption(click.Option):
    """An option whose `aliases` are accepted by the parser but left out of `--help` and of shell completion.

    Examples:
        @click.option("-o", "--output", cls=AliasedOption, aliases=("--save",))
    """

    def __init__(self, *args: Any, aliases: Sequence[str] = (), **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.aliases = tuple(aliases)

    def handle_parse_result(self, ctx: click.Context, opts: Mapping[str, Any], args: list[str]) -> Any:
        try:
            return super().handle_parse_result(ctx, opts, args)
        except click.BadParameter as error:  # name the option as the user spelled it, which may be an alias
            setting = Setting(self.opts[-1].lstrip("-").replace("-", "_"))
            error.param_hint = repr(render(Message("{}", setting)))
            raise

    def add_to_parser(self, parser: Any, ctx: click.Context) -> None:
        # Help and completion read `opts` too, so it holds the aliases only while the parser is built.
        listed = self.opts
        self.opts = [*listed, *self.aliases]
        try:
            super().add_to_parser(parser, ctx)
        finally:
            self.opts = _ListedSpellings(listed, self.aliases)
