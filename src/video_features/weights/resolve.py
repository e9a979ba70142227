"""`Weights` describes a checkpoint. `resolve_weights` finds it in a cache or downloads it, and verifies its hash."""

import importlib.metadata
import logging
import os
import re
import urllib.parse
from dataclasses import dataclass, field, replace
from pathlib import Path

from .._utils.log_once import log_once
from .._utils.logs import log_and_ignore
from ..errors import WeightsError, describe_os_error, one_line_message
from ..messages import Hint, Message, Setting, either, shell_quote
from ..model_info.model_catalog import find_short_name
from ..storage.atomic_write import short_hash
from ..storage.caches.disk_cache import torch_hub_folder
from ..storage.paths.locations import NOT_UTF8, display_location, glob_user_files, why_not_a_file
from .adapters import check_not_adapter, check_not_distributed, suggest_saved_models
from .cache_errors import explain_unwritable_cache
from .connectivity import check_reachable
from .copies import get_original_sha256
from .digests import get_file_digests, hash_folder
from .hub_cache import delete_with_links, find_in_hub_cache, join_revision, repository_folder, sha256_in_name
from .hub_download import download_companions
from .shards import (
    checkpoint_names,
    combine_shard_digests,
    describe_missing_files,
    download_checkpoint,
    find_checkpoint_index,
    is_checkpoint_complete,
    is_checkpoint_index,
    list_checkpoint_shards,
)

log = logging.getLogger(__name__)

# Checkpoints in the reference implementation's repository. They are verified by git blob ID.
REFERENCE_WEIGHTS_URL = (
    "https://github.com/v-iashin/video_features/raw/a2f61b7a4cf0ca6a2d91dcc2182f57e7cfd12664/models/"
)

# Where a clone of that repository has its checkpoints, below `models/FEATURE/`.
CLONE_FOLDERS = {
    **dict.fromkeys(["i3d", "raft", "pwc"], "checkpoints"),
    "s3d": "checkpoint",
    "vggish": "hub/checkpoints",
}
# A clone has RAFT's original files. {torchvision's conversion: (the original, its git blob ID)}
RAFT_ORIGINALS = {
    "raft_large_C_T_SKHT_V1-0b8c9e55.pth": ("raft-sintel.pth", "e9ace903040d51abc4e0e6463a4072da78cedb9b"),
    "raft_large_C_T_SKHT_K_V1-4a6a5039.pth": ("raft-kitti.pth", "ddf86d90a4cbd729f08e59950fbb502fdf0d0fd2"),
}

MIN_HASH_DIGITS = 8  # a PyTorch checkpoint's name has at least this many digits of its SHA-256
FETCH_COMMAND = "video-features weights fetch"


class DownloadError(WeightsError):
    """A download failed. `problem` holds only the cause, without the model's name or any hints."""

    problem = ""


class UnreachableError(DownloadError):
    """A download failed because of the network or the server."""


@dataclass(frozen=True, kw_only=True)
class Weights:
    """Where a checkpoint comes from, how to verify it, and its published metadata.

    Set one location: `url`, `repository` with `filenames`, or `path`.

    Attributes:
        url: A download URL. The file is cached in PyTorch's hub folder, in a subfolder for this URL.
        repository: A Hugging Face Hub repository, such as "timm/resnet50.a1_in1k".
        filenames: Candidate files in the repository, in order of preference. Sharded versions are the fallback.
        path: A local file. For a sharded checkpoint, its index. Your own model may also use a folder, in which case
            all files in it are hashed, except for hidden files.
        companions: Other files that the model needs from the repository, downloaded if they exist.
        labels: A file with one class name per line, if no library provides them.
        dependencies: Files in other repositories that the model needs, such as a tokenizer. `weights fetch` gets them.
        content: What the file contains, for error messages.
        sha256: The expected SHA-256 in hex, or a prefix of it. Empty if none is published.
        git_blob: The expected git blob ID (SHA-1 in hex), for a file that is published in a git repository.
        license: The license declared by the authors or the library. Empty if it is unknown.
        paper: The paper's URL or arXiv ID.
        trained_on: The names of the training datasets.
        size_bytes: The approximate download size, including all shards.
        revision: A branch, tag or commit of the repository. Empty means `main`.
        has_unique_name: Whether the file name in `url` is unique to this checkpoint, for example because it contains a
            hash. The file is then cached without a subfolder, where `torch.hub` finds it too.
        is_gated: Whether the repository is known to require a Hugging Face login and an accepted license.
        mirror: A known copy of the file that `sha256` names. It is used if that file is neither cached nor reachable.
    """

    url: str = ""
    repository: str = ""
    filenames: tuple[str, ...] = ()
    path: Path | None = None
    companions: tuple[str, ...] = ()
    labels: Weights | None = None
    content: str = "weights"
    sha256: str = ""
    git_blob: str = ""
    license: str = ""
    paper: str = ""
    trained_on: str = ""
    size_bytes: int | None = None
    revision: str = ""
    has_unique_name: bool = False
    is_gated: bool = False
    dependencies: tuple[Weights, ...] = ()
    mirror: Weights | None = field(default=None, metadata={"is_hashed": False})  # see `get_stable_state`

    def __post_init__(self) -> None:
        if self.path is not None:  # a user's model may pass a string
            object.__setattr__(self, "path", Path(self.path))

    @property
    def source(self) -> str:
        """The location as text: a path, a URL, `hf-hub:REPOSITORY[@REVISION]` or `none published`."""
        if self.path is not None:
            return str(self.path)
        if self.url:
            return self.url
        if self.repository:
            return f"hf-hub:{join_revision(self.repository, self.revision)}"
        return "none published"


@dataclass(frozen=True)
class LocalWeights:
    """A verified checkpoint on this machine.

    Attributes:
        path: The file, the folder or, for a sharded checkpoint, its index.
        sha256: The file's SHA-256 in hex or, for a folder or a sharded checkpoint, a combined hash of the files.
        record: The `Weights` that describe the checkpoint's source.
    """

    path: Path
    sha256: str
    record: Weights


def fetch_command(feature: str, model_name: str | None) -> str:
    """Return the shell command that downloads a feature's weights."""
    short_name = find_short_name(feature, model_name)
    if short_name is not None:
        return f"{FETCH_COMMAND} {short_name}"
    option = "" if model_name is None else f" --model {shell_quote(model_name)}"
    return f"{FETCH_COMMAND} {feature}{option}"


def select_weights(own: Path | None, published: Weights) -> Weights:
    """Choose between a user-supplied checkpoint and the published one.

    Args:
        own: The user's file, usually `settings.weights`. It takes precedence, and has no checksum to verify.
        published: The default checkpoint.
    """
    return published if own is None else Weights(path=own)


def sha256_prefix_from_url(url: str) -> str:
    """Return the SHA-256 prefix in a URL that follows PyTorch's naming (`resnet18-f37072fd.pth`), or ""."""
    digits = Path(urllib.parse.urlsplit(url).path).stem.rpartition("-")[2]
    return digits if re.fullmatch("[0-9a-f]{8,64}", digits) else ""


def resolve_weights(
    weights: Weights,
    *,
    model: str,
    setting: str | None = "weights",
    command: str = FETCH_COMMAND,
    reread: bool = False,
    allows_folder: bool = False,
    uses_clone: bool = True,
) -> LocalWeights:
    """Return the checkpoint as a verified local file, downloading it if needed.

    Args:
        model: The model's name, for error messages.
        setting: The setting that errors suggest for supplying another checkpoint, if there is one.
        command: The download command that errors suggest.
        reread: Whether to bypass the hash cache.
        allows_folder: Whether `weights.path` may be a folder, which only a user's own code can load.
        uses_clone: Whether a file in a clone of v-iashin/video_features may replace the download.

    Raises:
        WeightsError: The checkpoint cannot be found or downloaded, or its checksum is wrong.
    """
    check_weights_path(weights, model=model, allows_folder=allows_folder)
    if not (weights.path or weights.url or weights.repository):
        raise WeightsError(f"{model}: no published weights", hints=_suggest_own_file(setting))
    chosen = choose_cached_source(weights, uses_clone=uses_clone, setting=setting)
    path = find_local_weights(chosen)
    if path is None:
        log.debug("%s: not cached, so downloading from %s", model, display_location(weights.source))
        chosen, path = _download_from_either(weights, model, setting, command)
        if chosen is not weights:
            log.info("%s: using %s, a copy of %s", model, chosen.source.partition("@")[0], weights.source)
    else:
        log.debug("%s: using %s", model, path)
    return LocalWeights(path, verify_weights(path, chosen, reread=reread, command=command), chosen)


def list_sources(weights: Weights) -> list[Weights]:
    """Return the checkpoint and its mirror, if it has one, in order of preference."""
    if weights.mirror is None or weights.path is not None or not weights.sha256:
        return [weights]
    # `dataclasses.replace` keeps the mirror, also if it points a description at another checkpoint.
    is_copy = get_original_sha256(weights.mirror.sha256).startswith(weights.sha256)
    return [weights, weights.mirror] if is_copy else [weights]


def choose_cached_source(weights: Weights, *, uses_clone: bool = True, setting: str | None = None) -> Weights:
    """Return the first source that is on this machine, or else `weights`. The keywords are `resolve_weights`'s."""
    fallback = find_in_clone(weights, setting) if uses_clone else None
    cached = (source for source in list_sources(weights) if find_local_weights(source) is not None)
    return next(cached, fallback or weights)


def find_in_clone(weights: Weights, setting: str | None = None) -> Weights | None:
    """If the working directory is a clone of v-iashin/video_features, return its verified copy of a checkpoint."""
    if weights.path is not None or not (weights.sha256 or weights.git_blob):
        return None
    name = weights.url.rpartition("/")[2]
    if name in RAFT_ORIGINALS:
        name, git_blob = RAFT_ORIGINALS[name]
        weights = replace(weights, sha256="", git_blob=git_blob)
    for feature, folder in CLONE_FOLDERS.items():
        path = Path("models", feature, folder, name)
        if not all(map(os.path.isfile, (path, Path("models", feature, f"extract_{feature}.py")))):
            continue
        with log_and_ignore(OSError, log, "Cannot read %s", path):
            _, mismatch = _hash_and_compare(path, weights, reread=False)
            if not mismatch:
                return replace(weights, path=path.absolute())
            if setting is not None:  # the reference would load this file, which may be fine-tuned
                hint = Hint("to load it, give {}", Setting(setting, path))
                log_once(Message("{} is not the published checkpoint, and is not used", path, hints=[hint]))
    return None


def fetch_weights(weights: Weights, *, model: str, command: str = FETCH_COMMAND) -> LocalWeights:
    """Like `resolve_weights`, but rehash cached files, replace corrupt ones, and get the model's other files."""
    cached: dict[Path, Weights] = {}
    for source in list_sources(weights):
        path = None if source.path else find_local_weights(source)  # never delete the user's own file
        if path is not None:
            cached |= _checkpoint_files(path, source)
    for file, published in cached.items():
        _, mismatch = _hash_and_compare(file, published, reread=True)
        if mismatch:
            log.warning("%s: damaged, or not the published file: %s; downloading it again", file, mismatch)
            try:
                delete_with_links(file)
            except OSError as error:
                raise WeightsError(f"{file}: cannot be replaced ({describe_os_error(error)})") from error
    local = resolve_weights(weights, model=model, setting=None, command=command, reread=True, uses_clone=False)
    download_companions(weights.repository, weights.companions, local.path.parent, command)
    if weights.labels is not None:
        fetch_weights(weights.labels, model=model, command=command)
    for dependency in weights.dependencies:
        fetch_weights(dependency, model=model, command=command)
    return local


def check_weights_path(weights: Weights, *, model: str, allows_folder: bool = False) -> None:
    """Raise WeightsError if `weights.path` is set but is not a usable file."""
    if weights.path is None:
        return
    if allows_folder and os.path.isdir(weights.path):  # noqa: PTH112 (Path.is_dir may raise)
        return
    check_not_adapter(weights.path)
    index = find_checkpoint_index(weights.path)
    if index is not None:
        raise WeightsError(f"{model}: the weights are sharded: give the path of their index, {index}")
    reason = why_not_a_file(weights.path)
    if not reason:
        return
    # For a name that is not UTF-8, prefer `reason`, which explains the encoding problem.
    if _is_absent(weights.path) and not NOT_UTF8.search(str(weights.path)):
        raise WeightsError(f"{model}: no such weights file: {weights.path}")
    check_not_distributed(weights.path)
    hints = suggest_saved_models(weights.path)
    if os.path.isdir(weights.path) and glob_user_files(weights.path, "*config.json"):  # noqa: PTH112
        hints.append("a folder that timm, open_clip or transformers has saved goes in place of the feature")
    raise WeightsError(
        f"{model}: weights file {weights.path}: {reason}; give the path of a checkpoint file", hints=hints
    )


def _is_absent(path: Path) -> bool:
    """Whether nothing is at a path, not even a broken symlink. False if that cannot be determined."""
    try:
        path.lstat()
    except (OSError, ValueError) as error:
        return isinstance(error, FileNotFoundError)
    return False


def find_local_weights(weights: Weights) -> Path | None:
    """Return the checkpoint's path if the file is on this machine, without network access."""
    if weights.path is not None:
        return weights.path
    if weights.url:
        paths = [_get_download_path(weights)]
        # torch.hub's cache may hold another checkpoint of the same name, so use it only if a hash can be checked.
        if weights.sha256 or weights.git_blob:
            paths.append(_get_torch_hub_path(weights.url))
        return next(filter(os.path.isfile, paths), None)  # `Path.is_file` raises if the cache cannot be entered
    if not weights.repository:
        return None
    cached = find_in_hub_cache(weights.repository, checkpoint_names(weights.filenames), weights.revision)
    return cached if cached is not None and is_checkpoint_complete(cached) else None


def verify_weights(path: Path, weights: Weights, *, reread: bool = False, command: str = FETCH_COMMAND) -> str:
    """Return a checkpoint's SHA-256. Raises WeightsError if it is unreadable or differs from a published hash."""

    def check(file: Path, difference: str) -> None:
        if difference:
            hint = "" if weights.path else f"; run `{command}` to download it again from {weights.source}"
            raise WeightsError(f"{file}: damaged, or not the published file: {difference}{hint}")

    if os.path.isdir(path):  # noqa: PTH112 (Path.is_dir may raise)
        sha256 = hash_folder(path, reread=reread)
        check(path, _describe_mismatch("SHA-256", weights.sha256, sha256))
        return sha256
    digests: dict[Path, str] = {}
    for file, published in _checkpoint_files(path, weights).items():
        try:
            digests[file], difference = _hash_and_compare(file, published, reread=reread)
        except OSError as error:
            raise WeightsError(f"{file}: cannot be read ({describe_os_error(error)})") from error
        check(file, difference)
    if not is_checkpoint_index(path):  # a single file, and not the index of a sharded checkpoint
        return digests[path]
    sha256 = combine_shard_digests(digests)
    check(path, _describe_mismatch("SHA-256", weights.sha256, sha256))
    return sha256


def _checkpoint_files(path: Path, weights: Weights) -> dict[Path, Weights]:
    """Return {file: the `Weights` to verify it against} for a checkpoint file, or for each of its shards.

    Shards get no expected hashes, because the hashes in `weights` describe the checkpoint as a whole.
    """
    if not is_checkpoint_index(path):
        return {path: weights}
    return dict.fromkeys(list_checkpoint_shards(path), replace(weights, sha256="", git_blob=""))


def _hash_and_compare(path: Path, weights: Weights, *, reread: bool) -> tuple[str, str]:
    """Return the SHA-256 of the file, and a description of any mismatch with the published digests, or ""."""
    digests = get_file_digests(path, with_git_blob=bool(weights.git_blob), reread=reread)
    return digests.sha256, (
        _describe_mismatch("SHA-256", _published_sha256(path, weights), digests.sha256)
        or _describe_mismatch("git blob SHA-1", weights.git_blob, digests.git_blob)
    )


def _describe_mismatch(algorithm: str, published: str, actual: str) -> str:
    if actual.startswith(published):
        return ""
    verb = "be" if len(published) == len(actual) else "begin with"
    return f"its {algorithm} should {verb} {published}, but is {actual}"


def is_digest_published(path: Path, weights: Weights) -> bool:
    """Whether every file of the checkpoint has a published hash to verify it against."""
    files = _checkpoint_files(path, weights).items()
    return bool(weights.sha256) or all(spec.git_blob or _published_sha256(file, spec) for file, spec in files)


def _published_sha256(path: Path, weights: Weights) -> str:
    return weights.sha256 or sha256_in_name(path)


def _get_torch_hub_path(url: str) -> Path:
    """Return where `torch.hub` caches a URL. Only the file name counts, so different URLs may share a path."""
    return torch_hub_folder() / "checkpoints" / Path(urllib.parse.urlsplit(url).path).name


def _get_download_path(weights: Weights) -> Path:
    """Return where a URL is cached: as in `torch.hub` if its file name is unique, or else in a folder of its own."""
    path = _get_torch_hub_path(weights.url)
    if weights.has_unique_name or (weights.sha256 and weights.sha256[:MIN_HASH_DIGITS] in path.name):
        return path
    return path.parent / f"url-{short_hash(weights.url, 16)}" / path.name


def _suggest_own_file(setting: str | None) -> list[Hint]:
    return [] if setting is None else [Hint("give {}", Setting(setting, "PATH"))]


def _download_from_either(weights: Weights, model: str, setting: str | None, command: str) -> tuple[Weights, Path]:
    """Download a checkpoint or, if it is unreachable, its mirror. Return the source that was used, and the path."""
    try:
        return weights, _download(weights, model, setting, command)
    except UnreachableError as error:  # not a wrong hash, which stays an error
        _, *mirrors = list_sources(weights)
        if not mirrors:
            raise
        log.debug("%s: trying a copy, because %s", model, error.problem)
        try:
            return mirrors[0], _download(mirrors[0], model, setting, command)
        except WeightsError as mirror_error:
            log.debug("The copy is unavailable: %s", mirror_error)
            problem = f"{error.problem}, nor could their copy in {mirrors[0].repository} on the Hugging Face Hub"
            raise _unreachable_error(weights, problem, model, setting, command) from error


def _download(weights: Weights, model: str, setting: str | None, command: str) -> Path:
    """Download a checkpoint from its URL or the Hugging Face Hub, and return its path.

    The other arguments are for error messages: the model's name, the setting that takes a local checkpoint, and the
    command that downloads the weights.
    """
    try:
        if weights.url:
            return _download_url(weights)
        return download_checkpoint(weights.repository, weights.filenames, weights.revision)
    except WeightsError as error:
        raise WeightsError(Message("{}: {}", model, error), hints=_suggest_own_file(setting)) from error
    except Exception as error:  # the libraries raise errors of many types: DNS, HTTP, disk, digest
        from ..storage.http.connection import CERTIFICATE_ADVICE, is_certificate_error

        if unwritable := explain_unwritable_cache(error, is_hub=not weights.url):
            problem = f"{_describe_missing(weights)} {unwritable}"
            failure = DownloadError(f"{model}: {problem}")
            failure.problem = problem
            raise failure from error
        advice = f"; {CERTIFICATE_ADVICE}" if is_certificate_error(error) else ""
        problem = f"{_describe_missing(weights)} could not be downloaded ({one_line_message(error)}){advice}"
        raise _unreachable_error(weights, problem, model, setting, command) from error


def _unreachable_error(weights: Weights, problem: str, model: str, setting: str | None, command: str) -> WeightsError:
    manual = f"on another machine, {_manual_download_hint(weights, command)}"
    error = UnreachableError(f"{model}: {problem}", hints=[either(manual, *_suggest_own_file(setting))])
    error.problem = problem
    return error


def _describe_missing(weights: Weights) -> str:
    if weights.url:
        return f"its {weights.content}"
    names = describe_missing_files(weights.repository, weights.filenames, weights.revision)
    return f"{names} of {join_revision(weights.repository, weights.revision)}"


def _manual_download_hint(weights: Weights, command: str) -> str:
    if not weights.url:
        return f"run `{command}`, and copy {repository_folder(weights.repository)} here"
    hint = f"download {weights.url}, and put it into {_get_download_path(weights).parent} here"
    namesake = _get_torch_hub_path(weights.url)
    if os.path.isfile(namesake):  # noqa: PTH113
        hint += f" (or copy {namesake} there, if it came from that URL)"
    if command == FETCH_COMMAND:  # the feature is unknown
        return hint
    return f"run `{command}`, and copy its folder `checkpoints` into {torch_hub_folder()} here, or {hint}"


def _download_url(weights: Weights) -> Path:
    """Download and verify `weights.url`. A partial download is resumed only if a published hash can verify it."""

    def check(file: Path) -> None:
        _, difference = _hash_and_compare(file, weights, reread=True)
        if difference:
            raise WeightsError(
                f"the download from {display_location(weights.url)} is not the published file: {difference}. If a "
                "proxy or a login page responded instead, download it on another network"
            )

    from .http_download import download_url

    check_reachable(weights.url)
    path = _get_download_path(weights)
    download_url(weights.url, path, check=check, resume=is_digest_published(path, weights))
    return path


def find_packaged_file(name: str, file: str) -> Path | None:
    """Return the path of a file in an installed distribution, or None if either is missing."""
    try:
        package = importlib.metadata.distribution(name)
    except importlib.metadata.PackageNotFoundError:
        return None
    path = Path(str(package.locate_file(file)))
    return path if path.is_file() else None
