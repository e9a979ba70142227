"""`video-features models`."""

from __future__ import annotations

import click

from .._utils.model_catalog import ENTRIES, TASKS, WELL_KNOWN, Entry
from ..errors import SettingsError
from ..models import lookup, registry
from .completion import complete_feature
from .terminal_table import UNLIMITED_WIDTH, format_table

HEADERS = ("NAME", "DIMENSION", "SIZE", "LICENSE", "FEATURE AND MODEL")
FOOTER = """
Run one:          video-features extract NAME PATH…
More models:      video-features models FEATURE
NAME can also be any of those models, a Hugging Face repository (facebook/dinov2-small) or a checkpoint folder.
A gated model needs its license accepted at https://huggingface.co/MODEL, and then: hf auth login
Sizes are approximate. hf_*, embeddinggemma and pe_av need: pip install "video_features[transformers]"\
"""


@click.command(short_help="List the models by task, or all models of a feature.")
@click.argument("feature", required=False, shell_complete=complete_feature)
@click.argument("containing", required=False, default="")
def models(feature: str | None, containing: str) -> None:
    """List well-known models by task, with their output dimension, download size and license.

    With FEATURE, print the names of all its models, one per line, optionally filtered by the substring CONTAINING.
    """
    if feature is None:
        _print_overview()
        return
    if feature in WELL_KNOWN and feature not in registry.names():
        containing = containing or feature
    feature = lookup.select(feature).feature
    names = registry.family(feature).list_models()
    if not names:
        click.echo(f"{feature} has no models and needs no weights", err=True)
        return
    matching = [model for model in names if containing in model]
    if not matching:
        raise SettingsError(f"no {feature} model has {containing!r} in its name; see `video-features models {feature}`")
    click.echo("\n".join(matching))


def _print_overview() -> None:
    header, *lines = format_table(HEADERS, [_table_row(entry) for entry in ENTRIES], UNLIMITED_WIDTH)
    line_of = dict(zip(ENTRIES, lines, strict=True))
    click.echo(f"  {header}")
    for task, entries in TASKS.items():
        click.secho(task, bold=True)
        click.echo("\n".join(f"  {line_of[entry]}" for entry in entries))
    others = sorted(set(registry.names()) - {entry.feature for entry in ENTRIES})
    if others:
        name_width = header.index(HEADERS[1]) - 1
        click.secho("Other features", bold=True)
        for name in others:
            click.echo(f"  {name:{name_width}} {registry.summary(name)}")
    click.echo(FOOTER)


def _table_row(entry: Entry) -> list[str]:
    if entry.megabytes is None:
        size_text = "?"
    elif entry.megabytes < 1000:
        size_text = f"{entry.megabytes} MB"
    else:
        size_text = f"{entry.megabytes / 1000:.1f} GB"
    license_text = f"{entry.license} (gated)" if entry.is_gated else entry.license
    return [entry.name, entry.dimension, size_text, license_text, f"{entry.feature} {entry.model}"]
