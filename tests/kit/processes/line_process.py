"""Subprocesses whose standard output a trio test reads line by line."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import trio

from kit.processes.forked import ForkedProcess, Main

START_TIMEOUT_S = 30


class LineProcess:
    """A running process with line-based output."""

    def __init__(self, process: ForkedProcess, output: trio.lowlevel.FdStream) -> None:
        self.kill = process.kill
        self.send_signal = process.send_signal
        self._output = output
        self._buffer = b""

    async def line(self) -> str:
        while b"\n" not in self._buffer:
            part = await self._output.receive_some()
            assert part, "the process closed its output"
            self._buffer += part
        line, _, self._buffer = self._buffer.partition(b"\n")
        return line.decode()


@asynccontextmanager
async def line_process(
    main: Main, *words: str
) -> AsyncIterator[tuple[LineProcess, str]]:
    """Run `main` in a subprocess; yield the process and its first line."""
    # Use a thread: the first fork blocks until the fork server has loaded.
    started = await trio.to_thread.run_sync(partial(ForkedProcess, main, *words))
    with started as process:
        async with trio.lowlevel.FdStream(os.dup(process.stdout.fileno())) as output:
            reader = LineProcess(process, output)
            with trio.fail_after(START_TIMEOUT_S):
                first = await reader.line()
            yield reader, first
