"""What is installed keeps working if this package has the same name by now, and a warning says which one is used."""

import sys
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pytest
from click.testing import CliRunner
from safetensors.numpy import load_file

from plugins import colour
from support.media.media_files import gray_frames, write_video
from video_features import SettingsError, extract, iter_features, load_features
from video_features.cli.main import cli
from video_features.models import registry
from video_features.outputs.formats import _base as formats
from video_features.settings.recipes import find_recipe, recipe

FORMAT = """
from safetensors.numpy import load, save

from video_features.outputs.formats import Format

FORMAT = Format(
    suffix=".safetensors",
    dump=lambda array, file: file.write(save({"array": array})),
    load=lambda file: load(file.read())["array"],
)
"""
POINTS = """
[video_features.families]
slowfast = own_family
[video_features.formats]
safetensors = own_safetensors
[video_features.recipes]
mmaudio = own_safetensors
"""


@pytest.fixture(autouse=True)
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Install a family, a format and a recipe whose names this package has, too."""
    about = tmp_path / "site" / "own-1.0.dist-info"
    about.mkdir(parents=True)
    (about / "METADATA").write_text("Metadata-Version: 2.1\nName: own\nVersion: 1.0\n")
    (about / "entry_points.txt").write_text(POINTS)
    (tmp_path / "site" / "own_safetensors.py").write_text(FORMAT)
    (tmp_path / "site" / "own_family.py").write_text(Path(colour.__file__).read_text().replace("colour", "slowfast"))
    (tmp_path / "site" / "mmaudio.yaml").write_text("feature: slowfast\nabout: ours\n")
    monkeypatch.syspath_prepend(tmp_path / "site")
    found_before = registry._modules, formats._get_format_modules, recipe._recipe_paths
    for found in found_before:
        found.cache_clear()
    yield
    for found in found_before:
        found.cache_clear()
    del sys.modules["own_safetensors"], sys.modules["own_family"]


def test_installed_plugins_win_with_a_warning(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    video, given = write_video(tmp_path / "a.mp4", gray_frames(4)), {"device": "cpu", "output_path": tmp_path / "out"}
    for status in ("done", "skipped"):
        (outcome,) = extract(video, "slowfast", on_extraction="save_safetensors", **given)
        assert outcome.status == status, outcome.reason
    assert find_recipe("mmaudio").about == "ours"
    named = {"feature slowfast": "own_family", "format safetensors": "own_safetensors", "recipe mmaudio": "site"}
    for name, used in named.items():
        (warning,) = (
            text for text in caplog.messages if text.startswith(f"the {name} comes from the installed plug-in ")
        )
        assert used in warning
    file = tmp_path / "out" / "slowfast" / "a_slowfast.safetensors"
    for features in (load_features(file), load_features(tmp_path / "out"), *iter_features(tmp_path / "out")):
        np.testing.assert_allclose(features.values["slowfast"][:, 0], [16, 22, 28, 34], atol=2)


def test_plugin_keeps_its_pt_files(tmp_path: Path) -> None:
    (tmp_path / "site" / "own_safetensors.py").write_text(FORMAT.replace('".safetensors"', '".pt"'))
    video, given = write_video(tmp_path / "a.mp4", gray_frames(4)), {"device": "cpu", "output": tmp_path / "out"}
    assert extract(video, "slowfast", format="safetensors", **given).run().done == 1
    np.testing.assert_allclose(load_features(tmp_path / "out").embeddings[:, 0], [16, 22, 28, 34], atol=2)
    with pytest.raises(SettingsError, match=r"plug-in also writes \.pt files"):
        extract(video, "slowfast", format="pt", **given).run()


def test_convert_writes_the_format_of_a_plugin(tmp_path: Path) -> None:
    (tmp_path / "site" / "own-1.0.dist-info" / "entry_points.txt").write_text(POINTS.replace("safetensors =", "own ="))
    (tmp_path / "site" / "own_safetensors.py").write_text(FORMAT.replace('".safetensors"', '".own"'))
    extract(write_video(tmp_path / "a.mp4", gray_frames(4)), "slowfast", device="cpu", output=tmp_path / "out").run()
    result = CliRunner().invoke(cli, ["convert", str(tmp_path / "out"), "--format", "own"])
    assert result.exit_code == 0, result.output
    converted = load_file(tmp_path / "out-own" / "slowfast" / "a_slowfast.own")
    np.testing.assert_allclose(converted["array"][:, 0], [16, 22, 28, 34], atol=2)
