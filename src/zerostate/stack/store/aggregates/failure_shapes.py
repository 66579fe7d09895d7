"""Shapes of failed traces: hashes that are equal for traces that failed in the same way.

A trace's shape is the sum of the distinct hashes of its failed spans, so the shapes of the
parts of a trace can be summed to a shape of the whole. Each level refines the one before it:

- ``by_operation``: service, operation, kind, callee or peer, status code and exception type.
- ``by_frames``: also the service's version and environment, the frames of the stack trace,
  the error classes in a program's standard error, and whether a caller who left had waited.
- ``by_message``: also the message and the URL of a call, without their variable parts,
  but with the names of tables, columns and constraints.

Hashes are comparable only within one backend and release.
"""

from collections.abc import Iterable, Sequence
from typing import Final

import pyarrow as pa

from zerostate.stack.store.model.records import StoredSpan
from zerostate.trace_analysis.reading.tables.conventions import (
    PEER_KEYS,
    ROUTE,
    STATUS_KEYS,
    USER_ID,
    first_of,
)
from zerostate.trace_analysis.reading.tables.dialects import (
    PATH_SPELLINGS,
    ROUTE_SPELLINGS,
    STATUS_SPELLINGS,
)

LEVELS: Final = ("by_operation", "by_frames", "by_message")

SCHEMA: Final = pa.schema(
    {
        "trace_id": pa.binary(),
        "first_ns": pa.uint64(),
        "last_ns": pa.uint64(),
        "weight": pa.float64(),
        **dict.fromkeys(LEVELS, pa.int64()),
        "end_user": pa.string(),
    }
)
"""One row per trace, with the range of starts and the largest weight and user id of its failed spans."""

HASH_RANGE: Final = 2**40
"""Small enough that the sum over millions of spans does not overflow."""

MAX_USER_CHARS: Final = 100
"""Longer user ids are ignored, which limits the memory of a listing."""

CALLEE_KEYS: Final = (*PEER_KEYS["service"], *PEER_KEYS["host"])
CODE_KEYS: Final = (*STATUS_KEYS, STATUS_SPELLINGS[0])
TARGET_KEYS: Final = (ROUTE[0], ROUTE_SPELLINGS[0], PATH_SPELLINGS[0])
"""These take the place of a call's URL, for the requests that share one name."""

URL_ORIGIN: Final = "^[a-z]+://[^/?#]*"
VERSION_KEY: Final = "service.version"


def merge_failed_traces(parts: Sequence[pa.Table]) -> pa.Table:
    """Combine tables that may hold parts of the same traces, and sort them newest first."""
    totals = [("first_ns", "min"), ("last_ns", "max"), ("weight", "max")]
    totals += ((name, "sum") for name in LEVELS)
    totals.append(("end_user", "max"))
    table = pa.concat_tables([SCHEMA.empty_table(), *parts])
    table = table.group_by("trace_id", use_threads=False).aggregate(totals)
    table = table.select(["trace_id", *map("_".join, totals)])
    return table.rename_columns(SCHEMA.names).sort_by([("last_ns", "descending")])


def user_of(rows: Iterable[StoredSpan]) -> str:
    """Return the largest user id of some spans, or an empty string."""
    users = (first_of(dict(row.span.attributes), USER_ID) for row in rows)
    return max((each for each in users if len(each) <= MAX_USER_CHARS), default="")
