"""HLS is read as the video that its segments were cut from. Other playlists are rejected with advice."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import av
import fsspec
import numpy as np
import pytest

from support.media.media_files import gray_frames, tones, write_audio
from support.mocks.servers import Clock, Request, serving
from video_features import MediaError, extract, load, plan
from video_features.media import iter_frames, iter_samples, open_source

FORMS = {
    "parts": {},
    "parts after a header": {"hls_segment_type": "fmp4"},
    "ranges of a file": {"hls_flags": "split_by_time+single_file"},
    "ranges of a file after a header": {"hls_flags": "split_by_time+single_file", "hls_segment_type": "fmp4"},
    "encrypted parts": {"hls_enc": "1", "hls_enc_key": "0123456789abcdef"},
}


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    return Clock(monkeypatch)


def cut(folder: Path, name: str = "a", height: int = 48, **options: str) -> Path:
    """Write a playlist of three segments with 12 frames of `gray_frames` and audio."""
    folder.mkdir(exist_ok=True)
    ending = "mp4" if "hls_segment_type" in options else "ts"  # MP4 and TS store packets in different forms
    whole = write_audio(folder / f"whole.{ending}", tones(0.48), codec="aac", pictures=gray_frames(12, height))
    given = {"hls_time": "0.16", "hls_list_size": "0", "hls_flags": "split_by_time", **options}
    given["hls_enc_key_url"] = (folder / "a.key").as_posix()  # FFmpeg splits paths only at forward slashes
    playlist = folder / f"{name}.m3u8"
    with av.open(str(whole)) as source, av.open(playlist.as_posix(), "w", format="hls", options=given) as target:
        streams = [target.add_stream_from_template(stream) for stream in source.streams]
        for packet in source.demux():
            if packet.dts is not None:
                packet.stream = streams[packet.stream.index]
                target.mux(packet)
    whole.unlink()
    playlist.write_text(playlist.read_text().replace(f"{folder.as_posix()}/", ""))
    return playlist


@pytest.fixture(scope="module")
def parts(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder of a playlist a.m3u8 with the segments a0.ts to a2.ts."""
    return cut(tmp_path_factory.mktemp("parts")).parent


@contextmanager
def served(folder: Path, text: Callable[[str], str] = str) -> Iterator[tuple[str, list[str]]]:
    """Serve a folder, passing playlists through `text`. Yields its URL and the names of the requested files."""

    def answer(request: Request) -> None:
        path = folder / request.path.lstrip("/").partition("?")[0]
        if not path.is_file():
            request.send(404)
        elif path.suffix == ".m3u8":
            request.send_part(text(path.read_bytes().decode()).encode())
        else:
            request.send_part(path.read_bytes())

    with serving(answer) as (url, log):
        names: list[str] = []
        yield url, names
        names += [path.lstrip("/") for method, path in log if method == "GET"]


def brightness(location: object) -> list[int]:
    """The frame numbers of `gray_frames`."""
    with open_source(location) as source:  # type: ignore[arg-type]
        return [round((float(frame.rgb.mean()) - 16) / 6) for frame in iter_frames(source)]


@pytest.mark.parametrize("form", FORMS)
def test_local_and_remote_hls_are_read(form: str, tmp_path: Path) -> None:
    playlist = cut(tmp_path / "served", **FORMS[form])
    assert brightness(playlist) == list(range(12))
    with served(playlist.parent) as (url, _):
        assert brightness(f"{url}/a.m3u8?sig=1") == list(range(12))
        with open_source(f"{url}/a.m3u8") as remote, open_source(playlist) as local:
            chunks = [np.concatenate([chunk.samples for chunk in iter_samples(s, s.audio)]) for s in (remote, local)]
        np.testing.assert_array_equal(*chunks)
        assert len(chunks[0]) >= 0.48 * 16_000


def test_inline_key_is_used(tmp_path: Path) -> None:
    playlist = cut(tmp_path, **FORMS["encrypted parts"])
    (tmp_path / "a.key").unlink()
    playlist.write_text(playlist.read_text().replace("a.key", "data:;base64,MDEyMzQ1Njc4OWFiY2RlZg=="))
    assert brightness(playlist) == list(range(12))


@pytest.mark.parametrize(
    "text",
    {
        "absolute paths": lambda text, url: re.sub("(?m)^a", "/a", text),
        "absolute URLs": lambda text, url: re.sub("(?m)^a", f"{url}/a", text),
        "with a signature": lambda text, url: text.replace(".ts", ".ts?sig=1&x=../y"),
        "CRLF and a byte order mark": lambda text, url: "\ufeff" + text.replace("\n", "\r\n"),
        "complete without saying so": lambda text, url: text.replace("#EXT-X-ENDLIST", "#EXT-X-PLAYLIST-TYPE:VOD"),
        "tags of players": lambda text, url: text.replace("#EXTINF", '#EXT-X-DATERANGE:X-ASSET-URI="x:y"\n#EXTINF'),
        "a title in another encoding": lambda text, url: text.replace(",\n", ",Caf\u00e9\n"),
    }.items(),
    ids=lambda item: item[0],
)
def test_remote_playlist_variations_are_read(text: tuple[str, Callable[[str, str], str]], parts: Path) -> None:
    with serving(lambda request: answer(request)) as (url, _):

        def answer(request: Request) -> None:
            content = (parts / request.path.lstrip("/").partition("?")[0]).read_bytes()
            is_playlist = request.path == "/a.m3u8"
            request.send_part(text[1](content.decode(), url).encode() if is_playlist else content)

        assert brightness(f"{url}/a.m3u8") == list(range(12))


def test_uris_follow_redirects_and_credentials_stay_on_their_server(parts: Path) -> None:
    logins: dict[str, object] = {}

    def answer(request: Request) -> None:
        logins[request.path] = request.headers.get("Authorization")
        if request.path == "/watch":
            request.send(302, Location="/videos/a.m3u8")
        elif request.path == "/videos/a.m3u8":
            request.send_part((parts / "a.m3u8").read_bytes().replace(b"a2.ts", f"{other}/a2.ts".encode()))
        else:
            assert request.path.startswith("/videos/")
            request.send_part((parts / request.path.rpartition("/")[2]).read_bytes())

    def answer_elsewhere(request: Request) -> None:
        logins["elsewhere"] = request.headers.get("Authorization")
        request.send_part((parts / "a2.ts").read_bytes())

    with serving(answer_elsewhere) as (other, _), serving(answer) as (url, _):
        assert brightness(f"{url.replace('//', '//me:pw@')}/watch") == list(range(12))
    assert logins.pop("elsewhere") is None
    assert set(logins) == {"/watch", "/videos/a.m3u8", "/videos/a0.ts", "/videos/a1.ts"}
    assert logins["/watch"] == logins["/videos/a0.ts"] == "Basic bWU6cHc="


MASTER = """#EXTM3U
#EXT-X-MEDIA:TYPE=AUDIO,GROUP-ID="low",NAME="x",URI="missing.m3u8"
#EXT-X-MEDIA:TYPE=AUDIO,GROUP-ID="high",NAME="English",LANGUAGE="eng",DEFAULT=YES,URI="sound.m3u8"
#EXT-X-MEDIA:TYPE=SUBTITLES,GROUP-ID="text",NAME="x",URI="missing.m3u8"
#EXT-X-I-FRAME-STREAM-INF:BANDWIDTH=9,RESOLUTION=999x999,URI="missing.m3u8"
#EXT-X-STREAM-INF:BANDWIDTH=1000000,RESOLUTION=64x48,AUDIO="low"
missing.m3u8

#EXT-X-STREAM-INF:BANDWIDTH=900000,RESOLUTION=64x96,AUDIO="high",SUBTITLES="text"
large.m3u8
#EXT-X-STREAM-INF:BANDWIDTH=2000000,RESOLUTION=64x96,AUDIO="low"
missing.m3u8
"""


@pytest.mark.parametrize("is_remote", [False, True])
def test_only_the_best_variant_is_read(is_remote: bool, tmp_path: Path) -> None:
    cut(tmp_path, "large", 96)
    cut(tmp_path, "sound")
    (tmp_path / "index.m3u8").write_text(MASTER)
    with served(tmp_path) as (url, read), open_source(f"{url if is_remote else tmp_path}/index.m3u8") as source:
        frames = list(iter_frames(source))
        assert [frame.rgb.shape for frame in frames] == [(96, 64, 3)] * 12
        assert "reading one of 3 variants, 64×96; to read another, pass its playlist" in source.warnings.texts()
    assert "missing.m3u8" not in read


def test_hls_supports_resuming_dry_runs_and_segments(parts: Path, tmp_path: Path, installed_families: None) -> None:
    rate, part = {"fps": 12.5}, {"start_seconds": 0.2, "end_seconds": 0.4}
    with served(parts) as (url, _):
        remote, local = f"{url}/a.m3u8?sig=1", parts / "a.m3u8"
        estimates = [next(plan(path, "colour", **rate)) for path in (remote, local)]
        assert estimates[0].shapes == estimates[1].shapes and estimates[0].seconds == estimates[1].seconds
        for expected in ("done", "skipped"):
            (outcome,) = extract(remote, "colour", output=tmp_path, device="cpu", **rate)
            assert outcome.status == expected
        colour = load("colour", device="cpu", **rate)
        np.testing.assert_array_equal(np.load(*tmp_path.rglob("a_colour.npy")), colour.extract(local).values["colour"])
        results = [colour.extract(path, **part) for path in (remote, local)]
        np.testing.assert_array_equal(results[0].values["colour"], results[1].values["colour"])
        assert 0 < len(results[0].start_seconds) < 5


def test_playlist_in_object_storage_is_read(parts: Path) -> None:
    store = fsspec.filesystem("memory")
    for path in parts.iterdir():
        store.pipe(f"/bucket/50% ?/{path.name}", path.read_bytes())
    assert brightness("memory://bucket/50% ?/a.m3u8") == list(range(12))


def test_missing_segment_fails_the_video(parts: Path, capfd: pytest.CaptureFixture[str]) -> None:
    with served(parts, lambda text: text.replace("a1.ts", "gone.ts?sig=SECRET")) as (url, read):
        reason = rf"^{url}/gone\.ts: no such file on the server \(404 Not Found\)$"
        with pytest.raises(MediaError, match=reason):
            brightness(f"{url}/a.m3u8")
    assert "a2.ts" not in read
    assert "Traceback" not in capfd.readouterr().err


@pytest.mark.parametrize("part", ["a0.ts", "a1.ts"])
def test_ctrl_c_while_ffmpeg_waits_for_a_segment(
    part: str, parts: Path, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(seconds: float) -> None:
        raise KeyboardInterrupt

    def answer(request: Request) -> None:
        request.send(503) if request.path == f"/{part}" else request.send_part((parts / request.path[1:]).read_bytes())

    monkeypatch.setattr(clock, "sleep", interrupt)
    with serving(answer) as (url, _), pytest.raises(KeyboardInterrupt):
        brightness(f"{url}/a.m3u8")


HLS = "#EXTM3U\n#EXT-X-TARGETDURATION:1\n#EXTINF:1,\n{}\n#EXT-X-ENDLIST\n"
SAVE = "save it as a file first: ffmpeg -i URL -c copy a.mp4"
LIVE = "a live stream, which has no end; pipe the stdout of `ffmpeg .*-i URL -c copy -f nut -`"


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (HLS.format("a0.ts").replace("#EXT-X-ENDLIST", ""), LIVE),
        (HLS.format("a0.ts").replace("#EXT-X-ENDLIST", "#EXT-X-PLAYLIST-TYPE:EVENT"), LIVE),
        (
            HLS.format("file://{folder}/a0.ts"),
            r"\(HLS\) that references file://.*a0\.ts, which is not an HTTP URL",
        ),
        (HLS.format("memory://bucket/a.ts"), "references memory://bucket/a.ts, which is not an HTTP URL"),
        (
            HLS.replace("#EXTINF", '#EXT-X-KEY:METHOD=SAMPLE-AES,URI="skd://1",KEYFORMAT="com.apple"\n#EXTINF'),
            r"encrypted; only licensed players can get its key \(com\.apple\)",
        ),
        (
            HLS.format("a0.ts").replace("#EXTINF", "#EXT-X-MAP:URI=a1.ts\n#EXTINF"),
            "an invalid URI; is it",
        ),
        ("#EXTM3U\n#EXT-X-STREAM-INF:BANDWIDTH=1\na.m3u8\n", f"nested too deeply; {SAVE}"),
        ('<?xml version="1.0"?>\n<!-- x -->\n<MPD xmlns="urn:mpeg:dash:schema:mpd:2011"></MPD>', rf"\(DASH\); {SAVE}"),
        ("#EXTM3U\n#EXTINF:123,A song\na.mp3\n", r"a playlist \(M3U\), not a video; pass the files that it lists"),
        ("[playlist]\nNumberOfEntries=1\nFile1=a.mp3\n", r"a playlist \(PLS\), not a video"),
        ('<?xml version="1.0"?>\n<playlist version="1" xmlns="http://xspf.org/ns/0/"/>', r"a playlist \(XSPF\)"),
        ("ffconcat version 1.0\nfile a.mp4\n", "a list of files for FFmpeg, not a video; pass the files themselves"),
    ],
)
def test_unsupported_playlists_are_rejected(text: str, reason: str, parts: Path) -> None:
    with served(parts, lambda _: text.replace("{folder}", str(parts))) as (url, read):
        with pytest.raises(MediaError, match=f"^{url}/a.m3u8: .*{reason}") as error:
            brightness(f"{url}/a.m3u8")
        assert "\n" not in str(error.value)
    assert set(read) == {"a.m3u8"}, "FFmpeg opens no address by itself"


@pytest.mark.parametrize(
    "url", ["rtsp://me:pw@127.0.0.1:9/1", "RTMP://127.0.0.1:9/live", "udp://@127.0.0.1:9", "srt://127.0.0.1:9"]
)
def test_live_stream_url_is_rejected(url: str) -> None:
    with pytest.raises(MediaError, match=LIVE) as error:
        open_source(url)
    assert "pw" not in str(error.value)


def test_live_streams_over_http_are_rejected() -> None:
    def answer(request: Request) -> None:
        is_radio = request.path == "/radio"
        request.send_response(200)
        request.send_header("Content-Type", "audio/mpeg" if is_radio else "multipart/x-mixed-replace; boundary=x")
        if is_radio:
            request.send_header("icy-name", "Radio")
        request.end_headers()
        if request.command == "GET":
            request.wfile.write(b"--x\r\n")

    with serving(answer) as (url, _):
        for name in ("camera", "radio"):
            with pytest.raises(MediaError, match=f"{url}/{name}: {LIVE}"):
                open_source(f"{url}/{name}")


def test_local_playlist_without_an_end_tag_is_read(parts: Path, tmp_path: Path) -> None:
    """FFmpeg would start at the third segment from the end, and then wait for more."""
    text = (parts / "a.m3u8").read_text().replace("#EXT-X-ENDLIST\n", "").replace("a0.ts", f"{parts}/a0.ts")
    for k in (1, 2):
        (tmp_path / f"a {k}.ts").write_bytes((parts / f"a{k}.ts").read_bytes())
    (tmp_path / "a.m3u8").write_text(text.replace("a1.ts", "a 1.ts").replace("a2.ts", "a%202.ts"))
    with open_source(tmp_path / "a.m3u8") as source:
        assert len(list(iter_frames(source))) == 12
        assert "the playlist has no end tag and may still be growing; reading its 3 segments" in source.warnings.texts()
    (tmp_path / "a 1.ts").unlink()
    with pytest.raises(MediaError, match=r"a 1\.ts: no such file"):
        open_source(tmp_path / "a.m3u8")


def test_bare_m3u_is_detected_by_suffix(tmp_path: Path) -> None:
    (tmp_path / "a.M3U").write_text("a.mp4\nb.mp4\n")
    with pytest.raises(MediaError, match=r"a playlist \(M3U\), not a video; pass the files that it lists"):
        open_source(tmp_path / "a.M3U")


def test_local_playlist_with_remote_segments_is_rejected(parts: Path, tmp_path: Path) -> None:
    with served(parts) as (url, read):
        (tmp_path / "a.m3u8").write_text(HLS.format(f"{url}/a0.ts"))
        with pytest.raises(MediaError, match=rf"playlist \(HLS\) of remote segments; pass its URL, or {SAVE}"):
            open_source(tmp_path / "a.m3u8")
    assert not read
