"""Batches, export outcomes, and the transport and target protocols."""

from dataclasses import dataclass
from enum import Enum, auto
from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from zerostate.telemetry.export.spool_file import SpoolEntry


class Encoded(NamedTuple):
    payload: bytes
    """A serialised ``ExportTraceServiceRequest``."""
    skipped_spans: int = 0
    """Spans that could not be encoded and are not in `payload`."""


class BatchState(Enum):
    QUEUED = auto()
    SPOOLED = auto()
    RECOVERED = auto()
    """On disk, written by an earlier process."""
    SETTLED = auto()


class Batch:
    __slots__ = (
        "body",
        "entry",
        "first_attempt_ns",
        "inflight",
        "number",
        "payload",
        "spans",
        "state",
    )

    def __init__(
        self,
        payload: bytes,
        spans: int,
        number: int,
        entry: "SpoolEntry | None" = None,
    ) -> None:
        self.payload = payload
        self.spans = spans
        self.number = number
        """Sequence number, increasing in the order in which batches were offered."""
        self.entry = entry
        """Spool entry, if the batch was loaded from disk."""
        if entry is None:
            self.state = BatchState.QUEUED
        else:
            self.state = (
                BatchState.RECOVERED if entry.is_recovered else BatchState.SPOOLED
            )
        self.body: bytes | None = None
        """`payload` in wire format, cached on the first attempt."""
        self.first_attempt_ns: int | None = None
        """Monotonic time of the first attempt."""
        self.inflight = False


@dataclass(frozen=True, slots=True)
class ExportSuccess:
    """The receiver accepted the batch, possibly rejecting some spans."""

    rejected_spans: int = 0
    message: str = ""


@dataclass(frozen=True, slots=True)
class RetryableFailure:
    """Transient failure; the same request may succeed later."""

    error_type: str
    """Low-cardinality status or failure kind."""
    message: str = ""
    retry_after_s: float | None = None
    """Delay requested by the receiver."""


@dataclass(frozen=True, slots=True)
class PermanentFailure:
    """Permanent failure; the request must not be retried."""

    error_type: str
    message: str = ""


Outcome = ExportSuccess | RetryableFailure | PermanentFailure


class Transport(Protocol):
    """Protocol for sending batches to a destination. Only `abort` is thread-safe."""

    def prepare(self, payload: bytes) -> bytes:
        """Convert `payload` to the wire format, including compression.

        Raises:
            ValueError: `payload` cannot be converted.
        """

    def send(self, body: bytes, timeout_s: float) -> Outcome:
        """Send `body` once, without retries. Must not raise or overrun `timeout_s`."""

    def abort(self) -> None:
        """Interrupt any `send` in flight and make later ones fail. Thread-safe."""

    def close(self) -> None:
        """Release resources. Idempotent."""

    def detach_after_fork(self) -> None:
        """Release inherited resources in a forked child without affecting the parent.

        The transport is not used afterwards.
        """


class Target(Protocol):
    """Configured address of a destination, and factory for its transport."""

    @property
    def component_type(self) -> str:
        """The exporter's ``otel.component.type`` attribute."""

    @property
    def server(self) -> tuple[str, int]:
        """Host and port, or ("", 0) if not applicable."""

    def open(self) -> Transport:
        """Create a transport that connects lazily.

        Raises:
            ConfigError: A required package or file is missing.
        """


class BatchLimits(Protocol):
    """The subset of ``BatchConfig`` that the pipeline uses."""

    @property
    def max_queue_spans(self) -> int | None:
        """Queue capacity in spans, or None for a limit in bytes."""

    @property
    def max_batch_spans(self) -> int:
        """Spans per export."""

    @property
    def delay_s(self) -> float:
        """Maximum delay before a partial batch is sent."""
