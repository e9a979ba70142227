"""Access to the internals of an extractor, for the tests that examine its streams or its loaded models."""

from video_features import Extractor
from video_features.extraction import ExtractorCore, Stream
from video_features.models import extractor as public
from video_features.runtimes.model_runner import ModelRunner


def get_core(extractor: Extractor | ExtractorCore) -> ExtractorCore:
    """Return the core of what `load` returned. A core that a family has built is returned as it is."""
    return public.load_core(extractor) if isinstance(extractor, Extractor) else extractor


def get_runner(extractor: Extractor | ExtractorCore, stream: Stream | None = None) -> ModelRunner:
    """Return the loaded model of one of an extractor's streams, by default the first."""
    core = get_core(extractor)
    return core.get_host(stream or core.streams[0]).runner
