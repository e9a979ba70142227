"""`video-features convert` and `video-features push`."""

import sys
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING

import click

from ..._utils.text_tables import is_terminal
from ...outputs.formats import list_convert_formats
from ...settings.parsing import check_not_empty
from ...storage.paths.locations import absolute_path, is_remote
from ..completion import complete_folder, folder_argument
from ..error_handling import EXIT_FAILED, EXIT_OK, sanitize_message
from ..repeated_failures import RepeatedFailures
from .terminal_display import is_brief

if TYPE_CHECKING:
    from ...outputs.export.segment_exports import Per


class _FormatChoice(click.Choice[str]):
    """Lists the formats only when they are needed, because finding plug-ins would slow down every command."""

    def __init__(self) -> None:
        self.case_sensitive = True

    @property
    def choices(self) -> list[str]:  # type: ignore[override]
        return list_convert_formats()


class _FormatOption(click.Option):
    """Lists the formats in the option's description, which is wrapped, unlike a list of choices."""

    def get_help_record(self, ctx: click.Context) -> tuple[str, str] | None:
        self.help = f"The target format: {', '.join(list_convert_formats())}."
        return super().get_help_record(ctx)


@click.command(short_help="Convert extracted features to another format.")
@folder_argument
@click.option(
    "--format",
    cls=_FormatOption,
    required=True,
    type=_FormatChoice(),
    metavar="FORMAT",
)
@click.option(
    "-o",
    "--output",
    metavar="DIR",
    shell_complete=complete_folder,
    help="Target folder or URL.  [default: FOLDER-FORMAT]",
)
@click.option(
    "--per",
    type=click.Choice(["shot", "sentence", "word"]),
    help="Export one table row or subtitle cue per shot, sentence or word. With this option, --format parquet writes "
    "a table of time ranges instead of features.",
)
@click.option(
    "--feature",
    metavar="NAME",
    help="Convert only this feature or model. If FOLDER has several kinds of text, it chooses one; without it, the "
    "transcripts are exported.",
)
@click.option(
    "--overwrite",
    is_flag=True,
    help="Replace converted outputs whose settings differ, and subtitle or text files that you have edited, after "
    "renaming those to NAME.edited.",
)
@click.option("--verify", is_flag=True, help="Read converted outputs in full, and convert damaged ones again.")
def convert(
    folder: str, format: str, output: str | None, per: Per | None, feature: str | None, overwrite: bool, verify: bool
) -> None:
    """Convert the finished outputs in FOLDER to another format. The originals are kept.

    \b
    Dataset formats, such as parquet, store many videos per file:
      video-features convert output --format parquet
    srt and vtt are subtitles from speech, captions or your model's texts:
      video-features convert output --format srt -o videos
    txt is a file per video with one line per text, as video trainers read it:
      video-features convert output --format txt -o videos
    csv and json are tables of shots, sentences, words or other texts, which
    `extract --from-list` and `cut` can read.
    edl and otio are shot lists for video editors.

    Conversions are resumable. Outputs of v-iashin/video_features can be converted too.
    """
    from tqdm import tqdm

    from ...runner.convert import convert as convert_outputs
    from ...runner.progress import progress_bar_hidden

    check_not_empty("folder", folder)
    # The default target is FOLDER-FORMAT, so "." and ".." must be replaced by the folder's real name.
    has_name = is_remote(folder) or Path(folder).name not in ("", "..")
    named_folder = folder.rstrip("/") if has_name else absolute_path(folder)
    target = output or f"{named_folder}-{format}"
    counts: Counter[str] = Counter()
    outcomes = convert_outputs(folder, format, target, overwrite=overwrite, verify=verify, per=per, feature=feature)
    repeats = RepeatedFailures(is_limited=is_brief())
    with tqdm(outcomes, unit=" outputs", leave=False, disable=not is_terminal(sys.stderr)) as progress_bar:
        for outcome in progress_bar:
            counts[outcome.status] += 1
            if outcome.status == "failed" and repeats.add(outcome.reason, outcome.location):
                with progress_bar_hidden():
                    click.echo(sanitize_message(outcome.reason), err=True)
    repeats.print_counts()
    summary = ", ".join(f"{counts[status]} {status}" for status in ("done", "skipped", "failed") if counts[status])
    click.echo(f"{target}: {summary or 'there were no finished outputs'}", err=True)
    sys.exit(EXIT_FAILED if counts["failed"] else EXIT_OK)


@click.command(short_help="Upload extracted features to the Hugging Face Hub.")
@folder_argument
@click.argument("target", metavar="hf://datasets/OWNER/NAME")
@click.option("--dry-run", is_flag=True, help="Print the dataset card and the file names without uploading.")
def push(folder: str, target: str, dry_run: bool) -> None:
    """Upload the finished outputs in FOLDER as a dataset, with a card that describes how they were extracted.

    New datasets are private. Videos are named by their paths below their common folder, and checkpoints by their file
    names. Uploads are resumable, and manual edits to the dataset card are kept. Log in first with `hf auth login`.
    """
    from ...outputs.export.push import push as upload

    card, names = upload(folder, target, dry_run=dry_run)
    if dry_run:
        click.echo(card)
        click.echo("\n".join(names))
    else:
        click.echo(
            f"{len(names)} files and the dataset card uploaded to https://huggingface.co/{target.removeprefix('hf://')}"
        )
