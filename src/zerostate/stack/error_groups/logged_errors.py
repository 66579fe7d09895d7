"""The exceptions that log records report in a time range, by shape.

Like failed traces, all records are listed but only one of each shape is loaded.
"""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple, cast, final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.errors import QueryDeadlineError
from zerostate.stack.error_groups.messages import exception_text, shortened
from zerostate.stack.error_groups.origin import TraceError
from zerostate.stack.error_groups.schemas import ErrorOrigin
from zerostate.stack.error_groups.signature import Failure
from zerostate.stack.otlp.log_model import SEVERITY_NUMBERS
from zerostate.stack.store import LogQuery, LogReader, StoredLog
from zerostate.stack.store.aggregates.exception_shapes import (
    MAX_TEXT_CHARS,
    SCHEMA,
    TEXT_IGNORED,
    ExceptionLookup,
    ExceptionShapes,
)
from zerostate.stack.store.aggregates.failure_shapes import LEVELS
from zerostate.stack.store.logged_exceptions import span_of
from zerostate.stack.store.model.log_exceptions import listed_text
from zerostate.stack.store.model.service_identity import Service

MAX_RECORDS: Final = 200_000
"""Maximum number of records that are listed, newest first: 25 MB."""

MAX_LOADED_SHAPES: Final = 100
"""Maximum number of shapes whose records are loaded, with one query each."""

_MAX_SIMULTANEOUS: Final = 100
"""Number of a service's records with the same timestamp that are searched for a shape."""


class Listing(NamedTuple):
    """The rows of `exception_shapes.SCHEMA` in a range, newest first."""

    table: pa.Table
    is_truncated: bool


NO_RECORDS: Final = Listing(SCHEMA.empty_table(), is_truncated=False)


@final
class LoggedErrors:
    def __init__(self, logs: LogReader | None) -> None:
        self._logs = logs

    async def listing(self, times_ns: range, timeout_s: float) -> Listing:
        logs = cast("object", self._logs)
        if not isinstance(logs, ExceptionShapes):
            return NO_RECORDS
        query = LogQuery(
            has_exception=True,
            start_ns=times_ns.start,
            end_ns=times_ns.stop - 1,
            limit=MAX_RECORDS,
            timeout_s=timeout_s,
        )
        with suppress(QueryDeadlineError):
            table = await logs.exception_shapes(query)
            return Listing(table, len(table) >= MAX_RECORDS)
        return Listing(SCHEMA.empty_table(), is_truncated=True)

    async def unlogged(self, trace_ids: Sequence[bytes]) -> set[bytes]:
        """Return the traces that are known to have no logged exception."""
        logs = cast("object", self._logs)
        if isinstance(logs, ExceptionLookup):
            with suppress(QueryDeadlineError):
                return set(trace_ids) - await logs.traces_with_exceptions(trace_ids)
        return set()

    async def diagnose(
        self, table: pa.Table, rows: Sequence[int], known: Mapping[int, Failure]
    ) -> dict[int, Failure]:
        """Return the failure of each of the `rows`, given those `known` by shape."""
        failures = {}
        for row in rows:
            (listed,) = table[row : row + 1].to_pylist()
            if (failure := known.get(listed["by_message"])) is None:
                if (log := await self._load(listed)) is None:
                    continue
                is_in_body = not exception_text(log.record.attributes)
                failure = Failure.of(_cause(log))._replace(is_in_body=is_in_body)
            failures[row] = failure._replace(
                trace_id=listed["trace_id"],
                start_ns=listed["time_ns"],
                origin=failure.origin | {"spanId": listed["span_id"].hex()},
            )
        return failures

    async def records_at(self, service: str, time_ns: int) -> list[TraceError]:
        """Return the exceptions that a service logged with a timestamp."""
        return list(map(_cause, await self._find(service, time_ns)))

    async def _find(self, service: str, time_ns: int) -> Sequence[StoredLog]:
        query = LogQuery(
            has_exception=True,
            service=service,
            start_ns=time_ns,
            end_ns=time_ns,
            limit=_MAX_SIMULTANEOUS,
        )
        return (await self._logs.find(query)).logs if self._logs else ()

    async def _load(self, listed: Mapping[str, Any]) -> StoredLog | None:
        """Find a listed record. Clocks may have a resolution of a millisecond or a second."""
        logs = await self._find(listed["service"], listed["time_ns"])
        return next(
            (
                log
                for log in logs
                if log.reading.span_id == listed["span_id"]
                and (len(logs) == 1 or _text_of(log) == listed["text"])
            ),
            None,
        )


def _text_of(log: StoredLog) -> str:
    return re.sub(TEXT_IGNORED, "", listed_text(log.record))[:MAX_TEXT_CHARS]


def with_logged_shapes(failed: pa.Table, logged: pa.Table) -> pa.Table:
    """Add the shapes of each failed trace's records to its own."""
    owners = pc.index_in(logged["trace_id"], failed["trace_id"].combine_chunks())
    pairs = logged.select(LEVELS).append_column("owner", owners).drop_null()
    for name in LEVELS[1:] if len(pairs) else ():
        distinct = pairs.group_by(["owner", name]).aggregate([])
        sums = failed[name].to_numpy().copy()
        np.add.at(sums, distinct["owner"].to_numpy(), distinct[name].to_numpy())
        failed = failed.set_column(failed.column_names.index(name), name, [sums])
    return failed


def unexplained(logged: pa.Table, failed: pa.Table, since_ns: int) -> pa.Table:
    """Return the warnings and errors outside failed traces, once per trace and shape.

    `failed` lists the failed traces from `since_ns` on.
    """
    severity = logged["severity"].to_numpy()
    has_trace = pc.binary_length(logged["trace_id"]).to_numpy() > 0
    is_failed = pc.is_in(logged["trace_id"], failed["trace_id"].combine_chunks())
    may_have_failed = has_trace & (logged["time_ns"].to_numpy() < since_ns)
    is_kept = (severity == 0) | (severity >= SEVERITY_NUMBERS["WARN"])
    is_kept &= ~(is_failed.to_numpy() | may_have_failed)
    numbered = logged.append_column("row", [np.arange(len(logged))])
    repeats = numbered.filter(is_kept & has_trace).group_by(["trace_id", "by_message"])
    is_kept &= ~has_trace
    is_kept[repeats.aggregate([("row", "min")])["row_min"].to_numpy()] = True
    return logged.filter(is_kept)


def _cause(log: StoredLog) -> TraceError:
    row = span_of(log)
    [event] = row.span.events
    origin = ErrorOrigin(
        spanId=row.span.span_id.hex(),
        service=Service.of(log.origin.resource).name,
        headline="",
        operation=row.span.name,
        message=shortened(exception_text(event.attributes)),
    )
    exception = dict(event.attributes)
    return TraceError(
        origin, "", has_orphans=False, row=row, exception=exception, impact="logged"
    )
