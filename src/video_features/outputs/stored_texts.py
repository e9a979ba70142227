"""Values that metadata stores as text. Each class both writes and reads its form.

Fingerprints and digests include these texts, so they must not change.
"""

import re
from dataclasses import dataclass, replace
from enum import StrEnum

CONTENT_DIGEST_DIGITS = 16


class ContentKind(StrEnum):
    FILE = "file"
    TABLE = "table"  # of segments


@dataclass(frozen=True)
class ContentDigest:
    """Stored in place of a setting's path, which may change while the content stays: `table 3f9c2e1a7b40d58e`."""

    kind: ContentKind
    digest: str

    def __str__(self) -> str:
        return f"{self.kind} {self.digest[:CONTENT_DIGEST_DIGITS]}"

    @classmethod
    def parse(cls, value: object) -> ContentDigest | None:
        """Return the digest that a setting's stored value holds, or None for any other value."""
        match = re.fullmatch(f"({'|'.join(ContentKind)}) ([0-9a-f]{{{CONTENT_DIGEST_DIGITS}}})", str(value))
        return None if match is None else cls(ContentKind(match[1]), match[2])


def get_content_kind(value: object) -> ContentKind | None:
    """Return what a setting's stored value is the digest of, or None if it is no digest."""
    digest = ContentDigest.parse(value)
    return None if digest is None else digest.kind


@dataclass(frozen=True)
class WeightsName:
    """The name under which a checkpoint's hash is listed among settings, as in `counts_as`: `weights of rgb`."""

    key: str

    def __str__(self) -> str:
        return f"weights of {self.key}"

    @classmethod
    def parse(cls, name: str) -> WeightsName | None:
        """Return None for the name of a setting. A segmenter's prefix, as in `shots.weights of shots`, is dropped."""
        _, marker, key = name.partition("weights of ")
        return cls(key) if marker else None


@dataclass(frozen=True)
class Configuration:
    """The setting `configuration` of a user's model: two digests, without a separator.

    Attributes:
        model: What the model's stream declares, such as the digest of a checkpoint's config file. It may be empty.
        code: The digest of the user's code.
    """

    model: str
    code: str

    def __str__(self) -> str:
        return self.model + self.code

    @classmethod
    def parse(cls, value: object, code_digest: str) -> Configuration:
        """Split a stored value, given the `CodeMetadata.digest` beside it. `code` is empty if the value lacks it."""
        text = str(value)
        return cls(text.removesuffix(code_digest), code_digest) if text.endswith(code_digest) else cls(text, "")

    def with_code(self, digest: str) -> Configuration:
        """Return the configuration of another version of the code."""
        return replace(self, code=digest) if self.code else self

    def has_same_model(self, value: object) -> bool:
        """Return whether a stored value differs at most in its code digest, which legacy metadata has nowhere else."""
        text = str(value)
        return text.startswith(self.model) and len(text) == len(str(self))
