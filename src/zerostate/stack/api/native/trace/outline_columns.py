"""Columnar trace outlines, computed in Arrow without per-span Python objects."""

from collections import Counter
from collections.abc import Mapping

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from numpy.typing import NDArray

from zerostate.stack.api.native.trace.trace_schemas import Outline, SkewedClock
from zerostate.stack.store.model.service_identity import Service, display_names
from zerostate.stack.store.model.timed_columns import timed_spans_in
from zerostate.stack.store.queries.span_ids import span_ids
from zerostate.trace_analysis.reading.timed_spans import parents_first
from zerostate.trace_analysis.timing.clock_skew import clock_offsets
from zerostate.trace_analysis.timing.self_time import self_time_column
from zerostate.trace_analysis.timing.unfinished import unfinished_spans


def outline_columns(
    trace_id: bytes, spans: pa.Table, duplicates: Mapping[str, str]
) -> Outline:
    """Return the body of ``/api/zs/traces/{trace_id}/outline``.

    `spans` is a non-empty result of `Reader.outline_table`. `duplicates` maps the hex id
    of a span that repeats a sibling's call to that sibling's.
    """
    # Combining copies even a single chunk.
    column = {
        name: each.chunk(0) if each.num_chunks == 1 else each.combine_chunks()
        for name, each in zip(spans.column_names, spans.columns, strict=True)
    }
    ids, parent_ids, starts = (
        column[name] for name in ("span_id", "parent_id", "start_ns")
    )
    start_ns = pc.min(starts)
    relative_starts = pc.subtract(starts, start_ns)
    names = column["name"].dictionary_encode()
    services, service_indices = _services(column["service"], column["namespace"])
    labels = display_names(services)
    plain = {
        label: service.name
        for service, label in labels.items()
        if label != service.name
    }
    parents = pc.index_in(parent_ids, value_set=ids)
    offsets, clocks = _clocks(spans, relative_starts, column["duration_ns"], parents)
    may_be_unfinished = pc.min(column["duration_ns"].take(parents)).as_py() == 0
    # The search is expensive, and few traces have a parent without a duration.
    unfinished = unfinished_spans(timed_spans_in(spans)) if may_be_unfinished else {}
    stored_ids = column["stored_id"]
    renamed = pc.indices_nonzero(pc.not_equal(ids, stored_ids)).to_pylist()
    outline: Outline = {
        "traceId": trace_id.hex(),
        "startTimeUnixNano": str(start_ns.as_py()),
        "services": [labels[service] for service in services],
        "names": names.dictionary.to_pylist(),
        "spanIds": span_ids(spans["span_id"]).tobytes().hex(),
        "parent": _parent_indices(parents, parent_ids),
        "service": service_indices,
        "name": names.indices,
        "kind": column["kind"],
        "status": column["status"],
        "start": relative_starts,
        "duration": column["duration_ns"],
        "storedIds": {index: stored_ids[index].as_py().hex() for index in renamed},
        "clockOffset": offsets,
        "clocks": clocks,
        "selfNs": _self_times(
            _nested_parents(parents, ids, duplicates),
            _adjusted(relative_starts, offsets),
            _adjusted(column["duration_ns"], unfinished),
        ),
    }
    if plain:
        outline["plainNames"] = plain
    if unfinished:
        outline["unfinishedNs"] = unfinished
    return outline


def _self_times(
    parents: NDArray[np.int_],
    starts_ns: NDArray[np.float64],
    durations_ns: NDArray[np.float64],
) -> dict[int, int]:
    self_ns = self_time_column(parents, starts_ns, durations_ns)
    reduced = np.flatnonzero(self_ns < durations_ns)
    return dict(zip(reduced.tolist(), map(int, self_ns[reduced].tolist()), strict=True))


def _nested_parents(
    parents: pa.Array, ids: pa.Array, duplicates: Mapping[str, str]
) -> NDArray[np.int_]:
    """Return the parent indices with each duplicate below its original, so that a call counts once."""
    nested = np.array(parents.fill_null(-1), int)
    if duplicates:
        index_of = {each.hex(): index for index, each in enumerate(ids.to_pylist())}
        for duplicate, original in duplicates.items():
            # The attributes are read separately, so they may have newer spans.
            if duplicate in index_of and original in index_of:
                nested[index_of[duplicate]] = index_of[original]
    return nested


def _adjusted(column: pa.Array, additions: Mapping[int, int]) -> NDArray[np.float64]:
    values = np.array(column, float)
    values[list(additions)] += np.array(list(additions.values()), float)
    return values


def _services(names: pa.Array, namespaces: pa.Array) -> tuple[list[Service], pa.Array]:
    """Return the distinct services, and each span's index into them."""
    name, namespace = names.dictionary_encode(), namespaces.dictionary_encode()
    name_of, namespace_of = (
        name.dictionary.to_pylist(),
        namespace.dictionary.to_pylist(),
    )
    count = len(namespace_of)
    pairs = pc.add(
        pc.multiply(name.indices.cast(pa.int64()), count), namespace.indices
    ).dictionary_encode()
    return [
        Service(name_of[pair // count], namespace_of[pair % count])
        for pair in pairs.dictionary.to_pylist()
    ], pairs.indices


def _parent_indices(parents: pa.Array, parent_ids: pa.Array) -> list[int | str]:
    """Return each span's parent index: -1 for a root, the hex id for a missing parent."""
    indices: list[int | str] = parents.fill_null(-1).to_pylist()
    is_absent = pc.and_(pc.is_null(parents), pc.not_equal(parent_ids, b""))
    for index in pc.indices_nonzero(is_absent).to_pylist():
        indices[index] = parent_ids[index].as_py().hex()
    return indices


def _clocks(
    spans: pa.Table, relative_starts: pa.Array, durations: pa.Array, parents: pa.Array
) -> tuple[dict[int, int], list[SkewedClock]]:
    """Return the clock offsets by span index, and a summary by host.

    Skew detection is expensive, so it is skipped in the common case that every span
    lies within its parent or shares its clock.
    """
    delay = pc.subtract(
        relative_starts.cast(pa.int64(), safe=False),
        relative_starts.cast(pa.int64(), safe=False).take(parents),
    )
    slack = pc.subtract(durations.take(parents), durations)
    is_within = pc.and_(pc.greater_equal(delay, 0), pc.less_equal(delay, slack))
    hosts = spans["host"].combine_chunks()
    clocks = pc.if_else(pc.equal(hosts, ""), spans["resource"].combine_chunks(), hosts)
    codes = clocks.dictionary_encode().indices
    is_consistent = pc.or_(is_within, pc.equal(codes, codes.take(parents)))
    # Spans without a parent yield null, which `all` ignores.
    if pc.all(is_consistent, min_count=0).as_py():
        return {}, []
    timed = timed_spans_in(spans)
    all_offsets = clock_offsets(timed, parents_first(timed))
    offsets = {index: offset for index, offset in all_offsets.items() if offset}
    services = spans["service"].combine_chunks()
    counts = Counter(
        (hosts[index].as_py() or services[index].as_py(), offset)
        for index, offset in offsets.items()
    )
    return offsets, [
        {"host": host, "offset": offset, "spanCount": count}
        for (host, offset), count in counts.most_common()
    ]
