"""What keeps requests for good: a log, and segments that it becomes, of spans or log records."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from threading import Event
from typing import Final, final

from zerostate.clock import Clock
from zerostate.errors import StoreError, StoreUnavailableError
from zerostate.stack.config.bounds import StoreBounds
from zerostate.stack.store.group_commit import GroupedWrites, Outcome
from zerostate.stack.store.records import Accepted
from zerostate.stack.store.request_dedup import KnownRequests
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.compaction import Upkeep
from zerostate.stack.store.segments.write.counters import StoreCounters
from zerostate.stack.store.segments.write.manifest import write_acknowledged
from zerostate.stack.store.segments.write.memtable import Recent
from zerostate.stack.store.segments.write.recovery import clear_unlisted, read_back
from zerostate.stack.store.segments.write.retention_clock import MachineClock, StoreTime
from zerostate.stack.store.segments.write.scrub import scrub
from zerostate.stack.store.segments.write.signal import Contents
from zerostate.units import NS_PER_S

_MAX_GROUP_BYTES: Final = 2 * 1024 * 1024
"""Bodies logged and decoded in one go: some 20 ms of work, which the last of them and
whoever needs Python meanwhile wait for."""

_MAX_UNSEALED: Final = 4
"""Tables in memory, all but one of them full. When there are as many, senders wait."""

_ROOM_TIMEOUT_S: Final = 2.0
"""How long senders wait for a segment to be written before they are turned away."""

_SEAL_AFTER_NS: Final = 3600 * NS_PER_S
"""Age at which what came becomes a segment, however little it is; a tenth of the
retention time if that is less, because only segments expire."""

READ_ONLY: Final = "the stack runs with --read-only and stores nothing"

_log: Final = logging.getLogger(__name__)


@final
class SegmentStore:
    """Keeps what it acknowledged in one directory.

    A request is acknowledged after its body is in the log and the disk has confirmed
    it; one transaction serves all that came while the one before it ran. When enough
    is together, it becomes a segment, and the log lets go of it.

    For one event loop. One thread adds to the log and to the table in memory, another
    makes segments and tends them.
    """

    def __init__(
        self,
        directory: Path,
        catalog: Catalog,
        contents: Contents,
        bounds: StoreBounds,
        clock: Clock | None = None,
    ) -> None:
        """Read back what the directory holds, which this process alone must use.

        `catalog` is the one there, and the caller's to close if this fails.

        Raises:
            StoreCorruptError: Something is damaged.
            StoreUnavailableError: The directory cannot be used.
        """
        clock = clock or MachineClock()
        self.catalog: Final = catalog
        self.files: Final = SegmentFiles(directory.resolve(), clock.monotonic_ns)
        self._counted = StoreCounters()
        known = KnownRequests()
        self.holdings: Final = read_back(
            catalog, self.files, bounds, self._counted, known, contents=contents
        )
        self.closing: Final = Event()
        self._time = StoreTime(clock, catalog.moment())
        self._unlisted = clear_unlisted(
            catalog, self.files, self.holdings.now, self._time.now().store_ns
        )
        self._begun_ns = 0
        """When the first came of what is added to now."""
        self._contents = contents
        self._bounds = bounds
        self.upkeep: Final = Upkeep(
            self.catalog,
            self.files,
            self.holdings,
            bounds,
            self._time,
            self.closing,
            contents,
        )
        if not catalog.read_only:
            self._record_start()
        self.engine: Final = Engine(self.files, spill=not catalog.read_only)
        self._writes = GroupedWrites(
            self._commit, group_bytes=_MAX_GROUP_BYTES, at_once=1, known=known
        )
        self._sealing = ThreadPoolExecutor(1, thread_name_prefix="zerostate-seal")

    def _record_start(self) -> None:
        try:
            self.catalog.replace(self._time.now())
        except StoreUnavailableError as error:
            # Queries work on a full disk, and expiry may free it.
            self.upkeep.trouble.met(error)
        self.upkeep.write_manifest()
        write_acknowledged(self.files.directory, self.catalog.last_log_id())

    def start(self) -> None:
        """Begin to make segments; until then, `upkeep` is the caller's to use."""
        if self.catalog.read_only:
            return
        if self.upkeep.trouble.error:
            self._sealing.submit(self.upkeep.tend)
        for full in self.holdings.now.unsealed[:-1]:
            self._sealing.submit(self._seal, full)

    @property
    def counters(self) -> StoreCounters:
        """What is held, and what happened."""
        held, counted = self.holdings.now, self._counted
        starts = (one.first_start_ns for one in held.readable if one.span_count)
        return replace(
            counted,
            spans=sum(one.span_count for one in held.readable),
            segments=len(held.segments),
            segment_bytes=sum(one.file_bytes for one in held.segments),
            damaged_segments=len(held.damaged),
            unlisted_segments=self._unlisted + self.upkeep.quarantined,
            oldest_ns=min(starts, default=0),
            log_bytes=sum(one.body_bytes for one in held.unsealed),
            retired_spans=self.upkeep.retired_spans,
            failed_writes=self._writes.failed,
            repeated_requests=self._writes.repeated,
        )

    async def write(self, body: bytes) -> Accepted:
        """Return once what can be taken of a request is durable.

        Raises:
            OtlpDecodeError: It is no request; nothing was stored.
            StoreUnavailableError: It cannot be stored now, or too much waits.
        """
        if self.catalog.read_only:
            raise StoreUnavailableError(READ_ONLY)
        return await self._writes.write(body)

    async def scrub(self) -> None:
        """Verify the checksums of the segments that are due."""
        await asyncio.to_thread(scrub, self.files, self.holdings, self.closing)

    async def tidy(self) -> None:
        """Expire and merge segments, and return when it is done."""
        if self.catalog.read_only:
            return
        if not self.closing.is_set():
            await self._writes.run(self._begin_next_if_old)
        if not self.closing.is_set():
            await asyncio.get_running_loop().run_in_executor(
                self._sealing, self.upkeep.tend
            )

    def submit(self, work: Callable[[], None]) -> None:
        """Let `work` be done between the segments, unless the store closes."""
        with suppress(RuntimeError):
            self._sealing.submit(work)

    async def aclose(self, answered: Callable[[], None]) -> None:
        """Finish the writes under way and close the files.

        May be called again. Later writes are refused, and so are later questions.

        Args:
            answered: Waits for questions under way, which have been interrupted.
        """
        if self.closing.is_set():
            return
        self.closing.set()
        await self._writes.aclose()
        await asyncio.to_thread(self._close, answered)

    def _close(self, answered: Callable[[], None]) -> None:
        self._sealing.shutdown()
        self.engine.interrupt()
        answered()
        self.engine.close()
        with suppress(StoreUnavailableError):
            self.upkeep.remove_forgotten()
        try:
            self.catalog.close()
        except StoreError as error:
            # Every acknowledged request was on disk when it was acknowledged.
            _log.warning("%s", error)

    # -- On the thread of the log

    def _commit(self, bodies: list[bytes]) -> Sequence[Outcome]:
        recent = self._open_recent()
        try:
            outcomes: Sequence[Outcome] = recent.decode(bodies)
            kept = [
                body
                for body, outcome in zip(bodies, outcomes, strict=True)
                if isinstance(outcome, Accepted) and outcome.span_count
            ]
            if kept:
                if not recent.span_count:
                    self._begun_ns = self._time.now().store_ns
                logged = self.catalog.append(kept)
                write_acknowledged(self.files.directory, logged[-1])
                recent.publish(kept, logged)
        except BaseException:
            recent.forget_unpublished()
            raise
        return outcomes

    def _open_recent(self) -> Recent:
        """Return where the next requests go; begin it when the one before it is full."""
        recent = self.holdings.now.unsealed[-1]
        if recent.is_full(self._bounds):
            refused = self.upkeep.trouble.error
            wait_s = 0 if refused or self.closing.is_set() else _ROOM_TIMEOUT_S
            if not self.holdings.wait_for_room(_MAX_UNSEALED, wait_s):
                raise refused or StoreUnavailableError("the disk does not keep up")
            return self._begin_next()
        return recent

    def _begin_next(self) -> Recent:
        full, new = self.holdings.now.unsealed[-1], Recent(self._contents)
        self.holdings.begin(new)
        self._sealing.submit(self._seal, full)
        return new

    def _begin_next_if_old(self) -> None:
        held = self.holdings.now
        age_ns = self._time.now().store_ns - self._begun_ns
        if (
            held.unsealed[-1].span_count
            and age_ns >= min(_SEAL_AFTER_NS, self._bounds.keep_s * NS_PER_S / 10)
            and len(held.unsealed) < _MAX_UNSEALED
            and not self.upkeep.trouble.error
        ):
            self._begin_next()

    # -- On the thread of the segments

    def _seal(self, recent: Recent) -> None:
        if self.closing.is_set():
            return
        try:
            self.upkeep.seal(recent)
        except StoreUnavailableError:
            _log.info("%d of the newest stay in the log", recent.span_count)
        except Exception:  # noqa: BLE001 - a thread's top: nobody else would hear of it
            # The log still has them, and the next start decodes them again.
            _log.exception("cannot make a segment of %d", recent.span_count)
