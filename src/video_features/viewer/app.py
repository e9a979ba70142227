"""The viewer's Starlette application: routes and error responses."""

import json
from collections.abc import Callable
from functools import lru_cache
from pathlib import Path

from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import FileResponse, Response, StreamingResponse
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles

from .._utils.hints import render
from ..errors import MediaError, SettingsError, VideoFeaturesError
from ..outputs.segments import SegmentTable, render_segments
from ..outputs.segments.edl import group_by_frame_rate
from .downloads import cut_into_archive, parse_rows
from .inspection import get_file_version
from .outdated_spans import drop_outdated
from .payloads import ViewerApi
from .thumbnails import is_audio_file, render_boxed_frame, render_flow, render_flow_key, render_frame, render_lanes
from .transcoding import Preview, PreviewTranscoder, get_browser_media_type, is_played_as_original

STATIC = Path(__file__).parent / "static"
MAX_REQUEST_BYTES = 250_000_000  # a photo of 50 megapixels takes up to 150 MB as PNG
MAX_SECONDS = 1e9  # later than the end of any video
DOWNLOAD_BLOCK_BYTES = 1 << 20
THUMBNAIL_CACHE_SIZE = 4096
FIGURE_TYPES = {"svg": "image/svg+xml", "png": "image/png"}


def create_app(api: ViewerApi, previews: PreviewTranscoder) -> Starlette:
    """Create the application. It admits every request, so serve it only behind an `AccessGuard`."""

    def region(request: Request, id: int) -> object:
        left, bottom, right, top = map(float, request.query_params["corners"].split(","))
        return api.region(id, (left, bottom), (right, top))

    def lanes(request: Request, id: int) -> object:
        return api.lanes(id, _get_seconds(request, "start", 0.0), _get_seconds(request, "end", MAX_SECONDS))

    def overview(request: Request, id: int) -> object:
        return api.overview(id, int(request.query_params.get("table", 0)), request.query_params.get("column"))

    def mistakes(request: Request, id: int) -> object:
        params = request.query_params
        return api.get_table(id).list_mistakes(api.contents, params.get("true_label"), params.get("label"))

    def scenes(request: Request, id: int) -> object:
        params = request.query_params
        return api.get_table(id).list_scenes(api.contents, params.get("true_label"), params.get("label"))

    def duplicates(request: Request, id: int) -> object:
        return api.duplicates(id, refresh="anew" in request.query_params)

    def search(request: Request, id: int) -> object:
        return api.search.find_similar(id, request.query_params, request.state.body)

    def curves(request: Request, id: int, video_id: int) -> object:
        return api.search.score_video(id, video_id, request.query_params, request.state.body)

    def needs_loading(request: Request, id: int, kind: str) -> object:
        return api.search.needs_loading(id, kind)

    def start_preview(id: int) -> Preview:
        video = api.contents.get_video(id)
        return previews.get_or_start(video, get_file_version(video))

    def preview(request: Request, id: int) -> object:
        job = start_preview(id)
        return {"share": job.progress, "is_ready": job.is_ready, "is_copy": job.is_copy, "problem": job.error}

    def spans(request: Request, format: str) -> Response:
        current = json.loads(request.state.body)
        left_out: list[str] = []
        if format != "txt":  # a list of paths is an input of `extract`, which a replaced video needs most
            current, left_out = drop_outdated(api.contents, current)
        rows = parse_rows(api, current, as_clips=format == "edl")
        headers = {"X-Left-Out": str(len(left_out))}
        if format == "edl" and rows:  # an EDL has one frame rate, so the client requests each `part` in turn
            by_rate = group_by_frame_rate(rows)
            headers["X-Frame-Rates"] = ",".join(f"{fps:.5g}" for fps in by_rate)
            rows = dict(enumerate(by_rate.values()))[int(request.query_params.get("part", 0))]
        table = SegmentTable(rows)
        media_type = "application/octet-stream" if format == "parquet" else "text/plain; charset=utf-8"
        return Response(render_segments(table, format, table.columns), 200, headers, media_type)

    def clips(request: Request) -> Response:
        current, left_out = drop_outdated(api.contents, json.loads(request.state.body))
        archive, failed = cut_into_archive(parse_rows(api, current, as_clips=True), left_out)
        blocks = iter(lambda: archive.read(DOWNLOAD_BLOCK_BYTES), b"")
        headers = {"X-Failed-Clips": str(failed)}
        return StreamingResponse(blocks, 200, headers, "application/zip", BackgroundTask(archive.close))

    def media(request: Request, id: int) -> Response:
        """Serve the video if browsers can play it, or else a transcoded preview. Both support range requests."""
        video = api.contents.get_video(id)
        if video.path and is_played_as_original(video.path):
            return FileResponse(video.path, media_type=get_browser_media_type(video.path))
        return preview_file(request, id)

    def preview_file(request: Request, id: int) -> Response:
        """Serve the transcoded preview, which a browser also requests if it cannot play the original after all."""
        job = start_preview(id)
        if not job.is_ready:
            raise MediaError(job.error or "the preview is not ready yet")
        return FileResponse(job.path, media_type="video/mp4")

    def figure(request: Request, id: int, format: str) -> Response:
        if format not in FIGURE_TYPES:
            raise SettingsError(f"{format}: expected svg or png")
        feature_item = api.contents.get_features(id)
        return Response(render_lanes(feature_item, api.palettes(feature_item), format), media_type=FIGURE_TYPES[format])

    def boxed_frame(request: Request, id: int, step: int) -> Response:
        return _jpeg(render_boxed_frame(api.contents.get_features(id), step, _get_seconds(request)))

    @lru_cache(THUMBNAIL_CACHE_SIZE)
    def render_cached_frame(id: int, seconds: float, file_version: str) -> bytes:
        return render_frame(api.contents.get_video(id), seconds)

    def frame(request: Request, id: int) -> Response:
        file_version = get_file_version(api.contents.get_video(id))
        return _jpeg(render_cached_frame(id, round(_get_seconds(request), 3), file_version))

    routes = [
        _route("/", lambda request: FileResponse(STATIC / "index.html")),
        Mount("/static", StaticFiles(directory=STATIC)),
        _route("/api/run", lambda request: api.run(request.query_params.get("known", ""))),
        _route("/api/tables", lambda request: api.tables()),
        _route("/api/tables/{id:int}/mistakes", mistakes),
        _route("/api/tables/{id:int}/scenes", scenes),
        _route("/api/silent", lambda request: api.silent_videos()),
        _route("/api/durations", lambda request: api.measure_durations()),
        _route("/api/texts", lambda request: api.search.list_text_searchable()),
        _route("/api/said", lambda request: api.search.find_spoken(request.query_params["text"])),
        _route("/api/videos/{id:int}", lambda request, id: api.video(id)),
        _route("/api/videos/{id:int}/lanes", lanes),
        _route("/api/videos/{id:int}/preview", preview),
        _route("/api/videos/{id:int}/is-audio", lambda request, id: is_audio_file(api.contents.get_video(id))),
        _route("/api/features/{id:int}/similarity", lambda request, id: api.similarity(id)),
        _route("/api/features/{id:int}/transcript", lambda request, id: api.transcript(id)),
        _route("/api/features/{id:int}/texts", lambda request, id: api.texts(id)),
        _route("/api/features/{id:int}/values", lambda request, id: api.values(id, _get_seconds(request))),
        _route("/api/features/{id:int}/detections", lambda request, id: api.detections(id, _get_seconds(request))),
        _route("/api/features/{id:int}/overview", overview),
        _route("/api/features/{id:int}/duplicates", duplicates),
        _route("/api/features/{id:int}/region", region),
        _route("/api/features/{id:int}/search", search, methods=["GET", "POST"]),
        _route("/api/features/{id:int}/curves/{video_id:int}", curves, methods=["GET", "POST"]),
        _route("/api/features/{id:int}/needs-loading/{kind}", needs_loading),
        _route("/api/spans.{format}", spans, methods=["POST"]),
        _route("/api/clips.zip", clips, methods=["POST"]),
        _route("/media/{id:int}", media),
        _route("/previews/{id:int}", preview_file),
        _route("/frames/{id:int}.jpg", frame),
        _route("/boxes/{id:int}/{step:int}.jpg", boxed_frame),
        _route("/flow/{id:int}.jpg", lambda request, id: _jpeg(render_flow(api.flow_at(id, _get_seconds(request))))),
        _route("/flow-key.png", lambda request: Response(render_flow_key(), media_type="image/png")),
        _route("/figures/{id:int}.{format}", figure),
    ]
    return Starlette(routes=routes)


def _route(path: str, handler: Callable[..., object], methods: list[str] | None = None) -> Route:
    """Create a route that calls `handler(request, **path_params)` in a worker thread.

    The handler returns a response or a JSON value. Expected errors become responses with the status 400.
    """

    def respond(request: Request) -> Response:
        try:
            result = handler(request, **request.path_params)
            return result if isinstance(result, Response) else _json(result)
        except KeyError as error:
            return _json({"error": f"{error} is missing"}, 400)
        except (VideoFeaturesError, ValueError, TypeError) as error:
            return _json({"error": render(error)}, 400)

    async def endpoint(request: Request) -> Response:
        request.state.body = await _read_body(request) if request.method == "POST" else b""
        if len(request.state.body) > MAX_REQUEST_BYTES:
            return _json({"error": f"the upload is larger than {MAX_REQUEST_BYTES // 1_000_000} MB"}, 413)
        return await run_in_threadpool(respond, request)

    return Route(path, endpoint, methods=methods)


async def _read_body(request: Request) -> bytes:
    """Read a request's body. Once it exceeds `MAX_REQUEST_BYTES`, the rest is read and discarded.

    A client that cannot finish its upload would report a broken connection instead of the server's error.
    """
    body = bytearray()
    async for chunk in request.stream():
        if len(body) <= MAX_REQUEST_BYTES:
            body += chunk
    return bytes(body)


def _get_seconds(request: Request, name: str = "seconds", default: float | None = None) -> float:
    """Return a query parameter as a time. Without a default, a missing parameter raises KeyError."""
    if default is not None and name not in request.query_params:
        return default
    value = float(request.query_params[name])
    if not 0 <= value <= MAX_SECONDS:  # also rejects NaN
        raise SettingsError(f"{name}: expected a number of seconds, got {value}")
    return value


def _json(value: object, status_code: int = 200) -> Response:
    # Unlike JSONResponse, this escapes to ASCII: file names may contain bytes that are not UTF-8.
    return Response(json.dumps(value, allow_nan=False), status_code, media_type="application/json")


def _jpeg(content: bytes) -> Response:
    return Response(content, media_type="image/jpeg")
