"""Service graph metrics, paired and aggregated by ClickHouse at query time."""

from typing import Any, Final

from sqlglot import exp

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.store.call_metrics import (
    CALLERS,
    DATABASE_KEYS,
    EXTERNAL_KEY,
    RECEIVERS,
    TOPIC_KEYS,
    CallMetrics,
    Connection,
)
from zerostate.stack.store.clickhouse.conditions import started_between
from zerostate.stack.store.clickhouse.metrics import (
    DURATION,
    MINUTE,
    bucket_sql,
    step_sql,
)
from zerostate.stack.store.clickhouse.stringify import KINDS, STATUSES
from zerostate.stack.store.span_metrics import MINUTE_NS, Durations, MetricsQuery

_SERVICE: Final = f"if(ServiceName = '', '{UNKNOWN_SERVICE}', ServiceName)"
_DATABASES: Final = ", ".join(f"SpanAttributes['{key}']" for key in DATABASE_KEYS)
_TOPICS: Final = ", ".join(f"SpanAttributes['{key}']" for key in TOPIC_KEYS)
_ERRORS: Final = tuple(
    name for name, code in STATUSES.items() if code == StatusCode.ERROR
)


def _names(*kinds: int) -> str:
    names = [repr(name) for name, kind in KINDS.items() if kind in kinds]
    return f"({', '.join(names)})"


_ENDS: Final = f"""
SELECT TraceId AS trace, if(role = 'child', ParentSpanId, SpanId) AS call, role,
    {MINUTE} AS minute, SpanKind IN {_names(SpanKind.PRODUCER)} AS is_producer,
    (SpanId, {_SERVICE}, {DURATION}, StatusCode IN {_ERRORS}) AS end,
    arrayFirst(name -> name != '', [{_DATABASES}, '']) AS database,
    SpanAttributes['{EXTERNAL_KEY}'] AS external
"""
"""Selects the caller and receiver spans.

A server span either is a child of its client span or shares its id; see
`separate_shared_ids`.
"""

_ROLES: Final = f"""
if(SpanKind IN {_names(*CALLERS)}, ['caller'],
    if(SpanKind IN {_names(SpanKind.SERVER)}, ['child', 'twin'], ['child']))
"""


_THROUGH_TOPICS: Final = f"""
SELECT {MINUTE} AS minute,
    if(is_sent, {_SERVICE}, topic) AS client, if(is_sent, topic, {_SERVICE}) AS server,
    if(is_sent, {Connection.PUBLISH:d}, {Connection.CONSUME:d}) AS connection,
    StatusCode IN {_ERRORS} AS failed, [{DURATION}, {DURATION}] AS lengths,
    SpanKind IN {_names(SpanKind.PRODUCER)} AS is_sent,
    arrayFirst(name -> name != '', [{_TOPICS}, '']) AS topic
"""


def calls_sql(query: MetricsQuery, table: str) -> str:
    within = started_between(
        max(0, query.first_minute - query.apart_minutes) * MINUTE_NS,
        (query.last_minute + query.apart_minutes + 1) * MINUTE_NS - 1,
    ).sql("clickhouse")
    service = exp.convert(query.service or "").sql("clickhouse")
    service_filter = (
        f"{service} IN (client, server)" if query.service is not None else "1"
    )
    return f"""
SELECT {step_sql(query)} AS point, client, server, connection, side,
    {bucket_sql("lengths[side]")} AS bucket, count(), sum(failed), sum(lengths[side])
FROM (
    SELECT minute, client, server, connection, failed, lengths FROM (
        {_THROUGH_TOPICS} FROM {table}
        WHERE SpanKind IN {_names(SpanKind.PRODUCER, SpanKind.CONSUMER)} AND {within}
    )
    WHERE topic != '' AND minute BETWEEN {query.first_minute} AND {query.last_minute}
    UNION ALL
    SELECT minute, caller.2 AS client, receiver.2 AS server,
        multiIf(is_alone AND database != '', {Connection.DATABASE:d},
            is_alone, {Connection.EXTERNAL:d},
            is_producer, {Connection.MESSAGING:d}, {Connection.REQUEST:d}) AS connection,
        greatest(caller.4, receiver.4) AS failed, [caller.3, receiver.3] AS lengths
    FROM (
        SELECT trace, call, anyIf(end, role = 'caller') AS caller,
            anyIf(minute, role = 'caller') AS minute,
            anyIf(is_producer, role = 'caller') AS is_producer,
            anyIf(database, role = 'caller') AS database,
            anyIf(external, role = 'caller') AS external,
            groupUniqArrayIf(end, role = 'child') AS children,
            groupUniqArrayIf(end, role = 'twin') AS twins,
            database != '' OR empty(children) AND empty(twins) AS is_alone
        FROM (
            {_ENDS} FROM {table} ARRAY JOIN {_ROLES} AS role
            WHERE SpanKind IN {_names(*CALLERS, *RECEIVERS)} AND {within}
        )
        GROUP BY trace, call HAVING countIf(role = 'caller') > 0
    )
    ARRAY JOIN multiIf(
        is_alone, [(caller.1, if(database = '', external, database), caller.3, caller.4)],
        notEmpty(twins), twins, children) AS receiver
    WHERE minute BETWEEN {query.first_minute} AND {query.last_minute}
        AND server != '' AND NOT (is_alone AND is_producer)
)
ARRAY JOIN [1, 2] AS side WHERE {service_filter}
GROUP BY point, client, server, connection, side, bucket
ORDER BY point, client, server, connection, side, bucket
"""  # noqa: S608  # our own names, and conditions that sqlglot has written


def parse_calls(rows: list[tuple[Any, ...]]) -> tuple[CallMetrics, ...]:
    ends: dict[tuple[int, str, str, int], dict[int, list[tuple[int, ...]]]] = {}
    for minute, client, server, connection, side, *sums in rows:
        key = minute, client, server, connection
        ends.setdefault(key, {1: [], 2: []})[side].append(tuple(sums))
    return tuple(
        CallMetrics(
            minute=minute,
            client=client,
            server=server,
            connection=Connection(connection),
            failed=sum(failed for _, _, failed, _ in sides[1]),
            client_durations=_durations(sides[1]),
            server_durations=_durations(sides[2]),
        )
        for (minute, client, server, connection), sides in sorted(ends.items())
    )


def _durations(sums: list[tuple[int, ...]]) -> Durations:
    buckets, counts, _, totals_ns = zip(*sums, strict=True)
    return Durations(sum(totals_ns), buckets, counts)
