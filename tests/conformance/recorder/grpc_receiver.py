"""An OTLP/gRPC receiver, for the SDKs whose default protocol is gRPC."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import grpc

from benchmarks.accuracy.real_applications.application import HOST
from benchmarks.accuracy.real_applications.receiver import Export

SERVICES = {
    "traces": "opentelemetry.proto.collector.trace.v1.TraceService",
    "logs": "opentelemetry.proto.collector.logs.v1.LogsService",
    "metrics": "opentelemetry.proto.collector.metrics.v1.MetricsService",
}


@contextmanager
def receiving_grpc(port: int, exports: list[Export]) -> Iterator[None]:
    handlers = [_handler(signal, exports) for signal in SERVICES]
    server = grpc.server(ThreadPoolExecutor(1), handlers=handlers)
    server.add_insecure_port(f"{HOST}:{port}")
    server.start()
    try:
        yield
    finally:
        server.stop(None).wait()


def _handler(signal: str, exports: list[Export]) -> grpc.GenericRpcHandler:
    def export(body: bytes, _context: grpc.ServicerContext) -> bytes:
        exports.append(Export(time.time(), signal, body))
        return b""

    methods = {"Export": grpc.unary_unary_rpc_method_handler(export)}
    return grpc.method_handlers_generic_handler(SERVICES[signal], methods)
