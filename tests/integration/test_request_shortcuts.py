"""Requests that repeat a head behave as if each had its own connection."""

import asyncio
import gzip
from collections import Counter
from contextlib import asynccontextmanager
from dataclasses import replace
from unittest.mock import Mock

import pytest

from kit.stack.stores import one
from kit.stack.virtual_time import run_jumping
from zerostate.errors import StoreUnavailableError
from zerostate.stack.access.ingest_auth import UNAUTHENTICATED, AuthFailure
from zerostate.stack.app import receivers
from zerostate.stack.app.ports import receiver_ports
from zerostate.stack.collector import Ingest, Ledger, otlp_http_app
from zerostate.stack.collector.http_body import BodyLimits
from zerostate.stack.collector.otlp_http import READ_TIMEOUT_S
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.pipelines import DEFAULT
from zerostate.stack.pipelines.receivers.otlp import HttpSettings
from zerostate.stack.server.http_options import with_http_options
from zerostate.stack.server.http_server import KEEP_ALIVE_S, WebServer
from zerostate.stack.server.sockets import listen, port_of
from zerostate.stack.store import Accepted

MAX_BYTES = 500


def post(body, *headers):
    lines = [
        "POST /v1/traces HTTP/1.1",
        "Host: 127.0.0.1",
        f"Content-Length: {len(body)}",
        "Content-Type: application/x-protobuf",
        *headers,
    ]
    return "\r\n".join([*lines, "", ""]).encode() + body


class Receiver:
    """A server whose store and authenticator act on keywords in the bodies."""

    def __init__(self, wrap, **options):
        self.ledger, self.stored, self.asgi_requests = Ledger(), [], 0
        self.denial = None
        bounds = BodyLimits(MAX_BYTES, MAX_BYTES)
        ingest = Ingest(self, self.ledger)
        options = {"allows_shortcuts": True} | options
        self._app = wrap(otlp_http_app(ingest, gate=self, bounds=bounds, **options))
        self._listening = listen("127.0.0.1", 0, "--otlp-http")
        self.server = WebServer(self._count, self._listening, 5)
        self.writers = []

    async def _count(self, scope, receive, send):
        self.asgi_requests += 1
        await self._app(scope, receive, send)

    def deny(self, _headers):
        return self.denial

    async def write(self, batch):
        raise NotImplementedError

    async def write_protobuf(self, body):
        await asyncio.sleep(2 if body == b"slow" else 0)
        if body == one(1).payload:
            raise StoreUnavailableError("the disk is full")
        if body == b"bug":
            raise ZeroDivisionError
        self.stored.append(body)
        return Accepted(1, 2, "bad ids") if body == b"partial" else Accepted(1)

    async def connect(self):
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", port_of(self._listening)
        )
        self.writers.append(writer)
        return reader, writer

    async def connect_after_request(self):
        reader, writer = await self.connect()
        writer.write(post(b"first"))
        assert (await response(reader))[0] == 200
        return reader, writer


@asynccontextmanager
async def receiving(wrap=lambda app: app, **options):
    receiver = Receiver(wrap, **options)
    running = asyncio.create_task(receiver.server.run_until_stopped())
    await receiver.server.ready.wait()
    try:
        yield receiver
    finally:
        for writer in receiver.writers:
            writer.close()
        receiver.server.stop()
        await running


async def response(reader):
    """Return the status, the headers except the date, and the body."""
    status, *lines = (await reader.readuntil(b"\r\n\r\n")).strip().split(b"\r\n")
    headers = dict(line.split(b": ", 1) for line in lines)
    headers.pop(b"date", None)
    body = await reader.readexactly(int(headers[b"content-length"]))
    return int(status.split()[1]), headers, body


def test_responses_and_ledger_equal_those_of_separate_connections():
    bodies = [b"a", b"", b"partial", one(1).payload, b"x" * (MAX_BYTES + 1), b"a", b"b"]

    async def run(*, reconnects):
        async with receiving() as receiver:
            reader, writer = await receiver.connect()
            responses = []
            for body in [*bodies, b"denied"]:
                if reconnects:
                    reader, writer = await receiver.connect()
                if body == b"denied":
                    receiver.denial = AuthFailure(*UNAUTHENTICATED, "revoked")
                writer.write(post(body))
                responses.append(await response(reader))
        return responses, receiver.ledger.to_json(), receiver.asgi_requests

    *expected, asgi_requests = run_jumping(run(reconnects=True))

    assert [r[0] for r in expected[0]] == [200, 200, 200, 503, 413, 200, 200, 401]
    assert asgi_requests == 8
    assert run_jumping(run(reconnects=False)) == (*expected, 1)


@pytest.mark.parametrize("pause_s", [0.01, 1])
def test_requests_may_be_split_anywhere_and_pipelined(pause_s):
    size = len(post(b"00a"))

    async def run():
        async with receiving() as receiver:
            reader, writer = await receiver.connect_after_request()
            sent = []
            for cut in (3, 42, size - 3, size - 1, size, size + 9, 2 * size - 1):
                sent += [b"%03da" % cut, b"%03db" % cut]
                data = post(sent[-2][1:]) + post(sent[-1][1:])
                writer.write(data[:cut])
                await asyncio.sleep(pause_s)
                writer.write(data[cut:])
                assert [(await response(reader))[0] for _ in "ab"] == [200, 200]
        assert receiver.stored[1:] == [body[1:] for body in sent]

    run_jumping(run())


def test_request_waits_for_the_response_to_a_shortcut():
    async def run():
        async with receiving() as receiver:
            reader, writer = await receiver.connect_after_request()
            for body in (b"slow", b"partial"):
                writer.write(post(body))
                await asyncio.sleep(0.5)
            return [bool((await response(reader))[2]) for _ in range(2)]

    assert run_jumping(run()) == [False, True]


def test_body_that_resembles_a_request_is_a_body():
    async def run():
        async with receiving() as receiver:
            reader, writer = await receiver.connect_after_request()
            inner = post(b"inner")
            writer.write(post(inner, "Other: head").removesuffix(inner))
            await asyncio.sleep(1)
            writer.write(inner)
            await response(reader)
        assert receiver.stored == [b"first", inner]

    run_jumping(run())


def test_changed_head_is_parsed():
    async def run():
        async with receiving() as receiver:
            reader, writer = await receiver.connect_after_request()
            for body in (b"one", b"two"):
                writer.write(post(gzip.compress(body), "Content-Encoding: gzip"))
                await response(reader)
        return receiver.stored, receiver.asgi_requests

    assert run_jumping(run()) == ([b"first", b"one", b"two"], 2)


def test_incomplete_body_times_out_or_is_counted_as_disconnected():
    async def run():
        async with receiving() as receiver:
            slow, gone = [await receiver.connect_after_request() for _ in range(2)]
            for _, writer in (slow, gone):
                writer.write(post(b"abc")[:-1])
            gone[1].close()
            start_s = asyncio.get_running_loop().time()
            assert (await response(slow[0]))[0] == 503
            took_s = asyncio.get_running_loop().time() - start_s
        assert took_s == pytest.approx(READ_TIMEOUT_S, abs=1)
        assert receiver.ledger.refused_requests == Counter(too_slow=1, disconnected=1)

    run_jumping(run())


@pytest.mark.parametrize(
    ("event", "status", "open_s"),
    [
        ("half close", 200, 0),
        ("stop", 200, 0),
        ("bug", 500, 0),
        ("", 200, KEEP_ALIVE_S),
    ],
)
def test_connection_closes_after_the_response(event, status, open_s):
    async def run():
        async with receiving() as receiver:
            reader, writer = await receiver.connect_after_request()
            writer.write(post(b"bug" if event == "bug" else b"slow"))
            await asyncio.sleep(0.5)
            if event == "half close":
                writer.write_eof()
            elif event == "stop":
                receiver.server.stop()
            assert (await response(reader))[0] == status
            start_s = asyncio.get_running_loop().time()
            assert await reader.read() == b""
            assert receiver.asgi_requests == 1
            return asyncio.get_running_loop().time() - start_s

    assert run_jumping(run()) == pytest.approx(open_s, abs=1)


@pytest.mark.parametrize(
    ("options", "header"),
    [
        (
            {
                "wrap": lambda app: with_http_options(app, {}, {"x-a": "b"}),
                "allows_shortcuts": False,
            },
            b"x-a",
        ),
        ({"cors_origins": ["*"]}, b"access-control-allow-origin"),
    ],
)
def test_middleware_adds_its_headers_to_every_response(options, header):
    async def run():
        async with receiving(**options) as receiver:
            reader, writer = await receiver.connect()
            for body in (b"one", b"two"):
                writer.write(post(body, "Origin: http://127.0.0.1"))
                assert header in (await response(reader))[1]

    run_jumping(run())


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, True),
        ({"includes_metadata": True}, False),
        ({"http": HttpSettings(response_headers={"x-a": "b"})}, False),
    ],
)
def test_stack_allows_shortcuts_only_without_such_middleware(
    tmp_path, monkeypatch, settings, expected
):
    monkeypatch.setattr(receivers, "otlp_http_app", make_app := Mock())
    port = replace(
        receiver_ports(StackConfig(data_dir=tmp_path), DEFAULT)[0], **settings
    )
    receivers.Receivers(
        Mock(), Mock(), Mock(), Mock(), reader=Mock(), problem=str
    ).http_app(port, "")

    assert make_app.call_args.kwargs["allows_shortcuts"] == expected
