"""The errors and suggestions for `model_kwargs` that the families `timm` and `clip` share."""

import logging
import math
import re
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from .._utils.logs import log_and_ignore
from ..errors import SettingsError, VideoFeaturesError, format_exception
from ..messages import Hint, Message
from ..settings.model_kwargs import ModelKwargs
from ..weights import StateDict

log = logging.getLogger(__name__)

GENERAL_KWARGS_HINT = Hint("give the {model_name} and the {model_kwargs} that it was trained with")
POSITION_EMBEDDINGS = ("pos_embed", "positional_embedding")


def check_not_reserved(kwargs: Iterable[str], reserved: Container[str]) -> None:
    """Raise SettingsError for an argument that controls loading, such as a file to read."""
    for name in kwargs:
        if name in reserved:
            raise SettingsError(
                Message("{model_kwargs}: {} is not allowed, because it does not describe the architecture", name),
                hints=["remove it"],
            )


@contextmanager
def explain_rejected_kwargs(model: str, kwargs: Mapping[str, Any]) -> Iterator[None]:
    """If the block cannot create or run a model that has `kwargs`, raise a SettingsError that names them."""
    try:
        yield
    except Exception as error:  # the libraries check arguments with assertions and lookups, or not at all
        if not kwargs or isinstance(error, VideoFeaturesError | ImportError):
            raise
        unknown = re.search(r"unexpected keyword argument '(\w+)'", str(error))
        if unknown and unknown[1] in kwargs:
            cause = Message("{model_kwargs}: {} has no argument {}", model, unknown[1])
        else:
            reason = format_exception(error)
            cause = Message(
                "{} does not work with {model_kwargs} ({})", model, reason, model_kwargs=ModelKwargs(kwargs)
            )
        raise SettingsError(cause, hints=["give the arguments that the model was created with for training"]) from error


def list_grid_sides(state: StateDict) -> list[int]:
    """Return the side of the square patch grid that each position embedding, (…, tokens, width), may belong to."""
    tables = [tensor for name, tensor in state.items() if name.endswith(POSITION_EMBEDDINGS) and tensor.ndim >= 2]
    return sorted({math.isqrt(table.shape[-2]) for table in tables})  # rounding down drops the class token


def suggest_kwargs(
    given: Mapping[str, Any], changes: Iterable[Mapping[str, Any]], fits: Callable[[dict[str, Any]], bool]
) -> list[Hint]:
    """Return a hint with the first of the `changes` to the `given` arguments with which the checkpoint loads."""
    for change in changes:
        kwargs = {**given, **change}
        with log_and_ignore(Exception, log, "Not suggesting %s", kwargs):
            if kwargs != given and fits(kwargs):
                return [
                    Hint(
                        "the tensors fit with {model_kwargs}: use that if it matches the training",
                        model_kwargs=ModelKwargs(kwargs),
                    )
                ]
    return []
