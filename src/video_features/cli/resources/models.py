"""`video-features models`."""

from functools import partial

import click

from ..._utils.text_tables import fit_paragraphs
from ...errors import SettingsError
from ...model_info.model_catalog import WELL_KNOWN
from ...models import lookup, registry
from ..completion import complete_feature

FOOTER = """
Run one:          video-features extract NAME PATH…
More models:      video-features models FEATURE

NAME can also be any of those models, a Hugging Face repository (facebook/dinov2-small) or a checkpoint folder.
For a gated model, accept its license at https://huggingface.co/MODEL, then run `hf auth login`.
Sizes are approximate. Hugging Face models, such as siglip and dinov2, need the extra [transformers].\
"""


@click.command(short_help="List the models by task, or all models of a feature.")
@click.argument("feature", required=False, shell_complete=complete_feature)
@click.argument("containing", required=False, default="")
def models(feature: str | None, containing: str) -> None:
    """List well-known models by task, with their output dimension, download size and license.

    With FEATURE, print the names of all its models, one per line, optionally filtered by the substring CONTAINING.
    """
    if feature is None:
        click.echo(registry.format_overview(style_heading=partial(click.style, bold=True)))
        click.echo(fit_paragraphs(FOOTER))
        return
    # The argument is a model's short name, so use it to filter the models of its feature.
    if feature in WELL_KNOWN and feature not in registry.names():
        containing = containing or feature
    names = registry.family(lookup.select(feature).feature).list_models()
    if not names:
        click.echo(f"{feature} has no models and needs no weights", err=True)
        return
    matching = [model for model in names if containing in model]
    if not matching:
        raise SettingsError(f"no {feature} model has {containing!r} in its name; see `video-features models {feature}`")
    click.echo("\n".join(matching))
