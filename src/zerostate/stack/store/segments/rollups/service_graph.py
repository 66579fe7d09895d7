"""Calls between services, as columns of numbers: put together from their two ends."""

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
from zerostate.stack.store.segments.format.columns import REST, column_name
from zerostate.stack.store.segments.format.json_text import value_from_text
from zerostate.stack.store.segments.rollups.rollup import Numbers, Rollup, metrics_of
from zerostate.stack.store.span_metrics import (
    MAX_DURATION_NS,
    MINUTE_NS,
    Durations,
    MetricsQuery,
    OperationMetrics,
)

Ends: TypeAlias = dict[str, Numbers]
"""Ends of calls: columns by name."""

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
"""The columns of `Ends`, and their types. ``id`` and ``parent`` are hashes of a span's id
and its trace's; ``peer`` is the name of whom a client says that it called, which may be
none."""

_PEERS: Final = (*DATABASE_KEYS, EXTERNAL_KEY)
"""Attributes that name whom a client called, the best first."""

_NEEDED: Final = {
    *("trace_id", "parent_id", "start_ns", "duration_ns", "service", "status", REST),
    *(column_name(key, "s") for key in (*_PEERS, *TOPIC_KEYS)),
}

_FACTORS: Final = np.array(
    [0x9E3779B97F4A7C15, 0xC2B2AE3D27D4EB4F, 0xD6E8FEB86659FD93], np.uint64
)
"""Odd numbers without a pattern."""

_AT_SERVER: Final = 1
_FAILED: Final = 2
_ENDINGS: Final = 4
"""What the last number of a series says of a call: which end's duration it is, and
whether it failed."""


@dataclass(frozen=True, slots=True, eq=False)
class Calls:
    """What calls add up to, and ends of calls whose other end is elsewhere.

    Attributes:
        rollup: The calls. Its series have client, server, connection, and what they are of.
        names: Services, and peers.
        ends: Those that may belong to an end in another segment.
    """

    rollup: Rollup
    names: tuple[str, ...]
    ends: Ends

    @classmethod
    def of_spans(cls, table: pa.Table) -> "Calls":
        """Return the calls of a segment's table."""
        kinds = table["kind"].to_numpy()
        rows = np.flatnonzero(_are(kinds, CALLERS) | _are(kinds, RECEIVERS))
        needed = [name for name in table.column_names if name in _NEEDED]
        spans = table.select(needed).take(pa.array(rows))
        names: dict[str, int] = {"": 0}
        ids = _hashes(table, "span_id")
        ends = {
            "id": ids[rows],
            "parent": _hashes(spans, "parent_id"),
            "minute": (spans["start_ns"].to_numpy() // MINUTE_NS).astype(np.int64),
            "length_ns": np.clip(spans["duration_ns"].to_numpy(), 0, MAX_DURATION_NS),
            "service": _numbered(spans["service"], names),
            "kind": kinds[rows],
            "failed": spans["status"].to_numpy() == StatusCode.ERROR,
            **_peers(spans, kinds[rows] == SpanKind.CLIENT, names),
        }
        topics = _first_of(spans, TOPIC_KEYS, names)[0]
        calls = _joined(tuple(names), ends, may_come=True)
        through_topics = _through_topics(tuple(names), ends, topics)
        # A parent that is here and did not call is no end of a call.
        parents = calls.ends["parent"]
        is_elsewhere = (parents != 0) & (_places(np.sort(ids), parents) < 0)
        is_open = _are(calls.ends["kind"], CALLERS) | is_elsewhere
        rollup = Rollup.union([calls.rollup, through_topics])
        return cls(rollup, calls.names, _taken(calls.ends, is_open))


def merged(parts: Sequence[Calls]) -> Calls:
    """Return the calls of segments that become one."""
    joined = _joined(*_of_all(parts), may_come=True)
    rollups = [*(one.rollup for one in parts), joined.rollup]
    return replace(joined, rollup=Rollup.union(rollups))


def settled(parts: Mapping[int, Calls], due: Iterable[int]) -> dict[int, Calls]:
    """Return the parts that are due, with whatever their ends called in all `parts`.

    Of their ends, only those that were called are left.
    """
    names, ends = _of_all(list(parts.values()))
    sizes = [len(one.ends["id"]) for one in parts.values()]
    ends["segment"] = np.repeat(np.array(list(parts), np.int64), sizes)
    is_due = np.isin(ends["segment"], list(due))
    meant = _taken(ends, is_due | ~_are(ends["kind"], CALLERS))
    callers, receivers, _ = _paired(meant, may_come=False)
    done = {}
    for number in due:
        own = callers["segment"] == number
        calls = parts[number]
        added = _rollup(names, _taken(callers, own), _taken(receivers, own))
        done[number] = Calls(
            Rollup.union([calls.rollup, added]),
            calls.names,
            _taken(calls.ends, ~_are(calls.ends["kind"], CALLERS)),
        )
    return done


def _of_all(parts: Sequence[Calls]) -> tuple[tuple[str, ...], Ends]:
    """Return the ends of all `parts`, and the names that they refer to."""
    names: dict[str, int] = {}
    ends = [{name: np.zeros(0, kind) for name, kind in END_COLUMNS.items()}]
    for one in parts:
        numbers = np.array([names.setdefault(n, len(names)) for n in one.names], int)
        moved = {name: numbers[one.ends[name]] for name in ("service", "peer")}
        ends.append(one.ends | moved)
    return tuple(names), _concatenated(ends)


def call_metrics_of(
    parts: Sequence[Calls], query: MetricsQuery
) -> tuple[CallMetrics, ...]:
    """Return the answer to `query` over the calls of all `parts`."""
    rollups = [one.rollup for one in parts] + [
        _joined(*_of_all(parts), may_come=False).rollup
    ]
    every = replace(query, service=None)
    rows: defaultdict[tuple[int, str, str, int], list[OperationMetrics]]
    rows = defaultdict(list)
    for one in metrics_of(rollups, every):
        if query.service in (None, one.service, one.operation):
            rows[one.key[:4]].append(one)
    return tuple(_metrics(key, some) for key, some in sorted(rows.items()))


def _metrics(
    key: tuple[int, str, str, int], rows: Iterable[OperationMetrics]
) -> CallMetrics:
    """Return what rows of a rollup say of the calls between two services."""
    ends: tuple[list[Durations], list[Durations]] = [], []
    failed = 0
    for one in rows:
        end = one.status & _AT_SERVER
        ends[end].append(one.durations)
        if one.status == _FAILED:
            failed += one.durations.span_count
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


def _joined(names: tuple[str, ...], ends: Ends, *, may_come: bool) -> Calls:
    """Put calls together, and return what is left of `ends`.

    Args:
        names: What the ends refer to.
        ends: Ends of calls.
        may_come: Whether there may be more of them elsewhere.
    """
    callers, receivers, left = _paired(ends, may_come=may_come)
    return Calls(_rollup(names, callers, receivers), names, left)


def _paired(ends: Ends, *, may_come: bool) -> tuple[Ends, Ends, Ends]:
    """Return both ends of each call, and the ends that are left: see `_joined`."""
    is_caller = _are(ends["kind"], CALLERS)
    callers, receivers = _taken(ends, is_caller), _taken(ends, ~is_caller)
    callers = _taken(callers, np.argsort(callers["id"]))
    # A server span may have the id of its client: see `separate_shared_ids`.
    twin_at = _places(callers["id"], receivers["id"])
    has_twin = np.zeros(len(callers["id"]) + 1, bool)
    has_twin[twin_at] = twin_at >= 0
    child_at = _places(callers["id"], receivers["parent"])
    at = np.where(has_twin[child_at], -1, child_at)
    at = np.where(twin_at >= 0, twin_at, at)

    is_client = callers["kind"] == SpanKind.CLIENT
    alone = (callers["peer"] != 0) & (callers["connection"] == Connection.DATABASE)
    paired = at >= 0
    paired[paired] = ~alone[at[paired]]
    answered = np.zeros(len(is_client), bool)
    answered[at[paired]] = True
    if not may_come:
        alone |= (callers["peer"] != 0) & ~answered
    called, of_pair = _taken(callers, at[paired]), _taken(receivers, paired)
    called["connection"] = np.where(
        called["kind"] == SpanKind.PRODUCER, Connection.MESSAGING, Connection.REQUEST
    )
    of_peer = _taken(callers, alone)
    # A message may have more receivers.
    left = [_taken(callers, ~(answered & is_client | alone)), _taken(receivers, at < 0)]
    return (
        _concatenated([called, of_peer]),
        _concatenated([of_pair, of_peer | {"service": of_peer["peer"]}]),
        _concatenated(left),
    )


def _rollup(names: tuple[str, ...], callers: Ends, receivers: Ends) -> Rollup:
    """Add up calls, given both ends of each."""
    codes = callers["service"].astype(np.int64) * len(names) + receivers["service"]
    codes = codes * len(Connection) + callers["connection"]
    codes = codes * _ENDINGS + (callers["failed"] | receivers["failed"]) * _FAILED
    found, of = np.unique(
        np.concatenate([codes, codes + _AT_SERVER]), return_inverse=True
    )
    series = []
    for code in found.tolist():
        rest, ending = divmod(code, _ENDINGS)
        rest, connection = divmod(rest, len(Connection))
        client, server = divmod(rest, len(names))
        series.append((names[client], names[server], connection, ending))
    return Rollup.of_durations(
        tuple(series),
        of,
        np.tile(callers["minute"], 2),
        np.concatenate([callers["length_ns"], receivers["length_ns"]]),
    )


def _taken(ends: Ends, rows: Numbers) -> Ends:
    """Return some rows, given their numbers or what tells for each whether it is meant."""
    numbers = np.flatnonzero(rows) if rows.dtype == bool else rows
    return {name: values.take(numbers) for name, values in ends.items()}


def _concatenated(parts: Sequence[Ends]) -> Ends:
    return {name: np.concatenate([one[name] for one in parts]) for name in parts[0]}


def _are(kinds: Numbers, these: tuple[int, int]) -> Numbers:
    """Return for each kind whether it is one of two."""
    among: Numbers = (kinds == these[0]) | (kinds == these[1])
    return among


def _places(known: Numbers, sought: Numbers) -> Numbers:
    """Return where each number is among those known, which are sorted; -1 for nowhere."""
    if not len(known):
        return np.full(len(sought), -1)
    at = np.minimum(np.searchsorted(known, sought), len(known) - 1)
    return np.where((known[at] == sought) & (sought != 0), at, -1)


def _hashes(table: pa.Table, name: str) -> Numbers:
    """Return a number for each span id together with its trace's, 0 for no id."""
    traces, ids = _words(table["trace_id"]), _words(table[name])
    factors = _FACTORS
    hashes = traces[::2] * factors[0] + traces[1::2] * factors[1] + ids * factors[2]
    return np.where(ids == 0, 0, hashes | np.uint64(1))


def _words(ids: pa.ChunkedArray) -> Numbers:
    """Return the bytes of ids as numbers of 64 bits."""
    width = ids.type.byte_width
    filled = pc.fill_null(ids, bytes(width)).combine_chunks()
    data = filled.buffers()[1][filled.offset * width :]
    words: Numbers = np.frombuffer(data, "<u8", len(filled) * width // 8)
    return words


def _numbered(texts: pa.ChunkedArray, names: dict[str, int]) -> Numbers:
    """Return the number that each text has among `names`, after adding the new ones."""
    encoded = texts.unify_dictionaries().combine_chunks()
    numbers = [names.setdefault(n, len(names)) for n in encoded.dictionary.to_pylist()]
    indices = encoded.indices.fill_null(len(numbers)).to_numpy()
    of_texts: Numbers = np.array([*numbers, 0]).take(indices)
    return of_texts


def _peers(spans: pa.Table, is_client: Numbers, names: dict[str, int]) -> Ends:
    """Return what clients say that they called: columns of `Ends`."""
    peers, places = _first_of(spans, _PEERS, names)
    peers = np.where(is_client, peers, 0)
    is_external = places == _PEERS.index(EXTERNAL_KEY)
    connections = np.where(is_external, Connection.EXTERNAL, Connection.DATABASE)
    return {"peer": peers, "connection": np.where(peers != 0, connections, 0)}


def _through_topics(names: tuple[str, ...], ends: Ends, topics: Numbers) -> Rollup:
    """Return what was sent to topics, and what came from them, given the topic of each end."""
    sends = (topics != 0) & (ends["kind"] == SpanKind.PRODUCER)
    gets = (topics != 0) & (ends["kind"] == SpanKind.CONSUMER)
    sent = _taken(ends, sends) | {
        "connection": np.full(np.count_nonzero(sends), int(Connection.PUBLISH))
    }
    got = _taken(ends, gets) | {
        "connection": np.full(np.count_nonzero(gets), int(Connection.CONSUME))
    }
    return _rollup(
        names,
        _concatenated([sent, got | {"service": topics[gets]}]),
        _concatenated([sent | {"service": topics[sends]}, got]),
    )


def _first_of(
    spans: pa.Table, keys: Sequence[str], names: dict[str, int]
) -> tuple[Numbers, Numbers]:
    """Return the first text that each span has among some attributes, and that one's place.

    Texts are numbers among `names`; 0 means none.
    """
    numbers, places = np.zeros((2, len(spans)), np.int64)
    rest = spans[REST]
    pattern = "|".join(f'"{key}"'.replace(".", r"\.") for key in keys)
    in_rest = bool(pc.any(pc.match_substring_regex(rest, pattern)).as_py())
    for place, key in reversed(list(enumerate(keys))):
        column = column_name(key, "s")
        columns = [spans[column]] if column in spans.column_names else []
        if in_rest:
            columns.append(_from_rest(rest, key))
        for texts in columns:
            named = _numbered(texts, names)
            numbers = np.where(named != 0, named, numbers)
            places = np.where(named != 0, place, places)
    return numbers, places


def _from_rest(rest: pa.ChunkedArray, key: str) -> pa.ChunkedArray:
    """Return a text attribute that has no column of its own."""
    name = key.replace(".", r"\.")
    pattern = rf'[{{,]"{name}":(?P<value>"(?:[^"\\]|\\.)*")'
    found = pc.struct_field(pc.extract_regex(rest, pattern), "value")
    encoded = found.combine_chunks().dictionary_encode()
    texts: list[Any] = [value_from_text(one) for one in encoded.dictionary.to_pylist()]
    return pa.chunked_array(
        [pa.DictionaryArray.from_arrays(encoded.indices, pa.array(texts, pa.string()))]
    )
