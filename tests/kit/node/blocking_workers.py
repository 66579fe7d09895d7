"""Real workers and blocking calls that take no virtual time and complete in a fixed order.

The event loop blocks while it waits for them, so the load of the machine cannot decide
which task runs next. Every command must therefore end without the help of another task.
"""

import os
import select

import trio

from kit.node.fault_peers import run_inline
from zerostate.execution.worker_process import Reply


class _BlockingPipe(trio.abc.AsyncResource):
    """A `trio.lowlevel.FdStream` without checkpoints, whose number would depend on short reads."""

    def __init__(self, descriptor):
        self._descriptor = descriptor

    async def send_all(self, data):
        with open(self._open_descriptor(), "wb", closefd=False) as pipe:  # noqa: ASYNC230  # must block
            try:
                pipe.write(data)
                pipe.flush()
            except BrokenPipeError as exc:
                raise trio.BrokenResourceError from exc

    async def receive_some(self, max_bytes):
        return os.read(self._open_descriptor(), max_bytes)

    async def aclose(self):
        if self._descriptor is not None:
            os.close(self._descriptor)
        self._descriptor = None

    def _open_descriptor(self):
        if self._descriptor is None:
            raise trio.ClosedResourceError
        return self._descriptor


def block_for_workers(monkeypatch):
    receive, parse = trio.SocketStream.receive_some, Reply.parse

    async def receive_from_fork_server(stream, max_bytes):
        poller = select.poll()
        poller.register(stream.socket, select.POLLIN)
        poller.poll()
        return await receive(stream, max_bytes)

    def parse_without_times(header, body):
        return parse(header | {"busy_ns": 1, "cpu_ns": 1}, body)

    monkeypatch.setattr(trio.to_thread, "run_sync", run_inline)
    monkeypatch.setattr(trio.lowlevel, "FdStream", _BlockingPipe)
    monkeypatch.setattr(trio.SocketStream, "receive_some", receive_from_fork_server)
    monkeypatch.setattr(Reply, "parse", parse_without_times)
