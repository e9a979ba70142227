"""`embed-text`: its output files, and the error for a feature without a text encoder."""

import json
from collections.abc import Callable, Sequence
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pytest
import torch
from click.testing import CliRunner

from golden.make_recipes import small_clip
from plugins import colour
from video_features import SettingsError, embed_text
from video_features.cli.main import cli


def load_lengths(path: Path) -> Callable[[Sequence[str]], npt.NDArray[np.float32]]:
    return lambda texts: np.array([[len(text), 0] for text in texts], np.float32)


def test_one_embedding_is_saved_per_text(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    colour.change_stream(monkeypatch, load_text_encoder=load_lengths, embedding_shape=(2,))
    file = tmp_path / "texts.npy"
    done = CliRunner().invoke(cli, ["embed-text", "colour", "rain", "a dog", "--output", str(file)])
    assert done.exit_code == 0 and done.output == f"{file}: 2 × 2, float32\n"
    assert np.load(file).tolist() == [[4, 0], [5, 0]]
    missing = CliRunner().invoke(cli, ["embed-text", "colour", "rain", "--output", str(file / "texts.npy")])
    assert missing.exit_code != 0 and "texts.npy: cannot be written (" in missing.output


def test_invalid_texts_and_features_are_rejected(installed_families: None) -> None:
    with pytest.raises(SettingsError, match=r"colour has no text encoder.*use clip"):
        embed_text("colour", "rain")
    for texts in ([], "", ["rain", " "]):
        with pytest.raises(SettingsError, match="texts must be one or more non-empty strings"):
            embed_text("colour", texts)


class LengthEncoder:
    def __call__(self, texts: Sequence[str]) -> npt.NDArray[np.float32]:
        return np.array([[len(text), 0] for text in texts], np.float32)

    def tokens(self, texts: Sequence[str]) -> list[npt.NDArray[np.float32]]:
        return [self(text.split()) for text in texts]


@pytest.fixture
def embed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> Callable[[str], str]:
    """Run the command in an empty folder, and return its output and warnings."""
    colour.change_stream(monkeypatch, load_text_encoder=lambda path: LengthEncoder(), embedding_shape=(2,))
    monkeypatch.chdir(tmp_path)
    return lambda arguments: CliRunner().invoke(cli, f"embed-text colour {arguments}").output + caplog.text


@pytest.mark.parametrize(
    ("table", "lengths"),
    [
        ('{"qid": "s30-d52_0", "query": "rain"}\n{"qid": "007", "query": "a dog"}', {"qids30-d52_0": 4, "qid007": 5}),
        ('{"qid": "007", "query": "rain"}\n{"qid": 8.0, "query": "a dog"}', {"qid7": 4, "qid8": 5}),
        ('[{"qid": "12_3", "query": "rain"},\n {"qid": "1_23", "query": "a dog"}]', {"qid12_3": 4, "qid1_23": 5}),
        ("Validation\nQID;Query\nNA;sun, rain\n", {"qidNA": 9}),
    ],
)
def test_query_files_are_named_by_their_ids(table: str, lengths: dict[str, int], embed: Callable[[str], str]) -> None:
    Path("queries").write_text(table)
    embed("--queries queries")
    assert {file.stem: np.load(file)["pooler_output"][0] for file in Path("texts").glob("*.npz")} == lengths


@pytest.mark.parametrize(
    ("qid", "arguments", "message"),
    [
        ("a/b", "--queries q.csv", "line 2: the qid is part of a file name"),
        ("07", "--queries q.csv", "07 is saved as qid7.npz"),
        ("1", "--queries q.csv --normalize", "--normalize does not apply"),
        ("1", "q.csv", "its name is embedded"),
        ("1", "rain -o texts.npz", "written in the .npy format"),
    ],
)
def test_surprises_are_reported(qid: str, arguments: str, message: str, embed: Callable[[str], str]) -> None:
    Path("q.csv").write_text(f"qid,query\n{qid},rain\n")
    assert message in embed(arguments)


@pytest.mark.slow
def test_queries_become_the_files_that_qvhighlights_reads(tmp_path: Path) -> None:
    queries = {7: "A dog jumps over a fence.", 12: "rain"}
    (tmp_path / "val.jsonl").write_text("\n".join(json.dumps({"qid": n, "query": q}) for n, q in queries.items()))
    weights, folder = tmp_path / "clip.pth", tmp_path / "texts"
    torch.save(small_clip(), weights)
    given = ["embed-text", "clip", "--model", "custom", "--weights", str(weights)]
    given += ["--queries", str(tmp_path / "val.jsonl")]
    done = CliRunner().invoke(cli, [*given, "--output", str(folder)])
    assert done.output == f"{folder}: 2 files\n"
    projection = small_clip()["text_projection"].numpy()
    expected = embed_text("clip", list(queries.values()), model="custom", weights=weights)
    for number, embedding in zip(queries, expected, strict=True):
        with np.load(folder / f"qid{number}.npz") as found:
            tokens, pooled = found["last_hidden_state"], found["pooler_output"]
        assert tokens.shape == ({7: 9, 12: 3}[number], 64)  # begin, words and stop, end
        assert np.abs(pooled - embedding).max() < 1e-5 * np.abs(embedding).max()
        assert np.abs(tokens[-1] @ projection - embedding).max() < 1e-4 * np.abs(embedding).max()
    (tmp_path / "val.jsonl").write_text('{"text": "a dog"}')
    wrong = CliRunner().invoke(cli, given)
    assert 'line 1: expected {"qid": 1, "query": "a text"}' in wrong.output
