"""A click option that also accepts its former spellings, without listing them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import click


class AliasedOption(click.Option):
    """An option whose `aliases` are accepted by the parser but left out of `--help` and of shell completion.

    Example:
        @click.option("-o", "--output", cls=AliasedOption, aliases=("--save",))
    """

    def __init__(self, *args: Any, aliases: Sequence[str] = (), **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.aliases = tuple(aliases)

    def add_to_parser(self, parser: Any, ctx: click.Context) -> None:
        # Help and completion read `opts` too, so it holds the aliases only while the parser is built.
        listed = self.opts
        self.opts = [*listed, *self.aliases]
        try:
            super().add_to_parser(parser, ctx)
        finally:
            self.opts = listed
