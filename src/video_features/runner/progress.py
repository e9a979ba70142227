"""Shows the progress of a run on stderr, as one line for all videos and processes.

    CPU (2 cores):  17%|█▋        | 0/3 videos [00:40<01:40, ×0.25 real time] a.mp4: 5.0 of 10.0 s

Terminals and notebooks get a tqdm bar that is redrawn in place. Pipes and files get a new line every 30 seconds.
"""

import sys
import time
import warnings
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import PurePath
from typing import Any, NamedTuple, cast

from tqdm import TqdmWarning, tqdm

from .._utils.text_tables import DEFAULT_COLUMNS, get_terminal_columns, shorten_middle
from ..errors import escape_unprintable
from ..inputs.tasks import Task
from ..results import Outcome, format_realtime_factor
from ..runtimes.devices import DeviceLabel
from .engines.base import Observer

BAR_DELAY_SECONDS, BAR_INTERVAL_SECONDS = 0.3, 0.1  # a run that skips every video ends before the bar appears
LINE_DELAY_SECONDS, LINE_INTERVAL_SECONDS = 10.0, 30.0
# After decoding for this long, a run calls `on_long_run`.
LONG_RUN_SECONDS = 60.0
FULL_TEXT_COLUMNS = 100  # narrower terminals get a shorter text
MAX_NAME_CHARS, MIN_NAME_CHARS = 32, 8


class _VideoProgress(NamedTuple):
    location: str
    seconds: float  # decoded and computed
    duration: float | None


class ProgressObserver(Observer):
    """Displays the progress of a run.

    The elapsed time counts from the start of the run. The speed and the remaining time exclude model loading and
    skipped videos. tqdm cannot exclude them, so this class computes the estimates and tqdm only draws the bar. Videos
    that other jobs finish in the same output folder count as progress when the remaining time is estimated.

    Args:
        total: The number of videos, if known.
        started_at: When the run started, in `time.monotonic()` seconds. By default, now.
        on_long_run: Called once, when the run has been extracting for a while.
    """

    def __init__(
        self, total: int | None, started_at: float | None = None, on_long_run: Callable[[], None] | None = None
    ) -> None:
        super().__init__()
        self._on_long_run = on_long_run
        self._total = total
        self._started_at = time.monotonic() if started_at is None else started_at
        self._decoding_since: float | None = None
        self._step_message = ""  # displayed in place of the bar, until the run advances
        self._devices: dict[str, DeviceLabel] = {}  # by worker
        self._videos: dict[str, _VideoProgress] = {}  # by worker, most recently updated last
        self._num_ended = self._num_skipped = 0
        self._position = 0.0  # in videos, including fractions of the videos in progress
        # The total duration of the finished videos.
        self._ended_seconds = 0.0
        # The seconds of video processed so far, including the videos in progress.
        self._video_seconds = 0.0
        self._bar_class = _choose_bar_class()
        self._bar: Any = None
        delay = BAR_DELAY_SECONDS if self._bar_class else LINE_DELAY_SECONDS
        self._next_update = self._started_at + delay

    def start(self, total: int | None, on_long_run: Callable[[], None]) -> None:
        """Complete an observer that was created before the run had listed its videos."""
        self._total = total
        self._on_long_run = on_long_run

    def show_step(self, message: str) -> None:
        """In a terminal, display a message in place of the bar until the run advances. Any thread may call this."""
        self._step_message = message
        self._draw_step(message)

    def ready(self, worker: str, device: DeviceLabel) -> None:
        self._devices[worker] = device
        self._step_message = ""

    def waiting(self) -> None:
        self._update()

    def progress(self, worker: str, task: Task, seconds: float, length: float | None) -> None:
        if self._decoding_since is None:
            self._decoding_since = time.monotonic()
        if self._on_long_run is not None and time.monotonic() - self._decoding_since >= LONG_RUN_SECONDS:
            self._on_long_run()
            self._on_long_run = None
        # Remove the entry first, so that the updated entry moves to the end of the dict.
        self._videos.pop(worker, None)
        self._videos[worker] = _VideoProgress(task.location, seconds, length)
        self._update()

    def idle(self, worker: str) -> None:
        self._videos.pop(worker, None)

    def ended(self, outcomes: Sequence[Outcome]) -> None:
        self._num_ended += 1
        self._step_message = ""
        locations = {outcome.location for outcome in outcomes}
        self._videos = {worker: video for worker, video in self._videos.items() if video.location not in locations}
        if all(outcome.status == "skipped" for outcome in outcomes):
            self._num_skipped += 1
        elif self._decoding_since is None:  # Ray workers do not report their progress
            self._decoding_since = self._started_at
        self._ended_seconds += max((outcome.video_seconds for outcome in outcomes), default=0.0)
        self._update()

    def done_elsewhere(self) -> None:
        # Another job has just extracted the video. Count it as extracted when estimating the remaining time.
        self._num_skipped -= 1

    def hidden(self) -> AbstractContextManager[None]:
        return super().hidden() if self._bar is None else progress_bar_hidden()

    def close(self) -> None:
        if self._bar is not None:
            self._bar.close()
            self._bar = None

    def _update(self) -> None:
        """Recompute the progress in videos and seconds. Once per update interval, redraw the bar or print a line."""
        videos = self._videos.values()
        partial_videos = sum(min(video.seconds / video.duration, 1.0) for video in videos if video.duration)
        # A worker reports only one of its videos at a time; `max` keeps the bar from moving backward.
        self._position = max(self._position, self._num_ended + partial_videos)
        video_seconds = self._ended_seconds + sum(video.seconds for video in videos)
        if video_seconds > self._video_seconds:
            self._video_seconds = video_seconds
            self._step_message = ""
        now = time.monotonic()
        if now < self._next_update:
            return
        interval = BAR_INTERVAL_SECONDS if self._bar_class else LINE_INTERVAL_SECONDS
        self._next_update = now + interval
        label = describe_worker_devices(self._devices.values()) if self._devices else "Starting"
        fraction = None
        if self._total:  # stay at 99% until the last video's outputs are written
            fraction = 1.0 if self._num_ended >= self._total else min(0.99, self._position / self._total)
        if self._step_message:
            self._draw_step(self._step_message, f" [{tqdm.format_interval(now - self._started_at)}]")
        elif self._bar_class:  # a terminal or a notebook
            self._draw_bar(self._bar_class, label, fraction, now)
        elif sys.stderr is not None:  # or `print` would write to standard output
            percentage = "" if fraction is None else f"{fraction:.0%}, "
            print(f"{label}: {percentage}{self._format_text(now)}", file=sys.stderr, flush=True)

    def _open_bar(self, bar_class: type[Any], total: float | None) -> None:
        """Create the tqdm bar, unless it exists."""
        with bar_class.get_lock():
            if self._bar is None:
                self._bar = bar_class(total=total, leave=False, dynamic_ncols=True, bar_format="{desc}")

    def _draw_step(self, message: str, clock: str = "") -> None:
        columns = get_terminal_columns(sys.stderr) or DEFAULT_COLUMNS
        max_chars = max(columns - 1 - len(clock), MIN_NAME_CHARS)  # tqdm leaves the last column free
        self._open_bar(tqdm, 1.0)
        self._bar.bar_format = _escape_braces(shorten_middle(message, max_chars)) + clock
        self._bar.refresh()

    def _draw_bar(self, bar_class: type[Any], label: str, fraction: float | None, now: float) -> None:
        """Draw the progress bar. `fraction` is None if the number of videos is unknown."""
        self._open_bar(bar_class, None if fraction is None else 1.0)
        max_columns = None
        # In a notebook, `ncols` is not an integer.
        if isinstance(self._bar.ncols, int) and self._bar.ncols < FULL_TEXT_COLUMNS:
            max_columns = self._bar.ncols - len(f"{label}: 100%|██████████| ")
        text = self._format_text(now, max_columns)
        # A notebook needs exactly `{bar}` to place its widget. On a terminal, limit the bar to 10 columns.
        bar = "{bar:10}" if bar_class is tqdm else "{bar}"
        meter = "" if fraction is None else f"{{percentage:3.0f}}%|{bar}| "
        self._bar.bar_format = f"{_escape_braces(label)}: {meter}{_escape_braces(text)}"
        self._bar.n = fraction or 0.0
        self._bar.refresh()

    def _format_timing(self, now: float, *, is_short: bool) -> str:
        """Return the elapsed time, the remaining time and the speed: `00:40<01:40, ×3.9 real time`."""
        working_seconds = 0.0 if self._decoding_since is None else now - self._decoding_since
        # Estimates from less than a second of data would be erratic.
        has_estimate = working_seconds >= 1 and self._video_seconds >= 1
        timing = tqdm.format_interval(now - self._started_at)
        if self._total is not None:
            extracted = self._position - self._num_skipped
            remaining = self._total - self._position
            eta = "?"
            if has_estimate and extracted:
                seconds_per_video = working_seconds / extracted
                eta = tqdm.format_interval(seconds_per_video * remaining)
            timing += f"<{eta}"
        if has_estimate:
            speed = format_realtime_factor(self._video_seconds, working_seconds, is_short=is_short)
            timing += f", {speed}"
        return timing

    def _format_text(self, now: float, max_columns: int | None = None) -> str:
        """Return the text after the bar. With `max_columns`, return a short form that fits if possible."""
        timing = self._format_timing(now, is_short=max_columns is not None)
        count = self._num_ended if self._total is None else f"{self._num_ended}/{self._total}"
        text = f"[{timing}]" if self._total == 1 else f"{count} videos [{timing}]"
        latest_video = next(reversed(self._videos.values()), None)
        name = "" if latest_video is None else escape_unprintable(PurePath(latest_video.location).name)
        if latest_video is None or not name:
            return text
        if max_columns is not None:
            name_columns = max(max_columns - len(text) - 1, MIN_NAME_CHARS)
            return f"{text} {shorten_middle(name, name_columns)}"
        duration = "" if latest_video.duration is None else f" of {latest_video.duration:.1f}"
        others = f" and {len(self._videos) - 1} more" if len(self._videos) > 1 else ""
        return f"{text} {shorten_middle(name, MAX_NAME_CHARS)}: {latest_video.seconds:.1f}{duration} s{others}"


def _choose_bar_class() -> type[Any] | None:
    """Return the tqdm class for a notebook or a terminal, or None if stderr is neither."""
    get_ipython = getattr(sys.modules.get("IPython"), "get_ipython", None)
    shell = get_ipython() if get_ipython else None
    is_notebook = "IPKernelApp" in getattr(shell, "config", ())
    if is_notebook:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", TqdmWarning)  # without ipywidgets, it falls back to a text bar
            from tqdm.auto import tqdm as notebook_tqdm
        return notebook_tqdm
    return None if get_terminal_columns(sys.stderr) is None else tqdm


@contextmanager
def progress_bar_hidden() -> Iterator[None]:
    """Clear the progress bar while the block prints to standard error or standard output."""
    # Acquire tqdm's lock here. If Ctrl-C arrives while tqdm acquires the lock itself, tqdm raises an unrelated error.
    with cast(Any, tqdm).get_lock(), tqdm.external_write_mode(file=sys.stderr, nolock=True):
        yield


def _escape_braces(text: str) -> str:
    return text.replace("{", "{{").replace("}", "}}")


def describe_worker_devices(devices: Collection[DeviceLabel]) -> str:
    """Summarize the workers' devices: `CPU (8 cores)` for one worker, `2 × NVIDIA H200` for several."""
    if len(devices) == 1:
        return str(next(iter(devices)))
    counts = Counter(device.name for device in devices)
    return " + ".join(f"{count} × {name}" if count > 1 else name for name, count in counts.items())
