"""Published SigLIP weights find real footage from the shell, from Python and in the viewer. Skipped offline."""

import json
import re
import shutil
from collections.abc import Sequence
from itertools import islice
from pathlib import Path
from urllib.parse import quote

import av
import pytest
from click.testing import CliRunner

from support.media.media_files import write_video
from support.outputs.viewer_run import fetch_when_indexed, serving
from video_features import SettingsError, WeightsError, extract, search
from video_features.cli.demo import packaged_video
from video_features.cli.main import cli

pytestmark = [pytest.mark.slow, pytest.mark.downloads]

# Each video is two seconds of one shot, or less: the footage and its range of frames.
SHOTS = {
    "bus": ("bikes", 0, 30),
    "taxi": ("bikes", 45, 76),
    "cyclist": ("bikes", 105, 137),
    "railing": ("bikes", 138, 187),
    "wall": ("bikes", 190, 240),
    "bunny": ("bigbuckbunny", 50, 100),
    "car": ("carphone_pristine", 0, 50),
}
SENTENCES = {  # model-labelled
    "the roof of a white bus seen from above": "bus",
    "a taxi sign on top of a car": "taxi",
    "a cyclist with a helmet waits in traffic": "cyclist",
    "a green metal railing in front of a city street": "railing",
    "a bicycle leans against an old wall": "wall",
    "a cobblestone sidewalk with a bollard": "wall",
    "a big cartoon rabbit": "bunny",
    "an animated meadow with a burrow under a tree": "bunny",
    "a man with a bow tie talks in a car": "car",
    "a passenger in a suit next to a car window": "car",
}
EVERY = 6  # of the sentences, for the interfaces other than Python


@pytest.fixture(scope="module")
def index(tmp_path_factory: pytest.TempPathFactory) -> Path:
    videos, out = tmp_path_factory.mktemp("videos"), tmp_path_factory.mktemp("index")
    for name, (footage, first, stop) in SHOTS.items():
        with av.open(str(packaged_video(footage))) as container:
            frames = islice(container.decode(video=0), first, stop)
            write_video(
                videos / f"{name}.mp4", [frame.to_ndarray(width=320, height=224, format="rgb24") for frame in frames]
            )
    settings = {"model": "google/siglip-base-patch16-224", "device": "cpu", "runtime": "torch"}
    try:
        outcomes = list(extract(videos, "hf_image", fps=1, output=out, **settings))
    except WeightsError as error:
        if "could not be downloaded" not in str(error):
            raise
        pytest.skip(str(error))
    assert {outcome.status for outcome in outcomes} == {"done"}
    return out


def count_correct(paths: Sequence[str]) -> int:
    return sum(Path(path).stem == name for path, name in zip(paths, SENTENCES.values(), strict=True))


@pytest.mark.long
def test_sentences_find_their_video_first_in_all_interfaces(index: Path) -> None:
    in_python = [hit.path for hit in search(index, list(SENTENCES), top=1)]
    some = list(SENTENCES)[::EVERY]
    printed = CliRunner().invoke(cli, ["search", str(index), *some, "--top", "1", "--json"]).stdout
    with serving(index) as address:
        found = [fetch_when_indexed(address, f"api/features/0/search?text={quote(text)}") for text in some]
    assert count_correct(in_python) >= 9
    assert [hit["path"] for hit in json.loads(printed)] == in_python[::EVERY]
    assert [response["spans"][0]["name"] for response in found] == [Path(path).name for path in in_python[::EVERY]]


def test_other_weights_than_during_extraction_are_refused(
    index: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    assert search(index, "a taxi") and not caplog.text
    for sidecar in Path(shutil.copytree(index, tmp_path / "old")).rglob("*_hf_image.json"):
        sidecar.write_text(re.sub(r'"sha256": "\w+"', '"sha256": "0123"', sidecar.read_text()))
    with pytest.raises(SettingsError, match="other weights than during extraction"):
        search(tmp_path / "old", "a taxi")


def test_absent_things_match_nothing(index: Path, caplog: pytest.LogCaptureFixture) -> None:
    search(index, ["a submarine under the ice", "a chef slices onions", "an elephant at a waterhole"])
    assert caplog.text.count("nothing matches") == 3


def test_single_words_find_what_is_visible(index: Path) -> None:
    hits = search(index, ["face", "cartoon", "helmet"], top=1)
    assert [Path(hit.path).stem for hit in hits] == ["car", "bunny", "cyclist"]
