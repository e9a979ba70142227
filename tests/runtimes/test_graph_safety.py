"""Which models may be replayed as CUDA graphs. test_cuda_stub.py counts the captures of real runs."""

import ast
import inspect
import pkgutil
from functools import partial

import open_clip
import pytest
import timm
import torch
import torchvision
from timm.layers.conv2d_same import Conv2dSameExport
from torch import nn

from video_features.runtimes.graph_safety import STATELESS_NAMES, find_graph_obstacle

create_clip = partial(open_clip.create_model, device="meta")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("create", "name", "is_allowed"),
    [
        (torchvision.models.get_model, "mvit_v2_s", True),
        (torchvision.models.get_model, "swin3d_t", True),
        (timm.create_model, "resnet18", True),
        (timm.create_model, "levit_128s", False),  # caches its attention biases
        (create_clip, "RN50", True),
        (create_clip, "convnext_tiny", False),  # the same class `CLIP`, around a model of timm
    ],
)
def test_modules_decide_and_not_the_library(create, name, is_allowed):
    with torch.device("meta"):
        model = create(name)
    assert (find_graph_obstacle(model) is None) == is_allowed


def test_subclass_of_a_listed_class_is_refused():
    class Cached(nn.Identity):
        pass

    assert find_graph_obstacle(nn.Sequential(nn.Identity())) is None
    assert find_graph_obstacle(nn.Sequential(Cached())) == "Cached is not known to be stateless"


@pytest.mark.parametrize(
    "change",
    [
        lambda module: module.register_forward_hook(print),
        lambda module: module.register_forward_pre_hook(print),
        lambda module: setattr(module, "forward", print),
    ],
)
def test_added_code_is_refused(change):
    model = nn.Sequential(nn.ReLU())
    change(model[0])
    assert find_graph_obstacle(model) == "ReLU has a hook or a replaced forward method"


def list_assigned_attributes(code):
    """Return the attributes that the forward methods of a class or a Python module assign."""
    names = []
    for function in ast.walk(ast.parse(inspect.getsource(code))):
        if isinstance(function, ast.FunctionDef) and function.name.lstrip("_").startswith(("forward", "encode")):
            attributes = [node for node in ast.walk(function) if isinstance(node, ast.Attribute)]
            names += [node.attr for node in attributes if isinstance(node.ctx, ast.Store)]
    return names


@pytest.mark.slow
def test_installed_versions_assign_no_attribute_in_a_pass():
    assert "pad" in list_assigned_attributes(Conv2dSameExport)
    for name in STATELESS_NAMES:
        assert list_assigned_attributes(pkgutil.resolve_name(name)) == [], name
