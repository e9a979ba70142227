"""The `questions` setting of the feature `ask`: yes/no questions by name."""

import re
from collections.abc import Container, Mapping

from ..errors import SettingsError, short_repr
from ..messages import ALIASES, Hint, Message, Setting
from .yaml_values import UnquotedQuestion

QUESTIONS = "questions"
QUESTION_HINT = Hint("give {}", Setting("questions.indoors", "Is this scene indoors?"))
RESERVED_NAMES = ("path", "start_seconds", "end_seconds")  # the columns of every segment table
SETTING_VALUE = re.compile(r"[\w.,:/@~+=%-]+", re.ASCII)  # one word, such as bf16, 2s, a path or a URL


class Questions(dict[str, str]):
    """Questions by name, in the order of the saved columns."""

    def __hash__(self) -> int:  # type: ignore[override]  # settings are hashable
        return hash(frozenset(self.items()))


def mark_unquoted_question(key: str, value: object) -> object:
    """Return the value of a YAML file's dotted key, as an `UnquotedQuestion` if it is one."""
    *sections, _ = key.split(".")
    if QUESTIONS in sections and type(value) is str:
        return UnquotedQuestion(value)
    return value


def add_questions(questions: Questions, setting: str, value: object, other_settings: Container[str]) -> None:
    """Add the value of `questions`, which is a mapping, or of `questions.NAME`. Raises SettingsError."""
    if setting != QUESTIONS:
        name = setting.removeprefix(f"{QUESTIONS}.")
        if isinstance(value, UnquotedQuestion):
            _check_unquoted(name, value, other_settings)
        _add_question(questions, name, value)
    elif isinstance(value, Mapping):
        for name, text in value.items():
            _add_question(questions, str(name), text)
    else:
        cause = Message("{} needs a name for each question, got {}", Setting(QUESTIONS), short_repr(value))
        raise SettingsError(cause, hints=[QUESTION_HINT])


def _check_unquoted(name: str, text: str, other_settings: Container[str]) -> None:
    """Refuse what standard YAML does not read as text, such as 512 or true, and a setting with a one-word value."""
    from yaml import ScalarNode
    from yaml.resolver import Resolver

    is_text = Resolver().resolve(ScalarNode, text, implicit=(True, False)) == Resolver.DEFAULT_SCALAR_TAG
    is_setting = name in other_settings or name in ALIASES.values()
    cause = f"{QUESTIONS}.{name} must be a question, got {text}"
    if is_setting and (not is_text or SETTING_VALUE.fullmatch(text)):
        hint = f"to set {name}, indent it like `{QUESTIONS}:`; to ask this text, put it in quotes"
        raise SettingsError(cause, hints=[hint])
    if not is_text:
        raise SettingsError(cause, hints=["to ask this text, put it in quotes"])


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
