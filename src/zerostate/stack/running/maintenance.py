"""Background upkeep of the running spans: reconciliation, expiry and persistence."""

import asyncio
import json
import logging
from base64 import b64decode, b64encode
from collections.abc import Iterable
from pathlib import Path
from typing import Final, final

from zerostate._base.files import remove_durably, replace_atomically
from zerostate._base.platform.files import remove
from zerostate.errors import StoreUnavailableError, ZeroStateError
from zerostate.stack.running.table import RunningSpans, SpanReport
from zerostate.stack.server.periodic import PERIODIC
from zerostate.stack.store import Reader
from zerostate.stack.store.model.records import END_OF_TIME_NS
from zerostate.stack.store.writing.failure_log import FailureLog
from zerostate.trace_analysis.reading.span_state import SpanState
from zerostate.units import NS_PER_S

FILE_NAME: Final = "running-spans.json"
FORMAT_VERSION: Final = 1

SWEEP_INTERVAL_S: Final = 1.0

MAX_LOOKUPS: Final = 25
"""Traces that one sweep looks up in the store."""

MIN_SAVE_INTERVAL_NS: Final = 5 * NS_PER_S
"""Minimum time between saves; a crash of the stack loses the changes of this period."""

REFRESH_INTERVAL_NS: Final = 30 * NS_PER_S
"""Time between saves while only heartbeats arrive."""

ENDED_NS: Final = 60 * NS_PER_S
"""How long an ended span waits for its export, which a tail sampler may delay or drop."""

_log: Final = logging.getLogger(__name__)


@final
class Maintenance:
    """Maintenance of a table, which is restored from `directory` on construction.

    Ingest does not look for the finished spans, since that would tax every request.
    Instead, a span whose heartbeat is late is looked up in the store, with backoff.

    Args:
        keep_s: How long an abandoned span is kept after its last report.
    """

    def __init__(
        self,
        running: RunningSpans,
        stored: Reader,
        directory: Path,
        *,
        keep_s: float,
        is_read_only: bool = False,
    ) -> None:
        self._running = running
        self._stored = stored
        self._path = directory / FILE_NAME
        self._keep_ns = round(keep_s * NS_PER_S)
        self._is_read_only = is_read_only
        self._failure_log = FailureLog("saving running spans")
        self._lock = asyncio.Lock()
        self._restore()
        self._saved_ns = running.clock.wall_ns()
        self._saved_revision = running.revision

    async def run(self) -> None:
        """Sweep until cancelled."""
        await PERIODIC.repeat(
            "running_spans", self.sweep, SWEEP_INTERVAL_S, delay_s=SWEEP_INTERVAL_S
        )

    async def sweep(self) -> None:
        now_ns = self._running.clock.wall_ns()
        due = []
        for entry in self._running:
            keep_ns = ENDED_NS if entry.is_ended else self._keep_ns
            is_running = entry.state(now_ns) is SpanState.RUNNING
            if not is_running and now_ns - entry.seen_ns > keep_ns:
                self._running.remove(entry.key)
            elif entry.check_ns <= now_ns and not entry.is_ended:
                due.append(entry)
        due.sort(key=lambda entry: entry.check_ns)
        for trace_id in list(dict.fromkeys(e.key[0] for e in due))[:MAX_LOOKUPS]:
            await self._reconcile(trace_id, now_ns)
        age_ns = abs(now_ns - self._saved_ns)
        is_changed = self._running.revision != self._saved_revision
        has_news = any(entry.seen_ns > self._saved_ns for entry in self._running)
        if (is_changed and age_ns >= MIN_SAVE_INTERVAL_NS) or (
            has_news and age_ns >= REFRESH_INTERVAL_NS
        ):
            await self.save()

    async def _reconcile(self, trace_id: bytes, now_ns: int) -> None:
        entries = self._running.of_trace(trace_id)
        for entry in entries:
            entry.check_ns = now_ns + max(NS_PER_S, (now_ns - entry.seen_ns) // 2)
        span_ids = [entry.key[1] for entry in entries]
        try:
            rows = await self._stored.trace_part(
                trace_id, span_ids, (0, END_OF_TIME_NS)
            )
        except ZeroStateError:  # the store reports its own failures; retried later
            return
        stored = {row.span.span_id for row in rows}
        self._running.finish(entry.key for entry in entries if entry.key[1] in stored)

    async def erase_deleted(self) -> None:
        """Remove the spans of deleted traces from the table and its file.

        Raises:
            OSError: The file cannot be written.
        """
        for entry in self._running:
            if entry.key[0] in self._running.deleted:
                self._running.remove(entry.key)
        async with self._lock:
            entries = [entry for entry in self._running if not entry.is_ended]
            await asyncio.to_thread(self._write, entries, self._running.clock.wall_ns())
            # A crash during a save leaves this draft behind.
            await asyncio.to_thread(remove_durably, Path(f"{self._path}.new"))

    async def save(self) -> None:
        """Write the table to its file. A failure is logged."""
        if self._is_read_only:
            return
        async with self._lock:
            self._saved_ns = self._running.clock.wall_ns()
            revision = self._running.revision
            entries = [entry for entry in self._running if not entry.is_ended]
            try:
                await asyncio.to_thread(self._write, entries, self._saved_ns)
            except OSError as error:
                self._failure_log.failed(StoreUnavailableError(str(error)))
            else:
                self._saved_revision = revision
                self._failure_log.recovered()

    def _write(self, entries: Iterable[SpanReport], now_ns: int) -> None:
        spans = [
            {
                "traces": b64encode(entry.payload).decode(),
                "elapsed_ns": entry.elapsed_ns,
                "interval_ns": entry.interval_ns,
                "seen_ns": entry.seen_ns,
                "deadline_ns": entry.deadline_ns,
            }
            for entry in entries
        ]
        if not spans:
            remove(self._path)
            return
        document = {"version": FORMAT_VERSION, "saved_ns": now_ns, "spans": spans}
        self._path.parent.mkdir(parents=True, exist_ok=True)
        replace_atomically(self._path, json.dumps(document).encode())

    def _restore(self) -> None:
        try:
            document = json.loads(self._path.read_bytes())
            if document["version"] != FORMAT_VERSION:
                raise ValueError(f"unsupported version {document['version']}")  # noqa: TRY301  # handled like damage
            now_ns = self._running.clock.wall_ns()
            for saved in document["spans"]:
                entry = SpanReport(
                    (b"", b""),
                    b64decode(saved["traces"]),
                    "",
                    int(saved["elapsed_ns"]),
                    int(saved["interval_ns"]),
                    int(saved["seen_ns"]),
                    int(saved["deadline_ns"]),
                )
                row = entry.row(now_ns)
                entry.key = row.span.trace_id, row.span.span_id
                entry.service = row.origin.service_name
                # Heartbeats sent while the stack was down were not missed by the sender.
                if entry.interval_ns and entry.deadline_ns > document["saved_ns"]:
                    entry.deadline_ns = now_ns + entry.timeout_ns
                self._running.report(entry)
        except FileNotFoundError:
            return
        except (OSError, ValueError, TypeError, KeyError, ZeroStateError) as error:
            _log.warning("%s: cannot restore the running spans: %r", self._path, error)
