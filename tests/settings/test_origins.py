"""A request knows who has set each setting, however the setting is spelled."""

import pickle

from video_features.cli.runs.config import ParsedConfig
from video_features.runner.request import Request
from video_features.settings.origins import Origin


def test_each_setting_has_the_origin_of_its_highest_layer(tmp_path):
    recipe = tmp_path / "mine.yaml"
    recipe.write_text("{feature: r21d, stack_size: 4, step_size: 4, batch_size: 4}")
    config = ParsedConfig(settings={"recipe": str(recipe), "stack_size": 8, "step_size": 8})
    request = config.with_overrides({"stack_size": 16}, (), None).to_request(["r21d"], {"isolate": True})
    origins = pickle.loads(pickle.dumps(request.origins))
    assert origins.get("r21d", "stack_size") is Origin.USER  # although 16 is the default
    assert origins.get("r21d", "step_size") is Origin.CONFIG
    assert origins.get("r21d", "isolate") is Origin.COMMAND
    assert origins.get("r21d", "batch_size") is Origin.RECIPE
    assert origins.get("r21d", "precision") is Origin.DEFAULT
    assert origins.is_in_recipe("r21d", "stack_size")


def test_alias_and_prefix_keep_the_origin():
    config = ParsedConfig(settings={"fps": 5, "batch_size": 2}).with_overrides({"resnet.batch_size": 4}, (), None)
    origins = config.to_request(["resnet", "r21d"], {}).origins
    assert origins.get("resnet", "extraction_fps") is Origin.CONFIG
    assert origins.get("resnet", "batch_size") is Origin.USER
    assert origins.get("r21d", "batch_size") is Origin.CONFIG


def test_nested_setting_is_given_to_one_extractor():
    origins = Request.from_settings(["resnet", "r21d"], {"resnet": {"precision": "fp32"}}).origins
    assert "precision" in origins.list_given("resnet")
    assert "precision" not in origins.list_given("r21d")
