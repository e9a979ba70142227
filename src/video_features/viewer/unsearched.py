"""What a search or a comparison has left out, as sentences for the user."""

from collections.abc import Sequence

from ..analysis.search.folder_items import FeatureItem, VideoItem
from ..errors import escape_unprintable, pluralize
from ..messages import shell_quote
from ..outputs.readers.feature_set import name_text_models
from .folder_contents import FolderContents


def describe_unsearched(contents: FolderContents, searched: Sequence[FeatureItem]) -> list[str]:
    """Return the videos that a search of these outputs lacks, by cause, as `search` reports them."""
    models = {item.model for item in searched}
    causes = contents.index.describe_unfinished(models)
    unusable = describe_unusable(contents, searched)
    if unusable is not None:
        causes.append(unusable)
    spaces = {item.space for item in searched}
    different = [video for video in contents.videos.values() if _has_only_other_spaces(video, models, spaces)]
    if different:
        causes.append(f"features with other weights or settings of {_count_videos(different)}")
    without_metadata = sum(item.metadata is None for item in contents.features.values())
    if without_metadata:
        causes.append(f"{pluralize(without_metadata, 'output')} without metadata that names the model or the video")
    return [f"Not searched: {cause}." for cause in causes]


def describe_unsearched_texts(contents: FolderContents) -> list[str]:
    """Name the models whose texts are not searched, such as captions beside transcripts."""
    with_texts = {item.model for item in contents.features.values() if item.output.has_model_texts}
    others = sorted(with_texts - {item.model for item in contents.transcripts})
    return [
        escape_unprintable(
            f"Not searched: the texts of {name}. Start the viewer with {shell_quote('--feature', name)}."
        )
        for name in name_text_models(others)
    ]


def describe_unusable(contents: FolderContents, items: Sequence[FeatureItem]) -> str | None:
    """Count the videos whose outputs of the same models are left out, if there are any."""
    models = {item.model for item in items}

    def has_unusable(video: VideoItem) -> bool:
        damaged = {item.model for item in video.features if contents.inspector.get_damage(item)}
        return not models.isdisjoint(video.unusable_models | damaged)

    videos = list(filter(has_unusable, contents.videos.values()))
    return f"damaged or outdated features of {_count_videos(videos)}" if videos else None


def _has_only_other_spaces(video: VideoItem, models: set[str], spaces: set[str]) -> bool:
    own = {item.space for item in video.features if item.model in models and item.output.entry.num_steps}
    return bool(own) and own.isdisjoint(spaces)


def _count_videos(videos: Sequence[VideoItem]) -> str:
    return f"{pluralize(len(videos), 'video')}, such as {escape_unprintable(videos[0].name)}"
