"""Files that a model's authors publish besides the default checkpoint either load, or are refused with a next step."""

import json
from pathlib import Path

import numpy as np
import pytest
import torch

from support.models import synthetic_weights
from video_features import WeightsError, load
from video_features.models.raft import modeling_raft
from video_features.models.slowfast import modeling_slowfast
from video_features.models.synchformer import modeling_synchformer
from video_features.models.vggish.modeling_vggish import load_pca
from video_features.weights import load_state_dict_strict


def test_raft_small_loads_and_is_suggested(tmp_path):
    state = synthetic_weights.state_dict("raft", "raft_small")  # the names and shapes in the authors' raft-small.pth
    path = tmp_path / "raft-small.pth"
    torch.save(state, path)
    gru = modeling_raft.load(path, is_small=True, updates=1, others={}).model.update_block.recurrent_block.convgru1
    for name, tensor in gru.state_dict().items():
        assert torch.equal(tensor, state[f"module.update_block.gru.{name}"])
    with pytest.raises(WeightsError, match='give finetuned_on="raft_small"'):
        load("raft", weights=path)


def test_pca_of_audioset_loads(tmp_path):
    path = tmp_path / "vggish_pca_params.npz"
    np.savez(path, pca_eigen_vectors=np.eye(128), pca_means=np.ones(128))
    levels, _ = load_pca(path)(torch.zeros(1, 128))
    assert levels.unique().tolist() == [64]  # -1 is a quarter of the way from -2 to 2


def test_pickle_in_npz_is_refused(tmp_path):
    np.savez(tmp_path / "a.npz", pca_means=np.array([{}]))
    with pytest.raises(WeightsError, match="not a checkpoint that can be read safely"):
        load_pca(tmp_path / "a.npz")


@pytest.mark.slow
def test_first_stage_of_synchformer_loads(monkeypatch):
    """The authors' motionformer.py takes the tensors under `module.v_encoder.` from such a file."""
    parts = json.loads((synthetic_weights.GOLDEN / "synchformer_keys.json").read_text())
    state = {
        "module." + name.replace("feat_extractor", "_encoder"): torch.full((), 3.0).expand(shape)
        for part in parts.values()
        for name, shape in part.items()
    }
    monkeypatch.setattr(modeling_synchformer, "read_checkpoint", lambda path: state)
    model = modeling_synchformer.load(Path("epoch_best.pt"))
    assert all(parameter.flatten()[0] == 3 for parameter in model.parameters())


def test_cached_namesake_from_another_dataset_is_refused(tmp_path):
    path = tmp_path / "SLOW_8x8_R50.pyth"
    torch.save({"model_state": {"blocks.5.proj.bias": torch.zeros(174)}}, path)  # Something-Something V2
    with pytest.raises(WeightsError, match="has 174 classes"):
        modeling_slowfast.load_slow(path, is_from_cache=True)


@pytest.mark.parametrize(
    ("name", "advice"),
    [
        ("conv1aa.0.weight", "sniklaus/pytorch-pwc"),
        ("backbone.initial_block._module.0.weight", ".torchvision.pt"),
        ("features.5.branch0.0.weight", "torchvision_video"),
        ("s1.pathway0_stem.conv.weight", "by order"),
        ("conv1_middle_w", "ig65m-pytorch"),
        ("encoder_to_decoder.weight", "fine-tuned"),
    ],
)
def test_other_implementation_is_named(name, advice):
    with pytest.raises(WeightsError, match=f"looks like .*{advice}"):
        load_state_dict_strict(torch.nn.Linear(1, 1), {name: torch.zeros(1)}, Path("a.pth"))
