"""A server that runs the applications in `served`, and raw exchanges with it."""

import hashlib
import http.client
import io
import json
import os
import re
import signal
import socket
import subprocess
import threading
from collections import defaultdict
from contextlib import contextmanager, suppress
from typing import NamedTuple

from interop.run.environments import HERE, ZEROSTATE, activated
from kit.processes.namespaces import wait_until
from kit.processes.proxies import free_port

TIMEOUT_S = 30
SERVER_KIND, ERROR_CODE = 2, 2

HEAD_END = b"\r\n\r\n"
UPGRADED = b"HTTP/1.1 101"
HANDSHAKE = (
    "Connection: Upgrade",
    "Upgrade: websocket",
    "Sec-WebSocket-Version: 13",
    "Sec-WebSocket-Key: MDEyMzQ1Njc4OWFiY2RlZg==",
)
CLOSE_FRAME = b"\x88\x82\0\0\0\0\x03\xe8"
"""A client's frame with the code 1000, masked with zeros."""


class Request(NamedTuple):
    case: str
    method: str = "GET"
    version: str = "1.1"
    is_probe: bool = False
    """Whether this is the request that follows the case on its connection."""
    expects_close: bool = False
    """Whether to wait for the server to close the connection, instead of probing it."""

    @property
    def name(self):
        details = (self.method, self.version, "probe" * self.is_probe)
        usual = {"GET", "1.1", ""}
        return ",".join([self.case, *(each for each in details if each not in usual)])

    @property
    def trace_id(self):
        return hashlib.sha256(self.name.encode()).hexdigest()[:32]

    @property
    def is_session(self):
        return self.case.startswith("ws-")

    @property
    def is_abandoned(self):
        return self.case.endswith("disconnect")

    def encode(self):
        if self.is_probe:
            line, headers = f"GET /probe/{self.name} HTTP/1.1", ["Connection: close"]
        else:
            line = f"{self.method} /{self.case}/{self.name} HTTP/{self.version}"
            headers = HANDSHAKE if self.is_session else ()
        parent = f"traceparent: 00-{self.trace_id}-{'1' * 16}-01"
        return "\r\n".join([line, "Host: shop", parent, *headers, "", ""]).encode()


class Received(NamedTuple):
    """The bytes of a connection, including the response to the probe."""

    request: Request
    data: bytes

    def makefile(self, _):
        return io.BytesIO(self.data)

    @property
    def is_probe_answered(self):
        return b"usable" in self.data

    @property
    def is_broken(self):
        return self._status() is None

    @property
    def is_failure(self):
        """Whether a client sees a 5xx or a broken response."""
        return self.is_broken or self._status() >= 500

    def _status(self):
        """Return the status of the first response, or None if it is incomplete."""
        if self.request.is_abandoned:
            return 200
        if self.data.startswith(UPGRADED):
            # Not every server sends a close code that reveals an exception.
            return 500 if self.request.case == "ws-raise-during" else 101
        # The response to the probe must not make up for missing bytes.
        first = re.split(rb"(?<=.)(?=HTTP/1.1 200)", self.data, flags=re.DOTALL)[0]
        response = http.client.HTTPResponse(
            self._replace(data=first), method=self.request.method
        )
        try:
            response.begin()
            response.read()
        except http.client.HTTPException:
            return None
        return response.status


class Journal:
    """The reader of the events that the application reports."""

    def __init__(self, path):
        os.mkfifo(path)
        self.events = defaultdict(list)
        self._changed = threading.Condition()
        self._pipe = os.open(path, os.O_RDWR)
        self._reader = threading.Thread(target=self._read)
        self._reader.start()

    def _read(self):
        with os.fdopen(self._pipe) as lines:
            while line := lines.readline().rstrip():
                request, _, event = line.partition(" ")
                with self._changed:
                    self.events[request].append(event)
                    self._changed.notify_all()

    def await_end(self, request):
        with self._changed:
            has_ended = self._changed.wait_for(
                lambda: "end" in self.events[request.name], TIMEOUT_S
            )
        assert has_ended, f"the application did not finish {request.name}"

    def close(self):
        os.write(self._pipe, b"\n")
        self._reader.join()


class Server:
    def __init__(self, directory, *, is_asgi):
        directory.mkdir()
        self.directory, self.is_asgi = directory, is_asgi
        self.port = free_port()
        self.journal = Journal(directory / "journal")

    @contextmanager
    def running(self, environment, command, application, *, is_traced):
        arguments = [each.format(port=self.port) for each in command]
        if is_traced:
            arguments = [ZEROSTATE, "run", "--output", "spans.jsonl", *arguments]
        (self.directory / "served").symlink_to(HERE / "served")
        variables = {"APPLICATION": application, "JOURNAL": "journal"}
        with (self.directory / "log").open("w") as log:
            process = subprocess.Popen(
                arguments,
                cwd=self.directory,
                env=activated(environment) | variables | {"PYTHONPATH": "."},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        try:
            wait_until(lambda: process.poll() is not None or self._is_listening())
            assert process.poll() is None, (self.directory / "log").read_text()
            yield
            process.terminate()
            process.wait(60)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            self.journal.close()

    def _is_listening(self):
        with socket.socket() as connection:
            return connection.connect_ex(("127.0.0.1", self.port)) == 0

    def exchange(self, request):
        """Send `request`, and then a probe that shows whether the connection is usable."""
        with socket.create_connection(
            ("127.0.0.1", self.port), TIMEOUT_S
        ) as connection:
            connection.sendall(request.encode())
            data = _read(connection, until=HEAD_END)
            if request.is_abandoned:
                connection.close()
                self.journal.await_end(request)
                data = data.partition(HEAD_END)[0]
            else:
                data = self._finish(request, connection, data)
        return Received(request, re.sub(rb"(?i)(\r\ndate: )[^\r]*", rb"\1", data))

    def _finish(self, request, connection, data):
        is_upgraded = data.startswith(UPGRADED)
        if is_upgraded and request.case.startswith("ws-close"):
            # A server may block the application until the client replies.
            data = _read(connection, data, until=CLOSE_FRAME[:1])
        elif self.is_asgi:
            self.journal.await_end(request)
        # A server that closes with unread data resets the connection, and may lose output.
        head = data.partition(HEAD_END)[0].lower()
        is_closing = request.version == "1.0" or b"connection: close" in head
        if not (is_closing or request.expects_close):
            probe = request._replace(is_probe=True).encode()
            with suppress(ConnectionError):
                connection.sendall(CLOSE_FRAME if is_upgraded else probe)
        return _read(connection, data)

    def server_spans(self):
        """Return whether each server span has failed, by trace id."""
        found = defaultdict(list)
        for line in (self.directory / "spans.jsonl").read_text().splitlines():
            for block in json.loads(line)["resourceSpans"]:
                for scope in block["scopeSpans"]:
                    for span in scope["spans"]:
                        if span["kind"] == SERVER_KIND:
                            code = span.get("status", {}).get("code")
                            found[span["traceId"]].append(code == ERROR_CODE)
        return found


def _read(connection, data=b"", until=None):
    """Append to `data` until it contains `until`, or the server closes the connection."""
    with suppress(ConnectionError):
        while not (until and until in data) and (more := connection.recv(65536)):
            data += more
    return data
