"""Latency of the Overview's and the Errors view's requests: `python benchmarks/overview.py DIR`.

Fills DIR, unless it exists, with copies of the shop's recording: 10 million spans in about
12 hours (`--millions` changes that). A view's requests are sent concurrently, as a browser
sends them, without a socket. Process CPU time is the better guide on a busy machine.

The store is first evaluated like that of a running stack, which takes many minutes the first
time. Each view is then loaded once from a newly opened store, and once from one whose
background tasks have been running, without a viewer. With `--live N`, it is then refreshed N
times. Before each refresh, a simulated clock and the time range advance by 5 s,
and the spans that `--shops` shops export in that time are written to a copy of DIR.
"""

import argparse
import asyncio
import gc
import itertools
import math
import os
import shutil
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import asynccontextmanager
from hashlib import blake2b
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import httpx
import numpy as np
import pyarrow as pa
from starlette.applications import Starlette

from zerostate.stack.api.routes import query_routes
from zerostate.stack.app.incident_evaluator import StoredIncidents
from zerostate.stack.app.stack import _GC_THRESHOLDS
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.incidents.evaluator import INTERVAL_S as EVALUATION_INTERVAL_S
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.incidents.overview import INTERVAL_S
from zerostate.stack.running import RunningSpans
from zerostate.stack.server.cpu_limiter import reduce_switch_interval
from zerostate.stack.store import DurableStore, StoreBounds
from zerostate.stack.store.segments.format.parquet import to_parquet
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.format.table import SpanTable
from zerostate.stack.store.segments.rollups.rollup_codec import EncodedRollups
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.stack.store.segments.write.retention_clock import (
    BootTimeClock,
    RetentionClock,
)
from zerostate.stack.trace_files import latest_time_ns, read_trace_file, shifted
from zerostate.stack.triage.store import TriageStore

RECORDING = Path(__file__).parents[1] / "src/zerostate/cli/trace/example/shop.jsonl.gz"
SEGMENT_COPIES = 6
SEGMENT_NS = 265 * 10**9
HOUR_NS = 3_600 * 10**9
CURRENT_NS = 120 * 10**9

REFRESH_NS = 5 * 10**9
RARE_REFRESHES = 6
"""The overview looks for rare root operations in the last minute at every sixth refresh."""

ERRORS, FINDINGS = "zs/errors?{times}", "zs/findings?{times}"
INCIDENTS = "zs/incidents?{times}"
SEARCH = (
    "v3/trace-summaries?{search}&query.searchDepth=100&query.titles=true&query.traceql="
)
VIEWS = {
    "overview": (
        "zs/services?{times}&step={step}",
        "zs/services?{current}",
        INCIDENTS,
        "zs/tasks?{times}&limit=6",
        SEARCH + "{{kind!=client}}",
        ERRORS,
        FINDINGS + "&incidents=true",
    ),
    "errors": (ERRORS,),
    "findings": (FINDINGS,),
    "incidents": (INCIDENTS,),
}
STARTS = ("restarted", "running")
RANGES = {"1h": (HOUR_NS, "1m"), "all": (None, "10m")}
"""The length of each time range, and the step that the UI chooses for it."""


class SimulatedClock:
    def __init__(self, now_ns: int) -> None:
        self.now_ns = now_ns

    def monotonic_ns(self) -> int:
        return self.now_ns

    def wall_ns(self) -> int:
        return self.now_ns


def fill(path: Path, millions: float) -> None:
    memtable = Memtable()
    with RECORDING.open("rb") as file:
        bodies = [b"".join(portion.batch.payload for portion in read_trace_file(file))]
    memtable.decode(bodies)
    memtable.publish(bodies, range(1, 2))
    shop = memtable.to_segment()
    table = pa.concat_tables([shop.table] * SEGMENT_COPIES).combine_chunks()
    ids = np.frombuffer(table["trace_id"].chunk(0).buffers()[1], np.uint32).reshape(
        -1, 4
    )
    copies = np.repeat(np.arange(SEGMENT_COPIES), len(shop.table))
    labels = shop.labels
    keys = [
        each.values for each in (labels.rest_keys, labels.event_keys, labels.link_keys)
    ]
    path.mkdir(parents=True)
    catalog, files = Catalog(path / "catalog.db"), SegmentFiles(path)
    clock = RetentionClock(BootTimeClock(), None)
    count = -int(-millions * 10**6 // len(table))
    to_now_ns = time.time_ns() - shop.last_start_ns
    for number in range(1, count + 1):
        salt = ((number * SEGMENT_COPIES + copies) * 2_654_435_761).astype(np.uint32)
        buffers = [None, pa.py_buffer((ids ^ salt[:, None]).tobytes())]
        shift_ns = to_now_ns - (count - number) * SEGMENT_NS
        starts = table["start_ns"].to_numpy().astype(np.int64) + shift_ns
        part = table
        for name, values in (
            ("trace_id", pa.Array.from_buffers(pa.binary(16), len(ids), buffers)),
            ("start_ns", pa.array(starts.astype(np.uint64))),
        ):
            index = part.column_names.index(name)
            part = part.set_column(index, part.schema.field(name), values)
        segment = Segment.of(SpanTable(part, *keys))
        contents = to_parquet(segment.table)
        stored = segment.on_disk(number, clock.now().store_ns, contents)
        files.write(stored, contents)
        catalog.replace(
            clock.now(), stored, sums=EncodedRollups.of_spans(segment.table)
        )
    catalog.close()


def exports(now_ns: int, shops: int) -> Iterator[list[bytes]]:
    """Yield the requests of each refresh interval, from shops at different points of the recording."""
    with RECORDING.open("rb") as file:
        portions = [each for each in read_trace_file(file) if each.batch.span_count]
    intervals = defaultdict(list)
    for portion in portions:
        intervals[latest_time_ns(portion) // REFRESH_NS].append(portion)
    first, length = min(intervals), max(intervals) - min(intervals) + 1
    for refresh in itertools.count():
        bodies = []
        for shop in range(shops):
            cycle, position = divmod(refresh + shop * length // shops, length)
            offset_ns = now_ns + (refresh - first - position) * REFRESH_NS
            for portion in intervals[first + position]:
                batch = shifted(portion, offset_ns).batch
                body = batch.payload
                for trace_id in {
                    span.trace_id
                    for resource in batch.resource_spans
                    for scope in resource.scope_spans
                    for span in scope.spans
                }:
                    salted = blake2b(
                        b"%d %d " % (shop, cycle) + trace_id, digest_size=16
                    )
                    body = body.replace(trace_id, salted.digest())
                bodies.append(body)
        yield bodies


async def load(
    client: httpx.AsyncClient, paths: Sequence[str], rare_range: str
) -> list[float]:
    """Return the milliseconds until the first and the complete results, and of CPU time.

    Rare root operations are searched for in `rare_range`, unless it is empty.
    """

    async def fetch(path: str) -> Any:  # JSON
        return (await client.get(f"/api/{path}")).raise_for_status().json()

    async def section(path: str) -> float:
        body = await fetch(path)
        first_s = time.perf_counter()
        query = 'span:parentID = "" %26%26 kind != client'
        for _ in range(2 if rare_range else 0):
            if len(summaries := body.get("summaries", ())) < 100:
                break
            for name in {each.get("rootOperationName") for each in summaries} - {None}:
                query += f' %26%26 name != "{name}"'
            body = await fetch(f"{SEARCH.format(search=rare_range)}{{{query}}}")
        return first_s

    start_s, cpu_s = time.perf_counter(), time.process_time()
    first_s = max(await asyncio.gather(*map(section, paths)))
    times_s = first_s - start_s, time.perf_counter() - start_s
    return [each * 1e3 for each in (*times_s, time.process_time() - cpu_s)]


@asynccontextmanager
async def opened(
    path: Path,
) -> AsyncIterator[tuple[DurableStore, StoredIncidents, SimulatedClock]]:
    """Open a store and its evaluator, at the time of its newest span."""
    # Retention must not delete a store that was filled long ago.
    config = StackConfig(data_dir=path, bounds=StoreBounds(keep_s=10**9))
    store = DurableStore.open(path, config.bounds)
    try:
        clock = SimulatedClock((await store.reader.start_range())[1])
        incidents = StoredIncidents(
            config, store, TriageStore(None), RunningSpans(clock)
        )
        try:
            yield store, incidents, clock
        finally:
            incidents.close()
    finally:
        await store.aclose()


async def evaluate(path: Path) -> None:
    """Do the work of the background tasks. That for the overview ran half an interval ago."""
    async with opened(path) as (_, incidents, clock):
        await incidents.evaluator.catch_up(math.inf)
        await incidents.errors.history.catch_up(math.inf)
        await asyncio.to_thread(incidents.evaluator.stored.erase)
        clock.now_ns -= INTERVAL_S // 2 * 10**9
        await incidents.overview.analyse()


def evaluate_in_process(path: Path) -> None:
    asyncio.run(evaluate(path))


async def run_unwatched(
    store: DurableStore, incidents: StoredIncidents, traffic: Iterator[list[bytes]]
) -> None:
    """Receive spans and run the background tasks, for half an interval of the overview's."""
    await incidents.overview.analyse()
    for elapsed_ns in range(0, INTERVAL_S // 2 * 10**9, REFRESH_NS):
        if elapsed_ns % (EVALUATION_INTERVAL_S * 10**9) == 0:
            await incidents.evaluator.catch_up(math.inf)
            await incidents.errors.history.catch_up(math.inf)
        await asyncio.gather(*map(store.write_protobuf, next(traffic)))
        incidents.evaluator.clock.now_ns += REFRESH_NS


async def measure(
    path: Path, view: str, length: str, start: str, *, live: int, shops: int
) -> None:
    async with opened(path) as (store, incidents, clock):
        first_ns, last_ns = await store.reader.start_range()
        length_ns, step = RANGES[length]
        length_ns = length_ns or last_ns - first_ns
        traffic = exports(last_ns, shops)
        if start == "running":
            await run_unwatched(store, incidents, traffic)

        def search(lookback_ns: int) -> str:
            return "&".join(
                f"query.startTime{name}={np.datetime64(clock.now_ns - ago_ns, 'ns')}Z"
                for name, ago_ns in (("Min", lookback_ns), ("Max", 0))
            )

        def paths() -> list[str]:
            times = f"start={clock.now_ns - length_ns}&end={clock.now_ns}"
            current = f"start={clock.now_ns - CURRENT_NS}&end={clock.now_ns}"
            return [
                each.format(
                    times=times, current=current, search=search(length_ns), step=step
                )
                for each in VIEWS[view]
            ]

        routes = query_routes(
            store.reader,
            clock,
            logs=store.logs,
            errors=incidents.errors,
            finder=IncidentListing(incidents.evaluator),
        )
        app = Starlette(routes=routes)
        async with httpx.AsyncClient(
            transport=httpx.ASGITransport(app), base_url="http://stack"
        ) as client:
            first, complete, cpu = await load(client, paths(), search(length_ns))
            print(
                f"{view}, {length}, first view, {start}: first results {first:,.0f} ms,"
                f" complete {complete:,.0f} ms, CPU {cpu:,.0f} ms",
                flush=True,
            )
            samples, spans, ingest_s = [], 0, 0.0
            for bodies in itertools.islice(traffic, live if start == "running" else 0):
                cpu_s = time.process_time()
                for accepted in await asyncio.gather(
                    *map(store.write_protobuf, bodies)
                ):
                    spans += accepted.span_count
                ingest_s += time.process_time() - cpu_s
                clock.now_ns += REFRESH_NS
                is_due = (len(samples) + 1) % RARE_REFRESHES == 0
                rare_range = search(2 * RARE_REFRESHES * REFRESH_NS) if is_due else ""
                samples.append(await load(client, paths(), rare_range))
        if samples:
            _, complete_ms, cpu_ms = np.array(samples).T
            median, p90, most = np.percentile(complete_ms, (50, 90, 100))
            print(
                f"{view}, {length}, live at {spans / live / 5:,.0f} spans/s: complete"
                f" {median:,.0f} ms (median), {p90:,.0f} (p90), {most:,.0f} (max); CPU per"
                f" refresh {cpu_ms.mean():,.0f} ms, for writes {ingest_s / live * 1e3:,.0f} ms",
                flush=True,
            )


def _link_or_copy(source: str, target: str) -> None:
    (os.link if source.endswith(".parquet") else shutil.copy)(source, target)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--millions", type=float, default=10)
    parser.add_argument(
        "--views", nargs="+", choices=VIEWS, default=["overview", "errors"]
    )
    parser.add_argument("--ranges", nargs="+", choices=RANGES, default=list(RANGES))
    parser.add_argument("--live", type=int, default=0)
    parser.add_argument("--shops", type=int, default=SEGMENT_COPIES)
    arguments = parser.parse_args()
    directory = arguments.directory
    if not directory.exists():
        fill(directory, arguments.millions)
    # As in the server.
    reduce_switch_interval()
    gc.set_threshold(*_GC_THRESHOLDS)
    # In another process, so that the first view still has to load DuckDB.
    with ProcessPoolExecutor(1) as pool:
        pool.submit(evaluate_in_process, directory).result()
    for each in itertools.product(arguments.views, arguments.ranges, STARTS):
        with TemporaryDirectory(dir=directory.parent) as temporary:
            copy = Path(temporary, "store")
            shutil.copytree(directory, copy, copy_function=_link_or_copy)
            asyncio.run(
                measure(copy, *each, live=arguments.live, shops=arguments.shops)
            )
