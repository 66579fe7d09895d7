"""Encoding and delivery of heartbeats: OTLP log records that carry a running span.

The encoding is that of G-Research's partial span collector.
"""

from base64 import b64encode
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from logging import Logger
from struct import Struct
from typing import Final, final

from zerostate.clock import Clock
from zerostate.errors import ConfigError
from zerostate.telemetry.export.batch import Encoded, ExportSuccess, RetryableFailure
from zerostate.telemetry.export.destination import DestinationConfig
from zerostate.telemetry.export.ledger import SpanLedger
from zerostate.telemetry.export.pipeline import ExportPipeline
from zerostate.telemetry.export.retry import RetryConfig
from zerostate.telemetry.recorder.wire import any_value, delimited, key_values
from zerostate.units import NS_PER_S

PROBE: Final = delimited(
    b"\x0a",
    delimited(b"\x0a", key_values(b"\x0a", {"zerostate.probe": "running_spans"})),
)
"""An ``ExportLogsServiceRequest`` without records, so no receiver stores anything."""

PROBE_RESPONSE: Final = "zerostate: running spans are supported"
"""The ``partial_success`` message with which a ZeroState stack responds to `PROBE`."""

PROBE_TIMEOUT_S: Final = 2.0
"""Short, because a probe delays the heartbeats of the other destinations."""

REPROBE_UNREACHABLE_S: Final = 5
REPROBE_UNSUPPORTED_S: Final = 600
"""Delay before a receiver that is not a stack is probed again; it may be replaced."""

EXIT_TIMEOUT_S: Final = 1.0
"""Maximum time that heartbeats may delay a shutdown or the exit of the process."""

_NO_RETRIES: Final = RetryConfig(initial_s=0.5, max_s=0.5, max_elapsed_s=0)
"""The next heartbeat supersedes a lost one."""

_INFO: Final = b"\x10\x09"
_SCOPE: Final = delimited(b"\x0a", delimited(b"\x0a", b"zerostate.running"))
_pack_time: Final = Struct("<BQ").pack


@dataclass(frozen=True, slots=True)
class _Limits:
    max_queue_spans: int = 4096
    max_batch_spans: int = 512
    delay_s: float = 60.0
    """Irrelevant: `HeartbeatSender.send` flushes."""


def encode_heartbeat(
    traces: bytes, time_ns: int, interval_s: float, *, is_ended: bool = False
) -> bytes:
    """Encode a serialised ``TracesData`` as a ``ScopeLogs.log_records`` field."""
    attributes = {
        "partial.event": "stop" if is_ended else "heartbeat",
        "partial.frequency": f"{round(interval_s * 1000)}ms",
        "partial.body.type": "proto",
    }
    body = delimited(b"\x2a", any_value(b64encode(traces).decode("ascii")))
    return delimited(
        b"\x12",
        _pack_time(0x09, time_ns) + _INFO + body + key_values(b"\x32", attributes),
    )


@final
class HeartbeatSender:
    """Sender of heartbeats to one logs destination. Connects on first use.

    Args:
        resource: Returns the encoded ``ResourceLogs.resource`` field.
        is_forced: Send without probing whether the receiver is a ZeroState stack.
    """

    def __init__(
        self,
        destination: DestinationConfig,
        resource: Callable[[], bytes],
        clock: Clock,
        logger: Logger,
        *,
        is_forced: bool,
    ) -> None:
        self._destination = replace(destination, retry=_NO_RETRIES, spool=None)
        self._resource = resource
        self._clock = clock
        self._logger = logger
        self._is_forced = is_forced
        self._next_probe_ns = 0
        self._ledger = SpanLedger("heartbeats")
        self._pipeline: ExportPipeline[bytes] | None = None

    def is_enabled(self) -> bool:
        """Return whether the receiver accepts heartbeats, probing it if that is due."""
        now_ns = self._clock.monotonic_ns()
        if self._pipeline is None and now_ns >= self._next_probe_ns:
            try:
                delay_s = 0 if self._is_forced else self._probe()
                if not delay_s:
                    self._pipeline = ExportPipeline(
                        self._encode,
                        [self._destination],
                        _Limits(),
                        self._ledger,
                        self._logger,
                        exit_timeout_s=EXIT_TIMEOUT_S,
                    )
            except ConfigError:  # such as a deleted certificate; span export reports it
                delay_s = REPROBE_UNSUPPORTED_S
            self._next_probe_ns = now_ns + delay_s * NS_PER_S
        return self._pipeline is not None

    def _probe(self) -> int:
        """Return 0 if the receiver is a stack, or the seconds until the next probe."""
        transport = self._destination.target.open()
        try:
            outcome = transport.send(transport.prepare(PROBE), PROBE_TIMEOUT_S)
        finally:
            transport.close()
        if isinstance(outcome, RetryableFailure):
            return REPROBE_UNREACHABLE_S
        if isinstance(outcome, ExportSuccess) and outcome.message == PROBE_RESPONSE:
            return 0
        return REPROBE_UNSUPPORTED_S

    def send(self, records: Sequence[bytes]) -> None:
        """Queue results of `encode_heartbeat` for immediate delivery, if enabled."""
        if self._pipeline is None:
            return
        for record in records:
            self._ledger.started()
            self._ledger.ended()
            self._pipeline.put(record)
        self._pipeline.force_flush(0)

    def shutdown(self, timeout_s: float) -> None:
        if self._pipeline is not None:
            self._pipeline.shutdown(min(timeout_s, EXIT_TIMEOUT_S))

    def _encode(self, records: Sequence[bytes]) -> Encoded:
        scope_logs = delimited(b"\x12", b"".join((_SCOPE, *records)))
        return Encoded(delimited(b"\x0a", self._resource() + scope_logs))
