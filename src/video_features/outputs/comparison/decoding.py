"""Whether other decoding corrections would change the features of a saved video.

The corrections leave most videos untouched. Three sources can show that, and are asked in this order:

1. The sidecar names the corrections that were applied to its video. Turning off any other changes nothing.
2. The `VerdictLog` has what runs have found out about older outputs.
3. The video itself, if it can be opened.

If none of them answers, the effect is unknown, and the outputs count as different.
"""

import json
import logging
from collections.abc import Callable, Container, Sequence
from contextlib import AbstractContextManager
from typing import NamedTuple

from ...errors import MediaError
from ...media import MediaSource
from ...media.source import ReadOptions
from ...settings.player_defaults import AS_STORED_VALUES, DECODING_CORRECTIONS, resolve_auto
from ...storage.atomic_write import short_hash
from ...storage.paths.memory_address import MemoryAddress
from ..provenance import Provenance
from ..readers.caching.catalog_entry import CatalogEntry
from ..verdict_log import VerdictLog, get_video_key
from .differences import Difference

log = logging.getLogger(__name__)

READ_SETTINGS = (*DECODING_CORRECTIONS, "video_stream", "audio_stream", "bit_depth")
UNCORRECTED_VALUES = {"as_stored": True, "colours": "bt601", **AS_STORED_VALUES}
# {media type: the settings of which a model that takes it has at least one}
MEDIA_SETTINGS = {"video": ("video_stream", "square_pixels"), "audio": ("audio_stream", "channels")}
# Part of each question in the log. It stays, because the answers about deleted videos cannot be found again. Outputs
# that a later correction changes are found by `runner.corrections`.
QUESTION_VERSION = 13

type OpenVideo = Callable[[], AbstractContextManager[MediaSource]]


class _Readings(NamedTuple):
    """The saved and the wanted way to decode a video for one model."""

    saved: ReadOptions
    wanted: ReadOptions
    media_types: tuple[str, ...]


class DecodingChange:
    """The `corrections` in which the settings of saved outputs differ from the wanted ones."""

    def __init__(
        self, saved: Provenance, wanted: Provenance, corrections: Sequence[Difference], own_names: Container[str] = ()
    ) -> None:
        self._saved, self._wanted = saved, wanted
        self._names = {difference.name for difference in corrections}
        self._own_names = own_names
        self._question = short_hash(json.dumps([QUESTION_VERSION, sorted(map(_describe_decoding, (saved, wanted)))]), 8)
        self._turned_off = self._list_turned_off()

    def touches(self, entry: CatalogEntry, verdicts: VerdictLog, open_video: OpenVideo | None) -> bool | None:
        """Return whether the change alters a video's frames or audio, or None if that is unknown."""
        if _is_array_of_frames(entry):
            return False
        applied = None if self._turned_off is None else entry.get_source_field("corrections")
        if applied is not None and self._turned_off is not None and self._turned_off.isdisjoint(applied):
            return False
        video = get_video_key(entry)
        is_touched: bool | None = verdicts.get_answers(self._question).get(video)
        if is_touched is None and open_video is not None:
            is_touched = self._decodes_differently(entry.path, open_video)
            if is_touched is not None:
                verdicts.add(self._question, video, is_touched)
        return is_touched

    def _list_turned_off(self) -> set[str] | None:
        """Return the corrections that the change turns off, or None if it does more, which a sidecar cannot judge."""
        if any("." in name for name in self._names):  # a segmenter reads the video by itself
            return None
        saved, wanted = (_get_corrections(provenance) for provenance in (self._saved, self._wanted))
        if wanted["as_stored"] and wanted.get("colours") == "tagged":  # FFmpeg's scaler then converts every frame
            return None
        changed = {name for name in wanted if wanted[name] != saved.get(name)}
        return changed if all(wanted[name] == UNCORRECTED_VALUES[name] for name in changed) else None

    def _decodes_differently(self, path: str, open_video: OpenVideo) -> bool | None:
        from ...media.decoding_differences import decodes_differently  # imports FFmpeg

        try:
            with open_video() as source:
                return any(decodes_differently(source, *readings) for readings in self._list_readings())
        except (MediaError, OSError) as error:
            log.debug("Cannot check whether %s decodes differently: %s", path, error)
            return None

    def _list_readings(self) -> list[_Readings]:
        """Return the readings of the model, and those of its segmenter, which has keys like `shots.colours`."""
        saved_settings, settings = self._saved.requested_settings, self._wanted.requested_settings
        readings = []
        for segmenter in sorted({name.rpartition(".")[0] for name in self._names}):
            prefix = f"{segmenter}." if segmenter else ""
            keys = {name: prefix + name for name in READ_SETTINGS if prefix + name not in self._own_names}
            values = {name: settings[key] for name, key in keys.items() if key in settings}
            saved_values = {
                name: saved_settings.get(key, getattr(ReadOptions, name))
                for name, key in keys.items()
                if key in self._names
            }
            media_types = tuple(kind for kind, names in MEDIA_SETTINGS.items() if values.keys() & names)
            saved, wanted = ReadOptions.from_values(values | saved_values), ReadOptions.from_values(values)
            readings.append(_Readings(saved, wanted, media_types))
        return readings


def _get_corrections(provenance: Provenance) -> dict[str, object]:
    settings = {"as_stored": True} | provenance.requested_settings
    return {name: value for name, value in (settings | resolve_auto(settings)).items() if name in UNCORRECTED_VALUES}


def _describe_decoding(provenance: Provenance) -> str:
    """The names may be a segmenter's, such as `shots.colours`."""
    settings = provenance.requested_settings
    return json.dumps({name: settings[name] for name in sorted(settings) if name.rpartition(".")[2] in READ_SETTINGS})


def _is_array_of_frames(entry: CatalogEntry) -> bool:
    """Return whether the frames were given in memory. They were not decoded, and so belong to no stream."""
    is_in_memory = MemoryAddress.parse(entry.path) is not None
    return is_in_memory and {"stream", "sample_rate"}.isdisjoint(entry.kind.source_fields)
