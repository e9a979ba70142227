"""Captions from a vision-language model, one per video, segment or time step.

caption   float32 (N, 1): 1 if the caption has reached `max_tokens`, else 0. The captions are in `Features.texts`
"""

import logging
import os
from collections.abc import Container, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np

from ..extraction import ModelCard
from ..messages import Hint, Message, to_message
from ..model_info.model_facts import ModelFacts
from ..results.vectors import CAPTION, TRUNCATED_MEASURE
from ..settings import Bounds, setting
from ..settings.vision_language_settings import VisionLanguageSettings
from ._vlm import SMOLVLM, TRAINING, VisionLanguageModel
from ._vlm.base import ChatStream, Clip, StepResult

log = logging.getLogger(__name__)

CARD = ModelCard(
    embedding="One video, segment or time step, with its caption, and whether that was cut off.",
    papers=(SMOLVLM,),
    shapes_are_known=False,
    step_shape=(1,),
    training=(TRAINING,),
)


@dataclass(frozen=True, kw_only=True)
class CaptionSettings(VisionLanguageSettings):
    prompt: str = setting(
        "Describe this video in one or two factual sentences.",
        "What to ask the model about the frames, as plain text.",
        metavar="TEXT",
        changes_model=False,
    )
    max_tokens: int = setting(
        200,
        "The longest caption, in tokens. A caption that is cut off is marked in the output.",
        metavar="N",
        changes_model=False,
        bounds=Bounds(1, 100_000, "that is a whole book"),
    )


class Caption(VisionLanguageModel):
    name = CAPTION
    model_facts = ModelFacts()
    card = CARD
    Settings = CaptionSettings
    settings: CaptionSettings
    has_texts = True

    @classmethod
    def check_settings(cls, settings: Any, given: Container[str]) -> None:
        super().check_settings(settings, given)
        path = os.path.expanduser(settings.prompt.strip().removeprefix("@"))  # noqa: PTH111  # never raises
        if os.path.isfile(path):  # noqa: PTH113  # a long prompt is no valid path
            cause = Message("{prompt} is the name of a file, and the model gets only this name", prompt=settings.prompt)
            log.warning(to_message(cause, hints=[Hint("give the text itself, or put {prompt} into a config file")]))

    def list_prompts(self, settings: CaptionSettings) -> Sequence[str]:
        return [settings.prompt]

    def list_measures(self) -> tuple[str, ...]:
        return (TRUNCATED_MEASURE,)

    def compute(self, stream: ChatStream, clip: Clip) -> StepResult:
        reply = stream.generate_text(clip, self.settings.prompt, self.settings.max_tokens)
        if not reply.text and not reply.is_truncated:
            hint = Hint("try another {prompt} or {model_name}")
            stream.warn_once("empty caption", Message("{}: a caption is empty", self.name, hints=[hint]))
        return StepResult(np.array([reply.is_truncated], np.float32), reply.text)
