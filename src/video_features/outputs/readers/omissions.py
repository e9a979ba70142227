"""`Omissions`: what the listing of an output folder has left out, and why."""

import logging
from dataclasses import dataclass, field

from ...errors import OutputError, escape_unprintable, pluralize
from ...messages import Message, join_messages, to_message
from ...storage.paths.locations import Location, display_location

log = logging.getLogger(__name__)

FETCH_HINT = "fetch the content of the links, or mount their disk"
REPAIR_HINT = "run `extract` on these videos again, or delete their remaining files"
SIDECAR_HINT = "copy the JSON files together with the arrays, or run `extract` on these videos again"


@dataclass
class Omissions:
    """Collects the outputs that a listing cannot return.

    Attributes:
        broken_outputs: One broken link of each output that has any.
        broken_containers: The broken links to shards and folders, which may hold any number of outputs.
        without_sidecar: One array of each output that has no sidecar. The output may still be being written.
        damaged: The place and the cause, for each output with a corrupt or missing file.
        errors: The errors of unreadable files and folders and of damaged shards, about which the listing has warned.
    """

    broken_outputs: list[Location] = field(default_factory=list)
    broken_containers: list[Location] = field(default_factory=list)
    without_sidecar: list[Location] = field(default_factory=list)
    damaged: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)

    def count_outputs(self) -> int:
        """Return how many single outputs were left out."""
        return len(self.broken_outputs) + len(self.without_sidecar) + len(self.damaged)

    def raise_if_incomplete(self) -> None:
        """Raise OutputError if anything is unreadable, damaged or a broken link."""
        problems = [*self.errors, *filter(None, [self._describe_damage(), self.describe_broken_links()])]
        if problems:
            raise OutputError(problems[0])

    def report(self, *, is_fatal: bool) -> None:
        """Warn about what was left out. With `is_fatal`, raise OutputError instead."""
        warnings = self.list_warnings()
        if warnings and is_fatal:
            raise OutputError(join_messages("; ", warnings))
        for warning in warnings:
            log.warning(warning)

    def list_warnings(self) -> list[Message]:
        """Describe everything except for the `errors`."""
        messages = [self.describe_broken_links(), self._describe_missing_sidecars(), self._describe_damage()]
        return [message for message in messages if message is not None]

    def _describe_damage(self) -> Message | None:
        if not self.damaged:
            return None
        cause = f"{pluralize(len(self.damaged), 'damaged output')} cannot be read, such as {min(self.damaged)}"
        return to_message(escape_unprintable(cause), hints=[REPAIR_HINT])

    def describe_broken_links(self) -> Message | None:
        counts = []
        if self.broken_outputs:
            counts.append(pluralize(len(self.broken_outputs), "output"))
        if self.broken_containers:
            num_containers = len(self.broken_containers)
            counts.append("1 shard or folder" if num_containers == 1 else f"{num_containers} shards or folders")
        if not counts:
            return None
        example = _describe_first([*self.broken_outputs, *self.broken_containers])
        cause = f"{' and '.join(counts)} cannot be read because of broken links, such as {example}"
        return to_message(cause, hints=[FETCH_HINT])

    def _describe_missing_sidecars(self) -> Message | None:
        if not self.without_sidecar:
            return None
        count = pluralize(len(self.without_sidecar), "output")
        cause = f"no JSON file describes the arrays of {count}, such as {_describe_first(self.without_sidecar)}"
        return to_message(cause, hints=[SIDECAR_HINT])


def _describe_first(locations: list[Location]) -> str:
    return escape_unprintable(min(map(display_location, locations)))
