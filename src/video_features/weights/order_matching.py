"""The setting `weights_by_order`, which pairs a checkpoint's tensors with a model's by position instead of by name.

checkpoint                          model
queue               (128, 4096)
backbone.0.weight   (64, 3, 7, 7)   conv1.weight   ┐
backbone.1.weight   (64,)           bn1.weight     │ a run: the same shapes and the same last parts
backbone.1.bias     (64,)           bn1.bias       ┘ of the names, with no other tensor in between
projector.weight    (128, 64)
"""

import re
from collections.abc import Callable, Collection, Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from ..errors import WeightsError
from ..messages import Hint, Message
from .load_warnings import warn_about_checkpoint
from .selection import BATCH_COUNTER, get_load_options, list_prefixes, remove_compile_wrappers, to_weights_key

if TYPE_CHECKING:
    from torch import Tensor

Run = dict[str, str]  # {name in the model: name in the checkpoint}, in order
UNCHECKED = "strides, pooling, padding and temporal shifts"  # a checkpoint has no trace of these


class OrderMatcher:
    """Finds a model's tensors in a checkpoint by their order.

    Args:
        state: The checkpoint's tensors.
        expected: The model's tensors.
        backbone: The names in `expected` that are required. The others are loaded only if they extend the run.
        sort_key: Sorts the names into a second order that is accepted, that of the model's original implementation.
    """

    def __init__(
        self,
        state: Mapping[str, Tensor],
        expected: Mapping[str, Tensor],
        backbone: Collection[str],
        sort_key: Callable[[str], str] | None = None,
    ) -> None:
        self._original = state
        self._state = _drop_counters(remove_compile_wrappers(state))
        self._saved_names = list(self._state)
        self._expected = _drop_counters(expected)
        self._backbone = [name for name in self._expected if name in backbone]
        self._orders = [list(self._expected), self._backbone]
        if sort_key is not None:
            self._orders += [sorted(names, key=sort_key) for names in self._orders]

    def rename_if_requested(self, path: Path) -> dict[str, Tensor]:
        """With `weights_by_order`, return the run under the model's names. Otherwise, return the tensors unchanged.

        A checkpoint that has the model's names keeps them, because names are more reliable than order.

        Raises:
            WeightsError: There is no run, or more than one.
        """
        if not get_load_options().by_order or self._has_model_names():
            return dict(self._original)
        runs = self._find_runs()
        if not runs:
            raise WeightsError(Message("{}: cannot be loaded with {weights_by_order}: {}", path, self._explain(path)))
        if len(runs) > 1:
            starts = ", ".join(run[self._backbone[0]] for run in runs)
            raise WeightsError(
                f"{path}: has several runs of tensors that fit this model, starting at {starts}",
                hints=[Hint("choose one with {weights_key}", weights_key=_find_weights_key(runs))],
            )
        (run,) = runs
        pairs = [f"{saved} as {name}" for name, saved in run.items()]
        warning = Message(
            "loaded {} tensors by order, from {} to {}; {} were not checked, and change the values if they differ",
            len(pairs),
            pairs[0],
            pairs[-1],
            f"names, {UNCHECKED}",
        )
        following = self._get_following(run)
        if following is not None:
            warning = Message("{}; the tensors from {} on are not used", warning, following)
        warn_about_checkpoint(path, warning)
        return {name: self._state[saved] for name, saved in run.items()}

    def suggest(self) -> list[Hint]:
        """Return a hint for an error, if the checkpoint would load with `weights_by_order`."""
        if self._has_model_names():
            return []
        # If only a few names differ, as `fc_norm` does from `norm`, then these are other layers and not renamed ones.
        runs = [run for run in self._find_runs() if _is_mostly_renamed(run)]
        if len(runs) == 1:
            hint = Hint(
                "its tensors fit this model in their order: give {weights_by_order}, if your model has the same {}",
                UNCHECKED,
                weights_by_order=True,
            )
            return [hint]
        key = _find_weights_key(runs)
        if key is None:
            return []
        hint = Hint(
            "{} sets of its tensors fit this model in their order: give {weights_by_order}, and choose a set, as in "
            "{weights_key}",
            len(runs),
            weights_by_order=True,
            weights_key=key,
        )
        return [hint]

    def _has_model_names(self) -> bool:
        if not self._backbone:
            return True
        first = self._backbone[0]
        prefixes = [saved.removesuffix(first) for saved in self._state if _has_suffix(saved, first)]
        return any(all(prefix + name in self._state for name in self._backbone) for prefix in prefixes)

    def _find_runs(self) -> list[Run]:
        runs: dict[str, Run] = {}  # by their first required tensor, because an optional tensor may precede it
        for start in range(len(self._saved_names)):
            for names in self._orders:
                run = self._match_from(start, names)
                if len(run) == len(names) and not self._is_cut_short(run):
                    runs.setdefault(run[self._backbone[0]], run)
        return list(runs.values())

    def _match_from(self, start: int, names: Iterable[str]) -> Run:
        """Pair the model's `names` with the checkpoint's tensors from the position `start`, until a pair differs."""
        run = {}
        for name, saved in zip(names, self._saved_names[start:], strict=False):
            has_same_role = name.rpartition(".")[2] == saved.rpartition(".")[2]
            if not has_same_role or self._expected[name].shape != self._state[saved].shape:
                break
            run[name] = saved
        return run

    def _get_following(self, run: Run) -> str | None:
        """Return the name of the checkpoint's tensor after a run, or None at the end of the checkpoint."""
        *_, last = run.values()
        position = self._saved_names.index(last) + 1
        return self._saved_names[position] if position < len(self._saved_names) else None

    def _is_cut_short(self, run: Run) -> bool:
        """Return whether the run's last stage continues with another block, as in a deeper model.

        For example, the final norm of a transformer with 12 blocks also matches the first norm of a 13th block.
        """
        following = self._get_following(run)
        *_, last = run.values()
        prefix = _find_prefix(run)
        last_stage = prefix + last.removeprefix(prefix).partition(".")[0]
        if following is None or not following.startswith(f"{last_stage}."):
            return False
        # Shapes are not compared, because a stage's second block has more input channels than its first.
        return _mask_indices(following) in {_mask_indices(saved) for saved in run.values()}

    def _explain(self, path: Path) -> str:
        """Describe where the longest incomplete run ends."""
        if ".safetensors" in path.suffixes:
            return "a safetensors file does not keep the order of its tensors; save the model's state with torch.save"
        attempts = [self._match_from(start, self._backbone) for start in range(len(self._saved_names))]
        longest = max(attempts, key=len, default={})
        if len(longest) == len(self._backbone):
            return f"it belongs to a deeper model, which continues with {self._get_following(longest)}"
        name = self._backbone[len(longest)]
        needed = f"{name} {tuple(self._expected[name].shape)}"
        if not longest:
            return f"no tensor fits the model's first tensor, {needed}"
        following = self._get_following(longest)
        found = "ends" if following is None else f"has {following} {tuple(self._state[following].shape)}"
        return f"after {len(longest)} of {len(self._backbone)} tensors, the model needs {needed}, but the file {found}"


def _drop_counters(state: Mapping[str, Tensor]) -> dict[str, Tensor]:
    return {name: tensor for name, tensor in state.items() if not name.endswith(BATCH_COUNTER)}


def _has_suffix(saved: str, name: str) -> bool:
    return f".{saved}".endswith(f".{name}")


def _is_mostly_renamed(run: Run) -> bool:
    num_renamed = sum(not _has_suffix(saved, name) for name, saved in run.items())
    return num_renamed > len(run) / 2


def _mask_indices(name: str) -> str:
    """`blocks.11.norm1.weight` → `blocks.N.norm1.weight`"""
    return re.sub(r"\b\d+\b", "N", name)


def _find_prefix(run: Run) -> str:
    """Return the prefix, such as `backbone.`, that all of a run's names have in the checkpoint."""
    first, *others = run.values()
    shared = [prefix for prefix in list_prefixes(first) if all(other.startswith(prefix) for other in others)]
    return shared[-1]


def _find_weights_key(runs: list[Run]) -> str | None:
    """Return a `weights_key` that selects exactly one of the runs, if there is such a key."""
    prefixes = [_find_prefix(run) for run in runs]
    for prefix in prefixes:
        if sum(other.startswith(prefix) for other in prefixes) == 1:
            return to_weights_key(prefix, prefixes)
    return None
