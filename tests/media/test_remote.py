"""HTTP sources: the video is read, or the error explains what the server did."""

import io
import logging
import re
import socket
from collections.abc import Callable, Iterator
from pathlib import Path
from unittest import mock

import fsspec
import pytest
from fsspec.implementations.memory import MemoryFile

from support.media.media_files import gray_frames, write_video
from support.mocks.servers import Answer, Clock, Request, serving, set_proxies
from video_features import MediaError
from video_features.media import identify, iter_frames, open_source
from video_features.media.sources import remote_files
from video_features.storage.filesystems import describe_url_error

CHUNK = 1 << 20


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    return Clock(monkeypatch)


@pytest.fixture(scope="module")
def video(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    """12 frames; the index (moov) is at the end of the file, so that reading it needs a seek."""
    return write_video(tmp_path_factory.mktemp("served") / "a.mp4", gray_frames(12)).read_bytes()


def brightness(url: str) -> list[int]:
    """The frame numbers of `gray_frames`."""
    with open_source(url) as source:
        return [round((float(frame.rgb.mean()) - 16) / 6) for frame in iter_frames(source)]


def without_ranges(request: Request, video: bytes) -> None:
    request.send(200, video)


def without_length(request: Request, video: bytes) -> None:
    request.send_in_chunks(video)


def that_refuses_ranges(request: Request, video: bytes) -> None:
    request.send(200, video, Accept_Ranges="none")


def without_head(request: Request, video: bytes) -> None:
    request.send(405) if request.command == "HEAD" else request.send_part(video)


def that_calls_a_video_a_page(request: Request, video: bytes) -> None:
    request.send(200, video, Content_Type="text/html")


@pytest.mark.parametrize(
    "answer", [without_ranges, without_length, that_refuses_ranges, without_head, that_calls_a_video_a_page]
)
def test_a_video_is_read_from_a_server(answer: object, video: bytes) -> None:
    with serving(lambda request: answer(request, video)) as (url, _):  # type: ignore[operator]
        assert brightness(f"{url}/a.mp4") == list(range(12))


@pytest.mark.parametrize("has_parts", [True, False])
def test_large_file_uses_range_requests_or_is_downloaded(
    has_parts: bool, video: bytes, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    caplog.set_level(logging.INFO)
    large = video + (6 * CHUNK).to_bytes(4, "big") + b"free" + bytes(6 * CHUNK - 8)  # more than fsspec reads at once
    with serving(lambda request: request.send_part(large) if has_parts else request.send(200, large)) as (url, _):
        assert brightness(f"{url}/a.mp4?sig=SECRET") == list(range(12))
        assert identify(f"{url}/a.mp4").size_bytes == len(large)
        message = f"{url}/a.mp4: the server does not support range requests; downloading the entire file (6.3 MB)"
        assert (message in caplog.text) != has_parts
        monkeypatch.setattr(remote_files, "MAX_COPY_BYTES", CHUNK)
        if not has_parts:
            with pytest.raises(MediaError, match=r"the server 127.* does not support range .* exceeds the 0\.0 GB"):
                brightness(f"{url}/a.mp4")


def test_oversized_download_without_a_length_fails(video: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_files, "MAX_COPY_BYTES", len(video) - 1)
    with (
        serving(lambda request: request.send_in_chunks(video)) as (url, _),
        pytest.raises(
            MediaError, match=r"/a\.mp4: the server 127.* does not support range .*; download the file and pass"
        ),
    ):
        brightness(f"{url}/a.mp4")


def test_download_leaves_a_disk_reserve(video: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_files, "DISK_RESERVE_BYTES", remote_files.shutil.disk_usage("/tmp").total)
    with (
        serving(lambda request: request.send_in_chunks(video)) as (url, _),
        pytest.raises(MediaError, match="exceeds the"),
    ):
        brightness(f"{url}/a.mp4")


@pytest.mark.parametrize(
    ("status", "reason"),
    [
        (404, r"no such file on the server \(404 Not Found\)$"),
        (410, r"no such file on the server \(410 Gone\)$"),
        (
            401,
            r"the server requires a login \(401 Unauthorized\); use a signed URL, or put USER:PASSWORD@",
        ),
        (403, r"the server refuses access \(403 Forbidden\); is a signature missing or expired\?$"),
        (400, r"the server returned 400 Bad Request$"),
        (451, r"the server returned 451 Unavailable For Legal Reasons$"),
        (501, r"the server returned 501 Not Implemented$"),
        (599, r"the server returned 599, after 3 tries; try again later$"),
        (429, r"the server returned 429 Too Many Requests, after 3 tries; try again later$"),
        (503, r"the server returned 503 Service Unavailable, after 3 tries; try again later$"),
    ],
)
def test_http_error_is_explained(status: int, reason: str) -> None:
    with serving(lambda request: request.send(status, b"no")) as (url, log):
        with pytest.raises(MediaError, match=rf"^{url}/a\.mp4: {reason}") as error:
            brightness(f"{url}/a.mp4?sig=SECRET")
        assert "SECRET" not in str(error.value) and "\n" not in str(error.value)
        assert [path for method, path in log if method == "GET"] == ["/a.mp4?sig=SECRET"] * (
            3 if "tries" in reason else 1
        )


def test_the_scheme_of_a_url_may_have_capital_letters(video: bytes) -> None:
    with serving(lambda request: request.send_part(video)) as (url, _):
        assert brightness(f"{url.replace('http:', 'HTTP:')}/a.mp4") == brightness(f"{url}/a.mp4")


def test_object_storage_error_omits_credentials() -> None:
    error = ValueError("Invalid bucket name 'KEY:SECRET@bucket'")
    assert describe_url_error(error, "s3://KEY:SECRET@bucket/a.mp4") == "ValueError: Invalid bucket name 'bucket'"


def test_transient_errors_are_retried(video: bytes) -> None:
    remaining = [503, 429, 500, 502]  # of the requests for the size; each try makes two

    def answer(request: Request) -> None:
        request.send(remaining.pop(0)) if remaining else request.send_part(video)

    with serving(answer) as (url, _):
        assert brightness(f"{url}/a.mp4") == list(range(12))


SERVER_DATE = "Wed, 01 May 2024 12:00:00 GMT"
IN_40_SECONDS = {"seconds": "40", "a date": "Wed, 01 May 2024 12:00:40 GMT"}


def busy_at_first(status: int, retry_after: str, clock: Clock, video: bytes) -> Answer:
    """Refuse every request for 40 s."""

    def answer(request: Request) -> None:
        request.send(status, Retry_After=retry_after) if clock.waited < 40 else request.send_part(video)

    return answer


def busy_in_the_middle(status: int, retry_after: str, clock: Clock, video: bytes) -> Answer:
    """Send the first part, and refuse for 40 s the part with the index, for which FFmpeg then waits."""
    index = video.rindex(b"moov") - 4
    large = video[:index] + (12 * CHUNK).to_bytes(4, "big") + b"free" + bytes(12 * CHUNK - 8) + video[index:]
    has_begun = False

    def answer(request: Request) -> None:
        nonlocal has_begun
        if has_begun and clock.waited < 40:
            request.send(status, Retry_After=retry_after)
        else:
            has_begun = has_begun or request.headers.get("Range", "").startswith("bytes=0-")
            request.send_part(large)

    return answer


@pytest.mark.sample(quick=2)
@pytest.mark.parametrize("status", [429, 503])
@pytest.mark.parametrize("form", IN_40_SECONDS)
@pytest.mark.parametrize("busy", [busy_at_first, busy_in_the_middle])
def test_retry_after_is_honored(
    status: int, form: str, busy: Callable[..., Answer], video: bytes, clock: Clock, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    with (
        mock.patch.object(Request, "date_time_string", return_value=SERVER_DATE),
        serving(busy(status, IN_40_SECONDS[form], clock, video)) as (url, _),
    ):
        assert brightness(f"{url}/a.mp4") == list(range(12))
        assert 40 <= clock.waited <= 53, "up to 5 s for the size, and 40 s with a fifth more"
        (line,) = caplog.messages
        host = url.removeprefix("http://")
        assert line.startswith(f"{host}: the server returned {status} ")
        assert line.endswith("; retrying in 40 s")


@pytest.mark.parametrize("status", [429, 503])
def test_unavailable_server_is_waited_for_only_once(status: int, video: bytes, clock: Clock) -> None:
    is_open = False

    def answer(request: Request) -> None:
        request.send_part(video) if is_open else request.send(status, Retry_After=40)

    def get(name: str) -> list[tuple[str, str]]:
        return [(method, path) for method, path in log if (method, path) == ("GET", f"/{name}.mp4")]

    with serving(answer) as (url, log):
        for name in "abc":
            reason = rf"{status} .*, after \d+ tries; retry in 40 s; try again later$"
            with pytest.raises(MediaError, match=rf"^{url}/{name}\.mp4: the server returned {reason}"):
                brightness(f"{url}/{name}.mp4")
            assert len(get(name)) >= 3, "the ordinary tries"
        assert 240 < clock.waited < 400, "less than the default of stall_limit_seconds"
        is_open = True
        assert brightness(f"{url}/d.mp4") == list(range(12))


def test_a_video_that_is_never_ready_does_not_fail_the_next(
    video: bytes, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("random.uniform", min)
    refused = {"/b.mp4": 1, "/c.mp4": 40}
    since: dict[str, float] = {}

    def answer(request: Request) -> None:
        seconds = refused.get(request.path, 1000)
        if clock.waited < since.setdefault(request.path, clock.waited) + seconds:
            request.send(503, Retry_After=min(seconds, 100))
        else:
            request.send_part(video)

    with serving(answer) as (url, _):
        with pytest.raises(MediaError, match="503"):
            brightness(f"{url}/a.mp4")
        for name in "bc":
            assert brightness(f"{url}/{name}.mp4") == list(range(12))


def test_excessive_retry_after_is_not_awaited(clock: Clock) -> None:
    with serving(lambda request: request.send(429, Retry_After=3600)) as (url, _):
        with pytest.raises(MediaError, match=r"429 .*, after 3 tries; retry in 3600 s; try again later$"):
            brightness(f"{url}/a.mp4")
        assert clock.waited < 10


def test_identify_does_not_wait_for_a_busy_server(video: bytes, clock: Clock) -> None:
    """The next videos are identified meanwhile."""

    def answer(request: Request) -> None:
        request.send(503, Retry_After=100) if clock.waited < 100 else request.send_part(video)

    with serving(answer) as (url, _):
        identity = identify(f"{url}/a.mp4")
        assert identity.name == "a" and identity.size_bytes is None and clock.waited < 5
        with open_source(f"{url}/a.mp4", identity=identity) as source:
            assert len(list(iter_frames(source))) == 12
            assert source.identity.size_bytes == len(video), "it reveals later that the video has changed"


@pytest.mark.parametrize("value", ["soon", "-1", "", "0"])
def test_invalid_retry_after_uses_the_default_pause(value: str, video: bytes, clock: Clock) -> None:
    def answer(request: Request) -> None:
        request.send(503, Retry_After=value) if clock.waited < 1 else request.send_part(video)

    with serving(answer) as (url, _):
        assert brightness(f"{url}/a.mp4") == list(range(12))
    assert 1 <= clock.waited <= 1.3


def test_ctrl_c_while_ffmpeg_waits_for_the_server(video: bytes, clock: Clock, monkeypatch: pytest.MonkeyPatch) -> None:
    """FFmpeg lets no KeyboardInterrupt through, and would go on."""
    pending = [KeyboardInterrupt()]

    def interrupt(seconds: float) -> None:
        clock.waited += seconds
        if pending:
            raise pending.pop()

    monkeypatch.setattr(clock, "sleep", interrupt)
    with serving(busy_in_the_middle(429, "40", clock, video)) as (url, _), pytest.raises(KeyboardInterrupt):
        brightness(f"{url}/a.mp4")


def test_ctrl_c_while_ffmpeg_reads_from_object_storage(video: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    fsspec.filesystem("memory").pipe("/ctrl-c.mp4", video)
    reads = iter(range(100))

    def read(file: io.BytesIO, size: int = -1) -> bytes:
        if next(reads) == 1:  # the first read looks for a playlist
            raise KeyboardInterrupt
        return io.BytesIO.read(file, size)

    monkeypatch.setattr(MemoryFile, "read", read, raising=False)
    with pytest.raises(KeyboardInterrupt):
        brightness("memory://ctrl-c.mp4")


@pytest.mark.parametrize("variable", ["http_proxy", "all_proxy"])
@pytest.mark.usefixtures("unknown_hosts")
def test_proxy_variables_are_used(variable: str, video: bytes, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    logins = set()

    def answer(request: Request) -> None:
        logins.add((request.headers.get("Proxy-Authorization"), request.headers.get("Authorization")))
        request.send_part(video)

    (tmp_path / "netrc").write_text("default login me password S3CR3T\n")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    with serving(answer) as (proxy, log):
        set_proxies(monkeypatch, **{variable: proxy.replace("//", "//Aladdin:open%20sesame@")})
        assert brightness("http://videos.invalid/a.mp4?sig=1") == list(range(12))
        assert {path for _, path in log} == {"http://videos.invalid/a.mp4?sig=1"}
        assert logins == {("Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==", None)}  # the example of RFC 7617

        requests = len(log)
        monkeypatch.setenv("no_proxy", "videos.invalid")
        with pytest.raises(MediaError, match=r"the host name videos\.invalid cannot be resolved"):
            brightness("http://videos.invalid/a.mp4")
        assert len(log) == requests


WANTS_LOGIN = (
    r"requires a login \(407 Proxy Authentication Required\); put USER:PASSWORD@ before its host in the proxy "
    "variable, such as HTTPS_PROXY"
)


@pytest.mark.parametrize(
    ("scheme", "status", "reason"),
    [
        (
            "http",
            407,
            rf"PROXY {WANTS_LOGIN}$",
        ),
        (
            "https",
            407,
            rf"PROXY {WANTS_LOGIN}$",
        ),
        ("http", 403, r"the server, or PROXY, refuses access \(403 Forbidden\)"),
        ("https", 403, r"PROXY does not connect to the server videos\.invalid \(403 Forbidden\)$"),
        ("https", 502, r"PROXY does not connect to the server videos\.invalid \(502 Bad Gateway\), after 3 tries"),
    ],
)
def test_proxy_refusal_is_explained(scheme: str, status: int, reason: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with serving(lambda request: request.send(status)) as (proxy, log):
        set_proxies(monkeypatch, **{f"{scheme}_proxy": proxy.replace("//", "//me:S3CR3T@")})
        with pytest.raises(MediaError) as error:
            brightness(f"{scheme}://videos.invalid/a.mp4")
        assert ("CONNECT" in {method for method, _ in log}) == (scheme == "https")
    reason = re.sub(r"\bPROXY\b", f"the proxy {proxy.removeprefix('http://')}", reason)
    assert re.match(rf"{scheme}://videos\.invalid/a\.mp4: {reason}", str(error.value)), error.value
    assert "S3CR3T" not in str(error.value)


@pytest.mark.parametrize(
    ("address", "reason"),
    [
        ("me:S3CR3T@127.0.0.1:PORT", r"the proxy 127\.0\.0\.1:PORT cannot be reached \(Connection refused\)$"),
        ("http://me:S3CR3T@proxy.invalid:80", r"the proxy proxy\.invalid cannot be found \(.+\)$"),
        (
            "http://me:S3CR3T/S3CR3T@127.0.0.1:PORT",
            r".*the proxy for http URLs has no valid address: expected http://HOST:[P]ORT, with USER:PASSWORD@ before "
            r"HOST if the proxy requires a login, and % escapes for special characters, such as %2F for /",
        ),
    ],
)
@pytest.mark.usefixtures("unknown_hosts")
def test_unreachable_proxy_is_explained(address: str, reason: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        port = str(listening.getsockname()[1])
    set_proxies(monkeypatch, http_proxy=address.replace("PORT", port))
    for url in ("http://videos.invalid/a.mp4", "http://127.0.0.1/a.mp4"):
        with pytest.raises(MediaError) as error:
            brightness(url)
        assert re.match(rf"{url}: {reason.replace('PORT', port)}", str(error.value)), error.value
        assert "S3CR3T" not in str(error.value)


@pytest.mark.parametrize("breaks", [1, 100])
def test_broken_connection_is_retried(video: bytes, breaks: int) -> None:
    remaining = [None] * breaks

    def answer(request: Request) -> None:
        if request.command == "GET" and remaining:
            remaining.pop()
            request.connection.shutdown(socket.SHUT_RDWR)
        else:
            request.send_part(video)

    with serving(answer) as (url, _):
        if breaks == 1:
            assert brightness(f"{url}/a.mp4") == list(range(12))
        else:
            with pytest.raises(MediaError, match=r"a\.mp4: the connection to the server 127.* broke .*, after 3 tries"):
                brightness(f"{url}/a.mp4")


def test_incomplete_download_fails(video: bytes) -> None:
    with (
        serving(lambda request: request.send_in_chunks(video, is_whole=False)) as (url, _),
        pytest.raises(MediaError, match=r"a\.mp4: the connection to the server 127.* broke .*, after 3 tries"),
    ):
        brightness(f"{url}/a.mp4")


def test_redirect_to_a_login_page_is_explained() -> None:
    def answer(request: Request) -> None:
        if request.path.startswith("/login"):
            request.send(200, b"\n<!doctype html><title>Log in", Content_Type="text/html; charset=utf-8")
        else:
            request.send(302, Location="/login?next=SECRET")

    with serving(answer) as (url, _), pytest.raises(MediaError) as error:
        brightness(f"{url}/a.mp4?token=SECRET")
    assert str(error.value).startswith(
        f"{url}/a.mp4: expected video or audio, but the server sent a web page (text/html), from {url}/login; does"
    )


@pytest.fixture
def silent() -> Iterator[str]:
    """The URL of a server that accepts connections and says nothing."""
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield f"http://127.0.0.1:{listening.getsockname()[1]}"


def test_timeout_is_explained(silent: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("video_features.storage.filesystems.READ_TIMEOUT_SECONDS", 0.1)
    with pytest.raises(
        MediaError, match=r"a\.mp4: no response from the server 127\.0\.0\.1:\d+ within .* s, after 3 tries"
    ):
        brightness(f"{silent}/a.mp4")


def test_refused_connection_is_explained() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        port = listening.getsockname()[1]
    with pytest.raises(MediaError, match=rf"a\.mp4: the server 127\.0\.0\.1:{port} refuses the connection"):
        brightness(f"http://127.0.0.1:{port}/a.mp4")


@pytest.mark.usefixtures("unknown_hosts")
def test_unknown_host_is_explained() -> None:
    with pytest.raises(MediaError, match=r"^https://no\.invalid/a\.mp4: the host name no\.invalid cannot be resolved"):
        brightness("https://me:SECRET@no.invalid/a.mp4?sig=SECRET")


def test_downloaded_copy_is_seekable(video: bytes) -> None:
    with (
        serving(lambda request: request.send_in_chunks(video)) as (url, _),
        remote_files.open_remote(f"{url}/a.mp4") as file,
    ):
        assert file.read() == video
        assert file.seek(-10, io.SEEK_END) == len(video) - 10 and file.read() == video[-10:]


def test_empty_path_is_explained() -> None:
    with pytest.raises(MediaError, match=r"^an empty path; is a shell variable unset\?$"):
        identify("")
    assert identify(Path(__file__)).name == "test_remote"
