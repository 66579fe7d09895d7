"""Service graph edges, paired and aggregated by ClickHouse; see `call_reference`."""

from collections.abc import Iterable, Iterator
from typing import Any, Final

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.store.call_metrics import (
    CALLERS,
    RECEIVERS,
    Connection,
    EdgePart,
    Side,
)
from zerostate.stack.store.call_peers import (
    AUTHORITY_PATTERN,
    PEER_KEYS,
    TOPIC_KEYS,
    Peer,
)
from zerostate.stack.store.clickhouse.conditions import started_between
from zerostate.stack.store.clickhouse.metrics import (
    DURATION,
    ENVIRONMENT,
    MINUTE,
    NAMESPACE,
    WEIGHT,
    bucket_sql,
    step_sql,
)
from zerostate.stack.store.clickhouse.stringify import KINDS, STATUSES
from zerostate.stack.store.service_identity import Service
from zerostate.stack.store.span_metrics import MINUTE_NS, Durations, MetricsQuery

_ERRORS: Final = tuple(
    name for name, code in STATUSES.items() if code == StatusCode.ERROR
)
_CLIENT, _SERVER = f"{SpanKind.CLIENT:d}", f"{SpanKind.SERVER:d}"
_PRODUCER, _CONSUMER = f"{SpanKind.PRODUCER:d}", f"{SpanKind.CONSUMER:d}"


def _first_of(keys: Iterable[str]) -> str:
    values = ", ".join(f"nullIf(SpanAttributes['{key}'], '')" for key in keys)
    return f"coalesce({values}, '')"


_PEER: Final = {name: _first_of(PEER_KEYS[name]) for name in Peer._fields} | {
    "authority": f"extract({_first_of(PEER_KEYS['authority'])}, '{AUTHORITY_PATTERN}')"
}

_END_TYPE: Final = """Tuple(
    service Tuple(String, String), environment String, kind UInt8, minute Int64,
    length UInt64, failed UInt8, weight Float64, peer Array(String), is_database UInt8,
    topic String)"""

_SPANS: Final = f"""
WITH transform(toString(SpanKind), {list(KINDS)}, {[int(k) for k in KINDS.values()]}, 0)
        AS span_kind,
    {", ".join(f"{value} AS peer_{name}" for name, value in _PEER.items())},
    span_kind = {_CLIENT} AND concat(peer_system, peer_database) != '' AS names_database,
    names_database OR span_kind = {_CLIENT}
        AND concat(peer_service, peer_host, peer_authority, peer_ip) != '' AS names_peer
SELECT TraceId AS trace, SpanId AS id, ParentSpanId AS parent_id, CAST((
    (if(ServiceName = '', '{UNKNOWN_SERVICE}', ServiceName), {NAMESPACE}), {ENVIRONMENT},
    span_kind, {MINUTE}, {DURATION}, StatusCode IN {_ERRORS}, {WEIGHT},
    if(names_peer, [{", ".join(f"peer_{name}" for name in _PEER)}], []), names_database,
    if(span_kind IN ({_PRODUCER}, {_CONSUMER}), {_first_of(TOPIC_KEYS)}, '')
) AS {_END_TYPE}) AS span
"""

_NODES: Final = f"""
SELECT trace, id, argMax(parent_id, span.kind != {_SERVER}) AS node_parent,
    argMax(span, (span.kind != {_SERVER}, span.length)) AS node_head,
    argMax(span, (span.kind = {_SERVER}, span.length)) AS node_tail
"""
"""Selects one row per span id. The head and the tail are the same span, unless a server
span shares its client's id; see `separate_shared_ids`."""

_FAMILIES: Final = f"""
SELECT trace, if(is_child, node_parent, id) AS family,
    anyIf(node_parent, NOT is_child) AS parent,
    anyIf(node_head, NOT is_child) AS head, anyIf(node_tail, NOT is_child) AS tail,
    head.kind = {_CLIENT} AND tail.kind = {_SERVER} AS has_twin,
    arrayFilter(
        child -> child.service != tail.service
            OR tail.kind IN {CALLERS} AND child.kind IN {RECEIVERS},
        groupArrayIf(node_head, is_child)) AS callees,
    has_twin OR notEmpty(callees) AS has_callee, notEmpty(head.peer) AS is_named,
    max(is_child AND notEmpty(node_head.peer)
        AND node_head.is_database) AS has_database_child,
    max(is_child AND notEmpty(node_head.peer)) AS has_named_child
"""

_COVERED: Final = """
SELECT head, tail, has_twin, callees, is_named, has_callee,
    if(head.is_database, has_database_child, has_named_child)
    OR max(has_callee AND NOT is_named)
        OVER (PARTITION BY trace, if(is_named, family, parent))
    OR NOT head.is_database AND max(tail.is_database)
        OVER (PARTITION BY trace, if(tail.is_database, family, parent)) AS is_covered
"""

_CALLS: Final = """
arrayConcat(
    arrayMap(callee -> (tail, callee, true), callees),
    if(has_twin, [(head, tail, true)], []),
    if(is_named AND NOT has_callee AND NOT is_covered OR head.topic != '',
        [(head, head, false)], []))
"""
"""The caller and callee of each call of a span, and whether they are different spans."""

_KEY: Final = "point, client, server, connection, side, failed, peer, topic"


def calls_sql(query: MetricsQuery, table: str) -> str:
    """Return SQL for the parts of all services' edges within the range of `query`."""
    within = started_between(
        max(0, query.first_minute - query.apart_minutes) * MINUTE_NS,
        (query.last_minute + query.apart_minutes + 1) * MINUTE_NS - 1,
    ).sql("clickhouse")
    # Unsampled calls are summed as integers, so that their total is exact.
    return f"""
SELECT {_KEY}, sum(total), sum(extra), max(heaviest) > 1,
    arraySort(groupArray((bucket, calls)))
FROM (
    SELECT {step_sql(query)} AS point, client, server, connection, side, failed, topic,
        if(is_paired AND side != {Side.SIGHTING:d}, [], named) AS peer,
        {bucket_sql("length")} AS bucket, sum(weight) AS calls, max(weight) AS heaviest,
        sum(length) AS total, sum(length * (weight - 1)) AS extra
    FROM (
        WITH call.1 AS caller, call.2 AS callee,
            if(caller.kind IN {CALLERS}, caller, callee) AS measured
        SELECT call.3 AS is_paired, measured.minute AS minute, caller.peer AS named,
            [caller.service.1, caller.service.2, caller.environment] AS client,
            [callee.service.1, callee.service.2, callee.environment] AS server,
            if(is_paired, '', caller.topic) AS topic,
            multiIf(
                is_paired AND (caller.kind = {_PRODUCER} OR measured.kind = {_CONSUMER}),
                {Connection.MESSAGING:d}, is_paired, {Connection.REQUEST:d},
                caller.kind = {_PRODUCER}, {Connection.PUBLISH:d},
                caller.kind = {_CONSUMER}, {Connection.CONSUME:d},
                caller.is_database, {Connection.DATABASE:d}, {Connection.EXTERNAL:d}
            ) AS connection,
            greatest(measured.failed, callee.failed) AS failed,
            if(empty(named), greatest(caller.weight, callee.weight), caller.weight)
                AS weight,
            arraySlice([measured.length, callee.length, 0], 1,
                2 + (is_paired AND notEmpty(named))) AS lengths
        FROM (
            {_COVERED} FROM (
                {_FAMILIES} FROM (
                    {_NODES} FROM ({_SPANS} FROM {table} WHERE {within})
                    GROUP BY trace, id
                ) ARRAY JOIN if(node_parent = '', [0], [0, 1]) AS is_child
                GROUP BY trace, family
                HAVING min(is_child) = 0 AND (has_callee OR is_named OR head.topic != '')
            )
        ) ARRAY JOIN {_CALLS} AS call
    ) ARRAY JOIN lengths AS length, range(length(lengths)) AS side
    WHERE minute BETWEEN {query.first_minute} AND {query.last_minute}
    GROUP BY {_KEY}, bucket
)
GROUP BY {_KEY}
"""  # noqa: S608  # our own names, and conditions that sqlglot has written


def parse_calls(rows: list[tuple[Any, ...]]) -> Iterator[EdgePart]:
    for (
        minute,
        *ends,
        connection,
        side,
        failed,
        fields,
        topic,
        total_ns,
        extra_ns,
        is_estimate,
        cells,
    ) in rows:
        client, server = (Service(*end) for end in ends)
        peer = Peer(*fields).name
        if connection == Connection.CONSUME:
            client = Service(topic)
        elif connection not in (Connection.REQUEST, Connection.MESSAGING):
            server, peer = Service(topic or peer), ""
        buckets, counts = zip(*cells, strict=True)
        durations = Durations(
            total_ns + round(extra_ns), buckets, counts, bool(is_estimate)
        )
        yield EdgePart(
            minute, client, server, connection, side, bool(failed), peer, durations
        )
