"""Yes/no questions to a vision-language model, with one probability per question.

ask   float32 (N, questions): the probability of yes. `Features.measures` has the columns by name
"""

import logging
import math
import re
from collections.abc import Container, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from ..errors import SettingsError
from ..extraction import ModelCard
from ..messages import Message, Setting, to_message
from ..model_info.model_facts import ModelFacts
from ..settings import setting
from ..settings.questions import QUESTION_HINT, Questions
from ..settings.vision_language_settings import VisionLanguageSettings
from ._vlm import SMOLVLM, TRAINING, VisionLanguageModel
from ._vlm.base import ChatStream, Clip, StepResult, YesOrNo

log = logging.getLogger(__name__)

CARD = ModelCard(
    embedding="One video, segment or time step, with the probability of yes for each question.",
    papers=(SMOLVLM,),
    shapes_are_known=False,
    training=(TRAINING,),
)
INSTRUCTION = " Answer yes or no."
OPEN_QUESTION = re.compile(r"\W*(what|which|who|whom|whose|where|why|how)\b(?!-)", re.IGNORECASE)  # not "How-to video?"
YES_NO_HINT = 'ask something that starts like "Is there" or "Does"'
MIN_ANSWER_SHARE = 0.5  # of the next token's probability; for a yes/no question, it is usually above 0.95


@dataclass(frozen=True, kw_only=True)
class AskSettings(VisionLanguageSettings):
    questions: Questions | None = setting(
        None,
        "A yes/no question, and the name of its column. Give one for each question.",
        metavar="TEXT",
        example_part="indoors: Is this scene indoors?",
        changes_model=False,
    )


class Ask(VisionLanguageModel):
    name = "ask"
    model_facts = ModelFacts()
    card = CARD
    Settings = AskSettings
    settings: AskSettings

    def __init__(self, settings: AskSettings, *, predict: bool = False) -> None:
        if not settings.questions:
            raise SettingsError(f"{self.name} needs a question", hints=[QUESTION_HINT])
        self.questions = settings.questions
        super().__init__(settings, predict=predict)

    @classmethod
    def check_settings(cls, settings: Any, given: Container[str]) -> None:
        super().check_settings(settings, given)
        for name, question in (settings.questions or {}).items():
            if OPEN_QUESTION.match(question):
                cause = Message("{} is an open question, but only yes and no are scored", Setting(f"questions.{name}"))
                log.warning(to_message(cause, hints=[f"{YES_NO_HINT}, or give it to caption as its prompt"]))

    def configure(self, settings: VisionLanguageSettings) -> VisionLanguageSettings:
        settings = super().configure(settings)
        if not self.chat_facts["spells_answers"]:
            raise SettingsError(f"{self.name}: {self.checkpoint.name} has no single tokens for yes and no")
        return settings

    def list_prompts(self, settings: AskSettings) -> Sequence[str]:
        return [question + INSTRUCTION for question in self.questions.values()]

    def list_measures(self) -> tuple[str, ...]:
        return tuple(self.questions)

    def compute(self, stream: ChatStream, clip: Clip) -> StepResult:
        answers = stream.score_answers(clip, self.list_prompts(self.settings))
        values = [_to_probability(stream, name, answer) for name, answer in zip(self.questions, answers, strict=True)]
        return StepResult(np.array(values, np.float32))


def _to_probability(stream: ChatStream, name: str, answer: YesOrNo) -> float:
    """Return yes / (yes + no), or NaN if the model would rather reply something else."""
    share = answer.yes + answer.no
    if share >= MIN_ANSWER_SHARE:
        return answer.yes / share
    cause = Message(
        "{}: yes and no have only {:.0%} of the probability in a reply, so such values are NaN",
        Setting(f"questions.{name}"),
        share,
    )
    stream.warn_once(f"no answer to {name}", Message("{}", cause, hints=[YES_NO_HINT]))
    return math.nan
