"""The HTTP server with clients as they are: silent, slow, half gone, and many.

Server and clients share one event loop, whose clock jumps.
"""

import asyncio
import os
from contextlib import asynccontextmanager

import pytest
from starlette.responses import PlainTextResponse

from kit.stack.virtual_time import run_jumping
from zerostate.stack.server.cancel_on_disconnect import LeftClients
from zerostate.stack.server.connections import HEAD_TIMEOUT_S
from zerostate.stack.server.descriptors import Descriptors
from zerostate.stack.server.drain_body import LINGER_S
from zerostate.stack.server.http_server import KEEP_ALIVE_S, WebServer
from zerostate.stack.server.sockets import listen, port_of

_GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
_DRAIN_S = 1.0
_LARGE_BYTES = 20_000_000
"""More than the system's buffers hold, so that a sender has to be read from."""


async def _refuse(scope, receive, send):
    """Answer without a look at the body."""
    await PlainTextResponse("no", 413)(scope, receive, send)


async def _count(scope, receive, send):
    """Answer with the length of the body, after a second's thought."""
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
    """Serve `app`, and yield what connects to it."""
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


async def _answer(reader):
    """Return status and body of an answer that has a ``Content-Length``."""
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
def test_a_silent_connection_is_closed_in_the_end(sent, kept_s):
    async def run():
        loop = asyncio.get_running_loop()
        async with _serving(_count) as connect:
            reader, writer = await connect()
            began_s = loop.time()
            writer.write(sent)
            await reader.read()
            writer.close()
            return loop.time() - began_s

    assert run_jumping(run()) == pytest.approx(kept_s, abs=2)


def test_a_head_that_never_ends_is_cut_off():
    async def run():
        loop = asyncio.get_running_loop()
        async with _serving(_count) as connect:
            reader, writer = await connect()
            began_s = loop.time()
            while not reader.at_eof():
                writer.write(b"G")
                reading = asyncio.ensure_future(reader.read())
                await asyncio.wait([reading], timeout=HEAD_TIMEOUT_S / 4)
                reading.cancel()
            writer.close()
            return loop.time() - began_s

    assert run_jumping(run()) < 2 * HEAD_TIMEOUT_S


def test_many_idle_connections_lock_nobody_out():
    async def run():
        async with _serving(_count) as connect:
            idle = [await connect() for _ in range(600)]
            reader, writer = await connect()
            writer.write(_GET)
            answer = await _answer(reader)
            for _, one in [*idle, (reader, writer)]:
                one.close()
            return answer

    assert run_jumping(run()) == (200, b"0")


def test_when_descriptors_run_out_those_idle_for_longest_give_way(caplog):
    async def run():
        lowest_free = os.open(os.devnull, os.O_RDONLY)
        os.close(lowest_free)
        # Half of them are for connections, of which both ends are in this process.
        few = Descriptors(2 * (lowest_free + 2 * 18))
        async with _serving(_count, few) as connect:
            clients = [await connect() for _ in range(20)]
            reader, writer = clients[0]
            writer.write(_GET)
            await _answer(reader)
            # The first one was heard of since; the second goes first.
            await clients[1][0].read()
            writer.write(_GET)
            answer = await _answer(reader)
            for _, one in clients:
                one.close()
            return answer

    assert run_jumping(run()) == (200, b"0")
    (record,) = caplog.records
    assert "idle for longest are closed" in record.message


@pytest.mark.parametrize("version", [b"1.0", b"1.1"])
def test_a_client_that_closes_its_side_after_the_request_gets_the_answer(version):
    async def run():
        async with _serving(_count) as connect:
            reader, writer = await connect()
            writer.write(_post(3).replace(b"1.1", version) + b"abc")
            writer.write_eof()
            answer = await reader.read()
            writer.close()
            return answer

    answer = run_jumping(run())
    assert answer.startswith(b"HTTP/1.1 200")
    assert answer.endswith(b"\r\n\r\n3")


def test_nobody_works_for_a_browser_that_has_left():
    async def run():
        begun, ended = asyncio.Event(), asyncio.Event()

        async def think(_scope, _receive, _send):
            begun.set()
            try:
                await asyncio.Event().wait()
            finally:
                ended.set()

        async with _serving(LeftClients(think)) as connect:
            _, writer = await connect()
            head = b"GET /api/services HTTP/1.1\r\nUser-Agent: Mozilla/5.0 (X11)"
            writer.write(_GET.replace(b"GET / HTTP/1.1", head))
            await begun.wait()
            writer.close()
            await ended.wait()

    run_jumping(run())


@pytest.mark.parametrize("headers", [(), ("Connection: close",)], ids=["kept", "close"])
def test_an_answer_before_the_end_of_the_body_reaches_the_sender(headers):
    async def run():
        async with _serving(_refuse) as connect:
            reader, writer = await connect()
            writer.write(_post(_LARGE_BYTES, *headers) + bytes(_LARGE_BYTES))
            # As most clients do: first send everything, then look.
            await writer.drain()
            answer = await _answer(reader)
            writer.close()
            return answer

    assert run_jumping(run()) == (413, b"no")


def test_the_rest_of_a_body_is_not_waited_for_forever():
    async def run():
        loop = asyncio.get_running_loop()
        async with _serving(_refuse) as connect:
            reader, writer = await connect()
            writer.write(_post(5, "Connection: close"))
            assert await _answer(reader) == (413, b"no")
            began_s = loop.time()
            await reader.read()
            writer.close()
            return loop.time() - began_s

    assert run_jumping(run()) == pytest.approx(LINGER_S, abs=1)


def test_a_client_that_asks_before_it_sends_is_spared_the_sending():
    async def run():
        async with _serving(_refuse) as connect:
            reader, writer = await connect()
            writer.write(_post(_LARGE_BYTES, "Expect: 100-continue"))
            answer = await reader.read()
            writer.close()
            return answer

    answer = run_jumping(run())
    assert answer.startswith(b"HTTP/1.1 413")
    assert b"connection: close" in answer.lower()


def test_who_is_still_sending_does_not_hold_up_the_end(caplog):
    async def run():
        loop = asyncio.get_running_loop()
        async with _serving(_count) as connect:
            reader, writer = await connect()
            writer.write(_post(3, "Expect: 100-continue"))
            await reader.readuntil(b"\r\n\r\n")
            began_s = loop.time()
        took_s = loop.time() - began_s
        writer.close()
        return took_s

    assert run_jumping(run()) < 2 * _DRAIN_S
    assert caplog.records == []


def test_a_connection_goes_on_after_an_early_answer():
    async def run():
        async with _serving(_refuse) as connect:
            reader, writer = await connect()
            writer.write((_post(3) + b"abc") * 2)
            answers = [await _answer(reader), await _answer(reader)]
            writer.close()
            return answers

    assert run_jumping(run()) == [(413, b"no")] * 2
