"""What `caption` and `ask` send to a tiny SmolVLM, and what they make of its replies."""

import gc
import json
import pickle
import shutil
import weakref
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from fractions import Fraction
from functools import wraps
from itertools import cycle
from pathlib import Path
from typing import NamedTuple

import av
import numpy as np
import pytest
import torch
from PIL import Image
from torch.nn.modules.module import register_module_forward_hook

from plugins.dictation import dictate
from support.media.media_files import write_audio, write_video
from support.media.synthetic_footage import photo
from support.media.transcripts import dictation  # noqa: F401
from support.models import tiny_hf_image, tiny_vlm
from support.models.tiny_vlm import NOISE, NOISE_FPS, QUESTIONS, PlainScript, transformers, write_noise
from support.running import check_line, extract_all, extract_as_planned
from support.warning_lists import assert_warnings, get_warnings
from video_features import OutputError, SettingsError, Video, VideoFeaturesError, WeightsError, load, load_features
from video_features.cli.runs.config import load_config_file

checkpoint, hf_image = tiny_vlm.checkpoint, tiny_hf_image.checkpoint
slow = pytest.mark.slow

END = "<end_of_utterance>"
DARK = {"dark": QUESTIONS["dark"]}


@pytest.fixture(autouse=True)
def workdir(checkpoint, tmp_path, monkeypatch):
    """A folder with the model `tiny`, and the video `a.mov`."""
    monkeypatch.chdir(tmp_path)
    shutil.copytree(checkpoint("smolvlm"), "tiny")
    write_noise(Path("a.mov"))


class SentClip(NamedTuple):
    frames: np.ndarray
    seconds: list[float]
    duration: float
    prompt: str

    @property
    def indices(self) -> list[int]:
        """The position of each frame in `NOISE`."""
        return [int(np.abs(NOISE - frame.astype(int)).sum(axis=(1, 2, 3)).argmin()) for frame in self.frames]


@pytest.fixture
def sent(monkeypatch) -> list[SentClip]:
    """The clips that transformers' processor gets."""
    clips, process = [], transformers.SmolVLMProcessor.__call__

    @wraps(process)
    def record(self, *, text, videos, video_metadata, **options):
        metadata = video_metadata[0][0]
        seconds = [index / metadata["fps"] for index in metadata["frames_indices"]]
        clips.append(SentClip(videos[0][0], seconds, metadata["duration"], text[0]))
        return process(self, text=text, videos=videos, video_metadata=video_metadata, **options)

    monkeypatch.setattr(transformers.SmolVLMProcessor, "__call__", record)
    return clips


@pytest.fixture
def script(workdir) -> Iterator[Callable[..., None]]:
    """A function that dictates the model's next tokens, in a cycle. Each is a token, or {token: probability}."""
    vocabulary = transformers.AutoTokenizer.from_pretrained("tiny").get_vocab()

    def set_tokens(*tokens: str | dict[str, float]) -> None:
        steps = cycle({token: 1.0} if isinstance(token, str) else token for token in tokens)

        def replace_logits(module, inputs, logits):
            if getattr(module, "out_features", None) == len(vocabulary):
                logits.fill_(-1e4)
                for token, probability in next(steps).items():
                    logits[..., vocabulary[token]] = np.log(probability)

        hooks.enter_context(register_module_forward_hook(replace_logits))

    with ExitStack() as hooks:
        yield set_tokens


def caption(video="a.mov", **settings):
    return load("caption", model="tiny", device="cpu", **{"max_tokens": 3, **settings}).extract(video)


def ask(video="a.mov", questions=DARK, **settings):
    return load("ask", model="tiny", device="cpu", questions=questions, **settings).extract(video)


def list_spans(features):
    return np.c_[features.start_seconds, features.end_seconds].round(3).tolist()


def edit_json(path: str, **values) -> None:
    Path(path).write_text(json.dumps({**json.loads(Path(path).read_text()), **values}))


# Frame k of a.mov is displayed at k / 5 s. {case: (settings, [(step, window, frames)])}
STEPS = {
    "default": ({"stack_size": 8}, [([0, 5], [0, 5], [1, 4, 7, 10, 14, 17, 20, 23])]),
    "every": ({"every": "2s"}, [([0, 2], [0, 2], [2, 7]), ([2, 4], [2, 4], [12, 17]), ([4, 5], [4, 5], [21, 23])]),
    "steps": ({"steps": 2}, [([0, 2.5], [0, 2.5], [3, 9]), ([2.5, 5], [2.5, 5], [15, 21])]),
    "window": ({"window": "1s", "anchor": "center"}, [([0, 5], [2, 3], [11, 13])]),
    "short window": ({"window": "0.6s", "stack_size": 8}, [([0, 5], [0, 0.6], [0, 1, 2])]),
    "segments": ({"segments": "ranges.csv"}, [([1, 2], [1, 2], [6, 8]), ([3, 5], [3, 5], [17, 22])]),
    "steps of segments": (
        {"segments": "ranges.csv", "every": "1s"},
        [([1, 2], [1, 2], [6, 8]), ([3, 4], [3, 4], [16, 18]), ([4, 5], [4, 5], [21, 23])],
    ),
}


@pytest.mark.sample(quick=["every"])
@pytest.mark.parametrize("case", STEPS)
def test_frames_and_times_of_each_step(case, sent):
    settings, expected = STEPS[case]
    Path("ranges.csv").write_text("path,start_seconds,end_seconds\na.mov,1,2\na.mov,3,5\n")
    features = extract_as_planned("caption", "a.mov", model="tiny", max_tokens=1, **{"stack_size": 2, **settings})
    assert list_spans(features) == [step for step, _, _ in expected] and len(features.texts) == len(expected)
    assert [clip.indices for clip in sent] == [indices for _, _, indices in expected]
    for clip, (_, (start, end), indices) in zip(sent, expected, strict=True):
        assert np.array_equal(clip.frames, NOISE[indices])
        assert clip.seconds == pytest.approx([index / NOISE_FPS - start for index in indices])
        assert clip.duration == pytest.approx(end - start)


@slow
def test_listed_range_is_one_step(sent):
    features = ask(Video("a.mov", start_seconds=3, end_seconds=5), stack_size=2)
    assert list_spans(features) == [[3, 5]]
    assert [(clip.indices, clip.seconds, clip.duration) for clip in sent] == [([17, 22], [0.4, 1.4], 2)]


@slow
def test_variable_frame_rate_keeps_true_times(sent):
    ticks = [0, 1, 2, 9, 10, 11]
    options = {"fps": Fraction(1), "pts": ticks.__getitem__, "codec": "png", "pix_fmt": "rgb24"}
    ask(write_video(Path("gap.mov"), NOISE[:6], **options), stack_size=4)  # at 1.5, 4.5, 7.5 and 10.5 s
    assert [(clip.indices, clip.seconds) for clip in sent] == [([1, 2, 4], [1, 2, 10])]


@slow
def test_photo_is_sent_once(sent):
    Image.fromarray(NOISE[3]).save("photo.png")
    assert len(caption("photo.png").texts) == 1
    assert [(clip.indices, clip.seconds) for clip in sent] == [([3], [0])]


@slow
def test_each_shot_is_one_step(sent):
    photos = [np.asarray(photo(name).resize((64, 48))) for name in ("bikes", "bigbuckbunny")]
    write_video(Path("film.mp4"), [photos[0]] * 20 + [photos[1]] * 25)
    check_line("extract caption film.mp4 --model tiny --segments shots --max-tokens 1 --stack-size 1 -o out")
    assert list_spans(load_features("out", feature="caption")) == [[0, 0.8], [0.8, 1.8]]
    assert [(clip.seconds, clip.duration) for clip in sent] == [([0.4], 0.8), ([0.48], 1)]
    assert np.abs(np.subtract([clip.frames[0] for clip in sent], photos, dtype=int)).mean() < 8


@slow
@pytest.mark.usefixtures("dictation")
def test_sentence_gets_its_caption_and_not_its_words(script, sent):
    script("O", "K", END)
    write_audio(Path("talk.mkv"), dictate(["Hello,", "world.", "Good", "bye!"]), pictures=[NOISE[0]] * 50)
    check_line("extract caption talk.mkv --model tiny --segments sentences -o out")
    features = load_features("out", feature="caption")
    assert list(features.texts) == ["OK", "OK"] and list_spans(features) == [[0, 1], [1, 2]]


@slow
def test_frame_size_may_change(sent):
    for name, size in [("small.ts", (32, 48)), ("large.ts", (64, 64))]:
        frames = np.full((25, *size, 3), size[0] * 3, np.uint8)
        write_video(Path(name), frames, pts=lambda k, start=25 * (size[0] == 64): start + k)
    Path("both.ts").write_bytes(Path("small.ts").read_bytes() + Path("large.ts").read_bytes())
    caption("both.ts", stack_size=2)
    assert sent[0].frames.mean(axis=(1, 2, 3)) == pytest.approx([96, 192], abs=3)


@slow
def test_colors_follow_the_tag(sent):
    with av.open("red.mkv", "w") as container:
        stream = container.add_stream("ffv1", rate=5, width=32, height=32, pix_fmt="yuv444p")
        stream.codec_context.colorspace = 1  # BT.709, in which red is (63, 102, 240)
        planes = np.broadcast_to(np.uint8([63, 102, 240])[:, None, None], (3, 32, 32))
        frame = av.VideoFrame.from_ndarray(planes.copy(), format="yuv444p")
        frame.colorspace = 1
        container.mux([*stream.encode(frame), *stream.encode()])
    caption("red.mkv")
    assert sent[0].frames[0, 0, 0].tolist() == pytest.approx([255, 0, 0], abs=2)


@slow
@pytest.mark.parametrize(("settings", "shape"), [({}, (192, 768)), ({"max_side": 100}, (25, 100))])
def test_large_frames_are_shrunk(settings, shape, sent):
    Image.new("RGB", (1600, 400)).save("wide.png")
    caption("wide.png", **settings)
    assert sent[0].frames.shape == (1, *shape, 3)


def test_probability_is_the_share_of_yes_in_all_spellings(script, sent, caplog):
    script(
        {"Yes": 0.1, "yes": 0.2, "ĠYes": 0.05, "Ġyes": 0.25, "No": 0.1, "no": 0.05, "ĠNo": 0.03, "Ġno": 0.02, "A": 0.2}
    )
    assert ask().measures["dark"] == pytest.approx([0.6 / 0.8])
    assert f"<video>Is it dark? Answer yes or no.{END}" in sent[0].prompt
    assert_warnings(get_warnings(caplog))


@slow
@pytest.mark.parametrize(("tokens", "warning"), [({"Yes": 0.1, "No": 0.3, "A": 0.6}, "only 40%"), ("A", "only 0%")])
def test_other_replies_give_nan_and_warn_once(tokens, warning, script, caplog):
    script(tokens)
    write_noise(Path("b.mov"), NOISE[::-1])
    check_line("extract ask a.mov b.mov --model tiny --steps 2 --questions.what 'Name it.' -o out")
    assert_warnings(get_warnings(caplog), warning)
    assert "questions.what" in caplog.text
    np.testing.assert_allclose(load_features("out", video="a.mov").measures["what"], [np.nan] * 2)


@pytest.mark.sample(quick=1)
@pytest.mark.parametrize(
    ("tokens", "text", "warnings"),
    [
        (["Ġ", "H", "i", END], "Hi", []),
        (["a", "b", "c", "d", "e", END], "abcde", []),
        (["a"], "aaaaaa", ["1 caption is cut off at max_tokens"]),
        (["<think>", "a", "</think>", "Ċ", "b", END], "b", []),
        (["a", "</think>", "b", END], "b", []),
        (["<think>", "a"], "", ["cut off"]),
        ([END], "", ["a caption is empty"]),
    ],
)
def test_reply_becomes_a_caption(tokens, text, warnings, script, caplog):
    script(*tokens)
    features = caption(max_tokens=6)
    assert list(features.texts) == [text]
    assert features.measures["caption_truncated"].tolist() == [END not in tokens]
    assert_warnings(get_warnings(caplog), *warnings)


@slow
@pytest.mark.parametrize("end", [END, "<|im_end|>"])
def test_reply_ends_at_the_token_of_the_tokenizer_or_the_config(end, script):
    config_token = transformers.AutoTokenizer.from_pretrained("tiny").convert_tokens_to_ids("<|im_end|>")
    edit_json("tiny/generation_config.json", eos_token_id=config_token)
    script("a", end, "b")
    assert list(caption().texts) == ["a"]


@slow
def test_generation_config_cannot_change_the_search_or_the_form_of_the_result():
    expected = caption().texts
    options = {"do_sample": True, "temperature": 9.0, "num_beams": 2, "num_return_sequences": 2}
    edit_json("tiny/generation_config.json", return_dict_in_generate=True, **options)
    assert caption().texts == expected


@slow
def test_cut_off_captions_are_counted_in_one_warning(script, caplog):
    script("a")
    write_noise(Path("b.mov"), NOISE[::-1])
    check_line("extract caption a.mov b.mov --model tiny --max-tokens 2 --steps 2 -o out")
    assert_warnings(get_warnings(caplog), "4 captions are cut off at max_tokens")
    check_line("table out -o rows.csv")
    assert "caption_truncated" in Path("rows.csv").read_text().splitlines()[0]


@slow
@pytest.mark.parametrize(("options", "warnings"), [("--stack-size 2", ["12 s apart"]), ("--stack-size 3", [])])
def test_sparse_frames_warn_once(options, warnings, script, caplog):
    script("a", END)
    for name, frames in [("b.mov", NOISE), ("c.mov", NOISE[::-1])]:
        write_video(Path(name), frames, fps=Fraction(1), codec="png", pix_fmt="rgb24")
    check_line(f"extract caption b.mov c.mov --model tiny {options} -o out")
    assert_warnings(get_warnings(caplog), *warnings)
    assert all("shots" in line and "every" in line for line in get_warnings(caplog))


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("caption,speech --prompt Hi", "give --caption.prompt or --speech.prompt"),
        ("ask --model tiny", "needs a question; give --questions.indoors"),
        ("ask --model tiny --questions 'Is it?'", "needs a name for each question"),
        ("ask --model tiny --questions.path 'Is it?'", "cannot be the name of a table's column"),
        ("ask --model tiny --questions.1st 'Is it?'", "cannot be the name of a table's column"),
        ("ask --model tiny --questions.a 'Is it?' --questions.A 'Or?'", "two questions are named"),
        ("ask --model tiny --questions.a 'Is <image> dark?'", "<image> in the prompt as a control token"),
        ("caption --model tiny --prompt 'Describe <video>'", "<video> in the prompt as a control token"),
        ("caption --model tiny --questions.a 'Is it?'", "is a setting of ask"),
        ("caption --model tiny --fps 1", "spreads --stack-size frames"),
        ("caption --model tiny --per shot", "--segments shots"),
        ("caption --model tiny --resize 100", "--max-side"),
        ("caption --model tiny --max-tokens 0", "--max-tokens"),
    ],
)
def test_refusals(arguments, message):
    assert message in " ".join(check_line(f"extract {arguments} a.mov -o out", exit_code=2).split())
    assert not Path("out/caption").exists() and not Path("out/ask").exists()


@pytest.mark.parametrize("text", [" ", None, True])
def test_question_must_be_a_text(text):
    with pytest.raises(SettingsError, match="must be a question"):
        load("ask", questions={"dark": text})


@pytest.mark.parametrize(
    ("line", "is_setting"),
    [
        ("max_side: 512", True),
        ("max-side: 512", True),
        ("fast: true", True),
        ("precision: bf16", True),
        ("every: 2s", True),
        ("model: owner/name", True),
        ("device: cuda:0", True),
        ("cat: yes", False),
        ("cat: 0.5", False),
        ("cat: 2026-12-21", False),
    ],
)
def test_question_in_a_config_must_be_a_text(line, is_setting):
    Path("run.yaml").write_text(f"feature: ask\nask:\n  questions:\n    dog: Is there a dog?\n    {line}\n")
    output = check_line("extract --config run.yaml a.mov --model tiny --dry-run", exit_code=2)
    assert f"must be a question, got {line.partition(': ')[2]}" in output
    assert ("indent it" in output) == is_setting


@pytest.mark.parametrize("line", ["extract --recipe run.yaml a.mov", "config=run.yaml video_paths=a.mov"])
def test_setting_among_questions_is_refused_wherever_the_file_is_read(line):
    Path("run.yaml").write_text("feature: ask\nmodel_name: tiny\nquestions:\n  max_side: 512\n")
    assert "must be a question, got 512" in check_line(line, exit_code=2)


def test_question_may_be_short_or_have_the_name_of_a_setting():
    lines = ["window: Is there a window", "steps: Steps?", "fast: 快吗", "dog: dog", "max_side: '512'"]
    Path("run.yaml").write_text("questions:\n  " + "\n  ".join(lines), encoding="utf-8")
    request = load_config_file("run.yaml", ["ask"]).to_request(["ask"], {})
    expected = {"window": "Is there a window", "steps": "Steps?", "fast": "快吗", "dog": "dog", "max_side": "512"}
    assert request.features["ask"].questions == expected


@slow
def test_model_must_chat_about_images(hf_image):
    with pytest.raises(SettingsError, match="does not write text about images"):
        load("caption", model=hf_image("dinov2"))
    Path("tiny/chat_template.jinja").write_text("{{ 'User: ' + messages[0].content }}")
    with pytest.raises(WeightsError, match="no chat template that takes images"):
        caption()
    Path("tiny/chat_template.jinja").unlink()
    with pytest.raises(WeightsError, match="no chat template that takes images"):
        caption()


@slow
def test_chat_model_in_place_of_a_feature_names_both_features():
    assert "`caption` and `ask`" in " ".join(check_line("extract tiny a.mov -o out", exit_code=2).split())


@slow
def test_language_head_must_be_in_the_checkpoint():
    from safetensors.torch import load_file, save_file

    state = {name: tensor.clone() for name, tensor in load_file("tiny/model.safetensors").items()}
    del state["lm_head.weight"]
    save_file(state, "tiny/model.safetensors")
    with pytest.raises(WeightsError, match="lm_head"):
        caption()


@slow
def test_exceeded_context_names_the_options():
    config = json.loads(Path("tiny/config.json").read_text())
    edit_json("tiny/config.json", text_config={**config["text_config"], "max_position_embeddings": 250})
    output = check_line("extract caption a.mov --model tiny --max-tokens 5 -o out", exit_code=1)
    assert "context has 250" in output and "lower --stack-size or --max-side" in output
    check_line("extract caption a.mov --model tiny --max-tokens 5 --stack-size 1 -o out")


@slow
@pytest.mark.parametrize("feature", ["caption", "ask --questions.dark 'Is it dark?'"])
def test_exhausted_memory_names_the_options(feature):
    def allocate(module, inputs, output):
        torch.empty(2**60, dtype=torch.uint8)

    with register_module_forward_hook(allocate):
        output = check_line(f"extract {feature} a.mov --model tiny --device cpu -o out", exit_code=1)
    assert "lower --stack-size or --max-side" in output and "--precision bf16" in output, output
    assert "--batch-size" not in output


@slow
def test_overflow_is_an_error(script):
    script({"Yes": np.nan})
    for extract in (caption, ask):
        with pytest.raises(VideoFeaturesError, match="NaN or infinity in the model's logits"):
            extract()


@slow
@pytest.mark.usefixtures("dictation")
def test_prompt_with_a_prefix_is_plain_text(sent):
    write_audio(Path("talk.mkv"), np.zeros((16_000, 1), np.int16), pictures=[NOISE[0]] * 25)
    prompt = "Say {name}, {{ 1 + 1 }} and %s: a=b."
    check_line(
        f"extract caption,speech talk.mkv --caption.model tiny --caption.prompt '{prompt}' --max-tokens 1 -o out"
    )
    assert f"<video>{prompt}{END}" in sent[0].prompt


WORDS = {"no": "Is it: a, b or [c]?", "is_dark": "Is it #1 = 'dark'?"}
YAML = "".join(f"  {name}: {json.dumps(text)}\n" for name, text in WORDS.items())
OPTIONS = f'--questions.no "{WORDS["no"]}" --questions.is-dark="{WORDS["is_dark"]}"'


@pytest.mark.sample(quick=["options"])
@pytest.mark.parametrize("way", ["options", "prefix", "pairs", "config", "template", "saved config", "python"])
def test_questions_reach_the_model_as_they_were_written(way, script, sent):
    script("Yes")
    if way == "options":
        check_line(f"extract ask a.mov --model tiny {OPTIONS} -o out")
    elif way == "prefix":
        check_line(f"extract ask,quality a.mov --model tiny {OPTIONS.replace('--q', '--ask.q')} -o out")
    elif way == "pairs":
        pairs = " ".join(f'"questions.{name}={text}"' for name, text in WORDS.items())
        check_line(
            f"feature_type=ask video_paths=a.mov model_name=tiny {pairs} on_extraction=save_numpy output_path=out"
        )
    elif way == "config":
        Path("run.yaml").write_text(f"model_name: tiny\nquestions:\n{YAML}")
        check_line("extract ask a.mov --config run.yaml -o out")
    elif way == "template":
        template = check_line("config ask")
        Path("run.yaml").write_text(template.replace("  #indoors: Is this scene indoors?\n", YAML))
        check_line("extract a.mov --config run.yaml --model tiny -o out")
    elif way == "saved config":
        check_line(f"extract ask a.mov --model tiny {OPTIONS} -o first")
        (saved,) = Path("first").rglob("*.yaml")
        sent.clear()
        check_line(f"extract a.mov --config {saved} -o out")
    else:
        extract_all("a.mov", "ask", model="tiny", questions=WORDS)
    features = load_features("out", feature="ask")
    assert list(features.measures) == list(WORDS) and features.record["settings"]["questions"] == WORDS
    assert f"<video>{WORDS['no']} Answer yes or no." in sent[0].prompt
    assert "1 skipped" in check_line(f"extract ask a.mov --model tiny {OPTIONS} -o out")


@slow
@pytest.mark.parametrize(
    "change",
    [{"questions": {"dark": "Is it night?"}}, {"questions": dict(reversed(QUESTIONS.items()))}, {"max_side": 40}],
)
def test_other_settings_are_not_taken_for_done(change):
    settings = {"model": "tiny", "questions": QUESTIONS}
    extract_all("a.mov", "ask", **settings)
    assert [outcome.status for outcome in extract_all("a.mov", "ask", **settings)] == ["skipped"]
    with pytest.raises(OutputError, match="overwrite"):
        extract_all("a.mov", "ask", **{**settings, **change})


@slow
@pytest.mark.sample(ci=2)
@pytest.mark.parametrize("format", ["save_numpy", "save_pickle", "h5", "safetensors", "pt", "parquet", "lance"])
@pytest.mark.usefixtures("any_share_answers")
def test_formats_keep_texts_and_names(format):
    settings = {"model": "tiny", "steps": 2, "ask": {"questions": QUESTIONS}, "caption": {"max_tokens": 3}}
    extract_all("a.mov", "caption,ask", format=format, **settings)
    captions, answers = (load_features("out", video="a.mov", feature=name) for name in ("caption", "ask"))
    assert list(captions.texts) == list(caption(steps=2).texts) and list(captions.measures) == ["caption_truncated"]
    expected = ask(questions=QUESTIONS, steps=2).measures
    assert list(answers.measures) == list(expected)
    np.testing.assert_array_equal(list(answers.measures.values()), list(expected.values()))


@slow
def test_dry_run_reads_no_weights(monkeypatch):
    monkeypatch.setattr("video_features.models._vlm.modeling_vlm.ChatModel", None)
    output = check_line(f"extract caption,ask a.mov --model tiny --every 2s {OPTIONS} --dry-run -o out")
    assert "(3, 1)" in output and "(3, 2)" in output and not Path("out").exists()


@slow
@pytest.mark.usefixtures("any_share_answers")
def test_both_features_share_one_loaded_model(monkeypatch):
    model_class, loaded = transformers.SmolVLMForConditionalGeneration, []
    post_init = model_class.post_init
    monkeypatch.setattr(model_class, "post_init", lambda model: (loaded.append(weakref.ref(model)), post_init(model)))
    edit_json("tiny/generation_config.json", max_length=99)  # unlike the models that other tests have loaded
    outcomes = extract_all("a.mov", "caption,ask", model="tiny", max_tokens=3, stack_size=3, questions=QUESTIONS)
    assert len(loaded) == 1
    plain, clip = PlainScript(Path("tiny")), (NOISE, NOISE_FPS, [4, 12, 20])
    prompt = "Describe this video in one or two factual sentences."
    assert list(load_features("out", feature="caption").texts) == [plain.caption(*clip, prompt=prompt, max_tokens=3)]
    expected = plain.ask(*clip, questions=QUESTIONS.values())
    np.testing.assert_allclose(load_features("out", feature="ask").values["ask"], [expected], atol=1e-5)
    del outcomes
    gc.collect()
    assert loaded[0]() is None


@slow
@pytest.mark.parametrize(("feature", "settings"), [("caption", {"max_tokens": 3}), ("ask", {"questions": QUESTIONS})])
@pytest.mark.usefixtures("any_share_answers")
def test_pickled_and_streamed_extractors_agree(feature, settings):
    extractor = load(feature, model="tiny", every="2s", device="cpu", **settings)
    expected = extractor.extract("a.mov")
    copied = pickle.loads(pickle.dumps(extractor)).extract("a.mov")
    assert np.array_equal(copied.values[feature], expected.values[feature]) and copied.texts == expected.texts
    chunks = list(extractor.iter_extract("a.mov"))
    assert np.array_equal(np.concatenate([chunk.values[feature] for chunk in chunks]), expected.values[feature])
    assert [text for chunk in chunks for text in chunk.texts or ()] == list(expected.texts or ())
    assert all(list(chunk.measures) == list(expected.measures) for chunk in chunks)


@slow
@pytest.mark.parametrize("settings", [{}, {"every": "2s"}, {"every": "2s", "window": "6s"}])
def test_held_frames_do_not_grow_with_the_video(settings, monkeypatch):
    images, counts, to_image = [], [], Image.fromarray

    def record(*arguments):
        image = to_image(*arguments)
        images.append(weakref.ref(image))
        counts.append(sum(held() is not None for held in images))
        return image

    video = write_noise(Path("long.mov"), np.tile(NOISE, (16, 1, 1, 1)))
    monkeypatch.setattr(Image, "fromarray", record)
    ask(video, stack_size=3, **settings)
    assert 3 <= max(counts) <= 18  # two clips for the model, the next one, and the overlap of windows


@slow
@pytest.mark.parametrize("feature", ["caption", "ask"])
def test_doctor_models_and_weights_know_the_feature(feature):
    assert "SmolVLM2-500M-Video-Instruct" in check_line(f"models {feature}")
    assert "SmolVLM2-500M-Video-Instruct" in check_line(f"weights list {feature}")
    assert f"ok: tiny → {feature} (1, " in check_line(f"doctor {feature} --model tiny --device cpu")
