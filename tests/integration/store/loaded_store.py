"""Kills a durable store under load, again and again on the same directory.

Run as ``loaded_store.py DIRECTORY TIMES``. Prints the numbers of the spans that were
acknowledged, one a line.
"""

import asyncio
import os
import signal
import sys
from collections.abc import Callable
from functools import partial
from itertools import count, islice
from pathlib import Path

from kit.processes.forks import fork
from kit.stack.stores import one
from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.store import DurableStore

SENDERS = 8
BOUNDS = StoreBounds(generation_spans=40)


async def serve(path: Path, first: int, say: Callable[[object], None]) -> None:
    """Write numbers from `first` on, and tend the segments, until killed."""
    store = DurableStore.open(path, BOUNDS)

    async def send(sender: int) -> None:
        for number in count(first + sender, SENDERS):
            await store.write(one(number))
            say(number)

    async def tend() -> None:
        while True:
            await store.tidy()

    await asyncio.gather(tend(), *map(send, range(SENDERS)))


def live(path: Path, first: int, say: Callable[[object], None]) -> None:
    asyncio.run(serve(path, first, say))


def main(path: Path, times: int) -> None:
    for life in range(times):
        child, lines = fork(partial(live, path, 1 + life * 10**6))
        with lines:
            # Each time at another moment of its life.
            sys.stdout.writelines(islice(lines, 30 + 17 * life))
            os.kill(child, signal.SIGKILL)
            sys.stdout.write(lines.read())
        os.waitpid(child, 0)


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]))
