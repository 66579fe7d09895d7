"""An incident evaluator on a real store, driven by a fake clock."""

import asyncio
import sqlite3
import zlib
from contextlib import asynccontextmanager, closing
from math import inf
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple
from unittest.mock import patch

from kit.stack.shared_duckdb import open_sharing_duckdb
from kit.stack.spans import T0_NS
from zerostate.stack.analyses import Analyses
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.database import INCIDENTS_FILE, Database
from zerostate.stack.derived.sources import Journals, Sources
from zerostate.stack.store import DurableStore
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.stack.store.capabilities.journal import Journal
from zerostate.stack.triage.store import TriageStore


class Clock:
    """A clock whose `now_s` counts from `T0_NS`."""

    def __init__(self, now_s=0):
        self.now_s = now_s

    def wall_ns(self):
        return T0_NS + round(self.now_s * 10**9)

    monotonic_ns = wall_ns


def analyses_of(store, clock, directory=None, retention=None, triage=None):
    """Return the analyses of a store. Without a directory, they stay in memory."""
    triage = triage or TriageStore(directory)
    sources = Sources(
        samples=store.reader.samples,
        analysis=store.reader.analysis,
        triage=triage,
        logs=store.logs,
        metrics=store.metrics,
        journals=Journals.of(store) if isinstance(store, DurableStore) else None,
    )
    data = DerivedData(sources, clock, Database(directory), retention)
    return Analyses(store.reader, data)


class Watched:
    """A store and its evaluator. Times are in seconds from `T0_NS`."""

    def __init__(self, store, directory, retention):
        self.store, self.directory, self.clock = store, directory, Clock()
        self._retention = retention
        self.analyses = analyses_of(store, self.clock, directory, retention)
        self.listing = self.analyses.incidents

    def restart(self):
        """Replace the evaluator with one that has only the stored state."""
        self.analyses.data.close()
        self.analyses = analyses_of(
            self.store, self.clock, self.directory, self._retention
        )
        self.listing = self.analyses.incidents

    async def body(self, now_s=None, first_s=-(10**6), last_s=10**7, **filters):
        """Move the clock, evaluate, and return the response for a range."""
        self.clock.now_s = self.clock.now_s if now_s is None else now_s
        evaluator = self.listing.evaluator
        assert await evaluator.catch_up(inf), evaluator.health.problem
        times = (T0_NS + round(each * 10**9) for each in (first_s, last_s))
        return await self.listing.incidents(tuple(times), **filters)

    async def incidents(self, now_s=None, **options):
        """Return the incidents by start."""
        return by_start(await self.body(now_s, **options))


@asynccontextmanager
async def watched(*batches, retention=None, **bounds):
    """Yield a `Watched` in a temporary directory that holds the batches."""
    with TemporaryDirectory() as directory:
        store = open_sharing_duckdb(Path(directory), StoreBounds(**bounds))
        stack = Watched(store, Path(directory), retention)
        try:
            for each in batches:
                await store.write(each)
            yield stack
        finally:
            stack.analyses.data.close()
            await store.aclose()


async def erase(stack, traces=(), logs=()):
    """Delete telemetry from the store."""
    deletion = Deletion(KeySet(traces), KeySet(logs))
    await stack.store.eraser.locate(deletion)
    await stack.store.eraser.erase(deletion)


async def expire(stack, traces=(), logs=()):
    """Remove telemetry as retention does, although it shares a segment with other records."""

    def note_expiry(journal, times_ns):
        if len(times_ns):
            journal.note_expiry(int(times_ns.min()), int(times_ns.max()))

    with patch.object(Journal, "note_deletion", note_expiry):
        await erase(stack, traces, logs)


def stored(stack):
    """Return the decompressed contents of the database."""
    with closing(sqlite3.connect(stack.directory / INCIDENTS_FILE)) as connection:
        rows = connection.execute(
            "select content from facts union all select content from summaries"
            " union all select content from digests"
        ).fetchall()
        names = connection.execute("select name from presence_hours").fetchall()
    return b"".join(zlib.decompress(each) for (each,) in rows) + repr(names).encode()


def body_of(*batches, now_s, logs=(), metrics=()):
    """Return the response for imported batches and export requests of logs and metrics."""

    async def run():
        async with watched(*batches) as stack:
            for each in logs:
                await stack.store.logs.write_protobuf(each)
            for each in metrics:
                await stack.store.metrics.write_protobuf(each)
            return await stack.body(now_s)

    return asyncio.run(run())


def incidents_of(*batches, now_s):
    """Return the incidents of imported batches, by start."""
    return by_start(body_of(*batches, now_s=now_s))


def by_start(body):
    return sorted(body["incidents"], key=lambda each: int(each["startTimeUnixNano"]))


def without_ids(incidents):
    """Drop the ids, which depend on what an incident looked like when it was first found."""
    return [
        each | {"id": "", "hold": each.get("hold", {}) | {"incident": ""}}
        for each in incidents
    ]


def seconds(time_ns):
    """Convert a time of the API to the nearest second from `T0_NS`, or return None."""
    return time_ns and round((int(time_ns) - T0_NS) / 10**9)


def causes(incident):
    return [each["name"] for each in incident["causes"]]


def mechanism(incident):
    return incident["mechanism"] and incident["mechanism"]["kind"]


class Brief(NamedTuple):
    """The main facts of an incident. `end_s` is None while it is ongoing."""

    cause: str
    status: str
    start_s: int
    end_s: int | None
    affected: int
    failed: int


def brief(incident):
    return Brief(
        causes(incident)[0],
        incident["status"],
        seconds(incident["startTimeUnixNano"]),
        seconds(incident["endTimeUnixNano"]),
        incident["affectedRequests"],
        incident["failedRequests"],
    )


def briefs(incidents):
    return [brief(each) for each in incidents]
