"""Downloads from the Hugging Face Hub.

If the Hub is unreachable, `hf_hub_download` retries each file for half a minute and logs two lines per attempt. So each
download is preceded by a metadata request, which fails fast.
"""

import errno
import logging
import os
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from functools import partial
from pathlib import Path
from typing import Any

from .._utils.text_tables import MAX_LABEL_CHARS, shorten_middle
from ..errors import WeightsError, one_line_message
from ..storage.atomic_write import short_hash
from ..storage.caches.disk_cache import cache_folder, read_cache_entry, write_cache_entry
from ..storage.http.connection import HubProxyError, check_hub_proxies
from ..storage.http.hub_timeouts import cap_hub_timeouts
from ..storage.http.retries import (
    call_hub_with_retries,
    is_retryable_status,
    is_temporary_dns_failure,
    with_pip_certificates,
)
from ..storage.locks.file_lock import file_lock
from ..storage.paths.locations import glob_user_files
from .cache_errors import explain_unwritable_cache
from .connectivity import check_reachable

log = logging.getLogger(__name__)

SMALL_FILE_BYTES = 10_000_000  # smaller files are downloaded silently
PROBE_TIMEOUT_SECONDS = 5.0
UNREACHABLE_SECONDS = 60.0  # after a failed probe, assume for this long that the Hub is still unreachable
_unreachable_until: dict[tuple[str, bool], float] = {}  # {(endpoint, is_optional): monotonic time}


class HubUnavailableError(WeightsError):
    """A file is not cached, and the Hub is unreachable or busy, so the file may or may not exist."""


def download_first_available(repository: str, filenames: Sequence[str], revision: str = "") -> Path:
    """Download the first of `filenames` that the repository has.

    Raises WeightsError if the repository is gated, and otherwise OSError or a `huggingface_hub` error.
    """
    from huggingface_hub import constants
    from huggingface_hub.errors import EntryNotFoundError, LocalEntryNotFoundError

    if constants.HF_HUB_OFFLINE:
        raise OSError("HF_HUB_OFFLINE is set")
    check_hub_proxies()
    check_reachable(constants.ENDPOINT, with_socks=True)
    missing: Exception | None = None
    for filename in filenames:
        try:
            with _explaining_gate(repository):
                size = call_hub_with_retries(partial(request_file_size, repository, filename, revision))
            is_small = size is not None and size < SMALL_FILE_BYTES
            if not is_small:
                megabytes = "" if size is None else f" ({size / 1e6:.1f} MB)"
                log.info("Downloading %s of %s from the Hugging Face Hub%s", filename, repository, megabytes)
            with _progress_bars_disabled() if is_small else nullcontext():
                return download_hub_file(repository, filename, revision or None)
        except LocalEntryNotFoundError:  # a subclass of the error below, but it means that the Hub is unreachable
            raise
        except EntryNotFoundError as error:
            missing = error
    raise missing or WeightsError("the file names in the repository are unknown")


def download_if_exists(repository: str, filename: str, snapshot: Path, *, is_optional: bool = False) -> Path | None:
    """Return a repository's file, downloading it if needed. Return None if it is absent or the Hub is unavailable."""
    try:
        return _download_unless_absent(repository, filename, snapshot, is_optional=is_optional)
    except HubUnavailableError as error:
        log.debug("Continuing without a file: %s", error)
        return None


def download_companions(repository: str, filenames: Sequence[str], snapshot: Path, command: str) -> None:
    """Download a model's small files, if its repository has them. Raises WeightsError if the Hub is unavailable.

    With HF_HUB_OFFLINE, only a missing config is an error. The other files are optional, and without the Hub there may
    be no way to tell whether the repository has them.
    """
    unchecked = []
    for filename in filenames:
        try:
            _download_unless_absent(repository, filename, snapshot)
        except HubUnavailableError as error:
            from huggingface_hub import constants

            hints = [f"once the Hub is available, run `{command}` again"]
            if filename == constants.CONFIG_NAME:
                raise WeightsError(str(error), hints=hints) from error
            if not constants.HF_HUB_OFFLINE:
                hints.append("to check only the cached files, set HF_HUB_OFFLINE=1")
                raise WeightsError(str(error), hints=hints) from error
            unchecked.append(filename)
    if unchecked:
        log.warning(
            "%s: HF_HUB_OFFLINE is set, so it is unknown whether it also has %s", repository, ", ".join(unchecked)
        )


def _download_unless_absent(
    repository: str, filename: str, snapshot: Path, *, is_optional: bool = False
) -> Path | None:
    """Return a small file of a repository, downloading it if needed.

    Args:
        snapshot: The repository's folder in the Hub cache, which is named after the commit.
        is_optional: Whether the caller can do without the file, and so should not wait for a slow connection.

    Returns:
        None if the repository has no such file.

    Raises:
        HubUnavailableError: The file is not cached, and the Hub is unreachable or busy.
    """
    if (snapshot / filename).is_file():
        return snapshot / filename
    # huggingface_hub has recorded that the repository lacks the file.
    if (snapshot.parents[1] / ".no_exist" / snapshot.name / filename).is_file():
        return None
    # Keep our own record of missing files too. huggingface_hub writes `.no_exist` only if the 404 response names the
    # commit, which many mirrors omit.
    key = f"{os.environ.get('HF_ENDPOINT', '')} {snapshot / filename}"
    marker = cache_folder() / "facts" / f"missing_file-{short_hash(key)}.json"
    if read_cache_entry(marker, key) is not None:
        return None
    failure = f"{repository}: {filename} could not be downloaded"
    try:
        check_hub_proxies()
    except HubProxyError as error:
        raise HubUnavailableError(f"{failure} ({error})") from error
    if not _is_hub_responding(repository, snapshot, is_optional):
        raise HubUnavailableError(f"{failure} (the Hugging Face Hub is unavailable, or HF_HUB_OFFLINE is set)")
    from huggingface_hub.errors import EntryNotFoundError, LocalEntryNotFoundError

    try:
        with _progress_bars_disabled():
            return download_hub_file(repository, filename, revision=snapshot.name)
    except EntryNotFoundError as error:
        # The library reports a mirror's plain 404 with the same class as an unreachable Hub.
        status = getattr(getattr(error.__cause__, "response", None), "status_code", None)
        if status != 404 and isinstance(error, LocalEntryNotFoundError):
            raise HubUnavailableError(f"{failure} ({one_line_message(error.__cause__ or error)})") from error
        write_cache_entry(marker, key, "")
        log.debug("%s has no %s", repository, filename)
        return None
    except WeightsError:
        raise
    except Exception as error:  # the library raises errors of many types
        if unwritable := explain_unwritable_cache(error, is_hub=True):
            raise WeightsError(f"{repository}: {filename} {unwritable}") from error
        raise WeightsError(f"{failure} ({one_line_message(error)})") from error


def _is_hub_responding(repository: str, snapshot: Path, is_optional: bool) -> bool:
    """Probe the Hub by requesting the metadata of a file that is already cached.

    `snapshot` is the repository's cached folder, which is named after the commit. If the caller can do without its
    download (`is_optional`), the probe is not retried. A failure is remembered for `UNREACHABLE_SECONDS`.
    """
    from huggingface_hub import constants, get_hf_file_metadata, hf_hub_url

    endpoint = constants.ENDPOINT
    cached_filename = next((file.name for file in glob_user_files(snapshot, "*") if file.is_file()), "")
    if constants.HF_HUB_OFFLINE or time.monotonic() < _unreachable_until.get((endpoint, is_optional), 0.0):
        return False
    try:
        check_reachable(endpoint, with_socks=True, is_optional=is_optional)
        url = hf_hub_url(repository, cached_filename, revision=snapshot.name)
        probe = partial(get_hf_file_metadata, url, timeout=PROBE_TIMEOUT_SECONDS)
        if is_optional:
            with_pip_certificates(probe)
        else:
            call_hub_with_retries(probe)
    except Exception as error:  # the type depends on the library's HTTP client
        status = getattr(getattr(error, "response", None), "status_code", None)
        if status is not None and not is_retryable_status(status):  # the download will report this status
            return True
        if is_optional and is_temporary_dns_failure(error):  # the previous lookup worked, so let the download retry
            return True
        log.debug("Not asking the Hub again for %.0f s: %s", UNREACHABLE_SECONDS, status or one_line_message(error))
        _unreachable_until[endpoint, is_optional] = time.monotonic() + UNREACHABLE_SECONDS
        return False
    return True


def download_hub_file(repository: str, filename: str, revision: str | None = None) -> Path:
    from huggingface_hub import hf_hub_download

    log.debug("Requesting %s of %s at %s from the Hub", filename, repository, revision or "main")
    download = partial(hf_hub_download, repository, filename, revision=revision, tqdm_class=_create_bar_class(filename))
    with _explaining_gate(repository), _locking_download(repository, filename):
        return Path(call_hub_with_retries(download, is_download=True))


def _create_bar_class(filename: str) -> type[Any]:
    """Return the library's progress bar with a short label. Its own label, the end of a URL, displaces the bar."""
    from huggingface_hub.utils.tqdm import tqdm

    class DownloadBar(tqdm):
        def __init__(self, *arguments: Any, desc: str = "", **options: Any) -> None:
            label = desc.partition(": ")[2] or filename  # Xet has a bar for each phase, such as "downloading bytes"
            options |= {"leave": False, "dynamic_ncols": True, "position": None}  # below a run's progress line
            if sys.stderr is None:  # as under pythonw
                options["disable"] = True
            super().__init__(*arguments, desc=shorten_middle(label, MAX_LABEL_CHARS), **options)  # type: ignore[no-untyped-call]

    return DownloadBar


@contextmanager
def _locking_download(repository: str, filename: str) -> Iterator[None]:
    """Hold our own lock during a download, because huggingface_hub waits for its lock silently and forever."""
    from huggingface_hub import constants

    folder = Path(constants.HF_HUB_CACHE, ".locks", f"models--{repository.replace('/', '--')}")
    with ExitStack() as stack:
        try:
            folder.mkdir(parents=True, exist_ok=True)
            stack.enter_context(file_lock(folder / f"{short_hash(filename, 16)}.lock"))
        except OSError as error:
            if error.errno == errno.EDEADLK:  # `file_lock` gave up, because the lock's holder is unresponsive
                raise
            log.debug("Downloading without a lock: %s", error)  # a read-only cache may have the file
        for lock in glob_user_files(folder, "*.soft"):  # without `flock`, the library's lock outlives a killed process
            log.warning("%s: may block this download; remove it if no other job is downloading", lock)
        yield


def request_file_size(repository: str, filename: str, revision: str) -> int | None:
    """Request a file's size in bytes from the Hub, without retries."""
    from huggingface_hub import constants, get_hf_file_metadata, hf_hub_url

    cap_hub_timeouts()
    url = hf_hub_url(repository, filename, revision=revision or None)
    return get_hf_file_metadata(url, timeout=constants.HF_HUB_ETAG_TIMEOUT).size


@contextmanager
def _explaining_gate(repository: str) -> Iterator[None]:
    """Raise WeightsError if the Hub requires a login (401), or a license that the account has not accepted (403)."""
    from huggingface_hub.errors import GatedRepoError

    try:
        yield
    except GatedRepoError as error:
        # Always link to huggingface.co, because a license cannot be accepted on a mirror.
        raise WeightsError(
            f"the repository is gated: accept its license at https://huggingface.co/{repository} and, once access is "
            "granted, log in to that account with `hf auth login` or HF_TOKEN"
        ) from error


@contextmanager
def _progress_bars_disabled() -> Iterator[None]:
    from huggingface_hub.utils.tqdm import are_progress_bars_disabled, disable_progress_bars, enable_progress_bars

    if are_progress_bars_disabled():
        yield
        return
    disable_progress_bars()
    try:
        yield
    finally:
        enable_progress_bars()
