"""`load_state_dict_strict` accepts and refuses what PyTorch's `load_state_dict(strict=True)` does."""

from pathlib import Path

import pytest
import torch
from torch import nn
from torchvision.ops import FrozenBatchNorm2d

from video_features.weights import WeightsError, load_state_dict_strict


def build():
    model = nn.Sequential(nn.Conv2d(2, 2, 1), nn.BatchNorm2d(2), FrozenBatchNorm2d(2))
    model.scale = nn.Parameter(torch.tensor(1.0))
    return model


def pytorch_accepts(model, state):
    try:
        model.load_state_dict(state, strict=True)
    except RuntimeError:
        return False
    return True


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"1.num_batches_tracked": None}, None),
        ({"2.num_batches_tracked": torch.tensor(3)}, None),
        ({"scale": torch.tensor([4.0])}, None),
        ({"1.running_var": None}, "missing: 1.running_var$"),
        ({"0.num_batches_tracked": torch.tensor(3)}, "unexpected: 0.num_batches_tracked$"),
        ({"0.weight.extra": torch.zeros(1)}, "unexpected: 0.weight.extra$"),
        ({"9.weight": torch.zeros(1)}, "unexpected: 9.weight$"),
        ({"0.bias": torch.zeros(1)}, r"wrong shape: 0.bias \(1,\), expected \(2,\)$"),
    ],
)
def test_as_strict_as_pytorch(changes, error):
    state = {name: tensor + 1 for name, tensor in build().state_dict().items()} | changes
    state = {name: tensor for name, tensor in state.items() if tensor is not None}
    ours, theirs = build(), build()
    assert pytorch_accepts(theirs, state) == (error is None)
    if error is None:
        load_state_dict_strict(ours, state, Path("model.pt"))
        torch.testing.assert_close(ours.state_dict(), theirs.state_dict(), rtol=0, atol=0)
    else:
        with pytest.raises(WeightsError, match=error):
            load_state_dict_strict(ours, state, Path("model.pt"))


def test_renamed_keys_and_aliases_may_lack_the_counter_too():
    model = nn.BatchNorm2d(2)
    names = ("weight", "bias", "running_mean", "running_var")
    state = {f"{prefix}.{name}": torch.full((2,), 3.0) for prefix in ("module", "copy") for name in names}
    options = {
        "published_name": "module.{}".format,
        "aliases": {f"copy.{name}": f"module.{name}" for name in model.state_dict()},
    }
    load_state_dict_strict(model, state, Path("model.pt"), **options)
    assert model.running_var.tolist() == [3, 3]
    state["weight"] = state.pop("module.weight")
    with pytest.raises(WeightsError, match=r"missing: module\.weight; unexpected: .*weight"):
        load_state_dict_strict(model, state, Path("model.pt"), **options)


@pytest.mark.filterwarnings("ignore:Sparse CSR tensor support is in beta")
@pytest.mark.parametrize("layout", [torch.sparse_coo, torch.sparse_csr], ids=str)
@pytest.mark.parametrize("persistent", [False, True])
def test_model_with_a_sparse_buffer_loads(layout, persistent):
    saved, model = build(), build()
    for module in (saved, model):
        module.register_buffer("adjacency", torch.eye(3).to_sparse(layout=layout), persistent=persistent)
    load_state_dict_strict(model, saved.state_dict(), Path("graph.pt"))
    assert torch.equal(model[0].weight, saved[0].weight)
