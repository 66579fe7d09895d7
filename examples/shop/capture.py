"""An OTLP/HTTP receiver that saves each request body to a numbered file."""

import itertools
import shutil
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from install import SOURCE_DIR, run
from services import HOST


@contextmanager
def capture(directory: Path) -> Iterator[str]:
    """Replace `directory` with files such as ``000001.traces``; yield the endpoint."""
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    numbers = itertools.count(1)

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self) -> None:
            body = self._read_body()
            signal = Path(self.path).name
            (directory / f"{next(numbers):06}.{signal}").write_bytes(body)
            self.send_response(HTTPStatus.OK)
            self.send_header("Content-Type", "application/x-protobuf")
            self.send_header("Content-Length", "0")
            self.end_headers()

        def _read_body(self) -> bytes:
            if length := self.headers["Content-Length"]:
                return self.rfile.read(int(length))
            chunks = []  # Node's exporter uses chunked transfer encoding.
            while size := int(self.rfile.readline(), 16):
                chunks.append(self.rfile.read(size))
                self.rfile.readline()
            self.rfile.readline()
            return b"".join(chunks)

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer((HOST, 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://{HOST}:{server.server_port}"
        finally:
            server.shutdown()


def convert(build_dir: Path, capture_dir: Path, recording_dir: Path) -> None:
    """Write the captured requests to `recording_dir` as anonymous OTLP JSON Lines."""
    # The shop's environment has the OTLP protobuf classes.
    python, script = build_dir / "venv/bin/python", SOURCE_DIR / "anonymize.py"
    run(python, script, build_dir, capture_dir, recording_dir, cwd=build_dir)
