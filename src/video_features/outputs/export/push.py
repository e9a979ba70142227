"""`push`: uploads saved outputs to the Hugging Face Hub, with a dataset card."""

import json
import logging
import re
from collections.abc import Iterable, Iterator, Mapping
from os import PathLike
from pathlib import Path, PurePosixPath

import yaml

from ..._utils.hints import names_unsupported_libraries
from ...errors import OutputError, SettingsError, one_line_message, pluralize
from ...results.vectors import is_flow
from ...settings.shared import Effect
from ...storage.atomic_write import short_hash
from ...storage.caches.disk_cache import cache_folder, read_cache_entry, write_cache_entry
from ...storage.paths.locations import glob_user_files, is_file, parse_location
from ..comparison.one_kind import group_by_kind
from ..comparison.policies import ADD_TO_FOLDER
from ..file_names import get_model_folder
from ..provenance import OutputMetadata, Provenance
from ..readers.index import OutputIndex, load_index
from ..readers.videos.saved_videos import SavedVideo
from .dataset_card import (
    DESCRIPTION_TEMPLATE,
    DatasetCard,
    FeatureGroup,
    build_dataset_card,
    list_lance_datasets,
    merge_cards,
)
from .hub_upload import CARD_NAME, HubDataset, check_hub_limits
from .public_files import OutputFile, check_lance_indexes
from .public_metadata import PublicPaths, to_public_json

log = logging.getLogger(__name__)
HUB_TARGET_PATTERN = re.compile(r"hf://datasets/([\w.-]+/[\w.-]+)/?")


@names_unsupported_libraries
def push(folder: str | PathLike[str], target: str, *, dry_run: bool = False) -> tuple[str, list[str]]:
    """Upload the finished outputs in a folder as a dataset on the Hugging Face Hub.

    Uploads are resumable. They require a login, through `hf auth login` or the `HF_TOKEN` environment variable.

    In what is uploaded, a video is named by its path below the videos' common folder, and a checkpoint by its file
    name. The local files keep their full paths.

    In an existing dataset card, only the description between two marker comments, the configs of these outputs and one
    tag are updated. Everything else is kept, except for comments in the YAML front matter.

    Examples:
        ```python
        push("features", "hf://datasets/me/my-videos")
        ```

    Args:
        folder: The output folder of a run. It must be local.
        target: `hf://datasets/OWNER/NAME`. If the dataset does not exist, it is created as private.
        dry_run: Do not connect to the Hub. The returned card is then generated as for a new dataset.

    Returns:
        The text of the dataset card (README.md), and the names of the uploaded files.

    Raises:
        SettingsError: `target` is invalid, or `folder` is not local.
        OutputError: There is nothing to upload, a folder has more files than the Hub allows, the existing card cannot
            be parsed, or the upload fails.
    """
    match = HUB_TARGET_PATTERN.fullmatch(target)
    if match is None:
        raise SettingsError(f"expected hf://datasets/OWNER/NAME, got {target}")
    repo_id = match[1]
    root = parse_location(folder)
    if not isinstance(root, Path):
        raise SettingsError(f"{root}: expected a local folder; copy the outputs there first")
    index = load_index(root)
    roots_key = f"{root.resolve()} {repo_id}"
    roots_file = cache_folder() / "uploads" / f"{short_hash(roots_key)}.json"
    previous_roots = json.loads(read_cache_entry(roots_file, roots_key) or "[]")
    paths = PublicPaths([*index.outputs, *index.former_outputs], previous_roots)
    groups = _group_by_provenance(index, root, paths)
    if not groups:
        raise OutputError(f"{root}: has no finished outputs to upload")
    index.warn_about_unfinished()
    index.warn_about_missing()
    if index.former_outputs:
        log.warning(
            "%s under former names of videos: uploaded too, so that the videos still load by these names; "
            "`extract --prune` removes them",
            pluralize(len(index.former_outputs), "output"),
        )
    files = _list_files(groups)
    has_flow = any(
        # `is_flow` expects a leading time axis, whose length does not matter.
        is_flow([0, *shape], group.provenance.settings)
        for group in groups
        for shape in group.shapes.values()
    )
    check_hub_limits(root, files, pack_as="webdataset" if has_flow else "parquet", target=target)
    card = build_dataset_card(repo_id, groups, root)
    if dry_run:
        return card.render(), list(files)
    write_cache_entry(roots_file, roots_key, json.dumps(paths.roots))
    return _upload(repo_id, card, files, paths), list(files)


def _upload(repo_id: str, card: DatasetCard, files: Mapping[str, OutputFile], paths: PublicPaths) -> str:
    """Upload the files, then the card that refers to them. Returns the card, merged with the existing card."""
    url = f"hf://datasets/{repo_id}"
    try:
        dataset = HubDataset(repo_id)
        merge_cards(dataset.read_card(), card)  # fail before uploading anything
        dataset.upload(files, paths)
        text = merge_cards(dataset.read_card(), card)  # the card may have been edited during a long upload
        dataset.write_card(text)
    except (yaml.YAMLError, UnicodeDecodeError) as error:
        cause = f"expected README.md in UTF-8, with metadata in YAML ({one_line_message(error)})"
        editor = f"https://huggingface.co/datasets/{repo_id}/edit/main/README.md"
        raise OutputError(f"{url}: {cause}; edit it at {editor}, then push again") from error
    except OutputError:  # a local file is at fault
        raise
    except Exception as error:  # from huggingface_hub or its HTTP client
        cause = one_line_message(error)
        raise OutputError(f"{url}: cannot be written ({cause}); rerun the command to resume the upload") from error
    opening_line = DESCRIPTION_TEMPLATE.splitlines()[0]
    has_several_descriptions = text.count(opening_line) > 1
    if has_several_descriptions:
        log.warning(
            "%s: README.md keeps a previous description that may have been edited; delete what is outdated", url
        )
    return text


def _group_by_provenance(index: OutputIndex, folder: Path, paths: PublicPaths) -> list[FeatureGroup]:
    """Group the outputs by feature and settings, and collect each group's files, shapes and counts."""
    groups: dict[int, FeatureGroup] = {}
    former = set(index.former_outputs)
    counted: set[tuple[int, SavedVideo]] = set()  # (key of the group, video)
    outputs = [*index.outputs, *index.former_outputs]
    kinds = group_by_kind(outputs, ADD_TO_FOLDER | {Effect.ASSUMED})
    keys = {output: number for number, kind in enumerate(kinds) for output in kind}
    for output in outputs:
        metadata = OutputMetadata.from_json({"weights": {}, "shapes": {}, **output.metadata_json})  # reads no arrays
        provenance, key = metadata.provenance, keys[output]
        if key not in groups:
            groups[key] = FeatureGroup(Provenance.from_json(to_public_json(provenance.as_json(), paths)))
        group = groups[key]
        # A model that is named by its folder's path has that path in the name of its output folder too.
        model_folder, public_folder = get_model_folder(provenance), get_model_folder(group.provenance)
        for file in map(Path, output.files):
            name = file.relative_to(folder).as_posix()
            if model_folder != public_folder:
                name = name.replace(model_folder.partition("/")[2], public_folder.partition("/")[2], 1)
            _add_file(group.files, name, OutputFile(file, is_shard=output.is_in_dataset))
        if output in former:  # saved under a video's former name: uploaded, but not counted
            continue
        video = index.get_video(output)
        if (key, video) in counted:  # the same output in another format or layout
            continue
        counted.add((key, video))
        group.num_videos += 1
        group.num_steps += metadata.num_steps if metadata.shapes else 0
        group.shapes = {name: shape[1:] for name, shape in metadata.shapes.items()}
    return list(groups.values())


def _list_files(groups: list[FeatureGroup]) -> dict[str, OutputFile]:
    """Return the files to upload, sorted by their names on the Hub."""
    files: dict[str, OutputFile] = {}
    for group in groups:
        for name, file in group.files.items():
            _add_file(files, name, file)
    for name, file in _iter_lance_metadata_files(groups):
        _add_file(files, name, file)
    return {name: files[name] for name in sorted(files) if name != CARD_NAME}


def _add_file(files: dict[str, OutputFile], name: str, file: OutputFile) -> None:
    other = files.setdefault(name, file)
    if other != file:
        raise OutputError(
            f"{other.path} and {file.path} would both be uploaded as {name}, since their models' folders share a name",
            hints=["move the outputs of one model to another folder, and push that to another dataset"],
        )


def _iter_lance_metadata_files(groups: Iterable[FeatureGroup]) -> Iterator[tuple[str, OutputFile]]:
    """Yield the manifests and search indexes that Lance keeps next to the shards, with their names on the Hub."""
    for name, dataset in list_lance_datasets(groups).items():
        check_lance_indexes(dataset)
        for path in filter(is_file, glob_user_files(dataset, "_*/**/*")):
            yield PurePosixPath(name, *path.relative_to(dataset).parts).as_posix(), OutputFile(path)
