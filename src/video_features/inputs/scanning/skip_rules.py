"""The files and folders that scans skip, such as recycle bins and proxies (low-resolution copies of videos).

docs/reference/folders.md summarizes them.
"""

import logging
import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase, translate
from functools import cached_property
from pathlib import Path, PurePath

from ...errors import escape_unprintable
from ...media.file_kinds import AUDIO_SUFFIXES, COMMON_VIDEO_SUFFIXES, SHARED_SUFFIXES, VIDEO_SUFFIXES
from ...storage.paths.locations import SYSTEM_FOLDERS, Location, display_location, is_system_file

log = logging.getLogger(__name__)


@dataclass(frozen=True)
class SkipRule:
    """One category of files and folders that scans skip.

    Attributes:
        folders: Globs for the names of folders, in lowercase.
        files: Globs for the names of files, in lowercase.
        is_routine: Whether nearly every disk has such entries, so that skipping them is not worth a warning.
    """

    kind: str
    folders: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    is_routine: bool = False

    def matches(self, name: str, *, is_folder: bool) -> bool:
        regex = self._folder_regex if is_folder else self._file_regex
        return bool(name) and regex.fullmatch(name.lower()) is not None

    @cached_property
    def _folder_regex(self) -> re.Pattern[str]:
        return re.compile("|".join(map(translate, self.folders)))

    @cached_property
    def _file_regex(self) -> re.Pattern[str]:
        return re.compile("|".join(map(translate, self.files)))


RECYCLE_BINS = SkipRule(
    "recycle bins",
    folders=(
        *("$recycle.bin", "recycler"),  # Windows
        *(".trash", ".trashes", ".trash-*", "network trash folder"),  # macOS and Linux
        *("#recycle", "@recycle", ".recycle"),  # Synology, QNAP and Samba
    ),
)
SNAPSHOTS = SkipRule(
    "snapshots and recovered files",
    folders=("#snapshot", "@recently-snapshot", "~snapshot", "system volume information", "lost+found", "found.00?"),
)
SYSTEM_DATA = SkipRule(
    "NAS and system folders",
    folders=(*SYSTEM_FOLDERS, "@tmp", "@sharebin", "@synologydrive*", "@transcode", "@__thumb", "temporary items"),
    is_routine=True,
)
EDITOR_CACHES = SkipRule(
    "editors' caches",
    folders=(
        *("render files", "transcoded media", "analysis files", "__trash", "*.fcpcache"),  # Final Cut Pro and iMovie
        *("final cut optimized media", "final cut proxy media"),
        *("adobe premiere pro * previews", "adobe premiere pro preview files", "*.prv", "media cache*"),
        *("cacheclip", "optimizedmedia", "proxymedia"),  # DaVinci Resolve
        *("avid mediafiles", "omfi mediafiles"),
    ),
)
DOWNLOADS = SkipRule(
    "unfinished downloads",
    folders=("*.download",),  # Safari
    files=(
        *("*.crdownload", "*.download", "*.opdownload", "*.part", "*.partial"),  # browsers; `.part` is used by many
        *("*.part-frag*", "*.fhls-*", "*.fdash-*"),  # yt-dlp, before it merges
        *("*.!qb", "*.!ut", "*.!bt", "*.bc!"),  # torrent clients
        *("*.!sync", "*.filepart", "*.incomplete", "*.tmp"),  # Resilio Sync, WinSCP, the Hub and others
    ),
)
# Real videos may have such names too, so these files are skipped only next to another file of the same download.
INTERMEDIATES = SkipRule(
    "yt-dlp's intermediate files",
    files=("*.temp.*", *(f"*.f[1-9][0-9][0-9].{suffix}" for suffix in ("mp4", "webm", "m4a"))),
)
HIDDEN = SkipRule("hidden files and folders", folders=(".*",), files=(".*",), is_routine=True)
PROXIES = SkipRule("proxies")  # see PROXY_NAMES
TEXT_FILES = SkipRule("text files")  # see SHARED_SUFFIXES
PREVIEWS = SkipRule("GIF previews")  # only in archives
NAME_RULES = (RECYCLE_BINS, SNAPSHOTS, SYSTEM_DATA, EDITOR_CACHES, HIDDEN, DOWNLOADS, INTERMEDIATES)

# Parses a lowercase yt-dlp name such as `talk.f137.mp4.part`. `stage` is `temp`, or the ID of an unmerged format.
DOWNLOAD_NAME = re.compile(
    r"(?P<title>.+?)(\.(?P<stage>temp|f\d+|f(hls|dash)-[^.]+))?(?P<suffix>\.\w+)"
    r"(?P<partial>\.(part|part-frag.*|ytdl|aria2))?"
)

# A proxy is a low-resolution copy of a video. This maps a regex for the end of a proxy's lowercase path to the possible
# paths of its original, without the suffix.
PROXY_NAMES = {
    r"([^/]+)\.lr[fv]": (r"\1",),  # DJI, and GoPro's older and 360° cameras
    r"gl(\w{6})\.lrv": (r"gh\1", r"gx\1", r"gs\1"),  # GoPro
    r"(pro_)?lrv_(\d+_\d+)_\d\d_(\d+)\.\w+": (r"\1vid_\2_00_\3", r"\1vid_\2_10_\3"),  # Insta360
    r"sub/([^/]+)s0\d\.mp4": (r"clip/\1",),  # Sony
    r"([^/]+\d)s03\.mp4": (r"\1",),  # Sony, with proxies and originals copied into one folder
    r"prox(?:y|ies)/([^/]+?)(?:[_ .-]proxy)?\.\w+": (r"\1", r"video/\1"),  # Blackmagic, Premiere Pro, Panasonic P2
    r"([^/]+)[_ .-]proxy\.\w+": (r"\1",),
}
PROXY_REGEXES = {re.compile(f"(?:^|(?<=/)){proxy}$"): originals for proxy, originals in PROXY_NAMES.items()}
ORIGINAL_SUFFIXES = (*VIDEO_SUFFIXES, ".360", ".insv", ".osv")  # with 360° video of GoPro, Insta360 and DJI
MAYBE_PROXY = re.compile(r"lr[fv]|s0\d\.|prox")  # a cheap filter that runs before PROXY_REGEXES

ORDINARY_SUFFIXES = frozenset(COMMON_VIDEO_SUFFIXES) - set(SHARED_SUFFIXES)


def is_ordinary_video(name: str) -> bool:
    """Return True for a file name like `a.mp4`, which no skip rule can match. This check is a fast path."""
    lowercase = name.lower()
    stem, dot, suffix = lowercase.partition(".")
    return bool(stem) and dot + suffix in ORDINARY_SUFFIXES and not MAYBE_PROXY.search(lowercase)


def find_rule(name: str, *, is_folder: bool, pattern: Sequence[str] = ()) -> SkipRule | None:
    """Return the rule that skips a file or folder with this name, or None.

    `pattern` holds the components of the user's glob, which can override a rule: `#recycle/*.mp4` includes that recycle
    bin, and `*.part` includes unfinished downloads. A general glob such as `*/*.mp4` overrides nothing.
    """
    if not is_folder and is_ordinary_video(name):
        return None
    rule = next((rule for rule in NAME_RULES if rule.matches(name, is_folder=is_folder)), None)
    if rule is None:
        return None
    for part in pattern:
        # A component is specific unless it has only wildcards, or selects videos by their suffix.
        is_specific = bool(part.strip("*?")) and not part.lower().endswith(VIDEO_SUFFIXES)
        is_requested = rule.matches(part, is_folder=is_folder) or (is_folder and is_specific)
        if is_requested and fnmatchcase(name.lower(), part.lower()):
            return None
    return rule


def find_path_rule(path: PurePath, pattern: Sequence[str] = ()) -> SkipRule | None:
    """Return the rule that skips a file, or one of its folders, by its name alone."""
    for folder in path.parent.parts:
        if rule := find_rule(folder, is_folder=True, pattern=pattern):
            return rule
    rule = find_rule(path.name, is_folder=False, pattern=pattern)
    # A name alone does not prove that a file is yt-dlp's temporary file. That depends on the files next to it.
    return None if rule is INTERMEDIATES else rule


def _find_intermediates(names: Sequence[str]) -> set[str]:
    """Return yt-dlp's temporary files, such as `a.f137.mp4`, among the names in one folder.

    A name is returned only if the folder has another file of the same download, such as `a.f140.m4a`.
    """
    suspects = {name for name in names if INTERMEDIATES.matches(name, is_folder=False)}
    if not suspects:
        return set()
    downloads = defaultdict[str, dict[str, re.Match[str]]](dict)  # by title, then by name
    for name in names:
        match = DOWNLOAD_NAME.fullmatch(name.lower())
        if match and match["suffix"] in (*VIDEO_SUFFIXES, *AUDIO_SUFFIXES):
            downloads[match["title"]][name] = match
    confirmed = set[str]()
    for files in downloads.values():
        # Keep `a.f100.mp4` and `a.f200.mp4` if there is no other file with their title. An unfinished download would
        # also have an audio file (.m4a or .webm).
        if len(files) > 1 and not all(map(_is_numbered_mp4, files.values())):
            confirmed.update(files)
    return suspects & confirmed


def _is_numbered_mp4(name: re.Match[str]) -> bool:
    return name["stage"] not in (None, "temp") and name["suffix"] == ".mp4" and not name["partial"]


def find_proxies[PathT: PurePath](paths: Sequence[PathT]) -> set[PathT]:
    """Return the low-resolution copies (proxies) whose original videos are also in `paths`."""
    originals_by_proxy = {}
    for path in paths:
        originals = list(_iter_originals(path))
        if originals:
            originals_by_proxy[path] = originals
    if not originals_by_proxy:
        return set()
    others = (path for path in paths if path not in originals_by_proxy and path.suffix.lower() in ORIGINAL_SUFFIXES)
    stems = {os.path.splitext(path.as_posix().lower())[0] for path in others}  # noqa: PTH122
    return {proxy for proxy, originals in originals_by_proxy.items() if not stems.isdisjoint(originals)}


def _iter_originals(proxy: PurePath) -> Iterator[str]:
    """If a file is named like a low-resolution copy, yield its original's possible paths (lowercase, no suffix)."""
    text = proxy.as_posix().lower()
    if MAYBE_PROXY.search(text):
        for regex, originals in PROXY_REGEXES.items():
            if match := regex.search(text):
                yield from (text[: match.start()] + match.expand(original) for original in originals)


class SkippedEntries:
    """Applies the skip rules during one scan, and collects the skipped entries for a single log message.

    Args:
        pattern: The parts of the scan's glob. See `find_rule`.
    """

    def __init__(self, pattern: Sequence[str] = ()) -> None:
        self._pattern = pattern
        self._paths = defaultdict[SkipRule, set[PurePath]](set)
        self._unfinished = set[PurePath]()

    def add_if_skipped(self, path: PurePath, *, is_folder: bool) -> bool:
        """Return whether a file or folder is skipped because of its name. If so, record it for `report`."""
        if not is_folder and is_system_file(path.name):  # even if a pattern asks for hidden files
            return True
        rule = find_rule(path.name, is_folder=is_folder, pattern=self._pattern)
        if rule is None or rule is INTERMEDIATES:  # yt-dlp's temporary files are left to `note_names`
            return False
        is_dotfile = rule is HIDDEN and not is_folder and path.suffix.lower() not in VIDEO_SUFFIXES
        if not is_dotfile:  # files such as .gitignore are not worth reporting
            self._paths[rule].add(path)
        return True

    def add_path_if_skipped(self, path: PurePath) -> bool:
        """Return whether a file is skipped by its name, or by the name of a folder in its relative path."""
        return self.add_folder_if_skipped(path.parent) or self.add_if_skipped(path, is_folder=False)

    def add_folder_if_skipped(self, folder: PurePath) -> bool:
        return any(self.add_if_skipped(path, is_folder=True) for path in [*reversed(folder.parents), folder])

    def add(self, rule: SkipRule, paths: Iterable[PurePath]) -> None:
        self._paths[rule].update(paths)

    def note_names(self, folder: PurePath, names: Sequence[str]) -> None:
        """Find the unfinished downloads among all names of one folder, so that `select_footage` drops them."""
        for name in _find_intermediates(names):
            if find_rule(name, is_folder=False, pattern=self._pattern):
                self._unfinished.add(folder / name)
        for name in names:
            if name.endswith(".aria2"):  # aria2 writes to the final name, beside this control file
                self._unfinished.add(folder / name.removesuffix(".aria2"))
            elif name.endswith(".part") and isinstance(folder, Path):  # Firefox reserves the name with an empty file
                path = folder / name.removesuffix(".part")
                if _is_empty(path) and not _is_empty(folder / name):
                    self._unfinished.add(path)

    def select_footage[PathT: PurePath](self, videos: Sequence[PathT]) -> list[PathT]:
        """Return the videos without unfinished downloads, and without proxies whose originals are present."""
        footage = []
        for path in videos:
            if path in self._unfinished:
                self._paths[DOWNLOADS].add(path)
            else:
                footage.append(path)
        proxies = find_proxies(footage)
        self._paths[PROXIES].update(proxies)
        return [path for path in footage if path not in proxies] if proxies else footage

    def report(self, folder: Location) -> None:
        """Log one line with a count and an example for each kind of skipped entry."""
        found = {rule: paths for rule, paths in self._paths.items() if paths}
        if not found:
            return
        kinds = []
        for rule, paths in sorted(found.items(), key=lambda item: item[0].kind):
            more = ", …" if len(paths) > 1 else ""
            kinds.append(f"{rule.kind}: {len(paths)} ({escape_unprintable(min(paths).name)}{more})")
        level = logging.INFO if all(rule.is_routine for rule in found) else logging.WARNING
        text = "%s: skipped what is not footage: %s; to read one of them, give its path"
        log.log(level, text, display_location(folder), ", ".join(kinds))


def _is_empty(path: Path) -> bool:
    try:
        return path.stat().st_size == 0
    except OSError:  # usually, there is no such file
        return False
