"""The control server's protocol, on a real Unix socket."""

import json
import logging
import os
import resource
from contextlib import AsyncExitStack, ExitStack, contextmanager
from pathlib import Path

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from zerostate.errors import PeerLostError
from zerostate.node.control.record import TaskRecord
from zerostate.node.control.server import (
    ACCEPT_RETRY_DELAY_S,
    MAX_CONNECTIONS,
    MAX_REQUEST_BYTES,
    CommandError,
    ControlServer,
)


async def echo(params, progress):
    await progress("half", "half way")
    return {"got": dict(params)}


async def lose(params, progress):
    raise PeerLostError("gone")


async def report(params, progress):
    raise CommandError("trap", "it trapped", {"trace_id": "ab"}, "fix the module")


async def crash(params, progress):
    raise ZeroDivisionError("boom")


class Work:
    """A control method that blocks until released, and records how it ended."""

    def __init__(self):
        self.started, self.released, self.ended = (trio.Event() for _ in range(3))
        self.is_cancelled = self.is_done = False

    async def __call__(self, params, progress):
        self.started.set()
        try:
            await self.released.wait()
            for _ in range(3):
                await progress("half", "half way")
            self.is_done = True
        except trio.Cancelled:
            self.is_cancelled = True
            raise
        finally:
            self.ended.set()
        return {}


METHODS = {"echo": echo, "lose": lose, "report": report, "crash": crash}


@pytest.fixture
async def client(tmp_path, nursery):
    path = tmp_path / "control.sock"
    await nursery.start(ControlServer(path, METHODS).serve)
    async with await trio.open_unix_socket(str(path)) as stream:
        yield stream


async def request(client, line):
    data = line if isinstance(line, bytes) else json.dumps(line).encode()
    await client.send_all(data + b"\n")
    replies, buffer = [], b""
    with trio.fail_after(5):
        while True:
            chunk = await client.receive_some()
            assert chunk, "the connection was closed"
            buffer += chunk
            replies = [json.loads(part) for part in buffer.split(b"\n")[:-1]]
            if replies and ("result" in replies[-1] or "error" in replies[-1]):
                return replies


async def test_progress_precedes_result(client):
    replies = await request(client, {"id": 7, "method": "echo", "params": {"a": 1}})

    assert replies == [
        {"id": 7, "progress": {"stage": "half", "text": "half way"}},
        {"id": 7, "result": {"got": {"a": 1}}},
    ]


async def test_zerostate_error_response_includes_code(client):
    (reply,) = await request(client, {"id": 1, "method": "lose"})

    assert reply["error"] == {"code": "peer_lost", "message": "gone", "data": {}}


async def test_command_error_response_includes_hint_and_data(client):
    (reply,) = await request(client, {"id": 1, "method": "report"})

    assert reply["error"]["code"] == "trap"
    assert reply["error"]["hint"] == "fix the module"
    assert reply["error"]["data"] == {"trace_id": "ab"}


@pytest.mark.parametrize(
    "fields", [{}, {"method": "unknown"}, {"method": "echo", "params": []}]
)
async def test_invalid_request_error_carries_the_request_id(client, fields):
    (reply,) = await request(client, {"id": 7, **fields})

    assert (reply["id"], reply["error"]["code"]) == (7, "invalid_query")


async def test_unexpected_exception_returns_internal_error(client, caplog):
    (reply,) = await request(client, {"id": 1, "method": "crash"})
    (again,) = await request(client, {"id": 2, "method": "lose"})

    assert reply["error"]["code"] == "internal"
    assert "ZeroDivisionError" in caplog.text
    assert again["id"] == 2


@pytest.mark.parametrize(
    "line",
    [
        b"{",
        b"[" * 100_000,
        b"[]",
        b'{"method": "none"}',
        b'{"method": 1}',
        b'{"method":"echo","params":1}',
    ],
)
async def test_malformed_request_returns_invalid_query(client, line):
    (reply,) = await request(client, line)

    assert reply["error"]["code"] == "invalid_query"


async def test_oversized_request_closes_connection(client):
    with trio.fail_after(5), pytest.raises(trio.BrokenResourceError):
        while True:
            await client.send_all(b"x" * (MAX_REQUEST_BYTES // 4))


async def test_socket_is_private_and_removed_on_exit(tmp_path):
    path = tmp_path / "control.sock"
    async with trio.open_nursery() as nursery:
        await nursery.start(ControlServer(path, METHODS).serve)
        assert path.stat().st_mode & 0o077 == 0
        nursery.cancel_scope.cancel()

    assert not path.exists()


@pytest.fixture
async def start_work(tmp_path, nursery):
    """Return a function that starts a blocking request and returns the client's stream."""
    work, path = Work(), tmp_path / "control.sock"
    methods = {**METHODS, "work": work, "lasting": work}
    server = ControlServer(path, methods, non_cancellable={"lasting"})
    await nursery.start(server.serve)

    async def start_work(method="work"):
        stream = await trio.open_unix_socket(str(path))
        await stream.send_all(json.dumps({"method": method}).encode() + b"\n")
        with trio.fail_after(5):
            await work.started.wait()
        return stream

    start_work.work = work
    return start_work


async def test_request_is_cancelled_on_disconnect(start_work):
    caller = await start_work()
    await caller.aclose()

    with trio.fail_after(5):
        await start_work.work.ended.wait()
    assert start_work.work.is_cancelled


async def test_disconnect_is_detected_with_unread_data(start_work):
    caller = await start_work()
    await caller.send_all(b'{"id": 2, "method": "lose"}\n')
    await wait_all_tasks_blocked(0.01)
    await caller.aclose()

    with trio.fail_after(5):
        await start_work.work.ended.wait()
    assert start_work.work.is_cancelled


async def test_half_closed_client_receives_responses(start_work):
    async with await start_work() as caller:
        await caller.send_all(b'{"id": 2, "method": "lose"}\n')
        await caller.send_eof()
        await wait_all_tasks_blocked(0.01)
        start_work.work.released.set()

        received = b""
        with trio.fail_after(5):
            async for chunk in caller:
                received += chunk
    replies = [json.loads(line) for line in received.splitlines()]
    assert [list(reply)[1] for reply in replies] == [
        *["progress"] * 3,
        "result",
        "error",
    ]
    assert replies[-1]["id"] == 2


async def test_outlasting_method_continues_after_disconnect(start_work):
    caller = await start_work("lasting")
    await caller.aclose()
    await wait_all_tasks_blocked(0.01)
    start_work.work.released.set()

    with trio.fail_after(5):
        await start_work.work.ended.wait()
    assert start_work.work.is_done


def open_files():
    return [int(entry.name) for entry in Path("/proc/self/fd").iterdir()]


@contextmanager
def exhausted_descriptors():
    """Exhaust this process's file descriptors."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with ExitStack() as stack:
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, (soft, hard))
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(open_files()) + 2, hard))
        while True:
            try:
                stack.callback(os.close, os.dup(0))
            except OSError:
                break
        yield


async def test_descriptor_exhaustion_is_logged_once_and_survived(
    tmp_path, nursery, caplog
):
    path = tmp_path / "control.sock"
    await nursery.start(ControlServer(path, METHODS).serve)
    client = trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_STREAM)
    with exhausted_descriptors():
        await client.connect(str(path))
        await trio.sleep(2.5 * ACCEPT_RETRY_DELAY_S)

    async with trio.SocketStream(client) as stream:
        (reply,) = await request(stream, {"id": 1, "method": "lose"})
    assert reply["error"]["code"] == "peer_lost"
    warnings = [
        record for record in caplog.records if record.levelno == logging.WARNING
    ]
    assert len(warnings) == 1
    assert "Too many open files" in warnings[0].message


async def test_excess_connections_wait_without_using_descriptors(tmp_path, nursery):
    path = str(tmp_path / "control.sock")
    await nursery.start(ControlServer(tmp_path / "control.sock", METHODS).serve)
    before = len(open_files())
    beyond = 3
    async with AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(await trio.open_unix_socket(path))
            for _ in range(MAX_CONNECTIONS + beyond)
        ]
        await wait_all_tasks_blocked()
        assert len(open_files()) - before == len(clients) + MAX_CONNECTIONS

        await clients[0].aclose()
        (reply,) = await request(clients[MAX_CONNECTIONS], {"id": 5, "method": "lose"})
        assert reply["id"] == 5


def test_failed_task_hint_survives_restart():
    stored = TaskRecord(hint="wait").as_bytes({}, ("peer_lost", "gone"))

    assert TaskRecord.from_bytes(stored).hint == "wait"
