"""The searches that return a partial result after a deadline, on both stores.

    python -m benchmarks.stack.search_deadlines [--spans 200000]

The contract tests lift these deadlines, so they do not notice a slower search. Here, ClickHouse's
engine (chdb) and the embedded store get the same hour: copies of the recorded shop, and a
tenth as many spans of a service whose failures have no error status.

The deadlines are lifted too, so that a share can exceed 100 %. Each search runs on a newly
opened store, whose caches are empty. If a deadline applies to each step, the longest is reported.
"""

import argparse
import asyncio
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, aclosing, contextmanager
from functools import partial
from itertools import chain, islice
from math import inf
from pathlib import Path
from types import ModuleType
from typing import NamedTuple
from unittest.mock import patch

from benchmarks.stack.failure_search import HOUR_NS, exports
from benchmarks.support.metered_clickhouse import running_engine
from benchmarks.support.workloads import Recording
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.error_groups import search as error_search
from zerostate.stack.gaps import search as gap_search
from zerostate.stack.selection.window import Window
from zerostate.stack.store import DurableStore, Reader
from zerostate.stack.store.clickhouse.store import ClickHouseStore
from zerostate.stack.store.queries.analysis import SqlAnalysis
from zerostate.stack.store.queries.span_samples import SqlSamples
from zerostate.trace_analysis.gaps.kinds import GapKind

LIFTED_S = 300
"""Differs from all other timeouts, and so identifies the steps that get a lifted deadline."""
INSERT_REQUESTS = 200

Store = DurableStore | ClickHouseStore


class Search(NamedTuple):
    """A search, and the names of its deadlines in `module`: for each step, and for the whole."""

    label: str
    run: Callable[[Reader, Window], Awaitable[None]]
    module: ModuleType
    step_deadline: str
    whole_deadline: str = ""


class Times(NamedTuple):
    whole_s: float
    longest_step_s: float


async def search_errors(reader: Reader, window: Window) -> None:
    failures = await error_search.FailureSearch(reader, None).search(window)
    if failures.is_truncated or not failures.causes:
        raise SystemExit("The error groups are incomplete.")


async def search_gaps(reader: Reader, window: Window) -> None:
    search = gap_search.GapSearch(reader, None, window, list(GapKind), time.time_ns())
    if not (await search.gaps(""))["complete"]:
        raise SystemExit("The gaps are incomplete.")


SEARCHES = (
    Search("error groups", search_errors, error_search, "SEARCH_TIMEOUT_S"),
    Search("gaps", search_gaps, gap_search, "_QUERY_TIMEOUT_S", "_SEARCH_TIMEOUT_S"),
)


@contextmanager
def timed_steps(search: Search, reader: Reader) -> Iterator[list[float]]:
    """Lift the deadlines of a search, and yield the durations of the calls that get one."""
    durations_s: list[float] = []

    def timed(
        function: Callable[..., Awaitable[object]],
    ) -> Callable[..., Awaitable[object]]:
        async def call(*arguments: object) -> object:
            started_s = time.perf_counter()
            result = await function(*arguments)
            if getattr(arguments[-1], "timeout_s", arguments[-1]) == LIFTED_S:
                durations_s.append(time.perf_counter() - started_s)
            return result

        return call

    with ExitStack() as patches:
        for name in filter(None, (search.step_deadline, search.whole_deadline)):
            patches.enter_context(patch.object(search.module, name, LIFTED_S))
        for owner, name in (
            (SqlAnalysis, "classes"),
            (SqlSamples, "failed_traces"),
            (type(reader), "find_spans"),
        ):
            step = timed(getattr(owner, name))
            patches.enter_context(patch.object(owner, name, step))
        yield durations_s


async def fill(store: Store, bodies: list[bytes]) -> None:
    remaining = iter(bodies)
    # Concatenated messages are one request, and each request is one insert.
    while group := list(islice(remaining, INSERT_REQUESTS)):
        await store.write_protobuf(b"".join(group))
    if isinstance(store, ClickHouseStore):
        for _ in store.backend.rollups.refresh(is_forced=True):
            pass


async def measure(search: Search, store: Store, end_ns: int) -> Times:
    window = await Window.load(store.reader, (end_ns - HOUR_NS, end_ns))
    with timed_steps(search, store.reader) as steps_s:
        started_s = time.perf_counter()
        await search.run(store.reader, window)
        whole_s = time.perf_counter() - started_s
    if not steps_s:
        raise SystemExit(f"{search.label}: no step got the deadline.")
    return Times(whole_s, max(steps_s))


def report(label: str, embedded_s: float, clickhouse_s: float, limit_s: float) -> None:
    line = f"{label:28}{embedded_s:8.2f} s{clickhouse_s:10.2f} s{clickhouse_s / embedded_s:7.1f}"
    if limit_s:
        line += f"{embedded_s / limit_s:8.0%} and {clickhouse_s / limit_s:.0%} of {limit_s:g} s"
    print(line)


async def compare_stores(openers: list[Callable[[], Store]], span_count: int) -> None:
    end_ns = time.time_ns()
    shop = (body for body, _ in Recording(period_s=3600).requests(span_count))
    bodies = list(chain(shop, exports(span_count // 10, end_ns - HOUR_NS)))
    for open_store in openers:
        async with aclosing(open_store()) as store:
            await fill(store, bodies)
    print(f"{'':28}  embedded  ClickHouse  ratio  shares of the deadline")
    for search in SEARCHES:
        times = []
        for open_store in openers:
            async with aclosing(open_store()) as store:
                times.append(await measure(search, store, end_ns))
        labels = search.label, f"{search.label}, longest step"
        names = search.whole_deadline, search.step_deadline
        for label, name, embedded_s, clickhouse_s in zip(
            labels, names, *times, strict=True
        ):
            limit_s = getattr(search.module, name) if name else 0
            report(label, embedded_s, clickhouse_s, limit_s)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--spans", type=int, default=200_000)
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, running_engine() as engine:
        openers: list[Callable[[], Store]] = [
            partial(DurableStore.open, Path(directory)),
            partial(ClickHouseStore.open, StoreAddress.parse(engine.url), inf),
        ]
        asyncio.run(compare_stores(openers, arguments.spans))


if __name__ == "__main__":
    main()
