"""Logs, which are stored, and metrics, which many SDKs send by default and nothing stores.

To refuse metrics would make these SDKs log an error after each export, for as long as the
service runs. So they are taken, counted and dropped, and each service is told so once: its
first answer names everything as rejected, and the reason. Later answers are bare, for
whoever reads more than the status (Go's and JavaScript's SDKs, the Collector) logs each
one that says something. Logs are treated like that where there is no place for them.
"""

import logging
import time
from collections.abc import Callable, Iterable
from copy import copy
from functools import partial
from typing import Final, final

from zerostate.errors import OtlpDecodeError, StoreUnavailableError
from zerostate.stack.collector.ingest import Ingest
from zerostate.stack.otlp import Signal, SignalName, logs_from_json
from zerostate.stack.otlp.log_decoder import NO_LOGS, with_arrival_time
from zerostate.stack.store import LogWriter

MAX_SERVICES: Final = 10_000
"""Services remembered as told; from then on, new ones hear bare successes."""

_KEEPING: Final = {
    "logs": "; to keep them, add a pipeline logs with the exporter zerostate to the file "
    "for --config (docs/logs.md says what to do with ClickHouse)"
}
"""What to do for signals that a stack can keep."""

_log: Final = logging.getLogger(__name__)


@final
class OtherSignals:
    """Takes what is no trace. Shared by all receivers."""

    def __init__(self, ingest: Ingest, logs: LogWriter | None = None) -> None:
        """Decode and count where `ingest` does, and keep log records in `logs`."""
        self._ingest = ingest
        self._logs = logs
        self._told: set[tuple[SignalName, str]] = set()
        self._counts_stored = True
        self._redact: Callable[[str], str] = str

    def for_pipelines(
        self, logs: LogWriter | None, redact: Callable[[str], str]
    ) -> "OtherSignals":
        """Return a view for one receiver, whose log records go to the pipelines `logs`.

        The pipelines count what is stored, because they may filter or forward records.
        `redact` masks the service names in warnings.
        """
        view = copy(self)
        view._logs, view._redact, view._counts_stored = logs, redact, False  # noqa: SLF001  # same class
        return view

    async def accept(self, signal: Signal, body: bytes, *, is_json: bool) -> bytes:
        """Store what is in `body`, or count it, and return the answer in its encoding.

        Raises:
            BusyError: Others went first for too long; nothing was stored or counted.
            OtlpDecodeError: `body` is no export request of this signal.
            StoreUnavailableError: It cannot be stored now; the sender may try again.
        """
        if signal.name == "logs" and self._logs is not None:
            rejected, message = await self._store(self._logs, body, is_json=is_json)
            return signal.answer(rejected, message, is_json=is_json)
        counts = await self._ingest.decode(body, partial(signal.count, is_json=is_json))
        items, message = counts.total(), ""
        self._ingest.ledger.leave_unstored(signal.name, items)
        if self._tell(signal.name, counts):
            message = (
                f"{signal.name} are not stored here; this is said once "
                f"(OTEL_{signal.name.upper()}_EXPORTER=none stops sending them)"
            )
        return signal.answer(items, message, is_json=is_json)

    async def _store(
        self, logs: LogWriter, body: bytes, *, is_json: bool
    ) -> tuple[int, str]:
        """Store log records; return how many cannot be, and what their sender should know."""
        ledger = self._ingest.ledger
        problem = ""
        if is_json:
            decode = partial(logs_from_json, observed_ns=time.time_ns())
            given, body = body, await self._ingest.decode(body, decode)
            problem = "" if body or given == b"{}" else NO_LOGS
        else:
            stamp = partial(with_arrival_time, arrival_ns=time.time_ns())
            body = await self._ingest.decode(body, stamp)
        try:
            accepted = await logs.write_protobuf(body)
        except OtlpDecodeError:
            ledger.refuse("malformed")
            raise
        except StoreUnavailableError:
            ledger.refuse("store_unavailable")
            raise
        if self._counts_stored and not accepted.is_repeated:
            ledger.store_logs(accepted.span_count)
        return accepted.rejected_spans, accepted.rejected_because or problem

    def _tell(self, signal: SignalName, services: Iterable[str]) -> bool:
        """Return whether a service is new, after logging those that are."""
        new = {(signal, service) for service in services} - self._told
        if not new or len(self._told) >= MAX_SERVICES:
            return False
        self._told |= new
        for _, service in sorted(new):
            advice = _KEEPING.get(signal, "")
            _log.warning(
                "%s sends %s, which are dropped%s",
                self._redact(service),
                signal,
                advice,
            )
        return True
