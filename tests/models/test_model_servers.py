"""`caption` and `ask` with `server`, against a mock that has the faults of real servers."""

import base64
import itertools
import os
import signal
import socket
import subprocess
import sys
import threading
from fractions import Fraction
from pathlib import Path

import numpy as np
import pytest

from support.media.media_files import gray_frames, write_video
from support.mocks.chat_server import send_error, send_json, serving_chats
from support.mocks.servers import Clock, serving, set_proxies
from support.running import check_line, extract_all, extract_refused
from support.waiting import wait_until
from support.warning_lists import assert_warnings, get_warnings
from video_features import MediaError, ServerError, SettingsError, extract, iter_features, load, load_features, plan
from video_features.models._vlm import chat_client, clip_chain, server_connection
from video_features.models._vlm.request_pool import RequestPool

DARK = {"dark": "Is it dark?"}
COMMAND = [sys.executable, "-m", "video_features", "extract"]


@pytest.fixture(autouse=True)
def video(tmp_path, monkeypatch):
    """a.mkv has the frames 0 to 19, at 10 fps."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VIDEO_FEATURES_API_KEY", raising=False)
    write_video(Path("a.mkv"), gray_frames(20), fps=Fraction(10))


@pytest.fixture
def server():
    with serving_chats() as server:
        yield server


@pytest.fixture
def clock(monkeypatch):
    """Make the pauses between retries take no real time."""
    clock = Clock(monkeypatch)
    monkeypatch.setattr(chat_client, "time", clock)
    monkeypatch.setattr(server_connection, "time", clock)
    return clock


def write_stills(count):
    """Write videos whose only frame has their number."""
    Path("clips").mkdir()
    for number, frame in enumerate(gray_frames(count)):
        write_video(Path(f"clips/{number:02}.mkv"), [frame], fps=Fraction(10))


def caption(server, videos="a.mkv", output="out", **settings):
    return extract_all(videos, "caption", output, server=server.address, **{"stack_size": 2, **settings})


def list_saved():
    return sorted(path.name.partition("_")[0] for path in Path("out").glob("[a-z]*/*/*.json"))


def test_message_has_each_frame_after_its_time_and_then_the_prompt(server, caplog):
    (outcome,) = caption(server, every="1s", prompt="What is {here}?", max_tokens=7)

    assert outcome.features.texts == ["2 7", "12 17"]
    assert outcome.features.start_seconds.tolist() == [0, 1]
    for chat in server.questions:
        texts = [part.get("text") for part in chat.parts]
        assert texts == ["Frame at 0.20 s:", None, "Frame at 0.70 s:", None, "What is {here}?"]
        assert chat.body["model"] == "mock"
        assert chat.fields == {
            "temperature": 0,
            "max_tokens": 7,
            "reasoning_effort": "none",
            "chat_template_kwargs": {"enable_thinking": False},
        }
    assert len(server.chats) == 3  # two time steps, and the check for dropped frames
    assert_warnings(get_warnings(caplog))


def test_frames_keep_their_colors_and_are_shrunk(server):
    frames = np.zeros((1, 100, 200, 3), np.uint8)
    frames[..., 0] = 250

    load("caption", server=server.address, max_side=64).extract(frames, source_fps=1)

    (frame,) = server.questions[0].frames
    assert frame.size == (64, 32)
    assert np.allclose(np.mean(frame, axis=(0, 1)), [250, 0, 0], atol=3)


def test_probability_sums_the_spellings_among_the_top_tokens(server):
    (outcome,) = extract_all("a.mkv", "ask", server=server.address, questions=DARK)

    assert outcome.features.measures["dark"] == pytest.approx([(0.5 + 0.1) / (0.5 + 0.1 + 0.2)])
    (chat,) = server.questions
    assert chat.prompt == "Is it dark? Answer yes or no."
    assert (chat.body["logprobs"], chat.body["top_logprobs"], chat.body["max_tokens"]) == (True, 20, 1)


def test_question_without_yes_or_no_is_nan_and_counts_as_done(server, caplog):
    server.top_tokens = {"The": 0.9, "Not": 0.1}

    statuses = [
        outcome.status
        for _ in range(2)
        for outcome in extract_all("a.mkv", "ask", server=server.address, questions=DARK, verify=True)
    ]

    assert statuses == ["done", "skipped"]
    assert np.isnan(load_features("out", video="a.mkv").measures["dark"]).all()
    assert_warnings(get_warnings(caplog), "such values are NaN")


@pytest.mark.parametrize("refuses", [False, True])
def test_ask_stops_without_log_probabilities(server, refuses):
    server.edit = lambda completion: completion["choices"][0].pop("logprobs")
    if refuses:
        server.intercept = lambda chat, request: send_error(request, 400, "top_logprobs is not supported")
    with pytest.raises(ServerError, match="returns no log probabilities"):
        extract_all("a.mkv", "ask", server=server.address, questions=DARK)
    assert not list_saved()


def test_other_questions_follow_the_first_before_the_next_clip(server):
    questions = {name: f"{name}?" for name in "abc"}

    extract_all("a.mkv", "ask", server=server.address, questions=questions, steps=2, stack_size=1, batch_size=1)

    asked = [(chat.frame_numbers[0], chat.prompt[0]) for chat in server.questions]
    assert asked == [(5, "a"), (5, "b"), (5, "c"), (15, "a"), (15, "b"), (15, "c")]


def test_other_questions_wait_for_the_first_answer(server, monkeypatch):
    submitted, seen_during_first = [], []
    submit = RequestPool.submit

    def count_requests(pool, request, **options):
        submitted.append(request)
        return submit(pool, request, **options)

    def count_at_first_chat(chat, request):
        if chat.number == 1:
            seen_during_first.append(len(submitted))

    monkeypatch.setattr(RequestPool, "submit", count_requests)
    server.intercept = count_at_first_chat
    extract_all("a.mkv", "ask", server=server.address, questions={name: f"{name}?" for name in "abc"})
    assert seen_during_first == [1]


@pytest.mark.parametrize("layout", ["videos", "steps", "segments", "two features"])
def test_batch_size_is_the_number_of_requests_in_flight(server, layout):
    """The mock answers only once 10 requests wait, which is more than a video's usual 8 pending segments."""
    write_stills(20)
    Path("segments.csv").write_text("path,start_seconds,end_seconds\n")
    with Path("segments.csv").open("a") as file:
        file.writelines(f"a.mkv,{number / 10},{(number + 1) / 10}\n" for number in range(20))
    is_full = threading.Event()
    waiting = []
    most_waiting = []
    timeouts = []

    def hold(chat, request):
        with server.lock:
            waiting.append(chat)
            most_waiting.append(len(waiting))
            if len(waiting) == 10:
                threading.Timer(0.05, is_full.set).start()  # an eleventh request would arrive meanwhile
        if not is_full.wait(60):
            timeouts.append(chat)
        with server.lock:
            waiting.remove(chat)

    server.intercept = hold
    videos, features, settings = {
        "videos": ("clips", "caption", {}),
        "steps": ("a.mkv", "caption", {"every": "1f"}),
        "segments": ("a.mkv", "caption", {"segments": "segments.csv"}),
        "two features": ("clips", "caption,ask", {"questions": DARK}),
    }[layout]

    outcomes = extract_all(videos, features, server=server.address, batch_size=10, **settings)

    assert max(most_waiting) == 10 and not timeouts
    assert [text for outcome in outcomes for text in outcome.features.texts or ()] == list(map(str, range(20)))


def test_decoding_waits_for_the_server(server, monkeypatch):
    num_read = 0
    is_decoder_waiting = threading.Event()
    read_at_first_answer = []

    def generate_frames():
        nonlocal num_read
        for _ in range(200):
            num_read += 1
            yield np.full((32, 32, 3), 16, np.uint8)

    def report_waiting():  # also called when a clip's own thread starts
        if threading.current_thread().name != "clip":
            is_decoder_waiting.set()

    def pause(chat, request):
        if chat.number == 1:
            wait_until(lambda: is_decoder_waiting.is_set() or num_read == 200)
            read_at_first_answer.append(num_read)

    monkeypatch.setattr(clip_chain, "raise_if_stopped", report_waiting)
    server.intercept = pause
    extractor = load("caption", server=server.address, every="1f", batch_size=1)
    pieces = extractor.iter_extract(generate_frames(), source_fps=10)
    assert next(pieces).texts[0] == "0"
    pieces.close()
    assert read_at_first_answer[0] < 20


def test_address_is_no_setting_of_the_outputs_but_the_model_is(server):
    caption(server)
    with serving_chats() as same, serving_chats(models=["org/other:7b"]) as other:
        assert [outcome.status for outcome in caption(same) + caption(other)] == ["skipped", "done"]
        assert not same.chats

    assert sorted(path.name for path in Path("out/caption").iterdir()) == ["mock", "org_other_7b"]
    assert load_features("out/caption/mock", video="a.mkv").record["weights"] == {}


@pytest.mark.parametrize("name", ["./checkpoint", "checkpoint/"])
def test_served_name_that_is_a_relative_path_is_read_and_repeated(server, name):
    Path("checkpoint").mkdir()
    server.models = [name]
    caption(server, model=name)

    assert [(features.name, features.model_name) for features in iter_features("out")] == [("a", name)]
    (config,) = Path("out/configs").iterdir()
    command = config.read_text(encoding="utf-8").splitlines()[0].partition("video-features ")[2]
    command = command.replace("THIS_FILE", config.as_posix()).replace("URL", server.address).replace("PATH…", "a.mkv")
    assert "1 skipped" in check_line(command)
    check_line(f"{command} --every 1s -o steps")
    assert load_features("steps", video="a.mkv").texts == ["2 7", "12 17"]


def test_other_questions_or_order_name_only_real_options(server):
    def ask(**questions):
        return extract_refused("a.mkv", "ask", server=server.address, stack_size=1, questions=questions)

    questions = {"dark": "Is it dark?", "wet": "Is it wet?"}
    extract_all("a.mkv", "ask", server=server.address, stack_size=1, questions=questions)

    assert "questions in another order (dark,wet)" in ask(wet="Is it wet?", dark="Is it dark?")
    assert "order" not in ask(dark="Is it dark?")


@pytest.mark.parametrize("questions", ["questions: {is_dark: A, wet: B}", "ask: {questions: {is_dark: A, wet: B}}"])
def test_option_overrides_a_question_of_a_config_in_its_place(server, questions):
    Path("run.yaml").write_text(f"feature: ask\n{questions}\n")
    check_line(f"extract --config run.yaml a.mkv --server {server.address} --stack-size 1 --questions.is_dark C -o out")

    assert list(load_features("out", video="a.mkv").measures) == ["is_dark", "wet"]
    assert [chat.prompt for chat in server.questions] == ["C Answer yes or no.", "B Answer yes or no."]


def test_sparse_frames_of_a_given_window_name_the_window(server, caplog):
    write_video(Path("slow.mkv"), gray_frames(30), fps=Fraction(1))
    caption(server, "slow.mkv", window="30s")
    assert_warnings(get_warnings(caplog), "shorten window")


def test_caption_with_a_nul_is_saved_in_hdf5(server):
    pytest.importorskip("h5py")
    server.edit = lambda completion: completion["choices"][0]["message"].update(content="caf\u00e9\0bar")
    caption(server, format="hdf5")

    assert list(Path("out/caption/mock").glob("*.h5"))
    assert load_features("out", video="a.mkv").texts == ["caf\u00e9\0bar"]


def test_choice_of_the_served_model(server):
    server.models = ["smol:latest", "qwen:4b"]
    default = "HuggingFaceTB/SmolVLM2-500M-Video-Instruct"

    (outcome,) = caption(server, model="smol")

    assert outcome.features.model_name == server.chats[0].body["model"] == "smol:latest"
    with pytest.raises(SettingsError, match=r'several models; it lists smol:latest, qwen:4b.*model="smol:latest"'):
        caption(server)
    server.models = ["smol:latest"]
    for name in ("qwen", default):
        with pytest.raises(SettingsError, match=f"has no model named {name}"):
            caption(server, model=name)


@pytest.mark.parametrize(
    ("models", "cause"),
    [([], "lists no model"), ([".."], "cannot be saved"), (["é" * 128], "cannot be saved"), ([5], "no list")],
)
def test_unusable_list_of_models(server, models, cause):
    server.models = models
    with pytest.raises(ServerError, match=cause):
        caption(server)
    assert not Path("out").exists()


def test_dry_run_sends_no_frames(server):
    (planned,) = plan("a.mkv", "ask", server=server.address, questions=DARK, every="0.5s")
    assert planned.shapes == {"ask": {"ask": (4, 1)}}
    assert not server.chats


def test_dropped_frames_stop_the_run_at_the_first_clip_that_is_too_long(server):
    """The stills fit, so their check must not count for the video that follows."""
    write_stills(3)
    server.max_frames = 5
    with pytest.raises(ServerError, match=r"drops frames.*OLLAMA_CONTEXT_LENGTH.*stack_size"):
        caption(server, ["clips", "a.mkv"], stack_size=8, batch_size=1)
    assert list_saved() == ["00", "01", "02"]
    assert [len(chat.frames) for chat in server.chats if chat.is_check] == [0, 7]


def test_larger_frames_are_checked_again(server):
    write_video(Path("b.mkv"), gray_frames(20, 96, 128), fps=Fraction(10))
    write_video(Path("c.mkv"), gray_frames(21), fps=Fraction(10))
    extractor = load("caption", server=server.address, stack_size=2)
    for name in "abc":
        extractor.extract(f"{name}.mkv")
    assert [chat.frames[0].size for chat in server.chats if chat.is_check] == [(64, 48), (128, 96)]


def test_dropped_frames_are_checked_again_after_a_lost_connection(server, clock):
    """The server restarts with a smaller context, after the first clip has passed the check."""

    def restart(chat, request):
        if chat.number == 3:  # after the first clip and its check
            server.max_frames = 3
            return True  # no reply
        return None

    server.intercept = restart
    extractor = load("caption", server=server.address, stack_size=4)
    extractor.extract("a.mkv")
    with pytest.raises(ServerError, match="drops frames"):
        extractor.extract("a.mkv")
    assert [chat.is_check for chat in server.chats] == [False, True, False, False, True]


def test_server_without_usage_gets_one_warning(server, caplog):
    server.edit = lambda completion: completion.pop("usage")
    (outcome,) = caption(server, steps=2)
    assert outcome.features.texts == ["2 7", "12 17"]
    assert_warnings(get_warnings(caplog), "unchecked whether it drops frames")


def test_caption_that_is_cut_off_is_marked_and_thoughts_are_removed(server, caplog):
    def edit(completion):
        choice = completion["choices"][0]
        choice["finish_reason"] = "length" if choice["message"]["content"] == "2 7" else "stop"
        choice["message"]["content"] = f"Hmm.</think>\n\n{choice['message']['content']}\n"

    server.edit = edit
    (outcome,) = caption(server, steps=2)
    assert outcome.features.texts == ["2 7", "12 17"]
    assert outcome.features.measures["caption_truncated"].tolist() == [1, 0]
    assert_warnings(get_warnings(caplog), "1 caption is cut off")


@pytest.mark.parametrize(("reason", "warnings"), [("SAFETY", ["'SAFETY'"]), ("STOP", []), ("eos", []), (None, [])])
def test_unknown_finish_reason_causes_a_warning(server, caplog, reason, warnings):
    server.edit = lambda completion: completion["choices"][0].update(finish_reason=reason)
    (outcome,) = caption(server, steps=2)
    assert outcome.features.texts == ["2 7", "12 17"]
    assert_warnings(get_warnings(caplog), *warnings)


PREFERRED_FIELDS = {"reasoning_effort": "none", "chat_template_kwargs": {"enable_thinking": False}, "temperature": 0}
# What a server refuses in a request's fields.
RULES = {
    "template": lambda fields: "chat_template_kwargs" in fields,
    "effort": lambda fields: "reasoning_effort" in fields,
    "old limit": lambda fields: "max_tokens" in fields,
    "new limit": lambda fields: "max_completion_tokens" in fields,
    "low limit": lambda fields: fields.get("max_tokens", fields.get("max_completion_tokens")) < 16,
    "logprobs": lambda fields: fields.get("top_logprobs", 0) > 5,
    "temperature": lambda fields: "temperature" in fields,
    "logprobs with thoughts": lambda fields: "logprobs" in fields and "reasoning_effort" not in fields,
}


def refuse_fields(server, rules, status=400):
    def intercept(chat, request):
        return any(RULES[rule](chat.fields) for rule in rules) and send_error(request, status, "Nope")

    server.intercept = intercept


def preferred_without(*names):
    return {name: value for name, value in PREFERRED_FIELDS.items() if name not in names}


@pytest.mark.parametrize(
    ("rules", "status", "omitted", "limit", "warnings"),
    [
        (["template", "new limit"], 422, ["chat_template_kwargs"], "max_tokens", []),
        (["effort"], 403, ["reasoning_effort"], "max_tokens", ["thinking may stay on"]),
        (["old limit"], 413, [], "max_completion_tokens", []),
        (["temperature"], 400, ["temperature"], "max_tokens", ["may vary"]),
        (
            ["template", "effort", "old limit", "temperature"],
            400,
            PREFERRED_FIELDS,
            "max_completion_tokens",
            ["may vary", "thinking"],
        ),
    ],
)
def test_caption_gives_up_only_the_refused_fields(server, caplog, rules, status, omitted, limit, warnings):
    refuse_fields(server, rules, status)

    (outcome,) = caption(server, steps=4, stack_size=1)

    assert outcome.features.texts == ["2", "7", "12", "17"]
    assert server.questions[-1].fields == {**preferred_without(*omitted), limit: 200}
    tried = [str(chat.fields) for chat in server.probes]
    assert tried.pop() == tried[0]  # the refusal is confirmed
    assert len(tried) == len(set(tried)) <= 16  # one search serves the concurrent requests
    assert_warnings(get_warnings(caplog), *warnings)


@pytest.mark.parametrize(
    ("rules", "omitted", "expected"),
    [
        (["logprobs"], [], {"max_tokens": 1, "top_logprobs": 5}),
        (["low limit"], [], {"max_tokens": 16, "top_logprobs": 20}),
        (
            ["template", "old limit", "low limit", "logprobs", "logprobs with thoughts"],
            ["chat_template_kwargs"],
            {"max_completion_tokens": 16, "top_logprobs": 5},
        ),
    ],
)
def test_ask_gives_up_only_the_refused_fields(server, caplog, rules, omitted, expected):
    refuse_fields(server, rules)

    (outcome,) = extract_all("a.mkv", "ask", server=server.address, questions=DARK, stack_size=1)

    assert outcome.features.measures["dark"] == pytest.approx([0.75])
    assert server.questions[-1].fields == {**preferred_without(*omitted), "logprobs": True, **expected}
    assert_warnings(get_warnings(caplog))


@pytest.mark.parametrize("num_refusals", [2, 10])
def test_brief_refusal_of_every_request_changes_no_field(server, caplog, num_refusals):
    server.intercept = lambda chat, request: chat.number <= num_refusals and send_error(request, 400, "Reloading")

    (outcome,) = caption(server, steps=4, stack_size=1, batch_size=1, max_tokens=30)

    assert outcome.features.texts == ["2", "7", "12", "17"]
    assert all(chat.fields == {**PREFERRED_FIELDS, "max_tokens": 30} for chat in server.questions)
    assert_warnings(get_warnings(caplog))


def test_raised_token_limit_causes_a_warning(server, caplog):
    refuse_fields(server, ["low limit"])
    caption(server, max_tokens=5)
    assert_warnings(get_warnings(caplog), "refuses max_tokens=5, so the limit is 16")


def test_server_that_ignores_the_thinking_fields_causes_a_warning(server, caplog):
    server.edit = lambda completion: completion["usage"].update(completion_tokens_details={"reasoning_tokens": 90})
    caption(server)
    assert_warnings(get_warnings(caplog), "does not turn thinking off")


def test_server_that_accepts_no_form_gets_no_further_frames(server, clock):
    def refuse(chat, request):
        return send_error(
            request, 400, "Unknown field" if "reasoning_effort" in chat.body else "Images are not allowed"
        )

    server.intercept = refuse
    extractor = load("caption", server=server.address, stack_size=1)
    for _ in range(2):
        with pytest.raises(ServerError, match=r"small gray image \(400 Bad Request: Images are not allowed\)"):
            extractor.extract("a.mkv")
        clock.sleep(60)
    assert (len(server.questions), len(server.probes)) == (1, 17)

    server.intercept = lambda chat, request: None
    assert extractor.extract("a.mkv").texts == ["10"]


def test_refused_clip_changes_no_field(server):
    server.intercept = lambda chat, request: len(chat.frames) > 1 and send_error(request, 422, "Bad reasoning_effort")
    write_stills(1)
    extractor = load("caption", server=server.address)
    with pytest.raises(MediaError, match="Bad reasoning_effort"):
        extractor.extract("a.mkv")
    extractor.extract("clips/00.mkv")

    assert server.questions[-1].fields == {**PREFERRED_FIELDS, "max_tokens": 200}
    assert len(server.probes) == 1


def test_check_for_dropped_frames_works_without_a_low_limit(server):
    refuse_fields(server, ["low limit"])
    server.max_frames = 1
    with pytest.raises(ServerError, match="drops frames"):
        caption(server)


@pytest.mark.parametrize("status", [400, 402, 500])
def test_failed_check_for_dropped_frames_costs_no_caption(server, clock, caplog, status):
    server.intercept = lambda chat, request: chat.is_check and send_error(request, status, "Nope")
    (outcome,) = caption(server, steps=2)
    assert outcome.features.texts == ["2 7", "12 17"]
    retrying = ["retrying for up to 120 s"] if status == 500 else []
    assert_warnings([text for text in get_warnings(caplog) if "retrying in" not in text], *retrying, "unchecked")


def refuse_frame(server, number, status=403):
    server.intercept = lambda chat, request: number in chat.frame_numbers and send_error(request, status, "Flagged")


def test_refused_step_is_named_and_can_be_salvaged(server, caplog):
    def run(**settings):
        return extract_all("a.mkv", "caption,ask", "out", server=server.address, **steps, **settings)

    steps = {"every": "0.5s", "stack_size": 1, "questions": DARK}
    refuse_frame(server, 12)
    for outcome in run():
        assert outcome.status == "failed"
        assert "from 1 s to 1.5 s: the server returned 403 Forbidden: Flagged; salvage=True" in outcome.reason

    run(salvage=True)

    captions, answers = (load_features("out", video="a.mkv", feature=name) for name in ("caption", "ask"))
    assert captions.texts == ["2", "7", "", "17"]
    assert captions.measures["caption_truncated"].tolist() == [0, 0, 0, 0]
    np.testing.assert_allclose(answers.measures["dark"], [0.75, 0.75, np.nan, 0.75])
    ending = "for the time step from 1 s to 1.5 s: the server returned 403 Forbidden: Flagged"
    assert captions.warnings == (f"caption has an empty text {ending}",)
    assert answers.warnings == (f"ask has NaN {ending}",)
    assert_warnings(sorted(get_warnings(caplog)), "ask has NaN", "caption has an empty text")
    assert [outcome.status for outcome in run(verify=True) + run(salvage=True)] == ["skipped"] * 4


def test_status_and_text_files_name_a_video_with_a_refused_step(server, caplog):
    write_stills(2)
    refuse_frame(server, 1)
    caption(server, "clips", salvage=True)

    assert "1 with refused time steps" in check_line("status out")
    check_line("convert out --format txt -o texts")
    assert_warnings(get_warnings(caplog), "caption has an empty text", "01.txt has an empty line")


def test_refused_segment_is_salvaged_with_its_time_in_the_video(server):
    Path("segments.csv").write_text("path,start_seconds,end_seconds\na.mkv,0,0.5\na.mkv,1,1.5\n")
    refuse_frame(server, 12)
    (outcome,) = caption(server, segments="segments.csv", stack_size=1, salvage=True)
    assert outcome.features.texts == ["2", ""]
    assert "from 1 s to 1.5 s" in outcome.features.warnings[0]


def test_persistent_server_error_is_not_salvaged(server, clock):
    refuse_frame(server, 12, status=503)
    (outcome,) = caption(server, every="0.5s", stack_size=1, salvage=True)
    assert outcome.status == "failed" and not list_saved()


def test_change_of_the_replies_model_stops_the_run(server):
    def name_model(completion):
        is_early = completion["choices"][0]["message"]["content"] in ("0", "1", "nothing")
        completion["model"] = "mock-2026-01-31" if is_early else "other"

    write_stills(4)
    server.edit = name_model
    with pytest.raises(ServerError, match="changed its model during the run, from mock-2026-01-31 to other"):
        caption(server, "clips", batch_size=1)
    assert list_saved() == ["00", "01"]


@pytest.mark.parametrize("ask_settings", [{}, {"model": "mock"}])
def test_caption_and_ask_must_get_the_same_model(server, ask_settings):
    def name_model(chat, request):
        name = "other" if "dark" in chat.prompt else "mock"
        choice = {"message": {"content": "Yes"}, "logprobs": {"content": [{"top_logprobs": [yes]}]}}
        return send_json(request, {"model": name, "choices": [choice]})

    yes = {"token": "Yes", "logprob": 0}
    server.intercept = name_model
    with pytest.raises(ServerError, match="changed its model"):
        extract_all("a.mkv", "caption,ask", server=server.address, questions=DARK, ask=ask_settings)
    assert len(list_saved()) <= 1


@pytest.mark.slow
def test_worker_that_sees_only_another_model_saves_nothing(server):
    """Each of two workers gets all its replies from one model, as behind a gateway with two backends."""
    write_stills(1)
    write_video(Path("clips/01.mkv"), gray_frames(2), fps=Fraction(10))

    def name_model(chat, request):
        wait_until(lambda: len(server.questions) == 2)
        name = "first" if len(chat.parts) <= 3 else "second"
        return send_json(request, {"model": name, "choices": [{"message": {"content": name}}]})

    server.intercept = name_model
    with start_command(server, "--workers", "2", "--batch-size", "1") as process:
        output = process.communicate()[1]
    assert process.returncode == 1 and "changed its model" in output
    assert len(list_saved()) <= 1


def test_list_of_models_may_be_a_bare_array(server):
    server.list_models = lambda request: send_json(request, [{"id": "other"}, {"id": "team/vision"}])
    (outcome,) = caption(server, model="team/vision")
    assert outcome.features.model_name == "team/vision"


def test_server_without_a_list_needs_the_models_name(server, clock):
    server.list_models = lambda request: send_error(request, 404, "No route")
    server.intercept = lambda chat, request: chat.number == 1  # hangs up, after which a list would be read again
    with pytest.raises(ServerError, match="no list of models, give model"):
        caption(server)
    (outcome,) = caption(server, model="mine")
    assert (outcome.features.model_name, outcome.features.texts) == ("mine", ["5 15"])


def test_unlisted_name_shows_the_closest(server):
    server.models = [*(f"models/embedding-{number}" for number in range(99)), "models/flash-2.5"]
    with pytest.raises(SettingsError, match=r'closest that it lists: models/flash-2.5, .*model="models/flash-2.5"'):
        caption(server, model="flash-2.5")


def refuse_other_names(server, served_name):
    """Reply as Azure does to a deployment that does not exist."""
    server.intercept = lambda chat, request: chat.body["model"] != served_name and send_error(request, 404, "Not found")


@pytest.mark.parametrize(
    ("name", "reply_name"),
    [("team/vision:nitro", "team/vision"), ("my-deployment", "catalog-2026-01-31"), ("my-alias", "my-alias")],
)
def test_name_that_is_served_but_not_listed(server, clock, name, reply_name):
    server.models = ["team/vision", "catalog-2026-01-31"]
    server.edit = lambda completion: completion.update(model=reply_name)
    refuse_other_names(server, name)
    refuse = server.intercept
    hangs_up = lambda chat: server.questions == [chat]  # noqa: E731  # the list is then read again
    server.intercept = lambda chat, request: hangs_up(chat) or refuse(chat, request)

    (outcome,) = caption(server, model=name)

    assert (outcome.features.model_name, outcome.features.texts) == (name, ["5 15"])
    with pytest.raises(SettingsError, match="has no model named typo"):
        caption(server, model="typo")


@pytest.mark.parametrize("repeats_name", [False, True])
def test_server_that_answers_to_any_name_gets_no_frames_for_an_unlisted_one(server, repeats_name):
    if repeats_name:
        server.edit = lambda completion: completion.update(model=server.chats[-1].body["model"])
    with pytest.raises(SettingsError, match="has no model named larger"):
        caption(server, model="larger")
    assert not server.questions


def test_server_with_one_model_does_not_serve_another_tag_of_it(server):
    server.models = ["vision"]
    server.edit = lambda completion: completion.update(model=server.chats[-1].body["model"])
    with pytest.raises(SettingsError, match=r"has no model named vision:32b \(it answers to any name\)"):
        caption(server, model="vision:32b")


@pytest.mark.parametrize("status", [401, 503])
def test_gateway_may_refuse_unknown_models_with_any_status(server, clock, status):
    server.intercept = lambda chat, request: chat.body["model"] != "alias" and send_error(request, status, "No route")
    (outcome,) = caption(server, model="alias")
    assert outcome.features.texts == ["5 15"]
    assert clock.waited == 0
    with pytest.raises((SettingsError, ServerError), match=rf"{status}.*No route.*choose one, as in"):
        caption(server, model="typo")


def test_passing_failure_does_not_refuse_an_alias(server, clock):
    counter = itertools.count(1)

    def intercept(chat, request):
        if next(counter) <= 6:
            return send_error(request, 503, "Overloaded")
        return chat.body["model"] != "alias" and send_error(request, 404, "No such model")

    server.intercept = intercept
    (outcome,) = caption(server, model="alias")
    assert outcome.features.texts == ["5 15"]


def test_passing_failure_does_not_hide_that_any_name_is_answered(server, clock):
    counter = itertools.count(1)
    server.intercept = lambda chat, request: 2 <= next(counter) <= 6 and send_error(request, 503, "Overloaded")
    with pytest.raises(SettingsError, match="it answers to any name"):
        caption(server, model="typo")


def test_reply_may_be_a_list_of_parts(server):
    thoughts = {"type": "thinking", "thinking": [{"type": "text", "text": "Gray."}]}
    parts = [thoughts, {"type": "text", "text": "Two "}, {"type": "text", "text": "frames."}]
    server.edit = lambda completion: completion["choices"][0]["message"].update(content=parts)
    (outcome,) = caption(server)
    assert outcome.features.texts == ["Two frames."]


def test_requests_have_a_user_agent(server):
    caption(server)
    assert server.chats[0].headers["User-Agent"] == "video_features"


@pytest.mark.parametrize("headers", [{"Retry_After": 60}, {}])
@pytest.mark.parametrize("is_other_worker", [False, True])
def test_quota_that_other_requests_use_up_only_delays_a_request(server, clock, caplog, headers, is_other_worker):
    connection = server_connection.ServerConnection(server.address)
    other = server_connection.ServerConnection(server.address) if is_other_worker else connection
    connection.shared_folder = other.shared_folder = Path.cwd()

    def answer_only_the_other(chat, request):
        if clock.waited < 900:
            other.send("models")
            return send_error(request, 429, "Rate limit exceeded", **headers)
        return send_json(request, {"choices": []})

    server.intercept = answer_only_the_other
    assert connection.send("chat/completions", b"{}").document == {"choices": []}
    assert_warnings(get_warnings(caplog), "slows down")
    if headers:
        assert len(server.chats) <= 16  # one per minute


def test_time_under_a_quota_is_no_outage(server, clock):
    connection = server_connection.ServerConnection(server.address)
    statuses = iter([429, 429, 429, 503])

    def limit_and_then_fail_once(chat, request):
        connection.send("models")
        status = next(statuses, None)
        if status is None:
            return send_json(request, {"choices": []})
        return send_error(request, status, "Wait", Retry_After=60 if status == 429 else 1)

    server.intercept = limit_and_then_fail_once
    assert connection.send("chat/completions", b"{}").document == {"choices": []}
    assert clock.waited > 180


@pytest.mark.parametrize("headers", [{"Retry_After": 60}, {}])
def test_spent_quota_stops_the_run(server, clock, headers):
    server.intercept = lambda chat, request: send_error(request, 429, "No credit", **headers)
    with pytest.raises(ServerError, match="No credit"):
        caption(server)
    assert 120 <= clock.waited < 200


def abort(request):
    return send_json(request, {"choices": [{"message": {"content": "5"}, "finish_reason": "abort"}]})


def cut_short(request):
    request._start(200, {"Content-Length": 100})
    request.wfile.write(b'{"choices"')
    return True


TRANSIENT_FAULTS = {
    "429": lambda request: send_error(request, 429, "slow down"),
    "503": lambda request: send_error(request, 503, "loading"),
    "hang-up": lambda request: True,
    "cut short": cut_short,
    "abort": abort,
    "429 inside": lambda request: send_json(request, {"error": {"code": 429, "message": "slow down"}}),
    "429 in an array": lambda request: send_json(request, [{"error": {"code": 429, "message": "slow down"}}]),
    "503 as the body": lambda request: send_json(request, {"object": "error", "code": 503, "message": "busy"}),
    "502 in a choice": lambda request: send_json(
        request, {"choices": [{"message": {"content": "5"}, "error": {"code": "502", "message": "provider"}}]}
    ),
}


@pytest.mark.parametrize("fault", TRANSIENT_FAULTS)
def test_transient_fault_is_retried(server, clock, fault):
    server.intercept = lambda chat, request: chat.number <= 2 and TRANSIENT_FAULTS[fault](request)
    (outcome,) = caption(server)
    assert outcome.features.texts == ["5 15"]
    assert len(server.questions) == 3


def test_retry_after_is_honored(server, clock):
    server.intercept = lambda chat, request: chat.number == 1 and send_error(request, 429, "later", Retry_After=40)
    (outcome,) = caption(server)
    assert outcome.status == "done"
    assert 40 <= clock.waited <= 48.1


def test_server_that_asks_for_a_long_wait_stops_the_run(server, clock):
    server.intercept = lambda chat, request: send_error(request, 429, "quota", Retry_After=3600)
    with pytest.raises(ServerError, match="quota, and asks to wait another 3600 s"):
        caption(server)
    assert len(server.chats) == 1


def test_two_minutes_of_failures_stop_the_run_which_then_resumes(server, clock):
    write_stills(12)
    server.intercept = lambda chat, request: chat.frame_numbers > [1] and send_error(request, 500, "the engine is dead")
    statuses = []
    with pytest.raises(ServerError, match=r"has failed for 120 s \(500 Internal Server Error: the engine is dead"):
        for outcome in extract("clips", "caption", output="out", server=server.address, batch_size=1):
            statuses.append(outcome.status)
    assert statuses[:2] == ["done", "done"] and statuses.count("failed") == 1
    assert clock.waited >= 120

    server.intercept = lambda chat, request: None
    assert [outcome.status for outcome in caption(server, "clips", stack_size=8)] == ["skipped"] * 2 + ["done"] * 10


def test_clip_on_which_the_server_keeps_failing_fails_alone(server, clock):
    write_stills(3)
    server.intercept = lambda chat, request: chat.frame_numbers == [1] and send_error(request, 500, "cannot decode")
    outcomes = caption(server, "clips", batch_size=1)
    assert [outcome.status for outcome in outcomes] == ["done", "failed", "done"]
    assert "keeps failing on these frames (500 Internal Server Error: cannot decode)" in outcomes[1].reason


def test_server_that_restarts_with_another_model_stops_the_run(server, clock):
    def restart(chat, request):
        server.models = ["other"]
        return chat.number == 1

    server.intercept = restart
    with pytest.raises(ServerError, match="no longer serves mock"):
        caption(server)
    assert not list_saved()


def test_restart_with_another_model_during_a_check_stops_the_run(server, clock):
    def restart(chat, request):
        if chat.is_check and server.models == ["mock"]:
            server.models = ["other"]
            return True  # hangs up
        return False

    write_stills(2)
    server.intercept = restart
    server.edit = lambda completion: completion.update(model="mock")  # it repeats the requested name
    extractor = load("caption", server=server.address)
    assert extractor.extract("clips/00.mkv").texts == ["0"]
    for _ in range(2):
        with pytest.raises(ServerError, match="no longer serves mock"):
            extractor.extract("clips/01.mkv")
        clock.sleep(60)


def test_reply_of_another_model_while_a_check_is_retried_stops_the_run(server):
    is_retrying, was_listed = threading.Event(), threading.Event()

    def restart(chat, request):
        if chat.is_check and server.models == ["mock"]:
            server.models = ["other"]
            server.list_models = lambda request: was_listed.set()
            return True  # hangs up
        if chat.is_check:
            is_retrying.set()
            was_listed.wait(10)
        elif chat.frame_numbers == [12, 17]:
            is_retrying.wait(10)
        return False

    server.intercept = restart
    server.edit = lambda completion: completion.update(model="mock")
    with pytest.raises(ServerError, match="no longer serves mock"):
        caption(server, steps=2)
    assert not list_saved()


def test_caption_of_a_server_that_is_shutting_down_is_saved(server, clock):
    has_arrived, is_down, was_retried = threading.Event(), threading.Event(), threading.Event()

    def shut_down(chat, request):
        if chat.frame_numbers == [1]:  # the last request that the server finishes
            has_arrived.set()
            was_retried.wait(10)
            return False
        if is_down.is_set() and chat.frame_numbers == [2]:
            was_retried.set()
            wait_until(lambda: "01" in list_saved())
        elif chat.frame_numbers == [2]:
            has_arrived.wait(10)
            wait_until(lambda: "00" in list_saved())
            is_down.set()
        return is_down.is_set()  # hangs up

    write_stills(3)
    server.intercept = shut_down
    server.list_models = lambda request: is_down.is_set()
    with pytest.raises(ServerError, match="has failed for 120 s"):
        caption(server, "clips", batch_size=4)
    assert list_saved() == ["00", "01"]


def test_rate_limit_on_the_list_of_models_is_no_shutdown(server, clock):
    has_arrived, was_retried, was_limited = threading.Event(), threading.Event(), threading.Event()

    def limit_once(request):
        if was_limited.is_set():
            return False
        was_limited.set()
        return send_error(request, 429, "slow down")

    def restart(chat, request):
        if chat.frame_numbers == [1]:  # the new model answers it
            has_arrived.set()
            was_retried.wait(10)
        elif chat.frame_numbers == [2] and server.models == ["mock"]:
            has_arrived.wait(10)
            wait_until(lambda: "00" in list_saved())
            server.models, server.list_models = ["other"], limit_once
            return True  # hangs up
        elif chat.frame_numbers == [2]:
            was_retried.set()
            was_limited.wait(10)
        return False

    write_stills(3)
    server.intercept = restart
    server.edit = lambda completion: completion.update(model="mock")
    with pytest.raises(ServerError, match="no longer serves mock"):
        caption(server, "clips", batch_size=4)
    assert list_saved() == ["00"]


def test_silent_server_stops_the_run(server):
    has_ended = threading.Event()
    server.intercept = lambda chat, request: has_ended.wait(60)
    with pytest.raises(ServerError, match=r"has answered no request for 0.3 s.*stall_limit_seconds"):
        caption(server, stall_limit_seconds=0.3)
    has_ended.set()


def reply_with(**choice):
    return lambda request: send_json(request, {"choices": [{"finish_reason": "stop", **choice}]})


def send_bytes(body):
    return lambda request: request.send(200, body) or True


CONTEXT_ERROR = "the request exceeds the available context size"
FAULTS_OF_ONE_VIDEO = {
    "context": (lambda request: send_error(request, 400, CONTEXT_ERROR), f"{CONTEXT_ERROR}; lower stack_size"),
    "moderation": (lambda request: send_error(request, 403, "Flagged"), "403 Forbidden: Flagged"),
    "403 inside": (lambda request: send_json(request, {"error": {"code": 403, "message": "No"}}), "403 Forbidden: No"),
    "refusal": (reply_with(message={"content": None, "refusal": "No\x1b[2J"}), "refuses to answer (No\\x1b[2J)"),
    "refusal part": (reply_with(message={"content": [{"type": "refusal", "refusal": "No"}]}), "refuses to answer (No)"),
    "only a thinking part": (reply_with(message={"content": [{"type": "thinking"}]}), "raise max_tokens"),
    "filter": (reply_with(message={"content": "A"}, finish_reason="content_filter"), "(content_filter)"),
    "filter with a reason": (
        reply_with(message={"content": "A"}, finish_reason="content_filter: RECITATION"),
        "refuses to answer (content_filter: RECITATION)",
    ),
    "filter without a message": (reply_with(finish_reason="content_filter: OTHER"), "refuses to answer"),
    "thoughts without a message": (reply_with(finish_reason="length"), "raise max_tokens"),
    "no message": (reply_with(), "no chat completion"),
    "empty": (reply_with(message={"content": " \n"}), "the answer is empty (finish_reason 'stop')"),
    "thoughts": (reply_with(message={"content": "<think>So"}, finish_reason="length"), "raise max_tokens"),
    "no choices": (lambda request: send_json(request, {"choices": []}), "no chat completion"),
    "no text": (reply_with(message={"content": 5}), "no chat completion"),
    "html": (send_bytes(b"<html>Log in</html>"), "not JSON (<html>Log in</html>)"),
    "nested": (send_bytes(b"[" * 200_000), "not JSON"),
    "huge": (send_bytes(b" " * 17_000_000), "exceeds 16 MB"),
}


@pytest.mark.parametrize("fault", FAULTS_OF_ONE_VIDEO)
def test_bad_reply_fails_only_its_video(server, fault):
    write_stills(2)
    send, reason = FAULTS_OF_ONE_VIDEO[fault]
    server.intercept = lambda chat, request: chat.frame_numbers == [0] and send(request)

    failed, done = caption(server, "clips")

    assert (failed.status, failed.fault, done.features.texts) == ("failed", "video", ["1"])
    assert reason in failed.reason


def test_wrong_address_stops_the_run_at_once(server):
    with socket.create_server(("127.0.0.1", 0)) as closed:
        port = closed.getsockname()[1]
    with pytest.raises(ServerError, match=f"127.0.0.1:{port}/v1 cannot be reached"):
        load("caption", server=f"http://127.0.0.1:{port}/v1")
    with pytest.raises(ServerError, match="404 Not Found: Not Found; the path in server is usually /v1"):
        load("caption", server=server.address.removesuffix("/v1"))


@pytest.mark.parametrize("address", ["localhost:8000", "ftp://me:secret@host/v1", "http://me:secret/x@host/v1"])
def test_invalid_address_is_not_repeated(address):
    output = check_line(f"extract caption a.mkv --server {address}", exit_code=2)
    assert "--server must be an HTTP URL" in output
    assert "secret" not in output


def read_everything():
    return b"".join(path.read_bytes() for path in Path("out").rglob("*") if path.is_file()).decode(errors="replace")


def test_only_our_key_is_sent_and_never_shown(server, monkeypatch):
    write_stills(12)
    monkeypatch.setenv("OPENAI_API_KEY", "for-another-service")
    caption(server)
    assert "Authorization" not in server.chats[0].headers

    monkeypatch.setenv("VIDEO_FEATURES_API_KEY", "made-up-key\n")
    server.intercept = lambda chat, request: send_error(request, 401, f"Invalid: {chat.headers['Authorization']}")
    output = check_line(f"extract caption clips --server {server.address} --stack-size 2 -o out --verbose", exit_code=1)

    assert server.chats[-1].headers["Authorization"] == "Bearer made-up-key"
    assert "401 Unauthorized: Invalid: Bearer …; set VIDEO_FEATURES_API_KEY" in output
    assert "made-up-key" not in output + read_everything()
    assert read_everything().count('"failed"') == 1


def test_password_and_address_are_not_saved_or_shown(server):
    address = server.address.replace("://", "://me:s%40cr3t@")
    output = check_line(f"extract caption a.mkv --server {address} -o out --verbose")

    assert server.chats[0].headers["Authorization"] == f"Basic {base64.b64encode(b'me:s@cr3t').decode()}"
    extractor = load("caption", server=address)
    assert "cr3t" not in output + read_everything() + repr(extractor) + repr(extractor.settings)
    assert "127.0.0.1" not in read_everything()


def test_wrong_login_must_be_removed_for_a_key(server):
    server.intercept = lambda chat, request: send_error(request, 401, "Unauthorized")
    with pytest.raises(ServerError, match=r"correct the login .* or remove it and set VIDEO_FEATURES_API_KEY"):
        load("caption", server=server.address.replace("://", "://me:wrong@")).extract("a.mkv")


def test_frames_go_through_no_redirect_and_no_proxy(server, monkeypatch):
    with serving(lambda request: request.send(200)) as (other, requests):
        set_proxies(monkeypatch, http_proxy=other, all_proxy=other)
        server.intercept = lambda chat, request: send_json(request, {}, 307, Location=other)
        with pytest.raises(ServerError, match="redirects are not followed"):
            caption(server)
    assert server.chats and not requests


@pytest.mark.parametrize("line", ["server: ADDRESS", "caption: {server: ADDRESS}"])
def test_config_may_name_a_server_but_a_recipe_may_not(server, line):
    Path("shared.yaml").write_text(f"feature: caption\n{line.replace('ADDRESS', server.address)}\n")

    assert "a recipe cannot name a server" in check_line("extract --recipe shared.yaml a.mkv -o out", exit_code=2)
    assert not server.chats
    check_line("extract --config shared.yaml a.mkv -o out")
    assert list_saved() == ["a"]


def test_settings_of_a_local_model_are_not_ignored_silently(server, caplog):
    (outcome,) = caption(server, precision="bf16")
    assert outcome.features.record["settings"]["precision"] == "fp32"
    assert_warnings(get_warnings(caplog), "precision does not apply to caption")
    with pytest.raises(SettingsError, match="server has its own weights"):
        caption(server, weights="a.mkv")


def start_command(server, *arguments, **options):
    line = [*COMMAND, "caption", "clips", "--server", server.address, "-o", "out", *arguments]
    return subprocess.Popen(line, stderr=subprocess.PIPE, text=True, **options)


@pytest.mark.slow
def test_no_process_imports_a_model_library(server):
    write_stills(2)
    environment = {**os.environ, "PYTHONPROFILEIMPORTTIME": "1"}
    with start_command(server, env=environment) as process:
        lines = process.communicate()[1].splitlines()

    imported = {line.rpartition("|")[2].strip() for line in lines}
    assert process.returncode == 0 and list_saved() == ["00", "01"]
    assert "video_features.models._vlm.clip_chain" in imported  # so the workers' imports are listed too
    assert not imported & {"torch", "transformers", "huggingface_hub"}


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="needs signals")
@pytest.mark.parametrize("isolation", ["--isolate", "--no-isolate"])
def test_ctrl_c_does_not_wait_for_the_server(server, isolation):
    write_stills(3)
    has_ended = threading.Event()
    server.intercept = lambda chat, request: has_ended.wait(300)
    with start_command(server, isolation) as process:
        wait_until(lambda: len(server.chats) == 3)
        process.send_signal(signal.SIGINT)
        process.communicate(timeout=100)
    has_ended.set()
    assert process.returncode == 130


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="needs process groups")
def test_killed_run_resumes_without_asking_again(server):
    write_stills(12)
    is_killed = threading.Event()
    server.intercept = lambda chat, request: chat.frame_numbers > [4] and is_killed.wait(300)
    with start_command(server, "--batch-size", "2", start_new_session=True) as process:
        wait_until(lambda: len(list_saved()) == 5)
        os.killpg(process.pid, signal.SIGKILL)
    is_killed.set()

    with serving_chats() as other, start_command(other) as process:
        process.communicate()

    assert sorted(chat.frame_numbers[0] for chat in other.questions) == list(range(5, 12))
    assert sorted(int(features.texts[0]) for features in iter_features("out")) == list(range(12))


@pytest.mark.slow
def test_two_commands_divide_the_videos(server):
    write_stills(30)
    keys = set()

    def wait_for_both(chat, request):
        keys.add(chat.headers["Authorization"])
        wait_until(lambda: len(keys) == 2)

    server.intercept = wait_for_both
    environments = [{**os.environ, "VIDEO_FEATURES_API_KEY": key} for key in ("first", "second")]
    processes = [start_command(server, "--batch-size", "2", env=environment) for environment in environments]
    for process in processes:
        process.communicate()

    assert [process.returncode for process in processes] == [0, 0]
    assert sorted(chat.frame_numbers[0] for chat in server.questions) == list(range(30))
    assert {features.name: features.texts for features in iter_features("out")} == {
        f"{number:02}": [str(number)] for number in range(30)
    }
