"""The site builds without a warning, and every feature has a complete page."""

import ast
import importlib
import inspect
import re
import sys
from dataclasses import fields
from fractions import Fraction
from pathlib import Path

import numpy as np
import pytest
from doc_examples import fake_models, parse_all, run_page, videos, workdir

import video_features
from support.media.media_files import write_video
from support.models import family_cases
from support.running import check_line
from video_features._utils.option_names import ALL_ALIASES
from video_features.models import registry
from video_features.settings.shared import get_group

ROOT = Path(__file__).parents[2]
sys.path.append(str(ROOT / "docs" / "generator"))

from api_reference import render_name  # noqa: E402
from family_info import FamilyInfo  # noqa: E402
from family_pages import COMMITTED_FAMILIES, render_page  # noqa: E402
from public_names import MEMBERS, MODEL_MODULES  # noqa: E402
from site_pages import generate_files  # noqa: E402

__all__ = ["fake_models", "videos", "workdir"]

FAMILIES = registry.installed()
EXPECTED = {name: family.shapes for name, family in family_cases.FAMILIES.items() if family.shapes}


def get_page(name: str) -> str:
    path = f"features/{name}.md"
    if name in COMMITTED_FAMILIES:
        return (ROOT / "docs" / path).read_text(encoding="utf-8")
    return generate_files()[path]


def assert_lists_own_options(name: str, text: str) -> None:
    """The page has each setting that only this family declares, and lists no option that its help lacks."""
    listed = re.findall(r"^\| `(--[\w-]+)", text.partition("## Settings")[2].partition("\n## ")[0], flags=re.MULTILINE)
    own = [field.name for field in fields(registry.family(name).Settings) if get_group(field.name) is None]
    assert listed and {f"--{ALL_ALIASES.get(setting, setting)}".replace("_", "-") for setting in own} <= set(listed)
    assert set(listed) <= set(re.findall(r"--[\w-]+", check_line(f"extract {name} --help")))


@pytest.mark.slow
def test_the_site_builds_without_a_warning(tmp_path: Path) -> None:
    from mkdocs.commands.build import build
    from mkdocs.config import load_config

    config = load_config(str(ROOT / "mkdocs.yml"), site_dir=str(tmp_path), strict=True)
    config.plugins.on_startup(command="build", dirty=False)
    build(config)  # raises Abort for a warning
    for name in FAMILIES:
        html = (tmp_path / "features" / name / "index.html").read_text(encoding="utf-8")
        assert all(f"<code>{option}" in html for option in FamilyInfo(name).own_options)
    api = (tmp_path / "api" / "index.html").read_text(encoding="utf-8")
    assert set(re.findall(r"<h2 [^>]*>(\w+)", api)) == set(video_features.__all__)


def test_reference_has_the_parameters_of_every_function() -> None:
    reference = (ROOT / "docs" / "api.md").read_text(encoding="utf-8")
    signatures = dict(re.findall(r"^## (\w+)\n\n```py\n(.*?)\n```", reference, flags=re.MULTILINE | re.DOTALL))
    for name in filter(str.islower, video_features.__all__):
        (function,) = ast.parse(f"def {signatures[name]}: ...").body
        documented = {node.arg for node in ast.walk(function) if isinstance(node, ast.arg)}
        assert documented == set(inspect.signature(getattr(video_features, name)).parameters), name


def test_reference_shows_only_listed_members(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(MEMBERS, "Video", "source id location")
    text = render_name("video_features", "Video")
    assert "Video(source: Source, *, id: str | None = None)" in text  # `id` is not the second parameter in the code
    assert re.findall(r"^- `([a-z_]+)`", text, flags=re.MULTILINE) == ["source", "id"]
    assert re.findall(r"^### (.*)", text, flags=re.MULTILINE) == ["Video.location"]

    monkeypatch.delitem(MEMBERS, "Outcome")
    text = render_name("video_features", "Outcome")
    assert "Attributes" not in text and "###" not in text


def test_reference_refuses_a_listed_member_that_does_not_exist(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(MEMBERS, "Video", "source duration")
    with pytest.raises(AssertionError, match=r"Video\.duration"):
        render_name("video_features", "Video")


def test_manual_and_examples_import_only_public_names_for_models() -> None:
    files = [*(ROOT / "docs").rglob("*.md"), *(ROOT / "examples").rglob("*.py")]
    text = "\n".join(file.read_text(encoding="utf-8") for file in files)
    for module in MODEL_MODULES:
        imports = re.findall(rf"from {re.escape(module)} import (\([^)]*\)|.*)", text)
        imported = set(re.findall(r"\w+", " ".join(imports)))
        assert imported and imported <= set(importlib.import_module(module).__all__), module


@pytest.mark.slow
@pytest.mark.parametrize("name", EXPECTED)
def test_every_feature_has_its_page(name: str) -> None:
    text, (shape, model_input, rows) = get_page(name), EXPECTED[name]
    assert_lists_own_options(name, text)
    assert shape in text and model_input in text
    assert re.search(rf"`bikes.mp4`[^(\n]* gives `\w+` \({rows},", text) or rows is None
    assert all(f"`{model}`" in text for model in FamilyInfo(name).models)
    card = registry.card(name)
    assert card is not None and card.embedding in text
    for paper in card.papers:
        assert paper.bibtex in text and f"]({paper.url})" in text


@pytest.mark.parametrize("name", FAMILIES)
def test_citations_are_valid_bibtex(name: str) -> None:
    card = registry.card(name)
    assert card is not None and card.papers
    for paper in card.papers:
        entry = paper.bibtex
        assert re.match(r"@(inproceedings|misc){\w+,\n", entry) and entry.count("{") == entry.count("}")
        authors = paper.authors.removesuffix(" and others").split(" and ")
        assert all(author.count(", ") == 1 or re.fullmatch("{.+}", author) for author in authors)  # or a team
        if found := re.search(r"arxiv\.org/abs/(\d\d)\d\d\.", paper.url):
            assert 0 <= paper.year - 2000 - int(found[1]) <= 1, "published in the year of the preprint, or in the next"
    assert len({paper.key for paper in card.papers}) == len(card.papers)


@pytest.mark.parametrize("name", FAMILIES)
def test_models_document_the_input_of_their_training(name: str) -> None:
    training = registry.card(name).training
    assert bool(training) == bool(registry.family(name).list_models()), f"{name}: set `training` in the card"
    assert all(row.range and row.rate and row.source for row in training)
    if name in COMMITTED_FAMILIES:
        assert all(f"{row.range} | {row.rate} | {row.source} |" in get_page(name) for row in training)


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(set(FAMILIES) - set(EXPECTED)))
def test_features_with_checkpoint_dependent_shapes_have_pages(name: str) -> None:
    text, info = get_page(name), FamilyInfo(name)
    assert not info.shapes_are_known, "add `shapes` in tests/support/models/family_cases.py"
    assert info.card is not None and info.card.embedding in text
    assert_lists_own_options(name, text)
    assert all(f"`{model}`" in text and info.weights(model).repository == model for model in info.models)
    assert all(paper.bibtex in text for paper in info.card.papers)
    parse_all(text)


@pytest.mark.slow
@pytest.mark.sample(ci=4)
@pytest.mark.parametrize("name", EXPECTED)
def test_the_examples_of_a_page_run(name: str, workdir: Path, fake_models: None) -> None:
    text = get_page(name)
    parse_all(text)
    features = run_page(text, workdir)["outcome"].features
    files = re.findall(r"`(features/\S+\.npy)`", text)
    assert [np.load(workdir / file).shape for file in files] == list(features.shapes.values())


@pytest.mark.slow
@pytest.mark.parametrize("name", ["clip", "i3d", "pwc", "r21d", "raft", "resnet", "s3d"])
def test_the_formula_of_a_page_agrees_with_a_dry_run(name: str, tmp_path: Path) -> None:
    video = write_video(tmp_path / "a.mp4", np.zeros((240, 128, 128, 3), np.uint8), fps=Fraction(30))
    rate, formula = re.search(r"For T sampled frames \((\d*).*N = (.*?)\. See", get_page(name)).groups()
    expression = formula.replace("−", "-").replace("⌊", "int(").replace("⌋", ")")
    (planned,) = video_features.plan(video, name)
    rate = rate or {"r21d": 15}.get(name, 30)  # the rate of torchvision's training
    assert {shape[0] for shape in planned.shapes[name].values()} == {eval(expression, {"T": 8 * int(rate)})}


def test_a_family_without_a_card_has_a_page(monkeypatch: pytest.MonkeyPatch) -> None:
    assert "## Papers" in render_page(FamilyInfo("s3d"))
    monkeypatch.setattr("video_features.models.s3d.S3D.card", None)
    assert registry.card("s3d") is None
    text = render_page(FamilyInfo("s3d"))
    assert "# `s3d`: S3D" in text and "## Settings" in text and "## Papers" not in text


@pytest.mark.slow
@pytest.mark.parametrize("name", FAMILIES)
def test_tables_are_rectangular(name: str) -> None:
    tables = re.findall(r"(?:^\|.*\n)+", get_page(name), flags=re.MULTILINE)
    assert tables
    for table in tables:
        assert len({len(re.findall(r"(?<!\\)\|", row)) for row in table.splitlines()}) == 1, table
