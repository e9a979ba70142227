"""`video-features weights list`, `fetch` and `verify`."""

import logging
import sys
from collections.abc import Iterator, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import click

from ..._utils.hints import render
from ..._utils.signals import raise_on_interrupt
from ..._utils.strict_json import dump_json
from ..._utils.text_tables import format_table
from ...errors import VideoFeaturesError
from ...models import lookup, registry
from ...models.custom.arguments import open_feature
from ...models.custom.base import FeatureRef
from ...results.selectors import ModelLabel, name_model
from ...settings.parsing import get_model_name, get_model_setting
from ...weights import Weights
from ...weights.copies import is_copy_source
from ...weights.resolve import (
    fetch_command,
    fetch_weights,
    find_in_clone,
    find_local_weights,
    is_digest_published,
    list_sources,
    verify_weights,
)
from ...weights.shards import checkpoint_size
from .. import completion
from ..error_handling import EXIT_FAILED, EXIT_OK

log = logging.getLogger(__name__)


@click.group()
def weights() -> None:
    """List, download or verify pretrained weights.

    For cluster nodes without internet access, fetch the weights into a shared cache from a machine that is online.
    """


_optional_feature = click.argument("feature", required=False, shell_complete=completion.complete_feature)
_model_option = completion.model_option("Select only this model's weights.")


@weights.command("list")
@_optional_feature
@_model_option
@click.option("--json", "as_json", is_flag=True, help="Print all details as JSON.")
def weights_list(feature: FeatureRef | None, model_name: str | None, as_json: bool) -> None:
    """List the weights of FEATURE or of all features.

    Shows the size, license and source of each checkpoint, and whether it is available locally.

    For features that load any model from the Hugging Face Hub, only examples are listed; use --model for others.
    --json adds the local path, full URL, published checksum, paper and training data.
    """
    if feature is not None:
        feature, model_name = lookup.resolve_feature(open_feature(str(feature)), model_name)
    published = list(_iter_published_weights(feature, model_name))
    if as_json:
        click.echo(dump_json([_as_json(str(name), model, spec) for name, model, spec in published], indent=2))
        return
    rows = []
    for name, model, spec in published:
        title = model if feature else f"{name} {model}"
        rows.append(_table_row(title, spec))
        rows += [_table_row(f"{title} (copy)", mirror) for mirror in list_sources(spec)[1:]]
    click.echo("\n".join(format_table(["MODEL", "LOCAL", "SIZE", "LICENSE", "SOURCE"], rows)))


@weights.command("fetch")
@click.argument("feature", shell_complete=completion.complete_feature)
@_model_option
def weights_fetch(feature: FeatureRef, model_name: str | None) -> None:
    """Download the weights of FEATURE into the cache, and verify them.

    To select a model, use --model, or pass the model's name as FEATURE. Otherwise, the feature's default model is
    downloaded. If the feature has no choice of models, all of its weights are downloaded.

    Cached files are downloaded again only if they are damaged.
    """
    raise_on_interrupt()
    feature, model_name = lookup.resolve_feature(open_feature(str(feature)), model_name)
    family = registry.family(feature)
    default = get_model_name(family.Settings)
    if model_name:
        names = [model_name]
    elif default is not None:
        names = [default]
    else:
        names = list(family.list_models())
    for name in names:
        command = _fetch_command(feature, name)
        with lookup.suggesting_feature(feature, model_name, "weights fetch"):
            fetched = fetch_weights(
                family.published_weights(name), model=name_model(str(ModelLabel(str(feature), name))), command=command
            )
        click.echo(f"{name}  {fetched.path}  sha256 {fetched.sha256}")


@weights.command("verify")
@_optional_feature
@_model_option
def weights_verify(feature: FeatureRef | None, model_name: str | None) -> None:
    """Verify the local weights of FEATURE or of all features against their published checksums.

    Checks the models that `video-features weights list` shows, or the model selected with --model. Exits with status
    1 if a file is damaged, or if FEATURE has no local weights.
    """
    if feature is not None:
        feature, model_name = lookup.resolve_feature(open_feature(str(feature)), model_name)
    verified_paths: set[Path] = set()
    is_damaged = False
    for feature_name, model, spec in _iter_published_weights(feature, model_name):
        for source in filter(None, [*list_sources(spec), find_in_clone(spec)]):
            path = find_local_weights(source)
            if path is None or path in verified_paths:
                continue
            verified_paths.add(path)
            if not _verify_and_report(feature_name, model, source, path):
                is_damaged = True
    if not verified_paths:
        click.echo(_explain_no_local_weights(feature, model_name), err=True)
    sys.exit(EXIT_FAILED if is_damaged or (feature and not verified_paths) else EXIT_OK)


def _verify_and_report(feature: FeatureRef, model: str, spec: Weights, path: Path) -> bool:
    """Verify one checkpoint, print the result, and return whether the checkpoint passed."""
    title = name_model(str(ModelLabel(str(feature), model)))
    try:
        digest = verify_weights(path, spec, reread=True, command=_fetch_command(feature, model))
        result = "as published" if is_digest_published(path, spec) else "no published digest to compare with"
    except VideoFeaturesError as error:
        click.secho(f"{title}  {render(error)}", fg="red", err=True)
        return False
    click.echo(f"{title}  {path}  sha256 {digest}  {result}")
    return True


def _explain_no_local_weights(feature: FeatureRef | None, model_name: str | None) -> str:
    if model_name:
        subject = name_model(str(ModelLabel(str(feature), model_name)))
        hint = ""
    else:
        subject = f"the listed models of {feature or 'any feature'}"
        hint = ", or check another model's weights with --model"
    command = fetch_command(str(feature or "FEATURE"), model_name)
    return f"no weights of {subject} are on this machine; download them with `{command}`{hint}"


def _as_json(feature: str, model: str, spec: Weights) -> dict[str, Any]:
    path = _find_local_file(spec)
    details = {
        **asdict(spec, dict_factory=_with_json_keys),
        "path": str(path) if path else None,
        "size_bytes": _size_bytes(spec, path),
        "mirror": None if spec.mirror is None else _as_json(feature, model, spec.mirror),
    }
    return {"feature": feature, "model": model, "source": spec.source, **details}


def _with_json_keys(fields: list[tuple[str, Any]]) -> dict[str, Any]:
    """Return the fields as a dict, with the license also under `licence`, the spelling in sidecar files."""
    details = dict(fields)
    details["licence"] = details["license"] = details["license"] or "unknown"
    return details


def _table_row(model: str, spec: Weights) -> list[str]:
    path = _find_local_file(spec)
    size = _size_bytes(spec, path)
    megabytes = ""
    if size is not None:
        decimals = 0 if size >= 10e6 else 1
        megabytes = f"{size / 1e6:.{decimals}f} MB"
    license_text = spec.license or "unknown"
    if spec.is_gated:
        license_text += " (gated)"
    return [model, "yes" if path else "no", megabytes, license_text, _short_source(spec)]


def _find_local_file(spec: Weights) -> Path | None:
    """Return the cached file or else, as a run does, the file in a clone of v-iashin/video_features."""
    return find_local_weights(spec) or find_local_weights(find_in_clone(spec) or spec)


def _size_bytes(spec: Weights, path: Path | None) -> int | None:
    return checkpoint_size(path) if path and path.is_file() else spec.size_bytes


def _short_source(spec: Weights) -> str:
    """Return a repository, the host of a URL, or the name of an installed file."""
    if spec.path is not None:
        return spec.path.name
    if not spec.url:
        return spec.repository if is_copy_source(spec.source) else spec.source.removeprefix("hf-hub:")
    url = urlsplit(spec.url)
    repository = url.path.split("/")[1:3] if url.hostname == "github.com" else []
    return "/".join([url.hostname or "", *repository])


def _fetch_command(feature: FeatureRef, model: str) -> str:
    has_choice = get_model_setting(registry.family(feature).Settings) is not None
    return fetch_command(str(feature), model if has_choice else None)


def _iter_published_weights(
    feature: FeatureRef | None, model_name: str | None
) -> Iterator[tuple[FeatureRef, str, Weights]]:
    """Yield (feature, model, weights). None selects all features or all models."""
    names: Sequence[FeatureRef] = [feature] if feature else registry.installed()
    for name in names:
        try:
            family = registry.family(name)
        except Exception as error:  # a broken plug-in must not hide the other features
            if feature:
                raise
            log.warning("%s is skipped: %s", name, error)
            continue
        models = [model_name] if model_name else family.list_models()
        for model in models:
            yield name, model, family.published_weights(model)
