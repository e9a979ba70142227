"""`KindMarker`: keeps two jobs with different kinds of value from filling one model's folder at the same time.

A job writes its kind into the marker before its first output, and then looks at the folder again. Around each write, it
checks that the marker is still its own. So either the later job sees the earlier one's output, or the earlier job sees
the later one's marker. This needs no lock, and a killed job blocks nobody.
"""

import logging
from collections.abc import Mapping
from dataclasses import dataclass

from ..errors import OutputError
from ..messages import Hint, either
from ..storage import Storage
from ..storage.atomic_write import short_hash
from ..storage.paths.locations import display_location
from .comparison.differences import get_kind
from .comparison.policies import ADD_TO_FOLDER
from .file_names import get_model_folder
from .provenance import Provenance

log = logging.getLogger(__name__)


class FolderTakenError(OutputError):
    """Another job has begun to write another kind of value into the model's folder. This run must stop."""


@dataclass(frozen=True)
class KindMarker:
    model_folder: str
    kind: bytes

    @classmethod
    def from_provenance(cls, provenance: Provenance) -> KindMarker:
        return cls(get_model_folder(provenance), short_hash(get_kind(provenance, ADD_TO_FOLDER), 16).encode())

    @property
    def name(self) -> str:
        return f".video_features/kind-{short_hash(self.model_folder.casefold(), 16)}"

    def read(self, storage: Storage) -> bytes | None:
        """Return the kind that the latest job has written, or None if there is none."""
        try:
            return storage.read_fresh(self.name)
        except FileNotFoundError:
            return None
        except OSError as error:  # as for a stale NFS handle, if another job has just replaced the file
            log.debug("Cannot read %s: %s", self.name, error)
            return None

    def is_taken(self, storage: Storage) -> bool:
        return self.read(storage) not in (None, self.kind)

    def explain_taken(self, storage: Storage) -> FolderTakenError:
        folder = display_location(storage.location(self.model_folder))
        return FolderTakenError(
            f"{folder}: another run has begun to save features with other settings here, so this run stops",
            hints=[either("give both runs the same settings", Hint("give each its own {output_path}"))],
        )


def create_markers(provenance: Mapping[str, Provenance]) -> dict[str, KindMarker]:
    return {name: KindMarker.from_provenance(one) for name, one in provenance.items()}
