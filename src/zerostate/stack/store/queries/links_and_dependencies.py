"""Questions about spans that are one query each."""

from collections import Counter
from typing import Final

from sqlglot import exp, parse_one

from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.call_metrics import Connection
from zerostate.stack.store.queries.backend import SPANS, Stored, TooManySpansError
from zerostate.stack.store.queries.links import LINKS
from zerostate.stack.store.records import MAX_LINKS, Dependency, TraceLink
from zerostate.stack.store.span_metrics import MINUTE_NS, MetricsQuery
from zerostate.units import NS_PER_US

_CALLS: Final = parse_one(
    f"""
    WITH span AS (
        SELECT trace_id, span_id, kind, start_ns // {NS_PER_US} AS start_us,
            max(start_ns) AS start_ns,
            any_value(parent_id) AS parent_id, any_value(service) AS service
        FROM {SPANS} GROUP BY ALL
    ), client AS (
        SELECT trace_id, span_id, any_value(service) AS service
        FROM span WHERE kind = {int(SpanKind.CLIENT)} GROUP BY ALL
    ), parent AS (
        SELECT trace_id, span_id,
            arg_max(service, kind = {int(SpanKind.SERVER)}) AS service
        FROM span GROUP BY ALL
    )
    SELECT coalesce(client.service, parent.service) AS caller, span.service, count(*)
    FROM span
    LEFT JOIN client ON span.kind = {int(SpanKind.SERVER)}
        AND client.trace_id = span.trace_id AND client.span_id = span.span_id
    LEFT JOIN parent
        ON parent.trace_id = span.trace_id AND parent.span_id = span.parent_id
    WHERE caller IS NOT NULL
    GROUP BY ALL
    """,  # noqa: S608  # our own names
    dialect="duckdb",
    into=exp.Select,
)
"""A server span under its client's id is the client's child; the children of the two
are the server's (see `separate_shared_ids`). Copies of a span count once, as in `each_once`."""


def links(stored: Stored, trace_id: bytes) -> tuple[TraceLink, ...]:
    """Return the links between a trace and others, `MAX_LINKS` at most."""
    id_text = exp.func("unhex", exp.convert(trace_id.hex()), dialect="duckdb")
    going_out = LINKS.limit(MAX_LINKS)
    coming_in = going_out.where(exp.column("trace_id", "link").eq(id_text))
    found = {
        TraceLink("out", other, at, own)
        for _, own, other, at in stored.of_traces([trace_id]).rows(going_out)
    }
    found.update(
        TraceLink("in", other, at, own)
        for other, at, _, own in stored.linking_to(trace_id).rows(coming_in)
    )
    return tuple(sorted(found)[:MAX_LINKS])


def dependencies(
    stored: Stored, start_min_ns: int, start_max_ns: int
) -> tuple[Dependency, ...]:
    """Return the calls between services of the spans that started in a range."""
    within = exp.column("start_ns", "span").between(start_min_ns, start_max_ns)
    try:
        spans = stored.started_between(start_min_ns, start_max_ns)
    except TooManySpansError:
        return _added_up(stored, start_min_ns, start_max_ns)
    calls = spans.rows(_CALLS.where(within))
    return tuple(sorted(Dependency(*call) for call in calls))


def _added_up(
    stored: Stored, start_min_ns: int, start_max_ns: int
) -> tuple[Dependency, ...]:
    """Return the calls that have both a client and a server span, by the minute."""
    query = MetricsQuery(
        first_minute=start_min_ns // MINUTE_NS, last_minute=start_max_ns // MINUTE_NS
    )
    counts: Counter[tuple[str, str]] = Counter()
    for one in stored.call_metrics(query):
        if one.connection in (Connection.REQUEST, Connection.MESSAGING):
            counts[one.client, one.server] += one.client_durations.span_count
    return tuple(sorted(Dependency(*pair, count) for pair, count in counts.items()))
