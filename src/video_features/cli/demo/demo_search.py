"""The demo's two searches, and their results: each query's best hit, and its score at every time step."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ...analysis.search.hit_table import Hit
from ...analysis.search.search import search


@dataclass(frozen=True)
class DemoSearch:
    """A model, and what the demo searches for with it.

    Attributes:
        title: How the model is called in the demo's output.
        queries: Sentences, or else frames in the form `a.mp4@2.5`.
    """

    title: str
    feature: str
    model: str
    queries: tuple[str, ...]
    is_by_text: bool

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
    """Search the saved features of `videos`. Any other videos in the folder are ignored."""
    by_name = {video.name: video for video in videos}

    def find_all(*, merge: bool) -> list[Hit]:
        keyword: dict[str, Any] = {"text" if demo.is_by_text else "like": query}
        hits = search(folder, feature=demo.model, top=sys.maxsize, merge=merge, **keyword)
        return [hit for hit in hits if Path(hit.path).name in by_name]

    best_hit = find_all(merge=True)[0]
    steps: dict[Path, list[Hit]] = {video: [] for video in videos}
    for step in sorted(find_all(merge=False), key=lambda hit: hit.start_seconds):
        steps[by_name[Path(step.path).name]].append(step)
    return QueryResult(demo.describe_query(query), by_name[Path(best_hit.path).name], best_hit, steps)
