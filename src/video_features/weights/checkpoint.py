"""Reading checkpoints without executing code, and loading them strictly into models."""

import logging
import zipfile
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING

from .._utils.logs import log_and_ignore
from ..errors import WeightsError, one_line_message
from ..messages import Hint, Message, Setting
from .adapters import check_not_distributed
from .file_sniffing import PYSLOWFAST, sniff_file, sniff_state_dict
from .order_matching import OrderMatcher
from .selection import (
    BATCH_COUNTER,
    LoadOptions,
    check_classifier_unused,
    is_within,
    select_backbone,
    unwrap_state_dict,
)
from .shards import is_checkpoint_index, tensors_by_shard

if TYPE_CHECKING:
    import torch

log = logging.getLogger(__name__)

StateDict = dict[str, "torch.Tensor"]
Aliases = Mapping[str, str]
NO_ALIASES: Aliases = MappingProxyType({})
MAX_SUGGESTIONS = 3  # model variants named in an error
MAX_LISTED_KEYS = 3  # for each kind of mismatch in an error


def read_checkpoint(path: Path) -> StateDict:
    """Read a checkpoint's state dict without executing any code in the file.

    Args:
        path: A `.safetensors` file, a `torch.save` file (of tensors or NumPy arrays), a TorchScript archive, a Caffe2
            pickle, a NumPy `.npz` file, or the index of a sharded checkpoint.

    Returns:
        The tensors by name, without a wrapper such as `state_dict` or `model_state_dict`. If the user has set
        `weights_key`, only the tensors under that key are returned. Other prefixes, such as `module.`, are left to
        `load_state_dict_strict`.

    Raises:
        WeightsError: The file is corrupt or not a checkpoint, or a shard does not match its index.
    """
    import numpy as np
    import torch

    from .unpickler import read_pickled_checkpoint  # imports PyTorch

    check_not_distributed(path)
    if is_checkpoint_index(path):
        return dict(unwrap_state_dict(_read_shards(path), path, torch.is_tensor))
    try:
        if path.suffix == ".safetensors":
            from safetensors.torch import load_file

            loaded = unwrap_state_dict(load_file(str(path)), path, torch.is_tensor)
        elif _is_npz(path):
            with np.load(path, allow_pickle=False) as arrays:
                tensors = {name: torch.from_numpy(array) for name, array in arrays.items()}
            loaded = unwrap_state_dict(tensors, path, torch.is_tensor)
        else:
            loaded = read_pickled_checkpoint(path)
    except WeightsError:
        raise
    except Exception as error:  # unpickling may raise errors of any type
        raise unreadable_checkpoint_error(path, error) from error
    if not isinstance(loaded, Mapping) or not all(
        isinstance(name, str) and isinstance(value, torch.Tensor) for name, value in loaded.items()
    ):
        raise WeightsError(f"{path}: expected a checkpoint of named tensors, found {type(loaded).__name__}")
    return dict(loaded)


def _is_npz(path: Path) -> bool:
    if not zipfile.is_zipfile(path):
        return False
    with zipfile.ZipFile(path) as archive:
        return {Path(name).suffix for name in archive.namelist()} == {".npy"}


def _read_shards(index: Path) -> StateDict:
    """Merge the shards of a checkpoint. Raises WeightsError unless each has the tensors that the index lists."""
    state: StateDict = {}
    for shard, expected in tensors_by_shard(index).items():
        # Read each shard with default options, because `weights_key` is applied after the shards are merged.
        with LoadOptions().apply():
            tensors = read_checkpoint(shard)
        missing = sorted(expected - tensors.keys())
        unexpected = sorted(tensors.keys() - expected)
        problems = _describe_problems({"missing": missing, "unexpected": unexpected})
        if problems:
            raise WeightsError(f"{shard}: does not match {index.name}; {problems}; copy or download both again")
        state |= tensors
    return state


def unreadable_checkpoint_error(path: Path, error: Exception) -> WeightsError:
    """Turn a loader's exception into a WeightsError that explains what the file at `path` appears to be."""
    from safetensors import SafetensorError

    from .unpickler import InvalidCheckpointError

    # Quote only these error types. Others come from an unpickler, and are cryptic or recommend unsafe loading.
    is_helpful = isinstance(error, (InvalidCheckpointError, RuntimeError, OSError, SafetensorError))
    cause = one_line_message(error) if is_helpful else "damaged, or a different kind of file: download or copy it again"
    return WeightsError(f"{path}: not a checkpoint that can be read safely ({sniff_file(path) or cause})")


def check_finite(state: Mapping[str, torch.Tensor], path: Path) -> None:
    """Raise WeightsError, naming `path` and the first bad tensor, if a state dict contains NaN or infinity."""
    bad = [name for name, tensor in state.items() if not _is_finite(tensor)]
    if bad:
        raise WeightsError(
            f"{path}: NaN or infinity in {len(bad)} of {len(state)} tensors, first in {bad[0]}; the training diverged, "
            "or the file is damaged: use an earlier checkpoint"
        )


def _is_finite(tensor: torch.Tensor) -> bool:
    import torch

    tensor = _get_stored_values(tensor)
    if tensor.is_meta or not (tensor.is_floating_point() or tensor.is_complex()) or not tensor.numel():
        return True
    if tensor.is_complex():
        tensor = torch.view_as_real(tensor)
    elif tensor.itemsize == 1:  # PyTorch has no float8 reductions
        tensor = tensor.float()
    # Checking only the minimum and maximum is about 20 times as fast as `isfinite` on all values. Any NaN propagates to
    # both.
    return all(bool(torch.isfinite(extreme)) for extreme in torch.aminmax(tensor))


def _is_mask(buffer: torch.Tensor) -> bool:
    """Return whether a freshly built model's buffer contains infinity on purpose, as a causal mask does."""
    return not _is_finite(buffer) and not _get_stored_values(buffer).isnan().any()


def _get_stored_values(tensor: torch.Tensor) -> torch.Tensor:
    """Return the stored values of a sparse tensor, since it lacks most reductions. Dense tensors pass through."""
    import torch

    if tensor.layout == torch.strided or tensor.is_meta:
        return tensor
    return tensor.to_sparse_coo().coalesce().values()  # type: ignore[no-untyped-call]


@dataclass(frozen=True)
class ModelVariants:
    """The variants of a model family, so that a loading error can name the one that a checkpoint belongs to.

    Attributes:
        setting: The setting that selects a variant, such as "model_name".
        models: Maps each value of that setting to a function that builds the model.
    """

    setting: str
    models: Mapping[str, Callable[[], torch.nn.Module]]

    def hint(
        self,
        state: StateDict,
        published_name: Callable[[str], str] = str,
        aliases: Aliases = NO_ALIASES,
        ignored: Collection[str] = (),
    ) -> str:
        """Return a fragment such as ", but of resnet50" that names the variants that `state` fits, or "" if none."""
        from .meta_init import init_on_meta

        meta_state = to_meta(state)
        matches = []
        for variant, build in self.models.items():
            # Some models cannot be built on the meta device.
            with log_and_ignore(Exception, log, "Not comparing with %s", variant), init_on_meta():
                problems = _load_matching(build(), meta_state, published_name, aliases, ignored)
                if not problems:
                    matches.append(variant)
        if not matches:
            return ""
        names = " or ".join(matches[:MAX_SUGGESTIONS])
        if len(matches) > MAX_SUGGESTIONS:
            names += " …"
        return Message(", but of {}", names, hints=[Hint("give {}", Setting(self.setting, matches[0]))])


def load_state_dict_strict(
    model: "torch.nn.Module",
    state: StateDict,
    path: Path,
    *,
    published_name: Callable[[str], str] = str,
    aliases: Aliases = NO_ALIASES,
    others: ModelVariants | None = None,
    classifier: Collection[str] = (),
    published_order: Callable[[str], str] | None = None,
) -> None:
    """Load a state dict as strictly as PyTorch's `load_state_dict(strict=True)`, with a more helpful error.

    Every key and shape must match, unless a layer supports checkpoints of older PyTorch versions: BatchNorm, for
    example, loads without `num_batches_tracked`. The keys may share a prefix, such as `backbone.`, in which case
    tensors without that prefix are ignored. If the user has set `weights_by_order`, tensors with other names are
    matched by their order.

    Args:
        model: The model to load into.
        state: The tensors, usually from `read_checkpoint`.
        path: The checkpoint file, for error messages.
        published_name: Maps a key of the model to its key in `state`, if they differ.
        aliases: {alias: key} for tensors that `state` contains twice. Aliases must be present but are not loaded.
        others: Other variants of the model. The error names the variants that `state` fits.
        classifier: The submodules that embeddings do not need, by their names in `state`, such as `["fc"]`. Their
            weights may be missing or have other shapes, unless their outputs are requested.
        published_order: For `weights_by_order`, a sort key of the published names, if the original implementation
            orders its tensors differently from `model`.

    Raises:
        WeightsError: A key is missing or unexpected, a shape differs, several prefixes fit, or one of the model's
            tensors contains NaN or infinity.
    """
    all_names = list(state)
    expected = {published_name(name): tensor for name, tensor in model.state_dict().items()}
    shapes = get_backbone_shapes(model.state_dict(), classifier, published_name)
    matcher = OrderMatcher(state, expected, shapes, published_order)
    prefix, state = select_backbone(matcher.rename_if_requested(path), shapes, path)
    aliases = {prefix + alias: prefix + name for alias, name in aliases.items()}

    def saved_name(name: str) -> str:
        return prefix + published_name(name)

    # Attention masks contain infinity on purpose.
    masks = {saved_name(name) for name, buffer in model.named_buffers() if _is_mask(buffer)}
    check_finite({name: tensor for name, tensor in state.items() if name not in masks}, path)
    problems = _load_matching(model, state, saved_name, aliases)
    if not problems:
        return
    # Try again without the classifier, which fine-tuning often replaces or removes.
    ignored = [prefix + module for module in classifier]
    backbone_problems = _load_matching(model, state, saved_name, aliases, ignored)
    if backbone_problems:
        hint = "" if others is None else others.hint(state, saved_name, aliases, ignored)
        layout = sniff_state_dict(all_names, [saved_name(name) for name in model.state_dict()])
        if layout and not hint:
            backbone_problems += f"; it looks like a checkpoint of {layout}"
        cause = Message("{}: not the weights of this model{}; {}", path, hint, backbone_problems)
        # Other code, such as torchvision's S3D, may compute other values from tensors of the same shapes.
        is_other_code = layout not in ("", PYSLOWFAST)
        raise WeightsError(cause, hints=[] if hint or is_other_code else matcher.suggest())
    # Only the classifier has failed to load. That is an error only if the run uses the classifier. The `modules`
    # setting may refer to it by its name in the checkpoint or in the model, so check both names.
    own_names = [name.rpartition(".")[0] for name in model.state_dict() if is_within(saved_name(name), ignored)]
    check_classifier_unused(path, [*classifier, *own_names], problems)


def to_meta(state: StateDict) -> StateDict:
    """Return the tensors without their values, for trying them on a model on the meta device."""
    return {name: tensor.to("meta") for name, tensor in state.items()}


def try_loading(model: torch.nn.Module, state: StateDict, classifier: Collection[str] = ()) -> str:
    """Load the backbone's tensors that fit, and return a description of the others, or "" if there are none."""
    return _load_matching(model, state, str, NO_ALIASES, classifier)


def get_backbone_shapes(
    state: StateDict, classifier: Collection[str] = (), published_name: Callable[[str], str] = str
) -> dict[str, tuple[int, ...]]:
    """Return {checkpoint key: shape} for a model's required tensors: all but the classifier and batch counters."""
    names = (name for name in state if not name.endswith(BATCH_COUNTER))
    shapes = {published_name(name): tuple(state[name].shape) for name in names}
    return {name: shape for name, shape in shapes.items() if not is_within(name, classifier)}


def _load_matching(
    model: torch.nn.Module,
    state: StateDict,
    published_name: Callable[[str], str],
    aliases: Aliases,
    ignored: Collection[str] = (),
) -> str:
    """Load the tensors that fit, and return a description of the problems, or "" if there are none.

    The submodules in `ignored` are neither loaded nor checked. See `load_state_dict_strict` for the other arguments.
    """
    state = {name: tensor for name, tensor in state.items() if not is_within(name, ignored)}
    params = model.state_dict()
    expected_shapes = {published_name(name): tensor.shape for name, tensor in params.items()}
    alias_shapes = _get_alias_shapes(state, expected_shapes, aliases)
    expected_shapes |= alias_shapes
    wrong_shapes = _describe_wrong_shapes(state, expected_shapes)
    unknown = [name for name in state if name not in expected_shapes]

    # Pass unknown keys to PyTorch too, because a layer may accept keys from its older versions. PyTorch then reports
    # which keys are really missing or unexpected.
    tensors = {name: state[name] for name in unknown if name not in params}
    for name in params:
        key = published_name(name)
        if key in state and key not in wrong_shapes:
            tensors[name] = state[key]
    result = model.load_state_dict(tensors, strict=False)

    required = [*map(published_name, result.missing_keys), *alias_shapes]
    missing = [name for name in required if name not in state and not is_within(name, ignored)]
    unexpected = [name for name in unknown if name in params or name in result.unexpected_keys]
    return _describe_problems({"missing": missing, "unexpected": unexpected, "wrong shape": [*wrong_shapes.values()]})


def _get_alias_shapes(state: StateDict, shapes: Mapping[str, torch.Size], aliases: Aliases) -> dict[str, torch.Size]:
    """Return {alias: expected shape}. An alias is required if both the model and `state` have the original tensor."""
    return {alias: shapes[name] for alias, name in aliases.items() if name in shapes and name in state}


def _describe_wrong_shapes(state: StateDict, expected_shapes: Mapping[str, torch.Size]) -> dict[str, str]:
    """Return {key: description} for the tensors that do not have the expected shape."""
    return {
        name: f"{name} {tuple(state[name].shape)}, expected {tuple(shape)}"
        for name, shape in expected_shapes.items()
        if name in state and not _fits(state[name].shape, shape)
    }


def _fits(shape: tuple[int, ...], expected: tuple[int, ...]) -> bool:
    return shape == expected or (shape == (1,) and expected == ())  # PyTorch before 0.4 had no scalar tensors


def _describe_problems(keys_by_problem: Mapping[str, list[str]]) -> str:
    """Return a text such as `missing: a, b, c and 2 more; unexpected: d`, or "" if there are no keys."""
    texts = []
    for problem, keys in keys_by_problem.items():
        if keys:
            more = f" and {len(keys) - MAX_LISTED_KEYS} more" if len(keys) > MAX_LISTED_KEYS else ""
            texts.append(f"{problem}: {', '.join(keys[:MAX_LISTED_KEYS])}{more}")
    return "; ".join(texts)
