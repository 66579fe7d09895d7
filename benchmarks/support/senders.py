"""Minimal OTLP clients for HTTP/1.1 and gRPC, which take little CPU time from the server.

The requests are encoded in advance, and one thread drives all connections. Like an SDK's
exporter, each connection has one request in flight.
"""

import gzip
import re
import selectors
import socket
import struct
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable
from contextlib import ExitStack

from benchmarks.support.servers import Server

TIMEOUT_S = 60

# HTTP/2 frame types, flags and defaults (RFC 9113).
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
FRAME_HEAD = struct.Struct(">BHBBI")
MAX_FRAME_BYTES = 16_384
WINDOW_BYTES = 65_535

GRPC_HEADERS = {
    b":method": b"POST",
    b":scheme": b"http",
    b":path": b"/opentelemetry.proto.collector.trace.v1.TraceService/Export",
    b":authority": b"127.0.0.1",
    b"content-type": b"application/grpc",
    b"te": b"trailers",
    b"grpc-encoding": b"gzip",
    b"grpc-timeout": b"60S",
}
FIRST_HEADERS = b"".join(
    b"\x40%c%b%c%b" % (len(name), name, len(value), value)
    for name, value in GRPC_HEADERS.items()
)
"""HPACK literals that enter the dynamic table, whose newest entry has the index 62."""
LATER_HEADERS = bytes(0x80 | 62 + age for age in reversed(range(len(GRPC_HEADERS))))

CONTENT_LENGTH = re.compile(rb"content-length: *(\d+)", re.IGNORECASE)


class Sender(ABC):
    """One connection to a server."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.received = b""

    @staticmethod
    @abstractmethod
    def encode(body: bytes, content_type: str) -> bytes:
        """Return the argument of `send` for a request body."""

    @abstractmethod
    def send(self, request: bytes) -> None: ...

    @abstractmethod
    def parse(self) -> bool:
        """Consume `received`, and return whether the response is complete. Exit on errors."""


class HttpSender(Sender):
    def __init__(self, server: Server) -> None:
        super().__init__(server.otlp_http_port)

    @staticmethod
    def encode(body: bytes, content_type: str) -> bytes:
        head = (
            "POST /v1/traces HTTP/1.1\r\nHost: 127.0.0.1\r\n"
            f"Content-Type: {content_type}\r\nContent-Length: {len(body)}\r\n\r\n"
        )
        return head.encode() + body

    def send(self, request: bytes) -> None:
        self.socket.sendall(request)

    def parse(self) -> bool:
        head, blank, body = self.received.partition(b"\r\n\r\n")
        if not blank or len(body) < int(CONTENT_LENGTH.search(head)[1]):
            return False
        if not head.startswith(b"HTTP/1.1 200") or b"rejected" in body:
            raise SystemExit(f"export failed: {self.received!r}")
        self.received = b""
        return True


class GzipHttpSender(HttpSender):
    @staticmethod
    def encode(body: bytes, content_type: str) -> bytes:
        request = HttpSender.encode(gzip.compress(body, 6), content_type)
        return request.replace(b"\r\n", b"\r\nContent-Encoding: gzip\r\n", 1)


class GrpcSender(Sender):
    """A gRPC client that compresses with gzip."""

    def __init__(self, server: Server) -> None:
        super().__init__(server.otlp_grpc_port)
        self.stream, self.window_bytes = -1, WINDOW_BYTES
        self.unsent, self.response = b"", b""
        self.socket.sendall(
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
            + _frame(SETTINGS, 0, 0, b"")
            + _frame(WINDOW_UPDATE, 0, 0, (2**30).to_bytes(4))
        )

    @staticmethod
    def encode(body: bytes, content_type: str) -> bytes:  # noqa: ARG004 - always protobuf
        compressed = gzip.compress(body, 6)
        message = struct.pack(">BI", 1, len(compressed)) + compressed
        if len(message) > WINDOW_BYTES:
            raise SystemExit("a compressed request exceeds the initial stream window")
        return message

    def send(self, request: bytes) -> None:
        if len(request) > self.window_bytes:
            self.unsent = request
            return
        self.unsent = self.response = b""
        self.window_bytes -= len(request)
        self.stream += 2
        headers = FIRST_HEADERS if self.stream == 1 else LATER_HEADERS
        frames = [_frame(HEADERS, END_HEADERS, self.stream, headers)]
        for start in range(0, len(request), MAX_FRAME_BYTES):
            stop = start + MAX_FRAME_BYTES
            flags = END_STREAM if stop >= len(request) else 0
            frames.append(_frame(DATA, flags, self.stream, request[start:stop]))
        self.socket.sendall(b"".join(frames))

    def parse(self) -> bool:
        is_complete = False
        while len(self.received) >= FRAME_HEAD.size:
            _, size, kind, flags, stream = FRAME_HEAD.unpack_from(self.received)
            stop = FRAME_HEAD.size + size
            if len(self.received) < stop:
                break
            payload = self.received[FRAME_HEAD.size : stop]
            self.received = self.received[stop:]
            if kind == DATA:
                self.response += payload
            elif kind == HEADERS and flags & END_STREAM:
                # A failed call has no message, so the trailers need no decoding.
                if not self.response or b"rejected" in self.response:
                    raise SystemExit(f"export failed: {self.response!r} {payload!r}")
                is_complete = True
            elif kind in (SETTINGS, PING) and not flags & ACK:
                echo = payload if kind == PING else b""
                self.socket.sendall(_frame(kind, ACK, 0, echo))
            elif kind == WINDOW_UPDATE and not stream:
                self.window_bytes += int.from_bytes(payload)
            elif kind == GOAWAY or (kind == RST_STREAM and any(payload)):
                raise SystemExit(f"export failed: frame of type {kind}, {payload!r}")
        if self.unsent:
            self.send(self.unsent)
        return is_complete


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return FRAME_HEAD.pack(0, len(payload), kind, flags, stream) + payload


def send_all(
    server: Server,
    requests: Iterable[bytes],
    senders: int,
    protocol: type[Sender] = HttpSender,
) -> list[float]:
    """Send encoded requests over `senders` connections; return the latencies in ms."""
    waiting, started_s, latencies_ms = iter(requests), {}, []

    def send_next(sender: Sender) -> None:
        if request := next(waiting, None):
            started_s[sender] = time.perf_counter()
            sender.send(request)

    with ExitStack() as opened, selectors.DefaultSelector() as selector:
        for _ in range(senders):
            sender = protocol(server)
            opened.enter_context(sender.socket)
            selector.register(sender.socket, selectors.EVENT_READ, sender)
            send_next(sender)
        while started_s:
            if not (ready := selector.select(TIMEOUT_S)):
                raise SystemExit(f"no response within {TIMEOUT_S} s")
            for key, _ in ready:
                sender = key.data
                if not (data := sender.socket.recv(65_536)):
                    raise SystemExit("the server closed a connection")
                sender.received += data
                if sender.parse():
                    took_s = time.perf_counter() - started_s.pop(sender)
                    latencies_ms.append(took_s * 1e3)
                    send_next(sender)
    return latencies_ms
