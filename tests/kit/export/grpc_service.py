"""Scripted OTLP/gRPC receiver on loopback."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import grpc

METHOD = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"


class Service(grpc.GenericRpcHandler):
    """Service that returns the scripted responses and then succeeds."""

    def __init__(self, *responses) -> None:
        self.responses = list(responses)
        self.bodies: list[bytes] = []
        self.metadata: list[dict[str, str]] = []
        self.called = threading.Event()
        self.ended = threading.Event()

    def service(self, details):
        assert details.method == METHOD
        self.metadata.append(dict(details.invocation_metadata))
        return grpc.unary_unary_rpc_method_handler(self._export)

    def _export(self, body: bytes, context: grpc.ServicerContext) -> bytes:
        self.bodies.append(body)
        self.called.set()
        response = self.responses.pop(0) if self.responses else b""
        if response == "hang":
            self.ended.wait()
            return b""
        if isinstance(response, bytes):
            return response
        code, metadata = response
        context.set_trailing_metadata(metadata)
        context.abort(code, "scripted")
        raise AssertionError


@contextmanager
def serving(service: Service, credentials=None, options=()) -> Iterator[str]:
    server = grpc.server(ThreadPoolExecutor(4), handlers=[service], options=options)
    if credentials is None:
        url = f"http://127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    else:
        port = server.add_secure_port("127.0.0.1:0", credentials)
        url = f"https://127.0.0.1:{port}"
    server.start()
    try:
        yield url
    finally:
        service.ended.set()
        server.stop(None).wait()
