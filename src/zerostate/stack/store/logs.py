"""Log records as a store gives them out, and how they are asked for."""

from dataclasses import dataclass
from typing import Protocol, TypeAlias

from zerostate.stack.otlp.log_model import LogRecord
from zerostate.stack.store.records import (
    DEFAULT_SEARCH_TRACES,
    DEFAULT_TIMEOUT_S,
    END_OF_TIME_NS,
    Accepted,
    SpanOrigin,
)
from zerostate.stack.traceql.tags import TagCondition


@dataclass(frozen=True, slots=True)
class StoredLog:
    """A log record and where it came from."""

    record: LogRecord
    origin: SpanOrigin


@dataclass(frozen=True, slots=True, kw_only=True)
class LogQuery:
    """Which log records to find: those that meet every condition.

    Attributes:
        service: Its resource's service name; None for any.
        severity_min: The lowest severity; 0 for any, unknown ones included.
        words: Texts that must be in its body, in any case.
        tags: Conditions on attributes of it, its resource or its scope.
        trace_id: The trace that it belongs to; empty for any, or none.
        span_id: The span, likewise.
        start_ns: The earliest time, inclusive.
        end_ns: The latest, inclusive.
        limit: The most records to return, at least 1.
        after: Where the page before this one ended: see `LogPage.after`.
        oldest_first: The order; else the newest come first.
        timeout_s: Seconds after which what was found by then is returned.
    """

    service: str | None = None
    severity_min: int = 0
    words: tuple[str, ...] = ()
    tags: tuple[TagCondition, ...] = ()
    trace_id: bytes = b""
    span_id: bytes = b""
    start_ns: int = 0
    end_ns: int = END_OF_TIME_NS
    limit: int = DEFAULT_SEARCH_TRACES
    after: tuple[int, int] | None = None
    oldest_first: bool = False
    timeout_s: float = DEFAULT_TIMEOUT_S


@dataclass(frozen=True, slots=True)
class LogPage:
    """Some of the log records that a query describes.

    Attributes:
        logs: They, in the order asked for.
        after: Where this page ended, if there may be more: the time of the last record,
            and how many of that time came before the next page.
        is_partial: The time for the query ran out, and there may be more, nearer ones
            among them.
    """

    logs: tuple[StoredLog, ...]
    after: tuple[int, int] | None = None
    is_partial: bool = False


LogVolume: TypeAlias = dict[int, dict[int, int]]
"""Numbers of log records, by the place of their severity among `SEVERITIES`, from 1 on (0 for
none), and by step."""


class LogWriter(Protocol):
    """Keeps log records."""

    async def write_protobuf(self, body: bytes) -> Accepted:
        """Store the records of an ``ExportLogsServiceRequest``, as `Writer.write` does.

        Raises:
            OtlpDecodeError: `body` is no such request; nothing was stored.
            StoreUnavailableError: They cannot be stored now.
        """


class LogReader(Protocol):
    """Finds log records. Its methods raise StoreUnavailableError if it cannot now."""

    async def find(self, query: LogQuery) -> LogPage:
        """Return the records that `query` describes."""

    async def volume(self, query: LogQuery, step_ns: int) -> LogVolume:
        """Return how many records meet a query, in steps from `LogQuery.start_ns` on.

        Where many attributes are in use, MAY count a few that lack what is asked for.

        Raises:
            QueryDeadlineError: It took too long.
        """

    async def services(self) -> tuple[str, ...]:
        """Return the names of all services with a stored log record, sorted."""
