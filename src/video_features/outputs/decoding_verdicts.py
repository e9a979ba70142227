"""Whether the outputs of one folder that have different decoding corrections still hold one kind of value.

A run opens each saved video to find that out, and keeps the answer in the `VerdictLog`. With `overwrite`, it does so
video by video, so an interrupted run leaves old outputs beside new ones. Readers recognize that from the log.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Mapping, Sequence
from itertools import combinations

from ..errors import OutputError
from ..results.selectors import name_model
from ..settings.player_defaults import DECODING_CORRECTIONS
from ..storage import open_storage
from ..storage.atomic_write import short_hash
from ..storage.paths.locations import parse_location
from .provenance import REVISION, Provenance, SourceMetadata
from .readers.base import SavedOutput
from .readers.videos.name_origins import find_output_root
from .verdict_log import VerdictLog, get_video_key

READ_SETTINGS = (*DECODING_CORRECTIONS, "video_stream", "audio_stream", "bit_depth")


def get_decoding_question(first: Provenance, second: Provenance) -> str:
    """Name the question whether two sets of settings decode a video differently. Models can share its answers."""
    return short_hash(json.dumps([REVISION, sorted(map(_describe_decoding, (first, second)))]), 8)


def is_array_of_frames(source: SourceMetadata) -> bool:
    """Return whether the frames were given in memory. They were not decoded, and so belong to no stream."""
    return source.path.startswith("array sha256:") and source.stream is None and source.sample_rate is None


def check_decoded_alike(outputs: Sequence[SavedOutput], folder: str) -> None:
    """Raise OutputError if a run has replaced only some of the outputs that its decoding corrections change."""
    by_kind = defaultdict[str, list[SavedOutput]](list)
    for output in outputs:
        if output.entry.kind_text:
            by_kind[output.entry.kind_text].append(output)
    by_decoding = defaultdict[str, list[SavedOutput]](list)
    for group in by_kind.values():
        by_decoding[_describe_decoding(group[0].provenance)] += group
    root = find_output_root(outputs[0]) if len(by_decoding) > 1 else None
    if root is None:
        return
    verdicts = VerdictLog(open_storage(parse_location(root)), is_read_only=True)
    for first, second in combinations(by_decoding.values(), 2):
        answers = verdicts.get_answers(get_decoding_question(first[0].provenance, second[0].provenance))
        if not any(answers.values()):  # no run has found a video that the difference changes
            continue
        one, other = _find_changed(first, answers), _find_changed(second, answers)
        if one is not None and other is not None:
            raise OutputError(
                f"{folder}: {one.name} and {other.name} were decoded with different corrections, so their features of "
                f"{name_model(one.model_label)} are not comparable",
                hints=["repeat the last `extract` command with `--overwrite`, on all videos of the folder"],
            )


def _describe_decoding(provenance: Provenance) -> str:
    """The names may be a segmenter's, such as `shots.colours`."""
    settings = provenance.requested_settings
    return json.dumps({name: settings[name] for name in sorted(settings) if name.rpartition(".")[2] in READ_SETTINGS})


def _find_changed(outputs: Sequence[SavedOutput], answers: Mapping[str, bool]) -> SavedOutput | None:
    """Return an output whose video the difference changes, or may change."""
    for output in outputs:
        is_changed = answers.get(get_video_key(output.entry), True)
        if is_changed and not is_array_of_frames(output.entry.to_metadata().source):
            return output
    return None
