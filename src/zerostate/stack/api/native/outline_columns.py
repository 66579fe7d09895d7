"""The outline of a trace as its columns, which never become objects."""

from collections import Counter

import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.store import outlines_in
from zerostate.trace_analysis.clock_skew import clock_offsets, parents_first


def outline_columns(trace_id: bytes, spans: pa.Table) -> dict[str, object]:
    """Return what ``/api/zs/traces/{trace_id}/outline`` says of the spans of a trace.

    Args:
        trace_id: The trace's id.
        spans: At least one, see `Reader.outline_table`.
    """
    column = {name: spans[name].combine_chunks() for name in spans.column_names}
    ids, parent_ids, starts = (
        column[name] for name in ("span_id", "parent_id", "start_ns")
    )
    start_ns = pc.min(starts)
    since = pc.subtract(starts, start_ns)
    services, names = (column[name].dictionary_encode() for name in ("service", "name"))
    parents = pc.index_in(parent_ids, value_set=ids)
    offsets, clocks = _clocks(spans, since, column["duration_ns"], parents)
    stored_ids = column["stored_id"]
    renamed = pc.indices_nonzero(pc.not_equal(ids, stored_ids)).to_pylist()
    return {
        "traceId": trace_id.hex(),
        "startTimeUnixNano": str(start_ns.as_py()),
        "services": services.dictionary.to_pylist(),
        "names": names.dictionary.to_pylist(),
        "spanIds": b"".join(ids.to_pylist()).hex(),
        "parent": _places(parents, parent_ids),
        "service": services.indices,
        "name": names.indices,
        "kind": column["kind"],
        "status": column["status"],
        "start": since,
        "duration": column["duration_ns"],
        "storedIds": {place: stored_ids[place].as_py().hex() for place in renamed},
        "clockOffset": offsets,
        "clocks": clocks,
    }


def _places(parents: pa.Array, parent_ids: pa.Array) -> list[int | str]:
    """Return the places of parents, -1 for none, and the id of one that is not stored."""
    places: list[int | str] = parents.fill_null(-1).to_pylist()
    is_absent = pc.and_(pc.is_null(parents), pc.not_equal(parent_ids, b""))
    for place in pc.indices_nonzero(is_absent).to_pylist():
        places[place] = parent_ids[place].as_py().hex()
    return places


def _clocks(
    spans: pa.Table, since: pa.Array, durations: pa.Array, parents: pa.Array
) -> tuple[dict[int, int], list[dict[str, object]]]:
    """Return by how much spans' clocks were off, and whose they were.

    No clock seems off where all spans ran while their parents did, as in most traces.
    Looking at all clocks takes far longer than finding that out.
    """
    late = pc.subtract(
        since.cast(pa.int64(), safe=False),
        since.cast(pa.int64(), safe=False).take(parents),
    )
    spare = pc.subtract(durations.take(parents), durations)
    is_within = pc.and_(pc.greater_equal(late, 0), pc.less_equal(late, spare))
    # Without a parent it is null, which does not count.
    if pc.all(is_within, min_count=0).as_py():
        return {}, []
    outlines = outlines_in(spans)
    timed = [one.timed for one in outlines]
    found = clock_offsets(timed, parents_first(timed))
    offsets = {place: offset for place, offset in found.items() if offset}
    counts = Counter(
        (outlines[place].host or outlines[place].service, offset)
        for place, offset in offsets.items()
    )
    return offsets, [
        {"host": host, "offset": offset, "spanCount": count}
        for (host, offset), count in counts.most_common()
    ]
