"""Shapes of logged exceptions: hashes that are equal for records of the same error.

The levels are those of `failure_shapes`, and are comparable only within one backend.
"""

from collections.abc import Sequence
from typing import Final, Protocol, runtime_checkable

import pyarrow as pa

from zerostate.stack.store.model.logs import LogQuery
from zerostate.trace_analysis.reading.service_names import (
    ENVIRONMENT_KEYS,
    NAMESPACE_KEY,
)

EXCEPTION_KEYS: Final = ("exception.type", "exception.message")
"""A log record reports an exception if one of these attributes is a non-empty string.

Otherwise its body may have one; see `log_exceptions`.
"""

RESOURCE_KEYS: Final = (NAMESPACE_KEY, "service.version", *ENVIRONMENT_KEYS)

SCHEMA: Final = pa.schema(
    {
        "time_ns": pa.uint64(),
        "trace_id": pa.binary(),
        "span_id": pa.binary(),
        "service": pa.string(),
        "severity": pa.int32(),
        **dict.fromkeys(("by_operation", "by_frames", "by_message"), pa.int64()),
        "text": pa.string(),
    }
)
"""One row per record. Missing ids are empty.

`text` distinguishes records with the same timestamp. It is the start of the type and the
message, without `TEXT_IGNORED`.
"""

MAX_TEXT_CHARS: Final = 64
TEXT_IGNORED: Final = r"\\(?:u00..|[bfnrt])|[^A-Za-z]"
"""Everything but letters, including JSON escapes, for `re` and RE2."""


@runtime_checkable
class ExceptionShapes(Protocol):
    """The part of a built-in `LogReader` that lists exceptions without loading them."""

    async def exception_shapes(self, query: LogQuery) -> pa.Table:
        """Return the `SCHEMA` rows of the newest `LogQuery.limit` records, newest first.

        The query has `LogQuery.has_exception`, a time range and no other filter.

        Raises:
            QueryDeadlineError: The query timed out.
        """


@runtime_checkable
class ExceptionLookup(Protocol):
    """The part of a `LogReader` that saves a query for each trace."""

    async def traces_with_exceptions(self, trace_ids: Sequence[bytes]) -> set[bytes]:
        """Return those of at most 5,000 traces that have a logged exception."""
