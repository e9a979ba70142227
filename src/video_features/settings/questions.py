"""The `questions` setting of the feature `ask`: yes/no questions by name."""

from __future__ import annotations

from collections.abc import Mapping

from ..errors import SettingsError, short_repr
from ..messages import Hint, Message, Setting

QUESTIONS = "questions"
QUESTION_HINT = Hint("give {}", Setting("questions.indoors", "Is this scene indoors?"))
RESERVED_NAMES = ("path", "start_seconds", "end_seconds")  # the columns of every segment table


class Questions(dict[str, str]):
    """Questions by name, in the order of the saved columns."""

    def __hash__(self) -> int:  # type: ignore[override]  # settings are hashable
        return hash(frozenset(self.items()))


def add_questions(questions: Questions, setting: str, value: object) -> None:
    """Add the value of `questions`, which is a mapping, or of `questions.NAME`. Raises SettingsError."""
    if setting != QUESTIONS:
        _add_question(questions, setting.removeprefix(f"{QUESTIONS}."), value)
    elif isinstance(value, Mapping):
        for name, text in value.items():
            _add_question(questions, str(name), text)
    else:
        cause = Message("{} needs a name for each question, got {}", Setting(QUESTIONS), short_repr(value))
        raise SettingsError(cause, hints=[QUESTION_HINT])


def _add_question(questions: Questions, name: str, text: object) -> None:
    name = name.replace("-", "_")  # as in the names of all options
    setting = Setting(f"{QUESTIONS}.{name}")
    if not name.isidentifier() or name.casefold() in RESERVED_NAMES:
        raise SettingsError(
            Message("{}: {} cannot be the name of a table's column", setting, short_repr(name)),
            hints=[f"use letters, digits and _, start with a letter, and avoid {', '.join(RESERVED_NAMES)}"],
        )
    if name.casefold() in map(str.casefold, questions):  # a table's conditions ignore letter case
        raise SettingsError(Message("{}: two questions are named {}", setting, name), hints=["rename one of them"])
    if not isinstance(text, str) or not text.strip():
        raise SettingsError(Message("{} must be a question, got {}", setting, short_repr(text)))
    questions[name] = text.strip()
