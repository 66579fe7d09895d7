"""Durable stores for a test: tiny, and opened and closed around a piece of work."""

import asyncio
import resource
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

from kit.stack.spans import batch, of_service, span
from zerostate.clock import Clock
from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.store import DurableStore, TraceQuery

_Result = TypeVar("_Result")

FOUR_A_SEGMENT = StoreBounds(generation_spans=4)


def one(number: int) -> TraceBatch:
    """Return a trace of one span; both have the number for an id."""
    return batch(of_service("a", span(number, number, start_ms=number)))


def with_store(
    path: Path,
    work: Callable[[DurableStore], Awaitable[_Result]],
    bounds: StoreBounds | None = None,
    clock: Clock | None = None,
    *,
    read_only: bool = False,
) -> _Result:
    """Open the store at `path` for some work and return what comes of it."""

    async def run() -> _Result:
        store = DurableStore.open(path, bounds, clock=clock, read_only=read_only)
        try:
            return await work(store)
        finally:
            await store.aclose()

    return asyncio.run(run())


async def numbers(store: DurableStore) -> list[int]:
    """Return the number of each span that `store` holds, duplicates included."""
    # A busy machine would otherwise end the search before it has seen all.
    query = TraceQuery(limit=100_000, timeout_s=3600.0)
    page = await store.reader.find_traces(query)
    return sorted(
        int.from_bytes(row.span.span_id, "big") for trace in page for row in trace.spans
    )


def write(*given: int) -> Callable[[DurableStore], Awaitable[list[int]]]:
    """Return work that writes `one` of each number and returns all `numbers`."""

    async def work(store: DurableStore) -> list[int]:
        for number in given:
            await store.write(one(number))
        return await numbers(store)

    return work


@contextmanager
def files_at_most(size_bytes: int) -> Iterator[None]:
    """Let writes beyond a file's size fail, perhaps half way, as on a full disk."""
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size_bytes, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
