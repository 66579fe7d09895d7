"""Service graph edges, paired and aggregated by ClickHouse; see `call_reference`."""

import json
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
    values = ", ".join(f"SpanAttributes['{key}']" for key in keys)
    return f"arrayFirst(value -> value != '', [{values}])"


_PEER: Final = {name: _first_of(PEER_KEYS[name]) for name in Peer._fields} | {
    "authority": f"extract({_first_of(PEER_KEYS['authority'])}, '{AUTHORITY_PATTERN}')"
}

_COLUMNS: Final = f"""
SELECT cityHash64(TraceId, SpanId) AS id,
    if(ParentSpanId = '', 0, cityHash64(TraceId, ParentSpanId)) AS parent_id,
    transform(toString(SpanKind), {list(KINDS)}, {[int(k) for k in KINDS.values()]}, 0)
        AS kind,
    if(ServiceName = '', '{UNKNOWN_SERVICE}', ServiceName) AS name,
    {NAMESPACE} AS namespace, {ENVIRONMENT} AS environment, {MINUTE} AS minute,
    {DURATION} AS length, StatusCode IN {_ERRORS} AS failed, {WEIGHT} AS weight,
    {_first_of(TOPIC_KEYS)} AS topic,
    {", ".join(f"{value} AS peer_{name}" for name, value in _PEER.items())}
"""

_PEER_FIELDS: Final = ", ".join(f"peer_{name}" for name in _PEER)

_HOST, _DATABASE, _TOPIC = 1, 2, 3
"""Values of a span's ``target`` field; 0 means that it names nothing."""

_FIELDS: Final = {
    "is_server": ("UInt8", f"kind = {_SERVER}"),
    "length": ("UInt64", "length"),
    "kind": ("UInt8", "kind"),
    "target": ("UInt8", "target"),
    "failed": ("UInt8", "failed"),
    "service": ("UInt64", "cityHash64(name, namespace)"),
    "minute": ("Int64", "minute"),
    "weight": ("Float64", "weight"),
}
"""The type and value of each field in the big-endian header of a packed span.

Spans are packed into strings, which ClickHouse aggregates several times faster than
tuples. Of the spans with one id, the greatest is the longest, server spans last. Two
lines of JSON follow the header: the service, and the peer or topic.
"""

_SIZES: Final = [1 if kind == "UInt8" else 8 for kind, _ in _FIELDS.values()]

_HEADER: Final = ", ".join(
    f"char({value})"
    if kind == "UInt8"
    else f"reverse(reinterpretAsFixedString(to{kind}({value})))"
    for kind, value in _FIELDS.values()
)


def _field(span: str, name: str) -> str:
    index = list(_FIELDS).index(name)
    data = f"substring({span}, {sum(_SIZES[:index]) + 1}, {_SIZES[index]})"
    ordered = f"reverse({data})" if _SIZES[index] > 1 else data
    return f"reinterpretAs{_FIELDS[name][0]}({ordered})"


def _lines(span: str) -> str:
    return f"splitByChar('\\n', substring({span}, {sum(_SIZES) + 1}))"


_SPANS: Final = f"""
WITH multiIf(kind IN ({_PRODUCER}, {_CONSUMER}) AND topic != '', {_TOPIC},
    kind != {_CLIENT}, 0, concat(peer_system, peer_database) != '', {_DATABASE},
    concat(peer_service, peer_host, peer_authority, peer_ip) != '', {_HOST}, 0) AS target
SELECT id, parent_id, kind = {_SERVER} AS is_server,
    concat({_HEADER}, toJSONString([name, namespace, environment]), '\\n', multiIf(
        target = 0, '', target = {_TOPIC}, toJSONString([topic]),
        toJSONString([{_PEER_FIELDS}]))) AS span
"""

_NODES: Final = """
SELECT id, argMin(parent_id, is_server) AS node_parent, max(span) AS node_tail,
    if(min(is_server), node_tail, maxIf(span, NOT is_server)) AS node_head
"""
"""Selects one row per span id. The head and the tail are the same span, unless a server
span shares its client's id; see `separate_shared_ids`."""

_FAMILIES: Final = f"""
SELECT if(is_child, node_parent, id) AS family,
    anyIf(node_parent, NOT is_child) AS parent,
    anyIf(node_head, NOT is_child) AS head, anyIf(node_tail, NOT is_child) AS tail,
    groupArrayIf(node_head, is_child) AS children,
    max(is_child AND {_field("node_head", "target")} = {_DATABASE}) AS has_database_child,
    max(is_child AND {_field("node_head", "target")} = {_HOST}) AS has_host_child
"""

_CALLEES: Final = f"""
WITH {_field("tail", "service")} AS own, {_field("tail", "kind")} AS own_kind
SELECT family, parent, head, tail, has_database_child, has_host_child,
    {_field("head", "target")} AS target,
    {_field("head", "kind")} = {_CLIENT} AND own_kind = {_SERVER} AS has_twin,
    arrayFilter(child -> {_field("child", "service")} != own
        OR own_kind IN {CALLERS} AND {_field("child", "kind")} IN {RECEIVERS},
        children) AS callees
"""

_COVERED: Final = f"""
WITH has_twin OR notEmpty(callees) AS has_callee,
    target IN ({_HOST}, {_DATABASE}) AS is_named,
    target = {_DATABASE} AND NOT has_twin AS is_database,
    has_database_child
    OR max(has_callee AND NOT is_named)
        OVER (PARTITION BY if(is_named OR parent = 0, family, parent))
    OR target = {_HOST} AND (has_host_child OR max(is_database)
        OVER (PARTITION BY if(is_database OR parent = 0, family, parent))) AS is_covered
SELECT head, tail, has_twin, callees,
    target = {_TOPIC} OR is_named AND NOT has_callee AND NOT is_covered AS is_alone
"""

_CALLS: Final = """
arrayConcat(arrayMap(callee -> (tail, callee, true), callees),
    if(has_twin, [(head, tail, true)], []), if(is_alone, [(head, head, false)], []))
"""
"""The caller and callee of each call of a span, and whether they are different spans."""

_MEASUREMENTS: Final = f"""
WITH call.1 AS caller, call.2 AS callee, {_field("caller", "kind")} AS kind,
    if(kind IN {CALLERS}, caller, callee) AS measured,
    {_field("caller", "target")} AS target, target IN ({_HOST}, {_DATABASE}) AS is_named,
    {_lines("caller")} AS lines
SELECT call.3 AS is_paired, {_field("measured", "minute")} AS minute,
    lines[1] AS client, lines[2] AS named, {_lines("callee")}[1] AS server,
    multiIf(
        is_paired AND (kind = {_PRODUCER} OR {_field("measured", "kind")} = {_CONSUMER}),
        {Connection.MESSAGING:d}, is_paired, {Connection.REQUEST:d},
        kind = {_PRODUCER}, {Connection.PUBLISH:d},
        kind = {_CONSUMER}, {Connection.CONSUME:d},
        target = {_DATABASE}, {Connection.DATABASE:d}, {Connection.EXTERNAL:d}
    ) AS connection,
    greatest({_field("measured", "failed")}, {_field("callee", "failed")}) AS failed,
    greatest({_field("caller", "weight")}, if(is_named, 1, {_field("callee", "weight")}))
        AS weight,
    arraySlice([{_field("measured", "length")}, {_field("callee", "length")}, 0], 1,
        2 + (is_paired AND is_named)) AS lengths
"""

_KEY: Final = "point, client, server, connection, side, failed, peer"


def calls_sql(query: MetricsQuery, table: str) -> str:
    """Return SQL for the parts of all services' edges within the range of `query`."""
    within = started_between(
        max(0, query.first_minute - query.apart_minutes) * MINUTE_NS,
        (query.last_minute + query.apart_minutes + 1) * MINUTE_NS - 1,
    ).sql("clickhouse")
    spans = f"{_SPANS} FROM ({_COLUMNS} FROM {table} WHERE {within})"
    families = f"""
{_FAMILIES} FROM ({_NODES} FROM ({spans}) GROUP BY id)
ARRAY JOIN if(node_parent = 0, [0], [0, 1]) AS is_child
GROUP BY family HAVING min(is_child) = 0"""
    callers = f"""
{_COVERED} FROM ({_CALLEES} FROM ({families}))
WHERE has_twin OR notEmpty(callees) OR target != 0"""
    # Unsampled calls are summed as integers, so that their total is exact.
    return f"""
SELECT {_KEY}, (sum(total), sum(extra), max(heaviest) > 1),
    arraySort(groupArray((bucket, calls)))
FROM (
    SELECT {step_sql(query)} AS point, client, server, connection, side, failed,
        if(is_paired AND side != {Side.SIGHTING:d}, '', named) AS peer,
        {bucket_sql("length")} AS bucket, sum(weight) AS calls, max(weight) AS heaviest,
        sum(length) AS total, sum(length * (weight - 1)) AS extra
    FROM ({_MEASUREMENTS} FROM ({callers}) ARRAY JOIN {_CALLS} AS call)
    ARRAY JOIN lengths AS length, range(length(lengths)) AS side
    WHERE minute BETWEEN {query.first_minute} AND {query.last_minute}
    GROUP BY {_KEY}, bucket
)
GROUP BY {_KEY}
"""  # noqa: S608  # our own names, and conditions that sqlglot has written


def parse_calls(rows: list[tuple[Any, ...]]) -> Iterator[EdgePart]:
    for minute, *ends, connection, side, failed, named, sums, cells in rows:
        client, server = (Service(*json.loads(end)) for end in ends)
        fields, peer = json.loads(named or "[]"), ""
        if connection == Connection.CONSUME:
            client = Service(*fields)
        elif connection == Connection.PUBLISH:
            server = Service(*fields)
        elif side == Side.SIGHTING:
            peer = Peer(*fields).name
        elif fields:
            server = Service(Peer(*fields).name)
        total_ns, extra_ns, is_estimate = sums
        buckets, counts = zip(*cells, strict=True)
        durations = Durations(
            total_ns + round(extra_ns), buckets, counts, bool(is_estimate)
        )
        yield EdgePart(
            minute, client, server, connection, side, bool(failed), peer, durations
        )
