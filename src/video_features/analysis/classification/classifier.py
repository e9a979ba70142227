"""A trained classifier, and its file: safetensors, with the description as JSON in the header."""

from __future__ import annotations

import json
import os
from dataclasses import asdict, dataclass
from typing import Any

import safetensors
import safetensors.numpy

from ...errors import OutputError, SettingsError, failure_reason
from ...outputs.provenance import Provenance
from ...outputs.readers.feature_set import FeatureSet
from ...storage import open_storage
from ...storage.locations import display_location, parse_location, split_location
from ...storage.write_guard import WriteGuard
from .base import Method, Parameters
from .linear_probe import LinearProbe
from .nearest_neighbors import NearestNeighbors
from .samples import Per

METHODS: dict[str, type[Method]] = {"linear": LinearProbe, "knn": NearestNeighbors}
HEADER_KEY, FILE_VERSION = "video_features.classifier", 1


@dataclass(frozen=True)
class Classifier:
    """What is needed to label further videos.

    Attributes:
        provenance: The feature that it was trained on, and `key` the array of that feature.
        background: The class that is left out of predictions.
        smooth_seconds: The default width of the smoothing window.
    """

    method: Method
    parameters: Parameters
    classes: list[str]
    provenance: Provenance
    key: str
    per: Per
    background: str | None
    smooth_seconds: float

    def check_features(self, feature_set: FeatureSet) -> None:
        """Raise OutputError unless all videos were extracted like the training videos."""
        expected = _get_settings(self.provenance)
        for video in feature_set.videos:
            actual = _get_settings(video.metadata.provenance)
            if name := next((name for name in expected | actual if expected.get(name) != actual.get(name)), None):
                here, trained = (str(settings.get(name, "the default"))[:40] for settings in (actual, expected))
                raise OutputError(
                    f"{video.source}: its {name} is {here}, but the classifier was trained with {trained}; "
                    "extract it with the same command as the training videos"
                )

    def save(self, location: str | os.PathLike[str], guard: WriteGuard | None = None) -> None:
        description = {name: value for name, value in vars(self).items() if name != "parameters"} | {
            "version": FILE_VERSION,
            "method": next(name for name, kind in METHODS.items() if isinstance(self.method, kind)),
            "method_settings": asdict(self.method),
            "provenance": self.provenance.as_json(),
            "fingerprint": self.provenance.get_fingerprint(),
        }
        content = safetensors.numpy.save(self.parameters, {HEADER_KEY: json.dumps(description)})
        (guard or WriteGuard()).write_bytes(location, content)

    @classmethod
    def load(cls, location: str | os.PathLike[str]) -> Classifier:
        """Raises SettingsError if the file is missing or is not a classifier."""
        folder, name = split_location(parsed := parse_location(location))
        shown = display_location(parsed)
        try:
            content = open_storage(folder).read(name)
            parameters = safetensors.numpy.load(content)
            header = json.loads(content[8 : 8 + int.from_bytes(content[:8], "little")])
            saved = json.loads(header["__metadata__"][HEADER_KEY])
            if saved["version"] > FILE_VERSION:
                raise SettingsError(f"{shown}: saved by a newer release; upgrade video_features")
            method = METHODS[saved["method"]](**saved["method_settings"])
            plain = {name: saved[name] for name in ("classes", "key", "per", "background", "smooth_seconds")}
            return cls(method, parameters, provenance=Provenance.from_json(saved["provenance"]), **plain)
        except FileNotFoundError:
            raise SettingsError(f"{shown}: no such file") from None
        except OSError as error:
            raise SettingsError(failure_reason(error, shown)) from None
        except SettingsError:
            raise
        except (safetensors.SafetensorError, KeyError, TypeError, ValueError):
            raise SettingsError(f"{shown}: not a classifier; `classify --save-classifier FILE` writes one") from None


def _get_settings(provenance: Provenance) -> dict[str, Any]:
    """Return what the fingerprint covers, except for the segment table, which differs between datasets."""
    settings = {"feature": provenance.feature, **provenance.get_compared_settings()}
    return {name: value for name, value in settings.items() if name != "segments"}
