"""Uploads files to a dataset on the Hugging Face Hub within its storage limits, and reads its card."""

import logging
from collections import Counter, deque
from collections.abc import Iterable, Mapping
from functools import partial
from pathlib import Path
from posixpath import dirname
from tempfile import TemporaryDirectory

from ...errors import OutputError
from ...messages import shell_quote
from ...storage.http.retries import call_hub_with_retries
from ...storage.paths.locations import absolute_path
from .public_files import OutputFile
from .public_metadata import PublicPaths

log = logging.getLogger(__name__)

CARD_NAME = "README.md"
FILES_PER_COMMIT = 100  # the Hub's recommendation, because larger commits may hit its one-minute timeout
COPIED_BYTES_PER_COMMIT = 1 << 30  # limits the temporary copies, which are removed after each commit
UPLOAD_RETRY_DELAYS_SECONDS = (5, 15, 60, 300, 600, 1200, 1800)  # outlasts the Hub's hourly commit limit
FILES_MESSAGE = "Upload features of videos"
CARD_MESSAGE = "Describe the features of videos"

# https://huggingface.co/docs/hub/storage-limits
MAX_FOLDER_ENTRIES = 10_000  # files and subfolders; a hard limit
RECOMMENDED_MAX_FILES, RECOMMENDED_MAX_FILE_BYTES = 100_000, 200 * 10**9

_with_retries = partial(call_hub_with_retries, pauses=UPLOAD_RETRY_DELAYS_SECONDS)


class HubDataset:
    """A dataset repository, created as private if it does not exist. Errors of `huggingface_hub` pass through."""

    def __init__(self, repo_id: str) -> None:
        from huggingface_hub import HfApi

        logging.getLogger("huggingface_hub.hf_api").addFilter(_is_relevant_log)
        self._repo_id = repo_id
        self._hub = HfApi(library_name="video_features")
        _with_retries(partial(self._hub.create_repo, repo_id, repo_type="dataset", private=True, exist_ok=True))

    def upload(self, files: Mapping[str, OutputFile], paths: PublicPaths) -> None:
        """Upload {name on the Hub: file}. The Hub skips files that it already has, so an interrupted upload resumes."""
        pending = deque(files)
        while pending:
            with TemporaryDirectory() as scratch:
                batch: dict[str, Path | bytes] = {}
                copied_bytes = 0
                while pending and len(batch) < FILES_PER_COMMIT and copied_bytes < COPIED_BYTES_PER_COMMIT:
                    name = pending.popleft()
                    copy = Path(scratch, f"{len(batch)}{files[name].path.suffix}")
                    batch[name] = files[name].make_public(paths, copy)
                    if batch[name] == copy:
                        copied_bytes += copy.stat().st_size
                self._commit(batch, FILES_MESSAGE)
            if len(batch) < len(files):
                log.info("uploaded %s of %s files", f"{len(files) - len(pending):,}", f"{len(files):,}")

    def write_card(self, text: str) -> None:
        self._commit({CARD_NAME: text.encode()}, CARD_MESSAGE)

    def read_card(self) -> str:
        """Return the card with its original line endings, or "" if there is none."""
        if not _with_retries(partial(self._hub.get_paths_info, self._repo_id, [CARD_NAME], repo_type="dataset")):
            return ""
        with TemporaryDirectory() as cache:  # with the shared cache, a network error would return a stale card
            download = partial(
                self._hub.hf_hub_download, self._repo_id, CARD_NAME, repo_type="dataset", cache_dir=cache
            )
            return Path(_with_retries(download, is_download=True)).read_bytes().decode("utf-8-sig")

    def _commit(self, files: dict[str, Path | bytes], message: str) -> None:
        from huggingface_hub import CommitOperationAdd

        def commit() -> None:  # `create_commit` mutates the operations, so each attempt needs new ones
            operations = [CommitOperationAdd(name, content) for name, content in files.items()]
            self._hub.create_commit(self._repo_id, operations, commit_message=message, repo_type="dataset")

        _with_retries(commit)


def check_hub_limits(folder: Path, files: Mapping[str, OutputFile], *, pack_as: str, target: str) -> None:
    """Raise OutputError if the files exceed a hard limit, and warn if they exceed a recommended limit.

    The messages suggest converting to the dataset format `pack_as`, and pushing that to `target`.
    """
    how_to_pack = suggest_conversion(folder, pack_as, target)
    entries_per_folder = Counter(dirname(path) for path in _add_parent_folders(files))
    fullest, count = entries_per_folder.most_common(1)[0]
    if count > MAX_FOLDER_ENTRIES:
        raise OutputError(
            f"{folder / fullest}: has {count:,} files to upload, and the Hugging Face Hub takes up to "
            f"{MAX_FOLDER_ENTRIES:,} in a folder; {how_to_pack}"
        )
    if len(files) > RECOMMENDED_MAX_FILES:
        advice = f"the Hugging Face Hub advises against more than {RECOMMENDED_MAX_FILES:,}"
        log.warning("%s: has %s files to upload, and %s; %s", folder, f"{len(files):,}", advice, how_to_pack)
    for file in files.values():
        size = file.path.stat().st_size
        if size > RECOMMENDED_MAX_FILE_BYTES:
            message = "%s: has %.0f GB, and the Hugging Face Hub advises against files of more than %.0f GB"
            log.warning(message, file.path, size / 1e9, RECOMMENDED_MAX_FILE_BYTES / 1e9)


def suggest_conversion(folder: Path, format: str, target: str) -> str:
    source = folder if folder.name not in ("", "..") else absolute_path(folder)
    converted = source.with_name(f"{source.name}-{format}")
    return (
        f"convert them with `video-features convert {shell_quote(str(source))} --format {format}`, "
        f"then `video-features push {shell_quote(str(converted))} {target}`"
    )


def _add_parent_folders(names: Iterable[str]) -> set[str]:
    paths = set(names)
    folders = {dirname(name) for name in paths} - {""}
    if folders:
        paths |= _add_parent_folders(folders)
    return paths


def _is_relevant_log(record: logging.LogRecord) -> bool:
    """Drop the warning about an empty commit, which is expected when an upload resumes."""
    return not record.getMessage().startswith("No files have been modified")
