"""`video-features embed-text`."""

import logging
from typing import Any

import click

from ...errors import SettingsError
from ...models.custom.arguments import open_feature
from ...runner.request import Request
from ...storage.paths.locations import display_location
from ..completion import complete_feature, model_option
from ..runs.option_groups import KeyValueCommand, KeyValueOption

log = logging.getLogger(__name__)


@click.command("embed-text", cls=KeyValueCommand, short_help="Embed texts for text-to-video search.")
@click.argument("feature", shell_complete=complete_feature)
@click.argument("texts", nargs=-1)
@model_option("The model used with `extract`.")
@click.option("--weights", metavar="FILE", help="The checkpoint used with `extract`, if any.")
@click.option(
    "--model-kwargs", cls=KeyValueOption, metavar="NAME=VALUE…", help="With clip: the arguments used with `extract`."
)
@click.option("--modality", metavar="NAME", help="With pe_av and embeddinggemma: the modality used with `extract`.")
@click.option("--truncate-dim", metavar="N", help="With embeddinggemma: the embedding size used with `extract`.")
@click.option(
    "--pool",
    type=click.Choice(["tokens"]),
    help="Save the last hidden state of each token, as a zero-padded array of shape (texts, tokens, width). If "
    "--output ends in .npz, save one array per text instead.",
)
@click.option("--normalize", is_flag=True, help="L2-normalize the embeddings, like `extract --normalize`.")
@click.option(
    "--queries",
    metavar="FILE",
    help="Instead of TEXTS, embed a benchmark's queries (a table with qid and query). Writes one qidID.npz per query "
    "into the --output folder, with token features and without normalization, as QVHighlights expects.",
)
@click.option(
    "-o", "--output", metavar="FILE", help="Output path.  [default: texts.npy; with --queries, the folder texts]"
)
def embed_text(
    feature: str, texts: tuple[str, ...], queries: str | None, output: str | None, **options: str | bool | None
) -> None:
    """Embed TEXTS with the text encoder of FEATURE, and save them as a .npy file with one row per text.

    \b
    The model needs a text encoder, as CLIP and CLAP have:
      video-features embed-text clip "a dog jumps over a fence" --normalize
      video-features embed-text clap "rain" "applause" -o sounds.npy
    """
    from ... import api
    from ...analysis.search.text_embeddings import embed_queries

    settings: dict[str, Any] = {name: value for name, value in options.items() if value not in (None, False)}
    if queries is not None and texts:
        raise SettingsError("TEXTS and --queries are mutually exclusive")
    if queries is not None:
        settings.pop("pool", None)  # the output files of `--queries` always include token features
        if settings.get("normalize"):
            log.warning("--normalize does not apply to --queries; normalize the saved features when you load them")
        (extractor,) = Request.from_settings([open_feature(feature)], settings).build_extractors()
        folder = output or "texts"
        num_files = embed_queries(queries, folder, extractor)
        click.echo(f"{display_location(folder)}: {num_files} files")
        return
    path = output or "texts.npy"
    embeddings = api.embed_text(feature, texts, output=path, **settings)
    # With token features, the texts differ in length. Report the shape of the longest text.
    shape = (len(embeddings), *max(embedding.shape for embedding in embeddings))
    click.echo(f"{display_location(path)}: {' × '.join(map(str, shape))}, float32")
