"""Runs the demo: extracts features, prints a summary of each video, and draws the figure."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import click

from ..._utils.garbage_collection import skip_collection_at_exit
from ...api import extract
from ...errors import pluralize
from ...models.quality import has_opencv
from ...storage.disk_cache import cache_folder
from ...storage.write_guard import GuardedFolder, WriteGuard
from ..error_handling import EXIT_FAILED, EXIT_OK
from ..report import print_outcome
from .demo_videos import FIGURE_PACKAGES, INSTALL, PACKAGES, VIDEOS, ensure_packages, missing_packages, packaged_video
from .figure import draw_figure, is_demo_figure
from .video_timeline import CONFIDENCE_THRESHOLD, VideoTimeline, best_label_per_class, most_similar_pair

MODEL = "tf_efficientnet_lite0"
FIGURE_NAME = "demo.png"
WITH_FIGURE = """
The figure plots all of this over time, along with self-similarity:

  {figure}"""
WITHOUT_FIGURE = f"""
Shots, motion and the figure need more packages: {INSTALL}"""
CLOSING = f"""
The features of each video are saved with one embedding per frame. In Python, video_features.load_features reads them:

  {{features}}

The labels are ImageNet classes from a small model, so some are wrong. Next, try a video of your own:

  video-features extract timm VIDEO.mp4 --model {MODEL} --show-pred"""


def run_demo(output: Path) -> int:
    """Run the demo, writing its files to `output`, and return the exit status."""
    skip_collection_at_exit()
    ensure_packages(PACKAGES, cache_folder() / "demo")
    has_figure = has_opencv() and not missing_packages(FIGURE_PACKAGES)
    folder = GuardedFolder(output, "demo", WriteGuard(), is_demo_figure)
    if has_figure:
        folder.check(FIGURE_NAME)
    shot_model = ", and TransNetV2 for shots" if has_figure else ""
    click.echo(f"Features of {pluralize(len(VIDEOS), 'short video')}: {MODEL} (ImageNet) on every frame{shot_model}")
    timelines = []
    paths = [packaged_video(name) for name in VIDEOS]
    features = ["timm", "shots", "quality"] if has_figure else ["timm"]
    outcomes = list(extract(paths, features, timm={"model": MODEL}, show_pred=True, output=output, progress=True))
    extracted = {}
    for outcome in outcomes:
        if outcome.features is None:
            print_outcome(outcome)
            return EXIT_FAILED
        extracted[outcome.location, outcome.feature] = outcome.features
    for path in paths:
        results = [extracted[str(path), feature] for feature in features]
        timeline = VideoTimeline(path, *results)
        timelines.append(timeline)
        click.echo("\n".join(["", *describe_timeline(timeline)]))
    if has_figure:
        with folder.write(FIGURE_NAME) as temporary:
            draw_figure(timelines, temporary)
        click.echo(WITH_FIGURE.format(figure=output / FIGURE_NAME))
    else:
        click.echo(WITHOUT_FIGURE)
    embeddings_file = next(file for file in outcomes[0].files if str(file).endswith("_timm.npy"))
    click.echo(CLOSING.format(features=embeddings_file))
    return EXIT_OK


def describe_timeline(timeline: VideoTimeline) -> Iterator[str]:
    """Yield the lines that summarize a video: shots, labels, motion, loudness and similar frames."""
    starts = timeline.frames.start_seconds
    cuts = timeline.cut_seconds
    yield f"{timeline.path.name}: {timeline.end_seconds:.1f} s, {timeline.size}, {timeline.frames.fps:.4g} fps"
    if timeline.shots is not None:
        times = ", ".join(f"{seconds:.2f}" for seconds in cuts)
        where = f": cuts at {times} s" if cuts else ", no cut"
        yield f"  shots    {len(cuts) + 1}{where}"
    frequent = ", ".join(f"{name} {share:.0%}" for name, share in timeline.top_labels.items())
    yield f"  top-1    {frequent} of the frames"
    best = best_label_per_class(timeline.labels)
    confident = ", ".join(
        f"{label.name} (p = {label.probability:.2f}) at {label.start_seconds:.2f} s" for label in best
    )
    yield f"  p ≥ {CONFIDENCE_THRESHOLD}  {confident or 'none'}"
    if timeline.quality is not None:
        measures = timeline.quality.measures
        camera, objects = measures["camera_motion"].mean(), measures["object_motion"].mean()
        yield f"  motion   camera {camera:.3f}, objects {objects:.3f} (shorter sides of the frame per second)"
        if timeline.has_audio:
            yield f"  audio    up to {measures['loudness'].max():.0f} LUFS"
    if pair := most_similar_pair(timeline.similarities, starts, timeline.first_frames):
        first, second, cosine = pair
        where = "in different shots" if cuts else "a second or more apart"
        yield f"  similar  {starts[first]:.2f} s and {starts[second]:.2f} s, {where} (cosine {cosine:.2f})"
