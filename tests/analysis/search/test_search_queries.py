"""Queries, the choice of feature, and the outputs of `search`, with a tiny random SigLIP and colored videos."""

import csv
import json
import shutil
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import torch
import transformers
from PIL import ExifTags, Image

from support.media.media_files import write_video
from support.models.random_checkpoints import SMALL, save_random, save_tokenizer
from support.outputs.viewer_run import fetch, fetch_when_indexed, serving, write_features
from support.running import run_cli
from support.warning_lists import get_warnings
from video_features import (
    OutputError,
    SettingsError,
    embed_text,
    extract,
    iter_features,
    load,
    open_index,
    read_segment_table,
    search,
)

pytestmark = pytest.mark.slow
COLORS = {"a": [(250, 0, 0), (0, 250, 0), (0, 0, 250)], "b": [(250, 250, 0), (0, 250, 250), (20, 20, 20)]}


def save_siglip(folder: Path, bias: float) -> Any:
    text = {**SMALL, "vocab_size": 9, "max_position_embeddings": 20, "bos_token_id": 1, "eos_token_id": 8}
    config = transformers.SiglipConfig(text_config=text, vision_config={**SMALL, "image_size": 32, "patch_size": 16})
    model = transformers.SiglipModel(config).eval()
    save_random(folder, model, transformers.SiglipImageProcessor(size={"height": 32, "width": 32}))
    model.logit_bias.data.fill_(bias)
    model.save_pretrained(folder)
    save_tokenizer(folder)
    return model


def index(folder: Path, checkpoint: str, output: str) -> None:
    settings = {"model": str(folder / checkpoint), "fps": 1, "device": "cpu", "runtime": "torch"}
    outcomes = extract(folder / "videos", "hf_image", output=folder / output, **settings)
    assert [outcome.status for outcome in outcomes] == ["done", "done"]


@pytest.fixture(scope="module")
def model(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Any]:
    """A folder with the checkpoint, the videos, which change color every second, and their features in `out`."""
    folder = tmp_path_factory.mktemp("search")
    (folder / "videos").mkdir()
    for name, colors in COLORS.items():
        frames = [np.full((32, 32, 3), color, np.uint8) for color in colors for _ in range(25)]
        write_video(folder / "videos" / f"{name}.mp4", frames)
    siglip = save_siglip(folder / "tiny", bias=-1)
    index(folder, "tiny", "out")
    return folder, siglip


@pytest.fixture(autouse=True)
def here(model: tuple[Path, Any], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    shutil.copytree(model[0] / "out", "out")
    Image.new("RGB", (50, 40), COLORS["b"][1]).save("cyan.png")


def search_output(*arguments: str) -> str:
    result = run_cli("search", *arguments)
    assert result.exit_code == 0, result.output
    return result.stdout


def places(hits: Any) -> list[tuple[str, float]]:
    return [(Path(hit.path).stem, hit.best_seconds) for hit in hits]


def test_scores_and_probabilities_are_those_of_transformers(model: tuple[Path, Any]) -> None:
    folder, siglip = model
    tokenizer = transformers.AutoTokenizer.from_pretrained(folder / "tiny")
    tokens = tokenizer(["a dog jumps"], padding="max_length", max_length=20, return_tensors="pt")["input_ids"]
    saved = torch.from_numpy(np.concatenate([features.embeddings for features in iter_features("out")]))
    with torch.inference_mode():
        scores = torch.cosine_similarity(saved, siglip.text_model(tokens).pooler_output).sort(descending=True)
        probabilities = torch.sigmoid(scores.values * siglip.logit_scale.exp() + siglip.logit_bias)
    hits = search("out", "a dog jumps", merge=False)
    assert places(hits) == [("ab"[step // 3], step % 3 + 0.5) for step in scores.indices.tolist()]
    assert [hit.score for hit in hits] == pytest.approx(scores.values.tolist(), abs=1e-5)
    assert [hit.probability for hit in hits] == pytest.approx(probabilities.tolist(), rel=1e-3)
    assert search("out", "a dog jumps", merge=False, min_probability=float(probabilities[1:3].mean())) == hits[:2]


def test_saved_output_selects_its_text_encoder(model: tuple[Path, Any]) -> None:
    folder, siglip = model
    tokenizer = transformers.AutoTokenizer.from_pretrained(folder / "tiny")
    tokens = tokenizer(["a dog jumps"], padding="max_length", max_length=20, return_tensors="pt")["input_ids"]
    with torch.inference_mode():
        expected = siglip.text_model(tokens).pooler_output.numpy()
    saved = open_index("out").outputs[0]
    np.testing.assert_allclose(embed_text(saved, "a dog jumps", output="query.npy"), expected, atol=1e-5)
    np.testing.assert_allclose(np.load("query.npy"), expected, atol=1e-5)
    with pytest.raises(SettingsError, match="its own settings, so normalize cannot be given"):
        embed_text(saved, "a dog jumps", normalize=True)
    with pytest.raises(SettingsError, match="save under another name"):
        embed_text(saved, "a dog jumps", output=saved.files[1])


def test_nothing_matches_an_improbable_text(model: tuple[Path, Any], caplog: pytest.LogCaptureFixture) -> None:
    save_siglip(model[0] / "doubtful", bias=-30)
    index(model[0], "doubtful", "doubtful_out")
    folder = model[0] / "doubtful_out"
    closest = search(folder, "rain", min_probability=0)
    assert closest and search(folder, image="cyan.png") and not caplog.text
    assert list(search(folder, "rain")) == list(closest) and 'nothing matches "rain"' in caplog.text
    assert not search(folder, "rain", min_probability=0.01) and "lower min_probability" in caplog.text
    with serving(folder) as address:
        assert fetch_when_indexed(address, "api/features/0/search?text=rain")["nothing_matches"]
    with serving(Path("out")) as address:
        assert not fetch_when_indexed(address, "api/features/0/search?text=rain")["nothing_matches"]


def test_images_and_moments_find_their_color(model: tuple[Path, Any]) -> None:
    image = Image.open("cyan.png").convert("RGB")
    assert places(search("out", image=["cyan.png", image, np.asarray(image)], top=1)) == [("b", 1.5)] * 3
    shutil.copy(model[0] / "videos" / "b.mp4", "a.mp4")  # not the a.mp4 that was extracted
    moments = ["a@2.2", f"{model[0]}/videos/a.mp4@1-2", "a.mp4@2-3", "a.mp4@0.4"]
    assert places(search("out", like=moments, top=1)) == [("a", 2.5), ("a", 1.5), ("b", 2.5), ("b", 0.5)]


def index_image(model: tuple[Path, Any], image: Image.Image, **settings: Any) -> None:
    image.save("wanted.png")
    (outcome,) = extract(
        "wanted.png", "hf_image", model=str(model[0] / "tiny"), output="stills", runtime="torch", **settings
    )
    assert outcome.status == "done"


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("case", ["16 bits", "10 bits", "transparent", "palette", "rotated"])
def test_query_image_is_read_with_the_settings_of_the_index(model: tuple[Path, Any], case: str) -> None:
    gray = np.random.default_rng(0).integers(0, 2, (4, 4), np.uint8).repeat(8, 0).repeat(8, 1) * 200
    wanted, settings = Image.fromarray(gray), dict[str, Any]()
    if case == "16 bits":
        Image.fromarray(gray.astype(np.uint16) * 257).save("query.png")
    elif case == "10 bits":
        Image.fromarray(gray.astype(np.uint16) * 4).save("query.png")
        settings = {"bit_depth": 10}
    elif case == "rotated":
        exif = Image.Exif()
        exif[ExifTags.Base.Orientation] = 3
        wanted.rotate(180).save("query.png", exif=exif)
    else:
        icon = Image.fromarray(np.dstack([np.zeros((32, 32, 3), np.uint8), gray]))
        (icon.quantize() if case == "palette" else icon).save("query.png")
        wanted, settings = Image.alpha_composite(Image.new("RGBA", icon.size, "red"), icon), {"background": "red"}
    index_image(model, wanted, **settings)
    tolerance = 2e-3 if case == "16 bits" else 1e-4  # FFmpeg may round to the next of the 256 levels
    with Image.open("query.png") as image:
        assert [hit.score for hit in search("stills", image=["query.png", image])] == pytest.approx(
            [1, 1], abs=tolerance
        )
    with serving(Path("stills")) as address:
        fetch_when_indexed(address, "api/features/0/search?text=rain")
        _, found, _ = fetch(address, "api/features/0/search", Path("query.png").read_bytes())
    assert found["spans"][0]["score"] == pytest.approx(1, abs=tolerance) and not found["warnings"]


def test_transparent_query_image_is_seen_over_gray(model: tuple[Path, Any]) -> None:
    icon = Image.new("RGBA", (32, 32))
    icon.paste((0, 0, 0, 255), (8, 8, 16, 24))
    icon.save("icon.png")
    index_image(model, Image.alpha_composite(Image.new("RGBA", icon.size, "gray"), icon))
    assert [hit.score for hit in search("stills", image=["icon.png", icon])] == pytest.approx([1, 1], abs=1e-4)


def test_nearly_black_query_image_is_refused() -> None:
    dark = Image.new("I;16", (32, 32), 4000)
    dark.save("dark.png")
    for image in ("dark.png", dark):  # search has no --bit-depth
        with pytest.raises(SettingsError, match=r"\(the 16-bit frames [^;]*\); convert the image to 8-bit RGB first$"):
            search("out", image=[image])
    with serving(Path("out")) as address:
        status, answer, _ = fetch(address, "api/features/0/search", Path("dark.png").read_bytes())
    assert status == 400 and "16-bit" in str(answer)


def test_video_is_not_a_query_image(model: tuple[Path, Any]) -> None:
    with pytest.raises(SettingsError, match="pass it as like"):
        search("out", image=model[0] / "videos" / "a.mp4")


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize("runtime", ["torch", "openvino"])
def test_text_beyond_the_context_is_reported(
    model: tuple[Path, Any], runtime: str, caplog: pytest.LogCaptureFixture
) -> None:
    """The model reads 20 tokens, two of which mark the start and the end."""
    pytest.importorskip(runtime)
    settings: dict[str, Any] = {"model": str(model[0] / "tiny"), "runtime": runtime, "device": "cpu"}
    embed_text("hf_image", "dog " * 18, **settings)
    assert get_warnings(caplog) == []
    embed_text("hf_image", ["rain", "dog " * 19], **settings)
    assert caplog.text.count("reads 20 tokens") == 1
    for count in (2, 3):  # the second time, the prompts' embeddings are cached
        load("hf_image", show_pred=True, pred_texts=["rain", "dog " * 19], **settings)
        assert caplog.text.count("reads 20 tokens") == count


def test_long_query_is_reported_in_every_search(caplog: pytest.LogCaptureFixture) -> None:
    for count in (1, 2):
        search("out", "dog " * 19)
        assert caplog.text.count("is truncated") == count
    with serving(Path("out")) as address:
        assert "truncated" in fetch_when_indexed(address, f"api/features/0/search?text={'dog+' * 19}")["warnings"][0]


@pytest.mark.parametrize(
    ("name", "content", "labels"),
    [
        ("q.txt", "\ufeffa dog\r\n\r\nrain, applause\r\n", ["a dog", "rain, applause"]),
        ("q.jsonl", '{"qid": 1, "query": "rain"}\n{"image": "cyan.png"}\n{"like": "a@1"}', ["rain", "cyan.png", "a@1"]),
        ("q.csv", 'note;query\n# 1;rain, applause\n2;"a" dog\n', ["rain, applause", "a dog"]),
        ("q.tsv", "query\n#rain, applause\n", ["#rain, applause"]),
        ("q.csv", 'Query,like\n"rain, applause",\n,b@0-2\n,\n', ["rain, applause", "b@0-2"]),
    ],
)
def test_queries_from_a_file(name: str, content: str, labels: list[str]) -> None:
    Path(name).write_bytes(content.encode())
    hits = json.loads(search_output("out", "jumps", "--queries", name, "--top", "1", "--json"))
    assert [hit["query"] for hit in hits] == ["jumps", *labels]


def test_table_json_saved_file_and_contact_sheet() -> None:
    options = ["--image", "cyan.png", "--like", "a@0", "--top", "1"]
    table = search_output("out", *options, "-o", "hits.csv", "--contact-sheet", "hits.png").splitlines()
    assert table[0] == "cyan.png" and table[1].split() == ["#", "video", "start", "end", "best", "score"]
    assert table[2].split()[1].endswith("b.mp4") and table[2].split()[2:4] == ["0:01.0", "0:02.0"]
    with Path("hits.csv").open() as file:
        assert [(row["query"], row["start_seconds"]) for row in csv.DictReader(file)] == [
            ("cyan.png", "1.0"),
            ("a@0", "0.0"),
        ]
    printed = json.loads(search_output("out", *options, "--json"))
    assert [(hit["path"], hit["end_seconds"]) for hit in printed] == [
        (row.path, row.end_seconds) for row in read_segment_table("hits.csv")
    ]
    sheet = Image.open("hits.png")
    for height, color in [(0.25, COLORS["b"][1]), (0.75, COLORS["a"][0])]:
        assert sheet.getpixel((sheet.width // 4, int(height * sheet.height))) == pytest.approx(color, abs=8)


def test_a_query_without_hits_is_named(caplog: pytest.LogCaptureFixture) -> None:
    assert [hit.query for hit in search("out", "rain", like="a@1", top=1, min_score=0.999)] == ["a@1"]
    assert caplog.messages == ['no hits for "rain"']


def test_contact_sheet_survives_a_missing_video(caplog: pytest.LogCaptureFixture) -> None:
    write_features(Path("other"), Path("gone.mp4").resolve(), "net", np.eye(4))
    search("other", like="gone@0", contact_sheet="hits.jpg")
    assert Image.open("hits.jpg").format == "JPEG" and "gone.mp4" in caplog.text


def test_hits_in_changed_or_missing_videos_are_reported(caplog: pytest.LogCaptureFixture) -> None:
    videos = [Path(f"{name}.mp4").resolve() for name in ("same", "edited", "gone")]
    for video, values in zip(videos, np.split(np.eye(6), 3), strict=True):
        video.write_bytes(b"video")
        write_features(Path("other"), video, "net", values, size_bytes=5, modified_ns=video.stat().st_mtime_ns)
    videos[1].write_bytes(b"another video")
    videos[2].unlink()
    assert search("other", like="same@0", top=1) and len(caplog.messages) == 1, "only hits are checked for changes"
    caplog.clear()
    search("other", like="same@0")
    missing, changed = caplog.messages
    assert missing.startswith(f"{videos[2]}: not found") and changed.startswith(f"{videos[1]}: changed")


def test_the_feature_that_fits_the_query_is_chosen(model: tuple[Path, Any]) -> None:
    video, out = model[0] / "videos" / "a.mp4", Path("out")
    for feature, width in {"shots": 2, "speech": 1, "quality": 8}.items():
        write_features(out, video, feature, np.ones((3, width), np.float32))
    assert places(search(out, like="a@1", top=1)) == [("a", 1.5)]
    write_features(out, video, "vggish", np.eye(4), sample_rate=16_000)
    write_features(out, video, "s3d", np.eye(8), settings={"stack_size": 64})
    assert search(out, "rain") and places(search(out, image="cyan.png", top=1)) == [("b", 1.5)]
    with pytest.raises(SettingsError, match=r'feature="tiny" or feature="s3d" or feature="vggish"$'):
        search(out, like="a@1")
    assert places(search(out, like="a@1", feature="s3d", top=1)) == [("a", 1.25)]
    with pytest.raises(SettingsError, match=r"no embeddings of 'speech'"):
        search(out, "rain", feature="speech")
    shutil.rmtree(out / "hf_image")
    with pytest.raises(SettingsError, match=r"none of its models \(s3d, vggish\) can embed a text"):
        search(out, "rain")
    for feature in ("s3d", "vggish"):
        shutil.rmtree(out / feature)
    with pytest.raises(SettingsError, match="only quality and shots and speech; use said="):
        search(out, "rain")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ({}, "nothing to search for"),
        ({"text": " "}, "non-empty strings"),
        ({"text": "cyan.png"}, "pass it as --image"),
        ({"text": "rain", "top": 0}, "top must be"),
        ({"text": "rain", "min_score": 30}, "min_score must be"),
        ({"text": "rain", "output": "hits.xyz"}, r"use one of .*\.csv"),
        ({"text": "rain", "contact_sheet": "hits.csv"}, r"\.jpg or \.png"),
        ({"image": "missing.png"}, "missing.png: no such file"),
        ({"image": "good.csv"}, "good.csv: the image cannot be read"),
        ({"image": "cyan.png", "min_probability": 0.5}, "use min_score"),
        ({"like": "a@50-60"}, "no embeddings from 50.00 s"),
        ({"like": "c@1"}, "no such file, nor a video .* a name like a.mp4"),
        ({"like": "a@1-2-3"}, "expected a time or a range"),
        ({"said": "rain"}, "has no transcripts; first run `video-features extract speech"),
        ({"queries": "bad.jsonl"}, "bad.jsonl, line 2: expected one of"),
        ({"queries": "array.json"}, "item 1: expected an object"),
        ({"queries": "headless.csv"}, "expected JSON, or a header"),
        ({"queries": "comma.csv"}, "line 2: 2 cells, but 1 columns"),
        ({"text": "good.csv"}, "pass it as --queries"),
        ({"queries": "good.csv", "output": "./good.csv"}, "is an input, and is never overwritten"),
        ({"image": "cyan.png", "contact_sheet": "cyan.png"}, "is an input, and is never overwritten"),
        ({"said": "rain", "min_probability": 0.5}, "use min_score"),
        ({"like": "a@50"}, "no embeddings at 50.00 s"),
    ],
)
def test_mistakes_are_explained(arguments: dict[str, Any], message: str) -> None:
    Path("bad.jsonl").write_text('{"query": "rain"}\n{"sentence": "rain"}\n')
    Path("array.json").write_text('["rain"]')
    for name, content in {"headless": "rain\nsun", "comma": "query\nrain, applause", "good": "query\nrain"}.items():
        Path(f"{name}.csv").write_text(content)
    with pytest.raises(SettingsError, match=message):
        search("out", **arguments)


def test_a_folder_of_videos_is_not_an_index(model: tuple[Path, Any]) -> None:
    with pytest.raises(OutputError, match="first run `video-features extract siglip"):
        search(model[0] / "videos", "rain")


def test_checkpoint_that_is_trained_further_replaces_the_cached_model(model: tuple[Path, Any], tmp_path: Path) -> None:
    """As in a notebook: save the model to the same folder, extract again, and search again."""
    shutil.copytree(model[0] / "videos", "videos")
    siglip = save_siglip(tmp_path / "tuned", bias=-1)
    tokenizer = transformers.AutoTokenizer.from_pretrained("tuned")
    tokens = tokenizer(["a dog jumps"], padding="max_length", max_length=20, return_tensors="pt")["input_ids"]
    for epoch in ("first", "second"):
        siglip.text_model.head.weight.data.neg_()
        siglip.vision_model.post_layernorm.weight.data.neg_()
        siglip.save_pretrained("tuned")
        index(tmp_path, "tuned", epoch)
        saved = torch.from_numpy(np.concatenate([features.embeddings for features in iter_features(epoch)]))
        with torch.inference_mode():
            best = torch.cosine_similarity(saved, siglip.text_model(tokens).pooler_output).max().item()
        assert search(epoch, "a dog jumps", min_probability=0)[0].score == pytest.approx(best, abs=1e-5)
        assert search(epoch, image="cyan.png")[0].score == pytest.approx(1, abs=1e-3)
