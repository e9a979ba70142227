"""Both command lines as a user sees them: help, output, errors and exit codes."""

import re
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from click.testing import CliRunner, Result

from support.media.media_files import gray_frames, write_video
from video_features import SettingsError, Video
from video_features.cli import reference as reference_cli
from video_features.cli.main import cli
from video_features.cli.reference import dotlist_to_request, parse_dotlist
from video_features.model_info.model_catalog import WELL_KNOWN
from video_features.models import registry

MAIN = Path(__file__).parents[2] / "main.py"


def invoke(*arguments: object) -> Result:
    return CliRunner().invoke(cli, [str(argument) for argument in arguments])


def saved(folder: Path) -> dict[str, Any]:
    return {path.name: np.load(path) for path in folder.rglob("*.npy")}


@pytest.fixture
def video(tmp_path: Path) -> Path:
    return write_video(tmp_path / "grey.mp4", gray_frames(10))


def test_help_shows_first_steps_and_points_to_every_feature() -> None:
    assert "video-features extract resnet video.mp4" in invoke("--help").output
    general = invoke("extract", "-h").output
    assert len(general.splitlines()) <= 50 and "  video-features models\n" in general
    listing = invoke("models").output
    assert all(name in listing for name in registry.names())
    settings = invoke("extract", "clip", "--help").output
    assert "parquet" in settings
    assert "--fps FPS" in settings and "default: ViT-B/32" in " ".join(settings.split())


def test_short_help_has_only_the_common_options() -> None:
    short, full = (invoke("extract", "clip", flag).output for flag in ("-h", "--help"))
    assert len(short.splitlines()) <= 45
    assert all(option in short for option in ("--model", "--fps", "--output", "--help"))
    assert all(f"  {option} " in short for option in ("--sampling", "--modules", "--normalize"))
    assert "--tone-map" in full and "--tone-map" not in short


def read_help(feature: str) -> str:
    return " ".join(invoke("extract", feature, "-h").output.split())


@pytest.mark.parametrize("name", WELL_KNOWN)
def test_help_shows_the_model_of_a_short_name_as_the_default(name: str) -> None:
    text = read_help(name)
    assert "(no default)" not in text
    assert f"[default:{WELL_KNOWN[name].model}]" in text.replace(" ", "")


def test_help_offers_only_the_model_options_that_work() -> None:
    assert "(no default)" in read_help("hf_video")
    assert "--model " not in read_help("facebook/dinov2-small")  # a second model would be refused
    several = read_help("siglip,dinov2")
    assert "--siglip.model " in several and "--dinov2.model " in several
    assert "--model " not in several and "(no default)" not in several


def test_short_help_of_captions_has_the_options_of_its_guide() -> None:
    short = invoke("extract", "caption", "-h").output
    assert all(f"  {option} " in short for option in ("--prompt", "--stack-size", "--segments", "--server"))


def test_names_as_layers_suggest_modules(video: Path) -> None:
    assert "--modules stem,block" in invoke("extract", "clip", video, "--layers", "stem,block").output


def test_help_texts_name_options_and_config_templates_name_keys() -> None:
    assert "With --fps," in " ".join(invoke("extract", "clip", "--help").output.split())
    assert "With fps," in " ".join(invoke("config", "clip").output.replace("#", "").split())


def test_settings_may_be_written_with_dashes_or_underscores(video: Path, tmp_path: Path) -> None:
    for k, options in enumerate((["--batch-size", "--frame-step"], ["--batch_size", "--frame_step"])):
        size, step = options
        result = invoke(
            "extract",
            "timm",
            video,
            "--model",
            "tf_efficientnet_lite0",
            size,
            2,
            step,
            5,
            "--output",
            tmp_path / str(k),
        )
        assert result.exit_code == 0, result.output
    first, second = (saved(tmp_path / str(k)) for k in range(2))
    assert len(first["grey_timm.npy"]) == 2
    assert np.array_equal(first["grey_timm.npy"], second["grey_timm.npy"])


@pytest.mark.slow
def test_several_features_have_their_own_settings_and_weights(
    video: Path, tmp_path: Path, synthetic_checkpoint: Callable[[str, str], Path]
) -> None:
    result = invoke(
        *("extract", "timm,resnet", video, "--timm.model", "tf_efficientnet_lite0", "--timm.fps", 5),
        *("--resnet.model", "resnet18", "--resnet.weights", synthetic_checkpoint("resnet", "resnet18")),
        *("--batch-size", 4, "--output", tmp_path / "out"),
    )
    assert result.exit_code == 0, result.output
    arrays = saved(tmp_path / "out")
    assert arrays["grey_timm.npy"].shape == (2, 1280)
    assert arrays["grey_resnet.npy"].shape == (10, 512)


def test_paths_are_read_from_a_list_file(video: Path, tmp_path: Path) -> None:
    (tmp_path / "list.txt").write_text(f"\n{video}\n\n{tmp_path / 'missing.mp4'}\n", encoding="utf-8")
    result = invoke(
        *("extract", "timm", "--from-list", tmp_path / "list.txt", "--model", "tf_efficientnet_lite0"),
        *("--output", tmp_path / "out"),
    )
    assert result.exit_code == 1
    assert "1 done, 0 skipped, 1 failed" in result.stderr


def test_consecutive_equal_predictions_share_a_line(bikes: Path, tmp_path: Path) -> None:
    result = invoke(
        *("extract", "timm", bikes, "--model", "tf_efficientnet_lite0", "--fps", 0.5, "--show-pred"),
        *("--output", tmp_path),
    )
    title, *lines = result.stdout.splitlines()
    assert title == f"{bikes}  timm" and 1 <= len(lines) <= 5, "a row every two seconds"
    assert lines[0].startswith("  0.00–") and lines[-1].split(" s  ")[0].endswith("–10.00"), lines
    assert "unicycle, monocycle" in result.stdout and "Logits" not in result.stdout
    assert (tmp_path / "timm" / "tf_efficientnet_lite0" / "bikes_timm_pred.jsonl").exists()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["extract", "resnett", "a.mp4"], "unknown feature 'resnett': did you mean resnet"),
        (["extract", "resnet"], "no videos: give one or more paths"),
        (
            ["extract", "resnet", "a.mp4", "--model", "resnet181"],
            "unknown resnet --model 'resnet181': did you",
        ),
        (["extract", "clip", "a.mp4", "--model", "vit-b/32"], "did you mean ViT-B/32"),
        (["extract", "timm", "a.mp4"], "timm needs a --model"),
        (["extract", "resnet", "a.mp4", "--batch-size", "two"], "--batch-size must be a whole number, got 'two'"),
        (["extract", "resnet", "a.mp4", "--batch-size", "0"], "--batch-size must be greater than 0, got 0"),
        (["extract", "resnet", "a.mp4", "--fps", "1", "--extraction-total", "2"], "mutually exclusive"),
        (
            ["extract", "resnet", "a.mp4", "--format", "save"],
            "unknown --format 'save': available: print, hdf5, ",
        ),
        (["extract", "resnet", "a.mp4", "--device", "cuda:99"], "device 'cuda:99' is not available on this machine"),
        (["extract", "resnet", "a.mp4", "--device", "cpu,cpu"], "device takes one device; for several, use --devices"),
        (["extract", "resnet", "a.mp4", "--extraction-fsp", "1"], "did you mean --fps?"),
        (["extract", "resnet", "a.mp4", "--batch", "1"], "did you mean --batch-size"),
        (["extract", "resnet,clip", "a.mp4", "--resnet.pred-texts", "x"], "unknown option '--resnet.pred-texts'; see "),
        (["extract", "--output", "out", "resnet", "a.mp4"], "the feature comes first: "),
        (["extract", ",", "a.mp4"], "unknown feature ''"),
        (["extract", "resnet", "a.mp4", "--gpu"], "use --device cuda"),
        (["extract", "resnet", "a.mp4", "extraction_fps=1"], "use the option --fps"),
        (["extract", "resnet", "a.mp4", "--fps", "0"], "--fps must be"),
        (["extract", "resnet", "--from-list", "."], "is a folder"),
        (["models", "timm", "zzz"], "no timm model has 'zzz' in its name"),
        (["models", "tim"], "unknown feature 'tim': did you mean timm?"),
        # An unset shell variable: --output "$OUT".
        (["extract", "resnet", "a.mp4", "--output", ""], "--output is empty; was a shell variable unset?"),
        (["status", ""], "folder: an empty path"),
        (["demo", "--output", ""], "--output is empty"),
        (
            ["extract", "resnet", "nowhere.mp4", "--fps", "1e-9"],
            "--fps must be at least 0.00001, got 1e-09 (from one frame a day to",
        ),
        (
            ["extract", "resnet", "nowhere.mp4", "--extraction-total", "1000000000"],
            "--extraction-total must be at most 1000000, got 1000000000 (a million frames are 11 hours at 25 fps",
        ),
        (
            ["extract", "resnet", "a.mp4", "--memory-limit", "lots"],
            "--memory-limit must be a number of bytes, such as 4GB",
        ),
    ],
)
def test_wrong_usage_is_explained_with_status_2(arguments: list[str], message: str) -> None:
    result = invoke(*arguments)
    assert result.exit_code == 2
    assert message in result.stderr
    assert result.stderr.startswith("Error: ") and result.stderr.endswith("\n") and result.stderr.count("\n") == 1


def test_dry_run_prints_shapes_and_writes_nothing(video: Path, tmp_path: Path, bikes: Path) -> None:
    missing, output = tmp_path / "missing.mp4", tmp_path / "out"
    options = ["--fps", 5, "--r21d.tail", "drop", "--dry-run", "--output", output]
    result = invoke("extract", "r21d,clip", bikes, video, missing, *options)
    assert result.exit_code == 1 and not output.exists()
    assert result.stdout.splitlines() == [
        f"{bikes}: 10.00 s at 25 fps",
        "  r21d: 50 frames → 3 time steps, (3, 512)",
        "  clip: 50 frames → 50 time steps, (50, 512)",
        f"{video}: 0.40 s at 25 fps",
        "  clip: 2 frames → 2 time steps, (2, 512)",
    ]
    assert f"would fail: r21d: {video}: too short for r21d: 2 frames at 5 fps, and one embedding needs" in result.stderr
    assert f"would fail: r21d: {missing}: no such file" in result.stderr
    matroska = write_video(tmp_path / "a.mkv", gray_frames(16))
    assert (
        "  r21d: about 16 frames → about 1 time step, (1, 512)"
        in invoke("extract", "r21d", matroska, "--dry-run").stdout
    )
    nowhere = invoke("extract", "r21d", bikes, "--weights", tmp_path / "no.pth", "--dry-run")
    assert nowhere.exit_code == 1 and "no such weights file" in nowhere.stderr


def test_feature_prefix_is_accepted_for_a_single_feature(bikes: Path) -> None:
    result = invoke("extract", "r21d", bikes, "--r21d.stack-size", 10, "--dry-run")
    assert "  r21d: 150 frames → 15 time steps, (15, 512)" in result.stdout  # at 15 fps, without gaps


def test_the_reference_command_line_has_a_dry_run_too(bikes: Path, capsys: pytest.CaptureFixture[str]) -> None:
    words = ["feature_type=s3d", f"video_paths={bikes}", "stack_size=24", "step_size=8", "dry_run=true"]
    assert reference_cli.main(words) == 0
    assert "  s3d: 250 frames → 29 time steps, (29, 1024)" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("feature", "value", "advice"),
    [
        ("i3d --streams rgb", "rgb=a.pt", "--weights.rgb a.pt"),
        ("i3d", "rgb=a.pt,flow=b.pt", "--weights.rgb a.pt and --weights.flow b.pt"),
        ("vggish", "pca=a.npz", "--weights.pca a.npz"),
    ],
)
def test_part_in_the_value_of_weights_names_its_option(video: Path, feature: str, value: str, advice: str) -> None:
    failed = invoke("extract", *feature.split(), video, "--weights", value)
    assert failed.exit_code == 2 and f"--weights {value}: no such file; give {advice} instead" in failed.stderr


def test_weights_file_may_be_named_like_a_part(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    words = ["feature_type=i3d", "streams=rgb", "weights=rgb=a.pt", "video_paths=a.mp4"]
    with pytest.raises(SystemExit, match="2"):
        reference_cli.main(words)
    assert "give weights.rgb=a.pt instead" in capsys.readouterr().err
    Path("rgb=a.pt").touch()
    assert dotlist_to_request(parse_dotlist(words)).features["i3d"].weights == {"": Path("rgb=a.pt")}


def test_multi_file_settings_use_dotted_options(video: Path, tmp_path: Path) -> None:
    failed = invoke("extract", "i3d", video, "--streams", "rgb", "--weights.rgb", tmp_path / "no.pt")
    assert failed.exit_code == 1 and f"i3d_rgb: no such weights file: {tmp_path / 'no.pt'}" in failed.stderr
    words = ["feature_type=i3d", "streams=rgb", "weights.rgb=no.pt", "video_paths=a.mp4"]
    assert dotlist_to_request(parse_dotlist(words)).features["i3d"].weights == {"rgb": Path("no.pt")}


def test_models_command_lists_and_filters() -> None:
    assert invoke("models", "resnet").output.split() == ["resnet18", "resnet34", "resnet50", "resnet101", "resnet152"]
    assert {"ViT-B/32", "ViT-B-32/laion2b_s34b_b79k"} <= set(invoke("models", "clip").output.split())
    assert invoke("models", "timm", "tf_efficientnet_lite0").output.split() == [
        "tf_efficientnet_lite0",
        "tf_efficientnet_lite0.in1k",
    ]


def test_weights_commands_on_the_packaged_file() -> None:
    options = ("timm", "--model", "tf_efficientnet_lite0")
    assert invoke("weights", "list", *options).output.splitlines()[1].startswith("tf_efficientnet_lite0  yes    19 MB")
    assert "sha256 579344248a93" in invoke("weights", "fetch", *options).output
    assert "as published" in invoke("weights", "verify", *options).output


def test_ctrl_c_reports_remaining_videos_and_exits_130(
    monkeypatch: pytest.MonkeyPatch, video: Path, tmp_path: Path
) -> None:
    from video_features.outputs.file_sink import FileSink

    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(FileSink, "write", interrupted)
    result = invoke("extract", "timm", video, "--model", "tf_efficientnet_lite0", "--output", tmp_path / "out")
    assert result.exit_code == 130
    assert "interrupted: 0 done" in result.stderr
    assert not [path for path in (tmp_path / "out" / "timm").rglob("*") if path.is_file()]


def test_ctrl_c_while_the_first_line_is_being_printed(
    monkeypatch: pytest.MonkeyPatch, video: Path, tmp_path: Path
) -> None:
    from tqdm import TMonitor, std

    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    for thread in threading.enumerate():
        if isinstance(thread, TMonitor):  # left by other tests; it would take the interrupt, and die holding the lock
            thread.exit()
    monkeypatch.delattr(std.tqdm, "_lock", raising=False)  # tqdm makes it for its first line
    monkeypatch.setattr(std.TqdmDefaultWriteLock, "th_lock", threading.RLock())  # which the interruption leaves locked
    monkeypatch.setattr(std.TqdmDefaultWriteLock, "create_mp_lock", interrupted)
    result = invoke(
        "extract", "timm", video, "--model", "tf_efficientnet_lite0", "--output", tmp_path / "out", "--quiet"
    )
    assert result.exit_code == 130 and "interrupted: " in result.stderr


@pytest.mark.slow
def test_the_reference_command_line_writes_the_same_files(
    video: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    other = write_video(tmp_path / "with space.mp4", gray_frames(4))
    words = ["feature_type=timm", "model_name=tf_efficientnet_lite0", "extraction_fps=null", "batch_size=3"]
    words += ["on_extraction=save_numpy", "tmp_path=./t", "device=cuda:99"]
    words += [f"video_paths=[{video}, {other}]", f"output_path={tmp_path / 'theirs'}", "isolate=false"]
    assert reference_cli.main(words) == 0
    assert "device 'cuda:99' is not available" in caplog.text and "using the CPU instead" in caplog.text
    invoke("extract", "timm", video, other, "--model", "tf_efficientnet_lite0", "--output", tmp_path / "ours")
    theirs = saved(tmp_path / "theirs" / "timm" / "tf_efficientnet_lite0")
    assert set(theirs) == set(saved(tmp_path / "ours")) and "with space_timm.npy" in theirs
    for name, array in saved(tmp_path / "ours").items():
        assert np.allclose(theirs[name], array, rtol=0, atol=1e-4)


def test_the_reference_prints_by_default(video: Path, capsys: pytest.CaptureFixture[str]) -> None:
    words = ["feature_type=timm", "model_name=tf_efficientnet_lite0", f"video_paths={video}", "extraction_total=2"]
    assert reference_cli.main(words) == 0
    printed = capsys.readouterr().out
    assert printed.startswith("timm\n") and "; mean: " in printed and "timestamps_ms" in printed


@pytest.mark.parametrize(
    ("value", "paths"),
    [
        ("a.mp4", ["a.mp4"]),
        ("[a.mp4, b.mp4]", ["a.mp4", "b.mp4"]),
        ("['a b.mp4', \"c.mp4\"]", ["a b.mp4", "c.mp4"]),
        ("a: b.mp4", ["a: b.mp4"]),
        ("[odd.mp4", ["[odd.mp4"]),
        ("2024", ["2024"]),
        ("'quoted.mp4'", ["quoted.mp4"]),
    ],
)
def test_video_paths_as_omegaconf_reads_them(value: str, paths: list[str]) -> None:
    assert list(dotlist_to_request(parse_dotlist(["feature_type=resnet", f"video_paths={value}"])).videos) == paths


def test_file_with_video_paths_and_keys_of_other_features(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    (tmp_path / "list.txt").write_text("a.mp4\n\nb.mp4\n")
    words = [
        "feature_type=resnet",
        f"file_with_video_paths={tmp_path / 'list.txt'}",
        "stack_size=8",
        "keep_tmp_files=true",
    ]
    request = dotlist_to_request(parse_dotlist(words))
    assert list(request.features) == ["resnet"] and list(request.videos) == [Video("a.mp4"), Video("b.mp4")]
    assert request.run.on_extraction == "print"
    assert "stack_size has no meaning for feature_type=resnet" in caplog.text


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["video_paths=a.mp4"], "feature_type=… is missing"),
        (["feature_type=resnet"], "no videos: give video_paths=PATH"),
        (["feature_typ=resnet", "video_paths=a.mp4"], "unknown key 'feature_typ': did you mean feature_type"),
        (["feature_type=resnet", "video_paths=a.mp4", "modle_name=resnet18"], "unknown key .*did you mean model_name"),
        (["feature_type=resnet", "a.mp4"], "expected key=value, found 'a.mp4'"),
    ],
)
def test_wrong_reference_command_lines_are_explained(words: list[str], message: str) -> None:
    with pytest.raises(SettingsError, match=message):
        dotlist_to_request(parse_dotlist(words))


def test_feature_name_is_shorthand_for_extract(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_video(tmp_path / "a.mp4", gray_frames(3))
    planned = [
        invoke(*words, "--model", "tf_efficientnet_lite0", "--dry-run")
        for words in (("timm", "a.mp4"), ("extract", "timm", "a.mp4"))
    ]
    assert planned[0].stdout == planned[1].stdout != "" and planned[0].exit_code == 0, planned[0].output
    for words in (("a.mp4",), ("extract", "a.mp4"), ("extract", "missing.mp4")):
        without = invoke(*words)
        assert without.exit_code == 2 and f"as in `video-features extract clip {words[-1]}`" in without.stderr
    assert "unknown command or feature 'extrct': did you mean extract" in invoke("extrct", "timm", "a.mp4").stderr
    assert re.search("'--format': choose from .*parquet, ", invoke("convert", "out").stderr)


def test_misplaced_settings_and_features_get_a_hint() -> None:
    told = invoke("extract", "vggish", "a.mp4", "--fps", "1").stderr
    assert "--fps is a setting of clip, " in told and "but not of vggish; see " in told
    told = invoke("extract", "timm", "resnet", "a.mp4").stderr
    assert "resnet is a feature: join features with commas, as in `extract timm,resnet a.mp4`" in told


def test_a_failure_is_explained_once(tmp_path: Path, video: Path) -> None:
    """The advice is printed with the video; the summary only has the cause."""
    other = write_video(video.with_suffix(".mov"), gray_frames(3))
    words = ("--model", "tf_efficientnet_lite0", "--output", tmp_path / "out")
    told = invoke("extract", "timm", video, other, *words).stderr
    assert told.count("its outputs would have the same names as those") == 2 and told.count("--recursive") == 1
