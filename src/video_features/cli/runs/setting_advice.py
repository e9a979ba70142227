"""Explains what it takes to follow a warning's advice after the run has saved its outputs."""

import logging
from dataclasses import fields

import click

from ..._utils.hints import render
from ..._utils.logs import PACKAGE, get_record_message
from ...messages import Message, Setting, join_messages, to_message
from ...runner.request import Request


class SettingAdvice(logging.Handler):
    """As a context manager, notes the settings that warnings suggest, if a change would conflict with saved outputs."""

    def __init__(self, request: Request) -> None:
        super().__init__(logging.WARNING)
        self._compared = set[str]()
        if request.run.writes_files:
            for settings in request.features.values():
                self._compared.update(field.name for field in fields(settings) if field.metadata.get("changes_values"))
        self._compared.discard("model_name")  # each model has its own folder
        self._suggested = set[str]()

    def __enter__(self) -> SettingAdvice:
        logging.getLogger(PACKAGE).addHandler(self)
        return self

    def __exit__(self, *exception: object) -> None:
        logging.getLogger(PACKAGE).removeHandler(self)

    def emit(self, record: logging.LogRecord) -> None:
        hints = [hint for group in to_message(get_record_message(record)).hints for hint in group]
        names = {part.name for hint in hints for part in hint.parts if isinstance(part, Setting)}
        if "overwrite" not in names:  # otherwise, the warning already explains it
            self._suggested.update(name for name in names if name.rpartition(".")[2] in self._compared)

    def print_cost(self) -> None:
        if self._suggested:
            settings = join_messages(" or ", map(Setting, sorted(self._suggested)))
            note = Message(
                "To change {} now, add {overwrite}, which extracts all videos again.", settings, overwrite=True
            )
            click.echo(render(note), err=True)
