"""Service graph edges, paired and aggregated by ClickHouse; see the tests' `call_reference`.

For each function that is applied to a column of a subquery, ClickHouse's analyser hashes
the entire subquery. The outer queries therefore compute in lambdas, whose arguments do
not have that cost.
"""

import json
from collections.abc import Iterable, Iterator
from typing import Any, Final

from zerostate.stack.otlp import SpanKind
from zerostate.stack.otlp.model import UNKNOWN_SERVICE
from zerostate.stack.store.aggregates.call_metrics import (
    CALLERS,
    RECEIVERS,
    Connection,
    EdgePart,
    Side,
)
from zerostate.stack.store.clickhouse.intervals import Intervals, within
from zerostate.stack.store.clickhouse.metrics import (
    DURATION,
    ENVIRONMENT,
    FAILED,
    MERGED_SUMS,
    MINUTE,
    NAMESPACE,
    SUMS_TYPE,
    WEIGHT,
    bucket_sql,
    parse_durations,
)
from zerostate.stack.store.clickhouse.stringify import KINDS
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.reading.call_peers import AUTHORITY_PATTERN, Peer
from zerostate.trace_analysis.reading.tables.conventions import (
    DRIVER_STEP_NAMES,
    PEER_KEYS,
    QUEUE,
)

SERIES_TYPE: Final = (
    f"Tuple(Tuple(String, String, UInt8, UInt8, UInt8, String), Tuple({SUMS_TYPE}))"
)
"""The key and the sums of `calls_sql`."""

MERGES: Final = MERGED_SUMS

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
    {NAMESPACE} AS namespace, {ENVIRONMENT} AS environment,
    {DURATION} AS length, {FAILED} AS failed, {WEIGHT} AS weight,
    toUInt64(toUnixTimestamp64Nano(Timestamp)) AS start, cityHash64(ScopeName) AS scope,
    match(SpanName, {"(?-i)" + DRIVER_STEP_NAMES!r}) AS is_connection, {_first_of(QUEUE)} AS topic,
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
    "siblings": ("UInt64", "siblings"),
    "end": ("UInt64", "start + length"),
    "earliness": ("UInt64", "bitNot(start)"),
    "scope": ("UInt64", "scope"),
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
    kind != {_CLIENT}, 0, concat(peer_system, peer_database) != '',
    if(is_connection AND NOT failed, 0, {_DATABASE}),
    concat(peer_service, peer_host, peer_authority, peer_ip) != '', {_HOST}, 0) AS target,
    if(target = {_DATABASE} AND parent_id != 0, cityHash64(parent_id, if(peer_service != '',
        [peer_service], [peer_system, peer_database, peer_port,
            peer_database_host, peer_database_port,
            lower(if(peer_host != '', peer_host, peer_ip))])), id) AS siblings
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
    max(is_child AND {_field("node_head", "kind")} = {_PRODUCER}) AS has_producer_child,
    max(is_child AND {_field("node_head", "target")} = {_DATABASE}) AS has_database_child,
    max(is_child AND {_field("node_head", "target")} = {_HOST}) AS has_host_child
"""


def _let(body: str, **values: str) -> str:
    """Return SQL that evaluates `body` with names bound to `values`."""
    arrays = ", ".join(f"[{value}]" for value in values.values())
    return f"arrayMap(({', '.join(values)}) -> {body}, {arrays})[1]"


_ROLES: Final = _let(
    _let(
        """(callees, has_twin, has_twin OR notEmpty(callees) OR target != 0,
        (has_twin OR notEmpty(callees)) AND NOT is_named,
        if(is_named OR up = 0, own, up), is_database, if(is_database OR up = 0, own, up))
        """,
        is_named=f"target IN ({_HOST}, {_DATABASE})",
        is_database=f"target = {_DATABASE} AND NOT has_twin",
    ),
    callees=f"""arrayFilter(child -> {_field("child", "service")} != {_field("last", "service")}
        OR {_field("last", "kind")} IN {CALLERS} AND {_field("child", "kind")} IN {RECEIVERS},
        below)""",
    has_twin=f"{_field('first', 'kind')} = {_CLIENT} AND {_field('last', 'kind')} = {_SERVER}",
    target=_field("first", "target"),
)
"""A span's callees, whether a server span shares its id, whether it can yield a call,
and two pairs of a flag and the id of the span that `_NEIGHBOURS` reports it to."""

_CALLEES: Final = f"""
SELECT head, tail, has_database_child, has_host_child, has_producer_child,
    {_let(_ROLES, own="family", up="parent", first="head", last="tail", below="children")}
        AS roles
"""

_REACH: Final = f"substring(head, {sum(_SIZES[:-3]) + 1}, {sum(_SIZES[-3:])})"
"""The last three fields, which are greatest for the outermost of overlapping siblings."""

_NEIGHBOURS: Final = f"""
SELECT (head, tail, roles, has_database_child, has_host_child,
    max(roles.4) OVER (PARTITION BY roles.5), max(roles.6) OVER (PARTITION BY roles.7),
    right({_REACH}, 8) != right(max({_REACH}) OVER (
        PARTITION BY {_field("head", "siblings")}
        ORDER BY {_field("head", "earliness")} DESC), 8),
    has_producer_child AND {_field("head", "kind")} = {_PRODUCER}
) AS node
"""
"""Adds whether a child that names no peer has a callee, whether the parent is a database
call, whether the span repeats a sibling (see `duplicate_calls`), and whether it wraps a producer."""

_CALLS: Final = _let(
    f"""arrayConcat(arrayMap(callee -> (it.2, callee, true), callees),
    if(has_twin, [(it.1, it.2, true)], []),
    if(target = {_TOPIC} AND NOT it.9 OR target IN ({_HOST}, {_DATABASE}) AND NOT (has_twin OR notEmpty(callees)
        OR it.4 OR it.6 OR it.8
        OR target = {_HOST} AND (it.5 OR it.7)), [(it.1, it.1, false)], []))
    """,
    callees="it.3.1",
    has_twin="it.3.2",
    target=_field("it.1", "target"),
)
"""The caller and callee of each call of the node ``it``, and whether they differ."""

_CONNECTION: Final = f"""multiIf(
    is_paired AND (kind = {_PRODUCER} OR {_field("measured", "kind")} = {_CONSUMER}),
    {Connection.MESSAGING:d}, is_paired, {Connection.REQUEST:d},
    kind = {_PRODUCER}, {Connection.PUBLISH:d},
    kind = {_CONSUMER}, {Connection.CONSUME:d},
    target = {_DATABASE}, {Connection.DATABASE:d}, {Connection.EXTERNAL:d})"""

_SIDES: Final = _let(
    f"""arrayMap((side, length) -> (minute,
        (lines[1], server, connection, toUInt8(side), failed,
            if(is_paired AND side != {Side.SIGHTING:d}, '', lines[2])),
        map({bucket_sql("length")}, weight), length, length * (weight - 1), weight > 1
    ), range(length(lengths)), lengths)""",
    minute=_field("measured", "minute"),
    lines=_lines("caller"),
    server=f"{_lines('callee')}[1]",
    connection=_CONNECTION,
    failed=f"greatest({_field('measured', 'failed')}, {_field('callee', 'failed')})",
    weight=f"greatest({_field('caller', 'weight')}, "
    f"if(is_named, 1, {_field('callee', 'weight')}))",
    lengths=f"arraySlice([{_field('measured', 'length')}, {_field('callee', 'length')}, 0], "
    "1, 2 + (is_paired AND is_named))",
)

_MEASUREMENTS: Final = _let(
    _let(
        _SIDES,
        measured=f"if(kind IN {CALLERS}, caller, callee)",
        is_named=f"target IN ({_HOST}, {_DATABASE})",
    ),
    caller="call.1",
    callee="call.2",
    is_paired="call.3",
    kind=_field("call.1", "kind"),
    target=_field("call.1", "target"),
)
"""The minute, the key and the summands of each side of ``call``."""


def calls_sql(source: str, minutes: Intervals, point: str, minute: str = MINUTE) -> str:
    """Return SQL for the point, key and sums of each edge part in `minutes`.

    `source` is the FROM clause of the spans to pair. `point` is a function of ``minute``,
    and `minute` is the SQL that assigns it to a span.
    """
    spans = f"{_SPANS} FROM ({_COLUMNS}, {minute} AS minute FROM {source})"
    families = f"""
{_FAMILIES} FROM ({_NODES} FROM ({spans}) GROUP BY id)
ARRAY JOIN if(node_parent = 0, [0], [0, 1]) AS is_child
GROUP BY family HAVING min(is_child) = 0"""
    nodes = f"{_NEIGHBOURS} FROM ({_CALLEES} FROM ({families})) WHERE roles.3"
    parts = f"arrayFlatten(arrayMap(call -> {_MEASUREMENTS}, {_CALLS}))"
    selected = _let(within("minute", minutes), minute="item.1")
    stepped = (
        f"({_let(point, minute='item.1')}, item.2, item.3, item.4, item.5, item.6)"
    )
    parts = f"arrayMap(item -> {stepped}, arrayFilter(item -> {selected}, {parts}))"
    return f"""
SELECT part.1 AS point, part.2 AS key,
    (sumMap(part.3), sum(part.4), sum(part.5), max(part.6)) AS sums
FROM ({nodes}) ARRAY JOIN {_let(parts, it="node")} AS part GROUP BY point, key
"""  # noqa: S608  # our own names


def parse_calls(rows: list[tuple[Any, ...]]) -> Iterator[EdgePart]:
    for minute, (*ends, connection, side, failed, named), sums in rows:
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
        durations = parse_durations(sums)
        yield EdgePart(
            minute, client, server, connection, side, bool(failed), peer, durations
        )
