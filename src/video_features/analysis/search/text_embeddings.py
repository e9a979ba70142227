"""Embed texts with the text encoder of a model such as CLIP."""

import logging
import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing, nullcontext
from pathlib import PurePath
from typing import Any

import numpy as np

from ...errors import SettingsError, short_repr
from ...extraction import ExtractorCore
from ...extraction.layers.selection import OutputSelection
from ...extraction.own_text_encoder import OwnTextEncoder, find_embed_texts, uses_embed_texts
from ...extraction.predictions.zero_shot import Calibration, to_unit_length
from ...extraction.whole_video.video_extractor import VideoExtractor
from ...inputs.tables.cells import TableRow, cell_text
from ...inputs.tables.column_mapping import format_columns
from ...inputs.tables.table_readers import read_text_table
from ...inputs.tables.table_summary import log_query_table
from ...messages import Hint, Message, either
from ...results.selectors import FILE_ARGUMENT
from ...results.vectors import Vectors
from ...runtimes.devices import CPU, choose_device
from ...storage import Storage
from ...storage.mounts import find_forbidden_characters
from ...storage.paths.locations import display_location
from ...storage.write_guard import LazyInputs, PathLike, WriteGuard
from .query_parsing import find_option_for_file

log = logging.getLogger(__name__)

TEXT_BATCH_SIZE = 256
QUERY_COLUMNS = ("qid", "query")
MAX_QID_BYTES = 200  # file systems allow 255 per name
EMBED_TEXTS_HINTS = either(
    "add `embed_texts(self, model, texts)` to its class", Hint("find words in saved texts with {said}")
)


class TextEmbedder:
    """Embeds texts as (n, D), in the space of an extractor's features. The extractor's weights need not be loaded.

    Args:
        device: Where to load a `VideoModel`. Other text encoders run on the CPU.

    Attributes:
        is_own: Whether the text encoder is the method `embed_texts` of a user's model.
        calibration: The model's logit scale and bias, or None if its text encoder has none.

    Raises:
        SettingsError: The model has no text encoder.
    """

    def __init__(self, extractor: ExtractorCore, device: str | None = None) -> None:
        self._extractor = extractor
        self._encode = _load_text_encoder(extractor, device)
        self.is_own = isinstance(self._encode, OwnTextEncoder)
        self.calibration: Calibration | None = getattr(self._encode, "calibration", None)

    def __call__(self, texts: Sequence[str]) -> Vectors:
        embeddings = self._encode(texts)
        if self.is_own:  # its stream's `postprocess` expects the outputs of the forward pass
            is_normalized = any(stream.is_normalized for stream in self._extractor.streams)
            return to_unit_length(embeddings) if is_normalized else embeddings
        return np.asarray(self._extractor.streams[0].postprocess(embeddings, ()), np.float32)

    def embed_tokens(self, texts: Sequence[str]) -> list[Vectors]:
        """Return the last hidden state of each text, (tokens, width). The setting `normalize` applies to each token."""
        _check_has_tokens(self._extractor, self._encode)
        warning = self.describe_truncation(texts)
        if warning:
            log.warning(warning)
        states: list[Vectors] = self._encode.tokens(texts)
        return list(map(to_unit_length, states)) if self._extractor.settings.shared.normalize else states

    def embed_with_tokens(self, texts: Sequence[str]) -> Iterator[tuple[Vectors, Vectors]]:
        """Return each text's embedding (D,) and last hidden state (tokens, width), neither of them normalized."""
        _check_has_tokens(self._extractor, self._encode)
        if not hasattr(self._encode, "embed_with_tokens"):  # a plug-in's encoder
            return zip(self._encode(texts), self._encode.tokens(texts), strict=True)
        warning = self.describe_truncation(texts)
        if warning:
            log.warning(warning)
        embeddings, tokens = self._encode.embed_with_tokens(texts)
        return zip(embeddings, tokens, strict=True)

    def describe_truncation(self, texts: Sequence[str]) -> str | None:
        """Return a warning if the encoder would truncate a text. None if it would not, or does not report it."""
        return self._encode.describe_truncation(texts) if hasattr(self._encode, "describe_truncation") else None


def warn_about_file_names(texts: Sequence[str]) -> None:
    name = next((text for text in texts if find_option_for_file(text)), None)
    if name is not None:
        log.warning(
            "%r is a file, but its name is embedded, not its content; "
            "pass the texts themselves, or a table of qid and query to `embed-text --queries`",
            name,
        )


def save_text_embeddings(embeddings: Vectors | list[Vectors], path: PathLike, guard: WriteGuard) -> None:
    """Save embeddings as .npy. Per-token features are zero-padded, or saved as one array per text in a .npz file."""
    suffix = PurePath(path).suffix.lower()
    is_archive = isinstance(embeddings, list) and suffix == ".npz"
    if suffix not in ("", ".npy") and not is_archive:
        log.warning("%s is written in the .npy format, despite its suffix; name it .npy", display_location(str(path)))
    with guard.write(path) as temporary, temporary.open("xb") as file:
        if not isinstance(embeddings, list):
            np.save(file, embeddings)
        elif is_archive:
            np.savez(file, *embeddings)
        else:
            length = max(map(len, embeddings))
            np.save(file, np.stack([np.pad(tokens, [(0, length - len(tokens)), (0, 0)]) for tokens in embeddings]))


def embed_queries(file: str, folder: PathLike, extractor: ExtractorCore) -> int:
    """Embed a benchmark's text queries, save one file per query as its code expects, and return their number.

    Args:
        file: A table with `qid` and `query`, as in the annotations of QVHighlights.
        folder: Receives `qid1.npz` and so on, with `last_hidden_state` (tokens, width) and `pooler_output` (D,).
    """
    queries = _read_queries(file)
    target = WriteGuard(file, checkpoint_inputs(extractor)).open_folder(folder, "embed-text")
    _check_file_names(queries, target.storage)
    target.check(*(f"qid{qid}.npz" for qid in queries))
    embedder = TextEmbedder(extractor)
    with closing(target):
        for start in range(0, len(queries), TEXT_BATCH_SIZE):
            qids = list(queries)[start : start + TEXT_BATCH_SIZE]
            texts = [queries[qid] for qid in qids]
            for qid, (embedding, tokens) in zip(qids, embedder.embed_with_tokens(texts), strict=True):
                with target.write(f"qid{qid}.npz") as temporary, temporary.open("xb") as output:
                    np.savez(output, last_hidden_state=tokens, pooler_output=embedding)
    return len(queries)


def checkpoint_inputs(extractor: ExtractorCore) -> LazyInputs:
    """Return a model's checkpoints and its Python file, for a `WriteGuard` to protect."""
    argument = FILE_ARGUMENT.fullmatch(extractor.model_file)
    code = [] if argument is None else [argument["path"]]
    return LazyInputs(lambda: code + [weights.file for weights in extractor.provenance().weights.values()])


def _check_has_tokens(extractor: ExtractorCore, encode: Any) -> None:
    if not hasattr(encode, "tokens"):
        model = extractor.streams[0].model if extractor.streams else extractor.name
        raise SettingsError(f"{model} has no per-token text features; use clip")


def _read_queries(file: str) -> dict[str, str]:
    """Return {ID: text}. IDs keep their spelling, unless they are all plain digits: then 007 becomes 7."""
    rows = list(read_text_table(file, QUERY_COLUMNS))
    pairs = [_parse_query_row(row, file) for row in rows]
    if not pairs:
        raise SettingsError(f"{file}: no queries")
    log_query_table(file, rows, {"queries": ["query"], "names": ["qid"]})
    if all(qid.isdecimal() for qid, _ in pairs):
        padded = next((qid for qid, _ in pairs if qid != str(int(qid))), None)
        if padded is not None:
            log.warning("%s: all IDs are numbers, so %s is saved as qid%d.npz", file, padded, int(padded))
        pairs = [(str(int(qid)), query) for qid, query in pairs]
    queries: dict[str, str] = {}
    for qid, query in pairs:
        if queries.setdefault(qid, query) != query:
            raise SettingsError(f"{file}: two queries have the qid {qid}", hints=["give each query its own"])
    return queries


def _parse_query_row(row: TableRow, file: str) -> tuple[str, str]:
    """Return a row's query ID and text."""
    for column in QUERY_COLUMNS:
        cell = row.cells.get(column)
        if isinstance(cell, (list, dict)) or not cell_text(cell):
            found = f"{column}={short_repr(cell)}" if column in row.cells else f"only {format_columns(row.cells)}"
            raise SettingsError(f'{file}, {row.place}: expected {{"qid": 1, "query": "a text"}}, found {found}')
    qid = cell_text(row.cells["qid"])
    if not qid.isprintable() or re.search(r"[/\\]", qid) or len(qid.encode()) > MAX_QID_BYTES:
        raise SettingsError(
            f"{file}, {row.place}: the qid is part of a file name, and cannot be {short_repr(qid)}",
            hints=[f"use at most {MAX_QID_BYTES} bytes, without slashes or control characters"],
        )
    return qid, str(row.cells["query"])


def _check_file_names(qids: Collection[str], storage: Storage) -> None:
    """Refuse IDs that the file system does not allow in a name, and warn about IDs that differ only in case."""
    root = storage.local_path("")
    forbidden = [] if root is None else find_forbidden_characters(root, "".join(qids))
    if forbidden:
        cause = f"the file system of {root} does not allow these characters in a name: {' '.join(forbidden)}"
        raise SettingsError(cause, hints=["remove them from the qids"])
    spellings: dict[str, str] = {}
    for qid in qids:
        other = spellings.setdefault(qid.casefold(), qid)
        if other != qid:
            log.warning("the qids %s and %s share one file where names ignore case, as on macOS", other, qid)
            return


def _load_text_encoder(extractor: ExtractorCore, device: str | None) -> Any:
    """Return a function from texts to embeddings. Raises SettingsError if the model has no text encoder."""
    if isinstance(extractor, VideoExtractor):
        embed_texts = find_embed_texts(extractor.functions)
        if embed_texts is None:
            raise SettingsError(f"{extractor.name} has no text encoder", hints=[EMBED_TEXTS_HINTS])
        if extractor.device is None:
            extractor.load_on(choose_device(device))
        return OwnTextEncoder(embed_texts, extractor.model, extractor.device or CPU)
    stream = extractor.streams[0]
    if stream.load_text_encoder is None:
        requested = extractor.requested_settings or extractor.settings
        selection = OutputSelection.from_settings(requested)
        selects_intermediate_output = selection.has_layers or selection.modules or selection.pool == "tokens"
        if selects_intermediate_output:
            cause = Message("{} has no text encoder for {}", stream.model, selection.setting)
            hints = either("extract the default embedding of a model such as clip", "search by an image or a moment")
            raise SettingsError(cause, hints=[hints])
        if stream.is_custom and not selection.pool:
            raise SettingsError(f"{extractor.name} has no text encoder", hints=[EMBED_TEXTS_HINTS])
        raise SettingsError(
            Message("{} has no text encoder, or none for this {pool}", stream.model),
            hints=["use clip, siglip, xclip, clap, embeddinggemma or pe_av"],
        )
    host = extractor.get_host(stream)
    with host.load_options.apply() if uses_embed_texts(extractor) else nullcontext():
        return host.text_encoder
