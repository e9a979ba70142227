"""Choices come from `Literal` annotations. Plug-ins that declare them on `str` settings keep working."""

from dataclasses import dataclass
from typing import Any, Literal

import pytest
from click.shell_completion import BashComplete
from click.testing import CliRunner

from video_features import SettingsError
from video_features.cli.main import cli
from video_features.models import registry
from video_features.settings import ClipSettings, check_known, setting
from video_features.settings.parsing import parse_settings


@dataclass(frozen=True, kw_only=True)
class LiteralSettings(ClipSettings):
    pool: Literal["cls", "mean"] | None = setting(None, "Pooling.")
    views: Literal[1, 4] = setting(1, "Views.")
    tail: Literal["drop", "cycle"] = setting("drop", "Leftover frames.")  # type: ignore[assignment]


@dataclass(frozen=True, kw_only=True)
class StringSettings(ClipSettings):
    pool: str | None = setting(None, "Pooling.", metavar="cls|mean")
    tail: Literal["drop", "cycle"] = setting("drop", "Leftover frames.")  # type: ignore[assignment]
    precision: str = setting("bf16", "Redeclared for its default.")  # type: ignore[assignment]
    per: str = setting("pixel", "Unrelated to the inherited setting.")  # type: ignore[assignment]

    def __post_init__(self) -> None:
        super().__post_init__()
        check_known(self, pool=(None, "cls", "mean"))


@pytest.fixture(params=[LiteralSettings, StringSettings])
def cls(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Each settings class in turn, installed as that of the feature `s3d`."""
    monkeypatch.setattr(registry.family("s3d"), "Settings", request.param)
    return request.param


def test_choices_are_accepted(cls: Any) -> None:
    settings = parse_settings(cls, {"pool": "mean", "tail": "cycle", "precision": "fp16"}, owner="s3d")
    assert (settings.pool, settings.tail, settings.precision) == ("mean", "cycle", "fp16")
    assert parse_settings(cls, {"pool": "null"}, owner="s3d").pool is None


@pytest.mark.parametrize(
    ("name", "value", "message"),
    [
        ("pool", "meen", "unknown pool 'meen': did you mean mean"),
        ("tail", "pad", "unknown tail 'pad': available: drop, cycle"),
        ("precision", "int4", "unknown precision 'int4': available: fp32, bf16, fp16"),
        ("tail", None, "unknown tail 'None'"),
    ],
)
def test_other_values_are_rejected(cls: Any, name: str, value: str | None, message: str) -> None:
    with pytest.raises(SettingsError, match=message):
        cls(**{name: value})


def test_integer_choices_are_parsed() -> None:
    assert parse_settings(LiteralSettings, {"views": "4"}, owner="s3d").views == 4
    with pytest.raises(SettingsError, match="views must be one of 1, 4, got 2"):
        parse_settings(LiteralSettings, {"views": "2"}, owner="s3d")


def test_help_and_completion_list_the_choices(cls: Any) -> None:
    help = CliRunner().invoke(cli, ["extract", "s3d", "--help"]).stdout
    assert "--pool cls|mean" in help and "--tail drop|cycle" in help and "--precision fp32|bf16|fp16" in help
    items = BashComplete(cli, {}, "video-features", "").get_completions(["extract", "s3d", "--pool"], "")
    assert [item.value for item in items] == ["cls", "mean"]


def test_config_template_lists_the_choices(cls: Any) -> None:
    assert "# Choices: fp32, bf16, fp16\n#precision:" in CliRunner().invoke(cli, ["config", "s3d"]).stdout
