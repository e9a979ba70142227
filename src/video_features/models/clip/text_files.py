"""The files that some open_clip models take from other Hub repositories: a text encoder's config, and a tokenizer.

We download and cache these files ourselves. open_clip would request them from the Hub on every load, and those requests
are retried for minutes when the machine is offline.
"""

from pathlib import Path

from ...storage.paths.locations import is_file
from ...weights import Weights
from ...weights.hub_download import download_if_exists
from ...weights.resolve import fetch_command, find_local_weights, resolve_weights
from .._library_folders import FOLDER_PREFIX
from .open_clip_catalog import get_weights_location

CONFIG_FILE = "config.json"
VOCABULARY_FILES = ("tokenizer.json", "vocab.json", "vocab.txt", "spiece.model", "sentencepiece.bpe.model")
TOKENIZER_FILES = (CONFIG_FILE, "tokenizer_config.json", "special_tokens_map.json", "added_tokens.json", "merges.txt")


def list_text_files(name: str) -> tuple[Weights, ...]:
    return tuple(files for files in (_locate_text_config(name), _locate_tokenizer(name)) if files is not None)


def fetch_text_config(name: str) -> Path | None:
    """Return the folder with the config of the model's text encoder, or None if it is not a transformers model."""
    config = _locate_text_config(name)
    return None if config is None else _fetch(config, name)


def fetch_tokenizer(name: str) -> Path | None:
    """Return the folder with the model's tokenizer, or None if it is built into open_clip."""
    tokenizer = _locate_tokenizer(name)
    if tokenizer is None:
        return None
    if name.startswith(FOLDER_PREFIX):
        folder = Path(name.removeprefix(FOLDER_PREFIX))
        if any(is_file(folder / file) for file in VOCABULARY_FILES):
            return folder
    return _fetch(tokenizer, name)


def _locate_text_config(name: str) -> Weights | None:
    repository = get_weights_location(name)["text_model"]
    return Weights(repository=repository, filenames=(CONFIG_FILE,)) if repository else None


def _locate_tokenizer(name: str) -> Weights | None:
    repository = get_weights_location(name)["tokenizer"]
    companions = (*TOKENIZER_FILES, *VOCABULARY_FILES)
    return Weights(repository=repository, filenames=VOCABULARY_FILES, companions=companions) if repository else None


def _fetch(files: Weights, name: str) -> Path:
    was_cached = find_local_weights(files) is not None
    folder = resolve_weights(files, model=name, setting=None, command=fetch_command("clip", name)).path.parent
    for filename in files.companions:
        download_if_exists(files.repository, filename, folder, is_optional=was_cached)
    return folder
