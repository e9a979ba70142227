"""Describes the clips of a run, for the command and for Python."""

from collections import Counter
from collections.abc import Sequence

from .._utils.hints import render
from .._utils.text_tables import shorten_rows
from ..errors import escape_unprintable, pluralize
from ..runner.run_counter import format_duration
from .clip import Clip


def format_clips(clips: Sequence[Clip]) -> str:
    lines = [line for (line,) in shorten_rows(clips, lambda clip: [describe_clip(clip)])]
    return "\n".join([*lines, format_counts(clips)])


def describe_clip(clip: Clip) -> str:
    if clip.file is None:
        return f"{clip.status}: {render(clip.reason)}"
    return f"{clip.status}: {describe_clip_file(clip)}"


def describe_clip_file(clip: Clip) -> str:
    details = [format_duration(clip.seconds)]
    if clip.frames is not None:
        details.append(pluralize(clip.frames, "frame"))
    if any(clip.widened_seconds):
        before, after = clip.widened_seconds
        details.append(f"widened by {before:.2f} s before and {after:.2f} s after")
    return f"{escape_unprintable(str(clip.file))} ({', '.join(details)})"


def count_statuses(clips: Sequence[Clip]) -> Counter[str]:
    counts = Counter({"done": 0, "skipped": 0, "failed": 0})
    counts.update(clip.status for clip in clips)
    return counts


def format_counts(clips: Sequence[Clip]) -> str:
    return ", ".join(f"{count} {status}" for status, count in count_statuses(clips).items())
