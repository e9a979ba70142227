"""`OutputIndex`: the reader through which every command and the viewer access an output folder."""

import logging
import math
import os
from collections import defaultdict
from collections.abc import Callable, Collection, Container, Iterable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, lru_cache
from operator import attrgetter
from os import PathLike, fspath
from pathlib import Path

from ..._utils.data_frames import COLUMN_HINT, reject_data_frame
from ..._utils.hints import names_unsupported_libraries
from ...errors import OutputError, SettingsError, escape_unprintable, pluralize, short_repr
from ...media.timeline.segments import Segment
from ...messages import Setting, shell_quote, to_message
from ...results import Features
from ...results.selectors import name_models, suggest_selector
from ...settings.parsing import check_not_empty
from ...storage.paths.locations import Location, display_location, parse_location
from ..comparison.comparer import find_conflicts
from ..comparison.explain import name_variants
from ..comparison.one_kind import check_one_kind, group_by_kind
from ..comparison.policies import INTERCHANGE
from ..source_metadata import segment_as_json
from .base import SavedOutput
from .feature_set import FeatureSet
from .layouts.discovery import list_outputs
from .omissions import Omissions
from .unfinished_videos import UnfinishedVideo, UnfinishedVideos, describe_count, iter_unfinished_videos
from .videos.name_origins import find_output_root
from .videos.output_listing import OutputListing
from .videos.project_copies import find_deleted_from_copy
from .videos.relation import get_fingerprint
from .videos.saved_videos import SavedVideo, locate_video
from .videos.video_names import Match, VideoNames, list_lookup_names

log = logging.getLogger(__name__)

CHANGED_WARNING = "%s: changed since extraction; run `extract --overwrite` on it"
NO_OUTPUTS_HINT = "if it holds videos, first run `extract` on them, and pass its output folder here"
MAX_SINGLE_LOOKUPS = 100  # for more names than this, indexing all videos is faster than looking up each name


@names_unsupported_libraries
def open_index(folder: str | PathLike[str], *, strict: bool = False) -> OutputIndex:
    """List the videos and features in an output folder, as every command sees them. No arrays are read.

    Logs a warning if the folder has no outputs, or if outputs are left out because they are broken links, unreadable,
    damaged or without their JSON files. Another warning names videos that have failed or are not extracted yet.

    Examples:
        ```python
        index = open_index("features")
        video = index.find("a.mp4")
        print(video.path, video.is_missing, list(video.outputs))
        features = index.load(video, "clip")
        ```

    Args:
        folder: The `output` of one or more runs, or a folder inside it, in any format. A local path or a URL.
        strict: Raise an error if anything is left out because it is unreadable, damaged or a broken link. Outputs that
            are still being written, and so have no JSON file yet, are no error. Damage inside an array shows only when
            the array is loaded.

    Raises:
        OutputError: The folder does not exist or cannot be read or, with `strict`, a part of it cannot.
    """
    omissions = Omissions()
    index = _open_and_report(folder, omissions, strict=strict)
    num_reported = omissions.count_outputs()  # their videos count as unfinished too
    if not num_reported or len(index.list_unfinished(index.features)) > num_reported:
        index.warn_about_unfinished()
    return index


def open_any_folder(folder: str | PathLike[str]) -> OutputIndex:
    """Like `open_index`, for a command that accepts an empty folder, and reports unfinished videos by itself."""
    return _open_and_report(folder, Omissions(), strict=False)


def _open_and_report(folder: str | PathLike[str], omissions: Omissions, *, strict: bool) -> OutputIndex:
    index = _list_folder(folder, omissions)
    if strict:
        omissions.raise_if_incomplete()
    omissions.report(is_fatal=False)
    index.warn_about_stale_duplicates()
    if not index.listing.outputs and not omissions.list_warnings():
        cause = f"{escape_unprintable(index.name)}: no finished outputs were found in this folder or below it"
        log.warning(to_message(cause, hints=[NO_OUTPUTS_HINT]))
    return index


def load_index(folder: str | PathLike[str]) -> OutputIndex:
    """Like `open_index`, for a command that needs outputs, and explains by itself that a folder has none.

    Raises OutputError if the folder does have outputs, but all of them are broken links, damaged or without sidecars.
    """
    omissions = Omissions()
    index = _list_folder(folder, omissions)
    omissions.report(is_fatal=not index.listing.outputs)
    index.warn_about_stale_duplicates()
    return index


def _list_folder(folder: str | PathLike[str], omissions: Omissions) -> OutputIndex:
    check_not_empty(Setting("folder"), fspath(folder))
    root = parse_location(folder)
    return OutputIndex(root, list_outputs(root, omissions=omissions))


class OutputIndex:
    """The videos and features that an output folder held when `open_index` was called.

    `"a.mp4" in index` is True if a video has any saved features. It accepts the names that `find` accepts. The video
    files are looked up on disk only when they are needed.

    Attributes:
        root: The folder or URL.
    """

    def __init__(self, root: Location, outputs: Sequence[SavedOutput]) -> None:
        self.root = root
        self.listing = OutputListing(root, outputs)
        self._checked_labels = set[str]()

    @cached_property
    def _names(self) -> VideoNames:
        return VideoNames(self.listing.group_all())

    def _get_names_near(self, name: str) -> VideoNames:
        """Return a name matcher for only the videos that `name` may refer to. Indexing all videos would be slower."""
        if self.listing.is_complete:  # all outputs are already grouped by video, so use the full matcher
            return self._names
        lookup = self.listing.lookup
        positions = lookup.find_names(list_lookup_names(name))  # indices of the candidate outputs
        file = get_fingerprint(os.path.expanduser(name))  # noqa: PTH111
        if file is not None and not lookup.find_recorded_path(file.identity.address):
            # The file may have been extracted through a symlink with another name.
            positions += lookup.find_size_and_time(file.size_bytes, file.modified_ns)
        videos = self.listing.list_videos(positions)
        if self.listing.is_complete:  # `list_videos` groups all outputs if there are many candidates
            return self._names
        return VideoNames(videos)

    def __repr__(self) -> str:
        videos = pluralize(len(self.listing.group_all()), "video")
        return f"OutputIndex({self.name!r}, {videos}, features={self.features})"

    def __contains__(self, video: str | PathLike[str] | SavedVideo) -> bool:
        if isinstance(video, SavedVideo):
            video = video.path
        return bool(self._match(fspath(video)).videos)

    @property
    def name(self) -> str:
        """The folder, for messages."""
        return display_location(self.root)

    @cached_property
    def videos(self) -> list[SavedVideo]:
        """The videos, sorted by path and start time. A renamed video appears once, under its current path."""
        return sorted(
            self.listing.group_all(), key=lambda video: (video.path, video.segment.start if video.segment else 0)
        )

    @property
    def features(self) -> list[str]:
        """What was extracted: one label for each feature and model, such as `clip ViT-B/32`."""
        return list(self._feature_sets)

    @cached_property
    def outputs(self) -> list[SavedOutput]:
        """All outputs, in file order. Copies that remain under the old name of a renamed video are left out."""
        return self._in_file_order(output for video in self.listing.group_all() for output in video.all_outputs)

    @cached_property
    def former_outputs(self) -> list[SavedOutput]:
        """The outputs that remain under the old names of renamed videos. Their metadata has the old video paths."""
        outputs: list[SavedOutput] = []
        for video in self.listing.group_all():
            if not video.former_outputs:
                continue
            versions = {output.version for output in video.former_outputs}
            for source in video.sources:
                outputs += (output for output in source.outputs if output.version in versions)
        return self._in_file_order(outputs)

    def find(self, video: str | PathLike[str]) -> SavedVideo:
        """Look up a video by its path, the last components of its path, or its output name.

        Args:
            video: Such as `/data/day1/a.mp4`, `day1/a.mp4`, `a`, or `a.mp4 [1-3 s]` for a time range that was extracted
                by itself. Paths and names from before a move still match.

        Raises:
            SettingsError: Several videos match.
            OutputError: No video matches. If the video has failed or is pending, the message gives the reason.
        """
        return self._find(fspath(video))

    def _find(self, name: str, feature: str | None = None) -> SavedVideo:
        """Like `find`. `feature` only chooses the reason for the error."""
        videos = self.match_paths([name])[name]
        if not videos:
            reason = self.explain_missing(name, feature)
            if reason is not None:
                raise OutputError(f"{self.name}: {reason}")
            examples = self.listing.list_videos([0] if self.listing.outputs else [])
            example = f", only of other videos, such as {examples[0].path}" if examples else ""
            raise OutputError(f"{self.name}: has no features of {display_location(name)}{example}")
        first, *others = prefer_entire_videos(videos)
        if others:
            raise SettingsError(f"{display_location(name)} may be {first.name} or {others[0].name}; use one of these")
        return first

    def match(self, name: str) -> Match:
        """Return all videos that a path or an ID may mean. Warns if an output name fits other videos too."""
        match = self._match(name)
        _warn_about_namesakes({name: match})
        return match

    def _match(self, name: str) -> Match:
        match = self._get_names_near(name).match(name)
        # If only the end of the path matched, check against all videos, whose folders may show that the match is wrong.
        return self._names.match(name) if match.is_foreign else match

    def match_all(self, names: Iterable[str]) -> dict[str, Match]:
        """Like `match`, for many names at once, such as the path column of a table. Logs at most one warning."""
        reject_data_frame("names", names, COLUMN_HINT)
        matches = self._match_all(list(names))
        _warn_about_namesakes(matches)
        return matches

    def _match_all(self, names: list[str]) -> dict[str, Match]:
        if len(names) <= MAX_SINGLE_LOOKUPS and not self.listing.is_complete:
            matches = {name: self._match(name) for name in names}
            if not any(match.is_foreign for match in matches.values()):
                return matches
        return self._names.match_all(names)

    def match_paths(self, paths: Iterable[str]) -> dict[str, list[SavedVideo]]:
        """Return the saved videos for each path or ID in a table.

        A list is empty if nothing matches, and has several items if time ranges of the video were extracted separately.
        Logs one warning if paths match only by their last components, as `/old/a.mp4` matches `/new/a.mp4`. Raises
        SettingsError for an ambiguous path.
        """
        reject_data_frame("paths", paths, COLUMN_HINT)
        videos_by_path: dict[str, list[SavedVideo]] = {}
        partial_matches: dict[str, str] = {}  # {video's path: the table's path that shares only its end}
        for path, match in self.match_all(paths).items():
            match.check_unambiguous(path)
            videos_by_path[path] = match.videos
            if not match.is_foreign:
                continue
            # Only the last components match. Two different paths must not claim one video in this way.
            video = match.videos[0].path
            displayed = display_location(path)
            first_match = partial_matches.setdefault(video, displayed)
            if first_match != displayed:
                raise SettingsError(
                    f"{first_match} and {displayed} may both be {video}; use that path, "
                    "and remove the rows with the other name"
                )
        if partial_matches:
            video, path = map(escape_unprintable, min(partial_matches.items()))
            log.warning(
                "guessing for %s without saved features: for example, %s gets the features of %s, whose path ends the "
                "same way; if these are different videos, extract the first one or leave it out",
                pluralize(len(partial_matches), "path"),
                path,
                video,
            )
        return videos_by_path

    def load(
        self,
        video: SavedVideo | str | PathLike[str],
        feature: str | None = None,
        *,
        start_seconds: float | None = None,
        end_seconds: float | None = None,
    ) -> Features:
        """Load the features of one video.

        Args:
            video: One of `videos`, or a name that `find` accepts.
            feature: A label in `features`, a feature, a model or a well-known name. Not needed if there is only one.
            start_seconds: The start of a time range. Time steps are selected as in `table` and `classify`; see
                `rule="midpoint"` of `Features.between`.
            end_seconds: The end of the range. By default, the end of the video.

        Raises:
            SettingsError: The name or the feature is ambiguous, or the range is empty.
            OutputError: There is no such output, it is damaged, or the model's outputs have different settings.
        """
        if not isinstance(video, SavedVideo):
            video = self._find(fspath(video), feature)
        outputs = [output for output in video.outputs.values() if output.matches(feature)]
        if not outputs:
            selectors = (suggest_selector(output.feature, output.model_name) for output in video.outputs.values())
            available = ", ".join(selectors)
            reason = self.explain_missing(video.path, feature)
            if reason is not None:
                raise OutputError(f"{self.name}: {reason}", hints=[f"it has features of {available}"])
            raise OutputError(f"{self.name}: no outputs of {short_repr(feature)} for {video.name}, only of {available}")
        if len(outputs) > 1:
            choices = " or ".join(f"feature={name!r}" for name in name_models(one.model_label for one in outputs))
            raise SettingsError(f"{self.name} has several features of {video.name}; choose one with {choices}")
        self.check_one_kind(outputs[0].model_label)
        warn_if_changed(outputs[0])
        features = outputs[0].load().with_name(outputs[0].name)
        if start_seconds is None and end_seconds is None:
            return features
        end_seconds = math.inf if end_seconds is None else end_seconds
        return features.between(start_seconds or 0, end_seconds, rule="midpoint")

    def select(self, feature: str | None = None) -> dict[str, FeatureSet]:
        """Return the outputs of each model that `feature` names, by label. A set has at most one output per video."""
        return {label: one for label, one in self._feature_sets.items() if one.videos[0].matches(feature)}

    def select_embeddings(self, feature: str | None = None, key: str | None = None) -> dict[str, FeatureSet]:
        """Return the outputs of `feature` that have embeddings, by model. Raises OutputError if there are none.

        A model that also has an array of the shape of optical flow is returned only if no other model is. Its array
        `key`, or else its default array, must have embeddings.
        """
        selected = self.select(feature)
        embeddings = _keep_embeddings(selected)
        if not embeddings:
            embeddings = _keep_embeddings(selected, lambda output: output.has_embeddings_beside_flow(key))
        if embeddings:
            return embeddings
        # The rest only chooses the most helpful error message.
        usable_models = name_models(_keep_embeddings(self._feature_sets))
        unusable = " and ".join(dict.fromkeys(feature_set.videos[0].feature for feature_set in selected.values()))
        if unusable and usable_models:
            raise OutputError(
                f"{self.name}: the outputs of {unusable} have no embeddings; choose {' or '.join(usable_models)}"
            )
        if unusable:
            raise OutputError(
                f"{self.name}: no saved features with embeddings, only {unusable}; first extract some from the videos, "
                "for example with `video-features extract dinov2`"
            )
        if usable_models:
            raise OutputError(f"{self.name}: no outputs of {feature!r}, only of {', '.join(usable_models)}")
        raise OutputError(
            f"{self.name}: no saved features with embeddings; if these are videos, first run "
            "`video-features extract` on them (for FVD, `extract --recipe fvd`), and pass its output folder here"
        )

    def get_by_path(self, path: str, segment: Segment | None, id: str | None = None) -> SavedVideo | None:
        """Return the video that was extracted from exactly this absolute path or URL and time range, or None."""
        at_path = self._get_names_near(path).match_recorded(path)
        videos = [video for video in at_path if _is_same_range(video.segment, segment)]
        if len(videos) > 1 and id is not None:
            with_id = [video for video in videos if any(output.entry.stem == id for output in video.all_outputs)]
            videos = with_id or videos
        return videos[0] if videos else None

    def has_videos_below(self, folder: Path) -> bool:
        return str(folder.resolve()) in self._folders

    @cached_property
    def _folders(self) -> set[str]:
        """All folders that contain a video, directly or in a subfolder."""
        parents = {os.path.dirname(video.path) for video in self.listing.group_all()}  # noqa: PTH120  # a Path is slower
        return {str(folder) for parent in parents for folder in (Path(parent), *Path(parent).parents)}

    def list_unfinished(self, labels: Collection[str]) -> list[UnfinishedVideo]:
        """Return the videos of the logged runs that lack a model's output: failed, not applicable or pending."""
        return list(iter_unfinished_videos(self.root, self, labels.__contains__))

    @cached_property
    def unfinished(self) -> UnfinishedVideos:
        """The unfinished videos of all models, including models without any output. The run log is read once."""
        return UnfinishedVideos(iter_unfinished_videos(self.root, self, lambda label: True))

    def explain_missing(self, name: str, feature: str | None = None) -> str | None:
        """Return why a video has no output of `feature`, or None if no logged run was given that video."""
        unfinished = [one for one in self.unfinished.find(name) if one.matches(feature)]
        if not unfinished:
            return None
        if len({one.video.location for one in unfinished}) > 1:
            return f"no features for {describe_count(unfinished)}"
        causes = "; ".join(dict.fromkeys(one.describe_cause() for one in unfinished))
        return escape_unprintable(f"has no features of {unfinished[0].video.location} ({causes})")

    def find_unfinished(self, label: str) -> dict[str, str]:
        """Return the unfinished videos of a model, as `{location: why it has no output}`."""
        reasons: dict[str, str] = {}
        for one in self.list_unfinished([label]):
            reasons.setdefault(one.video.location, one.reason)
        return reasons

    def list_unfinished_paths(self) -> list[str]:
        """Return the paths of the unfinished videos of all models that have outputs."""
        return sorted({display_location(one.video.path) for one in self.list_unfinished(self.features)})

    def describe_unfinished(self, labels: Collection[str], omit: Container[UnfinishedVideo] = ()) -> list[str]:
        """Return one warning if a result lacks videos of the logged runs, except those that the caller reports."""
        unfinished = [one for one in self.list_unfinished(labels) if one not in omit]
        if not unfinished:
            return []
        status = escape_unprintable(f"`video-features status {shell_quote(self.name)}`")
        return [f"no features for {describe_count(unfinished)}; see {status}"]

    def warn_about_unfinished(self, labels: Collection[str] | None = None) -> None:
        """Log the warning of `describe_unfinished`. By default, it covers all models that have outputs."""
        if labels is None:
            labels = {output.model_label for output in self.listing.outputs}
        for warning in self.describe_unfinished(labels):
            log.warning("%s", warning)

    def get_video(self, output: SavedOutput) -> SavedVideo:
        """Return the video that an output of this index belongs to."""
        return self.listing.get_video(output)

    def without_stray_arrays(self, *, of_any_model: bool = False) -> OutputIndex:
        """Return an index without stray arrays, and log a warning if there are any.

        A stray array has no metadata that names its video, although other outputs of the same model do. With
        `of_any_model`, those other outputs may be from any model.
        """
        models_with_metadata = {output.model_label for output in self.listing.outputs if output.entry.names_video}
        kept, strays = [], []
        for output in self.listing.outputs:
            expects_metadata = (
                bool(models_with_metadata) if of_any_model else output.model_label in models_with_metadata
            )
            if expects_metadata and not output.entry.names_video:
                strays.append(output)
            else:
                kept.append(output)
        if not strays:
            return self
        count, file = pluralize(len(strays), "output"), display_location(strays[0].files[0])
        log.warning("skipping %s without metadata, such as %s in %s", count, strays[0].name, file)
        return OutputIndex(self.root, kept)

    def warn_about_missing(self) -> None:
        """Log one warning if any video is missing, and one for those that only the original of a copy still has."""
        paths = {video.path for video in self.listing.iter_displaced_videos() if video.is_missing}
        if paths:
            advice = "their saved features are used, and `extract` finds videos that have moved"
            log.warning("%s: not found; %s", describe_paths(paths), advice)
        self.warn_about_deleted_from_copy()

    def warn_about_deleted_from_copy(self) -> None:
        """Log one warning if videos were deleted from a copy of a project, and so have their original paths again."""
        originals = find_deleted_from_copy(self.listing)
        if originals:
            log.warning(
                "%s: not found in this copy, so the original is listed instead, as %s",
                describe_paths(originals),
                escape_unprintable(originals[min(originals)]),
            )

    def warn_about_changed(self) -> None:
        """Log one warning if a quick check shows that videos have changed since extraction.

        This is for results that consist of the features. One that points at the files uses `ReplacedVideos`.
        """
        changed = (video.find_changed_path(in_full=False) for video in self.listing.iter_possibly_changed_videos())
        paths = {path for path in changed if path is not None}
        if paths:
            log.warning(CHANGED_WARNING, describe_paths(paths))

    def warn_about_stale_duplicates(self) -> None:
        """Log one warning if runs in a copy of the project have saved outputs again under a second name."""
        duplicates = self.listing.find_stale_duplicates()
        if duplicates:
            stale, current = min(duplicates.items(), key=lambda pair: pair[0].name)
            cause = (
                f"{self.name}: ignoring {pluralize(len(duplicates), 'stale duplicate')} from before the project was "
                f"copied, such as {stale.name}, which is also saved as {current.name}"
            )
            log.warning("%s; to remove them, rerun their command as `extract --prune`", escape_unprintable(cause))

    def check_one_kind(self, label: str) -> None:
        """Raise OutputError unless a model's outputs hold one kind of value, so that no settings have to be chosen."""
        if label in self._checked_labels:
            return
        if not self._has_single_settings(label):
            self.check_no_choice(label)
            positions = [position for position, one in enumerate(self.listing.outputs) if one.model_label == label]
            check_one_kind(list(self.listing.iter_current_outputs(positions)), self.name)
        self._checked_labels.add(label)

    def check_no_choice(self, label: str) -> None:
        """Raise OutputError if a video has outputs of a model with different settings."""
        if not self._has_single_settings(label):
            for outputs in self.listing.iter_repeated_outputs(label):
                check_one_kind(outputs, self.name, INTERCHANGE)

    def _has_single_settings(self, label: str) -> bool:
        first, *others = self.listing.kinds[label]
        return not any(find_conflicts(other, first, INTERCHANGE) for other in others)

    def split_by_settings(self, feature_set: FeatureSet) -> dict[str, FeatureSet]:
        """Return a set for each of the settings with which separate runs have extracted the same videos.

        The keys name the settings that differ, as in `fps=1`. If there is nothing to choose, the only key is "".
        """
        label = feature_set.provenance.model_label
        with suppress(OutputError):
            self.check_no_choice(label)
            return {"": feature_set}
        outputs = [output for output in self.outputs if output.model_label == label and output.num_steps]
        groups = group_by_kind(outputs, INTERCHANGE, find_output_root)
        provenances = [check_one_kind(group, self.name) for group in groups]
        by_name = {}
        for name, group in zip(name_variants(provenances), groups, strict=True):
            by_video = defaultdict[SavedVideo, list[SavedOutput]](list)
            for output in group:
                by_video[self.get_video(output)].append(output)
            for repeated in by_video.values():
                check_one_kind(repeated, self.name, INTERCHANGE)
            by_name[name] = replace(
                feature_set, videos=[first for first, *_ in by_video.values()], check_no_choice=None
            )
        return by_name

    @cached_property
    def _feature_sets(self) -> dict[str, FeatureSet]:
        by_label: dict[str, list[SavedOutput]] = {}
        for output in self._in_file_order(
            output for video in self.listing.group_all() for output in video.outputs.values()
        ):
            by_label.setdefault(output.model_label, []).append(output)
        return {
            label: FeatureSet(self.root, outputs, self.list_unfinished, self.check_no_choice)
            for label, outputs in by_label.items()
        }

    def _in_file_order(self, outputs: Iterable[SavedOutput]) -> list[SavedOutput]:
        return sorted(outputs, key=self.listing.get_position)


def warn_if_changed(output: SavedOutput) -> None:
    """Warn if an output's video has changed. Warns only once, because a program may load it in every epoch."""
    if output.stored_metadata is not None:
        location = locate_video(output.stored_metadata.source, output.local_folder, in_full=False)
        if location.relation.may_have_changed:
            _warn_once(CHANGED_WARNING % location.path)


def _warn_about_namesakes(matches: dict[str, Match]) -> None:
    """Warn if a name matched one video's output name, but also fits the file name of another video."""
    shared = [(name, match.videos[0], match.namesake) for name, match in matches.items() if match.namesake]
    if shared:
        name, video, namesake = shared[0]
        others = f" (like {pluralize(len(shared) - 1, 'other name')})" if len(shared) > 1 else ""
        _warn_once(
            f"{name!r} fits several videos{others}: using {video.path}, which has this output name, and not "
            f"{namesake.path}; give a path to choose one"
        )


@lru_cache(maxsize=4096)
def _warn_once(message: str) -> None:
    log.warning("%s", escape_unprintable(message))


def prefer_entire_videos(videos: Sequence[SavedVideo]) -> list[SavedVideo]:
    """Leave out the time ranges of a video if the entire video is among the matches too."""
    return [video for video in videos if video.segment in (None, Segment())] or list(videos)


def _is_same_range(first: Segment | None, second: Segment | None) -> bool:
    return first is second or segment_as_json(first) == segment_as_json(second)  # as they are stored, as floats


def _keep_embeddings(
    feature_sets: dict[str, FeatureSet], has_embeddings: Callable[[SavedOutput], bool] = attrgetter("has_embeddings")
) -> dict[str, FeatureSet]:
    kept = {}
    for label, feature_set in feature_sets.items():
        # Decide per model. One video's array may have the shape of flow by chance, like the keypoints of two people.
        if any(map(has_embeddings, feature_set.videos)):
            outputs = [output for output in feature_set.videos if output.num_steps]
            kept[label] = replace(feature_set, videos=outputs)
    return kept


def describe_paths(paths: Collection[str]) -> str:
    others = f" (and {pluralize(len(paths) - 1, 'other video')})" if len(paths) > 1 else ""
    return escape_unprintable(min(paths)) + others
