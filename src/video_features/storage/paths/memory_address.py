"""`MemoryAddress`: what metadata stores as the path of a video that was given in memory."""

from dataclasses import dataclass

UNHASHED_ADDRESS = "array"  # of a video whose digest was not computed
_HASHED_PREFIX = f"{UNHASHED_ADDRESS} sha256:"


@dataclass(frozen=True)
class MemoryAddress:
    """Identifies a video in memory by its content: `array sha256:8d3c…`."""

    sha256: str

    def __str__(self) -> str:
        return _HASHED_PREFIX + self.sha256

    @classmethod
    def parse(cls, path: str) -> MemoryAddress | None:
        """Return None for a file's path, a URL and `UNHASHED_ADDRESS`."""
        return cls(path.removeprefix(_HASHED_PREFIX)) if path.startswith(_HASHED_PREFIX) else None
