"""Compares the settings of saved outputs with a run by their effects, not by their names."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import NamedTuple

from ...errors import MediaError
from ...media import MediaSource, ReadOptions
from ...messages import Message, Setting
from ...model_info.trained_inputs import may_have_dropped_tail
from ...outputs.comparability import (
    PER_VIDEO_SETTINGS,
    is_decoding_correction,
    list_ineffective_settings,
)
from ...outputs.decoding_verdicts import READ_SETTINGS, get_decoding_question, is_array_of_frames
from ...outputs.provenance import OutputMetadata, Provenance, SourceMetadata
from ...outputs.readers.caching.catalog_entry import CatalogEntry
from ...outputs.verdict_log import VerdictLog, get_video_key
from ...settings.shared import is_shadowed
from .conflicts import add_resume_hint, align_settings, describe_settings_conflict, may_have_collapsed_rate
from .resume_options import RequestedSettings, ResumeOptions, find_resume_options, suggest_resuming

log = logging.getLogger(__name__)

# {media type: the settings of which a model that takes it has at least one}
MEDIA_SETTINGS = {"video": ("video_stream", "square_pixels"), "audio": ("audio_stream", "channels")}
OpenVideo = Callable[[], AbstractContextManager[MediaSource]]


class _DecodingChange(NamedTuple):
    """The saved and the current way to decode a video for one model."""

    saved: ReadOptions
    current: ReadOptions
    media_types: tuple[str, ...]


class SettingsCheck:
    """Decides whether a saved output has the values that a run's model and settings would give.

    Decoding corrections may differ if they leave the video untouched. That is found out once, by opening the video.

    Args:
        requested: What the user has asked for, so that a conflict can name the options that resume.
        of_other_videos: Allow what may differ between the videos of a folder, such as `box` and `fast`.
        ignored: Further settings that may differ.
    """

    def __init__(
        self,
        provenance: Provenance,
        verdicts: VerdictLog,
        requested: RequestedSettings | None = None,
        *,
        overwrite: bool = False,
        of_other_videos: bool = False,
        ignored: Collection[str] = (),
    ) -> None:
        self.provenance = provenance
        self.requested = requested
        self._verdicts = verdicts
        self._overwrite = overwrite
        self._of_other_videos = of_other_videos
        self._ignored = ignored
        # By kind of output and its settings without effect.
        self._has_certain_conflict: dict[tuple[str, ...], bool] = {}
        self._questions: dict[str, str | None] = {}  # by kind of output; None if its corrections are the run's

    def accepts(self, entry: CatalogEntry) -> bool:
        """Return True if an output is known to match. No file is opened, so False may only mean that it is unknown."""
        key: tuple[str, ...] = (entry.kind_text,)
        saved, settings = entry.kind.provenance.settings, self.provenance.settings
        if any(saved.get(name) != settings.get(name) for name in ("frame_step", "tail")):
            key += tuple(self._list_ineffective(entry.to_metadata()))
        if key not in self._has_certain_conflict:
            metadata = entry.to_metadata()
            self._has_certain_conflict[key] = bool(self.describe_certain_conflict(metadata))
            self._questions[entry.kind_text] = self._get_question(metadata.provenance)
        if self._has_certain_conflict[key]:
            return False
        question = self._questions[entry.kind_text]
        return question is None or self._verdicts.get_answers(question).get(get_video_key(entry)) is False

    def describe_certain_conflict(self, stored: OutputMetadata) -> str | None:
        """Return an error message if the metadata alone shows that an output has other values."""
        corrections = self._list_differing_corrections(stored.provenance)
        return self._describe(stored, SourceMetadata(stored.source.path), corrections)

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
        if conflict is None and corrections:
            is_touched = self._is_touched(stored, open_video)
            if is_touched is not False:
                effect = "that changes this video" if is_touched else "its video cannot be opened to check the effect"
                conflict = Message("{}, and {}", self._describe(stored, source, ()), effect)
        if conflict is None or self._of_other_videos:  # the options must then suit the whole folder
            return conflict
        options = self.find_resume_options(stored.provenance)
        if options is None:
            return conflict
        if source.fps is not None and source.fps != stored.source.fps:
            if stored.source.fps is None or may_have_collapsed_rate(stored):
                return conflict
            options.to_set.append(Setting("source_fps", stored.source.fps))  # a setting of the run, so without a prefix
        return add_resume_hint(conflict, suggest_resuming([options], [options.requested.settings]))

    def is_decoded_alike(self, stored: OutputMetadata, open_video: OpenVideo | None) -> bool:
        """Return whether the run's decoding corrections are known to give a video the stored frames and audio."""
        return self._is_touched(stored, open_video) is False

    def find_resume_options(self, stored: Provenance, *, keeps_decoding: bool = False) -> ResumeOptions | None:
        """Return how to change the command so that it has the stored settings, or None if that is unknown.

        With `keeps_decoding`, the run's decoding corrections stay as they are.
        """
        if self.requested is None:
            return None
        ignored = self._list_ignored(stored)
        if keeps_decoding:
            ignored += self._list_differing_corrections(stored)
        old, new = align_settings(stored, self.provenance, overwrite=self._overwrite, ignored=ignored)
        defaults = stored.uncompared_defaults  # today's defaults may differ from them
        return find_resume_options(stored.feature, defaults | old, defaults | new, self.requested)

    def _describe(self, stored: OutputMetadata, source: SourceMetadata, ignored: Collection[str]) -> str | None:
        provenance = self.provenance
        if self._of_other_videos and provenance.fast is None and stored.provenance.fast:
            provenance = replace(provenance, fast={})  # `fast` hardly changes the values
        return describe_settings_conflict(
            stored,
            provenance,
            source,
            overwrite=self._overwrite,
            from_clone=self.requested is not None and bool(self.requested.from_clone),
            ignored=[*ignored, *self._list_ineffective(stored), *self._list_ignored(stored.provenance)],
        )

    def _list_ignored(self, stored: Provenance) -> list[str]:
        ignored = list(self._ignored)
        if self._of_other_videos:
            names = stored.settings | self.provenance.settings
            ignored += [name for name in names if name.rpartition(".")[2] in PER_VIDEO_SETTINGS]
            if _has_segment_table(stored) and _has_segment_table(self.provenance):
                ignored.append("segments")  # each table has the segments of its own videos
        return ignored

    def _list_ineffective(self, stored: OutputMetadata) -> list[str]:
        """Return the settings whose difference leaves this output's values alone, judging by its metadata."""
        names = list_ineffective_settings(stored.provenance, self.provenance, stored.source.fps)
        settings = stored.provenance.settings
        is_padded_now = settings.get("tail") == "drop" and self.provenance.settings.get("tail") == "pad"
        is_whole_built_in = stored.provenance.code is None and stored.source.segment is None and bool(stored.shapes)
        duration = stored.source.duration_seconds
        if is_padded_now and is_whole_built_in and not may_have_dropped_tail(settings, stored.num_steps, duration):
            names.append("tail")
        return names

    def _list_differing_corrections(self, stored: Provenance) -> list[str]:
        old, new = stored.get_compared_settings(), self.provenance.get_compared_settings()
        names = [name for name in old | new if old.get(name) != new.get(name) and is_decoding_correction(name)]
        return [name for name in names if not self._is_own_setting(name)]

    def _is_own_setting(self, name: str) -> bool:
        """Return whether a user's model has its own setting with the name of a shared one."""
        return self.requested is not None and is_shadowed(self.requested.settings, name)

    def _get_question(self, stored: Provenance) -> str | None:
        return get_decoding_question(stored, self.provenance) if self._list_differing_corrections(stored) else None

    def _list_changes(self, stored: Provenance) -> list[_DecodingChange]:
        """Return the change for the model, and the change for its segmenter, which has keys like `shots.colours`."""
        corrections = self._list_differing_corrections(stored)
        saved_settings, settings = stored.requested_settings, self.provenance.requested_settings
        changes = []
        for segmenter in sorted({name.rpartition(".")[0] for name in corrections}):
            prefix = f"{segmenter}." if segmenter else ""
            keys = {name: prefix + name for name in READ_SETTINGS if not self._is_own_setting(prefix + name)}
            values = {name: settings[key] for name, key in keys.items() if key in settings}
            saved_values = {
                name: saved_settings.get(key, getattr(ReadOptions, name))
                for name, key in keys.items()
                if key in corrections
            }
            media_types = tuple(kind for kind, names in MEDIA_SETTINGS.items() if values.keys() & names)
            saved, current = ReadOptions.from_values(values | saved_values), ReadOptions.from_values(values)
            changes.append(_DecodingChange(saved, current, media_types))
        return changes

    def _is_touched(self, stored: OutputMetadata, open_video: OpenVideo | None) -> bool | None:
        """Return whether the run's corrections alter a video's frames or audio, or None if that is unknown."""
        question = self._get_question(stored.provenance)
        if question is None or is_array_of_frames(stored.source):
            return False
        video = get_video_key(stored.source)
        answers = self._verdicts.get_answers(question)
        if video in answers or open_video is None:
            return answers.get(video)
        from ...media.decoding_differences import decodes_differently  # imports FFmpeg

        try:
            with open_video() as opened:
                is_touched = any(
                    decodes_differently(opened, *change) for change in self._list_changes(stored.provenance)
                )
        except (MediaError, OSError) as error:
            log.debug("Cannot check whether %s decodes differently now: %s", stored.source.path, error)
            return None
        is_first_touched = is_touched and not any(answers.values())
        self._verdicts.add(question, video, is_touched)
        if is_first_touched:  # even if this run is killed, readers must learn that it has begun to replace outputs
            self._verdicts.save()
        return is_touched


def _has_segment_table(provenance: Provenance) -> bool:
    return str(provenance.settings.get("segments")).startswith("table ")  # "table <digest>"
