"""The service graph of a segment, and calls whose spans are in different segments."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
import pyarrow as pa

from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.aggregates.call_metrics import (
    CALLERS,
    RECEIVERS,
    Connection,
    EdgePart,
    Side,
)
from zerostate.stack.store.aggregates.span_metrics import MetricsQuery
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.store.segments.rollups.call_attributes import (
    distinct_rows,
    topics_of,
)
from zerostate.stack.store.segments.rollups.call_ends import (
    END_COLUMNS,
    NO_NAME,
    CallEnds,
    Names,
    ends_of,
    intern,
    is_either,
    pair,
    take,
)
from zerostate.stack.store.segments.rollups.rollup import Numbers, Rollup
from zerostate.stack.store.segments.rollups.span_columns import encoded, unique_inverse

_MAX_RARE_ENDS: Final = 1_000
"""Spans of a segment's rarest operations that are retained in case they have a child in
another segment and service. Frequent operations reveal that within the segment."""


@dataclass(frozen=True, slots=True, eq=False)
class ServiceGraph:
    """Aggregated service graph edges, and the spans that later pairing may need.

    Attributes:
        rollup: The edges. Each series is a flattened `EdgePart` key.
        names: The services and peers that `ends` refers to.
        ends: Spans whose counterpart may be in another segment.
    """

    rollup: Rollup
    names: tuple[Service, ...]
    ends: CallEnds

    @classmethod
    def of_spans(
        cls, table: pa.Table, starts_ns: range | None = None
    ) -> "ServiceGraph":
        """Pair spans into calls.

        With `starts_ns`, only the calls that start in that range are counted. The other
        spans are still paired, because they may be the other side of such a call.
        """
        names: Names = {NO_NAME: 0}
        ends = ends_of(table, names)
        if starts_ns is not None:
            own_ns = table["start_ns"].to_numpy()
            # The calls that a settled span measures are counted neither here nor later.
            ends["is_settled"] = (own_ns < starts_ns.start) | (own_ns >= starts_ns.stop)
        topic_calls = _topic_calls(table, ends, names)
        ends = pair(ends | {"operation": encoded(table["operation"])[0]}, names)
        kinds, parent_at = ends["kind"], ends["parent_at"]
        # Other pairs wait, because a span with a shared id may yet come between them.
        is_final = is_either(kinds, RECEIVERS) & is_either(kinds[parent_at], CALLERS)
        is_pending = ends["is_callee"] & ~is_final
        is_retained = _is_retained(ends, is_pending)
        is_due = ~ends["is_settled"]
        calls = [
            topic_calls,
            _paired_calls(ends, ends["is_callee"] & is_final & is_due[parent_at]),
            _peer_calls(ends, ~is_retained & is_due),
        ]
        ends["is_linked"] = (parent_at >= 0) & ~is_pending
        retained = take({name: ends[name] for name in END_COLUMNS}, is_retained)
        return cls(_rollup(names, calls), tuple(names), retained)


def _is_retained(ends: CallEnds, is_pending: Numbers) -> Numbers:
    """Select the spans that may be part of a call with a span in another segment."""
    kinds, parent_at = ends["kind"], ends["parent_at"]
    is_open = ~ends["has_callee"] & ~ends["is_covered"]
    is_local = ends["is_database"] | ends["is_connection"]
    retained: Numbers = (
        is_pending
        | ((ends["parent"] != 0) & (parent_at < 0))
        | ((kinds == SpanKind.CLIENT) & ~ends["has_callee"] & ~is_local)
        # A message can have several consumers.
        | (kinds == SpanKind.PRODUCER)
    )
    retained[parent_at[is_pending]] = True

    services = int(ends["service"].max(initial=0)) + 1
    codes = ends["operation"].astype(np.int64) * services + ends["service"]
    operation = unique_inverse(codes)[1]
    counts = np.bincount(operation)
    by_count = np.argsort(counts, kind="stable")
    is_rare, is_calling = np.zeros((2, len(counts)), bool)
    is_rare[by_count] = np.cumsum(counts[by_count]) <= _MAX_RARE_ENDS
    is_in_database = (parent_at >= 0) & ends["is_database"][parent_at]
    is_calling[operation[parent_at[is_pending | is_in_database]]] = True
    retained |= is_rare[operation] | (is_calling[operation] & is_open)
    # Without its server span, a client would become the parent of their shared id.
    retained[1:] |= retained[:-1] & (ends["id"][1:] == ends["id"][:-1])
    return retained


def merged(parts: Sequence[ServiceGraph]) -> ServiceGraph:
    names, ends = _concat_ends(parts)
    rollup = Rollup.union([part.rollup for part in parts])
    return ServiceGraph(rollup, tuple(names), ends)


def finalise_calls(
    parts: Mapping[int, ServiceGraph], due: Iterable[int]
) -> dict[int, ServiceGraph]:
    """Count the pending calls of the `due` segments, using the ends of all `parts`.

    The returned graphs retain their ends, as counterparts for later segments.
    """
    numbers = sorted(parts)
    names, ends = _concat_ends([parts[number] for number in numbers])
    sizes = [len(parts[number].ends["id"]) for number in numbers]
    ends = pair(ends | {"segment": np.repeat(numbers, sizes)}, names)
    finalised = {}
    for number in due:
        graph = parts[number]
        added = _pending_rollup(names, ends, ends["segment"] == number)
        finalised[number] = ServiceGraph(
            Rollup.union([graph.rollup, added]),
            graph.names,
            graph.ends | {"is_settled": np.ones(len(graph.ends["id"]), bool)},
        )
    return finalised


def edge_parts_of(
    graphs: Sequence[ServiceGraph], query: MetricsQuery
) -> Iterator[EdgePart]:
    """Yield the parts of all services' edges within the range of `query`."""
    names, ends = _concat_ends(graphs)
    ends = pair(ends, names)
    pending = _pending_rollup(names, ends, np.ones(len(ends["id"]), bool))
    rollups = [
        rollup.where(np.ones(len(rollup.series), bool), query)
        for rollup in (pending, *(graph.rollup for graph in graphs))
    ]
    for series, minute, durations, _ in Rollup.union(rollups).rows():
        client, server = Service(*series[:3]), Service(*series[3:6])
        connection, side, failed, peer = series[6:]
        yield EdgePart(
            minute, client, server, connection, side, bool(failed), peer, durations
        )


def _concat_ends(parts: Sequence[ServiceGraph]) -> tuple[Names, CallEnds]:
    """Concatenate the ends of `parts`, and return them with a shared name table."""
    names: Names = {NO_NAME: 0}
    ends = [{name: np.zeros(0, kind) for name, kind in END_COLUMNS.items()}]
    for part in parts:
        if len(part.ends["id"]):
            numbers = intern(part.names, names)
            moved = {name: numbers[part.ends[name]] for name in ("service", "peer")}
            ends.append(part.ends | moved)
    return names, _concat(ends)


def _concat(parts: Sequence[CallEnds]) -> CallEnds:
    return {name: np.concatenate([part[name] for part in parts]) for name in parts[0]}


def _pending_rollup(names: Names, ends: CallEnds, is_selected: Numbers) -> Rollup:
    """Aggregate the uncounted calls that the selected spans measure at the client."""
    is_due = is_selected & ~ends["is_settled"]
    children = np.flatnonzero(ends["is_callee"])
    is_due_callee = np.zeros(len(is_due), bool)
    is_due_callee[children] = is_due[_at_client(ends, children)]
    calls = [_paired_calls(ends, is_due_callee), _peer_calls(ends, is_due)]
    return _rollup(names, calls)


def _at_client(ends: CallEnds, children: Numbers) -> Numbers:
    parents = ends["parent_at"][children]
    return np.where(is_either(ends["kind"][parents], CALLERS), parents, children)


def _paired_calls(ends: CallEnds, is_selected: Numbers) -> CallEnds:
    """Return the calls that the selected spans received from their parents."""
    children = np.flatnonzero(is_selected)
    parents, at_client = ends["parent_at"][children], _at_client(ends, children)
    kinds, weights = ends["kind"], ends["weight"]
    peers = ends["peer"][parents] * (kinds[parents] != SpanKind.PRODUCER)
    is_message = (kinds[parents] == SpanKind.PRODUCER) | (
        kinds[at_client] == SpanKind.CONSUMER
    )
    heavier = np.maximum(weights[parents], weights[children])
    return _calls(ends, at_client, children) | {
        "client": ends["service"][parents],
        "connection": np.where(is_message, Connection.MESSAGING, Connection.REQUEST),
        "weight": np.where(peers != 0, weights[parents], heavier),
        "peer": peers,
    }


def _peer_calls(ends: CallEnds, is_selected: Numbers) -> CallEnds:
    """Return the calls of the selected spans to topics, and to peers that have no span."""
    is_producer = ends["kind"] == SpanKind.PRODUCER
    is_alone = (is_producer | ~ends["has_callee"]) & ~ends["is_covered"]
    rows = np.flatnonzero(is_selected & is_alone & (ends["peer"] != 0))
    connections = np.select(
        [is_producer[rows], ends["is_database"][rows]],
        [Connection.PUBLISH, Connection.DATABASE],
        Connection.EXTERNAL,
    )
    return _calls(ends, rows, rows) | {
        "server": ends["peer"][rows],
        "connection": connections,
    }


def _topic_calls(table: pa.Table, ends: CallEnds, names: Names) -> CallEnds:
    """Return the calls from topics to consumers, and give producers their topic as the peer."""
    kinds = ends["kind"]
    rows = np.flatnonzero(is_either(kinds, (SpanKind.PRODUCER, SpanKind.CONSUMER)))
    index, texts = topics_of(table, rows)
    rows, index = rows[index != 0], index[index != 0]
    topics = intern([Service(text) for text in texts], names)[index]
    is_sent = kinds[rows] == SpanKind.PRODUCER
    ends["peer"][rows[is_sent]] = topics[is_sent]
    is_due = ~is_sent & ~ends["is_settled"][rows]
    consumers = rows[is_due]
    return _calls(ends, consumers, consumers) | {
        "client": topics[is_due],
        "connection": np.full(len(consumers), Connection.CONSUME),
    }


def _calls(ends: CallEnds, at_client: Numbers, at_server: Numbers) -> CallEnds:
    """Return a table of calls, given the rows that measure them at each side."""
    return {
        "client": ends["service"][at_client],
        "server": ends["service"][at_server],
        "minute": ends["minute"][at_client],
        "client_ns": ends["length_ns"][at_client],
        "server_ns": ends["length_ns"][at_server],
        "failed": ends["failed"][at_client] | ends["failed"][at_server],
        "weight": ends["weight"][at_client],
        "peer": np.zeros(len(at_client), np.uint32),
    }


def _rollup(names: Names, tables: Sequence[CallEnds]) -> Rollup:
    calls, services = _concat(tables), list(names)
    key = "client", "server", "connection", "failed", "peer"
    index, edges = distinct_rows([calls[name] for name in key])
    numbers: dict[tuple[str | int, ...], int] = {}
    series_of = np.zeros((len(Side), len(edges)), np.int64)
    for edge, (client, server, connection, failed, peer) in enumerate(edges):
        start = *services[client], *services[server], connection
        for side, rest in enumerate(
            [(failed, ""), (failed, ""), (0, services[peer].name)]
        ):
            series = *start, side, *rest
            series_of[side, edge] = numbers.setdefault(series, len(numbers))
    seen = np.flatnonzero(calls["peer"])
    minutes, weights = calls["minute"], calls["weight"]
    return Rollup.of_durations(
        tuple(numbers),
        np.concatenate(
            [
                series_of[Side.CLIENT][index],
                series_of[Side.SERVER][index],
                series_of[Side.SIGHTING][index[seen]],
            ]
        ),
        np.concatenate([minutes, minutes, minutes[seen]]),
        np.concatenate([calls["client_ns"], calls["server_ns"], np.zeros_like(seen)]),
        weights=np.concatenate([weights, weights, np.ones(len(seen))]),
    )
