"""An OTLP/HTTP receiver that writes gzipped OTLP JSON lines."""

import base64
import gzip
import json
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import DecodeError
from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from benchmarks.accuracy.real_applications.application import HOST, OTLP_PORT

MESSAGES = {
    "traces": TracesData,
    "logs": LogsData,
    "metrics": MetricsData,
    # Reports of running spans are separate, because only a timed replay can use them.
    "running": LogsData,
}
RUNNING_SCOPE = b"zerostate.running"
ID_FIELDS = {"traceId", "spanId", "parentSpanId"}


@dataclass(frozen=True)
class Export:
    arrival_s: float
    signal: str
    body: bytes


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        signal, body = Path(self.path).name, self._read_body()
        if self.headers["Content-Encoding"] == "gzip":
            body = gzip.decompress(body)
        if signal == "logs" and RUNNING_SCOPE in body:
            signal = "running"
        if body:
            self.server.exports.append(Export(time.time(), signal, body))
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Type", "application/x-protobuf")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def _read_body(self) -> bytes:
        if length := self.headers["Content-Length"]:
            body = self.rfile.read(int(length))
            # A sender that is killed leaves an incomplete request.
            return body if len(body) == int(length) else b""
        chunks = []
        while size := int(self.rfile.readline(), 16):
            chunks.append(self.rfile.read(size))
            self.rfile.readline()
        self.rfile.readline()
        return b"".join(chunks)

    def log_message(self, *_: object) -> None:
        """Suppress the access log."""


@contextmanager
def receiving(port: int = OTLP_PORT) -> Iterator[list[Export]]:
    """Collect exports in memory; decoding them now would delay the load generator."""
    with ThreadingHTTPServer((HOST, port), _Handler) as server:
        server.exports = []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.exports
        finally:
            server.shutdown()


def write_exports(exports: list[Export], prefix: Path) -> dict:
    """Write a file per signal and each line's arrival time; return the file names.

    An export that cannot be decoded is omitted, and saved as `PREFIX-invalid-N.bin`.
    """
    by_signal = defaultdict(list)
    for index, export in enumerate(exports):
        try:
            MESSAGES[export.signal].FromString(export.body)
        except DecodeError as error:
            invalid_path = Path(f"{prefix}-invalid-{index}.bin")
            invalid_path.write_bytes(export.body)
            print(f"{invalid_path} is omitted: {error}")
        else:
            by_signal[export.signal].append(export)
    names, arrivals_s = {}, {}
    for signal, requests in by_signal.items():
        path = Path(f"{prefix}-{signal}.jsonl.gz")
        with gzip.open(path, "wt", compresslevel=6) as file:
            for export in requests:
                print(json_line(export), file=file)
        names[signal] = [path.name]
        arrivals_s[path.name] = [export.arrival_s for export in requests]
    arrivals_path = Path(f"{prefix}-arrivals.json")
    arrivals_path.write_text(json.dumps(arrivals_s))
    return names | {"arrivals": arrivals_path.name}


def json_line(export: Export) -> str:
    message = MESSAGES[export.signal].FromString(export.body)
    document = MessageToDict(message, use_integers_for_enums=True)
    return json.dumps(_with_hex_ids(document), separators=(",", ":"))


def _with_hex_ids(value: object) -> object:
    if isinstance(value, list):
        return [_with_hex_ids(item) for item in value]
    if not isinstance(value, dict):
        return value
    return {
        key: base64.b64decode(item).hex() if key in ID_FIELDS else _with_hex_ids(item)
        for key, item in value.items()
    }
