"""Finds a model's tensors in a training checkpoint, which may also hold optimizer state and other models.

    {"epoch": 3, "optimizer": {…}, "net": {"module.backbone.conv1.weight": …, "module.head.weight": …}}
                                    └┬┘     └──────┬───────┘
                                  wrapper        prefix

`unwrap_state_dict` removes the wrapper when the file is read, and `select_backbone` finds the prefix once the model is
known. If a file has several state dicts, such as `student` and `teacher`, they are merged with these names as prefixes,
and `select_backbone` picks the prefix that fits the model.
"""

import logging
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ..errors import WeightsError
from ..messages import Hint, Message, Setting

log = logging.getLogger(__name__)

MAIN_WRAPPERS = ("state_dict", "model", "module", "model_state")  # DeepSpeed uses `module`
ROOT_KEY = "."  # the `weights_key` that selects the tensors without a prefix
COMPILE_WRAPPER = "_orig_mod"  # what torch.compile adds to the names of a model, or of each compiled block
BATCH_COUNTER = "num_batches_tracked"  # of BatchNorm; optional in a checkpoint
MAX_LISTED_CHOICES = 8
NEAR_MISS = 0.8  # warn if another prefix scores above this fraction of the best prefix's score


@dataclass(frozen=True)
class LoadOptions:
    """The settings that affect how a checkpoint is loaded.

    A family's `build_model` gets only a path, so `apply` passes the options through a context variable.

    Attributes:
        key: The setting `weights_key`.
        predicts: Whether the classifier's predictions are used.
        modules: The submodules whose outputs are saved.
        by_order: The setting `weights_by_order`.
    """

    key: str | None = None
    predicts: bool = False
    modules: Sequence[str] = ()
    by_order: bool = False

    @contextmanager
    def apply(self) -> Iterator[None]:
        """Use these options for the checkpoints that this thread loads within the block."""
        token = _options.set(self)
        try:
            yield
        finally:
            _options.reset(token)


DEFAULT_OPTIONS = LoadOptions()
_options = ContextVar("load_options", default=DEFAULT_OPTIONS)


def get_load_options() -> LoadOptions:
    return _options.get()


def unwrap_state_dict(saved: Any, path: Path, is_tensor: Callable[[Any], bool]) -> Any:
    """Return the state dict in a checkpoint's unpickled content, or the part of it that `weights_key` selects.

    If there is no state dict, return whatever the file contains instead, so that the caller can describe it in an
    error.
    """
    main_prefix, main = _enter_main_wrappers(saved)  # descends through standard keys such as `state_dict`
    states_by_prefix = dict(_iter_state_dicts(saved, is_tensor, "", set()))
    if not states_by_prefix:
        return main
    model_states = _select_model_states(states_by_prefix)
    all_tensors = {prefix + name: tensor for prefix, state in model_states.items() for name, tensor in state.items()}
    weights_key = _options.get().key
    if main_prefix in states_by_prefix:  # a state dict at the top level, or under a standard key such as `model`
        if weights_key is None:
            _warn_about_copies(path, main_prefix, states_by_prefix)
    elif len(model_states) == 1:
        (main,) = model_states.values()
    else:  # merge all state dicts; `select_backbone` later picks one by its prefix
        main = all_tensors
    if weights_key is None or weights_key == ROOT_KEY:
        return main
    return _select_by_key(weights_key, main, all_tensors, path)


def _enter_main_wrappers(saved: Any) -> tuple[str, Any]:
    """Descend into keys such as `state_dict` and `model`. Return the path (`state_dict.model.`) and its content."""
    prefix = ""
    content = saved
    for wrapper in MAIN_WRAPPERS:
        if isinstance(content, Mapping) and isinstance(content.get(wrapper), Mapping):
            content = content[wrapper]
            prefix += f"{wrapper}."
    return prefix, content


def _select_model_states(states: dict[str, Mapping[str, Any]]) -> dict[str, Mapping[str, Any]]:
    """Keep the state dicts that look like models, because they have dotted keys such as `conv1.weight`.

    This drops saved metrics and RNG states. If no state dict has dotted keys, all are kept.
    """
    models = {prefix: state for prefix, state in states.items() if any("." in name for name in state)}
    return models or states


def _select_by_key(key: str, main: Mapping[str, Any], tensors: Mapping[str, Any], path: Path) -> dict[str, Any]:
    """Return the tensors under `weights_key`: in the main state dict, or else among all `tensors` of the file."""
    prefix = key.removesuffix(".") + "."
    selected = strip_prefix(main, prefix) or strip_prefix(tensors, prefix)
    if not selected:  # our error messages suggest keys without torch.compile's `_orig_mod`
        selected = strip_prefix(remove_compile_wrappers({**tensors, **main}), prefix)
    if not selected:
        keys = list(dict.fromkeys(name.partition(".")[0] for name in (*tensors, *main)))
        raise WeightsError(
            Message("{}: has no tensors under {weights_key}, only under {}", path, _join(keys), weights_key=key),
            hints=[Hint("correct {weights_key}, or leave it out")],
        )
    return selected


def select_backbone(
    state: Mapping[str, Any], shapes: Mapping[str, Sequence[int] | None], path: Path
) -> tuple[str, dict[str, Any]]:
    """Find the key prefix, such as `backbone.`, under which a checkpoint best matches a model.

    Returns the prefix and the tensors under it. Their keys still include the prefix.

    The match may be incomplete: the caller loads strictly, and reports what is missing.

    Args:
        shapes: The names of the backbone's tensors, with their shapes if these are known.

    Raises:
        WeightsError: Several prefixes match equally well.
    """
    if not has_component(shapes, COMPILE_WRAPPER):
        state = remove_compile_wrappers(state)
    scores = _score_prefixes(state, shapes) or {"": 0}
    top_score = max(scores.values())
    best, *ties = sorted(prefix for prefix, score in scores.items() if score == top_score)
    # With `weights_key`, the user's prefix has already been stripped, so a match without a prefix wins any tie.
    is_chosen_by_user = best == "" and _options.get().key is not None
    if not is_chosen_by_user:
        if ties:
            raise _ambiguous_prefix_error(path, [best, *ties])
        _log_chosen_prefix(path, best, scores)
    # If the empty prefix has won a tie, leave out the tensors under the other tied prefixes.
    names = (name for name in state if name.startswith(best) and not name.startswith(tuple(ties)))
    return best, {name: state[name] for name in names}


def _ambiguous_prefix_error(path: Path, prefixes: Sequence[str]) -> WeightsError:
    keys = [to_weights_key(prefix, prefixes) for prefix in prefixes]
    return WeightsError(
        f"{path}: has several sets of weights for this model: {_join(keys)}",
        hints=[Hint("choose one, as in {weights_key}", weights_key=keys[-1])],
    )


def _log_chosen_prefix(path: Path, best: str, scores: Mapping[str, int]) -> None:
    """Log which tensors are used. This is a warning if the tensors under another prefix match almost as well."""
    near_misses = [prefix for prefix, score in scores.items() if NEAR_MISS * scores[best] < score < scores[best]]
    if near_misses:
        candidates = [best, *near_misses]
        used, *unused = (to_weights_key(prefix, candidates) for prefix in candidates)
        log.warning("%s: using %s, because some tensors of %s do not fit this model", path, used, _join(unused))
    elif best:
        log.debug("%s: using the tensors under %s", path, best)


def check_classifier_unused(path: Path, classifier: Collection[str], problems: str) -> None:
    """Raise WeightsError if the run needs the classifier, whose weights did not load because of `problems`."""
    options = _options.get()
    is_saved = any(is_within(name, classifier) for name in options.modules)
    is_parent_saved = any(is_within(name, options.modules) for name in classifier)
    if options.predicts or is_saved or is_parent_saved:
        setting = Setting("show_pred" if options.predicts else "modules")
        raise WeightsError(
            f"{path}: its classifier is absent or has other classes ({problems})",
            hints=[Hint("leave {} out: the embeddings do not need it", setting)],
        )
    log.debug("%s: not loading the classifier (%s)", path, problems)


def is_within(name: str, modules: Iterable[str]) -> bool:
    """Whether a tensor or submodule is one of `modules` or a part of one."""
    return any(f"{name}.".startswith(f"{module}.") for module in modules)


def has_component(names: Iterable[str], component: str) -> bool:
    """Whether any of the names contains this submodule or tensor, under whatever prefix."""
    return any(f".{component}." in f".{name}." for name in names)


def strip_prefix(state: Mapping[str, Any], prefix: str) -> dict[str, Any]:
    """Return the tensors under a prefix, named without it."""
    return {name.removeprefix(prefix): tensor for name, tensor in state.items() if name.startswith(prefix)}


def remove_compile_wrappers(state: Mapping[str, Any]) -> Mapping[str, Any]:
    """`layer1._orig_mod.weight` → `layer1.weight`, unless two tensors would then have the same name."""
    renamed = {}
    for name, tensor in state.items():
        components = [component for component in name.split(".") if component != COMPILE_WRAPPER]
        renamed[".".join(components)] = tensor
    return renamed if len(renamed) == len(state) else state


def _iter_state_dicts(
    saved: Any, is_tensor: Callable[[Any], bool], prefix: str, visited: set[int]
) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """Yield (dotted prefix, state dict) for each nested state dict. Integer keys, as in optimizers, are skipped."""
    if not isinstance(saved, Mapping) or not saved or id(saved) in visited:
        return
    if all(isinstance(name, str) and is_tensor(value) for name, value in saved.items()):
        yield prefix, saved
        return
    visited.add(id(saved))  # a pickle may contain itself
    for name, value in saved.items():
        if isinstance(name, str):
            yield from _iter_state_dicts(value, is_tensor, f"{prefix}{name}.", visited)


def _warn_about_copies(path: Path, main_prefix: str, states: Mapping[str, Mapping[str, Any]]) -> None:
    """Warn if the checkpoint has other versions of the weights in use, such as `model_ema` next to `model`."""
    # Compare only the last two components of each key, because the copies may have different prefixes.
    endings = {prefix: {tuple(name.split(".")[-2:]) for name in state} for prefix, state in states.items()}
    main_endings = endings.pop(main_prefix)
    copies = [prefix.removesuffix(".") for prefix in endings if endings[prefix] >= main_endings]
    if copies:
        hint = Hint("choose one, as in {weights_key}", weights_key=copies[0])
        main = main_prefix.removesuffix(".")
        log.warning(Message("{}: using {}, but it also has {}", path, main, _join(copies), hints=[hint]))


def _score_prefixes(state: Mapping[str, Any], shapes: Mapping[str, Sequence[int] | None]) -> dict[str, int]:
    """Score how well the tensors under each prefix fit a model: 1 point per matching name, 2 if the shape fits too."""
    num_tensors: Counter[str] = Counter()
    scores: Counter[str] = Counter()
    for name, tensor in state.items():
        for prefix in list_prefixes(name):
            num_tensors[prefix] += 1
            name_in_model = name.removeprefix(prefix)
            if name_in_model in shapes:
                scores[prefix] += 2 if shapes[name_in_model] == tensor.shape else 1
    # A single block may match by chance: ResNet has both `bn1.weight` and `layer1.0.bn1.weight`. So a prefix must have
    # more than half as many tensors as the model.
    return {prefix: score for prefix, score in scores.items() if 2 * num_tensors[prefix] > len(shapes)}


def list_prefixes(name: str) -> list[str]:
    """`a.b.c` → "", `a.`, `a.b.`"""
    return ["", *(name[: index + 1] for index, character in enumerate(name) if character == ".")]


def to_weights_key(prefix: str, candidates: Sequence[str]) -> str:
    """Return the shortest `weights_key` that selects `prefix` but no other candidate, such as `teacher`."""
    others = [other for other in candidates if other != prefix]
    unique = (start for start in list_prefixes(prefix) if not any(other.startswith(start) for other in others))
    given = (_options.get().key or "").removesuffix(".")
    return f"{given}.{next(unique, prefix)}".strip(".") or ROOT_KEY


def _join(keys: Sequence[str]) -> str:
    return ", ".join(keys[:MAX_LISTED_CHOICES]) + (" …" if len(keys) > MAX_LISTED_CHOICES else "")
