"""Runs the demo: embeds the videos, searches them, prints the hits and draws the figure."""

import logging
import shutil
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from ..._utils.text_tables import format_full_table
from ...api import extract, load
from ...errors import WeightsError, missing_extra_message
from ...messages import Message, shell_quote
from ...runner.lazy_run import Run
from ...storage.caches.disk_cache import cache_folder, code_digest, read_cache_entry, write_cache_entry
from ...storage.write_guard import WriteGuard
from ...weights.resolve import DownloadError
from ..error_handling import EXIT_FAILED, EXIT_OK
from ..runs.run_job import print_outcome
from .demo_search import EXAMPLE_SEARCH, TEXT_SEARCH, DemoSearch, QueryResult, run_query
from .demo_videos import VIDEOS, ensure_videos, is_installed, packaged_video
from .figure import draw_figure

log = logging.getLogger(__name__)

FPS = 4  # enough to find a moment of one second
BATCH_SIZE = 4  # the first demo uses PyTorch, where CLIP is 1.6 times slower without batching
FIGURE_NAME = "demo.png"
HAS_RUN_ENTRY = "facts/demo_has_run.json"  # in the cache folder
PROGRAM = "video-features"


def run_demo(output: Path) -> int:
    """Run the demo, writing its files to `output`, and return the exit status."""
    ensure_videos(cache_folder() / "demo")
    videos = [packaged_video(name) for name in VIDEOS]
    folder = WriteGuard().open_folder(output, "demo")
    can_draw = is_installed("matplotlib")
    if can_draw:
        folder.check(FIGURE_NAME)  # fail early if the figure has been edited

    demo, run = _prepare_extraction(videos, output)
    summary = run.run()
    for outcome in summary.failures:
        print_outcome(outcome)
    if summary.failures:
        return EXIT_FAILED
    click.echo(summary.text, err=True)
    write_cache_entry(cache_folder() / HAS_RUN_ENTRY, code_digest(__name__), "true")

    results = [run_query(demo, query, output, videos) for query in demo.queries]
    click.echo(f"\nThe best hit of each query, with {demo.title}:\n\n{_format_hits(results)}\n")
    if can_draw:
        with folder.write(FIGURE_NAME) as temporary:
            draw_figure(results, demo.title, temporary)
        click.echo(f"The frames, and each query's scores over time: {output / FIGURE_NAME}")
    else:
        click.echo(missing_extra_message("A figure of the scores over time", "demo"))
    click.echo("\nNext, extract, search and view your own videos:\n")
    program = _find_program()
    for command in _list_next_commands(demo):
        click.echo(f"  {command.replace(PROGRAM, program, 1)}")
    return EXIT_OK


def _prepare_extraction(videos: Sequence[Path], output: Path) -> tuple[DemoSearch, Run]:
    """Prepare an extraction with CLIP, or with ResNet if CLIP's weights are unavailable.

    Returns the demo's queries for the chosen model, and the run, which has not started yet.
    """
    settings: dict[str, Any] = {"fps": FPS, "batch_size": BATCH_SIZE}

    def prepare(demo: DemoSearch) -> tuple[DemoSearch, Run]:
        if _has_demo_run():
            return demo, extract(videos, demo.feature, model=demo.model, output=output, **settings)
        # The first demo skips the conversion to OpenVINO, which takes longer than it saves on a few frames and queries.
        extractor = load(demo.feature, model=demo.model, runtime="torch", **settings)
        return replace(demo, extractor=extractor), extract(videos, extractor, output=output)

    try:
        return prepare(TEXT_SEARCH)
    except WeightsError as error:
        clip_error = error
    reason = clip_error.problem if isinstance(clip_error, DownloadError) else clip_error
    log.warning(Message("CLIP is not available, so the demo searches by example frames instead of text: {}", reason))
    try:
        return prepare(EXAMPLE_SEARCH)
    except DownloadError as error:
        cause = f"the demo needs CLIP or {EXAMPLE_SEARCH.model}, and neither is available"
        raise WeightsError(Message("{}. {}", cause, clip_error)) from error


def _has_demo_run() -> bool:
    """Return whether the demo has run with this version of the package. An upgrade invalidates converted models."""
    return read_cache_entry(cache_folder() / HAS_RUN_ENTRY, code_digest(__name__)) is not None


def _format_hits(results: Sequence[QueryResult]) -> str:
    rows = []
    for result in results:
        hit = result.best_hit
        time_range = f"{hit.start_seconds:.1f} to {hit.end_seconds:.1f} s"
        rows.append([result.title, result.video.name, time_range, f"{hit.best_seconds:.1f} s", f"{hit.score:.3f}"])
    return format_full_table(["query", "video", "time", "best", "score"], rows)


def _list_next_commands(demo: DemoSearch) -> list[str]:
    if demo.is_by_text:
        model = demo.feature
        search = 'video-features search index "a dog jumps over a fence"'
    else:
        model = demo.model
        search = "video-features search index --image photo.jpg"
    return [f"video-features extract {model} videos/ -r --fps 1 -o index", search, "video-features view index --open"]


def _find_program() -> str:
    """Return what the user must type to run this program again.

    The bare name is returned only if the program was started from PATH. `make demo` uses a relative path, and the PATH
    that it sets does not apply in the user's shell.
    """
    started = Path(sys.argv[0])
    if started.stem != PROGRAM:
        return shell_quote(sys.executable, "-m", "video_features")
    on_path = shutil.which(PROGRAM)
    if on_path is not None and Path(on_path).parent == started.parent:
        return PROGRAM
    return shell_quote(sys.argv[0])
