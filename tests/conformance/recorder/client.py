"""The untraced client, whose record is the truth that the tests compare with."""

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException

import grpc
from google.protobuf.wrappers_pb2 import Int64Value

from benchmarks.accuracy.real_applications.application import HOST
from conformance.scenario import (
    DISCONNECTED,
    HEALTH,
    NO_RESPONSE,
    TABLE_ROWS,
    Operation,
)

TIMEOUT_S = 40
"""Longer than the 30 s for which many pools wait for a connection."""


class Client:
    def __init__(self, protocol: str, port: int) -> None:
        self.phases: dict[str, dict[str, float]] = {}
        self.requests: list[tuple[float, str, float, int | str]] = []
        self._call = {"http": _call_http, "grpc": _call_grpc}[protocol]
        self._address = f"{HOST}:{port}"

    @contextmanager
    def phase(self, name: str) -> Iterator[None]:
        start_s = _now_s()
        yield
        self.phases[name] = {"start": start_s, "end": _now_s()}

    def send(self, operation: Operation, index: int) -> None:
        start_s = _now_s()
        status = self._call(self._address, operation, index % TABLE_ROWS + 1)
        duration_s = round(_now_s() - start_s, 3)
        self.requests.append((start_s, operation.route, duration_s, status))


def _now_s() -> float:
    return round(time.time(), 3)


def _call_http(address: str, operation: Operation, number: int) -> int | str:
    timeout_s = operation.disconnect_after_s or TIMEOUT_S
    with closing(HTTPConnection(address, timeout=timeout_s)) as connection:
        try:
            connection.request(operation.method, operation.target.format(id=number))
            response = connection.getresponse()
            response.read()
        except TimeoutError:
            return DISCONNECTED if operation.disconnect_after_s else NO_RESPONSE
        except (OSError, HTTPException):
            return NO_RESPONSE
    return response.status


def _call_grpc(address: str, operation: Operation, number: int) -> str:
    request = (
        b"" if operation is HEALTH else Int64Value(value=number).SerializeToString()
    )
    with grpc.insecure_channel(address) as channel:
        call = channel.unary_unary(operation.grpc_method).future(request, TIMEOUT_S)
        try:
            call.exception(operation.disconnect_after_s)
        except grpc.FutureTimeoutError:
            call.cancel()
            return DISCONNECTED
        return call.code().name
