"""`WaitingCopies`: holds back the possible copies of a video in progress, so that they can reuse its outputs."""

from collections import deque
from collections.abc import Hashable, Iterable

from ...inputs.tasks import Task


class WaitingCopies:
    """Runs possibly identical videos one after another, so that later videos can reuse the first video's outputs.

    Videos may be identical if they have the same file size, digest of sampled bytes, and time range.
    """

    def __init__(self) -> None:
        self.num_waiting = 0
        self._keys: dict[int, Hashable] = {}  # by task index
        self._queues: dict[Hashable, deque[Task]] = {}  # by the key of a task in progress

    def hold_back(self, task: Task, held_elsewhere: Iterable[Task]) -> bool:
        """Queue a task and return True if this or another process is extracting a possibly identical video.

        `held_elsewhere` has the tasks that other processes are working on.
        """
        # A task waits at most once, and a video without a content digest cannot be compared.
        if task.index in self._keys or task.fingerprint.sample_digest is None:
            return False
        key = _get_key(task)  # equal for possibly identical videos
        self._keys[task.index] = key
        if key not in self._queues:  # this process has no such video in progress
            self._queues[key] = deque()
            original = self._find_similar(task, held_elsewhere)
            if original is None:  # nor has another process, so this task runs and later copies wait for it
                return False
            self._keys[original.index] = key
        self._queues[key].append(task)
        self.num_waiting += 1
        return True

    def finish(self, task: Task) -> Task | None:
        """Return the next possible copy of a finished task's video, which may start now."""
        key = self._keys.pop(task.index, None)
        if key is None:
            return None
        if not self._queues[key]:
            del self._queues[key]
            return None
        self.num_waiting -= 1
        return self._queues[key].popleft()

    def _find_similar(self, task: Task, others: Iterable[Task]) -> Task | None:
        """Return a task among `others` that may have the same content. Only videos of the same size are read."""
        for other in others:
            is_candidate = other.index not in self._keys and other.fingerprint.size_bytes == task.fingerprint.size_bytes
            if is_candidate and _get_key(other) == _get_key(task):
                return other
        return None


def _get_key(task: Task) -> Hashable:
    return task.fingerprint.size_bytes, task.fingerprint.sample_digest, task.video.segment
