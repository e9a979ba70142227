"""Through the command, each file in examples/ equals its library in a plain loop, and resumes."""

import shutil
from fractions import Fraction
from pathlib import Path

import av
import numpy as np
import open_clip
import pytest
import torch
from doc_examples import run_examples, run_page
from PIL import Image, ImageDraw, ImageFont

import video_features as vf
from support.media.media_files import write_video
from support.models.hub_models import load_published
from support.models.random_checkpoints import SMALL, save_random
from support.running import run_cli

transformers = pytest.importorskip("transformers")

pytestmark = pytest.mark.slow
EXAMPLES = Path(__file__).parents[2] / "examples"
GUIDE = (EXAMPLES.parent / "docs" / "examples.md").read_text(encoding="utf-8")
DETR = "facebook/detr-resnet-50"
SLIDES = ["Gradient descent\nChoose a learning rate", "Convolutional layers\nShare their weights"]


@pytest.fixture(autouse=True)
def workdir(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_video(tmp_path / "blank.mp4", [np.full((96, 640, 3), 255, np.uint8)])


def decode(video):
    with av.open(str(video)) as container:
        return [frame.to_image() for frame in container.decode(video=0)]


def run_twice(example, video, *options):
    """Return the features of a video and of a blank video, after checking that a second run skips both."""
    arguments = ["extract", EXAMPLES / example, video, "blank.mp4", "--device", "cpu", "-o", "index", *options]
    for summary in ("2 done", "2 skipped"):
        result = run_cli(*arguments)
        assert result.exit_code == 0 and summary in result.output, result.output
    return [vf.load_features("index", video=name) for name in (Path(video).name, "blank.mp4")]


@torch.no_grad()
def detect(name, image, threshold):
    """Return the labels, the scores and the integer boxes (left, top, right, bottom) in an image."""
    model = transformers.AutoModelForObjectDetection.from_pretrained(name)
    processor = transformers.AutoImageProcessor.from_pretrained(name)
    outputs = model(**processor(image, return_tensors="pt"))
    (found,) = processor.post_process_object_detection(outputs, threshold, [(image.height, image.width)])
    labels = [model.config.id2label[label] for label in found["labels"].tolist()]
    return np.array(labels), found["scores"].numpy(), found["boxes"].int().numpy()


@pytest.fixture
def detr():
    try:
        transformers.AutoConfig.from_pretrained(DETR)
    except OSError as error:
        pytest.skip(f"{DETR} cannot be downloaded: {error}")
    return DETR


@pytest.fixture
def tiny_detector(tmp_path):
    """A random YOLOS that finds three people in any image."""
    config = transformers.YolosConfig(**SMALL, image_size=[32, 64], num_detection_tokens=3, id2label={0: "person"})
    processor = transformers.YolosImageProcessor(size={"height": 32, "width": 64})
    return save_random(tmp_path / "yolos", transformers.YolosForObjectDetection(config), processor)


@pytest.mark.long
@pytest.mark.downloads
def test_objects(bikes, detr):
    import open_clip

    features, blank = run_twice("objects.py", bikes, "--fps", 0.2)
    assert len(blank) == 0
    clip, _, preprocess = open_clip.create_model_and_transforms("ViT-B-32-quickgelu", "openai")
    frames = decode(bikes)
    for start, frame in [(0, frames[62]), (5, frames[187])]:  # at 2.5 and 7.5 s
        labels, scores, boxes = detect(detr, frame, 0.7)
        boxes = boxes.clip(0, frame.size * 2)
        saved = features[np.flatnonzero(features.start_seconds == start)]
        assert saved.texts == labels.tolist() and saved["box"].tolist() == boxes.tolist()
        np.testing.assert_allclose(saved["score"], scores, atol=1e-4)
        crops = [preprocess(pad_to_square(frame.crop(box))) for box in boxes.tolist()]
        with torch.no_grad():
            np.testing.assert_allclose(saved["embedding"], clip.eval().encode_image(torch.stack(crops)), atol=1e-3)
    (hit,) = vf.search("index", "a bicycle", feature=EXAMPLES / "objects.py", top=1)
    assert hit.text == features.texts[hit.step] == "bicycle"


def pad_to_square(image):
    side = max(image.size)
    square = Image.new("RGB", (side, side))
    square.paste(image, ((side - image.width) // 2, (side - image.height) // 2))
    return square


@pytest.mark.sample(ci=1)
@pytest.mark.parametrize(
    ("fixture", "threshold", "people_in_blank"),
    [("tiny_detector", 0, 3), pytest.param("detr", 0.7, 0, marks=[pytest.mark.downloads, pytest.mark.sweep])],
)
def test_poses(fixture, threshold, people_in_blank, bikes, tmp_path, request):
    detector = request.getfixturevalue(fixture)
    backbone = transformers.VitPoseBackboneConfig(
        hidden_size=24, num_hidden_layers=1, num_attention_heads=2, out_indices=[1]
    )
    model = transformers.VitPoseForPoseEstimation(transformers.VitPoseConfig(backbone_config=backbone, num_labels=17))
    processor = transformers.VitPoseImageProcessor()
    estimator = save_random(tmp_path / "vitpose", model.eval(), processor)
    options = ["--detector", detector, "--estimator", estimator, "--threshold", threshold, "--fps", 0.2]
    features, blank = run_twice("poses.py", bikes, *options)
    assert len(blank) == people_in_blank
    frames = decode(bikes)
    starts, poses = [], []
    for start, frame in [(0, frames[62]), (5, frames[187])]:
        labels, _, boxes = detect(detector, frame, threshold)
        boxes[:, 2:] -= boxes[:, :2]
        for box in boxes[labels == "person"].tolist():
            with torch.no_grad():
                outputs = model(**processor(frame, boxes=[[box]], return_tensors="pt"))
            poses += processor.post_process_pose_estimation(outputs, boxes=[[box]])[0]
            starts.append(start)
    assert starts and features.start_seconds.tolist() == starts
    np.testing.assert_allclose(features["keypoints"], [pose["keypoints"] for pose in poses], atol=0.01)
    np.testing.assert_allclose(features["keypoint_scores"], [pose["scores"] for pose in poses], atol=1e-4)


def render_slide(text):
    image = Image.new("RGB", (480, 360), "white")
    ImageDraw.Draw(image).text((30, 80), text, fill="navy", font=ImageFont.load_default(36), spacing=40)
    return np.array(image)


@pytest.mark.long
def test_on_screen_text(tmp_path):
    rapidocr = pytest.importorskip("rapidocr")
    first, second = SLIDES
    slides = [render_slide(text) for text in (first, first, second, "", second)]
    lecture = write_video(tmp_path / "lecture.mp4", slides, fps=Fraction(1))
    features, blank = run_twice("on_screen_text.py", lecture)
    assert len(blank) == 0
    engine = rapidocr.RapidOCR()
    assert (
        features.texts == ["\n".join(engine(frame).txts) for frame in decode(lecture)[::2]] == [first, second, second]
    )
    hits = vf.search("index", said=["learning rate", "share their weights"])
    assert [(hit.start_seconds, hit.end_seconds) for hit in hits] == [(0, 2), (2, 3), (4, 5)]


@pytest.fixture
def tiny_qwen(tmp_path):
    """A random Qwen3-VL, which sentence-transformers gives a pooling layer."""
    from tokenizers import Tokenizer, models, pre_tokenizers

    special = ["<pad>", "<|vision_start|>", "<|vision_end|>", "<|image_pad|>", "<|video_pad|>"]
    words = [*special, "<unk>", "a", "bicycle", *"0123456789"]
    backend = Tokenizer(models.WordLevel({word: index for index, word in enumerate(words)}, unk_token="<unk>"))
    backend.pre_tokenizer = pre_tokenizers.Whitespace()
    backend.add_special_tokens(special)
    template = (
        "{% for message in messages %}{% for part in message['content'] %}{% if part['type'] == 'video' %}"
        "<|vision_start|><|video_pad|><|vision_end|>{% else %}{{ part['text'] }}{% endif %}{% endfor %}{% endfor %}"
    )
    processor = transformers.Qwen3VLProcessor(
        image_processor=transformers.Qwen2VLImageProcessor(patch_size=16),
        tokenizer=transformers.PreTrainedTokenizerFast(tokenizer_object=backend, pad_token="<pad>"),
        video_processor=transformers.Qwen3VLVideoProcessor(),
        chat_template=template,
    )
    rope = {"rope_type": "default", "rope_theta": 10_000.0, "mrope_section": [2, 2, 2]}
    vision = {"hidden_size": 32, "intermediate_size": 32, "out_hidden_size": 24, "deepstack_visual_indexes": [0]}
    config = transformers.Qwen3VLConfig(
        text_config={
            **SMALL,
            "vocab_size": len(words),
            "num_key_value_heads": 2,
            "head_dim": 12,
            "rope_parameters": rope,
        },
        vision_config={**vision, "depth": 1, "num_heads": 2},
        vision_start_token_id=1,
        vision_end_token_id=2,
        image_token_id=3,
        video_token_id=4,
    )
    return save_random(tmp_path / "qwen", transformers.Qwen3VLModel(config), processor)


def test_any_encoder(tiny_qwen, bikes, caplog):
    library = pytest.importorskip("sentence_transformers")
    features, blank = run_twice("any_encoder.py", bikes, "--model", tiny_qwen, "--clip-seconds", 5, "--clip-frames", 2)
    assert len(blank) == 1
    model = library.SentenceTransformer(str(tiny_qwen), device="cpu")
    frames = np.stack(decode(bikes))
    expected = []
    for indices in ([31, 93], [156, 218]):  # at 1.25, 3.75, 6.25 and 8.75 s
        metadata = {"fps": 0.4, "total_num_frames": 2, "frames_indices": [0, 1]}
        clip = {"array": frames[indices], "video_metadata": metadata}
        expected.append(model.encode(clip, processing_kwargs={"video": {"do_sample_frames": False}}))
    np.testing.assert_allclose(features.embeddings, expected, atol=1e-5)
    caplog.clear()
    hits = vf.search("index", "a bicycle", feature=EXAMPLES / "any_encoder.py", merge=False)
    scores = {hit.start_seconds: hit.score for hit in hits if hit.path.endswith("bikes.mp4")}
    similarities = model.similarity(model.encode_query("a bicycle"), np.stack(expected))[0]
    np.testing.assert_allclose([scores[0], scores[5]], similarities, atol=1e-4)
    assert [record.message for record in caplog.records if record.name.startswith("video_features")] == []


@pytest.mark.long
@pytest.mark.downloads
def test_aesthetic(carphone):
    load_published("clip", "ViT-B/32")
    head = torch.nn.Linear(512, 1)
    torch.nn.init.normal_(head.weight)
    torch.save(head.state_dict(), "head.pth")
    features, _ = run_twice("aesthetic.py", carphone, "--weights", "head.pth", "--fps", 0.5, "--as-stored")
    clip, _, preprocess = open_clip.create_model_and_transforms("ViT-B-32-quickgelu", pretrained="openai")
    frames = decode(carphone)
    with torch.no_grad():
        images = torch.stack([preprocess(frames[index]) for index in (29, 89)])  # at 1 s and 3.002 s
        expected = head(clip.eval().encode_image(images, normalize=True))[:, 0]
    np.testing.assert_allclose(features["aesthetic"], expected, atol=1e-3)
    (row,) = [row for row in vf.table("index") if "carphone" in row.path]
    assert row.aesthetic == pytest.approx(float(expected.mean()), abs=2e-3)


@pytest.mark.long
@pytest.mark.downloads
def test_guide(bikes, detr, tmp_path, capsys):
    shutil.copytree(EXAMPLES, "examples")
    shutil.copy(bikes, "bikes.mp4")
    Path("videos").mkdir()
    write_video(tmp_path / "video.mp4", [render_slide(SLIDES[0])], fps=Fraction(1))
    shutil.copy("video.mp4", "videos")
    before_ocr, from_ocr = GUIDE.split("\n## On-screen text\n")

    session = run_page(before_ocr, tmp_path)
    assert session["hit"].text == "bicycle" and session["box"].shape == (4,)

    pytest.importorskip("rapidocr")
    capsys.readouterr()
    run_examples(from_ocr, tmp_path, session)
    assert "video.mp4" in capsys.readouterr().out
