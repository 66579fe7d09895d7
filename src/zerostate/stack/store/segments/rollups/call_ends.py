"""Vectorised pairing of the spans at both ends of a call; see the tests' `call_reference`."""

from collections.abc import Sequence
from typing import Final, TypeAlias

import numpy as np
import pyarrow as pa

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store.aggregates.call_metrics import CALLERS, RECEIVERS
from zerostate.stack.store.aggregates.span_metrics import MAX_DURATION_NS, MINUTE_NS
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.store.segments.format.arrays import ids_of
from zerostate.stack.store.segments.rollups.call_attributes import peers_of
from zerostate.stack.store.segments.rollups.call_duplicates import (
    are_connections,
    duplicate_rows,
)
from zerostate.stack.store.segments.rollups.rollup import Numbers
from zerostate.stack.store.segments.rollups.span_columns import services_of, weights_of

CallEnds: TypeAlias = dict[str, Numbers]
"""Columnar table of the spans that may be the caller or callee side of a call."""

Names: TypeAlias = dict[Service, int]
"""The index of each service, peer and topic. Index 0 is `NO_NAME`."""

NO_NAME: Final = Service("")

_STATE: Final = ("has_callee", "is_covered", "is_linked", "is_settled")

END_COLUMNS: Final = {
    "id": "<u8",
    "parent": "<u8",
    "minute": "<i8",
    "length_ns": "<i8",
    "weight": "<f8",
    "service": "<u4",
    "peer": "<u4",
    "kind": "u1",
    "failed": "?",
    "is_database": "?",
    **dict.fromkeys(_STATE, "?"),
}
"""The dtypes of `CallEnds`.

- ``id`` and ``parent`` hash a span id with its trace id.
- ``peer`` is the callee that a client span names, the topic of a producer, or 0.
- ``has_callee``: a child of the span received a call.
- ``is_covered``: another span represents the call to ``peer``.
- ``is_linked``: the call from the span's parent, if any, has been counted.
- ``is_settled``: the calls that the span measures at the client have been counted.
"""

_MULTIPLIERS: Final = np.array([0xBF58476D1CE4E5B9, 0x94D049BB133111EB], np.uint64)
_ONE: Final = np.uint64(1)


def ends_of(table: pa.Table, names: Names) -> CallEnds:
    """Build the `CallEnds` of the spans, adding their services and peers to `names`.

    An additional column, ``is_connection``, marks successful connections to databases.
    """
    kinds = table["kind"].to_numpy()
    service_index, services = services_of(table)
    weights = weights_of(table)
    words = ids_of(table["trace_id"], "<u8")
    traces = _mix(_mix(words[::2] + _MULTIPLIERS[0]) ^ words[1::2])
    ends = {
        "id": _hashes(traces, table["span_id"]),
        "parent": _hashes(traces, table["parent_id"]),
        "minute": (table["start_ns"].to_numpy() // MINUTE_NS).astype(np.int64),
        "length_ns": np.clip(table["duration_ns"].to_numpy(), 0, MAX_DURATION_NS),
        "weight": np.ones(len(table)) if weights is None else weights,
        "service": intern(services, names)[service_index],
        "peer": np.zeros(len(table), np.uint32),
        "kind": np.where((kinds < 0) | (kinds > max(SpanKind)), 0, kinds).astype("u1"),
        "failed": table["status"].to_numpy() == StatusCode.ERROR,
        **{name: np.zeros(len(table), bool) for name in ("is_database", *_STATE)},
    }
    clients = np.flatnonzero(kinds == SpanKind.CLIENT)
    if len(clients):
        index, peers = peers_of(table, clients)
        ends["peer"][clients] = intern([Service(p.name) for p in peers], names)[index]
        ends["is_database"][clients] = np.array([p.is_database for p in peers])[index]
    _exclude_non_calls(table, ends)
    return ends


def _exclude_non_calls(table: pa.Table, ends: CallEnds) -> None:
    """Keep successful connections and duplicate spans from counting as database calls."""
    ends["is_connection"] = np.zeros(len(table), bool)
    rows = np.flatnonzero(ends["is_database"])
    if not len(rows):
        return
    connections = rows[are_connections(table, rows) & ~ends["failed"][rows]]
    ends["is_connection"][connections] = True
    ends["is_database"][connections], ends["peer"][connections] = False, 0
    rows = rows[ends["is_database"][rows] & (ends["parent"][rows] != 0)]
    repeats = duplicate_rows(table, rows, ends["parent"][rows], ends["peer"][rows])
    ends["is_covered"][repeats] = True


def intern(services: Sequence[Service], names: Names) -> Numbers:
    return np.array([names.setdefault(s, len(names)) for s in services], np.uint32)


def pair(ends: CallEnds, names: Names) -> CallEnds:
    """Empty `ends`, and return its distinct rows with updated state and two more columns.

    ``parent_at`` is the row of the parent, or -1. ``is_callee`` marks the spans that
    received a call from their parent that has not been counted.
    """
    ends, keys = _sorted_by_id(ends)
    ids, kinds = ends["id"], ends["kind"]
    # A server span may share its client's id, and then is the parent of that id's
    # children; see `separate_shared_ids`.
    at = np.empty(len(ids), np.intp)
    # Searching in sorted order avoids a cache miss at every step.
    by_parent = np.argsort(ends["parent"])
    at[by_parent] = np.searchsorted(keys, ends["parent"][by_parent] | _ONE, "right") - 1
    parent_at = np.where((ids[at] == ends["parent"]) & (ends["parent"] != 0), at, -1)
    twins = np.flatnonzero((ids[1:] == ids[:-1]) & (kinds[:-1] == SpanKind.CLIENT)) + 1
    parent_at[twins] = twins - 1
    has_parent = parent_at >= 0

    # The environment is not part of a service's identity.
    identities = intern([name._replace(environment="") for name in names], {})
    services = identities[ends["service"]]
    is_callee = (services != services[parent_at]) | (
        is_either(kinds[parent_at], CALLERS) & is_either(kinds, RECEIVERS)
    )
    is_callee &= has_parent & ~ends["is_linked"]
    ends["has_callee"][parent_at[is_callee]] = True

    is_database = ends["is_database"]
    is_transport = has_parent & is_database[parent_at] & ~is_database
    is_producer = kinds == SpanKind.PRODUCER
    names_callee = (ends["peer"] != 0) & ~is_producer
    covers = np.where(names_callee, ~is_transport, ends["has_callee"])
    # A wrapper and its client library may both record one message.
    covers = np.where(is_producer[parent_at], is_producer, covers)
    ends["is_covered"] |= is_transport & ~is_producer
    ends["is_covered"][parent_at[covers & has_parent]] = True
    return ends | {"parent_at": parent_at, "is_callee": is_callee}


def _sorted_by_id(ends: CallEnds) -> tuple[CallEnds, Numbers]:
    """Sort by id, server spans last, and keep the longest copy of each span."""
    keys = ends["id"] | (ends["kind"] == SpanKind.SERVER)
    order = np.argsort(keys)
    ordered = keys[order]
    is_first = np.ones(len(keys), bool)
    is_first[1:] = ordered[1:] != ordered[:-1]
    if not is_first.all():
        order = np.lexsort((~ends["is_settled"], -ends["length_ns"], keys))[is_first]
    # One column at a time, so that they are never held twice.
    return {name: ends.pop(name).take(order) for name in list(ends)}, ordered[is_first]


def take(ends: CallEnds, rows: Numbers) -> CallEnds:
    numbers = np.flatnonzero(rows) if rows.dtype == bool else rows
    return {name: values.take(numbers) for name, values in ends.items()}


def is_either(kinds: Numbers, options: tuple[int, int]) -> Numbers:
    mask: Numbers = (kinds == options[0]) | (kinds == options[1])
    return mask


def _hashes(traces: Numbers, span_ids: pa.ChunkedArray) -> Numbers:
    """Hash each span id with its trace's hash to an even number; 0 for a missing id."""
    ids = ids_of(span_ids, "<u8")
    return np.where(ids == 0, 0, _mix(traces + _mix(ids)) << _ONE)


def _mix(words: Numbers) -> Numbers:
    """Apply the SplitMix64 finaliser. A linear hash would collide for sequential ids."""
    words = (words ^ (words >> np.uint64(30))) * _MULTIPLIERS[0]
    words = (words ^ (words >> np.uint64(27))) * _MULTIPLIERS[1]
    mixed: Numbers = words ^ (words >> np.uint64(31))
    return mixed
