"""`video-features cut`: runs the job, and prints its outcomes and a summary as text or JSON lines."""

import sys
import time
from collections.abc import Sequence
from contextlib import closing
from typing import TYPE_CHECKING, Any

import click

from ..._utils.signals import EXIT_INTERRUPTED
from ..._utils.strict_json import dump_json
from ...errors import escape_unprintable, pluralize
from ...runner.run_counter import format_duration
from ...storage.paths.locations import display_location
from .. import completion
from ..error_handling import EXIT_FAILED, EXIT_OK, handle_errors
from ..repeated_failures import RepeatedFailures
from ..runs.option_groups import PRECUT_HELP, column_map_option
from ..runs.remaining_work import Remainder
from ..runs.terminal_display import is_brief

if TYPE_CHECKING:
    from ...cutting.clip import Clip
    from ...cutting.job import CutJob


@click.command(short_help="Cut clips from videos, using a table of time ranges.")
@click.argument("table", shell_complete=completion.complete_file)
@click.option(
    "-o",
    "--output",
    required=True,
    metavar="DIR",
    shell_complete=completion.complete_folder,
    help="Output folder.",
)
@click.option(
    "--copy",
    is_flag=True,
    help="Do not re-encode: fast and lossless, but a clip must start at a keyframe, so it may be longer than its time "
    "range.",
)
@click.option("--fps", type=float, metavar="FPS", help="Frame rate of the clips.  [default: every frame]")
@click.option(
    "--size",
    metavar="SIDE|WIDTHxHEIGHT",
    help="Frame size of the clips: 480 resizes the shorter side; 832x480 resizes and center-crops.  [default: the "
    "source's size]",
)
@click.option(
    "--frames",
    type=int,
    metavar="N",
    help="Keep the first N frames of each time range. Shorter ranges are reported and skipped, not padded.",
)
@click.option(
    "--box",
    metavar="X,Y,W,H",
    help="Keep only this region of the displayed frame: its left edge, top edge, width and height, in pixels. It is "
    "applied before --size.",
)
@click.option(
    "--tone-map",
    type=click.Choice(["mobius", "hable"]),
    help="Tone-map HDR frames (HLG, PQ) to 8-bit SDR, as `extract` does.  [default: mobius with --size, --fps or "
    "--text-column; otherwise HDR stays HDR]",
)
@click.option(
    "--text-column",
    metavar="COLUMN",
    help="Write each row's cell in this column as a .txt file beside its clip, as video trainers read captions.",
)
@click.option("--audio/--no-audio", default=True, help="Keep or drop the audio.  [default: keep]")
@click.option(
    "--audio-stream",
    metavar="INDEX|LANGUAGE",
    help="Audio stream to keep: its index in ffprobe, or its language, such as eng.  [default: the main audio]",
)
@click.option("--video-stream", metavar="INDEX|LANGUAGE", help="Video stream to keep, selected like --audio-stream.")
@click.option(
    "--deinterlace",
    is_flag=True,
    help="Deinterlace every frame with FFmpeg's yadif filter.  [default: interlaced frames, with --size, --fps or "
    "--text-column, and wherever their field order would be lost]",
)
@click.option(
    "--background",
    metavar="COLOR",
    help="Color behind transparent pixels, such as white or #rrggbb.  [default: middle gray]",
)
@click.option(
    "--as-stored",
    is_flag=True,
    help="Apply none of the corrections of `extract`, except those that other options ask for.",
)
@click.option("--salvage", is_flag=True, help="Cut a time range however much of it is lost to damage or truncation.")
@click.option("--crf", type=float, metavar="CRF", help="x264 quality, from 0 (lossless) to 51 (worst).  [default: 18]")
@click.option("--preset", metavar="NAME", help="x264 preset, from ultrafast to veryslow.  [default: veryfast]")
@click.option(
    "--overwrite",
    is_flag=True,
    help="Replace clips whose row, source or settings have changed. A text file that you have edited is renamed to "
    "NAME.txt.edited if its footage or its cell has changed.",
)
@click.option(
    "--prune", is_flag=True, help="Remove previously cut clips that TABLE no longer lists, with their text files."
)
@click.option(
    "--video-root",
    metavar="DIR",
    shell_complete=completion.complete_folder,
    help="Folder or URL that the table's paths are relative to, or the folder that the videos were moved to.",
)
@column_map_option
@click.option("--precut/--no-precut", default=None, help=PRECUT_HELP)
@click.option(
    "--source-fps",
    type=float,
    metavar="FPS",
    help="Frame rate of image folders. Also converts frame numbers in TABLE to seconds.",
)
@click.option("-q", "--quiet", is_flag=True, help="Print only warnings and failures.")
@click.option("--log-json", is_flag=True, help="Log to standard error as JSON, one object per line.")
def cut(
    table: str,
    output: str,
    overwrite: bool,
    prune: bool,
    video_root: str | None,
    precut: bool | None,
    column_map: str | None,
    text_column: str | None,
    quiet: bool,
    log_json: bool,
    **options: Any,
) -> None:
    """Cut one clip per row of TABLE, with exactly the frames that `extract` selects for the row's time range.

    \b
      video-features cut hits.csv -o clips
      video-features cut hits.csv -o clips --copy
      video-features cut shots.csv -o dataset --fps 16 --size 832x480 --frames 81
      video-features cut keep.csv -o dataset --text-column caption

    TABLE has the columns path, start_seconds and end_seconds, in any format that `extract --from-list` reads. Clips are
    named after the id column if there is one, and otherwise after the source video and the time range. metadata.csv in
    the output folder lists the clips, along with the table's other columns.

    Runs are resumable, and only files that `cut` wrote are ever replaced or removed.
    """
    from ...cutting.clip import CutSettings
    from ...cutting.job import CutJob

    with handle_errors(as_json=log_json, quiet=quiet):
        settings = CutSettings(**{name: value for name, value in options.items() if value is not None})
        job = CutJob(
            table,
            output,
            settings,
            overwrite=overwrite,
            prune=prune,
            video_root=video_root,
            precut=precut,
            column_map=column_map,
            text_column=text_column,
        )
        sys.exit(_cut_and_report(job, as_json=log_json, quiet=quiet))


def _cut_and_report(job: CutJob, *, as_json: bool, quiet: bool) -> int:
    """Run a job, print its progress to standard error, and return the exit status.

    A table row that has fewer frames than `--frames` requires does not count as a failure.
    """
    from tqdm.contrib.logging import logging_redirect_tqdm

    from ...cutting.report import format_counts
    from ...runner.engines.base import Observer
    from ...runner.progress import ProgressObserver, progress_bar_hidden

    began = time.monotonic()
    observer = Observer() if as_json or quiet else ProgressObserver(job.num_sources, began)
    clips: list[Clip] = []
    reported_rows = set[int]()
    repeats = RepeatedFailures(is_limited=not as_json and (quiet or is_brief()))
    try:
        with logging_redirect_tqdm(), closing(job.run(observer)) as outcomes:
            for row_index, clip in outcomes:
                clips.append(clip)
                reported_rows.add(row_index)
                if clip.status == "failed" and not repeats.add(clip.reason, display_location(str(clip.row.path))):
                    continue
                with progress_bar_hidden():
                    _print_clip(clip, as_json=as_json, quiet=quiet or (is_brief() and clip.file is not None))
    except KeyboardInterrupt:
        repeats.print_counts()
        finished_before = len(job.list_finished_rows() - reported_rows)
        num_left = len(job.rows) - len(clips) - finished_before
        left = Remainder(len(job.rows), num_left, finished_before).describe()
        text = f"interrupted: {format_counts(clips)}, {left}; no file is half-written. Rerun the command to continue"
        click.echo(_to_json("interrupted", job, clips, num_left) if as_json else text, err=True)
        return EXIT_INTERRUPTED
    repeats.print_counts()
    if as_json:
        click.echo(_to_json("summary", job, clips), err=True)
    elif not quiet:
        click.echo(_summarize(job, clips, time.monotonic() - began), err=True)
        if is_brief():
            _print_example(clips)
    return EXIT_FAILED if any(clip.status == "failed" for clip in clips) else EXIT_OK


def _print_clip(clip: Clip, *, as_json: bool, quiet: bool) -> None:
    from ...cutting.report import describe_clip

    if as_json:
        click.echo(dump_json({"event": "outcome", **clip.as_json()}), err=True)
    elif clip.status == "failed":
        click.secho(describe_clip(clip), fg="red", err=True)
    elif not quiet:
        click.secho(describe_clip(clip), err=True)


def _print_example(clips: Sequence[Clip]) -> None:
    """Print the first new clip, or else the first that already existed."""
    from ...cutting.report import describe_clip_file

    saved = [clip for clip in clips if clip.file is not None]
    new = [clip for clip in saved if clip.status == "done"]
    if saved:
        title = "Saved" if new else "Already saved"
        click.echo(f"{title}:" if len(saved) == 1 else f"{title}, for example:", err=True)
        click.echo(f"  {describe_clip_file((new or saved)[0])}", err=True)


def _summarize(job: CutJob, clips: Sequence[Clip], elapsed: float) -> str:
    from ...cutting.report import format_counts

    text = format_counts(clips)
    if job.removed:
        text += f", {len(job.removed)} removed"
    seconds_by_file = {clip.file: clip.seconds for clip in clips if clip.status == "done"}  # rows may share a file
    seconds = sum(seconds_by_file.values())
    if seconds:
        text += f": {format_duration(seconds)} of clips in {format_duration(elapsed)}"
    if any(clip.file for clip in clips):
        text += f", in {escape_unprintable(str(job.folder))}"
    widened = [clip for clip in clips if any(clip.widened_seconds)]
    if widened:
        before = max(clip.widened_seconds[0] for clip in widened)
        after = max(clip.widened_seconds[1] for clip in widened)
        text += (
            f"\n--copy widened {pluralize(len(widened), 'clip')}, by up to {before:.2f} s before and {after:.2f} s "
            "after the range; without it, clips are frame-exact"
        )
    return text


def _to_json(event: str, job: CutJob, clips: Sequence[Clip], num_left: int = 0) -> str:
    from ...cutting.report import count_statuses

    counts = {status.replace(" ", "_"): count for status, count in count_statuses(clips).items()}
    extra = {"removed": len(job.removed), "unlisted": job.num_unlisted}
    counts |= {name: count for name, count in extra.items() if count}
    return dump_json({"event": event, "too_short": 0, **counts, "left": num_left})
