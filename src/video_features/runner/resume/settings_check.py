"""Compares the settings of saved outputs with a run by their effects, not by their names."""

from __future__ import annotations

import json
import logging
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import NamedTuple

from ...errors import MediaError
from ...media import MediaSource, ReadOptions
from ...outputs.comparability import DECODING_CORRECTIONS, is_decoding_correction, list_ineffective_settings
from ...outputs.provenance import REVISION, OutputMetadata, Provenance, SourceMetadata
from ...outputs.readers.caching.catalog_entry import CatalogEntry
from ...settings.shared import is_shadowed
from ...storage.atomic_write import short_hash
from ..corrections import VerdictLog
from .conflicts import RequestedSettings, describe_settings_conflict

log = logging.getLogger(__name__)

READ_SETTINGS = (*DECODING_CORRECTIONS, "video_stream", "audio_stream", "bit_depth")
OpenVideo = Callable[[], MediaSource]


class _DecodingChange(NamedTuple):
    """The saved and the current way to decode a video for one model. `key` names this change in the `VerdictLog`."""

    saved: ReadOptions
    current: ReadOptions
    media_types: tuple[str, ...]
    key: str


class SettingsCheck:
    """Decides whether a saved output has the values that a run's model and settings would give.

    Decoding corrections may differ if they leave the video untouched. That is found out once, by opening the video.

    Args:
        requested: What the user has asked for, so that a conflict can name the options that resume.
        ignored: The settings that may differ.
    """

    def __init__(
        self,
        provenance: Provenance,
        verdicts: VerdictLog,
        requested: RequestedSettings | None = None,
        *,
        overwrite: bool = False,
        ignored: Collection[str] = (),
    ) -> None:
        self.provenance = provenance
        self.requested = requested
        self._verdicts = verdicts
        self._overwrite = overwrite
        self._ignored = ignored
        # By kind of output, and by frame rate if it matters. None stands for a conflict in other settings.
        self._changes: dict[tuple[str, float | None], list[_DecodingChange] | None] = {}

    def accepts(self, entry: CatalogEntry) -> bool:
        """Return True if an output is known to match. No file is opened, so False may only mean that it is unknown."""
        has_other_step = entry.kind.provenance.settings.get("frame_step") != self.provenance.settings.get("frame_step")
        key = entry.kind_text, entry.get_source_field("fps") if has_other_step else None
        if key not in self._changes:
            metadata = entry.to_metadata()
            corrections = self._list_differing_corrections(metadata.provenance)
            if self._describe(metadata, SourceMetadata(entry.path), corrections):
                self._changes[key] = None
            else:
                self._changes[key] = self._list_changes(metadata.provenance, corrections)
        changes = self._changes[key]
        if not changes:
            return changes is not None
        video = _get_video_key(entry)
        return all(self._verdicts.get_answers(change.key).get(video) is False for change in changes)

    def describe_conflict(
        self, stored: OutputMetadata, source: SourceMetadata, open_video: OpenVideo | None
    ) -> str | None:
        """Return an error message if an output has other values than the run would give.

        Args:
            source: The video as it is now.
            open_video: None if the video is gone. A correction then touches it, unless the log says otherwise.
        """
        corrections = self._list_differing_corrections(stored.provenance)
        conflict = self._describe(stored, source, corrections)
        changes = self._list_changes(stored.provenance, corrections)
        if conflict is None and changes and self._is_touched(stored.source, changes, open_video):
            return self._describe(stored, source, ())
        return conflict

    def differs_only_in_decoding(self, stored: OutputMetadata) -> bool:
        corrections = self._list_differing_corrections(stored.provenance)
        return bool(corrections) and not self._describe(stored, SourceMetadata(stored.source.path), corrections)

    def _describe(self, stored: OutputMetadata, source: SourceMetadata, ignored: Collection[str]) -> str | None:
        ineffective = list_ineffective_settings(stored.provenance, self.provenance, stored.source.fps)
        return describe_settings_conflict(
            stored,
            self.provenance,
            source,
            overwrite=self._overwrite,
            requested=self.requested,
            ignored=[*ignored, *ineffective, *self._ignored],
        )

    def _list_differing_corrections(self, stored: Provenance) -> list[str]:
        old, new = stored.get_compared_settings(), self.provenance.get_compared_settings()
        names = [name for name in old | new if old.get(name) != new.get(name) and is_decoding_correction(name)]
        if self.requested is None:
            return names
        # A user's model may have its own setting of such a name.
        return [name for name in names if not is_shadowed(self.requested.settings, name)]

    def _list_changes(self, stored: Provenance, corrections: Sequence[str]) -> list[_DecodingChange]:
        """Return the change for the model, and the change for its segmenter, whose settings are like `shots.colours`."""
        saved_settings, settings = stored.requested_settings, self.provenance.requested_settings
        changes = []
        for segmenter in sorted({name.rpartition(".")[0] for name in corrections}):
            prefix = f"{segmenter}." if segmenter else ""
            names = [name for name in READ_SETTINGS if prefix + name in settings]
            if self.requested is not None and not segmenter:
                names = [name for name in names if not is_shadowed(self.requested.settings, name)]
            current = ReadOptions(**{name: settings[prefix + name] for name in names})
            saved_values = {
                name: saved_settings.get(prefix + name, getattr(ReadOptions, name))
                for name in DECODING_CORRECTIONS
                if prefix + name in corrections
            }
            saved = replace(current, **saved_values)
            media_types = tuple(kind for kind, name in (("video", "square_pixels"), ("audio", "channels")) if name in names)
            values = [[getattr(options, name) for name in READ_SETTINGS] for options in (saved, current)]
            key = short_hash(json.dumps([REVISION, media_types, values]), 8)
            changes.append(_DecodingChange(saved, current, media_types, key))
        return changes

    def _is_touched(
        self, source: SourceMetadata, changes: Sequence[_DecodingChange], open_video: OpenVideo | None
    ) -> bool:
        video = _get_video_key(source)
        answers = [self._verdicts.get_answers(change.key).get(video) for change in changes]
        if True in answers or None not in answers:
            return any(answers)
        if open_video is None:
            return not _is_array_of_frames(source)
        from ...media.decoding_differences import decodes_differently  # imports FFmpeg

        try:
            with open_video() as opened:
                for change in changes:
                    is_touched = decodes_differently(opened, change.saved, change.current, change.media_types)
                    self._verdicts.add(change.key, video, is_touched)
                    if is_touched:
                        return True
        except (MediaError, OSError) as error:
            log.debug("Assuming that %s decodes differently now: %s", source.path, error)
            return True
        return False


def _get_video_key(source: SourceMetadata | CatalogEntry) -> str:
    """Return a name for the video's content, which survives a move if the metadata has a digest."""
    if source.sample_digest is not None:
        return f"{source.size_bytes} {source.sample_digest}"
    return f"{source.size_bytes} {source.modified_ns} {source.path}"


def _is_array_of_frames(source: SourceMetadata) -> bool:
    """Return whether the frames were given in memory. They were not decoded, and so belong to no stream."""
    return source.path.startswith("array sha256:") and source.stream is None and source.sample_rate is None
