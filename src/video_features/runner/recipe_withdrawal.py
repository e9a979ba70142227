"""Takes the values of outputs out of all recipes' files, before the outputs are set aside or pruned.

The files go first, so a kill at any moment leaves no file without its output. The recipe's next run writes the files of
the outputs that have stayed or returned. A file that the user has edited is kept as `NAME.edited`.
"""

import logging
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from itertools import count, product
from pathlib import Path, PurePosixPath
from typing import Any

from ..errors import pluralize
from ..messages import Hint, Message
from ..outputs.edited_files import can_open
from ..outputs.file_names import get_model_folder
from ..outputs.readers.base import SavedOutput
from ..outputs.readers.layouts.discovery import list_subfolder_outputs
from ..outputs.set_aside import ReplacedOutputs, list_replaced_folders
from ..settings import RunSettings
from ..settings.recipes import Recipe, find_recipe, list_recipes
from ..storage import open_storage
from .recipe_folder import INDEX_SUFFIX, JOURNAL_SUFFIX, LAYOUT_SUFFIX, RECIPES_FOLDER, FileLayout, RecipeFolder

log = logging.getLogger(__name__)

type NamesByModel = Mapping[str, Collection[str]]  # {model's folder: output names}


def group_names_by_model(outputs: Iterable[SavedOutput]) -> NamesByModel:
    names = defaultdict[str, set[str]](set)
    for output in outputs:
        names[get_model_folder(output.provenance)].add(output.name)
    return names


@contextmanager
def withdraw_from_recipes(names: NamesByModel, run: RunSettings, recipe: Recipe | None = None) -> Iterator[None]:
    """Remove these outputs' values, and keep other jobs from writing them again until the block ends.

    Args:
        recipe: The recipe whose files the run writes at its end, if any.
    """
    with ExitStack() as locks:
        if names and isinstance(run.output_path, Path):  # object storage has no files of recipes
            for name in _list_written_recipes(run.output_path):
                folder = RecipeFolder(name, run.output_path, run)
                locks.enter_context(folder.lock())
                own_recipe = recipe if recipe is not None and recipe.name == name else None
                _withdraw_and_report(folder, name, names, own_recipe)
        yield


def adopt_legacy_files(recipe: Recipe | None, model_folders: Sequence[str], run: RunSettings) -> None:
    """Save the layout of a recipe's legacy files, and remove the files that have outlasted their outputs."""
    root = run.output_path
    if recipe is None or not isinstance(root, Path):
        return
    storage = open_storage(root)
    stem = f"{RECIPES_FOLDER}/{recipe.name}"
    if storage.has_entry(stem + LAYOUT_SUFFIX) or recipe.name not in _list_written_recipes(root):
        return
    names = defaultdict[str, set[str]](set)
    for dated, model in product(list_replaced_folders(storage), model_folders):
        names[model].update(output.name for output in ReplacedOutputs(storage, dated, model).outputs)
    for model in names:
        names[model].difference_update(output.name for output in list_subfolder_outputs(root, model))
    folder = RecipeFolder(recipe.name, root, run)
    with folder.lock():
        _withdraw(folder, _guess_layouts(recipe), names)
        folder.save_layouts(_guess_layouts(recipe))


def _list_written_recipes(root: Path) -> list[str]:
    files = (PurePosixPath(name) for name in open_storage(root).list_folder(RECIPES_FOLDER) if not name.startswith("."))
    return sorted({file.stem for file in files if file.suffix in (INDEX_SUFFIX, JOURNAL_SUFFIX)})


def _guess_layouts(recipe: Recipe) -> list[FileLayout]:
    """Return the layouts of legacy files, which do not record their models."""
    return [FileLayout.from_file(file, dict.fromkeys(sorted(file.features), "")) for file in recipe.files]


def _withdraw_and_report(folder: RecipeFolder, name: str, names: NamesByModel, own_recipe: Recipe | None) -> None:
    layouts = list(folder.layouts.values())
    if not layouts and (own_recipe is not None or name in list_recipes()):
        layouts = _guess_layouts(own_recipe or find_recipe(name))
    rerun = Hint("extract with its {recipe} to update them")
    if not layouts and any(map(folder.storage.has_entry, filter(None, folder.index))):
        message = Message(
            "{}: an older release has written these files, so they may keep the values of replaced outputs",
            folder.path,
            hints=[rerun],
        )
        log.warning(message)
    num_files = _withdraw(folder, layouts, names)
    if num_files and own_recipe is None:
        count = pluralize(num_files, "file")
        log.warning(
            Message("{}: removed the values of replaced or pruned outputs from {}", folder.path, count, hints=[rerun])
        )


def _withdraw(folder: RecipeFolder, layouts: Iterable[FileLayout], names: NamesByModel) -> int:
    """Return the number of files that were removed or rewritten."""
    num_files = 0
    for layout in layouts:
        videos = {video for model, of_model in names.items() if layout.has_values_of(model) for video in of_model}
        if layout.datasets:
            datasets = {dataset.format(video=video) for dataset, video in product(layout.datasets, videos)}
            num_files += _remove_datasets(folder, layout.path, datasets)
        else:
            num_files += sum(_remove_video_files(folder, layout.path, video) for video in sorted(videos))
    return num_files


def _remove_video_files(folder: RecipeFolder, path: str, video: str) -> int:
    """Remove a video's file, or the files of all its crops, and count them. After a kill, only the journal has them."""
    key = path.format(video=video, crop=0)
    sizes = dict(enumerate(folder.get_sizes(key)))
    names: list[str] = []
    for crop in count():
        name = path.format(video=video, crop=crop)
        if name in names or not (crop in sizes or folder.has_written(name)):
            break
        names.append(name)
    num_files = sum(map(folder.storage.has_entry, names))
    for crop, name in enumerate(names):
        folder.set_aside_if_edited(name, sizes.get(crop))
        folder.remove(name)
    folder.index.pop(key, None)
    return num_files


def _remove_datasets(folder: RecipeFolder, name: str, datasets: Collection[str]) -> bool:
    """Rewrite an HDF5 file without these datasets, and return whether it had any of them."""
    if not datasets or not folder.has_written(name) or not can_open(folder.storage, name):
        return False
    import h5py

    with h5py.File(folder.path / name, "r", locking=False) as old:
        saved = [key for key, item in list_hdf5_items(old).items() if isinstance(item, h5py.Dataset)]
    kept = [key for key in saved if key not in datasets]
    if kept == saved:
        return False
    old_size = next(iter(folder.get_sizes(name)), None)
    folder.set_aside_if_edited(name, old_size)
    if not kept or not folder.storage.has_entry(name):
        folder.remove(name)
        return True
    with (
        folder.write(name, old_size) as temporary,
        h5py.File(folder.path / name, "r", locking=False) as old,
        h5py.File(temporary, "w-", locking=False) as new,
    ):
        for key in kept:
            new[key] = old[key][()]
    folder.add_to_index("", name, [name])  # an empty input digest never matches
    return True


def list_hdf5_items(file: Any) -> dict[str, Any]:
    """Return all groups and datasets by their paths."""
    items: dict[str, Any] = {}
    file.visititems(items.__setitem__)
    return items
