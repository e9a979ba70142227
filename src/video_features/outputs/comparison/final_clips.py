"""Whether another value of `tail` would add or remove a clip at the end of a saved video."""

from ...model_info.trained_inputs import is_shorter_than_clip, may_gain_final_clip, may_have_dropped_tail
from ..provenance import Provenance
from ..readers.caching.catalog_entry import CatalogEntry

TAIL = "tail"


def has_same_final_clips(entry: CatalogEntry, wanted: Provenance) -> bool:
    """Return whether an output's metadata shows that changing `tail` to the wanted value changes no clip."""
    settings = entry.kind.provenance.settings
    saved_tail, wanted_tail = settings.get(TAIL), wanted.settings.get(TAIL)
    if {saved_tail, wanted_tail} == {"auto", "drop"}:
        fps, durations = entry.get_source_field("fps"), _list_durations(entry)
        if not durations or entry.get_source_field("short_clips"):
            return False
        may_lack_segments = saved_tail == "drop" and entry.get_source_field("segments")
        if may_lack_segments and any(is_shorter_than_clip(wanted.feature, settings, fps, one) for one in durations):
            return False
        return not any(may_gain_final_clip(wanted.feature, settings, fps, seconds) for seconds in durations)
    is_padded_now = saved_tail == "drop" and wanted_tail == "pad"
    if not is_padded_now or entry.segment_key or not entry.kind.step_shapes:
        return False
    return not may_have_dropped_tail(settings, entry.num_steps, entry.get_source_field("duration_seconds"))


def _list_durations(entry: CatalogEntry) -> list[float]:
    """Return the seconds of each part of a video that got its own clips, or nothing if they are unknown."""
    segments = entry.get_source_field("segments")
    if segments:
        return [end - start for start, end in segments]
    end = entry.get_source_field("duration_seconds")
    if end is None:
        return []
    segment = entry.to_metadata().source.segment if entry.segment_key else None
    return [end] if segment is None else [min(end, float(segment.end or end)) - float(segment.start)]
