"""Loopback receiver that counts what one server exports."""

import gzip
import threading
from contextlib import contextmanager
from http.server import ThreadingHTTPServer

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from benchmarks.support.otlp_sink import Sink


class _CountingSink(Sink):
    def _read_body(self):
        if self.path != "/v1/traces":
            size = super()._read_body()
        else:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            size = len(body)
            if self.headers.get("Content-Encoding") == "gzip":
                body = gzip.decompress(body)
            self.server.traces.append(body)
        self.server.sizes.append(size)
        return size


class Receiver(ThreadingHTTPServer):
    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _CountingSink)
        self.address = f"127.0.0.1:{self.server_port}"
        self.clear()

    def clear(self):
        self.sizes = []
        self.traces = []

    def span_count(self):
        """Return the number of spans that arrived over OTLP."""
        return sum(
            len(scope.spans)
            for body in self.traces
            for resource in ExportTraceServiceRequest.FromString(body).resource_spans
            for scope in resource.scope_spans
        )


@contextmanager
def receiving():
    with Receiver() as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        try:
            yield receiver
        finally:
            receiver.shutdown()
