"""Trace summaries computed with a single SQL query, regardless of trace size."""

from collections.abc import Iterable, Sequence
from functools import partial
from itertools import groupby
from typing import Any, Final

from sqlglot import exp, parse_one

from zerostate.stack.otlp import StatusCode
from zerostate.stack.store.model.records import ServiceSpans, Trace, TraceSummary
from zerostate.stack.store.model.summaries import summary_of
from zerostate.stack.store.queries.backend import SPANS, BackendSnapshot
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.traceql.syntax import Field, Intrinsic, Type
from zerostate.trace_analysis.reading.partial_traces import PARTIAL_PATTERN

_BY_SERVICE: Final = parse_one(
    f"""
    WITH span AS (
        SELECT trace_id, span_id, parent_id, service, operation, start_ns,
            greatest(duration_ns, 0) AS lasted_ns, status, state,
            CASE WHEN parent_id IS NULL
                THEN concat(lpad(CAST(start_ns AS TEXT), 20, '0'), hex(span_id)) END AS place
        FROM {SPANS}
    ), named AS (
        SELECT trace_id, span_id, count(*) AS copies FROM span GROUP BY trace_id, span_id
    ), copied AS (
        SELECT trace_id, max(copies) AS copies FROM named GROUP BY trace_id
    )
    SELECT span.trace_id AS trace_id, any_value(copied.copies), span.service, count(*),
        sum(CASE WHEN span.status = {int(StatusCode.ERROR)} THEN 1 ELSE 0 END),
        min(span.start_ns), max(span.start_ns + span.lasted_ns),
        sum(CASE WHEN span.parent_id IS NOT NULL AND coalesce(named.copies, 0) = 0
            THEN 1 ELSE 0 END),
        min(span.place), arg_min(span.operation, span.place),
        arg_min(span.lasted_ns, span.place),
        max(CASE WHEN regexp_matches(span.state, '{PARTIAL_PATTERN}') THEN 1 ELSE 0 END)
    FROM span
    LEFT JOIN named
        ON named.trace_id = span.trace_id AND named.span_id = span.parent_id
    JOIN copied ON copied.trace_id = span.trace_id
    GROUP BY span.trace_id, span.service
    ORDER BY span.trace_id, span.service
    """,  # noqa: S608  # our own names
    dialect="duckdb",
    into=exp.Select,
)
_COLUMNS: Final = {"state": Column(Field(Intrinsic.TRACE_STATE), Type.STRING)}


def load_summaries(
    snapshot: BackendSnapshot, trace_ids: Sequence[bytes]
) -> dict[bytes, Trace]:
    """Return summary-only traces for the stored traces among `trace_ids`."""
    return snapshot.summaries(trace_ids, partial(_query_summaries, snapshot))


def _query_summaries(
    snapshot: BackendSnapshot, trace_ids: Sequence[bytes]
) -> dict[bytes, Trace]:
    if not trace_ids:
        return {}
    rows = snapshot.of_traces(trace_ids).rows(_BY_SERVICE, _COLUMNS)
    summaries: dict[bytes, Trace] = {}
    ambiguous: list[bytes] = []
    for trace_id, services in groupby(rows, key=lambda row: row[0]):
        parts = list(services)
        if parts[0][1] > 1:
            ambiguous.append(trace_id)
        else:
            summaries[trace_id] = Trace(trace_id, (), _merge_services(parts))
    # SQL aggregates cannot distinguish duplicate spans from a client and a server span
    # that share an id, so these traces are summarised in Python.
    for trace_id, trace in snapshot.traces(ambiguous, outlined=True).items():
        summaries[trace_id] = Trace(trace_id, (), summary_of(trace))
    return summaries


def _merge_services(services: Iterable[tuple[Any, ...]]) -> TraceSummary:
    (
        _,
        _,
        names,
        counts,
        errors,
        starts,
        ends,
        orphans,
        root_keys,
        operations,
        durations,
        partial_marks,
    ) = zip(*services, strict=True)
    roots = [
        (root_key, service, operation or "", int(duration_ns))
        for root_key, service, operation, duration_ns in zip(
            root_keys, names, operations, durations, strict=True
        )
        if root_key
    ]
    _, *root, root_duration_ns = min(roots, default=("", "", "", 0))
    return TraceSummary(
        start_ns=int(min(starts)),
        end_ns=int(max(ends)),
        services=tuple(
            ServiceSpans(name, int(count), int(failed))
            for name, count, failed in zip(names, counts, errors, strict=True)
        ),
        orphan_count=int(sum(orphans)),
        root=(root[0], root[1]) if roots else None,
        root_duration_ns=root_duration_ns,
        is_partial=any(partial_marks),
    )
