"""Numbered series of images in one folder, and FFmpeg's notation for them.

img_00001.jpg  img_00002.jpg  flow_x_00001.jpg  flow_x_00002.jpg    two videos: img_%05d.jpg and flow_x_%05d.jpg
DSC_0001.jpg   DSC_0002.jpg   IMG_0003.jpg      IMG_0004.jpg        one video, because the numbers continue
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import combinations, pairwise
from statistics import median_high, median_low
from typing import NamedTuple

NUMBER_FIELD = re.compile(r"%(\d{0,2})d")
LAST_NUMBER = re.compile(r"(.*?)([0-9]+)(\D*\.\w+)")  # the text before it, the number, and the rest of a name
SAMPLE_FRAME = re.compile(r"(?P<prefix>[^.]+\.[^\d.]*)(?P<number>\d+)(?P<suffix>\.\w+)")  # KEY.000.jpg, KEY.frame_0.jpg
# Matches templates for names like 1.0.png and 1.1.png, which may mean SECOND.FRAME within one video. A WebDataset key
# looks similar, but is usually zero-padded to five or more digits.
SECOND_AND_FRAME = re.compile(r"(t|frame_?|img_?)?(\d{1,4}|[1-9]\d+)\.%(02)?d\.\w+")
MAX_CAMERA_DIGITS = 2  # in a name with two numbers, such as cam1_0042.jpg, a camera number has at most this many digits
MAX_LISTED_SAMPLES = 5  # a WebDataset shard has thousands of samples
MAX_COMPARED_SERIES = 100
MIN_REGULAR_SKIPS = 3  # fewer missing numbers may be evenly spaced by chance
LAST_HOUR, LAST_DAY = 23, 31
LAST_OF_TIME_UNITS = {23, 24, 25, 28, 29, 30, 31, 59}  # of a day's hours, a second's frames, a month's days, or seconds
# Matches dates and times in file names, whose short numbers must not be mistaken for camera numbers.
DATE_OR_TIME = re.compile(
    r"""(?<!\d)(
        (19|20)\d\d \D \d\d? \D \d\d? (\D \d\d \D \d\d (\D \d\d)?)?    # 2024-05-01, 2024-05-01_06-30-59
      | (19|20)\d{6} \D \d\d (?=\D*$)                              # 20240501_06
      | \d\d? (?P<mark>[-_:.]) \d\d (?P=mark) (19|20)? \d\d        # 00-00-01, 01.05.2024
      | \d\d? [:hm] \d\d (m \d\d)?                                 # 0h00m01, 0m01
      | day [-_]? \d\d?
    )(?!\d)""",
    re.VERBOSE | re.IGNORECASE,
)
TIME_WORD = r"""(t | ts | time | s | sec(ond)? | m | min(ute)? | h | hour | d | week | month | jan(uary)? | feb(ruary)?
    | mar(ch)? | apr(il)? | may | june? | july? | aug(ust)? | sep(tember)? | oct(ober)? | nov(ember)? | dec(ember)?)"""
# Matches numbers that could be either a time or the ID of a camera or person. `_is_time` treats such a number as a time
# unless the other number in the name counts up in steps of 1, as a frame number does.
POSSIBLE_TIME = re.compile(
    rf"""(?<![a-z]) (?!s\d) {TIME_WORD} [-_=]? \d+    # sec1_ms250, March1_0600, but not the subject s1
      | \d+ {TIME_WORD} (?![a-z])                     # 1s_250ms, 01May_0600
      | (?<![a-z\d]) (frame|img|image)? \d+ [.,] \d+  # 1.25, but not cam1.250
      | (?<![a-z\d]) \d\d? [-_] \d\d (?!\d)           # 05-01_0600, 00_01_250
    """,
    re.VERBOSE | re.IGNORECASE,
)
COMPACT_DATE = re.compile(r"(19|20)\d\d[01]\d[0-3]\d(\d\d){0,3}|1\d{9}(\d{3})?")  # 20240501, or Unix time
MONTH_AND_DAY = r"(0[1-9]|1[0-2]) \D? (0[1-9]|[12]\d|3[01])"
# Matches the stem of a name whose last number belongs to a date or a time.
ENDS_WITH_TIME = re.compile(
    rf"""(?<!\d) (
        ((19|20)\d\d | [12]\d) \D? {MONTH_AND_DAY} (\D? \d\d)?         # 2024-05-01, 24050106, 2024-05-01_06
      | (19|20)\d\d \D? [0-3]\d\d (\D? \d\d)?                        # 2024122, with the day of the year
      | (19|20)\d\d \D [01]\d                                        # 2024-05
      | (?<![a-z]) (h|hour|day|week|month) [-_=]? \d+                # hour_06
      | \d\d? (h|am|pm|:00)                                          # 06h
    ) $""",
    re.VERBOSE | re.IGNORECASE,
)
ENDS_WITH_DATE = re.compile(
    rf"""(?<!\d) (
        (\d\d)? {MONTH_AND_DAY}                  # 0501, 240501
      | (19|20)\d\d \D? [0-3]\d\d                # 2024122
      | [0-3]\d [0-3]\d (19|20)\d\d              # 01052024
      | (?<![a-z]) (jan|feb|mar|apr|may|jun|jul|aug|sep|oct|nov|dec) \D? [0-3]\d
    ) \D $""",
    re.VERBOSE | re.IGNORECASE,
)
ENDS_WITH_DAY = re.compile(r"(^|[-_ ])[0-3]\d\D$")  # without a label, unlike cam01_
COMPACT_TIME = re.compile(r"[0-2]\d([0-5]\d){1,2}")  # 0930, 093059
CAMERA_LABEL = re.compile(r"(?i)(?<![a-z])(c|ch|cam|camera|view)[-_]?$")


class _Series(NamedTuple):
    prefix: str
    template: str
    numbers: set[int]


@lru_cache(16)
def compile_template(template: str) -> re.Pattern[str]:
    """Return a regular expression for the names that a template such as `img_%05d.jpg` stands for."""
    prefix, width, suffix = NUMBER_FIELD.split(template, maxsplit=1)
    digits = int(width or 1)
    return re.compile(rf"{re.escape(prefix)}(\d{{{digits}}}|[1-9]\d{{{digits},}}){re.escape(suffix)}")


def find_consecutive_series(names: Sequence[str]) -> tuple[str, int] | None:
    """Return the template and the first number if the names count up in steps of 1, as ffmpeg requires."""
    match = LAST_NUMBER.fullmatch(names[0]) if names else None
    if match is None:
        return None
    prefix, digits, suffix = (part.replace("%", "%%") for part in match.groups())
    template = f"{prefix}%0{len(digits)}d{suffix}"
    first_number = int(digits)
    if any(name != template % number for number, name in enumerate(names, first_number)):
        return None
    return template, first_number


def number_frames_around_holes(names: Sequence[str]) -> list[int] | None:
    """If the names count up in steps of 1, but some numbers are missing, return each name's number, counted from 0.

    Returns None for all other names, such as a regular stride, dates and times.
    """
    matches = [match for match in map(LAST_NUMBER.fullmatch, names) if match is not None]
    if len(matches) < max(2, len(names)) or len({match[1] for match in matches}) > 1:
        return None
    numbers = [int(match[2]) for match in matches]
    steps = [later - earlier for earlier, later in pairwise(numbers)]
    if min(steps) < 1 or max(steps) == 1 or median_high(steps) > 1:
        return None
    if all(map(_is_named_by_time, matches)) or _counts_time_units(numbers) or _has_fractional_stride(steps):
        return None
    return [number - numbers[0] for number in numbers]


def _is_named_by_time(name: re.Match[str]) -> bool:
    """Return whether a name's last number, as matched by `LAST_NUMBER`, belongs to a date or a time."""
    prefix, number, rest = name.groups()
    if COMPACT_DATE.fullmatch(number) or _is_in_match(DATE_OR_TIME, [prefix, number, rest], 1):
        return True
    unit, _, _ = rest.partition(".")
    return any(ENDS_WITH_TIME.search(prefix + number + end) for end in ("", unit))


def _counts_time_units(numbers: Sequence[int]) -> bool:
    """Return whether the last two digits start again before 60, as in the timecodes 0148, 0149, 0200 at 50 fps."""
    highest = max(number % 100 for number in numbers)
    if highest <= LAST_DAY and 0 < numbers[0] // 100 < numbers[-1] // 100:  # only some hours or days: 0119, 0206
        return True
    last_values = LAST_OF_TIME_UNITS | {highest}
    return highest < 60 and any(
        earlier % 100 in last_values and later % 100 <= 1 for earlier, later in pairwise(numbers)
    )


def _has_fractional_stride(steps: Sequence[int]) -> bool:
    """Return whether single numbers are skipped evenly from start to end, as in 0, 1, 3, 4, 6, 7, 9 for 1.5."""
    skips = [index for index, step in enumerate(steps) if step > 1]
    if max(steps) > 2 or len(skips) < MIN_REGULAR_SKIPS:
        return False
    distances = [later - earlier for earlier, later in pairwise(skips)]
    return max(*distances, skips[0] + 1, len(steps) - skips[-1]) <= min(distances) + 1


def find_overlapping_series(names: Sequence[str]) -> list[str]:
    """Detect image names that belong to several videos, such as img_001.jpg and flow_001.jpg.

    A series is a set of names that differ only in the frame number. Its template is a pattern such as img_%03d.jpg.
    Returns the templates of the series whose frame numbers overlap, longest series first, or [] for a single video.
    """
    # Each WebDataset sample (KEY.000.jpg, KEY.001.jpg) is a video, unless the names may mean SECOND.FRAME.
    webdataset_templates = find_samples(names)
    if webdataset_templates and not all(map(SECOND_AND_FRAME.fullmatch, webdataset_templates)):
        return webdataset_templates
    series = [candidate for candidate in _iter_series(names) if len(candidate.numbers) > 1]
    num_in_series = sum(len(candidate.numbers) for candidate in series)
    if num_in_series < len(names) / 2:  # names such as hashes form a few series by chance
        return []
    series.sort(key=lambda candidate: (-len(candidate.numbers), candidate.template))
    templates = []
    for longer, shorter in combinations(series[:MAX_COMPARED_SERIES], 2):
        if _overlap(longer, shorter):
            templates += [longer.template, shorter.template]
    return list(dict.fromkeys(templates))


def find_samples(names: Sequence[str]) -> list[str]:
    """If the images belong to several WebDataset samples, return the first few templates, such as `KEY.%03d.jpg`.

    Timestamps such as `12.250.jpg` look similar, but only a sample's frames are numbered consecutively from 0 or 1.
    """
    numbers_by_sample = defaultdict[tuple[str, str], list[str]](list)
    for match in filter(None, map(SAMPLE_FRAME.fullmatch, names)):
        numbers_by_sample[match["prefix"], match["suffix"]].append(match["number"])
    templates = []
    for (prefix, suffix), frame_numbers in sorted(numbers_by_sample.items()):
        first, last = min(map(int, frame_numbers)), max(map(int, frame_numbers))
        width = min(map(len, frame_numbers))
        is_consecutive = first <= 1 and last - first + 1 == len(frame_numbers)
        has_all_decimals = len(frame_numbers) == 10**width and prefix.endswith(".")  # 1.0 to 1.9, at 10 fps
        is_timecode = width <= 2 and DATE_OR_TIME.search(prefix)  # 00-00-01.24
        if not is_consecutive or has_all_decimals or is_timecode:
            return []  # these are not WebDataset names
        if len(frame_numbers) > 1:
            templates.append(_format_template(prefix, width, suffix))
    return templates[:MAX_LISTED_SAMPLES] if len(templates) > 1 else []


def find_restarting_series(names: Sequence[str]) -> list[str]:
    """If the last number of the names restarts, as in VIDEO-FRAME.jpg, return the first few templates along it."""
    similar = max(_group_by_text(names), key=len, default=[[""]])
    first = similar[0]
    varying = [index for index in range(1, len(first), 2) if any(parts[index] != first[index] for parts in similar)]
    if len(varying) < 2:
        return []
    *_, video, frame = varying
    if first[frame - 1] == "." or CAMERA_LABEL.search(first[frame - 1]) or _is_date_or_time(similar, video, frame):
        return []
    series = [candidate for candidate in _split_into_series(similar, frame) if len(candidate.numbers) > 1]
    restarts = any(_restarts(earlier.numbers, later.numbers) for earlier, later in pairwise(series))
    return [candidate.template for candidate in series[:MAX_LISTED_SAMPLES]] if restarts else []


def _restarts(earlier: set[int], later: set[int]) -> bool:
    """Return whether two series start at the same number, or share consecutive numbers."""
    shared = earlier & later
    is_consecutive = len(shared) > 2 and max(shared) - min(shared) + 1 == len(shared)
    return min(earlier) == min(later) or is_consecutive


def _is_date_or_time(names: list[list[str]], major: int, minor: int) -> bool:
    """Like `_is_time`, but the larger unit may have any length, and the smaller unit may count up in steps of 1."""
    first = names[0]
    has_unit = re.search(rf"(?ix)(?<![a-z])(?!s$){TIME_WORD}[-_=]?$", first[major - 1])
    if has_unit or any(map(COMPACT_DATE.fullmatch, first[max(0, major - 2) : minor])) or _is_time(names, major, minor):
        return True
    numbers = {parts[minor] for parts in names}
    if 1 in map(int, numbers):
        may_be_minutes = len(first[major]) <= 2 or bool(COMPACT_TIME.fullmatch(first[major]))
        return may_be_minutes and numbers == {f"{second:02d}" for second in range(60)}
    return all(map(COMPACT_TIME.fullmatch, numbers)) and max(map(int, numbers)) >= 100  # at least 01:00


def _format_template(prefix: str, width: int, suffix: str) -> str:
    return f"{prefix}%0{width}d{suffix}" if width > 1 else f"{prefix}%d{suffix}"


def _overlap(longer: _Series, shorter: _Series) -> bool:
    """Return whether two series cover the same frame numbers, which means that they are different videos."""
    if longer.prefix == shorter.prefix:  # 1.jpg, 2.png, 3.jpg and 4.png are sorted into one video
        return len(longer.numbers & shorter.numbers) > len(shorter.numbers) / 2
    return min(longer.numbers) <= max(shorter.numbers) and min(shorter.numbers) <= max(longer.numbers)


def _iter_series(names: Sequence[str]) -> Iterator[_Series]:
    """Group the names into series, within which only the frame number differs."""
    for similar in _group_by_text(names):
        position = _find_frame_number(similar)
        if position is not None:
            yield from _split_into_series(similar, position)


def _group_by_text(names: Sequence[str]) -> list[list[list[str]]]:
    """Split the names into text and numbers, and group the names that differ only in their numbers."""
    by_text = defaultdict[tuple[str, ...], list[list[str]]](list)
    for name in names:
        parts = re.split(r"(\d+)", name)  # the numbers are at the odd positions
        by_text[tuple(parts[::2])].append(parts)
    return list(by_text.values())


def _split_into_series(names: list[list[str]], position: int) -> Iterator[_Series]:
    by_affixes = defaultdict[tuple[str, str], list[str]](list)
    for parts in names:
        before_number = "".join(parts[:position])
        after_number = "".join(parts[position + 1 :])
        by_affixes[before_number, after_number].append(parts[position])
    for (prefix, suffix), numbers in by_affixes.items():
        width = min(map(len, numbers))
        yield _Series(prefix, _format_template(prefix, width, suffix), set(map(int, numbers)))


def _find_frame_number(names: list[list[str]]) -> int | None:
    """Return the position of the frame number in names that are split like `["cam", "1", "_", "0042", ".jpg"]`.

    One other number may vary between the names, if it looks like a camera number. Returns None if there is no frame
    number, as in timestamps such as `12-59-58.jpg`.
    """
    # The numbers are at the odd positions. Collect each number's distinct values, and its length if it varies.
    values = {position: {parts[position] for parts in names} for position in range(1, len(names[0]), 2)}
    digits = {position: max(map(len, numbers)) for position, numbers in values.items() if len(numbers) > 1}
    varying = sorted(digits, key=lambda position: (digits[position], len(values[position])))
    if len(varying) == 1:
        return varying[0]
    if len(varying) != 2:
        return None
    camera, frame = varying  # the frame number has more digits or, failing that, more values
    text_before_camera = names[0][camera - 1]
    if text_before_camera == "." or digits[camera] > MAX_CAMERA_DIGITS or _is_time(names, camera, frame):
        return None
    has_camera_label = text_before_camera[-1:].isalpha()  # as in cam1
    if has_camera_label or digits[frame] > MAX_CAMERA_DIGITS:
        return frame
    return None


def _is_time(names: list[list[str]], major: int, minor: int) -> bool:
    """Return whether two numbers in the names form a timestamp, like the seconds and milliseconds in `01_333.jpg`.

    Each name is split into text and numbers. `major` and `minor` are the positions of the larger and smaller unit.
    """
    if _is_in_match(DATE_OR_TIME, names[0], major) or _is_day_and_hour(names, max(major, minor)):
        return True
    # Join the two numbers: 01_333 becomes 1333.
    base = 10 ** max(len(parts[minor]) for parts in names)
    times = sorted(int(parts[major]) * base + int(parts[minor]) for parts in names)
    steps = [later - earlier for earlier, later in pairwise(times)]
    if median_low(steps) == 1:  # consecutive numbers count frames
        return False
    is_regular = max(steps) - min(steps) <= 1  # 01_333, 01_667, 02_000
    text_before_major = names[0][major - 1]
    has_label = text_before_major[-1:].isalpha()  # as in cam1
    return (is_regular and not has_label) or _is_in_match(POSSIBLE_TIME, names[0], major)


def _is_day_and_hour(names: list[list[str]], position: int) -> bool:
    """Return whether the names are like `0501_06.jpg`. Hours cover a whole day, or start later than frame numbers."""
    prefixes = {"".join(parts[:position]) for parts in names}
    has_date = all(map(ENDS_WITH_DATE.search, prefixes))
    if not has_date and not all(map(ENDS_WITH_DAY.search, prefixes)):
        return False
    hours = sorted({parts[position] for parts in names})
    if any(len(hour) != len("HH") or int(hour) > LAST_HOUR for hour in hours):
        return False
    return int(hours[0]) > 1 or (has_date and len(hours) == LAST_HOUR + 1)


def _is_in_match(pattern: re.Pattern[str], parts: list[str], position: int) -> bool:
    """Return whether `parts[position]` lies within a match of `pattern` in the joined name."""
    offset = len("".join(parts[:position]))
    return any(match.start() <= offset < match.end() for match in pattern.finditer("".join(parts)))
