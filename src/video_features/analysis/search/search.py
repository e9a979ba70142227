"""`search`, the entry point for the command line and for Python."""

import logging
import math
from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from itertools import chain, islice, takewhile
from os import PathLike, fspath
from typing import Literal

from ..._utils.hints import names_unsupported_libraries
from ...errors import OutputError, SettingsError, escape_unprintable
from ...media.timeline.segments import is_empty_range
from ...messages import Hint, Message, Setting, either, to_message
from ...outputs.readers.guard_inputs import folder_inputs
from ...outputs.readers.index import OutputIndex, load_index
from ...outputs.readers.replaced_videos import ReplacedVideos
from ...outputs.segments import SegmentTable, check_segment_path, protect_inputs, save_segments
from ...results.vectors import BOX, Vectors
from ...settings import unknown_name_message
from ...settings.parsing import check_not_empty
from ...settings.validation import check_number
from ...storage import open_storage
from ...storage.caches.index_cache import ChunkWriter, IndexCache
from ...storage.paths.locations import Location, display_location
from ...storage.write_guard import WriteGuard
from ..progress import with_progress_bar
from .contact_sheet import check_contact_sheet_path, write_contact_sheet
from .folder_items import FeatureItem, FolderItems, SpaceItems, get_index_key
from .hit_boxes import BoxSteps, identify_hit, read_hit_boxes
from .hit_table import Hit, HitTable
from .indexed_output import CLASSES_CHUNK, ListedOutput
from .queries import (
    MATCH_PROBABILITY,
    check_outputs,
    compute_query_vectors,
    load_probability_function,
    select_embeddings,
    select_transcripts,
)
from .query_model import FeatureInput, QueryModel, open_query_model
from .query_parsing import (
    ImageInput,
    ImageQuery,
    MomentInput,
    MomentQuery,
    Query,
    SpokenQuery,
    TextQuery,
    parse_queries,
    read_queries,
)
from .ranking import SearchHit, rank_hits
from .spoken_words import TEXT_CHUNK, compile_phrase, find_phrase_in_all, load_folded_text
from .video_ranking import MEAN_CHUNK, cache_mean, rank_videos

log = logging.getLogger(__name__)

DEFAULT_TOP = 10
MAX_PAD_SECONDS = 3600
QUERIES_PER_SCAN = 64
COLUMNS = ("query", "rank", "score", "best_seconds")


@dataclass(frozen=True)
class _Options:
    top: int | None
    feature: str | None
    query_model: QueryModel | None
    min_score: float
    min_probability: float | None
    per_video: bool
    merge: bool
    pad_seconds: float
    progress: bool
    boxes: BoxSteps  # filled with the box of each hit


@names_unsupported_libraries
def search(
    folder: str | PathLike[str],
    text: str | Sequence[str] | None = None,
    *,
    image: ImageInput | Sequence[ImageInput] | None = None,
    like: MomentInput | Sequence[MomentInput] | None = None,
    said: str | Sequence[str] | None = None,
    queries: str | PathLike[str] | None = None,
    top: int | None = None,
    feature: FeatureInput | None = None,
    key: str | None = None,
    min_score: float | None = None,
    min_probability: float | None = None,
    per: Literal["video"] | None = None,
    merge: bool = True,
    pad_seconds: float = 0,
    contact_sheet: str | PathLike[str] | None = None,
    output: str | PathLike[str] | None = None,
    progress: bool = False,
) -> SegmentTable[Hit]:
    """Find the moments of videos that match a text, an image, another moment or spoken words.

    Embeddings are ranked by their exact cosine similarity to the query, which is embedded by the model that the saved
    metadata names. Each kind of query may be a list, and every query gets its own hits.

    Examples:
        ```python
        for hit in search("index", "a dog jumps over a fence", top=5):
            print(hit.path, hit.start_seconds, hit.end_seconds, hit.score)
        ```

    Args:
        folder: Path or URL of an output folder, in any format.
        text: A description. It needs a model with a text encoder, such as SigLIP, CLIP or CLAP.
        image: A path, a PIL image or a uint8 RGB array (H, W, 3). It needs a model that embeds single frames.
        like: A moment: "a.mp4@12", "a.mp4@12-15", a whole video, a `Video` or an earlier hit. A video that is not in
            the folder is embedded first.
        said: A word or a phrase to find, regardless of case, accents and punctuation. It is searched in the saved
            texts of `feature`, or else in the outputs of `speech`, or else in all saved texts.
        queries: A file with one text per line, or JSON Lines or CSV with `query`, `image`, `like` or `said`. A
            table's further columns end each of the query's hits, with the prefix `query_`.
        top: The maximum number of hits per query. By default, 10; `said` queries return all their hits.
        feature: Which feature to search, if several in the folder support the queries: a feature name, a model name, or
            a well-known name such as "siglip". To embed queries with your own model, pass its file, its class or an
            extractor from `load`.
        key: The array or the saved layer to search, such as "flow" or "layer8". By default, the first embedding.
        min_score: Omit hits with a lower score.
        min_probability: For text queries, omit hits with a lower match probability. This needs a calibrated model such
            as SigLIP. By default all hits are kept, with a warning if even the best hit is below 0.1%. Pass 0 to
            silence the warning.
        per: With "video", rank whole videos by their mean embeddings, as if they had been extracted with `per="video"`.
            Each video, or each time range that was extracted by itself, is then one hit. By default, hits are moments.
        merge: Merge neighboring time steps into one hit. Otherwise each time step is a hit.
        pad_seconds: Widen each hit by this much on both sides, within its video.
        contact_sheet: Path or URL of a JPEG or PNG file to write, with one frame per hit. A hit's saved `box` is
            outlined.
        output: Path or URL of a table to write, as `SegmentTable.save` does.
        progress: Show a progress bar on a terminal while the index is built.

    Returns:
        The hits of each query, best first. Hits of `said` are ordered by video and time instead. Besides `path`,
        `start_seconds` and `end_seconds`, each hit has `query`, `rank`, `score` and `best_seconds`, the time of its
        best frame. A text's hits have a `probability` if the model is calibrated. Hits of `said` have a `sentence`,
        and their score is the mean probability of spoken words, or 1 for other texts. If you pass a `VideoModel` as
        `feature`, its hits have the index of their best time `step`, and that step's `text` if texts were saved. Hits
        of `said` then have their first `step`, as they always do in outputs with a `box` or `keypoints`.

    Raises:
        SettingsError: An argument is invalid, or no single feature fits the queries.
        OutputError: The folder has no readable outputs.
        WeightsError: The model cannot be loaded.
    """
    check_not_empty(Setting("folder"), fspath(folder))
    _check_numbers(top, min_score, min_probability, pad_seconds)
    if output is not None:
        check_segment_path(output)
    if contact_sheet is not None:
        check_contact_sheet_path(contact_sheet)
    all_queries = parse_queries(text=text, image=image, like=like, said=said)
    if queries is not None:
        all_queries += read_queries(queries)
    _check_queries(all_queries, min_probability, per)
    # Refuse to overwrite any input with the results.
    guard = WriteGuard(folder_inputs(folder), queries, *_list_query_inputs(all_queries))
    guard.check(output, contact_sheet)
    lowest = -math.inf if min_score is None else min_score
    selector, query_model = open_query_model(feature, folder)
    items = FolderItems(load_index(folder), is_lazy=True, key=key)
    options = _Options(
        top, selector, query_model, lowest, min_probability, per == "video", merge, pad_seconds, progress, boxes={}
    )
    hits_by_query = _search_folder(items, all_queries, options)
    _warn_about_unmatched(all_queries, hits_by_query)
    table = _build_table(all_queries, hits_by_query)
    table._boxes = read_hit_boxes(options.boxes)
    if output is not None:
        save_segments(table, output, table.columns, guard)
    if contact_sheet is not None:
        labeled_hits = [(query.label, hits_by_query[query]) for query in all_queries]
        write_contact_sheet(labeled_hits, contact_sheet, guard, table._boxes)
    return protect_inputs(table, guard)


def _check_numbers(top: int | None, min_score: float | None, min_probability: float | None, pad_seconds: float) -> None:
    if top is not None:
        check_number("top", top, minimum=1, is_integer=True)
    if min_score is not None:
        check_number("min_score", min_score, minimum=-1, maximum=1)
    if min_probability is not None:
        check_number("min_probability", min_probability, minimum=0, maximum=1)
    check_number("pad_seconds", pad_seconds, minimum=0, maximum=MAX_PAD_SECONDS)


def _check_queries(queries: Sequence[Query], min_probability: float | None, per: str | None) -> None:
    if per not in (None, "video"):
        raise SettingsError(unknown_name_message("per", per, ["video"]))
    if per and any(isinstance(query, SpokenQuery) for query in queries):
        raise SettingsError(
            Message("{per} ranks mean embeddings, which {said} does not use", per="video"),
            hints=["search for the words separately"],
        )
    if not queries:
        raise SettingsError(
            "nothing to search for", hints=[either("give a text", Hint("{image}, {like}, {said} or {queries}"))]
        )
    if min_probability and not any(isinstance(query, TextQuery) for query in queries):
        raise SettingsError(Message("{min_probability} applies only to texts"), hints=[Hint("use {min_score}")])


def _build_table(queries: Sequence[Query], hits_by_query: dict[Query, list[Hit]]) -> HitTable:
    """Return the hits of all queries in order. The further columns of the queries come last."""
    own_columns = dict.fromkeys(COLUMNS)
    rows = []
    for query in queries:
        for hit in hits_by_query[query]:
            own_columns |= dict.fromkeys(["sentence"] if isinstance(query, SpokenQuery) else hit.columns)
            rows.append(replace(hit, columns={**hit.columns, **query.columns}, written_as=query.written_as))
    if any("step" in row.columns for row in rows):
        own_columns.setdefault("step")  # after the columns of all other hits
    return HitTable(rows, chain(own_columns, *(query.columns for query in queries)))


def _list_query_inputs(queries: Sequence[Query]) -> list[object]:
    """Return the images and example videos of the queries, which the results must not overwrite."""
    images = [query.image for query in queries if isinstance(query, ImageQuery)]
    examples = [query.video.path for query in queries if isinstance(query, MomentQuery)]
    return [*images, *examples]


def _warn_about_unmatched(queries: Sequence[Query], rows: dict[Query, list[Hit]]) -> None:
    """Warn about the queries that have no hits, but only if other queries do have hits."""
    unmatched = [query.label for query in queries if not rows[query]]
    if unmatched and any(rows.values()):
        log.warning("no hits for %s", ", ".join(f'"{escape_unprintable(label)}"' for label in unmatched))


def _drop_replaced(replaced: ReplacedVideos, hits: Iterable[SearchHit], models: Container[str]) -> Iterator[SearchHit]:
    """Yield the hits that still point at their footage. `models` are the labels of the searched models."""
    for hit in hits:
        if hit.source is None:
            searched = [item for item in hit.video.features if item.is_chosen and item.model in models]
        else:
            searched = [hit.source]
        if not any(replaced.includes(item.output) for item in searched):
            yield hit


def _search_folder(items: FolderItems, queries: Sequence[Query], options: _Options) -> dict[Query, list[Hit]]:
    """Return the hits of each query. Warns about failed and missing videos, and about replaced ones, which get none."""
    check_outputs(items)
    index = items.index
    hits_by_query: dict[Query, list[Hit]] = {}
    spoken = [query for query in queries if isinstance(query, SpokenQuery)]
    embedded = [query for query in queries if not isinstance(query, SpokenQuery)]
    searched_models = set[str]()
    replaced = ReplacedVideos(index)
    with closing(IndexCache(index.root)) as cache:
        if spoken:
            transcripts = select_transcripts(items, options.feature)
            if not embedded and not transcripts[0].output.matches(options.feature):
                searched = " and ".join(dict.fromkeys(saved.model for saved in transcripts))
                log.warning("%s has no texts from %r, so searching %s", index.name, options.feature, searched)
            searched_models.update(saved.model for saved in transcripts)
            hits_by_query.update(_search_transcripts(index, transcripts, spoken, cache, options, replaced))
        if embedded:
            selected = select_embeddings(items, embedded, options.feature, options.query_model)
            searched_models.add(selected.first.model)
            hits_by_query.update(_search_embeddings(index, selected, embedded, cache, options, replaced))
    index.warn_about_unfinished(searched_models)
    index.warn_about_missing()
    replaced.warn("not searched")
    return hits_by_query


def _search_transcripts(
    index: OutputIndex,
    outputs: Sequence[FeatureItem],
    queries: Sequence[Query],
    cache: IndexCache,
    options: _Options,
    replaced: ReplacedVideos,
) -> Iterator[tuple[Query, list[Hit]]]:
    """Yield each query with its hits in the saved transcripts, ignoring case, accents and punctuation."""
    patterns = [compile_phrase(query.label) for query in queries]
    uncached = _list_uncached(index, outputs, cache, TEXT_CHUNK)
    add_to_cache = partial(load_folded_text, cache=cache)
    readable = _index_readable(index.root, outputs, uncached, add_to_cache, options.progress)
    for query, pattern in zip(queries, patterns, strict=True):
        found = _drop_replaced(
            replaced, find_phrase_in_all(readable, pattern, cache), {saved.model for saved in outputs}
        )
        hits = islice((hit for hit in found if hit.score >= options.min_score), options.top)
        yield query, [_to_said_row(query, rank, hit, options) for rank, hit in enumerate(hits, 1)]


def _to_said_row(query: Query, rank: int, hit: SearchHit, options: _Options) -> Hit:
    """Add `step` where it leads to a detection, or the user has passed a model. Other hits keep their columns."""
    has_detections = hit.source is not None and bool(hit.source.detection_keys)
    if has_detections or options.query_model is not None:
        return _to_row(query, rank, hit, options, sentence=hit.sentence, step=hit.step)
    return _to_row(query, rank, hit, options, sentence=hit.sentence)


def _search_embeddings(
    index: OutputIndex,
    space: SpaceItems,
    queries: Sequence[Query],
    cache: IndexCache,
    options: _Options,
    replaced: ReplacedVideos,
) -> Iterator[tuple[Query, list[Hit]]]:
    """Yield each query with its best hits among the outputs of one embedding space. Indexes new outputs first."""
    # Embed the queries first, to report a faulty query before indexing.
    vectors = compute_query_vectors(index, space.first, queries, options.query_model, per_video=options.per_video)
    has_text = any(isinstance(query, TextQuery) for query in queries)
    to_probability = load_probability_function(space.first, options.query_model) if has_text else None
    if options.min_probability and to_probability is None:
        raise SettingsError(
            Message("{min_probability} needs a calibrated model such as SigLIP"), hints=[Hint("use {min_score}")]
        )
    outputs = [ListedOutput(space.items, position, cache) for position in space.positions]
    for query, ranked in zip(queries, _rank(index, outputs, vectors, cache, options), strict=True):
        good_enough = takewhile(lambda hit: hit.score >= options.min_score, ranked)
        hits = islice(_drop_replaced(replaced, good_enough, {space.first.model}), options.top or DEFAULT_TOP)
        if isinstance(query, TextQuery) and to_probability is not None:
            yield query, _to_probable_rows(query, hits, to_probability, options)
        else:
            rows = [
                _to_row(query, rank, hit, options, **_describe_step(space.first, hit, options))
                for rank, hit in enumerate(hits, 1)
            ]
            yield query, rows


def _rank(
    index: OutputIndex, outputs: Sequence[ListedOutput], vectors: Vectors, cache: IndexCache, options: _Options
) -> Iterator[Iterator[SearchHit]]:
    """Index the new outputs, and then yield the ranked moments or videos for each query embedding."""
    # An output counts as indexed once the cache has the chunk that is written last.
    uncached = _list_uncached(index, outputs, cache, MEAN_CHUNK if options.per_video else CLASSES_CHUNK)
    with closing(ChunkWriter(cache)) as writer:
        add_to_cache = partial(cache_mean if options.per_video else ListedOutput.write_chunks, writer=writer)
        indexed = _index_readable(index.root, outputs, uncached, add_to_cache, options.progress)
    if options.per_video:
        yield from rank_videos(indexed, vectors)
        return
    for first in range(0, len(vectors), QUERIES_PER_SCAN):
        yield from rank_hits(indexed, vectors[first : first + QUERIES_PER_SCAN], merge=options.merge)


def _describe_step(saved: FeatureItem, hit: SearchHit, options: _Options) -> dict[str, object]:
    """Return the columns that identify a hit's best step. The steps of a `VideoModel`, such as boxes, share times."""
    if options.per_video or options.query_model is None or not saved.output.metadata.is_from_video_model:
        return {}
    return {"step": hit.step, "text": hit.text} if saved.output.has_texts else {"step": hit.step}


def _list_uncached[Searched: (FeatureItem, ListedOutput)](
    index: OutputIndex, outputs: Sequence[Searched], cache: IndexCache, chunk: int
) -> list[Searched]:
    """Return the outputs that are not indexed yet. An output is indexed if the cache has its chunk number `chunk`.

    If the cache would then hold more outputs than the folder, evict the outputs that were deleted or rewritten.
    """
    cached = cache.list_keys(chunk)
    new = [saved for saved in outputs if saved.version not in cached]
    if len(cached) + len(new) > len(index.listing.outputs):
        # If a non-default array is searched, its cache keys differ from the default keys, so keep both.
        searched_keys = {saved.version for saved in outputs}
        cache.keep_only(searched_keys.union(get_index_key(output) for output in index.listing.outputs))
    return new


def _index_readable[Searched: (FeatureItem, ListedOutput)](
    root: Location,
    outputs: Sequence[Searched],
    new: Sequence[Searched],
    add: Callable[[Searched], object],
    progress: bool,
) -> list[Searched]:
    """Add the `new` outputs to the cache, and return all readable `outputs`.

    Warns about each unreadable output, and raises OutputError if no output is readable.
    """

    def try_to_add(saved: Searched) -> OutputError | None:
        try:
            add(saved)
        except OutputError as error:
            return error
        except ValueError as error:
            return OutputError(Message("{}: {}", display_location(saved.output.files[0]), error))
        return None

    results = open_storage(root).map(try_to_add, with_progress_bar(new, "Indexing", progress)) if new else ()
    errors = {saved: error for saved, error in zip(new, results, strict=True) if error is not None}
    if len(errors) == len(outputs):
        raise errors[outputs[0]]
    for error in errors.values():
        log.warning("not searched: %s", error)
    return [saved for saved in outputs if saved not in errors]


def _to_probable_rows(
    query: Query, hits: Iterable[SearchHit], to_probability: Callable[[float], float], options: _Options
) -> list[Hit]:
    """Return the hits that reach `min_probability`, with their probability. Warns if even the best is improbable."""
    rows = [
        _to_row(query, rank, hit, options, probability=float(f"{to_probability(hit.score):.4g}"))
        for rank, hit in enumerate(hits, 1)
    ]
    threshold = options.min_probability
    warn_below = MATCH_PROBABILITY if threshold is None else threshold
    if rows and rows[0].probability < warn_below:
        # By default, improbable hits are kept. A one-word query such as "woman" gets low probabilities even if its hits
        # are right.
        label, best = escape_unprintable(query.label), rows[0].probability
        cause = f'nothing matches "{label}" with confidence (best probability {best:.2g})'
        advice = Hint("lower {min_probability}") if threshold else "the hits are only the closest moments"
        log.warning(to_message(cause, hints=[advice, "full descriptions score higher"]))
    return [row for row in rows if row.probability >= (threshold or 0)]


def _to_row(query: Query, rank: int, hit: SearchHit, options: _Options, **extra_columns: object) -> Hit:
    start = max(0.0, hit.start_seconds - options.pad_seconds)
    end = hit.video.limit_end(hit.start_seconds, hit.end_seconds + options.pad_seconds)
    if is_empty_range(start, end):  # not rounded, or the range could miss its own time step
        start, end = hit.video.extend_instant(start, end)
    else:
        start, end = round(start, 6), round(end, 6)
    best = round(hit.best_seconds, 6)
    columns = {"query": query.label, "rank": rank, "score": round(hit.score, 6), "best_seconds": best, **extra_columns}
    fps = hit.video.fps if hit.video.path is None else None  # an EDL cannot probe a remote or missing file
    row = Hit(hit.video.location, start, end, columns, fps)
    if hit.source is not None and hit.step is not None and BOX in hit.source.detection_keys:
        options.boxes[identify_hit(row)] = hit.source, hit.step
    return row
