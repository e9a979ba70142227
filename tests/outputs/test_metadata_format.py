"""Older metadata means what it meant when it was saved, and newer metadata is refused."""

import json
import shutil
from collections.abc import Iterator
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

import pytest

from plugins.trouble import Trouble
from support.media.media_files import gray_frames, write_video
from support.outputs.format_versions import FORMATS, GOLDEN, extract_trouble, read_identifiers
from support.outputs.legacy_outputs import frames_folder
from support.running import run_cli
from support.warning_lists import get_warnings
from video_features import OutputError, iter_features, load_features, stack_features, status
from video_features.models import registry
from video_features.outputs import former_defaults
from video_features.outputs.comparison.differences import diff
from video_features.outputs.former_defaults import AddedSetting
from video_features.outputs.metadata_format import get_former_defaults, upgrade_metadata
from video_features.outputs.provenance import Provenance
from video_features.settings import setting
from video_features.settings.shared import Group

pytestmark = pytest.mark.usefixtures("installed_families")

# The defaults of 0.15.0 by feature, read from that release: those that it "recorded", and those that it "omitted".
DEFAULTS_0_15 = json.loads((GOLDEN / "defaults_0_15.json").read_text())
FEATURES_WITH_FINAL_CLIP = (
    "i3d",
    "i3d_resnet50",
    "r21d",
    "s3d",
    "slowfast",
    "synchformer",
    "torchvision_video",
    "videomae_v2",
)
# {setting, or feature.setting: today's default}. Before you add one, make sure that the reference's interfaces and the
# recipes state the old value. Never edit `former_defaults` for it: old outputs keep the value that they had.
CHANGED_DEFAULTS: dict[str, Any] = {
    "as_stored": False,
    "background": "auto",
    "channels": "auto",
    "colours": "tagged",
    "container_crop": "auto",
    "deinterlace": "auto",
    "square_pixels": "auto",
    "tone_map": "auto",
    "quality.colours": "bt601",
    "quality.tone_map": None,
    "hf_video.tail": None,
    "i3d.frame_step": "auto",
    "i3d_resnet50.frame_step": "auto",
    "i3d_resnet50.mean": (0.45, 0.45, 0.45),
    "i3d_resnet50.std": (0.225, 0.225, 0.225),
    "pe_av.tail": None,
    "r21d.frame_step": "auto",
    "s3d.mean": (0.5, 0.5, 0.5),
    "s3d.resize": "auto",
    "s3d.std": (0.5, 0.5, 0.5),
    "torchvision_video.frame_step": "auto",
    "vggish.before_relu": "auto",
    "videomae_v2.frame_step": "auto",
    "videomae_v2.mean": (0.485, 0.456, 0.406),
    "videomae_v2.std": (0.229, 0.224, 0.225),
    **{f"{feature}.tail": "auto" for feature in FEATURES_WITH_FINAL_CLIP},
}


@pytest.fixture
def frames(tmp_path: Path) -> Path:
    return frames_folder(tmp_path / "videos")


@pytest.fixture
def other_frames(frames: Path) -> Path:
    other = shutil.copytree(frames, frames.with_name("other"))
    (other / "2.ppm").unlink()
    return other


@pytest.fixture
def added_setting(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Act like a later release that has added the setting `sharpen`."""

    @dataclass(frozen=True, kw_only=True)
    class Settings(Trouble.Settings):
        sharpen: int = setting(0, "Sharpen the frames.")

    monkeypatch.setattr(Trouble, "Settings", Settings)
    monkeypatch.setattr(former_defaults, "ADDED_SETTINGS", (AddedSetting("sharpen", 0, beside="box"),))
    get_former_defaults.cache_clear()
    yield
    get_former_defaults.cache_clear()


def copy_golden(version: int, format: str, folder: Path) -> Path:
    return shutil.copytree(GOLDEN / f"format_{version}" / format, folder / format)


def read_expected(version: int, format: str) -> dict[str, list[str]]:
    return json.loads((GOLDEN / f"format_{version}" / "expected.json").read_text())[format]


def read_files(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def upgrade_defaults_of_0_15(feature: str) -> dict[str, Any]:
    return upgrade_metadata({"feature": feature, "settings": DEFAULTS_0_15[feature]["recorded"]})["settings"]


def test_missing_setting_gets_its_old_default() -> None:
    saved = {"feature": "shots", "settings": {"threshold": 0.3, "deinterlace": True}}
    upgraded = upgrade_metadata(saved)
    settings = upgraded["settings"]
    assert upgraded["format_version"] == 2
    assert (settings["colours"], settings["tone_map"], settings["deinterlace"]) == ("bt601", None, True)
    assert "colours" in upgraded["implied_settings"] and "deinterlace" not in upgraded["implied_settings"]
    assert upgrade_metadata(upgraded) == upgraded
    assert saved == {"feature": "shots", "settings": {"threshold": 0.3, "deinterlace": True}}


def test_upgrade_covers_the_segmenter_and_fast() -> None:
    settings = {"precision": "fp32", "segments": "shots", "shots.threshold": 0.5}
    assert upgrade_metadata({"feature": "clip", "settings": settings})["settings"]["shots.colours"] == "bt601"
    fast = {"feature": "shots", "settings": {"window_frames": 500}, "fast": {"window_frames": None}, "weights": {}}
    assert Provenance.from_json(fast).requested_settings["window_frames"] == 100


def test_settings_of_another_tool_stay_unknown() -> None:
    settings = {"model_name": "resnet50"}
    assert upgrade_metadata({"feature": "resnet", "settings": settings})["settings"] == settings


@pytest.mark.parametrize("feature", DEFAULTS_0_15)
def test_upgrade_gives_the_defaults_of_0_15(feature: str) -> None:
    defaults = DEFAULTS_0_15[feature]
    added = {added.name for added in former_defaults.ADDED_SETTINGS} - defaults["omitted"].keys()
    upgraded = {name: value for name, value in upgrade_defaults_of_0_15(feature).items() if name not in added}
    assert upgraded == defaults["recorded"] | defaults["omitted"]


@pytest.mark.parametrize("feature", DEFAULTS_0_15)
def test_every_setting_is_recorded_and_has_a_value_in_old_metadata(feature: str) -> None:
    old = upgrade_defaults_of_0_15(feature)
    for field in fields(registry.family(feature).Settings):
        if not field.metadata["changes_values"] or field.name == "weights":
            continue
        assert field.metadata["is_recorded_by_default"], f"{field.name} must always be recorded"
        assert field.name in old, f"add {field.name} to ADDED_SETTINGS in outputs/former_defaults.py"
        expected = CHANGED_DEFAULTS.get(f"{feature}.{field.name}", CHANGED_DEFAULTS.get(field.name, old[field.name]))
        assert field.default == expected, f"the default of {field.name} has changed; see CHANGED_DEFAULTS"


@pytest.mark.parametrize("feature", ["caption", "vggish"])
def test_plugin_with_the_name_of_a_built_in_feature_stays_done(feature: str) -> None:
    recorded = {"precision": "fp32", "video_stream": None}
    old = Provenance.from_json({"feature": feature, "settings": recorded, "weights": {}})
    new = Provenance(feature, recorded | {"colours": "bt601", "dtype": "float32", "keyframes": False}, {}, {})
    assert diff(old, new) == []


@pytest.mark.parametrize("format", FORMATS)
def test_new_output_names_its_version_and_its_defaults(frames: Path, tmp_path: Path, format: str) -> None:
    extract_trouble([frames], tmp_path / format)
    record = load_features(tmp_path / format).record
    assert record["format_version"] == 2 and "implied_settings" not in record
    declared = {field.name for field in fields(Trouble.Settings) if field.metadata["changes_values"]}
    assert record["settings"].keys() == declared - {"weights"}


@pytest.mark.parametrize("folder", ["earlier/saved", "earlier_formats/disk/numpy", "format_1/safetensors"])
def test_reading_upgrades_and_rewrites_no_file(tmp_path: Path, folder: str) -> None:
    copy = shutil.copytree(GOLDEN / folder, tmp_path / "out")
    before = read_files(copy)
    records = [features.record for features in iter_features(copy)]
    assert {(record["format_version"], record["settings"]["colours"]) for record in records} == {(2, "bt601")}
    status(copy)
    assert read_files(copy) == before


@pytest.mark.parametrize("format", FORMATS)
@pytest.mark.parametrize("version", [1, 2])
def test_continued_folder_holds_one_kind(
    frames: Path, other_frames: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture, version: int, format: str
) -> None:
    output = copy_golden(version, format, tmp_path)
    expected = read_expected(version, format)
    assert read_identifiers(output) == expected
    assert load_features(output).values["trouble"].tolist() == [[15.5, 15.5, 100 + 10 * k] for k in range(3)]

    # The video has moved, so the run rewrites its metadata.
    assert [outcome.status for outcome in extract_trouble([frames, other_frames], output)] == ["skipped", "done"]
    identifiers = read_identifiers(output)
    assert identifiers["frames"] == expected["frames"]
    assert len(stack_features(output).embeddings) == 5
    assert [(state.done, state.conflicting) for state in status(output)] == [(2, {})]
    assert set(get_warnings(caplog)) <= {"these weights are one"}  # the plug-in's own


@pytest.mark.parametrize("version", [1, 2])
def test_changed_default_conflicts_with_old_outputs(
    frames: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: int
) -> None:
    @dataclass(frozen=True, kw_only=True)
    class Settings(Trouble.Settings):
        pad_to_square: bool = setting(True, "Whether to pad.", group=Group.PIXELS)

    monkeypatch.setattr(Trouble, "Settings", Settings)
    output = copy_golden(version, "numpy", tmp_path)
    with pytest.raises(OutputError, match=r"was False and is True.*set pad_to_square=False to resume"):
        extract_trouble([frames], output)
    assert Provenance.from_json(load_features(output).record).restore_settings(Settings)["pad_to_square"] is False
    assert [outcome.status for outcome in extract_trouble([frames], output, pad_to_square=False)] == ["skipped"]


@pytest.mark.usefixtures("added_setting")
@pytest.mark.parametrize("version", [1, 2])
def test_added_setting_needs_one_line(frames: Path, other_frames: Path, tmp_path: Path, version: int) -> None:
    output = copy_golden(version, "numpy", tmp_path)
    assert load_features(output).record["settings"]["sharpen"] == 0
    assert [outcome.status for outcome in extract_trouble([frames, other_frames], output)] == ["skipped", "done"]
    identifiers, expected = read_identifiers(output), read_expected(version, "numpy")["frames"]
    assert identifiers["frames"] == expected
    with pytest.raises(OutputError, match="sharpen was 0 and is 1"):
        extract_trouble([frames], output, sharpen=1)


@pytest.mark.parametrize("keeps_layout", [True, False])
@pytest.mark.parametrize("settings", [{}, {"overwrite": True}, {"verify": True}])
def test_newer_sidecar_is_refused_and_kept(
    frames: Path, tmp_path: Path, settings: dict[str, Any], keeps_layout: bool
) -> None:
    output = tmp_path / "numpy"
    extract_trouble([frames], output)
    sidecar = output / "trouble" / "frames_trouble.json"
    metadata = json.loads(sidecar.read_text()) if keeps_layout else {"feature": "trouble"}
    sidecar.write_text(json.dumps(metadata | {"format_version": 3}))
    before = read_files(output / "trouble")
    message = "frames_trouble.json: written by a newer version of video_features"

    try:
        (outcome,) = extract_trouble([frames], output, **settings)
        reason = outcome.reason
    except OutputError as error:
        reason = str(error)
    assert message in reason
    with pytest.raises(OutputError, match=message):
        load_features(output)
    for command in (["status", output], ["convert", output, "--format", "pt", "-o", tmp_path / "copy"]):
        printed = " ".join(run_cli(*command).output.split())
        assert "written by a newer version" in printed and "damaged" not in printed
    assert read_files(output / "trouble") == before


def test_newer_output_of_a_deleted_video_is_not_pruned(tmp_path: Path) -> None:
    videos, output = tmp_path / "videos", tmp_path / "numpy"
    videos.mkdir()
    for count, name in enumerate(("kept", "deleted"), 2):
        write_video(videos / f"{name}.mp4", gray_frames(count))
    extract_trouble([videos], output)
    (videos / "deleted.mp4").unlink()
    sidecar = output / "trouble" / "deleted_trouble.json"
    sidecar.write_text(json.dumps(json.loads(sidecar.read_text()) | {"format_version": 3}))
    before = read_files(output / "trouble")
    with pytest.raises(OutputError, match="written by a newer version"):
        extract_trouble([videos], output, prune=True)
    assert read_files(output / "trouble") == before
