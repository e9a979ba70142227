"""`video-features cache`."""

import click

from ..._utils.text_tables import format_table
from ...errors import VideoFeaturesError, describe_os_error
from ...runtimes.cache_limit import CACHE_LIMIT_VARIABLE, disk_usage, get_cache_limit, remove_cache_entry
from ...runtimes.memory_budget import format_gigabytes
from ...storage.caches.disk_cache import cache_folder

CACHE_CONTENTS = {
    "openvino": "models converted to OpenVINO",
    "texts": "tokenizers and prompt embeddings",
    "view": "search indexes",
    "catalogs": "listings of output folders",
    "archives": "listings of archives",
    "durations": "lengths of the videos in tables",
    "facts": "model metadata",
    "digests": "checksums of checkpoints",
    "demo": "videos of the demo",
}


@click.group(invoke_without_command=True, short_help="Show or clear the cache of converted models.")
@click.pass_context
def cache(context: click.Context) -> None:
    """Show the location and contents of the cache.

    The environment variable VIDEO_FEATURES_CACHE_LIMIT (default 10GB) limits the total size of OpenVINO models and text
    embeddings. The least recently used entries are evicted first.

    Downloaded weights are stored elsewhere: see `video-features weights list`.
    """
    if context.invoked_subcommand is not None:
        return
    sizes = {name: disk_usage(cache_folder() / name) for name in CACHE_CONTENTS}
    click.echo(f"{cache_folder()}: {format_gigabytes(sum(sizes.values()))}")
    rows = [[name, format_gigabytes(size), CACHE_CONTENTS[name]] for name, size in sizes.items() if size]
    if rows:
        click.echo("\n".join(format_table(["FOLDER", "SIZE", "CONTENTS"], rows)))
    limit = format_gigabytes(get_cache_limit())
    click.echo(f"Limit for converted models and texts: {limit} ({CACHE_LIMIT_VARIABLE})")


@cache.command()
def clear() -> None:
    """Empty the cache. Downloaded weights and extracted features are kept."""
    size = disk_usage(cache_folder())
    try:
        for path in list(cache_folder().glob("*")):
            remove_cache_entry(path)
    except OSError as error:
        cause = f"cannot remove {error.filename} ({describe_os_error(error)})"
        raise VideoFeaturesError(f"{cause}; stop the runs that use the cache and try again") from error
    click.echo(f"Removed {format_gigabytes(size)} from {cache_folder()}")
