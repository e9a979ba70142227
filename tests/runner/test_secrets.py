"""URL credentials appear in no file, output line or log message."""

import json
import logging
import re
import shutil
import socket
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from support.media.media_files import gray_frames, write_video
from support.mocks.servers import Request, serving
from support.running import run_cli
from video_features import Video, extract, load, open_index, plan, status
from video_features.cli.main import cli, main
from video_features.errors import MediaError, one_line_message, redact_location, redact_urls
from video_features.media.sources import remote_files
from video_features.storage.paths.locations import to_stored_location
from video_features.storage.paths.member_paths import join_member_path, split_member_path

SECRET = re.compile(r"S3CR3T|\bme[:@]", re.IGNORECASE)
QUERY = "X-Amz-Credential=S3CR3T%2F1&X-Amz-Signature=S3CR3T"
SETTINGS = ["--model", "tf_efficientnet_lite0", "--device", "cpu", "--fps", "5"]


@pytest.fixture(autouse=True)
def everything_logged(caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch) -> None:
    caplog.set_level(logging.INFO)
    monkeypatch.setattr(remote_files, "RETRY_PAUSES_SECONDS", (0.01,))


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A server for signed URLs, which responds with 403 if the query is missing."""
    video = write_video(tmp_path_factory.mktemp("served") / "a.mp4", gray_frames(10)).read_bytes()

    def answer(request: Request) -> None:
        if "S3CR3T" not in request.path:
            request.send(403)
        elif request.path.startswith("/busy"):
            request.send(503)
        elif request.path.startswith("/text"):
            request.send(200, b"no video")
        elif request.path.startswith("/chunks"):
            request.send_in_chunks(video)
        else:
            request.send_part(video)

    with serving(answer) as (url, _):
        yield url.replace("//", "//me:S3CR3T@")


def run_timm(output: Path, *args: str) -> Result:
    return run_cli("extract", "timm", *args, *SETTINGS, "--output", output)


def check_no_secret(output: Path, result: Result, caplog: pytest.LogCaptureFixture) -> None:
    assert "Traceback" not in result.output and (result.exception is None or isinstance(result.exception, SystemExit))
    assert not SECRET.search(result.output), result.output
    assert not SECRET.search(caplog.text), caplog.text
    files = [path for path in output.rglob("*") if path.is_file()]
    assert files or not output.exists()
    for path in files:
        assert not SECRET.search(path.read_bytes().decode("latin-1") + str(path)), path


@pytest.mark.slow
def test_signature_appears_in_no_file_or_output(server: str, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    output, host = tmp_path / "out", redact_urls(server)
    names = ("good", "chunks", "text", "busy")
    urls = [f"{server}/{name}.mp4?{QUERY}#t=S3CR3T" for name in names]
    missing = "nowhere://me:S3CR3T@host/v.mp4?sig=S3CR3T"
    first = run_timm(output, *urls, missing)
    check_no_secret(output, first, caplog)
    assert "2 done, 0 skipped, 3 failed" in first.stderr
    assert f"failed: timm: {host}/busy.mp4: the server returned 503 Service Unavailable, after 2 tries" in first.stderr
    metadata = json.loads(next(output.glob("timm/*/good_timm.json")).read_text())
    assert metadata["source"]["path"] == f"{host}/good.mp4"

    re_signed = [url.replace("S3CR3T%2F1", "S3CR3T%2F2") for url in urls]
    again = run_timm(output, *re_signed)
    check_no_secret(output, again, caplog)
    assert "0 done, 2 skipped, 2 failed" in again.stderr
    retried = run_timm(output, *re_signed, "--retry-failed")
    check_no_secret(output, retried, caplog)
    assert "0 done, 0 skipped, 2 failed" in retried.stderr and "text.mp4: not a video or audio file" in retried.stderr
    for options in (["--dry-run"], ["--log-json"], ["--overwrite"], ["--layout", "mirror"]):
        root = ["--input-root", server] if "mirror" in options else []
        check_no_secret(output, run_timm(output, *re_signed, *options, *root), caplog)

    (state,) = status(output)[-1:]
    assert (state.videos, state.done) == (5, 2) and not SECRET.search(str(state.as_json()))
    for options in ([], ["--json"]):
        check_no_secret(output, CliRunner().invoke(cli, ["status", str(output), *options]), caplog)

    withheld = run_timm(output, "--retry-failed")
    check_no_secret(output, withheld, caplog)
    reason = "the URL had a query or credentials, which are not stored; pass the full URL again"
    assert withheld.stderr.count(f"failed: timm: {host}/text.mp4: {reason}") == 1


@pytest.mark.usefixtures("installed_families")
def test_tracebacks_expose_no_secret(server: str, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG, "video_features")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        refusing = f"http://me:S3CR3T@127.0.0.1:{closed.getsockname()[1]}"
        urls = [f"{server}/{name}.mp4?{QUERY}" for name in ("good", "text", "busy")] + [f"{refusing}/a.mp4?{QUERY}"]
        result = CliRunner().invoke(cli, ["extract", "colour", *urls, "-o", str(tmp_path), "--device", "cpu", "-v"])
    assert "1 done, 0 skipped, 3 failed" in result.stderr and caplog.text.count("colour failed:\nTraceback") == 3
    assert not SECRET.search(result.output + caplog.text)


def test_busy_server_behind_a_chained_url_exposes_no_secret(server: str, caplog: pytest.LogCaptureFixture) -> None:
    with pytest.raises(MediaError) as raised:
        remote_files.open_remote(f"zip://a.mp4::{server}/busy.zip?{QUERY}")
    assert not SECRET.search(str(raised.value) + caplog.text)


def test_signed_archive_opens_through_a_chained_url(tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "b.zip", "w") as archive:
        archive.writestr("a.mp4", b"content")
    with serving(lambda request: request.send_part((tmp_path / "b.zip").read_bytes())) as (url, _):
        assert remote_files.read_remote(f"zip://a.mp4::{url}/b.zip?{QUERY}") == b"content"


SESSION_PATHS = {  # {path: (output name, output name in 0.15)}
    "a.mp4;jsessionid=S3CR3T": ("a", "a"),
    "b.mp4;jsessionid=S3CR3T.node1": ("b", "b.mp4;jsessionid=S3CR3T"),
    "c;JSESSIONID=S3CR3T?v=1": ("c", "c;JSESSIONID=S3CR3T"),
    "app;jsessionid=S3CR3T/d.mp4": ("d", "d"),
}


def test_session_appears_in_no_file_or_output(server: str, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG, "video_features")
    host = redact_urls(server)
    urls = [f"{host}/{path}" for path in (*SESSION_PATHS, "text.mp4;jsessionid=S3CR3T", "busy.mp4;jsessionid=S3CR3T")]
    options = ["-o", tmp_path, "--layout", "mirror", "--input-root", host]
    first = run_cli("extract", "quality", *urls, *options)
    assert "4 done, 0 skipped, 2 failed" in first.stderr
    check_no_secret(tmp_path, first, caplog)
    assert sorted(video.name for video in open_index(tmp_path).videos) == ["a", "app/d", "b", "c"]
    again = run_cli("extract", "quality", *(url.replace("S3CR3T", "S3CR3T2") for url in urls), *options)
    assert "0 done, 4 skipped, 2 failed" in again.stderr


@pytest.mark.parametrize("path", SESSION_PATHS)
def test_legacy_outputs_with_a_session_count_as_done(server: str, tmp_path: Path, path: str) -> None:
    url = f"{redact_urls(server)}/{path}"
    (done,) = extract(Video(url, id=SESSION_PATHS[path][1]), "quality", output=tmp_path)
    (sidecar,) = tmp_path.glob("quality/*.json")
    sidecar.write_text(sidecar.read_text().replace(redact_urls(url), url.partition("?")[0]))
    for given in (url, url.replace("S3CR3T", "S3CR3T2")):
        (again,) = extract(given, "quality", output=tmp_path)
        assert (again.status, again.files) == ("skipped", done.files)
        assert open_index(tmp_path).find(given).path == redact_urls(url)
    assert [state.left for state in status(tmp_path)] == [0]


def test_session_of_an_archive_stays_with_the_archive() -> None:
    member = split_member_path("https://host/a.zip/b.mp4;jsessionid=S?c=1")
    assert member == ("https://host/a.zip;jsessionid=S?c=1", "b.mp4")
    assert join_member_path(*member) == "https://host/a.zip/b.mp4;jsessionid=S?c=1"


@pytest.mark.slow
def test_legacy_metadata_with_full_urls_still_matches(server: str, tmp_path: Path) -> None:
    """Older releases stored full URLs, including their credentials, next to the outputs."""
    output, url = tmp_path / "out", f"{server}/good.mp4?{QUERY}"
    settings = {"model": "tf_efficientnet_lite0", "device": "cpu", "fps": 5, "output": output}
    (done,) = extract(url, "timm", **settings)
    assert done.status == "done"
    host = redact_urls(server)
    (run_file,) = output.glob(".video_features/runs/*.json")
    for path in (output / "outcomes.jsonl", run_file):
        stored = json.dumps(to_stored_location(url))
        assert stored in path.read_text()
        path.write_text(path.read_text().replace(stored, json.dumps(url)))
    sidecar = next(output.glob("timm/*/good_timm.json"))
    sidecar.write_text(sidecar.read_text().replace(host, server))
    (again,) = extract(url, "timm", **settings)
    assert again.status == "skipped"
    assert [(state.videos, state.done) for state in status(output)] == [(1, 1)]


def test_python_api_exposes_no_secret(server: str, tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    url = f"{server}/text.mp4?{QUERY}"
    (failed,) = extract(url, "timm", model="tf_efficientnet_lite0", device="cpu")
    (planned,) = plan(Video(url, 0, 1), "timm", model="tf_efficientnet_lite0")
    assert failed.status == "failed"
    with pytest.raises(MediaError) as error:
        load("timm", model="tf_efficientnet_lite0", device="cpu").extract(url)
    assert not SECRET.search(f"{failed} {planned} {error.value!r} {caplog.text}")
    assert failed.location == f"{redact_urls(server)}/text.mp4" and planned.location == f"{failed.location} [0-1 s]"


def test_usage_error_exposes_no_secret(
    server: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    url = f"{server}/good.mp4?{QUERY}"
    for args in (
        ["status", "a", url],
        ["extract", url],
        ["extract", "timm", "a.mp4", "--device", url],
        ["status", url],
    ):
        monkeypatch.setattr("sys.argv", ["video-features", *args])
        with pytest.raises(SystemExit) as ended:
            main()
        printed = "".join(capsys.readouterr())
        assert ended.value.code in (1, 2) and printed and not SECRET.search(printed), (args, printed)


@pytest.mark.slow
def test_urls_that_differ_in_their_query_are_two_videos(server: str, tmp_path: Path) -> None:
    urls = [f"{server}/watch?v={k}&sig=S3CR3T" for k in (1, 2)]
    settings = {"model": "tf_efficientnet_lite0", "device": "cpu", "output": tmp_path / "out"}
    outcomes = list(extract([*urls, f"{urls[0]}#t=1"], "timm", **settings))
    assert [outcome.status for outcome in outcomes] == ["done", "failed"], "the third is the first"
    assert "(the URLs differ in their query or credentials); give each video an id" in outcomes[1].reason
    shutil.rmtree(tmp_path / "out")
    named = extract([Video(url, id=f"v{k}") for k, url in enumerate(urls)], "timm", **settings)
    assert [outcome.files[0].name for outcome in named] == ["v0_timm.npy", "v1_timm.npy"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("https://host/v.mp4?X-Amz-Signature=S", "https://host/v.mp4"),
        ("https://me:S@host:80/a/v.mp4#S", "https://host:80/a/v.mp4"),
        ("https://S@host/@a/v.mp4", "https://host/@a/v.mp4"),
        ("https://me:S?S#S@host/v.mp4", "https://host/v.mp4"),
        ("https:/host/v.mp4?sig=S", "https:/host/v.mp4"),
        ("https://host/v.mp4;jsessionid=S.node1!-2?a=S", "https://host/v.mp4"),
        ("https://host/app;JSESSIONID=S/v.mp4;PHPSESSID=S;v=2;sid=S", "https://host/app/v.mp4;v=2"),
        ("https://host/run;lr=0.1/a;b.mp4", "https://host/run;lr=0.1/a;b.mp4"),
        ("s3://bucket/a;sid=1.mp4", "s3://bucket/a;sid=1.mp4"),
        ("with url: /v.mp4;jsessionid=S (Caused by", "with url: /v.mp4 (Caused by"),
        ("HTTP://host?S", "HTTP://host"),
        ("s3://key:S@bucket/a#b.mp4?sig=S", "s3://bucket/a#b.mp4"),
        ("s3://bucket/what?/a.mp4", "s3://bucket/what?/a.mp4"),
        ("abfs://container@account/a.mp4", "abfs://container@account/a.mp4"),
        ("zip://a.mp4::https://me:S@host/b.zip?sig=S", "zip://a.mp4::https://host/b.zip"),
        ("(403, url='https://host/v.mp4?sig=S'), x", "(403, url='https://host/v.mp4'), x"),
        ('to "https://host/v.mp4?sig=S": no', 'to "https://host/v.mp4": no'),
        ("https://host/v.mp4?sig=S: cannot be opened (S)", "https://host/v.mp4: cannot be opened (S)"),
        ("Max retries exceeded with url: /v.mp4?sig=S (Caused by", "Max retries exceeded with url: /v.mp4 (Caused by"),
        ("/videos/what?x=1.mp4 and C:\\a?b=c", "/videos/what?x=1.mp4 and C:\\a?b=c"),
    ],
)
def test_urls_in_text_are_redacted(text: str, expected: str) -> None:
    assert redact_urls(text) == redact_urls(expected) == expected
    assert one_line_message(ValueError(text)) == str(MediaError(text)) == expected


def test_location_is_redacted_to_its_end() -> None:
    assert redact_location("https://host/my v.mp4?sig=S and S") == "https://host/my v.mp4"
    assert redact_location("s3://bucket/my v.mp4?sig=S S") == "s3://bucket/my v.mp4"
    assert to_stored_location("https://host/v.mp4#t=1") == "https://host/v.mp4"
    assert (
        to_stored_location("https://host/v.mp4?a=1")
        == to_stored_location("https://host/v.mp4?…")
        == "https://host/v.mp4?…"
    )
    assert to_stored_location("/videos/what?x=1.mp4") == "/videos/what?x=1.mp4"
