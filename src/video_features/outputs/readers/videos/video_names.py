"""`VideoNames`: resolves a path or an ID to a saved video, or to a file in a list, for all commands.

The first matching rule decides. For a video at `/data/day1/a.mp4` with the output name `a`:

    its path                     /data/day1/a.mp4, also relative or through a link
    an output name               a, also the name before a rename, and with the video's suffix
    a former path                /old/day1/a.mp4
    the end of its path          day1/a.mp4, a.mp4, day1/a; then the end of a former path
    another suffix               a.mkv
    a WebDataset key             a, for 0.tar/a.video.mp4
    a path of another machine    D:\\archive\\day1\\a.mp4, by the longest common end

If the path exists and holds a different file, it never matches by name. Nor does a path whose folders contradict the
video's. All folders of a relative path must agree. An absolute path may start with another machine's mount point, so
only its last folder must agree. But `D:\\rat2\\day1\\a.mp4` does not match `/data/rat1/day1/a.mp4`, because the
folders differ only in a number, and neither do paths in different splits. Folders with other names contradict each
other if the table, the other videos or the disk show that both exist. A member of an archive also matches the paths
that it would have after unpacking.
"""

import math
import os
import posixpath
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from itertools import tee
from pathlib import PurePath
from unicodedata import normalize
from urllib.parse import unquote

from ....errors import SettingsError, pluralize
from ....media.identification.fingerprint import Fingerprint
from ....media.timeline.segments import Segment
from ....media.video_spec import TIME_RANGE_PATTERN
from ....storage.paths.locations import (
    URL_PREFIX,
    absolute_path,
    canonical_location,
    display_location,
    is_absolute_anywhere,
    is_http_url,
    is_remote,
    local_address,
    to_local_path,
)
from ....storage.paths.member_paths import get_sample_path, list_unpacked_paths
from ...source_metadata import SourceMetadata
from .relation import Relation, compare_contents, get_fingerprint
from .saved_videos import SavedSource, SavedVideo, split_path

SPLIT_NAME = re.compile(r"(train|val|test)(ing|id|idation)?[_-]?(videos?|sets?|splits?|\d*)")
NUMBER = re.compile(r"\d+")
DRIVE = re.compile(r"[A-Za-z]:")
PARENT_INDEX = -2  # of a file's folder, among the parts of its path

VideosByName = dict[str, list[SavedVideo]]


@dataclass(frozen=True)
class Match:
    """The videos that a name may mean.

    Attributes:
        is_exact: Whether the name is their path or output name, so that no other output of the folder matches better.
        is_foreign: Whether the name is a path that shares only its end with the videos' paths.
        namesake: Another video whose path also ends with the name. It was not chosen because its output name differs.
    """

    videos: list[SavedVideo]
    is_exact: bool = False
    is_foreign: bool = False
    namesake: SavedVideo | None = None

    def check_unambiguous(self, name: str) -> None:
        """Raise SettingsError if the name matched several files. Several time ranges of one file are allowed."""
        files = list({video.file_key: video for video in self.videos}.values())
        if len(files) > 1:
            first, second, *others = files
            pair = (first.name, second.name) if first.path == second.path else (first.path, second.path)
            cause = f"{display_location(name)} may be {' or '.join(sorted(pair))}"
            if others:
                raise SettingsError(f"{cause}, or {pluralize(len(others), 'other video')}; use the video's full path")
            raise SettingsError(f"{cause}; use one of these paths")


class VideoNames:
    """Looks up videos by name. Each lookup table is built when it is first needed.

    Args:
        root: The absolute path of the folder that the user has named as the videos' new location, if any. It replaces
            the leading folders of a name.
    """

    def __init__(self, videos: Sequence[SavedVideo], root: str | None = None) -> None:
        self._videos = videos
        self._root_parts = [] if root is None else _split_name(root)
        self._endings: dict[tuple[int, bool], VideosByName] = {}
        self._key_endings: dict[int, VideosByName] = {}

    def match_all(self, names: Iterable[str]) -> dict[str, Match]:
        """Match all names in a table. If the table has `day1/a.mp4`, its `day2/a.mp4` cannot match that video too."""
        matches = {name: self.match(name) for name in dict.fromkeys(names)}
        foreign = [name for name, match in matches.items() if match.is_foreign]
        if foreign:
            listed = {tuple(_split_name(name)) for name in matches}
            for name in foreign:
                videos = [video for video in matches[name].videos if not _has_better_name(video, name, listed)]
                matches[name] = Match(videos, is_foreign=bool(videos))
        return matches

    def match(self, name: str) -> Match:
        """Return the videos that best match a name. A name such as `a.mp4 [1-3 s]` selects an extracted time range."""
        time_range = TIME_RANGE_PATTERN.fullmatch(name)
        if time_range is None or name in self._by_output_name:
            return self._match_path(name)
        match = self._match_path(time_range[1])
        wanted = float(time_range[2]), float(time_range[3] or math.inf)
        videos = [
            video for video in match.videos if all(map(math.isclose, wanted, _get_time_range(video), strict=False))
        ]
        return Match(videos, match.is_exact and bool(videos), match.is_foreign)

    def match_recorded(self, path: str) -> list[SavedVideo]:
        """Return the videos that are at an absolute path or URL, or whose replacement in a moved project is there.

        If there are none, return the videos that used to be there, unless a different file has taken their place.
        """
        if path in self._by_path:  # without resolving links
            return _without_stale_videos(self._by_path[path])
        paths = list(_iter_absolute_forms(path))
        if videos := _look_up(self._by_path, paths) or _look_up(self._by_replaced_copy, paths):
            return _without_stale_videos(videos)
        file = get_fingerprint(path)
        return [video for video in _look_up(self._by_former_path, paths) if file is None or _may_be_file(video, file)]

    def _match_path(self, name: str) -> Match:
        """Find the saved videos that a name or a path refers to. The name must not include a time range.

        A stored path matches directly. Otherwise, if the name is an existing file, the content must match too.
        """
        forms, all_forms = tee(_iter_absolute_forms(name))
        if videos := _look_up(self._by_path, forms):
            return Match(_without_stale_videos(videos), is_exact=True)
        paths = list(all_forms)
        fingerprint = get_fingerprint(os.path.expanduser(name))  # noqa: PTH111
        if fingerprint is None:  # not a readable file
            return self._match_by_name_only(name, paths)
        if videos := self._find_links(fingerprint):  # the same file, reached through a symlink
            return Match(videos)
        for match in self._iter_matches(name, paths):
            videos = [video for video in match.videos if _may_be_file(video, fingerprint)]
            if videos:
                return Match(videos, is_foreign=match.is_foreign, namesake=match.namesake)
        return Match([])

    def _match_by_name_only(self, name: str, paths: list[str]) -> Match:
        """Return the best match for a name that is not the path of a readable file, so no content can be compared."""
        for match in self._iter_matches(name, paths):
            videos = list(match.videos)
            if match.is_foreign:  # only the ends of the paths agree, as for a path from another machine
                if os.path.isfile(name):  # noqa: PTH113  # another file, which is empty or unreadable
                    break
                videos = [video for video in videos if not self._is_ruled_out(video, name)]
            if not videos:
                continue
            if match.is_exact:
                # In a WebDataset sample, the name `KEY` means `KEY.mp4` rather than `KEY.left.mp4`.
                videos = self._find_owner_of_key(name, videos[0]) or videos
                return Match(videos, is_exact=True, namesake=self._find_namesake(name, videos))
            return Match(videos, is_foreign=match.is_foreign, namesake=match.namesake)
        return Match([])

    def _is_ruled_out(self, video: SavedVideo, name: str) -> bool:
        """Return whether the folders in a path from another machine show that it means a different video."""
        paths = [unpacked for path in (video.path, *video.former_paths) for unpacked in list_unpacked_paths(path)]
        if all(self._has_contradicting_folder(name, path) for path in paths):
            return True
        return _has_better_file(video, name) or self._is_in_sibling(video, name)

    def _has_contradicting_folder(self, name: str, path: str) -> bool:
        """Return whether the last folder in which a name and a video's path differ is more than a mount point."""
        parts, video_parts = _split_name(name), _split_name(path)
        index = _find_differing_folder(parts, video_parts)
        if index is None or DRIVE.fullmatch(parts[index]):
            return False
        is_absolute = is_absolute_anywhere(name) or name.startswith("~") or URL_PREFIX.match(name)
        folder = video_parts[: index + 1]
        is_above_root = folder == self._root_parts[:-1][: len(folder)]
        if is_absolute and is_above_root:  # as /disk1/videos is now /disk2/videos
            return False
        if NUMBER.sub("0", parts[index]) == NUMBER.sub("0", video_parts[index]):  # mouse1 and mouse2
            return True
        is_replaced_by_root = is_above_root or folder == self._root_parts
        return not is_replaced_by_root and (index == PARENT_INDEX or not is_absolute)

    def _find_owner_of_key(self, name: str, video: SavedVideo) -> list[SavedVideo]:
        """Return the video `KEY.mp4` if the name `KEY` has matched another file of the same WebDataset sample, or [].

        Older releases could give the output name `KEY` to a file such as `KEY.left.mp4`.
        """
        if not is_sample_key(name, video.path):
            return []
        sample = get_sample_path(video.path)
        views = self._match_key(_split_name(name)[-1:])
        return [view for view in views if get_sample_path(view.path) == sample and not is_sample_key(name, view.path)]

    def _match_key(self, parts: list[str]) -> list[SavedVideo]:
        return self._get_key_endings(len(parts)).get("/".join(parts), [])

    def _find_namesake(self, name: str, videos: list[SavedVideo]) -> SavedVideo | None:
        """Return a video other than `videos` whose path also ends with `name`, or None."""
        parts = _split_name(name)
        fitting = self._get_endings(len(parts), is_former=False).get("/".join(parts), [])
        if is_sample_key(name, videos[0].path):
            fitting = fitting + self._match_key(parts)
        if len(fitting) < 2 or videos[0] not in fitting:  # an ID that the user chose is not a file name
            return None
        paths = {video.path for video in videos}
        return next((video for video in fitting if video.path not in paths), None)

    def _find_links(self, file: Fingerprint) -> list[SavedVideo]:
        """Return the videos whose path resolves to the same file as `file`. Of several such paths, only one is used."""
        candidates = self._by_size_and_time.get((file.size_bytes, file.modified_ns), [])
        target = os.path.realpath(file.identity.address)
        links = [video for video in candidates if os.path.realpath(video.path) == target]
        first = min((video.path for video in links), default=None)
        return [video for video in links if video.path == first]

    def _iter_matches(self, name: str, paths: list[str]) -> Iterator[Match]:
        """Yield the result of each rule for matching a name, from the strictest to the loosest. Most are empty.

        `paths` are the absolute forms of `name`. A video's output name is the name under which its features are saved.
        Former names and paths date from before a rename.
        """
        displayed = _normalize(display_location(name))
        yield Match(self._by_output_name.get(displayed, []), is_exact=True)
        yield Match(self._by_former_output_name.get(displayed, []), is_exact=True)
        yield Match(_look_up(self._by_former_path, paths))
        parts = _split_name(name)
        if not parts:
            return

        # An output name plus a suffix is an exact match only if that is the video's own suffix.
        named_like_stem = self._by_output_name.get(posixpath.splitext("/".join(parts))[0], [])
        yield Match(
            [video for video in named_like_stem if split_path(_normalize(video.path))[-1:] == parts[-1:]], is_exact=True
        )
        yield from self._match_ending(parts)
        # A namesake is another video whose path also ends with the name.
        namesake = self._find_namesake(posixpath.splitext(name)[0], named_like_stem) if named_like_stem else None
        yield Match(named_like_stem, namesake=namesake)
        yield Match(self._match_key(parts))  # the key of a WebDataset sample

        # Outputs without metadata have no path, so only the stem can be compared.
        file_name = unquote(parts[-1]) if is_http_url(name) else parts[-1]
        stem = posixpath.splitext(file_name)[0]
        yield Match([video for video in self._by_output_name.get(stem, []) if not video.sources])

        # For a path from another machine, drop one leading folder at a time.
        for start in range(1, len(parts)):
            yield from self._match_ending(parts[start:], is_foreign=True)

    def _match_ending(self, parts: list[str], *, is_foreign: bool = False) -> Iterator[Match]:
        for is_former in (False, True):
            yield Match(self._get_endings(len(parts), is_former).get("/".join(parts), []), is_foreign=is_foreign)

    def _is_in_sibling(self, video: SavedVideo, name: str) -> bool:
        """Return whether the path `name` lies in the video's dataset, but in a different folder than the video.

        That is either another split, such as `train` instead of `val`, or a nearby folder with extracted videos.
        """
        parts = _split_name(name)
        for video_parts in map(_split_name, list_unpacked_paths(video.path)):
            name_splits = _list_splits(parts)
            video_splits = _list_splits(video_parts[-len(parts) - 1 :])  # only the end of the video's path
            if name_splits and video_splits and name_splits.isdisjoint(video_splits):
                return True
            index = _find_differing_folder(parts, video_parts)  # the last folder that differs, as a negative index
            if index is not None and parts[index] not in video_parts:
                # For the video `data/day1/a.mp4` and the name `day2/a.mp4`, try `data/day2` and `data/day1/day2`.
                beside = (*video_parts[:index], parts[index])
                below = (*video_parts[: index + 1], parts[index])
                if beside in self._folders or below in self._folders:
                    return True
        return False

    @cached_property
    def _folders(self) -> set[tuple[str, ...]]:
        parents = {tuple(_split_name(path)[:-1]) for video in self._videos for path in list_unpacked_paths(video.path)}
        return {parent[: depth + 1] for parent in parents for depth in range(len(parent))}

    @cached_property
    def _by_path(self) -> VideosByName:
        return _group_by_name([(video.path, video) for video in self._videos if video.sources])

    @cached_property
    def _by_replaced_copy(self) -> VideosByName:
        copies = ((source.replaced_copy, video) for video in self._videos for source in video.sources)
        return _group_by_name([(path, video) for path, video in copies if path is not None])

    @cached_property
    def _by_size_and_time(self) -> dict[tuple[int | None, int | None], list[SavedVideo]]:
        groups = defaultdict[tuple[int | None, int | None], list[SavedVideo]](list)
        for video in self._videos:
            if video.sources:
                groups[video.sources[0].metadata.size_bytes, video.sources[0].metadata.modified_ns].append(video)
        return groups

    @cached_property
    def _by_former_path(self) -> VideosByName:
        return _group_by_name([(path, video) for video in self._videos for path in video.former_paths])

    @cached_property
    def _by_output_name(self) -> VideosByName:
        named = ((output.name, video) for video in self._videos for output in video.all_outputs)
        return _group_by_name([(name, video) for name, video in named if name not in video.former_names])

    @cached_property
    def _by_former_output_name(self) -> VideosByName:
        return _group_by_name([(name, video) for video in self._videos for name in video.former_names])

    def _get_endings(self, length: int, is_former: bool) -> VideosByName:
        """Return the videos by the last `length` parts of their paths, with and without the suffix."""
        if (length, is_former) not in self._endings:
            endings = []
            for video in self._videos:
                for path in video.former_paths if is_former else [video.path]:
                    for ending in _list_endings(path, length):
                        endings += [(ending, video), (posixpath.splitext(ending)[0], video)]
            self._endings[length, is_former] = _group_by_name(endings)
        return self._endings[length, is_former]

    def _get_key_endings(self, length: int) -> VideosByName:
        if length not in self._key_endings:
            endings = []
            for video in self._videos:
                sample = get_sample_path(video.path)
                if sample is not None:
                    endings += [(ending, video) for ending in _list_endings(sample, length)]
            self._key_endings[length] = _group_by_name(endings)
        return self._key_endings[length]


def _list_splits(parts: list[str]) -> set[str]:
    matches = (SPLIT_NAME.fullmatch(folder.lower()) for folder in parts[:-1])
    return {match[1] for match in matches if match}


def _list_endings(path: str, length: int) -> list[str]:
    paths = [path] if length == 1 else list_unpacked_paths(path)
    return ["/".join(one.replace("\\", "/").rsplit("/", length)[-length:]) for one in paths]


def is_sample_key(name: str, path: str) -> bool:
    """Return whether a name is only the WebDataset key of a video, like `a` for `0.tar/a.left.mp4`."""
    if get_sample_path(path) is None:
        return False
    key, dot, _ = posixpath.splitext(_split_name(path)[-1])[0].partition(".")
    return bool(dot) and _split_name(name)[-1:] == [key]


def describe_file(path: str, *other_names: str) -> SavedVideo:
    """Wrap a file in a `SavedVideo` without outputs, so that names can be matched against files before extraction."""
    source = SavedSource(SourceMetadata(path, former_paths=list(other_names)), [], path)
    return SavedVideo(path, None, is_missing=False, sources=[source])


def list_stems(name: str) -> set[str]:
    """Return a path's file name with and without its suffix. Two paths can match only if these sets intersect."""
    last = "".join(_split_name(name)[-1:])
    return {last, posixpath.splitext(last)[0]}


def list_lookup_names(name: str) -> list[str]:
    """Return the variants of a name by which to find candidate videos: without a time range, decoded, and absolute."""
    time_range = TIME_RANGE_PATTERN.fullmatch(name)
    names = [name] if time_range is None else [name, time_range[1]]
    last_parts = [part for item in names for part in _split_name(item)[-1:]]
    return [*names, *last_parts, *map(unquote, last_parts), *_iter_absolute_forms(names[-1])]


def _split_name(name: str) -> list[str]:
    return [part for part in split_path(_normalize(display_location(name))) if part != ".."]


def _find_differing_folder(first: list[str], second: list[str]) -> int | None:
    """Return the negative index of the last folder in which two paths differ."""
    indices = range(-2, -min(len(first), len(second)) - 1, -1)
    return next((index for index in indices if first[index] != second[index]), None)


def _has_better_name(video: SavedVideo, name: str, listed: set[tuple[str, ...]]) -> bool:
    """Return whether a table has a path that fits the video better than `name`, because it has the video's folder."""
    parts = _split_name(name)
    video_parts = _split_name(video.path)
    index = _find_differing_folder(parts, video_parts)
    return index is not None and (*parts[:index], video_parts[index], *parts[index + 1 :]) in listed


def _has_better_file(video: SavedVideo, name: str) -> bool:
    """Return whether `name` fits a different file on disk better than it fits the video.

    For the video `/data/day1/a.mp4` and the name `day2/a.mp4`, this looks for `/data/day2/a.mp4`.
    """
    parts = _split_name(name)
    video_parts = _split_name(video.path)
    index = _find_differing_folder(parts, video_parts)  # the last folder that differs, as a negative index
    if index is None or is_remote(video.path):
        return False
    ending = parts[index:]  # `day2/a.mp4` in the example
    parents = PurePath(video.path).parents
    if len(parents) < len(ending):
        return False
    base_folder = parents[len(ending) - 1]  # `/data` in the example
    fingerprint = get_fingerprint(str(base_folder.joinpath(*ending)))
    return fingerprint is not None and not _may_be_file(video, fingerprint)


def list_likely_output_names(name: str) -> list[str]:
    """Guess the output names of a video from its path or ID, so that the output folder need not be listed."""
    time_range = TIME_RANGE_PATTERN.fullmatch(name)
    path = name if time_range is None else time_range[1]
    file_name = posixpath.basename(display_location(path) if is_remote(path) else to_local_path(path).as_posix())
    stem = posixpath.splitext(unquote(file_name) if is_http_url(path) else file_name)[0]
    is_relative = not (URL_PREFIX.match(name) or PurePath(name).anchor or ".." in PurePath(name).parts)
    names = [name, posixpath.splitext(name)[0]] if is_relative else []
    return list(dict.fromkeys([*names, stem]))


def _normalize(name: str) -> str:
    """Normalize Unicode, because macOS decomposes the accents in file names, and a spreadsheet does not."""
    return name if name.isascii() else normalize("NFC", name)


def _group_by_name(items: list[tuple[str, SavedVideo]]) -> VideosByName:
    groups = defaultdict[str, list[SavedVideo]](list)
    for name, video in items:
        videos = groups[_normalize(name)]
        if not videos or videos[-1] is not video:
            videos.append(video)
    return groups


def _look_up(videos: VideosByName, names: Iterable[str]) -> list[SavedVideo]:
    for name in map(_normalize, names):
        if name in videos:
            return videos[name]
    return []


def _iter_absolute_forms(name: str) -> Iterator[str]:
    """Yield the spellings under which metadata may store a path: as given, absolute, and with symlinks resolved."""
    if is_remote(name):
        yield display_location(canonical_location(name))
        return
    yield name
    with suppress(OSError, ValueError):  # not a valid path on this system
        path = os.path.expanduser(to_local_path(name))  # noqa: PTH111
        yield str(absolute_path(path))
        yield from (local_address(path), os.path.realpath(path))  # slow, and rarely needed


def _without_stale_videos(videos: list[SavedVideo]) -> list[SavedVideo]:
    """If several videos were at one path at different times, keep only the video that is there now."""
    if len(videos) == 1:
        return videos
    return [video for video in videos if not video.sources[0].is_gone] or videos


def _may_be_file(video: SavedVideo, file: Fingerprint) -> bool:
    """Return whether a file may have the content of a saved video.

    Without a recorded hash or an equal modification time, an equal size is accepted only if the video is missing.
    """
    if not video.sources:
        return True
    metadata = video.sources[0].metadata
    relation = compare_contents(metadata, file, in_full=False)
    if relation is Relation.UNVERIFIED:
        return metadata.size_bytes is not None and (video.is_missing or metadata.modified_ns is None)
    return relation is not Relation.REPLACED


def _get_time_range(video: SavedVideo) -> tuple[float, float]:
    segment = video.segment or Segment()
    return float(segment.start), math.inf if segment.end is None else float(segment.end)
