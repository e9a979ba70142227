"""A local S3 server for tests and a benchmark."""

import http.client
import http.server
import logging
import os
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import ClassVar

import boto3
import pytest
import s3fs
from moto.core import DEFAULT_ACCOUNT_ID
from moto.s3.models import s3_backends
from moto.server import ThreadedMotoServer

from support.mocks.servers import QuietServer


@pytest.fixture(scope="session")
def s3() -> Iterator[str]:
    """Yield the URL of an empty bucket."""
    with served() as bucket:
        yield bucket


@contextmanager
def served() -> Iterator[str]:
    """Start an S3 server in a thread and yield the URL of an empty bucket.

    This process and its children reach the server through the usual AWS environment variables.
    """
    logging.getLogger("werkzeug").setLevel(logging.ERROR)  # avoid a log line per request
    server = ThreadedMotoServer("127.0.0.1", port=0, verbose=False)
    server.start()
    host, port = server.get_host_and_port()
    with pytest.MonkeyPatch.context() as patch:
        # Or moto lists its package folder for every request, which is a sixth of the work.
        patch.setattr("moto.backends.list_of_moto_modules", lambda: ["s3", "s3bucket_path"])
        patch.setenv("AWS_ENDPOINT_URL", f"http://{host}:{port}")
        for name, value in {"ACCESS_KEY_ID": "me", "SECRET_ACCESS_KEY": "mine", "DEFAULT_REGION": "us-east-1"}.items():
            patch.setenv(f"AWS_{name}", value)
        boto3.client("s3").create_bucket(Bucket="bucket")
        yield "s3://bucket"
    server.stop()


class Delays(http.server.BaseHTTPRequestHandler):
    """A proxy for the S3 server that adds latency, and logs the request lines."""

    protocol_version = "HTTP/1.1"
    seconds = 0.0
    requests: ClassVar[list[str]] = []
    at_once = most_at_once = awaited_at_once = 0
    counting = threading.Condition()
    server_address = ""

    def do_GET(self) -> None:
        with self.counting:
            Delays.requests.append(self.requestline)
            Delays.at_once += 1
            Delays.most_at_once = max(Delays.most_at_once, Delays.at_once)
            self.counting.notify_all()
            self.counting.wait_for(lambda: Delays.most_at_once >= Delays.awaited_at_once, timeout=1)
        time.sleep(self.seconds)
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        connection = http.client.HTTPConnection(Delays.server_address)
        connection.request(self.command, self.path, body, dict(self.headers))
        answer = connection.getresponse()
        content = answer.read()
        connection.close()
        with self.counting:
            Delays.at_once -= 1
        self.send_response(answer.status)
        for name, value in answer.getheaders():
            if name.lower() not in ("connection", "transfer-encoding", "content-length", "date", "server"):
                self.send_header(name, value)
        self.send_header("Content-Length", answer.getheader("Content-Length", str(len(content))))
        self.end_headers()
        self.wfile.write(content)

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def delayed(awaited_at_once: int = 0, seconds: float = 0.03) -> Iterator[type[Delays]]:
    """Let the S3 server of `served` answer after `seconds`, and yield what counts its requests.

    Until `awaited_at_once` requests have overlapped, each waits up to a second longer, for a slow client.
    """
    Delays.awaited_at_once, Delays.seconds = awaited_at_once, seconds
    Delays.server_address = os.environ["AWS_ENDPOINT_URL"].removeprefix("http://")
    Delays.requests.clear()
    Delays.at_once = Delays.most_at_once = 0
    with QuietServer(("127.0.0.1", 0), Delays) as proxy, pytest.MonkeyPatch.context() as patch:
        threading.Thread(target=proxy.serve_forever, kwargs={"poll_interval": 0.02}, daemon=True).start()
        patch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{proxy.server_address[1]}")
        s3fs.S3FileSystem.clear_instance_cache()  # the instances keep the address of their server
        yield Delays
        s3fs.S3FileSystem.clear_instance_cache()
        proxy.shutdown()


def objects(url: str) -> dict[str, int]:
    """Return {name relative to the URL: size} of the objects below a URL."""
    _, _, bucket, prefix = f"{url}/".split("/", 3)
    pages = boto3.client("s3").get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=prefix)
    return {entry["Key"].removeprefix(prefix): entry["Size"] for page in pages for entry in page.get("Contents", ())}


def put(url: str, body: bytes) -> None:
    _, _, bucket, key = url.split("/", 3)
    boto3.client("s3").put_object(Bucket=bucket, Key=key, Body=body)


def put_all(url: str, files: dict[str, bytes]) -> None:
    """Put {name: content} below a URL, without a request for each."""
    _, _, bucket, prefix = url.split("/", 3)
    for name, content in files.items():
        s3_backends[DEFAULT_ACCOUNT_ID]["aws"].put_object(bucket, f"{prefix}/{name}", content)


def delete(url: str) -> None:
    _, _, bucket, key = url.split("/", 3)
    boto3.client("s3").delete_object(Bucket=bucket, Key=key)
