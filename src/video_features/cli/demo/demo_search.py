"""The demo's two searches, and their results: each query's best hit, and its score at every time step."""

import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from ...analysis.search.hit_table import Hit
from ...analysis.search.search import search

if TYPE_CHECKING:
    from ...models.extractor import Extractor


@dataclass(frozen=True)
class DemoSearch:
    """A model, and what the demo searches for with it.

    Attributes:
        title: The model's display name in the demo's output.
        queries: Text queries if `is_by_text`. Otherwise, example frames as VIDEO@SECONDS, such as `a.mp4@2.5`.
        extractor: The loaded model that embeds the queries. By default, `search` loads the model.
    """

    title: str
    feature: str
    model: str
    queries: tuple[str, ...]
    is_by_text: bool
    extractor: Extractor | None = None

    def describe_query(self, query: str) -> str:
        if self.is_by_text:
            return f'"{query}"'
        name, _, seconds = query.partition("@")
        return f"frames like {name} at {seconds} s"


TEXT_SEARCH = DemoSearch(
    title="CLIP ViT-B/32",
    feature="clip",
    model="ViT-B/32",
    queries=("a taxi sign on the roof of a car", "a bicycle leaning against a wall", "a cartoon rabbit in a meadow"),
    is_by_text=True,
)
EXAMPLE_SEARCH = DemoSearch(
    title="ResNet-18",
    feature="timm",
    model="resnet18.a1_in1k",
    queries=("bikes.mp4@4.5", "bikes.mp4@8.5", "bigbuckbunny.mp4@3"),
    is_by_text=False,
)


@dataclass(frozen=True)
class QueryResult:
    """The result of one query.

    Attributes:
        video: The video of the best hit.
        steps: Each video's time steps in temporal order, with their scores.
    """

    title: str
    video: Path
    best_hit: Hit
    steps: Mapping[Path, Sequence[Hit]]


def run_query(demo: DemoSearch, query: str, folder: Path, videos: Sequence[Path]) -> QueryResult:
    """Search the saved features of `videos`. Any other videos in the folder are ignored.

    Returns the best hit, and the scores of all time steps of each video.
    """
    by_path = {video.resolve(): video for video in videos}
    text: str | None = query
    example = None
    if not demo.is_by_text:  # the query is an example frame, such as `a.mp4@2.5`
        name, _, seconds = query.partition("@")
        path = next(video for video in videos if video.name == name)  # the folder may have other videos of that name
        text, example = None, f"{path}@{seconds}"

    def find_all(*, merge: bool) -> list[tuple[Path, Hit]]:
        """Return each hit with its video, best first."""
        hits = search(folder, text, like=example, feature=demo.extractor or demo.model, top=sys.maxsize, merge=merge)
        paths = [Path(hit.path).resolve() for hit in hits]
        return [(by_path[path], hit) for path, hit in zip(paths, hits, strict=True) if path in by_path]

    best_video, best_hit = find_all(merge=True)[0]
    steps: dict[Path, list[Hit]] = {video: [] for video in videos}
    for video, step in find_all(merge=False):
        steps[video].append(step)
    for video_steps in steps.values():
        video_steps.sort(key=lambda step: step.start_seconds)
    return QueryResult(demo.describe_query(query), best_video, best_hit, steps)
