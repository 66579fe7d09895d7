"""Repeatedly kills a store under load, reusing the same data directory.

Usage: ``loaded_store.py DIRECTORY TIMES``. Prints the number of each acknowledged span
on a separate line.
"""

import asyncio
import sys
from collections.abc import Callable
from functools import partial
from itertools import count, islice
from pathlib import Path

import pyarrow.dataset  # noqa: F401  # which each fork would otherwise import

from kit.processes.killable import start
from kit.stack.stores import one
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.store import DurableStore

SENDERS = 8
BOUNDS = StoreBounds(generation_spans=40)


async def serve(path: Path, first: int, report: Callable[[object], None]) -> None:
    """Write spans numbered from `first` and run maintenance, until killed."""
    store = DurableStore.open(path, BOUNDS)

    async def send(sender: int) -> None:
        for number in count(first + sender, SENDERS):
            await store.write(one(number))
            report(number)

    async def maintain() -> None:
        while True:
            await store.tidy()

    await asyncio.gather(maintain(), *map(send, range(SENDERS)))


def run_workload(path: Path, first: int, report: Callable[[object], None]) -> None:
    asyncio.run(serve(path, first, report))


def main(path: Path, times: int) -> None:
    for run in range(times):
        child, lines = start(partial(run_workload, path, 1 + run * 10**6))
        # Kill each run at a different point.
        sys.stdout.writelines(islice(lines, 30 + 17 * run))
        child.kill()
        sys.stdout.writelines(lines)
        child.join()


if __name__ == "__main__":
    main(Path(sys.argv[1]), int(sys.argv[2]))
