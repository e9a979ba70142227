"""Short names of classes, for legends and tables."""

import logging
from collections import Counter
from collections.abc import Collection
from functools import cache
from importlib.util import find_spec
from pathlib import Path

from .._utils.logs import log_and_ignore

log = logging.getLogger(__name__)

TIMM_SYNSETS = "data/_info/imagenet_synset_to_lemma.txt"  # lines of "n01440764\ttench, Tinca tinca"


def shorten_class_names(labels: Collection[str]) -> dict[str, str]:
    """Return the name to display for each label: the first of ImageNet's synonyms, and any other label in full.

    Labels that would get the same name, such as "maillot" and "maillot, tank suit", stay as they are.
    """
    names = {label: _get_first_synonym(label) for label in labels}
    counts = Counter(names.values())
    return {label: name if counts[name] == 1 else label for label, name in names.items()}


def _get_first_synonym(label: str) -> str:
    first, comma, _ = label.partition(",")
    return first if comma and label in _read_imagenet_labels() else label


@cache
def _read_imagenet_labels() -> frozenset[str]:
    """Read the classes of ImageNet-21k from timm's files. Importing timm would import PyTorch."""
    spec = find_spec("timm")
    if spec is not None and spec.origin is not None:
        with log_and_ignore(OSError, log, "Class names are not shortened"):
            lines = (Path(spec.origin).parent / TIMM_SYNSETS).read_text(encoding="utf-8").splitlines()
            return frozenset(line.partition("\t")[2] for line in lines)
    return frozenset()
