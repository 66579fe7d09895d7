"""Service graph construction: vectorised pairing of caller and receiver spans."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, TypeAlias

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store.call_metrics import (
    CALLERS,
    DATABASE_KEYS,
    EXTERNAL_KEY,
    RECEIVERS,
    TOPIC_KEYS,
    CallMetrics,
    Connection,
)
from zerostate.stack.store.segments.format.columns import OVERFLOW, column_name
from zerostate.stack.store.segments.format.json_text import value_from_text
from zerostate.stack.store.segments.rollups.rollup import Numbers, Rollup, metrics_of
from zerostate.stack.store.span_metrics import (
    MAX_DURATION_NS,
    MINUTE_NS,
    Durations,
    MetricsQuery,
    OperationMetrics,
)

CallEnds: TypeAlias = dict[str, Numbers]
"""A column table of call ends: client, server, producer and consumer spans."""

END_COLUMNS: Final = {
    "id": "<u8",
    "parent": "<u8",
    "minute": "<i8",
    "length_ns": "<i8",
    "service": "<u4",
    "peer": "<u4",
    "kind": "u1",
    "connection": "u1",
    "failed": "?",
}
"""The dtypes of `CallEnds`. ``id`` and ``parent`` hash a span id with its trace id.
``peer`` is the callee named by a client span's attributes, or 0."""

_PEERS: Final = (*DATABASE_KEYS, EXTERNAL_KEY)
"""Attributes that name a client span's callee, in order of precedence."""

_INPUT_COLUMNS: Final = {
    *(
        "trace_id",
        "parent_id",
        "start_ns",
        "duration_ns",
        "service",
        "status",
        OVERFLOW,
    ),
    *(column_name(key, "s") for key in (*_PEERS, *TOPIC_KEYS)),
}

_FACTORS: Final = np.array(
    [0x9E3779B97F4A7C15, 0xC2B2AE3D27D4EB4F, 0xD6E8FEB86659FD93], np.uint64
)

_SERVER_SIDE: Final = 1
_FAILED: Final = 2
_FLAG_COMBINATIONS: Final = 4
"""Flags in a series' status field: whether it holds server-side durations, and whether the
calls failed."""


@dataclass(frozen=True, slots=True, eq=False)
class ServiceGraph:
    """Aggregated service graph edges, and the call ends that are not yet paired.

    Attributes:
        rollup: The edges. Each series is (client, server, connection, flags).
        names: The service and peer names that `ends` refers to.
        ends: Ends whose counterpart may be in another segment.
    """

    rollup: Rollup
    names: tuple[str, ...]
    ends: CallEnds

    @classmethod
    def of_spans(cls, table: pa.Table) -> "ServiceGraph":
        kinds = table["kind"].to_numpy()
        rows = np.flatnonzero(_is_either(kinds, CALLERS) | _is_either(kinds, RECEIVERS))
        needed = [name for name in table.column_names if name in _INPUT_COLUMNS]
        spans = table.select(needed).take(pa.array(rows))
        names: dict[str, int] = {"": 0}
        ids = _hashes(table, "span_id")
        ends = {
            "id": ids[rows],
            "parent": _hashes(spans, "parent_id"),
            "minute": (spans["start_ns"].to_numpy() // MINUTE_NS).astype(np.int64),
            "length_ns": np.clip(spans["duration_ns"].to_numpy(), 0, MAX_DURATION_NS),
            "service": _intern_names(spans["service"], names),
            "kind": kinds[rows],
            "failed": spans["status"].to_numpy() == StatusCode.ERROR,
            **_peers(spans, kinds[rows] == SpanKind.CLIENT, names),
        }
        topics = _first_of(spans, TOPIC_KEYS, names)[0]
        calls = _join(tuple(names), ends, may_continue=True)
        topic_edges = _topic_edges(tuple(names), ends, topics)
        # A receiver cannot be paired later if its parent is in this segment.
        parents = calls.ends["parent"]
        is_elsewhere = (parents != 0) & (_search_sorted(np.sort(ids), parents) < 0)
        is_open = _is_either(calls.ends["kind"], CALLERS) | is_elsewhere
        rollup = Rollup.union([calls.rollup, topic_edges])
        return cls(rollup, calls.names, _take(calls.ends, is_open))


def merged(parts: Sequence[ServiceGraph]) -> ServiceGraph:
    joined = _join(*_concat_ends(parts), may_continue=True)
    rollups = [*(part.rollup for part in parts), joined.rollup]
    return replace(joined, rollup=Rollup.union(rollups))


def finalise_calls(
    parts: Mapping[int, ServiceGraph], due: Iterable[int]
) -> dict[int, ServiceGraph]:
    """Finalise the `due` segments by pairing their callers with receivers in all `parts`.

    The returned graphs retain only their receiver ends.
    """
    names, ends = _concat_ends(list(parts.values()))
    sizes = [len(part.ends["id"]) for part in parts.values()]
    ends["segment"] = np.repeat(np.array(list(parts), np.int64), sizes)
    is_due = np.isin(ends["segment"], list(due))
    candidates = _take(ends, is_due | ~_is_either(ends["kind"], CALLERS))
    callers, receivers, _ = _pair(candidates, may_continue=False)
    finalised = {}
    for number in due:
        own = callers["segment"] == number
        calls = parts[number]
        added = _rollup(names, _take(callers, own), _take(receivers, own))
        finalised[number] = ServiceGraph(
            Rollup.union([calls.rollup, added]),
            calls.names,
            _take(calls.ends, ~_is_either(calls.ends["kind"], CALLERS)),
        )
    return finalised


def _concat_ends(parts: Sequence[ServiceGraph]) -> tuple[tuple[str, ...], CallEnds]:
    """Concatenate the ends of `parts`, and return them with a shared name table."""
    names: dict[str, int] = {}
    ends = [{name: np.zeros(0, kind) for name, kind in END_COLUMNS.items()}]
    for part in parts:
        numbers = np.array([names.setdefault(n, len(names)) for n in part.names], int)
        moved = {name: numbers[part.ends[name]] for name in ("service", "peer")}
        ends.append(part.ends | moved)
    return tuple(names), _concat(ends)


def call_metrics_of(
    parts: Sequence[ServiceGraph], query: MetricsQuery
) -> tuple[CallMetrics, ...]:
    rollups = [part.rollup for part in parts] + [
        _join(*_concat_ends(parts), may_continue=False).rollup
    ]
    unfiltered = replace(query, service=None)
    rows: defaultdict[tuple[int, str, str, int], list[OperationMetrics]]
    rows = defaultdict(list)
    for row in metrics_of(rollups, unfiltered):
        if query.service in (None, row.service, row.operation):
            rows[row.key[:4]].append(row)
    return tuple(_metrics(key, group) for key, group in sorted(rows.items()))


def _metrics(
    key: tuple[int, str, str, int], rows: Iterable[OperationMetrics]
) -> CallMetrics:
    ends: tuple[list[Durations], list[Durations]] = [], []
    failed = 0
    for row in rows:
        end = row.status & _SERVER_SIDE
        ends[end].append(row.durations)
        if row.status == _FAILED:
            failed += row.durations.span_count
    minute, client, server, connection = key
    return CallMetrics(
        minute=minute,
        client=client,
        server=server,
        connection=Connection(connection),
        failed=failed,
        client_durations=Durations.union(ends[0]),
        server_durations=Durations.union(ends[1]),
    )


def _join(
    names: tuple[str, ...], ends: CallEnds, *, may_continue: bool
) -> ServiceGraph:
    """Pair and aggregate `ends`. `may_continue` means that more ends may exist elsewhere."""
    callers, receivers, unpaired = _pair(ends, may_continue=may_continue)
    return ServiceGraph(_rollup(names, callers, receivers), names, unpaired)


def _pair(ends: CallEnds, *, may_continue: bool) -> tuple[CallEnds, CallEnds, CallEnds]:
    """Return the callers and receivers of paired calls, and the unpaired ends."""
    is_caller = _is_either(ends["kind"], CALLERS)
    callers, receivers = _take(ends, is_caller), _take(ends, ~is_caller)
    callers = _take(callers, np.argsort(callers["id"]))
    # A server span may share its client's span id; see `separate_shared_ids`.
    twin_at = _search_sorted(callers["id"], receivers["id"])
    has_twin = np.zeros(len(callers["id"]) + 1, bool)
    has_twin[twin_at] = twin_at >= 0
    child_at = _search_sorted(callers["id"], receivers["parent"])
    caller_at = np.where(has_twin[child_at], -1, child_at)
    caller_at = np.where(twin_at >= 0, twin_at, caller_at)

    is_client = callers["kind"] == SpanKind.CLIENT
    is_virtual = (callers["peer"] != 0) & (callers["connection"] == Connection.DATABASE)
    paired = caller_at >= 0
    paired[paired] = ~is_virtual[caller_at[paired]]
    has_receiver = np.zeros(len(is_client), bool)
    has_receiver[caller_at[paired]] = True
    if not may_continue:
        is_virtual |= (callers["peer"] != 0) & ~has_receiver
    paired_callers, paired_receivers = (
        _take(callers, caller_at[paired]),
        _take(receivers, paired),
    )
    paired_callers["connection"] = np.where(
        paired_callers["kind"] == SpanKind.PRODUCER,
        Connection.MESSAGING,
        Connection.REQUEST,
    )
    virtual_callers = _take(callers, is_virtual)
    # Paired producers are retained, because a message can have several consumers.
    unpaired = [
        _take(callers, ~(has_receiver & is_client | is_virtual)),
        _take(receivers, caller_at < 0),
    ]
    return (
        _concat([paired_callers, virtual_callers]),
        _concat(
            [paired_receivers, virtual_callers | {"service": virtual_callers["peer"]}]
        ),
        _concat(unpaired),
    )


def _rollup(names: tuple[str, ...], callers: CallEnds, receivers: CallEnds) -> Rollup:
    codes = callers["service"].astype(np.int64) * len(names) + receivers["service"]
    codes = codes * len(Connection) + callers["connection"]
    codes = (
        codes * _FLAG_COMBINATIONS + (callers["failed"] | receivers["failed"]) * _FAILED
    )
    distinct, series_index = np.unique(
        np.concatenate([codes, codes + _SERVER_SIDE]), return_inverse=True
    )
    series = []
    for code in distinct.tolist():
        rest, flags = divmod(code, _FLAG_COMBINATIONS)
        rest, connection = divmod(rest, len(Connection))
        client, server = divmod(rest, len(names))
        series.append((names[client], names[server], connection, flags))
    return Rollup.of_durations(
        tuple(series),
        series_index,
        np.tile(callers["minute"], 2),
        np.concatenate([callers["length_ns"], receivers["length_ns"]]),
    )


def _take(ends: CallEnds, rows: Numbers) -> CallEnds:
    numbers = np.flatnonzero(rows) if rows.dtype == bool else rows
    return {name: values.take(numbers) for name, values in ends.items()}


def _concat(parts: Sequence[CallEnds]) -> CallEnds:
    return {name: np.concatenate([part[name] for part in parts]) for name in parts[0]}


def _is_either(kinds: Numbers, pair: tuple[int, int]) -> Numbers:
    mask: Numbers = (kinds == pair[0]) | (kinds == pair[1])
    return mask


def _search_sorted(haystack: Numbers, needles: Numbers) -> Numbers:
    """Return the index of each needle in the sorted `haystack`, or -1."""
    if not len(haystack):
        return np.full(len(needles), -1)
    indices = np.minimum(np.searchsorted(haystack, needles), len(haystack) - 1)
    return np.where((haystack[indices] == needles) & (needles != 0), indices, -1)


def _hashes(table: pa.Table, name: str) -> Numbers:
    """Hash each span id together with its trace id; a missing id hashes to 0."""
    traces, ids = _words(table["trace_id"]), _words(table[name])
    factors = _FACTORS
    hashes = traces[::2] * factors[0] + traces[1::2] * factors[1] + ids * factors[2]
    return np.where(ids == 0, 0, hashes | np.uint64(1))


def _words(ids: pa.ChunkedArray) -> Numbers:
    width = ids.type.byte_width
    filled = pc.fill_null(ids, bytes(width)).combine_chunks()
    data = filled.buffers()[1][filled.offset * width :]
    words: Numbers = np.frombuffer(data, "<u8", len(filled) * width // 8)
    return words


def _intern_names(strings: pa.ChunkedArray, names: dict[str, int]) -> Numbers:
    """Return the index of each string in `names`, adding new strings to it."""
    encoded = strings.unify_dictionaries().combine_chunks()
    numbers = [names.setdefault(n, len(names)) for n in encoded.dictionary.to_pylist()]
    indices = encoded.indices.fill_null(len(numbers)).to_numpy()
    name_ids: Numbers = np.array([*numbers, 0]).take(indices)
    return name_ids


def _peers(spans: pa.Table, is_client: Numbers, names: dict[str, int]) -> CallEnds:
    """Return the ``peer`` and ``connection`` columns, from client span attributes."""
    peers, key_indices = _first_of(spans, _PEERS, names)
    peers = np.where(is_client, peers, 0)
    is_external = key_indices == _PEERS.index(EXTERNAL_KEY)
    connections = np.where(is_external, Connection.EXTERNAL, Connection.DATABASE)
    return {"peer": peers, "connection": np.where(peers != 0, connections, 0)}


def _topic_edges(names: tuple[str, ...], ends: CallEnds, topics: Numbers) -> Rollup:
    """Aggregate the producer-to-topic and topic-to-consumer edges."""
    is_producer = (topics != 0) & (ends["kind"] == SpanKind.PRODUCER)
    is_consumer = (topics != 0) & (ends["kind"] == SpanKind.CONSUMER)
    producers = _take(ends, is_producer) | {
        "connection": np.full(np.count_nonzero(is_producer), int(Connection.PUBLISH))
    }
    consumers = _take(ends, is_consumer) | {
        "connection": np.full(np.count_nonzero(is_consumer), int(Connection.CONSUME))
    }
    return _rollup(
        names,
        _concat([producers, consumers | {"service": topics[is_consumer]}]),
        _concat([producers | {"service": topics[is_producer]}, consumers]),
    )


def _first_of(
    spans: pa.Table, keys: Sequence[str], names: dict[str, int]
) -> tuple[Numbers, Numbers]:
    """Return each span's first non-empty attribute among `keys`, and that key's index.

    Values are returned as indices into `names`; 0 means none.
    """
    numbers, key_indices = np.zeros((2, len(spans)), np.int64)
    rest = spans[OVERFLOW]
    pattern = "|".join(f'"{key}"'.replace(".", r"\.") for key in keys)
    in_rest = bool(pc.any(pc.match_substring_regex(rest, pattern)).as_py())
    for key_index, key in reversed(list(enumerate(keys))):
        column = column_name(key, "s")
        columns = [spans[column]] if column in spans.column_names else []
        if in_rest:
            columns.append(_from_rest(rest, key))
        for strings in columns:
            named = _intern_names(strings, names)
            numbers = np.where(named != 0, named, numbers)
            key_indices = np.where(named != 0, key_index, key_indices)
    return numbers, key_indices


def _from_rest(rest: pa.ChunkedArray, key: str) -> pa.ChunkedArray:
    name = key.replace(".", r"\.")
    pattern = rf'[{{,]"{name}":(?P<value>"(?:[^"\\]|\\.)*")'
    matches = pc.struct_field(pc.extract_regex(rest, pattern), "value")
    encoded = matches.combine_chunks().dictionary_encode()
    strings: list[Any] = [
        value_from_text(text) for text in encoded.dictionary.to_pylist()
    ]
    return pa.chunked_array(
        [
            pa.DictionaryArray.from_arrays(
                encoded.indices, pa.array(strings, pa.string())
            )
        ]
    )
