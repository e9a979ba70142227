"""The text and subtitle files that `cut` and `convert` write, and that users correct by hand.

Trainers and players find these files by their names. So a user's file keeps its name, unless `overwrite` is set.
"""

import hashlib
import logging
from collections.abc import Iterable
from dataclasses import dataclass

from ...errors import pluralize
from ...messages import Hint, to_message
from ...model_info.feature_traits import get_traits
from ...results import Features
from ...results.transcript import drop_unfinished_sentence
from ...results.vectors import TRUNCATED_MEASURE
from ...storage import Storage
from ...storage.journal import Journal, WrittenFile
from ...storage.owned_files import EDITED_SUFFIX, USERS_FILES, OwnedFiles, Policy
from ...storage.write_guard import WriteGuard
from ..segments import split_printable_lines

log = logging.getLogger(__name__)

TEXT_JOURNAL_NAME = ".texts.jsonl"


def open_text_files(storage: Storage, guard: WriteGuard, *, overwrite: bool) -> OwnedFiles[WrittenFile]:
    """Return the text files of a folder. Close them after the last change."""
    hint = Hint("{overwrite} adds {} to its name, and writes a new one", EDITED_SUFFIX, overwrite=True)
    policy = Policy(set_aside=USERS_FILES if overwrite else (), hint=hint)
    journal = Journal(storage, TEXT_JOURNAL_NAME, WrittenFile)
    return OwnedFiles(storage, journal, policy=policy, is_input=guard.is_input)


def write_text_file(files: OwnedFiles[WrittenFile], name: str, content: bytes) -> bool:
    """Write a file unless it has this content, and return whether it was written. Raises OutputError for an edit."""
    entry = describe_text_file(name, content)
    if not files.holds(entry):
        files.check(name)
        files.write_bytes(name, content)
        return True
    if files.journal.versions.get(name) != [entry]:
        files.journal.adopt(entry)
    return False


def describe_text_file(name: str, content: bytes) -> WrittenFile:
    return WrittenFile(name, size_bytes=len(content), sha256=hashlib.sha256(content).hexdigest())


def render_text_file(texts: Iterable[str]) -> bytes:
    """Return the content of a trainer's text file, which has one line for each text."""
    lines = (" ".join(split_printable_lines(text)) for text in texts)
    return "".join(f"{line}\n" for line in lines).encode(errors="replace")


def list_truncated(features: Features) -> list[bool]:
    """Return for each time step whether it has a caption that was cut off at `max_tokens`."""
    if get_traits(features.feature).writes_captions and features.record.get("measures") == [TRUNCATED_MEASURE]:
        return [value > 0 for value in features.measures[TRUNCATED_MEASURE].tolist()]
    return [False] * len(features.start_seconds)


@dataclass
class CutOffCaptions:
    """Shortens and counts the captions that have reached `--max-tokens`. A trainer would learn to stop mid-sentence."""

    num_shortened: int = 0
    num_dropped: int = 0

    def shorten(self, caption: str) -> str:
        """Return a caption up to its last full sentence, or "" if it has none."""
        shortened = drop_unfinished_sentence(caption)
        if not shortened:
            self.num_dropped += 1
        elif shortened != caption.rstrip():
            self.num_shortened += 1
        return shortened

    def warn(self, hint: str) -> None:
        results = []
        if self.num_shortened:
            results.append(f"{self.num_shortened} shortened to the last full sentence")
        if self.num_dropped:
            results.append(f"{self.num_dropped} left out for lack of a full sentence")
        if results:
            count = pluralize(self.num_shortened + self.num_dropped, "caption")
            log.warning(to_message(f"{count} cut off at the token limit: {', '.join(results)}", hints=[hint]))
