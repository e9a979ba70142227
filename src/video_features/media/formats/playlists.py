"""Reads a local or remote HLS playlist (RFC 8216) as one video. Other kinds of playlist are rejected with advice.

FFmpeg joins the segments but never opens a file or URL itself: the playlist that it receives contains only
placeholders, and `HlsPlaylist` opens their targets.

    #EXTINF:2,                                  #EXTINF:2,
    ../day1/part7.ts?key=…              →       http://part/7.ts
"""

import base64
import io
import posixpath
import re
import tempfile
import urllib.parse
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import IO, Any

import av

from ...errors import MediaError, pluralize
from ...storage.paths.locations import (
    LIVE_STREAM_MESSAGE,
    URL_PREFIX,
    display_location,
    is_http_url,
    is_remote,
    to_local_path,
)
from ..containers.container import AvInput, read_first_bytes
from ..identification.identity import Identity, identify
from ..source import SourceWarnings
from ..sources.remote_files import read_remote, resolve_redirects

SAVE_AS_FILE_HINT = "save it as a file first: ffmpeg -i URL -c copy a.mp4"
PASS_FILES_HINT = "not a video; pass the files that it lists"
M3U = rb"#extm3u"
# {pattern for the lowercased start of a file: error message}
PLAYLIST_MESSAGES = {
    M3U: f"a playlist (M3U), {PASS_FILES_HINT}",
    rb"\[playlist\]": f"a playlist (PLS), {PASS_FILES_HINT}",
    # An ffconcat file can list itself, and FFmpeg would then open files until the process runs out of file handles.
    rb"ffconcat": "a list of files for FFmpeg, not a video; pass the files themselves",
    rb"<[^>]*>?\s*(<!--.*-->\s*)?<?mpd\b": f"a playlist (DASH); {SAVE_AS_FILE_HINT}",
    rb"<[^>]*>?\s*<?smoothstreamingmedia\b": f"a playlist (Smooth Streaming); {SAVE_AS_FILE_HINT}",
    rb"<[^>]*>?\s*<?playlist\b": f"a playlist (XSPF), {PASS_FILES_HINT}",
    rb"<asx\b": f"a playlist (ASX), {PASS_FILES_HINT}",
}
SNIFF_BYTES = 1024  # read from the start of a file to recognize its kind
MAX_PLAYLIST_BYTES = 32 << 20  # ten times the size of a playlist with 24 hours of two-second segments
MAX_AUDIO_RENDITIONS = 100
# By default, FFmpeg rejects segments with unusual extensions, so that a playlist cannot make it open arbitrary files.
# That check is turned off, because `HlsPlaylist` opens all segments on FFmpeg's behalf.
HLS_DEMUXER_OPTIONS = {
    "allowed_extensions": "ALL",
    "extension_picky": "0",
    "http_persistent": "0",
    "http_multiple": "0",
}
VARIANT_TAG, RENDITION_TAG, KEY_TAG, MAP_TAG = "#EXT-X-STREAM-INF:", "#EXT-X-MEDIA:", "#EXT-X-KEY:", "#EXT-X-MAP:"
ATTRIBUTE = re.compile(r'([A-Z0-9-]+)=("[^"]*"|[^,]*)')


def resolve_playlist(file: AvInput, head: bytes, url: str, identity: Identity, warnings: SourceWarnings) -> AvInput:
    """Wrap an HLS playlist in `HlsPlaylist`. A file that is not a playlist is returned unchanged.

    `head` is the file's first bytes. Raises MediaError for other playlist formats, such as DASH.
    """
    # Remove a UTF-8 byte order mark.
    head = head.removeprefix(b"\xef\xbb\xbf").lstrip().lower()
    # Each playlist format has an error message, which is raised below unless the playlist turns out to be HLS.
    playlist_error = next(
        (text for pattern, text in PLAYLIST_MESSAGES.items() if re.match(pattern, head, re.DOTALL)), None
    )
    if display_location(url).lower().endswith(".m3u"):  # may be a bare list of file names
        playlist_error = playlist_error or PLAYLIST_MESSAGES[M3U]
    if playlist_error is None:  # not a playlist
        return file
    text = _decode_playlist(read_first_bytes(file, MAX_PLAYLIST_BYTES + 1), identity.location)
    if not head.startswith(b"#extm3u") or "#EXT-X-" not in text:
        raise MediaError(f"{identity.location}: {playlist_error}")
    return HlsPlaylist(text, url, identity.location, warnings)


class HlsPlaylist(io.BytesIO):
    """A playlist rewritten for FFmpeg, from its original `text` and its path or `url`.

    If the playlist has several variants (quality levels), the first variant with the highest resolution is read, as in
    the ffmpeg command. A local playlist may reference only local files, and a remote playlist only URLs. Other
    references, remote live streams and DRM raise MediaError.
    """

    def __init__(self, text: str, url: str, location: str, warnings: SourceWarnings) -> None:
        self._url = url
        self._location = location
        self._warnings = warnings
        self._targets: dict[str, str | bytes] = {}  # {placeholder: path, URL or inline content}
        self._placeholders: dict[str, str] = {}  # {path or URL: placeholder}
        self.is_interrupted = False  # a KeyboardInterrupt cannot propagate through FFmpeg, so `close` raises it
        rewrite = self._rewrite_multivariant if VARIANT_TAG in text else self._rewrite_media_playlist
        super().__init__(rewrite(text, _follow_redirects(url)))

    def av_options(self) -> dict[str, Any]:
        """Return the arguments for `av.open`. Each container needs its own opener."""
        return {"format": "hls", "container_options": HLS_DEMUXER_OPTIONS, "io_open": _SegmentOpener(self)}

    def close(self) -> None:
        super().close()
        if self.is_interrupted:
            raise KeyboardInterrupt

    def open_segment(self, placeholder: str, options: Mapping[str, str]) -> IO[bytes]:
        """Open the HLS segment that FFmpeg requests. Remote and encrypted segments are read into memory.

        `placeholder` is the name that replaces the segment's URI in the playlist that FFmpeg was given.
        FFmpeg prefixes an encrypted segment with `crypto+`, and passes the byte range, key and IV in `options`.
        """
        target = self._targets.get(placeholder.removeprefix("crypto+"))
        if target is None:  # FFmpeg also accepts unquoted URIs, which have no placeholder
            raise MediaError(f"{self._location}: a playlist (HLS) with an invalid URI", hints=["is it damaged?"])
        start = int(options["offset"]) if "offset" in options else None
        end = int(options["end_offset"]) if "end_offset" in options else None
        if isinstance(target, bytes):
            file: IO[bytes] = io.BytesIO(target)
        elif is_remote(target):
            file = io.BytesIO(read_remote(target, start, end))
        else:
            file = Path(target).open("rb")  # noqa: SIM115  # PyAV closes it
            file.seek(start or 0)
        if not placeholder.startswith("crypto"):
            return file
        size = -1 if end is None else end - (start or 0)
        with file:
            return io.BytesIO(_decrypt(file.read(size), options))

    def _rewrite_multivariant(self, text: str, base: str) -> bytes:
        """Reduce a multivariant playlist at the URL `base` to its best variant and that variant's audio renditions."""
        lines = _split_lines(text)
        variants = _list_variants(lines)  # (tag line, URI) for each quality level
        best_tag, best_uri = max(variants, key=lambda variant: _rank_variant(variant[0]))
        attributes = _parse_attributes(best_tag)
        if len(variants) > 1:
            size = attributes.get("RESOLUTION", "the one with the highest bit rate").replace("x", "×")
            self._warnings.add(f"reading one of {len(variants)} variants, {size}; to read another, pass its playlist")
        audio = [line for line in lines if _is_audio_rendition(line, attributes.get("AUDIO"))]
        if len(audio) > MAX_AUDIO_RENDITIONS:
            raise MediaError(
                f"{self._location}: a playlist (HLS) with {len(audio)} audio tracks", hints=[SAVE_AS_FILE_HINT]
            )
        inline = partial(self._inline_media_playlist, base=base)
        audio = [_replace_uris(line, inline) for line in audio]
        return "\n".join(["#EXTM3U", *audio, best_tag, inline(best_uri)]).encode()

    def _inline_media_playlist(self, uri: str, base: str) -> str:
        """Read and rewrite the playlist of a variant or an audio rendition, and return its placeholder."""
        url = self._resolve(uri, base)
        content = read_remote(url, 0, MAX_PLAYLIST_BYTES + 1) if is_remote(url) else Path(url).read_bytes()
        text = _decode_playlist(content, self._location)
        if VARIANT_TAG in text:
            raise MediaError(f"{self._location}: a playlist (HLS) that is nested too deeply", hints=[SAVE_AS_FILE_HINT])
        return self._add_placeholder(self._rewrite_media_playlist(text, _follow_redirects(url)), ".m3u8")

    def _rewrite_media_playlist(self, text: str, base: str) -> bytes:
        """Replace the URIs in a media playlist with placeholders. Relative URIs are resolved against `base`.

        FFmpeg later passes each placeholder to `open_segment`, instead of opening the URI itself.
        A missing end tag is added, so that FFmpeg does not wait for more segments. A remote live stream is an error.
        """
        output: list[str] = []
        to_placeholder = partial(self._to_placeholder, base=base)
        lines = _split_lines(text)
        for line in lines:
            if line.startswith(KEY_TAG):
                self._check_no_drm(line)
            # A line that is not a tag is a segment's URI.
            if not line.startswith("#"):
                output.append(to_placeholder(line))
            elif line.startswith((KEY_TAG, MAP_TAG)):
                output.append(_replace_uris(line, to_placeholder))
            elif "URI=" not in line:  # FFmpeg ignores the other tags with a URI
                output.append(line)
        if "#EXT-X-ENDLIST" not in lines:
            output.append("#EXT-X-ENDLIST")
            if "#EXT-X-PLAYLIST-TYPE:VOD" not in lines:
                if is_remote(base):
                    raise MediaError(f"{self._location}: {LIVE_STREAM_MESSAGE}")
                segments = pluralize(sum(line.startswith("#EXTINF") for line in lines), "segment")
                self._warnings.add(f"the playlist has no end tag and may still be growing; reading its {segments}")
        return "\n".join(output).encode(errors="surrogateescape")

    def _check_no_drm(self, key_line: str) -> None:
        key_format = _parse_attributes(key_line).get("KEYFORMAT", "identity")  # "identity" is a plain AES key
        if key_format != "identity":
            hint = f"only licensed players can get its key ({key_format})"
            raise MediaError(f"{self._location}: encrypted", hints=[hint])

    def _to_placeholder(self, uri: str, base: str) -> str:
        """Return the placeholder for the URI of a segment or a key. The placeholder keeps the URI's suffix."""
        if uri.startswith("data:"):
            return self._add_placeholder(_decode_data_url(uri), "")
        url = self._resolve(uri, base)
        if url not in self._placeholders:
            suffix = re.search(r"\.\w+$", urllib.parse.urlsplit(display_location(url)).path, re.ASCII)
            self._placeholders[url] = self._add_placeholder(url, suffix[0] if suffix else "")
        return self._placeholders[url]

    def _add_placeholder(self, target: str | bytes, suffix: str) -> str:
        placeholder = f"http://part/{len(self._targets)}{suffix}"
        self._targets[placeholder] = target
        return placeholder

    def _resolve(self, uri: str, base: str) -> str:
        """Resolve a URI of the playlist at `base` to a path or URL. Raises MediaError if it is not allowed.

        A remote playlist may reference HTTP URLs or, in object storage, its own bucket. A local playlist may reference
        only local files.
        """
        if is_remote(base):
            url = _inherit_credentials(_join_url(base, uri), self._url)
            if is_http_url(url) or (not is_http_url(base) and _url_root(url) == _url_root(base)):
                return url
            raise MediaError(
                f"{self._location}: a playlist (HLS) that references {display_location(uri)}, which is not an HTTP URL"
            )
        if is_remote(uri):
            raise MediaError(
                f"{self._location}: not a video or audio file that FFmpeg can read, but a local playlist (HLS) of "
                "remote segments",
                hints=[f"pass its URL, or {SAVE_AS_FILE_HINT}"],
            )
        folder = to_local_path(base).parent
        path = folder / to_local_path(uri)
        if not path.exists():
            path = folder / urllib.parse.unquote(uri)
        identify(path)  # raises if the file is missing or unreadable
        return str(path)


class _SegmentOpener:
    """The `io_open` callback of one container.

    FFmpeg would skip a segment that fails to open. So after an error, all further segments are empty until FFmpeg
    returns and PyAV raises the error.
    """

    def __init__(self, playlist: HlsPlaylist) -> None:
        self._playlist = playlist
        self._has_ended = False

    def __call__(self, url: str, flags: int, options: Mapping[str, str]) -> IO[bytes]:
        if self._has_ended:
            return io.BytesIO()
        # Stays True if opening the segment fails.
        self._has_ended = True
        try:
            segment = self._playlist.open_segment(url, options)
        except KeyboardInterrupt:
            self._playlist.is_interrupted = True
            return io.BytesIO()
        self._has_ended = False
        return segment


def _decode_playlist(content: bytes, location: str) -> str:
    if len(content) > MAX_PLAYLIST_BYTES:
        raise MediaError(
            f"{location}: a playlist of more than {MAX_PLAYLIST_BYTES >> 20} MB", hints=[SAVE_AS_FILE_HINT]
        )
    return content.decode("utf-8-sig", errors="surrogateescape")


def _split_lines(text: str) -> list[str]:
    return [line.strip() for line in re.split(r"[\r\n]", text) if line.strip()]


def _list_variants(lines: list[str]) -> list[tuple[str, str]]:
    """Return each variant's tag line and URI. The URI is the next line that is not a tag."""
    variants = []
    for index, line in enumerate(lines):
        if line.startswith(VARIANT_TAG):
            uris = (later for later in lines[index + 1 :] if not later.startswith("#"))
            variants.append((line, next(uris, "")))
    return variants


def _parse_attributes(line: str) -> dict[str, str]:
    """Return the attributes of a line such as `#EXT-X-KEY:METHOD=AES-128,URI="key"`."""
    return {name: value.strip('"') for name, value in ATTRIBUTE.findall(line.partition(":")[2])}


def _is_audio_rendition(line: str, group: str | None) -> bool:
    """Return whether a playlist's line declares an audio track of this group."""
    if group is None or not line.startswith(RENDITION_TAG):
        return False
    attributes = _parse_attributes(line)
    return attributes.get("TYPE") == "AUDIO" and attributes.get("GROUP-ID") == group


def _replace_uris(line: str, replace: Callable[[str], str]) -> str:
    return re.sub(r'\bURI="([^"]*)"', lambda match: f'URI="{replace(match[1])}"', line)


def _decode_data_url(url: str) -> bytes:
    header, _, data = url.partition(",")
    return base64.b64decode(data) if header.endswith(";base64") else urllib.parse.unquote_to_bytes(data)


def _rank_variant(line: str) -> tuple[int, int]:
    """Rank by resolution or, if the playlist declares none, by bit rate."""
    fields = _parse_attributes(line)
    size = re.fullmatch(r"(\d+)x(\d+)", fields.get("RESOLUTION", ""))
    if size:
        return int(size[1]) * int(size[2]), 0
    digits = re.sub(r"\D", "", fields.get("BANDWIDTH", ""))
    return 0, int(digits or 0)


def _follow_redirects(url: str) -> str:
    """Return the final URL of a playlist, against which its relative URIs are resolved."""
    return resolve_redirects(url) if is_http_url(url) else url


def _join_url(base: str, uri: str) -> str:
    if is_http_url(base) or URL_PREFIX.match(uri):
        return urllib.parse.urljoin(base, uri)
    root = _url_root(base)  # in object storage, `?` and `%` are part of the key
    return root + posixpath.normpath(posixpath.join(posixpath.dirname(base.removeprefix(root)), uri))


def _url_root(url: str) -> str:
    """Return the scheme and the host or bucket, such as `s3://bucket`."""
    return "/".join(url.split("/")[:3])


def _inherit_credentials(url: str, playlist_url: str) -> str:
    """Copy USER:PASSWORD@ from the playlist's URL if both URLs have the same origin."""
    login, _, server = urllib.parse.urlsplit(playlist_url).netloc.rpartition("@")
    parts = urllib.parse.urlsplit(url)
    is_same = login and (parts.scheme, parts.netloc) == (urllib.parse.urlsplit(playlist_url).scheme, server)
    return parts._replace(netloc=f"{login}@{server}").geturl() if is_same else url


def _decrypt(content: bytes, options: Mapping[str, str]) -> bytes:
    """Decrypt a segment with FFmpeg's `crypto` protocol."""
    with tempfile.TemporaryDirectory(prefix="video_features-") as folder:
        path = Path(folder, "part")
        path.write_bytes(content)
        key = {name: options[name] for name in ("key", "iv")}
        with av.open(f"crypto:{path}", format="data", container_options=key) as decrypted:
            return b"".join(bytes(packet) for packet in decrypted.demux())
