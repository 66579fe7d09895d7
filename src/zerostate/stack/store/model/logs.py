"""Query types and interfaces for log storage."""

import re
from dataclasses import InitVar, dataclass, field
from typing import Final, Protocol, TypeAlias

from zerostate.stack.otlp import Resource
from zerostate.stack.otlp.log_model import LogRecord
from zerostate.stack.store.model.attribute_text import attribute_text
from zerostate.stack.store.model.log_reading import reading_of, stated_by
from zerostate.stack.store.model.records import (
    DEFAULT_SEARCH_TRACES,
    DEFAULT_TIMEOUT_S,
    END_OF_TIME_NS,
    Accepted,
    SpanOrigin,
)
from zerostate.stack.traceql.tags import TagCondition
from zerostate.trace_analysis.reading.log_fields import LogReading
from zerostate.trace_analysis.reading.service_names import ENVIRONMENT_KEYS

MAX_WORDS: Final = 16
"""Maximum number of search terms. Each term requires a scan of all candidate bodies."""

_WORDS: Final = re.compile(r'"([^"]*)"|([^\s"]+)')


@dataclass(frozen=True, slots=True)
class StoredLog:
    """A log record as it was sent.

    Attributes:
        stated: What the record's fields state, if the store has already read them.
        reading: The severity, ids and logger by which queries find it.
    """

    record: LogRecord
    origin: SpanOrigin
    stated: InitVar[LogReading | None] = None
    reading: LogReading = field(init=False)

    def __post_init__(self, stated: LogReading | None) -> None:
        stated = stated_by(self.record) if stated is None else stated
        reading = reading_of(self.record, self.origin.scope.name, stated)
        object.__setattr__(self, "reading", reading)


@dataclass(frozen=True, slots=True, kw_only=True)
class LogQuery:
    """A log search. A record must match every condition.

    Attributes:
        service: The service name, or None for any.
        lacks_namespace: Require a resource without a ``service.namespace``, or with an empty one.
        severity_min: The minimum severity (see `StoredLog.reading`); 0 matches all.
        words: Substrings that the body, or else the event name, must contain,
            case-insensitive. A template also matches with its values filled in, and
            JSON without its escapes.
        excluded_words: Substrings that it must not contain, likewise.
        searches_attributes: Both kinds of words also match the record's attributes, and
            the values of its resource's and scope's.
        logger: The name of the logger; empty disables the filter.
        tags: Conditions on record, resource or scope attributes, or on nested fields.
        resource: A resource of a stored record. A match has the same attributes, in any
            order. None disables the filter.
        environment: The deployment environment; empty disables the filter.
        has_exception: Require ``exception.type`` or ``exception.message`` in the record's
            attributes, or an exception in its body; see `log_exceptions`.
        exception_type: The value of the first attribute, or else a substring of the body.
        exception_text: A substring of either attribute, or else of the body, case-insensitive.
        trace_id: The trace id; empty disables the filter.
        span_id: The span id; empty disables the filter.
        start_ns: The start of the time range, inclusive.
        end_ns: The end of the time range, inclusive.
        limit: The maximum number of records, at least 1.
        after: The pagination cursor from `LogPage.after`.
        arrived_after: A `LogPage.position`, or 0; only records that arrived later match.
        arrived_until: Likewise, for records that had arrived by then; None for now.
        oldest_first: Sort in ascending time order instead of newest first.
        timeout_s: The timeout, after which a partial result is returned.
    """

    service: str | None = None
    lacks_namespace: bool = False
    severity_min: int = 0
    words: tuple[str, ...] = ()
    excluded_words: tuple[str, ...] = ()
    searches_attributes: bool = False
    logger: str = ""
    tags: tuple[TagCondition, ...] = ()
    resource: Resource | None = None
    environment: str = ""
    has_exception: bool = False
    exception_type: str = ""
    exception_text: str = ""
    trace_id: bytes = b""
    span_id: bytes = b""
    start_ns: int = 0
    end_ns: int = END_OF_TIME_NS
    limit: int = DEFAULT_SEARCH_TRACES
    after: tuple[int, int] | None = None
    arrived_after: int = 0
    arrived_until: int | None = None
    oldest_first: bool = False
    timeout_s: float = DEFAULT_TIMEOUT_S


def search_terms(text: str) -> tuple[str, ...]:
    """Split a text into the words of a query; a quoted phrase is one term."""
    return tuple(word for groups in _WORDS.findall(text) for word in groups if word)


def resource_members(resource: Resource) -> frozenset[tuple[str, str]]:
    """Return what identifies a process: its attributes as text, which every store keeps."""
    return frozenset((key, attribute_text(value)) for key, value in resource.attributes)


def environment_tags(query: LogQuery) -> list[TagCondition]:
    """Return the conditions on attributes of which one must match, if there are any."""
    name = query.environment
    return [TagCondition.from_value(key, name) for key in ENVIRONMENT_KEYS if name]


@dataclass(frozen=True, slots=True)
class LogPage:
    """One page of log search results.

    Attributes:
        logs: The records, in the requested order.
        after: The cursor for the next page, if there may be one: the last record's
            timestamp and the number of records already returned with that timestamp.
        is_partial: The query timed out. Records may be missing, including ones that
            sort before those returned.
        position: The end of the searched records in the order of arrival. None if the
            store does not know that order, and ignores the conditions on it.
    """

    logs: tuple[StoredLog, ...]
    after: tuple[int, int] | None = None
    is_partial: bool = False
    position: int | None = field(default=None, compare=False)


LogVolume: TypeAlias = dict[int, dict[int, int]]
"""Record counts by severity level (1-based index into `SEVERITIES`, or 0) and step."""


class LogWriter(Protocol):
    async def write_protobuf(self, body: bytes) -> Accepted:
        """Store the records of an ``ExportLogsServiceRequest``, as `Writer.write` does.

        Raises:
            OtlpDecodeError: `body` is malformed; nothing was stored.
            StoreUnavailableError: The backend temporarily cannot write.
        """


class LogReader(Protocol):
    """The query interface of a log store. Methods may raise `StoreUnavailableError`."""

    async def find(self, query: LogQuery) -> LogPage:
        """Return one page of the records that match `query`."""

    async def volume(self, query: LogQuery, step_ns: int) -> LogVolume:
        """Count the matching records per step, starting at `LogQuery.start_ns`.

        With many distinct attributes, the counts MAY include a few false positives.

        Raises:
            QueryDeadlineError: The query timed out.
        """

    async def services(self) -> tuple[str, ...]:
        """Return the names of all services with a stored log record, sorted."""
