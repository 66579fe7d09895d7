"""The HTTP server with idle, slow, half-closed and numerous clients.

Server and clients share an event loop with a virtual clock.
"""

import asyncio
import os
import resource
import socket
import struct
from contextlib import ExitStack, asynccontextmanager

import pytest
import uvloop
from starlette.responses import PlainTextResponse

from kit.stack.virtual_time import run_jumping
from zerostate.stack.server.cancel_on_disconnect import CancelOnDisconnect
from zerostate.stack.server.connections import (
    HEAD_TIMEOUT_S,
    MAX_HEAD_BYTES,
    MAX_PIPELINED,
)
from zerostate.stack.server.descriptors import DescriptorBudget
from zerostate.stack.server.drain_body import LINGER_S
from zerostate.stack.server.http_server import KEEP_ALIVE_S, WebServer
from zerostate.stack.server.sockets import listen, port_of

_GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
_DRAIN_S = 1.0
_LARGE_BYTES = 20_000_000
"""Larger than the socket buffers, so that the client blocks unless the server reads."""


async def _reject(scope, receive, send):
    """Respond without reading the body."""
    await PlainTextResponse("no", 413)(scope, receive, send)


async def _count(scope, receive, send):
    """Respond with the length of the body after one second."""
    count, more = 0, True
    while more:
        message = await receive()
        if message["type"] == "http.disconnect":
            return
        count += len(message.get("body", b""))
        more = message.get("more_body", False)
    await asyncio.sleep(1)
    await PlainTextResponse(str(count))(scope, receive, send)


@asynccontextmanager
async def _serving(app, descriptors=None):
    """Serve `app`, and yield a function that connects to it."""
    listening = listen("127.0.0.1", 0, "--ui")
    port = port_of(listening)
    server = WebServer(app, listening, _DRAIN_S, descriptors)
    running = asyncio.create_task(server.run_until_stopped())
    await server.ready.wait()

    async def connect():
        return await asyncio.open_connection("127.0.0.1", port)

    try:
        yield connect
    finally:
        server.stop()
        await running


async def _read_response(reader):
    """Return the status and body of a response that has a ``Content-Length``."""
    head = await reader.readuntil(b"\r\n\r\n")
    length = head.lower().partition(b"content-length: ")[2].split()[0]
    return int(head.split()[1]), await reader.readexactly(int(length))


def _post(length_bytes, *headers):
    lines = ["POST / HTTP/1.1", "Host: a", f"Content-Length: {length_bytes}", *headers]
    return "\r\n".join([*lines, "", ""]).encode()


@pytest.mark.parametrize(
    ("sent", "kept_s"),
    [(b"", HEAD_TIMEOUT_S), (_GET[:9], HEAD_TIMEOUT_S), (_GET, KEEP_ALIVE_S)],
    ids=["nothing", "half a head", "a request"],
)
def test_idle_connection_times_out(sent, kept_s):
    async def run():
        loop = asyncio.get_running_loop()
        async with _serving(_count) as connect:
            reader, writer = await connect()
            start_s = loop.time()
            writer.write(sent)
            await reader.read()
            writer.close()
            return loop.time() - start_s

    assert run_jumping(run()) == pytest.approx(kept_s, abs=2)


def test_keep_alive_timeout_starts_at_the_latest_response():
    async def run():
        loop = asyncio.get_running_loop()
        async with _serving(_count) as connect:
            reader, writer = await connect()
            for _ in range(3):
                await asyncio.sleep(HEAD_TIMEOUT_S - 2)
                writer.write(_GET)
                await _read_response(reader)
            start_s = loop.time()
            await reader.read()
            writer.close()
            return loop.time() - start_s

    assert run_jumping(run()) == pytest.approx(KEEP_ALIVE_S, abs=2)


def test_slowly_sent_headers_time_out():
    async def run():
        loop = asyncio.get_running_loop()
        async with _serving(_count) as connect:
            reader, writer = await connect()
            start_s = loop.time()
            while not reader.at_eof():
                writer.write(b"G")
                reading = asyncio.ensure_future(reader.read())
                await asyncio.wait([reading], timeout=HEAD_TIMEOUT_S / 4)
                reading.cancel()
            writer.close()
            return loop.time() - start_s

    assert run_jumping(run()) < 2 * HEAD_TIMEOUT_S


def test_many_idle_connections_do_not_block_new_client():
    async def run():
        async with _serving(_count) as connect:
            idle = [await connect() for _ in range(600)]
            reader, writer = await connect()
            writer.write(_GET)
            response = await _read_response(reader)
            for _, stream in [*idle, (reader, writer)]:
                stream.close()
            return response

    assert run_jumping(run()) == (200, b"0")


def test_uvloop_accepts_waiting_clients_in_few_iterations():
    """An iteration of a busy loop takes up to 100 ms."""
    clients = 100

    async def run():
        listening = listen("127.0.0.1", 0, "--ui")
        server = WebServer(_reject, listening, _DRAIN_S)
        with ExitStack() as waiting:
            for _ in range(clients):
                waiting.enter_context(socket.create_connection(listening.getsockname()))
            running = asyncio.create_task(server.run_until_stopped())
            iterations = 0
            while len(server.server_state.connections) < clients:
                await asyncio.sleep(0)
                iterations += 1
        server.stop()
        await running
        return iterations

    assert uvloop.run(run()) < clients / 4


def test_uvloop_keeps_clients_waiting_while_descriptors_are_exhausted():
    async def run():
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        asyncio.get_running_loop().set_exception_handler(lambda *_: None)
        listening = listen("127.0.0.1", 0, "--ui")
        server = WebServer(_reject, listening, _DRAIN_S, DescriptorBudget(limits[0]))
        running = asyncio.create_task(server.run_until_stopped())
        await server.ready.wait()
        client = socket.create_connection(listening.getsockname())
        client.sendall(_GET)
        lowest_free = os.open(os.devnull, os.O_RDONLY)
        os.close(lowest_free)
        resource.setrlimit(resource.RLIMIT_NOFILE, (lowest_free, limits[1]))
        try:
            for _ in range(3):
                await asyncio.sleep(0)
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        reader, writer = await asyncio.open_connection(sock=client)
        try:
            return await _read_response(reader)
        finally:
            writer.close()
            server.stop()
            await running

    assert uvloop.run(run()) == (413, b"no")


@pytest.mark.threat("exhaustion")
def test_longest_idle_connection_is_evicted_when_descriptors_run_low(caplog):
    async def run():
        lowest_free = os.open(os.devnull, os.O_RDONLY)
        os.close(lowest_free)
        # Half the limit is for connections, and both ends are in this process.
        few = DescriptorBudget(2 * (lowest_free + 2 * 18))
        async with _serving(_count, few) as connect:
            clients = [await connect() for _ in range(20)]
            reader, writer = clients[0]
            writer.write(_GET)
            await _read_response(reader)
            # The first client was active more recently, so the second is evicted.
            await clients[1][0].read()
            writer.write(_GET)
            response = await _read_response(reader)
            for _, stream in clients:
                stream.close()
            return response

    assert run_jumping(run()) == (200, b"0")
    (record,) = caplog.records
    assert "idle connections are being closed" in record.message


@pytest.mark.parametrize("version", [b"1.0", b"1.1"])
def test_half_closed_client_receives_response(version):
    async def run():
        async with _serving(_count) as connect:
            reader, writer = await connect()
            writer.write(_post(3).replace(b"1.1", version) + b"abc")
            writer.write_eof()
            response = await reader.read()
            writer.close()
            return response

    response = run_jumping(run())
    assert response.startswith(b"HTTP/1.1 200")
    assert response.endswith(b"\r\n\r\n3")


def test_query_is_cancelled_when_browser_disconnects():
    async def run():
        started, ended = asyncio.Event(), asyncio.Event()

        async def slow_app(_scope, _receive, _send):
            started.set()
            try:
                await asyncio.Event().wait()
            finally:
                ended.set()

        async with _serving(CancelOnDisconnect(slow_app)) as connect:
            _, writer = await connect()
            head = b"GET /api/services HTTP/1.1\r\nUser-Agent: Mozilla/5.0 (X11)"
            writer.write(_GET.replace(b"GET / HTTP/1.1", head))
            await started.wait()
            writer.close()
            await ended.wait()

    run_jumping(run())


@pytest.mark.parametrize("headers", [(), ("Connection: close",)], ids=["kept", "close"])
def test_early_response_reaches_uploading_client(headers):
    async def run():
        async with _serving(_reject) as connect:
            reader, writer = await connect()
            writer.write(_post(_LARGE_BYTES, *headers) + bytes(_LARGE_BYTES))
            # Like most clients, send the entire body before reading.
            await writer.drain()
            response = await _read_response(reader)
            writer.close()
            return response

    assert run_jumping(run()) == (413, b"no")


def test_body_drain_times_out():
    async def run():
        loop = asyncio.get_running_loop()
        async with _serving(_reject) as connect:
            reader, writer = await connect()
            writer.write(_post(5, "Connection: close"))
            assert await _read_response(reader) == (413, b"no")
            start_s = loop.time()
            await reader.read()
            writer.close()
            return loop.time() - start_s

    assert run_jumping(run()) == pytest.approx(LINGER_S, abs=1)


def test_early_response_to_expect_continue_closes_connection():
    async def run():
        async with _serving(_reject) as connect:
            reader, writer = await connect()
            writer.write(_post(_LARGE_BYTES, "Expect: 100-continue"))
            response = await reader.read()
            writer.close()
            return response

    response = run_jumping(run())
    assert response.startswith(b"HTTP/1.1 413")
    assert b"connection: close" in response.lower()


def test_uploading_client_does_not_delay_shutdown(caplog):
    async def run():
        loop = asyncio.get_running_loop()
        async with _serving(_count) as connect:
            reader, writer = await connect()
            writer.write(_post(3, "Expect: 100-continue"))
            await reader.readuntil(b"\r\n\r\n")
            start_s = loop.time()
        took_s = loop.time() - start_s
        writer.close()
        return took_s

    assert run_jumping(run()) < 2 * _DRAIN_S
    assert caplog.records == []


def test_connection_is_reusable_after_early_response():
    async def run():
        async with _serving(_reject) as connect:
            reader, writer = await connect()
            writer.write((_post(3) + b"abc") * 2)
            responses = [await _read_response(reader), await _read_response(reader)]
            writer.close()
            return responses

    assert run_jumping(run()) == [(413, b"no")] * 2


def _exchange(*parts):
    """Send `parts` in separate packets, and return the first response."""

    async def run():
        async with _serving(_count) as connect:
            reader, writer = await connect()
            for part in parts:
                writer.write(part)
                await asyncio.sleep(0.1)
            response = await _read_response(reader)
            writer.close()
            return response

    return run_jumping(run())


@pytest.mark.parametrize("split_at", [0, 30, -2])
def test_request_that_offers_http2_keeps_its_body(split_at):
    offer = (
        "Connection: Upgrade, HTTP2-Settings",
        "Upgrade: h2c",
        "HTTP2-Settings: AA",
    )
    request = _post(5, *offer) + b"spans"

    assert _exchange(request[:split_at], request[split_at:]) == (200, b"5")


@pytest.mark.parametrize(
    "parts",
    [
        [b"POST / HTTP/1.1\nHost: a\nContent-Length: 2\n\n\n\n"],
        [b"POST / HTTP/1.1\nHost: a\n", b"Content-Length: 2\n", b"\n", b"\n\n"],
        [b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r", b"\n\n\n"],
        [b"POST / HTTP/1.1\nHost: a\nContent-Length: 2\n", b"\n\na"],
        [b"POST / HTTP/1.1\nHost: a\nContent-Length: 2\n", b"\na\n"],
        [b"POST / HTTP/1.1\nHost: a\nContent-Length: 2\n\n\r\n"],
    ],
)
def test_bare_line_feeds_are_accepted_in_head_and_preserved_in_body(parts):
    assert _exchange(*parts) == (200, b"2")


@pytest.mark.parametrize(
    "parts",
    [
        [b"GET / HTTP/1.1\r\nHost: a\r\nA: " + b"a" * MAX_HEAD_BYTES],
        [
            b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n",
            b"A: " + b"a" * MAX_HEAD_BYTES,
        ],
        [_GET * (MAX_PIPELINED + 2)],
        [b"CONNECT a:1 HTTP/1.1\r\nHost: a\r\n\r\n"],
    ],
    ids=["head", "trailer", "pipeline", "tunnel"],
)
def test_request_beyond_protocol_limits_is_rejected(parts):
    assert _exchange(*parts)[0] == 400


def test_reset_of_pipelining_client_disconnects_the_current_request(caplog):
    async def run():
        started, resumed, ended = (asyncio.Event() for _ in range(3))

        async def stream(_scope, _receive, send):
            await send({"type": "http.response.start", "status": 200})
            started.set()
            await resumed.wait()
            try:
                for _ in range(20):
                    chunk = {"body": b"x", "more_body": True}
                    await send({"type": "http.response.body"} | chunk)
                    await asyncio.sleep(0)
                await send({"type": "http.response.body"})
            finally:
                ended.set()

        async with _serving(stream) as connect:
            _, writer = await connect()
            writer.write(_GET * 3)
            await started.wait()
            writer.get_extra_info("socket").setsockopt(
                socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0)
            )
            writer.transport.abort()
            resumed.set()
            await ended.wait()

    # Unlike asyncio's transports, uvloop's raise an error for a write after the close.
    uvloop.run(run())

    assert not [record for record in caplog.records if record.exc_info]
