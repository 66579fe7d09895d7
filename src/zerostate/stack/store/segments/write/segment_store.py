"""The write path for one signal: write-ahead log, memtables and segments.

At most four memtables exist. If flushing falls behind, writers wait for up to 2 seconds
and then receive a retryable error. A request that would wait more than 5 seconds to be
decoded is rejected likewise.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, closing, nullcontext, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from threading import Event
from typing import Any, Final, TypeVar, final

from zerostate.clock import Clock
from zerostate.errors import StoreError, StoreUnavailableError
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.otlp.column_decoder import validate_requests
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.capabilities.journal import Journal
from zerostate.stack.store.contract import WriteStalledError
from zerostate.stack.store.model.records import Accepted
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.compaction import Compactor
from zerostate.stack.store.segments.write.counters import StoreCounters
from zerostate.stack.store.segments.write.manifest import (
    AcknowledgedFile,
    write_acknowledged,
)
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.stack.store.segments.write.recovery import clear_unlisted, recover
from zerostate.stack.store.segments.write.retention_clock import (
    BootTimeClock,
    RetentionClock,
)
from zerostate.stack.store.segments.write.scrub import scrub
from zerostate.stack.store.segments.write.segment_set import SegmentSet
from zerostate.stack.store.segments.write.signal import DATA_POINTS, Signal
from zerostate.stack.store.segments.write.unfinished import split_unfinished
from zerostate.stack.store.writing.group_commit import GroupCommitQueue, Outcome
from zerostate.stack.store.writing.request_dedup import RequestCache
from zerostate.stack.store.writing.span_window import SpanWindow, StoredSpans
from zerostate.units import NS_PER_S

_MAX_GROUP_BYTES: Final = 2 * 1024 * 1024
"""Maximum size of a group commit. Decoding it takes up to 20 ms, which delays its requests
and other threads that need the GIL."""

_LINGER_S: Final = 0.002
_LINGER_BYTES: Final = 128 * 1024
"""Under concurrent load, a group of fewer bytes waits `_LINGER_S` for more requests,
which then share the fixed cost of a commit."""

_SMALL_GROUP_BYTES: Final = 256 * 1024
"""Size below which scanning a group twice costs less than decoding it on its own."""

_MAX_MEMTABLES: Final = 4
"""Maximum number of memtables, including the active one, before writes stall."""

_LARGE_MEMTABLE_BYTES: Final = 32 * 1024 * 1024
"""Request size of a full memtable above which the maximum is two instead."""

_STALL_TIMEOUT_S: Final = 5.0
"""How long a stalled write waits for a seal before it is rejected."""

_MAX_MAINTENANCE_TURNS: Final = 32
"""The parts into which seals may divide a round of maintenance."""

_SEAL_AFTER_NS: Final = 3600 * NS_PER_S
"""Age at which a memtable is sealed even if it is not full. Capped at a tenth of the
retention period, because only segments expire."""

READ_ONLY: Final = "cannot store data: the stack is running with --read-only"

_Result = TypeVar("_Result")

_log: Final = logging.getLogger(__name__)


@final
class SegmentStore:
    """A durable store of spans or log records in one directory.

    A request is acknowledged once it is synced to the write-ahead log (WAL). Concurrent
    requests share a commit. A full memtable is sealed into a segment, and its WAL
    entries are deleted.

    Must be used from a single event loop. One thread writes to the WAL and the
    memtable; another seals and compacts segments.
    """

    def __init__(
        self,
        directory: Path,
        catalog: Catalog,
        signal: Signal,
        bounds: StoreBounds,
        clock: Clock | None = None,
        *,
        journal: Journal | None = None,
        earlier_spans: Callable[[SegmentSet, SegmentFiles], StoredSpans] | None = None,
    ) -> None:
        """Recover the store in `directory`, which the caller must have locked.

        If this fails, the caller must close `catalog`.

        Raises:
            StoreCorruptError: The catalog is damaged.
            StoreUnavailableError: The directory is inaccessible.
        """
        clock = clock or BootTimeClock()
        self.catalog: Final = catalog
        self.files: Final = SegmentFiles(directory.resolve(), clock.monotonic_ns)
        self._counters = StoreCounters()
        known = RequestCache()
        self.segment_set: Final = recover(
            catalog, self.files, bounds, self._counters, known, signal=signal
        )
        self.journal: Final = self.segment_set.attach(journal or Journal())
        self.closing: Final = Event()
        self._time = RetentionClock(clock, catalog.moment())
        self._unlisted = clear_unlisted(
            catalog, self.files, self.segment_set.current, self._time.now().store_ns
        )
        self._first_write_ns = 0
        """The store time of the first write to the active memtable; 0 if it was replayed."""
        self._signal = signal
        self._acknowledged = AcknowledgedFile(self.files.directory)
        earlier = None
        if earlier_spans and self.segment_set.current.segments:
            earlier = earlier_spans(self.segment_set, self.files)
        self._window = SpanWindow(earlier) if signal.has_copies else None
        self._rotations = 0
        self._seen_retired_spans = 0
        self._seen_damaged: frozenset[int] | None = None
        """The damaged segments at the last `_refresh`; None before the first."""
        self._bounds = bounds
        self.compactor: Final = Compactor(
            self.catalog,
            self.files,
            self.segment_set,
            bounds,
            self._time,
            self.closing,
            signal,
        )
        if not catalog.read_only:
            self._record_start()
            if self._window:
                # Before the replayed memtables are sealed.
                self._refresh(self._window)
        self.engine: Final = Engine(
            self.files, spill=not catalog.read_only, has_metrics=signal is DATA_POINTS
        )
        self._writes = GroupCommitQueue(
            self._commit,
            group_bytes=_MAX_GROUP_BYTES,
            concurrency=1,
            known=known,
            linger_s=_LINGER_S,
            linger_bytes=_LINGER_BYTES,
        )
        self._sealing = ThreadPoolExecutor(1, thread_name_prefix="zerostate-seal")

    def _record_start(self) -> None:
        try:
            # The retry of a replayed request is acknowledged without another commit.
            self.catalog.sync_log()
            self.compactor.delete_obsolete_files()
            self.catalog.replace(self._time.now())
            self.compactor.disk_usage.save()
        except StoreUnavailableError as error:
            # Queries work on a full disk, and expiry may free it.
            self.compactor.failures.failed(error)
        self.compactor.write_manifest()
        write_acknowledged(self.files.directory, self.catalog.last_log_id())

    def start(self) -> None:
        """Start background sealing. Until then, the caller may use `compactor` directly."""
        if self.catalog.read_only:
            return
        if self.compactor.failures.error:
            self._sealing.submit(self.compactor.maintain)
        for full in self.segment_set.current.memtables[:-1]:
            self._sealing.submit(self._seal, full)

    @property
    def counters(self) -> StoreCounters:
        version, counters = self.segment_set.current, self._counters
        starts = (
            source.first_start_ns for source in version.readable if source.span_count
        )
        return replace(
            counters,
            spans=sum(source.span_count for source in version.readable),
            segments=len(version.segments),
            segment_bytes=sum(segment.file_bytes for segment in version.segments),
            damaged_segments=len(version.damaged),
            unlisted_segments=self._unlisted + self.compactor.quarantined,
            oldest_ns=min(starts, default=0),
            log_bytes=sum(memtable.body_bytes for memtable in version.memtables),
            retired_spans=self.compactor.retired_spans,
            failed_writes=self._writes.failed,
            repeated_requests=self._writes.repeated,
        )

    async def write(self, body: bytes) -> Accepted:
        """Write the valid records of a request, and return once they are durable.

        Raises:
            OtlpDecodeError: `body` is not a valid export request; nothing was stored.
            StoreUnavailableError: The write failed, or the queue is full.
        """
        if self.catalog.read_only:
            raise StoreUnavailableError(READ_ONLY)
        return await self._writes.write(body)

    async def scrub(self) -> None:
        await asyncio.to_thread(scrub, self.files, self.segment_set, self.closing)

    async def tidy(self) -> None:
        if self.catalog.read_only:
            return
        if not self.closing.is_set():
            await self._writes.run(self._rotate_if_old)
        loop = asyncio.get_running_loop()
        # The last turn does not yield, so that the round also ends under overload.
        for turns_left in reversed(range(_MAX_MAINTENANCE_TURNS)):
            if self.closing.is_set():
                return
            turn = partial(self.compactor.maintain, yields=turns_left > 0)
            if await loop.run_in_executor(self._sealing, turn):
                return

    async def flush(self) -> None:
        """Seal all acknowledged records into segments.

        Raises:
            StoreUnavailableError: A memtable cannot be sealed.
        """
        # Earlier seals go first, so that the number of memtables stays bounded.
        await self.run(lambda: None)
        memtables = await self._writes.run(self._rotate_if_used)
        await self.run(lambda: None)
        if set(memtables) & set(self.segment_set.current.memtables):
            raise StoreUnavailableError(
                f"cannot write a segment in {self.files.directory}; see the stack's log"
            )

    async def run(self, work: Callable[[], _Result]) -> _Result:
        """Run `work` on the sealing thread, after the seals that are queued."""
        if self.closing.is_set():
            raise StoreUnavailableError("the store is closed")
        if error := self.compactor.failures.error:
            # The thread may be retrying a write indefinitely.
            raise StoreUnavailableError(str(error))
        return await asyncio.get_running_loop().run_in_executor(self._sealing, work)

    def submit(self, work: Callable[[], None]) -> None:
        """Queue `work` on the sealing thread, unless the store is closing."""
        with suppress(RuntimeError):
            self._sealing.submit(work)

    async def aclose(self, join_queries: Callable[[], None]) -> None:
        """Finish in-flight writes and close the files.

        Idempotent. Later writes and queries are rejected.

        Args:
            join_queries: Waits for the interrupted queries to finish.
        """
        if self.closing.is_set():
            return
        self.closing.set()
        await self._writes.aclose()
        await asyncio.to_thread(self._close, join_queries)

    def _close(self, join_queries: Callable[[], None]) -> None:
        self._acknowledged.close()
        self._sealing.shutdown()
        self.engine.interrupt()
        join_queries()
        self.engine.close()
        with suppress(StoreUnavailableError):
            self.compactor.delete_obsolete_files()
        try:
            with closing(self.catalog):
                if self.catalog.is_writable:
                    self.catalog.absorb_log_files()
        except StoreError as error:
            # No data is lost: every acknowledged request is already durable.
            _log.warning("%s", error)

    # -- Writer thread

    def _commit(self, bodies: list[bytes]) -> Sequence[Outcome]:
        memtable = self._active_memtable()
        MEMORY.make_room_for_request(len(bodies[0]))
        if not memtable.span_count:
            self._first_write_ns = self._time.now().store_ns
        if self._window:
            self._refresh(self._window)
            if stored := self._commit_undecoded(bodies, memtable, self._window):
                return stored
        try:
            outcomes: Sequence[Outcome] = memtable.decode(bodies)
            accepted = [
                body
                for body, outcome in zip(bodies, outcomes, strict=True)
                if isinstance(outcome, Accepted) and outcome.span_count
            ]
            with self._without_copies(accepted, memtable.staged) as (new, columns):
                memtable.staged = columns
                if new:
                    memtable.publish(new, self._append(new))
        except BaseException:
            memtable.discard_staged()
            raise
        return outcomes

    def _commit_undecoded(
        self, bodies: list[bytes], memtable: Memtable, window: SpanWindow
    ) -> list[Accepted] | None:
        """Commit a small group if all its spans are valid and new; otherwise do nothing."""
        if (
            sum(map(len, bodies)) >= _SMALL_GROUP_BYTES
            or not (valid := validate_requests(bodies))
            or not (hashes := window.hashes_if_new(valid))
        ):
            return None
        memtable.publish_valid(b"".join(bodies), self._append(bodies), len(hashes))
        window.add(hashes)
        return list(map(Accepted, valid.counts))

    def _append(self, entries: list[bytes]) -> range:
        logged = self.catalog.append(entries)
        self._acknowledged.write(logged[-1])
        return logged

    def _without_copies(
        self, bodies: list[bytes], decoded: list[Any]
    ) -> AbstractContextManager[tuple[list[bytes], list[Any]]]:
        if self._window is None:
            return nullcontext((bodies, decoded))
        return self._window.storing(bodies, decoded, self._rotations)

    def _refresh(self, window: SpanWindow) -> None:
        retired, version = self.compactor.retired_spans, self.segment_set.current
        damaged = frozenset(segment.number for segment in version.damaged)
        # Retention deletes the oldest spans, and the window holds the newest.
        has_expired = retired != self._seen_retired_spans and (
            window.added_spans > sum(part.span_count for part in version.readable)
        )
        if has_expired or damaged != self._seen_damaged:
            # A span that was deleted or is unreadable must be accepted again.
            window.reset(
                [part for memtable in version.memtables for part in memtable.columns()]
            )
        self._seen_retired_spans, self._seen_damaged = retired, damaged

    def _active_memtable(self) -> Memtable:
        """Return the active memtable, rotating it first if it is full."""
        memtable = self.segment_set.current.memtables[-1]
        if memtable.is_full(self._bounds):
            disk_error = self.compactor.failures.error
            wait_s = 0 if disk_error or self.closing.is_set() else _STALL_TIMEOUT_S
            is_large = memtable.body_bytes > MEMORY.scaled(_LARGE_MEMTABLE_BYTES)
            limit = 2 if is_large or MEMORY.spare_bytes() < 0 else _MAX_MEMTABLES
            if not self.segment_set.wait_for_capacity(limit, wait_s):
                raise disk_error or WriteStalledError(
                    "write stalled: the processor or the disk cannot keep up"
                )
            return self._rotate()
        return memtable

    def _rotate(self, *, seals_all: bool = False) -> Memtable:
        full, new = self.segment_set.current.memtables[-1], Memtable(self._signal)
        # A file per memtable can be removed as a whole.
        self.catalog.log_files.close_file()
        if self._signal.has_copies and not seals_all:
            full = self._move_unfinished(full, new)
        self.segment_set.add_memtable(new, full)
        self._rotations += 1
        self._sealing.submit(self._seal, full)
        return new

    def _move_unfinished(self, full: Memtable, new: Memtable) -> Memtable:
        """Move the unfinished spans of `full` to `new`, and return what remains of `full`."""
        now_ns = self._time.now().store_ns
        if not (
            split := split_unfinished(full, self._bounds, now_ns, self._max_age_ns)
        ):
            return full
        try:
            logged = self._append([split.body])
        except StoreUnavailableError:
            # On a full disk, the seal must proceed to free space.
            return full
        new.decode([split.body])
        new.publish([split.body], logged)
        new.moved_ns, self._first_write_ns = split.moved_ns, now_ns
        return full.with_only(split.sealed)

    @property
    def _max_age_ns(self) -> float:
        return min(_SEAL_AFTER_NS, self._bounds.keep_s * NS_PER_S / 10)

    def _rotate_if_used(self) -> tuple[Memtable, ...]:
        """Return the memtables that await a seal, after rotating the active one."""
        if self.segment_set.current.memtables[-1].logged:
            self._rotate(seals_all=True)
        return self.segment_set.current.memtables[:-1]

    def _rotate_if_old(self) -> None:
        version = self.segment_set.current
        age_ns = self._time.now().store_ns - self._first_write_ns
        if (
            version.memtables[-1].logged
            and age_ns >= self._max_age_ns
            and len(version.memtables) < _MAX_MEMTABLES
            and not self.compactor.failures.error
        ):
            # Replayed spans have no known age, and every restart would renew their wait.
            self._rotate(seals_all=not self._first_write_ns)

    # -- Sealing thread

    def _seal(self, memtable: Memtable) -> None:
        if self.closing.is_set():
            return
        try:
            self.compactor.seal(memtable)
        except StoreUnavailableError:
            _log.info("seal aborted; %d records remain in the WAL", memtable.span_count)
        except Exception:  # noqa: BLE001 - the executor would swallow it
            # The records remain in the WAL and are replayed at the next start.
            _log.exception("cannot seal a memtable of %d records", memtable.span_count)
