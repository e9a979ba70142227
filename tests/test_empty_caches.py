"""A test without the marker `downloads` sees none of the machine's caches, and neither do its processes."""

import os
import subprocess
import sys
from pathlib import Path

import huggingface_hub.constants
import pytest
import torch

from support.caches import FOLDER_VARIABLE

CHILD = "from huggingface_hub import constants; print(constants.HF_HUB_CACHE)"


@pytest.mark.parametrize("turn", ["first", "second"])
def test_hub_cache_is_empty_for_each_test(turn):
    cache = Path(huggingface_hub.constants.HF_HUB_CACHE)
    assert cache.is_relative_to(os.environ[FOLDER_VARIABLE]) and not list(cache.glob("*"))
    (cache / f"models--{turn}").mkdir(parents=True)


def test_child_process_has_the_same_hub_cache():
    cache = subprocess.check_output([sys.executable, "-c", CHILD], text=True).strip()
    assert Path(cache) == Path(huggingface_hub.constants.HF_HUB_CACHE)


def test_cache_of_pytorch_belongs_to_this_run():
    assert Path(torch.hub.get_dir()).is_relative_to(os.environ[FOLDER_VARIABLE])
