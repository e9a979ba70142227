"""`Run`, which `extract` and `convert` return, and its `RunSummary`."""

import time
import warnings
import weakref
from collections.abc import Callable, Generator, Iterator, Mapping
from dataclasses import dataclass, fields, replace
from typing import TYPE_CHECKING, Any, Literal, NoReturn

from .._utils.hints import make_plain, names_unsupported_libraries
from ..messages import ALIASES
from ..results import NOT_APPLICABLE, Features, Outcome
from ..storage.paths.locations import Location
from .run_counter import RunCounter


@dataclass(frozen=True)
class RunSummary:
    """The result of `Run.run`. Printing it shows the counts, and each cause of failure with its remedy.

    Attributes:
        done: The number of outputs that were computed. Each feature of each video counts as one.
        skipped: The number of outputs that already existed.
        failed: The number of outputs that failed.
        not_applicable: The number of outputs whose video lacks the frames or the audio for the feature.
        failures: The outcomes that failed, each with its `location` and `reason`.
        features: The features that `run` has computed, if no `output` folder was given. Otherwise the list is empty,
            because saved features are not kept in memory.
        text: The printed summary.
        not_applicable_outcomes: If no `output` folder was given, the outcomes that `not_applicable` counts.
        pruned: The number of videos whose outputs `prune` has removed.
    """

    done: int
    skipped: int
    failed: int
    not_applicable: int
    failures: list[Outcome]
    features: list[Features]
    text: str
    not_applicable_outcomes: tuple[Outcome, ...] = ()
    pruned: int = 0

    def __repr__(self) -> str:
        return self.text


class Run(Generator[Outcome]):
    """The lazy result of `extract` or `convert`. Iterate over its outcomes, or call `run` to do all the work.

    It is consumed once, like a generator, and `close` stops it. Discarding a run before it starts emits a
    RuntimeWarning.
    """

    def __init__(
        self,
        name: str,
        start: Callable[[bool], Iterator[Outcome]],
        root: Location | None,
        *,
        num_features: int = 1,
        progress: bool = False,
        spellings: Mapping[str, str] = ALIASES,
        count_pruned: Callable[[], int] = lambda: 0,
    ) -> None:
        self._name = name
        # Starts the work. Its argument says whether to show progress.
        self._start = start
        self._count_pruned = count_pruned
        self._root = root
        self._num_features = num_features
        self._progress = progress
        # How the caller spelled each keyword, so that error messages can use the same spelling.
        self._spellings = spellings
        self._state: Literal["not started", "started", "stopped", "finished"] = "not started"
        self._outcomes: Iterator[Outcome] = iter(())
        self._counter = self._create_counter()
        self._failures: list[Outcome] = []
        self._not_applicable: list[Outcome] = []
        self._summary: RunSummary | None = None
        self._finalizer = weakref.finalize(self, _warn_unstarted, name)

    def __repr__(self) -> str:
        if self._state == "not started":
            return f"<{self._name}(…) is lazy, and nothing has run yet: call .run(), or iterate over its outcomes>"
        return f"<{self._name}(…), {self._state}: {self._counter.counts()}>"

    @property
    def has_started(self) -> bool:
        """Whether the run was iterated or closed, so that iterating it now may not yield all of its outcomes."""
        return self._state != "not started"

    def _explain_missing_attribute(self, name: str) -> NoReturn:
        message = f"'Run' object has no attribute {name!r}"
        if name in _list_public_attributes(RunSummary):
            message += f": {self._name}(…) is lazy; use {self._name}(…).run().{name}"
        elif name in _list_public_attributes(Features):
            message += f": {self._name}(…) is lazy; iterate over its outcomes, and use outcome.features.{name}"
            if self._name == "extract":
                message += f", or for one video, load(feature).extract(video).{name}"
        elif name in _list_public_attributes(Outcome):
            message += f": {self._name}(…) is lazy; iterate over its outcomes, and use outcome.{name}"
        raise AttributeError(message)

    # Hidden from type checkers, which accept any misspelled attribute on a class with `__getattr__`.
    if not TYPE_CHECKING:
        __getattr__ = _explain_missing_attribute

    def run(self, *, progress: bool = True) -> RunSummary:
        """Do the work that is left, and summarize the whole run. A video that fails raises no exception.

        Args:
            progress: Whether to report progress on standard error. Ignored if iteration has already started.

        Raises:
            RuntimeError: The run was closed or interrupted before.
        """
        if self._state == "stopped":
            raise RuntimeError(f"this run was stopped; call {self._name}(…) again, which skips finished outputs")
        if self._summary is None:
            self._progress = progress
            unsaved = []  # without an output folder (`_root`), the features are returned in the summary
            for outcome in self:
                if self._root is None and outcome.features is not None and outcome.status != NOT_APPLICABLE:
                    unsaved.append(outcome.features)
            self._summary = self._summarize(unsaved)
        return self._summary

    @names_unsupported_libraries
    def send(self, value: None) -> Outcome:
        """Return the next outcome, as `next` does."""
        try:
            if self._state == "not started":
                self._state = "started"
                self._finalizer.detach()  # cancel the warning about a run that was never started
                self._counter = self._create_counter()  # the elapsed time counts from here
                self._outcomes = self._start(self._progress)
            outcome = next(self._outcomes)
        except StopIteration:
            if self._state == "started":
                self._counter.finish(pruned=self._count_pruned())
            self._end("finished")
            raise
        except BaseException:
            self._end("stopped")
            raise
        self._counter.add(outcome)
        # Render the structured messages in these two fields as plain strings.
        make_plain(outcome, "reason", "warnings", spellings=self._spellings)
        if outcome.status == "failed":
            self._failures.append(outcome)
        elif outcome.status == NOT_APPLICABLE and self._root is None:
            self._not_applicable.append(outcome)
        # Features that were read back from disk lack the warnings of the extraction, so attach the warnings.
        if outcome.warnings and outcome.features is not None:
            outcome = replace(outcome, features=outcome.features.with_warnings(outcome.warnings))
        return outcome

    def throw(self, typ: Any, val: Any = None, tb: Any = None) -> Outcome:
        """Stop the run, and raise the exception."""
        self._end("stopped")
        return super().throw(typ, val, tb)

    def _end(self, state: Literal["stopped", "finished"]) -> None:
        if self._state in ("stopped", "finished"):
            return
        if isinstance(self._outcomes, Generator):
            self._outcomes.close()
        self._state = state
        self._finalizer.detach()
        self._outcomes = iter(())
        # Free the models that these functions reference: a notebook keeps the result of every cell alive.
        del self._start, self._count_pruned

    def _create_counter(self) -> RunCounter:
        return RunCounter(None, self._num_features, time.monotonic(), self._root)

    def _summarize(self, unsaved: list[Features]) -> RunSummary:
        lines = list(self._counter.lines(with_hints=True))
        if unsaved:
            lines.append("Nothing is saved without output=…; the results are in .features")
        counts = self._counter.statuses
        return RunSummary(
            done=counts["done"],
            skipped=counts["skipped"],
            failed=counts["failed"],
            not_applicable=counts["not applicable"],
            failures=self._failures,
            features=unsaved,
            text="\n".join(lines),
            not_applicable_outcomes=tuple(self._not_applicable),
            pruned=self._counter.num_pruned,
        )


def _list_public_attributes(cls: type[Any]) -> set[str]:
    return {name for name in (*dir(cls), *(field.name for field in fields(cls))) if not name.startswith("_")}


def _warn_unstarted(name: str) -> None:
    message = f"{name}(…) is lazy and was never iterated, so it did nothing: iterate over it, or call {name}(…).run()"
    warnings.warn(message, RuntimeWarning, stacklevel=3)  # the line that discarded the run
