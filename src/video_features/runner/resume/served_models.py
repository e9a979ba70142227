"""Decides which model a server's replies must name, so that an output folder keeps the texts of one model."""

from collections.abc import Sequence

from ...extraction import ExtractorCore
from ...outputs.comparison.comparer import find_conflicts
from ...outputs.comparison.policies import COMBINE
from ...settings import RunSettings
from .known_videos import KnownVideos


def choose_served_models(extractors: Sequence[ExtractorCore], known: KnownVideos, run: RunSettings) -> dict[str, str]:
    """Return, by extractor name, the served model of the saved outputs that have the run's settings.

    A run with `overwrite` asks the server instead, because it must know in advance which outputs to replace.
    """
    from ...models._vlm.served_stream import get_client  # other features need none of its imports

    entries = (output.entry for output in known.list_outputs().listing.outputs)
    kinds = dict.fromkeys(entry.kind for entry in entries if entry.kind_text)
    saved = [kind.provenance for kind in kinds if kind.provenance.served_model]
    names = {}
    for extractor in extractors:
        client = get_client(extractor)
        if client is None:
            continue
        current = extractor.provenance()
        matching = [
            one
            for one in saved
            if all(difference.depends_on_video for difference in find_conflicts(one, current, COMBINE))
        ]
        if matching:
            names[extractor.name] = client.request_reply_name() if run.overwrite else matching[0].served_model
    return names
