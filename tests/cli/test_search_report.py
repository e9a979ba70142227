"""What `search --queries` prints."""

from pathlib import Path

from support.outputs.viewer_run import run, text_encoder
from support.running import run_cli, run_in_terminal
from video_features import read_segment_table

__all__ = ["run", "text_encoder"]


def test_terminal_gets_only_the_first_queries_of_saved_hits(run, text_encoder, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("queries.txt").write_text("\n".join("12345"))
    command = ["search", str(run), "--queries", "queries.txt", "--top", "1"]
    lines = run_in_terminal(*command, "-o", "hits.csv").lines
    assert [line for line in lines if line.isdigit()] == ["1", "2", "3"]
    assert "… (the first 3 of 5 queries with hits)" in lines
    assert len(read_segment_table("hits.csv")) == 5
    assert "5" in run_in_terminal(*command).lines
    assert "5" in run_cli(*command, "-o", "piped.csv").stdout.splitlines()
