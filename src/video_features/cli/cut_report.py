"""Runs `cut` and prints its outcomes and a summary, as text or JSON lines."""

from __future__ import annotations

import json
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace

import click
from tqdm.contrib.logging import logging_redirect_tqdm

from .._utils.hints import fit_hints
from .._utils.signals import EXIT_INTERRUPTED
from ..errors import escape_unprintable, pluralize
from ..runner.cut.clip import Clip
from ..runner.cut.job import CutJob
from ..runner.engines.base import Observer
from ..runner.progress import ProgressObserver
from .error_handling import EXIT_FAILED, EXIT_OK
from .report import progress_bar_hidden
from .summary import format_duration


def cut_and_report(job: CutJob, *, as_json: bool, quiet: bool) -> int:
    """Run a job, printing to standard error, and return the exit status. Rows that are too short are no failure."""
    began = time.monotonic()
    observer = Observer() if as_json or quiet else ProgressObserver(job.num_sources, began)
    clips: list[Clip] = []
    try:
        with logging_redirect_tqdm(), closing(job.run(observer)) as outcomes:
            for _, outcome in outcomes:
                clip = replace(outcome, reason=fit_hints(outcome.reason))
                clips.append(clip)
                with progress_bar_hidden():
                    if as_json:
                        click.echo(json.dumps({"event": "outcome", **clip.as_json()}), err=True)
                    elif clip.status == "failed" or not quiet:
                        click.secho(_describe(clip), fg="red" if clip.status == "failed" else None, err=True)
    except KeyboardInterrupt:
        left = f"{len(job.rows) - len(clips)} of {len(job.rows)} left"
        text = f"interrupted: {_format_counts(clips)}, {left}; no file is half-written. Rerun the command to continue"
        click.echo(_to_json("interrupted", job, clips) if as_json else text, err=True)
        return EXIT_INTERRUPTED
    if as_json:
        click.echo(_to_json("summary", job, clips), err=True)
    elif not quiet:
        click.echo(_summarize(job, clips, time.monotonic() - began), err=True)
    return EXIT_FAILED if any(clip.status == "failed" for clip in clips) else EXIT_OK


def _describe(clip: Clip) -> str:
    if clip.file is None:
        return f"{clip.status}: {clip.reason}"
    details = [format_duration(clip.seconds), *([] if clip.frames is None else [pluralize(clip.frames, "frame")])]
    if any(clip.widened_seconds):
        details.append("widened by {:.2f} s before and {:.2f} s after".format(*clip.widened_seconds))
    return f"{clip.status}: {escape_unprintable(str(clip.file))} ({', '.join(details)})"


def _count(clips: Sequence[Clip]) -> Counter[str]:
    counts = Counter({"done": 0, "skipped": 0, "failed": 0})
    counts.update(clip.status for clip in clips)
    return counts


def _format_counts(clips: Sequence[Clip]) -> str:
    return ", ".join(f"{count} {status}" for status, count in _count(clips).items())


def _summarize(job: CutJob, clips: Sequence[Clip], elapsed: float) -> str:
    text = _format_counts(clips)
    if job.removed:
        text += f", {len(job.removed)} removed"
    if seconds := sum({clip.file: clip.seconds for clip in clips if clip.status == "done"}.values()):
        text += f": {format_duration(seconds)} of clips in {format_duration(elapsed)}"
    if any(clip.file for clip in clips):
        text += f", in {escape_unprintable(str(job.folder))}"
    if widened := [clip.widened_seconds for clip in clips if any(clip.widened_seconds)]:
        before, after = map(max, zip(*widened, strict=True))
        text += (
            f"\n--copy widened {pluralize(len(widened), 'clip')}, by up to {before:.2f} s before and {after:.2f} s "
            "after the range; without it, clips are frame-exact"
        )
    return text


def _to_json(event: str, job: CutJob, clips: Sequence[Clip]) -> str:
    counts = {status.replace(" ", "_"): count for status, count in _count(clips).items()}
    extra = {"removed": len(job.removed), "unlisted": job.num_unlisted}
    counts |= {name: count for name, count in extra.items() if count}
    return json.dumps({"event": event, "too_short": 0, **counts, "left": len(job.rows) - len(clips)})
