"""Errors of the tracing stack: what it receives, stores and is asked."""

from zerostate.errors.base import InputFileError, WireError, ZeroStateError


class OtlpDecodeError(WireError):
    """Not an OTLP export request."""

    code = "otlp_decode"


class StoreError(ZeroStateError):
    """The trace store could not do it."""

    code = "store"


class StoreUnavailableError(StoreError):
    """The disk refused; nothing was acknowledged."""

    code = "store_unavailable"
    retryable = True


class StoreLockedError(StoreError):
    """Another process holds the data directory."""

    code = "store_locked"


class StoreCorruptError(StoreError):
    """Stored bytes are not what was written."""

    code = "store_corrupt"


class QueryError(ZeroStateError):
    """A query could not be answered."""

    code = "query"


class InvalidQueryError(QueryError):
    """A query parameter is missing or malformed."""

    code = "invalid_query"

    candidates: tuple[str, ...] = ()
    """The matching trace ids, if the query had an ambiguous id prefix."""


class QuerySyntaxError(InvalidQueryError):
    """A query in a query language cannot be understood.

    Attributes:
        start: The place of what is wrong, in characters from 0; 0 if that is all of it.
    """

    code = "query_syntax"

    def __init__(self, message: str, *, start: int = 0) -> None:
        super().__init__(message)
        self.start = start


class QueryDeadlineError(QueryError):
    """A query was ended because it took too long."""

    code = "query_deadline"


class TraceNotFoundError(QueryError):
    """No span of that trace is stored."""

    code = "trace_not_found"


class TraceIncompleteError(QueryError):
    """Spans of a trace that should be whole never arrived."""

    code = "trace_incomplete"


class TraceFileError(InputFileError):
    """A file in which there should be traces has none that can be read."""

    code = "trace_file"
