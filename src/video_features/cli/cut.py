"""`video-features cut`."""

from __future__ import annotations

import sys
from typing import Any

import click

from . import completion


@click.command(short_help="Cut the rows of a segment table into video files.")
@click.argument("table", shell_complete=completion.complete_file)
@click.option(
    "-o",
    "--into",
    "--output",
    "into",
    required=True,
    metavar="DIR",
    shell_complete=completion.complete_folder,
    help="Output folder.",
)
@click.option("--copy", is_flag=True, help="Do not re-encode: fast and lossless, but clips are widened to keyframes.")
@click.option("--fps", type=float, metavar="FPS", help="Frame rate of the clips.  [default: every frame]")
@click.option(
    "--size",
    metavar="SIDE|WIDTHxHEIGHT",
    help="480 scales the shorter side; 832x480 scales, then crops the center.  [default: the source's size]",
)
@click.option(
    "--frames",
    type=int,
    metavar="N",
    help="Keep the first N frames of each row. Shorter rows are reported and get no file; nothing is padded.",
)
@click.option("--audio/--no-audio", default=True, help="Keep or drop the audio.  [default: keep]")
@click.option(
    "--audio-stream",
    metavar="INDEX|LANGUAGE",
    help="Audio stream to keep: its index in ffprobe, or its language, such as eng.  [default: as ffmpeg selects]",
)
@click.option("--video-stream", metavar="INDEX|LANGUAGE", help="The same for video.")
@click.option("--deinterlace", is_flag=True, help="Deinterlace with yadif.  [default: keep the fields and their order]")
@click.option("--background", metavar="COLOR", help="Color behind transparent pixels, such as white or #rrggbb.")
@click.option("--crf", type=float, metavar="CRF", help="Quality of x264, from 0 (lossless) to 51.  [default: 18]")
@click.option("--preset", metavar="NAME", help="Speed of x264, from ultrafast to veryslow.  [default: veryfast]")
@click.option("--overwrite", is_flag=True, help="Replace clips whose row, source or settings have changed.")
@click.option("--prune", is_flag=True, help="Remove the clips that `cut` wrote and that TABLE no longer has.")
@click.option(
    "--video-root",
    metavar="DIR",
    shell_complete=completion.complete_folder,
    help="Folder or URL that the table's paths are relative to, or the folder that the videos were moved to.",
)
@click.option("--source-fps", type=float, metavar="FPS", help="Frame rate of image folders and of frame numbers.")
@click.option("-q", "--quiet", is_flag=True, help="Print only warnings and failures.")
@click.option("--log-json", is_flag=True, help="Log to standard error as JSON, one object per line.")
def cut(
    table: str,
    into: str,
    overwrite: bool,
    prune: bool,
    video_root: str | None,
    quiet: bool,
    log_json: bool,
    **options: Any,
) -> None:
    """Write a file for each row of TABLE, with exactly the frames that `extract` selects for it.

    \b
      video-features cut hits.csv --into clips
      video-features cut hits.csv --into clips --copy
      video-features cut shots.csv --into dataset --fps 16 --size 832x480 --frames 81

    TABLE has the columns path, start_seconds and end_seconds, in any format that `extract --from-list` reads. Files are
    named after the id column, or else the source and the times. DIR/metadata.csv lists them with the other columns.
    Runs are resumable, and only files that `cut` wrote are ever replaced or removed.
    """
    from ..runner.cut.job import CutJob
    from ..runner.cut.settings import CutSettings
    from .cut_report import cut_and_report
    from .error_handling import handle_errors

    with handle_errors(as_json=log_json, quiet=quiet):
        settings = CutSettings(**{name: value for name, value in options.items() if value is not None})
        job = CutJob(table, into, settings, overwrite=overwrite, prune=prune, video_root=video_root)
        sys.exit(cut_and_report(job, as_json=log_json, quiet=quiet))
