"""Handling of OTLP logs and metrics, which are discarded if no pipeline receives them.

Many SDKs export both by default and would log an error for every rejected export. Such
items are therefore accepted, counted and dropped. The first response to each service
is a partial success that rejects all items and gives the reason. Later responses are
empty, because the Go and JavaScript SDKs and the Collector log every partial success.
"""

import logging
import time
from collections.abc import Callable, Iterable
from copy import copy
from functools import partial
from typing import Final, final

from zerostate.stack.collector.ingest import Ingest
from zerostate.stack.otlp import Signal, SignalName, logs_from_json
from zerostate.stack.otlp.json_codec.metric_json import metrics_from_json
from zerostate.stack.otlp.log_decoder import NO_LOGS
from zerostate.stack.running import RunningIntake
from zerostate.stack.store import LogWriter

MAX_SERVICES: Final = 10_000
"""Maximum number of services to warn. Further services get empty success responses."""

_REMEDIES: Final = {
    "logs": "; to store them, add a logs pipeline with the zerostate exporter to the "
    "--config file (for ClickHouse, see 'Log records' in the manual)",
    "metrics": "; to store them, add a metrics pipeline with the zerostate exporter to "
    "the --config file",
}

_log: Final = logging.getLogger(__name__)


@final
class OtherSignals:
    """Handler for log and metric exports, shared by all receivers."""

    def __init__(self, ingest: Ingest, logs: LogWriter | None = None) -> None:
        self._ingest = ingest
        self._logs = logs
        self._metrics: LogWriter | None = None
        self._warned: set[tuple[SignalName, str]] = set()
        self._counts_stored = True
        self._running: RunningIntake | None = None
        self._redact: Callable[[str], str] = str

    def for_pipelines(
        self,
        logs: LogWriter | None,
        redact: Callable[[str], str],
        running: RunningIntake | None = None,
        metrics: LogWriter | None = None,
    ) -> "OtherSignals":
        """Return a per-receiver view that writes to the `logs` and `metrics` pipelines.

        The pipelines count what is stored, because they may filter or forward records.
        `redact` masks the service names in warnings. `running` takes the heartbeats.
        """
        view = copy(self)
        view._logs, view._redact, view._counts_stored = logs, redact, False  # noqa: SLF001  # same class
        view._running, view._metrics = running, metrics  # noqa: SLF001  # same class
        return view

    async def accept(self, signal: Signal, body: bytes, *, is_json: bool) -> bytes:
        """Store or count the items in `body` and return a response in the same encoding.

        Raises:
            BusyError: The decode queue is full or timed out. Nothing was stored or counted.
            OtlpDecodeError: `body` is not a valid export request for this signal.
            StoreUnavailableError: The store cannot write. The client may retry.
        """
        is_logs = signal.name == "logs"
        writer, running = self._logs if is_logs else self._metrics, self._running
        if not (is_logs and running and running.may_have_heartbeats(body)):
            running = None
        if writer is None and running is None:
            rejected, message = await self._discard(signal, body, is_json=is_json)
            return signal.answer(rejected, message, is_json=is_json)
        malformed: list[str] = []
        request: bytes | None = body
        rejected, message = 0, ""
        if is_json:
            request = await self._ingest.decode(body, _converter(signal, malformed))
            if is_logs and not request and body != b"{}":
                message = NO_LOGS
        if running and request is not None:
            request, rejected, message = await running.take_heartbeats(request)
        if request is not None:
            also_rejected, problem = await (
                self._store(writer, signal, request)
                if writer is not None
                else self._discard(signal, request, is_json=False)
            )
            rejected, message = rejected + also_rejected, message or problem
        message = malformed[0] if malformed else message
        return signal.answer(rejected + len(malformed), message, is_json=is_json)

    async def _discard(
        self, signal: Signal, body: bytes, *, is_json: bool
    ) -> tuple[int, str]:
        counts = await self._ingest.decode(body, partial(signal.count, is_json=is_json))
        items, message = counts.total(), ""
        self._ingest.ledger.leave_unstored(signal.name, items)
        if self._warn_once(signal.name, counts):
            message = (
                f"{signal.name} are not stored by this server (reported once); "
                f"set OTEL_{signal.name.upper()}_EXPORTER=none to stop sending them"
            )
        return items, message

    async def _store(
        self, writer: LogWriter, signal: Signal, body: bytes
    ) -> tuple[int, str]:
        """Store a protobuf request, and return the rejected count and a message for the client."""
        accepted = await self._ingest.write(writer, body, signal.name)
        if signal.name == "logs" and self._counts_stored and not accepted.is_repeated:
            self._ingest.ledger.store_logs(accepted.span_count)
        return accepted.rejected_spans, accepted.rejected_because

    def _warn_once(self, signal: SignalName, services: Iterable[str]) -> bool:
        """Log a warning once per service, and return whether any warning was logged."""
        new = {(signal, service) for service in services} - self._warned
        if not new or len(self._warned) >= MAX_SERVICES:
            return False
        self._warned |= new
        for _, service in sorted(new):
            advice = _REMEDIES[signal]
            _log.warning(
                "service %s exports %s, which are dropped%s",
                self._redact(service),
                signal,
                advice,
            )
        return True


def _converter(signal: Signal, rejected: list[str]) -> Callable[[bytes], bytes]:
    """Return the conversion from JSON to protobuf, which appends its reasons to `rejected`."""
    if signal.name == "logs":
        return partial(logs_from_json, observed_ns=time.time_ns(), rejected=rejected)
    return partial(metrics_from_json, rejected=rejected)
