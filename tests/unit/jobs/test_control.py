"""`ControlClient` against a scripted Unix socket server."""

import asyncio
import contextlib
import json

import pytest

from zerostate.errors import NodeNotRunningError, PeerLostError, ProcessError
from zerostate.jobs.control import ControlClient, ControlError


def call_server(
    tmp_path,
    replies,
    *,
    timeout_s=5.0,
    method="submit",
    params=None,
    unreachable=PeerLostError,
):
    """Call a server that sends `replies`, check the request, and return the result."""
    path = tmp_path / "control.sock"
    seen = []
    progress = []

    serving = set()

    async def serve(reader, writer):
        serving.add(asyncio.current_task())
        seen.append(json.loads(await reader.readline()))
        for reply in replies:
            if reply is None:
                await reader.read()
                break
            writer.write(reply if isinstance(reply, bytes) else _line(reply))
        writer.close()
        with contextlib.suppress(OSError):
            await writer.wait_closed()

    async def run():
        server = await asyncio.start_unix_server(serve, path)
        try:
            client = ControlClient("executor", path, unreachable=unreachable)
            return await client.call(
                method,
                params or {},
                timeout_s=timeout_s,
                on_progress=lambda *args: progress.append(args),
            )
        finally:
            server.close()
            await asyncio.gather(*serving)

    try:
        return asyncio.run(run())
    finally:
        assert seen == [{"id": 1, "method": method, "params": params or {}}]
        call_server.progress = progress


def _line(reply):
    return json.dumps(reply).encode() + b"\n"


def test_call_returns_result_and_reports_progress(tmp_path):
    replies = [
        {"id": 1, "progress": {"stage": "task", "text": "x", "data": {"task_id": "t"}}},
        {"id": 1, "progress": {"stage": "guild.formed", "text": "2 joined"}},
        {"id": 1, "result": {"trace_id": "ab"}},
    ]

    assert call_server(tmp_path, replies, params={"members": 2}) == {"trace_id": "ab"}
    assert call_server.progress == [
        ("task", "x", {"task_id": "t"}),
        ("guild.formed", "2 joined", {}),
    ]


def test_error_carries_code_and_data(tmp_path):
    error = {"code": "trap", "message": "unreachable", "data": {"trace_id": "ab"}}

    with pytest.raises(ControlError) as caught:
        call_server(tmp_path, [{"id": 1, "error": error}])

    assert caught.value.reported.code == "trap"
    assert caught.value.data == {"trace_id": "ab"}


def test_error_data_defaults_to_empty(tmp_path):
    with pytest.raises(ControlError) as caught:
        call_server(tmp_path, [{"id": 1, "error": {"code": "trap", "message": "x"}}])

    assert caught.value.data == {}


def test_disconnect_before_response_raises_peer_lost(tmp_path):
    with pytest.raises(PeerLostError, match="executor disconnected during 'submit'"):
        call_server(tmp_path, [])


def test_disconnect_raises_configured_exception(tmp_path):
    with pytest.raises(NodeNotRunningError, match="executor disconnected during"):
        call_server(tmp_path, [], unreachable=NodeNotRunningError)


def test_call_times_out(tmp_path):
    with pytest.raises(ProcessError, match=r"within 0\.5 s"):
        call_server(tmp_path, [None], timeout_s=0.5)


@pytest.mark.parametrize(
    "reply",
    [
        b"not json\n",
        b"[" * 60_000 + b"\n",
        b"[1]\n",
        b'{"id": 1}\n',
        b"x" * (2 << 20) + b"\n",
    ],
)
def test_malformed_response_is_rejected(tmp_path, reply):
    with pytest.raises(ProcessError, match=r"executor sent .* response to 'submit'"):
        call_server(tmp_path, [reply])


def test_missing_socket_raises_peer_lost(tmp_path):
    client = ControlClient("executor", tmp_path / "none.sock")

    with pytest.raises(
        PeerLostError, match=r"cannot connect to the node at .*none\.sock"
    ):
        asyncio.run(client.call("info", {}, timeout_s=1))
