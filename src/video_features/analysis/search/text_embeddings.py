"""Embed texts with the text encoder of a model such as CLIP."""

from __future__ import annotations

import json
import logging
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any
from zipfile import BadZipFile, ZipFile

import numpy as np

from ...errors import SettingsError
from ...extraction import Extractor, Stream, normalize_embeddings
from ...extraction.layers.selection import OutputSelection
from ...extraction.predictions.zero_shot import Calibration, to_unit_length
from ...messages import Message, either
from ...results.vectors import Vectors
from ...storage import Storage
from ...storage.text_files import read_text_file
from ...storage.write_guard import GuardedFolder, LazyInputs, PathLike, WriteGuard

log = logging.getLogger(__name__)

TEXT_BATCH_SIZE = 256


class TextEmbedder:
    """Embeds texts as (n, D), in the space of an extractor's features. The extractor's weights need not be loaded.

    Attributes:
        calibration: The model's logit scale and bias, or None if its text encoder has none.

    Raises:
        SettingsError: The model has no text encoder.
    """

    def __init__(self, extractor: Extractor) -> None:
        self._stream, self._encode = _load_text_tower(extractor)
        self.calibration: Calibration | None = getattr(self._encode, "calibration", None)

    def __call__(self, texts: Sequence[str]) -> Vectors:
        return np.asarray(self._stream.postprocess(self._encode(texts), ()), np.float32)

    def embed_tokens(self, texts: Sequence[str]) -> list[Vectors]:
        """Return the last hidden state of each text, (tokens, width). The setting `normalize` applies to each token."""
        _check_has_tokens(self._stream, self._encode)
        warning = self.describe_truncation(texts)
        if warning:
            log.warning(warning)
        states: list[Vectors] = self._encode.tokens(texts)
        return list(map(to_unit_length, states)) if self._stream.postprocess is normalize_embeddings else states

    def describe_truncation(self, texts: Sequence[str]) -> str | None:
        """Return a warning if the encoder would truncate a text. None if it would not, or does not report it."""
        return self._encode.describe_truncation(texts) if hasattr(self._encode, "describe_truncation") else None


def save_text_embeddings(embeddings: Vectors | list[Vectors], path: PathLike, guard: WriteGuard) -> None:
    """Save embeddings as .npy. Per-token features are zero-padded, or saved as one array per text in a .npz file."""
    with guard.write(path) as temporary, temporary.open("xb") as file:
        if not isinstance(embeddings, list):
            np.save(file, embeddings)
        elif str(path).lower().endswith(".npz"):
            np.savez(file, *embeddings)
        else:
            length = max(map(len, embeddings))
            np.save(file, np.stack([np.pad(tokens, [(0, length - len(tokens)), (0, 0)]) for tokens in embeddings]))


def embed_queries(file: str, folder: PathLike, extractor: Extractor) -> int:
    """Embed a benchmark's text queries, save one file per query as its code expects, and return their number.

    Args:
        file: JSON Lines with `qid` and `query`, as in the annotations of QVHighlights.
        folder: Receives `qid1.npz` and so on, with `last_hidden_state` (tokens, width) and `pooler_output` (D,).
    """
    queries: dict[int, str] = {}
    for qid, query in _read_queries(file):
        if queries.setdefault(qid, query) != query:
            raise SettingsError(f"{file}: two queries have the qid {qid}")
    if not queries:
        raise SettingsError(f"{file}: no queries")
    target = GuardedFolder(folder, "embed-text", WriteGuard(file, checkpoint_inputs(extractor)), _is_query_file)
    target.check(*(f"qid{qid}.npz" for qid in queries))
    stream, encode = _load_text_tower(extractor)
    _check_has_tokens(stream, encode)
    for start in range(0, len(queries), TEXT_BATCH_SIZE):
        qids = list(queries)[start : start + TEXT_BATCH_SIZE]
        texts = [queries[qid] for qid in qids]
        for qid, tokens, embedding in zip(qids, encode.tokens(texts), encode(texts), strict=True):
            with target.write(f"qid{qid}.npz") as temporary, temporary.open("xb") as output:
                np.savez(output, last_hidden_state=tokens, pooler_output=embedding)
    return len(queries)


def checkpoint_inputs(extractor: Extractor) -> LazyInputs:
    """Return a model's checkpoint files, for a `WriteGuard` to protect."""
    return LazyInputs(lambda: [extractor.vf_get_host(stream).local_weights.path for stream in extractor.streams])


def _check_has_tokens(stream: Stream, encode: Any) -> None:
    if not hasattr(encode, "tokens"):
        raise SettingsError(f"{stream.model} has no per-token text features; use clip")


def _is_query_file(storage: Storage, name: str) -> bool:
    with suppress(BadZipFile), storage.open(name) as file, ZipFile(file) as archive:
        return archive.namelist() == ["last_hidden_state.npy", "pooler_output.npy"]
    return False


def _read_queries(file: str) -> Iterator[tuple[int, str]]:
    """Yield (query ID, text) for each line of a JSON Lines file."""
    for number, line in enumerate(read_text_file(file, file).split("\n"), start=1):
        line = line.strip("\ufeff \t")  # concatenated files have byte order marks in the middle
        if not line:
            continue
        try:
            item = json.loads(line)
            qid, query = int(item["qid"]), item["query"]
            if query is None or isinstance(query, (list, dict)) or not str(query).strip():
                raise ValueError
            yield qid, str(query)
        except (ValueError, KeyError, TypeError, ArithmeticError, RecursionError):
            raise SettingsError(f'{file}, line {number}: expected {{"qid": 1, "query": "a text"}}') from None


def _load_text_tower(extractor: Extractor) -> tuple[Stream, Any]:
    """Return the extractor's first stream and its text encoder. Raises SettingsError if it has no text encoder."""
    stream = extractor.streams[0]
    if stream.load_text_encoder is None:
        requested = extractor.requested_settings or extractor.settings
        selection = OutputSelection.from_settings(requested, redeclared=stream.vf_structure.redeclared)
        selects_intermediate_output = selection.has_layers or selection.modules or selection.pool == "tokens"
        if selects_intermediate_output:
            cause = Message("{} has no text encoder for {}", stream.model, selection.setting)
            hints = either("extract the default embedding of a model such as clip", "search by an image or a moment")
            raise SettingsError(cause, hints=[hints])
        raise SettingsError(
            Message("{} has no text encoder, or none for this {pool}", stream.model),
            hints=[
                "use clip, embeddinggemma, pe_av, hf_image with SigLIP or CLIP, hf_audio with CLAP, or hf_video "
                "with X-CLIP or VideoPrism LVT"
            ],
        )
    return stream, extractor.vf_get_host(stream).text_encoder
