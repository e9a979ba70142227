"""Runs a job or a dry run, and prints its outcomes and a summary as text or JSON lines."""

import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, nullcontext
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

import click

from ..._utils.hints import render
from ..._utils.logs import is_verbose
from ..._utils.signals import EXIT_INTERRUPTED
from ..._utils.strict_json import dump_json
from ...errors import VideoFeaturesError, escape_unprintable, failure_category, pluralize
from ...inputs.similar_files import FileSuggester
from ...messages import Message, to_message
from ...results import NOT_APPLICABLE, Outcome, format_predictions, format_realtime_factor
from ...results.selectors import format_output_title
from ...runner.request import Request
from ...runner.run_counter import RunCounter, describe_changes, format_duration
from ...storage.paths.locations import display_location
from ..error_handling import EXIT_FAILED, EXIT_OK, TRACEBACK_HINT
from ..repeated_failures import RepeatedFailures
from .caption_sample import CaptionSample
from .next_commands import showing_next_commands
from .remaining_work import Remainder, RemainingWork
from .setting_advice import SettingAdvice
from .terminal_display import is_brief, showing_steps

if TYPE_CHECKING:
    from ...runner.dry_run import Plan
    from ...runner.job import Job
    from ...runner.progress import ProgressObserver

# {key in the JSON output of --profile: name in its text output}
ACTIVITY_NAMES = {"network": "model inference", "loading networks": "loading models"}


@showing_next_commands()
def run_and_report(
    request: Request,
    *,
    as_json: bool = False,
    profile: bool = False,
    quiet: bool = False,
    with_logits: bool = False,
    note: str = "",
) -> int:
    """Run a request, printing its outcomes and a summary, and return the exit status.

    Predictions go to standard output, and status lines to standard error. In a terminal, only failed videos get a line.
    `with_logits` prints predictions in the reference tool's format: one table per time step. `note` is printed when the
    first video is done.
    """
    from ...runner.job import Job

    began = time.monotonic()
    has_progress_line = is_brief() and not as_json and not quiet
    with SettingAdvice(request) as advice, showing_steps(began) if has_progress_line else nullcontext() as progress:
        job = Job(request, checks_paths=True)
        job.suggest_tensor_cores()
        return _run_job(
            job,
            began,
            progress,
            advice,
            as_json=as_json,
            profile=profile,
            quiet=quiet,
            with_logits=with_logits,
            note=note,
        )


def _run_job(
    job: Job,
    began: float,
    progress: ProgressObserver | None,
    advice: SettingAdvice,
    *,
    as_json: bool,
    profile: bool,
    quiet: bool,
    with_logits: bool,
    note: str,
) -> int:
    """Run a prepared job. `progress` is given if it replaces the lines per video."""
    # These slow imports follow the creation of the job, which prints the first line of output.
    from tqdm.contrib.logging import logging_redirect_tqdm

    from ...runner.engines.base import Observer
    from ...runner.progress import ProgressObserver

    summary = RunCounter(job.total, len(job.names), began, job.root)
    remaining = RemainingWork(job)
    examples = OutcomeExamples()
    caption_sample = CaptionSample()
    if progress is not None:
        progress.start(job.total, job.suggest_fast)
        observer: Observer = progress
    else:
        observer = Observer() if as_json or quiet else ProgressObserver(job.total, began, job.suggest_fast)
    is_terse = quiet or progress is not None
    repeats = RepeatedFailures(is_limited=is_terse)
    printer = OutcomePrinter(quiet=is_terse, with_speed=summary.is_single, with_logits=with_logits, repeats=repeats)
    try:
        with logging_redirect_tqdm(), closing(observer):
            pending: list[Outcome] = []  # a video's outcomes arrive consecutively, one per extractor
            for outcome in job.outcomes(observer):
                summary.add(outcome)
                remaining.add(outcome)
                if note and outcome.status == "done":
                    with observer.hidden():
                        click.echo(note, err=True)
                    note = ""
                if progress is not None:
                    examples.add(outcome)
                pending.append(outcome)
                if len(pending) == len(job.names):
                    _report_video(pending, printer, as_json=as_json)
                    caption_sample.add_video(pending)
                    pending.clear()
    except KeyboardInterrupt:
        printer.flush()
        repeats.print_counts()
        how_to_continue = "no file is half-written. Rerun the same command to continue; unfinished videos start over"
        _print_early_end("interrupted", summary, remaining.count(), as_json=as_json, advice=how_to_continue)
        return EXIT_INTERRUPTED
    except VideoFeaturesError:
        repeats.print_counts()
        if as_json or summary.has_outcomes:
            _print_early_end("stopped", summary, remaining.count(), as_json=as_json)
        raise
    printer.flush()
    if quiet:  # otherwise the summary has the counts
        repeats.print_counts()
    summary.finish(job.num_missing, job.num_pruned)
    if progress is not None and (summary.has_news or not summary.has_failures):
        click.echo("\n".join(_iter_brief_summary(job, summary, examples)), err=True)
    elif as_json or (summary.has_news and not quiet):
        _print_summary(summary, as_json=as_json)
    if not as_json and not quiet:
        for line in caption_sample.describe(job.root, job.prepared.context.provenance):
            click.echo(line, err=True)
    if summary.statuses["done"] and not as_json and not quiet:
        advice.print_cost()
    if profile:
        _print_profile(observer.seconds, as_json)
    return EXIT_FAILED if summary.has_failures else EXIT_OK


class OutcomeExamples:
    """Collects what a summary must show if the videos have no lines of their own.

    Attributes:
        saved: For each extractor, its first new output, or else its first skipped one.
    """

    def __init__(self) -> None:
        self.saved: dict[str, Outcome] = {}
        self._remarks: Counter[tuple[str, str]] = Counter()  # by status and reason
        self._locations: dict[tuple[str, str], str] = {}  # one video for each remark

    def add(self, outcome: Outcome) -> None:
        if outcome.files and outcome.status in ("done", "skipped"):
            example = self.saved.setdefault(outcome.extractor_name, outcome)
            if example.status == "skipped" and outcome.status == "done":
                self.saved[outcome.extractor_name] = outcome
        has_advice = outcome.status == "skipped" and isinstance(outcome.reason, Message) and bool(outcome.reason.hints)
        if has_advice or outcome.status == NOT_APPLICABLE:
            remark = outcome.status, failure_category(outcome.reason, outcome.location)
            self._remarks[remark] += 1
            self._locations.setdefault(remark, outcome.location)

    def iter_remarks(self) -> Iterator[str]:
        for (status, reason), count in self._remarks.most_common():
            line = Message("{:8} {}: {} (e.g. {})", count, status, reason, self._locations[status, reason])
            yield escape_unprintable(render(line))


def _iter_brief_summary(job: Job, summary: RunCounter, examples: OutcomeExamples) -> Iterator[str]:
    """Yield the summary for a terminal: short lines, with an example of each extractor's saved files."""
    yield summary.describe_counts()
    yield from examples.iter_remarks()
    yield from summary.details()
    if summary.statuses["done"]:
        yield summary.describe_work()
    if examples.saved:
        title = "Saved" if summary.statuses["done"] else "Already saved"
        yield f"{title}:" if job.total == 1 else f"{title}, for example:"
    for outcome in examples.saved.values():
        yield f"  {_describe_outputs(replace(outcome, files=job.locate_files(outcome)))}"


def _report_video(outcomes: Sequence[Outcome], printer: OutcomePrinter, *, as_json: bool) -> None:
    from ...runner.progress import progress_bar_hidden  # keeps --help fast

    if as_json:
        for outcome in outcomes:
            click.echo(dump_json({"event": "outcome", **outcome.as_json()}), err=True)
        return
    if printer.quiet and all(map(_is_plain_skip, outcomes)):
        return  # nothing would be printed
    with progress_bar_hidden():
        printer.add(outcomes)


def _is_plain_skip(outcome: Outcome) -> bool:
    return outcome.status == "skipped" and (outcome.features is None or outcome.features.predictions is None)


@dataclass
class OutcomePrinter:
    """Prints the outcomes of one video after another. See `print_outcome` for the flags.

    Until a video succeeds, repeats of the same model error are not printed right away. If the run is then aborted, the
    user sees one final error instead of a line for each video.
    """

    quiet: bool
    with_speed: bool
    with_logits: bool
    repeats: RepeatedFailures
    _suggester: FileSuggester = field(default_factory=FileSuggester)
    _held_back: list[Outcome] = field(default_factory=list)
    # The `failure_category` of each model error before the first successful video.
    _first_failures: set[str] = field(default_factory=set)
    _has_extracted: bool = False

    def add(self, outcomes: Sequence[Outcome]) -> None:
        self._has_extracted |= any(outcome.status == "done" for outcome in outcomes)
        self._held_back += _merge_failures(outcomes)
        if self._has_extracted:
            self.flush()
            return
        categories = {failure_category(outcome.reason, outcome.location) for outcome in outcomes}
        is_repeat = all(outcome.fault == "model" for outcome in outcomes) and categories <= self._first_failures
        if not is_repeat:
            self.flush()
        if any(outcome.fault == "model" for outcome in outcomes):
            self._first_failures |= categories

    def flush(self) -> None:
        while self._held_back:
            outcome = self._held_back.pop(0)  # Ctrl-C flushes again, which must not repeat a line
            reason = outcome.reason
            if outcome.status == "failed":
                if not self.repeats.add(reason, outcome.location, outcome.extractor_name):
                    continue
                reason = self._suggester.annotate(reason, outcome.location)
            if outcome.fault == "model" and not is_verbose():
                reason = to_message(reason, hints=[TRACEBACK_HINT])
            shown = replace(outcome, reason=reason)
            print_outcome(shown, quiet=self.quiet, with_speed=self.with_speed, with_logits=self.with_logits)


@showing_next_commands()
def report_dry_run(request: Request) -> int:
    """Print the expected outputs of each video, and return the exit status: 1 if any video would fail."""
    from ...runner.dry_run import DryRun

    failures: set[tuple[str, str]] = set()  # a failure of the feature itself repeats for every video; print it once
    suggester = FileSuggester()
    dry_run = DryRun(request)
    changes: Counter[str] = Counter()  # the number of videos by kind of change
    for plan in dry_run.iter_plans():
        _print_plan(plan, request, with_actions=dry_run.has_outputs)
        changes[plan.change] += 1
        for name, reason in plan.reasons.items():  # the extractors that would fail
            if (name, reason) not in failures:
                failures.add((name, reason))
                _print_problem("would fail", name, suggester.annotate(reason, plan.location))
    removals, changes["missing"], changes["pruned"] = dry_run.find_gone_videos()
    if dry_run.num_set_aside:
        click.echo(f"would set aside {pluralize(dry_run.num_set_aside, 'output')} with other values")
    if dry_run.num_taken_back:
        click.echo(f"would take back {pluralize(dry_run.num_taken_back, 'output')} with these settings")
    for removal in removals:
        click.echo(f"would remove {removal}")
    if dry_run.has_outputs:
        click.echo(describe_changes(changes))
    return EXIT_FAILED if failures else EXIT_OK


def print_outcome(outcome: Outcome, *, quiet: bool = False, with_speed: bool = True, with_logits: bool = False) -> None:
    """Print one line for an outcome, then its predictions.

    Use `with_speed` only in a run of one video. With more videos, the elapsed time includes waiting for other videos to
    fill a shared batch.
    """
    if outcome.status in ("failed", NOT_APPLICABLE):
        if outcome.status == "failed" or not quiet:
            status = f"failed on {outcome.worker}" if outcome.worker and outcome.error else outcome.status
            _print_problem(status, outcome.extractor_name, outcome.reason)
        return
    if not quiet:
        click.echo(_format_outcome(outcome, with_speed=with_speed), err=True)
    if outcome.features is None or outcome.features.predictions is None:
        return
    for key, steps in outcome.features.predictions.items():
        output = format_output_title(outcome.extractor_name, outcome.feature, key)
        title = f"{escape_unprintable(outcome.location)}  {output}"
        if with_logits:
            tables = [
                f"{title}  {step.start_seconds:.2f}–{step.end_seconds:.2f} s\n{step.as_table()}\n" for step in steps
            ]
            click.echo("\n".join(tables))
        else:
            click.echo("\n  ".join([title, *format_predictions(steps)]))


def _merge_failures(outcomes: Iterable[Outcome]) -> list[Outcome]:
    """Merge a video's outcomes that failed, or were not applicable, for the same reason."""
    merged: dict[tuple[str, ...], Outcome] = {}
    for outcome in outcomes:
        name = outcome.extractor_name
        is_problem = outcome.status in ("failed", NOT_APPLICABLE)
        key = (outcome.status, outcome.reason) if is_problem else (outcome.status, outcome.reason, name)
        if key in merged:
            merged[key] = replace(merged[key], extractor_name=f"{merged[key].extractor_name}, {name}")
        else:
            merged[key] = outcome
    return list(merged.values())


def _print_summary(summary: RunCounter, *, as_json: bool) -> None:
    text = dump_json({"event": "summary", **summary.as_json()}) if as_json else "\n".join(summary.lines())
    click.echo(text, err=True)


def _print_early_end(event: str, summary: RunCounter, remainder: Remainder, *, as_json: bool, advice: str = "") -> None:
    if as_json:
        click.echo(dump_json({"event": event, **summary.as_json(), "left": remainder.left}), err=True)
        return
    text = f"{event}: {summary.counts()}, {remainder.describe()}"
    click.echo(f"{text}; {advice}" if advice else text, err=True)


def _print_profile(seconds: Mapping[str, float], as_json: bool) -> None:
    if as_json:
        click.echo(dump_json({"event": "profile", "seconds": seconds}), err=True)
        return
    if not seconds:
        click.echo("no videos were processed, so there is no profile", err=True)
        return
    click.echo("time spent by all threads, which run in parallel:", err=True)
    for activity, spent in sorted(seconds.items(), key=lambda item: -item[1]):
        click.echo(f"{spent:10.2f} s  {ACTIVITY_NAMES.get(activity, activity)}", err=True)


def _format_outcome(outcome: Outcome, *, with_speed: bool) -> str:
    """Return a line such as `done: a.mp4: clip (10, 512) → output/clip/a_clip.npy (10.0 s of video)`."""
    remark = render(outcome.reason)
    if outcome.status == "done" and not outcome.reason:
        remark = _format_speed(outcome) if with_speed else f"{format_duration(outcome.video_seconds)} of video"
    return f"{outcome.status}: {escape_unprintable(outcome.location)}: {_describe_outputs(outcome)} ({remark})"


def _describe_outputs(outcome: Outcome) -> str:
    """Return `clip (10, 512) → output/clip/a_clip.npy`."""
    assert outcome.features is not None
    name, feature = outcome.extractor_name, outcome.feature
    outputs = []
    for key, shape in outcome.features.shapes.items():
        title = key if name == feature else format_output_title(name, feature, key)
        outputs.append(f"{title} {shape}")
    shapes = ", ".join(outputs)
    previews = (path for path in outcome.files if str(path).endswith(".mp4"))
    files = [*outcome.files[:1], *previews]  # show only the first output file, and any preview videos
    where = f" → {' and '.join(map(display_location, files))}" if files else ""
    return shapes + escape_unprintable(where)


def _format_speed(outcome: Outcome) -> str:
    elapsed = f"in {format_duration(outcome.elapsed_seconds)}"
    if not outcome.video_seconds or not outcome.elapsed_seconds:
        return elapsed
    speed = format_realtime_factor(outcome.video_seconds, outcome.elapsed_seconds)
    return f"{format_duration(outcome.video_seconds)} of video {elapsed}, {speed}"


def _print_plan(plan: Plan, request: Request, *, with_actions: bool) -> None:
    from ...runner.dry_run import describe_plan

    for line in describe_plan(plan, request.get_feature_name, with_actions=with_actions):
        click.echo(line)
    for name, reason in plan.not_applicable.items():
        _print_problem(NOT_APPLICABLE, name, reason)


def _print_problem(status: str, name: str, reason: str) -> None:
    line = escape_unprintable(f"{status}: {name}: {render(reason)}")
    click.echo(line if status == NOT_APPLICABLE else click.style(line, fg="red"), err=True)
