"""Helpers for tests that use a small embedded store."""

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

import pytest

from kit.stack.spans import batch, of_service, span
from zerostate.clock import Clock
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.store import DurableStore, TraceQuery

_Result = TypeVar("_Result")

FOUR_SPAN_SEGMENTS = StoreBounds(generation_spans=4)


def one(number: int) -> TraceBatch:
    """Return a single-span trace whose trace id and span id are `number`."""
    return batch(of_service("a", span(number, number, start_ms=number)))


def with_store(
    path: Path,
    work: Callable[[DurableStore], Awaitable[_Result]],
    bounds: StoreBounds | None = None,
    clock: Clock | None = None,
    *,
    read_only: bool = False,
) -> _Result:
    """Open the store at `path`, run `work` on it, close it, and return the result."""

    async def run() -> _Result:
        store = DurableStore.open(path, bounds, clock=clock, read_only=read_only)
        try:
            return await work(store)
        finally:
            await store.aclose()

    return asyncio.run(run())


async def numbers(store: DurableStore) -> list[int]:
    """Return the ids of all stored spans as sorted integers, including duplicates."""
    # A long timeout, so that a loaded machine does not cause partial results.
    query = TraceQuery(limit=100_000, timeout_s=3600.0)
    page = await store.reader.find_traces(query)
    return sorted(
        int.from_bytes(row.span.span_id, "big") for trace in page for row in trace.spans
    )


def write(*ids: int) -> Callable[[DurableStore], Awaitable[list[int]]]:
    """Return a callback that writes a trace per id, and returns all stored span ids."""

    async def work(store: DurableStore) -> list[int]:
        for number in ids:
            await store.write(one(number))
        return await numbers(store)

    return work


@contextmanager
def file_size_limit(size_bytes: int) -> Iterator[None]:
    """Simulate a full disk by limiting the file size. Writes may be partial."""
    resource = pytest.importorskip("resource", reason="needs RLIMIT_FSIZE")
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (size_bytes, hard))
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
