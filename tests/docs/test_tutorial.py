"""The tutorial works from an empty folder with CLIP's published weights, and prints what it shows. Skipped offline."""

import re
from pathlib import Path
from typing import Any

import av
import pytest
from doc_examples import BLOCK, SHOWN_FAILURE, commands

from support.outputs.viewer_run import fetch_when_indexed, serving
from support.running import run_in_terminal
from video_features import WeightsError, load, read_segment_table

pytestmark = [pytest.mark.slow, pytest.mark.downloads]

TUTORIAL = Path(__file__).parents[2] / "docs" / "tutorial.md"
# The lines of a command's output that depend neither on the machine nor on rounding.
STABLE_LINE = re.compile(
    r"^(?:\d+ done.* failed|(?:Error:|  - \d+ outputs|videos:|hits\.csv:|Saved|  clip).*)", flags=re.MULTILINE
)
LAST_SHOTS_SECONDS = 7.48  # in bikes.mp4, the bicycle leans against a wall from here on (model-labelled)


@pytest.mark.long
def test_tutorial(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    try:
        load("clip", device="cpu", runtime="torch")
    except WeightsError as error:
        if "could not be downloaded" not in str(error):
            raise
        pytest.skip(str(error))
    monkeypatch.chdir(tmp_path)

    session: dict[str, Any] = {}
    for language, text in BLOCK.findall(TUTORIAL.read_text(encoding="utf-8")):
        if language == "python":
            exec(text, session)
            continue
        command, _, shown = text.removeprefix("$ ").partition("\n")
        ((_, name, *arguments),) = commands(command)
        if name == "view":  # the command serves until it is interrupted
            with serving(tmp_path / arguments[0]) as address:
                found = fetch_when_indexed(address, "api/features/0/search?text=a+cartoon+rabbit")
            assert found["spans"][0]["name"] == "bigbuckbunny.mp4"
            continue
        screen = run_in_terminal(name, *arguments)
        output = "\n".join(screen.lines).replace("\\", "/")
        assert screen.exit_code == (1 if SHOWN_FAILURE.search(shown) else 0), output
        expected = STABLE_LINE.findall(shown)
        assert expected and STABLE_LINE.findall(output) == expected

    assert "(10, 512)" in capsys.readouterr().out.splitlines()  # 250 frames at 25 fps
    assert Path(session["hit"].path).name == "bigbuckbunny.mp4"
    (hit,) = read_segment_table("hits.csv")
    assert Path(hit.path).name == "bikes.mp4" and hit.start_seconds >= LAST_SHOTS_SECONDS
    (clip,) = Path("clips").glob("*.mp4")
    with av.open(str(clip)) as container:
        assert container.streams.video[0].frames == 25 * (hit.end_seconds - hit.start_seconds)
