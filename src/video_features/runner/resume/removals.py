"""What `prune` removes. Deciding changes nothing: `--dry-run` prints the removals, and `runner/prune.py` makes them.

An output is removed if its video is gone and no existing file needs the output. A rename never removes an output that
the user has named or copied. In a copy of a project, the stale duplicates of the run's models and inputs go too.
"""

import logging
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from ...errors import escape_unprintable
from ...media.video_spec import Video
from ...outputs.readers.base import SavedOutput
from ...outputs.readers.index import OutputIndex
from ...outputs.readers.videos.name_origins import may_have_default_name
from ...outputs.readers.videos.relation import Relation, compare_contents
from ...outputs.readers.videos.saved_videos import SavedSource, can_replace
from ...outputs.source_metadata import SourceMetadata
from ...storage.paths.locations import Location, is_remote, local_address, to_local_path
from ...storage.paths.member_paths import get_holding_file
from ..run_context import RunContext
from .prune_scope import PruneScope

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class Removal:
    """The outputs of a file that is gone.

    Attributes:
        gone: The file that must still be missing when the outputs are removed. Usually this is `source`. If the video
            was renamed and then deleted, it is the file under the video's last name.
        replacements: Equivalent outputs that belong to existing copies of the video, and make `outputs` redundant.
        is_episode: Whether an episode has left its dataset's tables. Its file may still exist.
        is_duplicate: Whether the outputs are `SavedVideo.stale_duplicates`. Their file still exists.
    """

    source: SavedSource
    gone: SavedSource
    outputs: list[SavedOutput] = field(default_factory=list)
    replacements: list[SavedOutput] = field(default_factory=list)
    is_episode: bool = False
    is_duplicate: bool = False

    @property
    def reason(self) -> str:
        """A description for the log, such as `a (clip, shots): /videos/a.mp4 is gone`."""
        names = " and ".join(dict.fromkeys(output.name for output in self.outputs))
        features = ", ".join(dict.fromkeys(output.feature for output in self.outputs))
        if self.is_episode:
            return escape_unprintable(f"{names} ({features}): no longer in the dataset")
        if self.is_duplicate:
            return escape_unprintable(f"{names} ({features}): a stale duplicate of {self.replacements[0].name}")
        verb = "has moved" if self.source.is_former else "is gone"
        return escape_unprintable(f"{names} ({features}): {self.source.path} {verb}")


def count_removed_videos(removals: Iterable[Removal]) -> int:
    removals = [removal for removal in removals if not removal.is_duplicate]  # their videos keep their outputs
    return len({removal.outputs[0].name if removal.is_episode else removal.source.path for removal in removals})


def decide_removals(index: OutputIndex, scope: PruneScope) -> list[Removal]:
    """Return the removals for videos that were deleted or renamed.

    An output is kept if an existing file may have the same content and has no equivalent output of its own.
    """
    sources_by_path = defaultdict[str, list[SavedSource]](list)
    for video in index.videos:
        sources_by_path[video.path] += video.sources

    removals = []
    for video in index.videos:
        # `video.sources` has the files under which the video was extracted, starting with its latest name.
        is_deleted = video.is_missing and scope.is_gone(video.sources[0])
        for source in video.sources:
            if is_deleted:
                removal = Removal(source, gone=video.sources[0])
            elif source.is_former and scope.is_gone(source):  # the video was renamed
                removal = Removal(source, gone=source)
            else:
                continue
            copy_paths = scope.find_files(source.metadata)
            if copy_paths is None:  # the folders cannot be read, so any file may still need these outputs
                continue
            if not is_deleted:
                copy_paths.add(video.path)  # the file under the new name counts as a copy
            outputs_by_copy = [_list_own_outputs(sources_by_path[path], source.metadata) for path in copy_paths]
            add_replaceable_outputs(removal, outputs_by_copy, is_renamed=not is_deleted)
            if removal.outputs:
                removals.append(removal)
    return removals


def decide_duplicate_removals(
    index: OutputIndex, context: RunContext, inputs: Iterable[Video], folders: Sequence[Location]
) -> list[Removal]:
    """Return the removals for the stale duplicates that a run's models have for the files among its `inputs`."""
    videos = [video for video in index.videos if video.stale_duplicates and not video.is_missing]
    if not videos:
        return []
    labels = {provenance.model_label for provenance in context.provenance.values()}
    local_inputs = [video for video in inputs if not video.is_in_memory and not is_remote(video.path)]
    input_paths = {local_address(to_local_path(video.path), folders) for video in local_inputs}
    removals = []
    for video in videos:
        if video.path not in input_paths and get_holding_file(video.path) not in input_paths:
            continue
        for source in video.sources:
            for output in source.outputs:
                if output in video.stale_duplicates and output.model_label in labels:
                    replacements = [video.stale_duplicates[output]]
                    removals.append(Removal(source, source, [output], replacements, is_duplicate=True))
    return removals


def _list_own_outputs(sources: Iterable[SavedSource], content: SourceMetadata) -> list[SavedOutput]:
    """Return the up-to-date outputs of the `sources` that may have this content. All sources share one path."""
    outputs: list[SavedOutput] = []
    for source in sources:
        if source.is_former or compare_contents(source.metadata, content, in_full=False) is Relation.REPLACED:
            continue
        if not source.verified_relation.may_have_changed:
            outputs += source.outputs
    return outputs


def add_replaceable_outputs(
    removal: Removal, outputs_by_copy: Sequence[Sequence[SavedOutput]], *, is_renamed: bool
) -> None:
    """Add each output of the gone file to the removal, if every existing copy of the file has an equivalent output."""
    for output in removal.source.outputs:
        if is_renamed and not may_have_default_name(output):
            log.debug("Keeping %s (%s): it may be the user's copy or ID", output.name, output.feature)
            continue
        replacements = []
        for own_outputs in outputs_by_copy:
            replacement = next((own for own in own_outputs if can_replace(own, output)), None)
            if replacement is not None:
                replacements.append(replacement)
        every_copy_has_replacement = len(replacements) == len(outputs_by_copy)  # also true without copies
        if every_copy_has_replacement:
            removal.outputs.append(output)
            removal.replacements.extend(replacements)
        else:
            log.debug("Keeping %s (%s): an existing file may have no other", output.name, output.feature)
