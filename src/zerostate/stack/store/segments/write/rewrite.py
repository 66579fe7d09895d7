"""Rebuilding of a segment's metadata and rollups after some of its rows were deleted."""

from collections.abc import Callable, Iterable
from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.store.queries.backend import MAX_PARENT_GAP_NS
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.rollups.rollup_codec import decode_service_graph
from zerostate.stack.store.segments.rollups.service_graph import (
    ServiceGraph,
    finalise_calls,
)
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.signal import Signal


def rebuilt(old: Segment, remaining: pa.Table, signal: Signal) -> Segment:
    """Return an in-memory segment with nothing of `old` but its age and `remaining`."""
    columns = {
        name: _without_unused_values(column.combine_chunks())
        for name, column in zip(remaining.column_names, remaining.columns, strict=True)
        # The name of an attribute column contains the attribute's key.
        if ":" not in name or column.null_count < len(column)
    }
    return replace(
        signal.reindex(pa.table(columns)),
        stored_ns=old.stored_ns,
        request_bytes=old.request_bytes * len(remaining) // old.span_count,
    )


def _without_unused_values(values: pa.Array) -> pa.Array:
    """Shrink a dictionary, which filtering leaves intact and Parquet stores in full."""
    if not pa.types.is_dictionary(values.type):
        return values
    codes = values.indices.dictionary_encode()
    return pa.DictionaryArray.from_arrays(
        codes.indices, values.dictionary.take(codes.dictionary)
    )


def rebuilt_service_graph(
    old: Segment,
    new: Segment,
    catalog: Catalog,
    others: Iterable[Segment],
    read: Callable[[Segment], pa.Table | None],
) -> ServiceGraph:
    """Return the service graph of `new`, which replaces `old`.

    Calls that were finalised are paired again with the spans in `others`, whose stored
    call ends may have been deleted. Calls that were pending remain so.
    """
    table: pa.Table = new.table
    graph = ServiceGraph.of_spans(table)
    rows = catalog.calls("whole", [old.number])
    if not rows:
        return graph
    ends = decode_service_graph(*rows[0][1:]).ends
    is_pending = np.isin(graph.ends["id"], ends["id"][~ends["is_settled"]])
    if is_pending.all():
        return graph
    # `finalise_calls` skips settled ends.
    parts = {old.number: replace(graph, ends=graph.ends | {"is_settled": is_pending})}
    trace_ids = pc.unique(table["trace_id"])
    for other in others:
        if (
            other is not old
            and other.first_start_ns <= new.last_start_ns + MAX_PARENT_GAP_NS
            and other.last_start_ns >= new.first_start_ns - MAX_PARENT_GAP_NS
            and other.may_share_traces(new.traces)
            and (spans := read(other)) is not None
            and len(shared := spans.filter(pc.is_in(spans["trace_id"], trace_ids)))
        ):
            parts[other.number] = ServiceGraph.of_spans(shared)
    finalised = finalise_calls(parts, [old.number])[old.number]
    return replace(finalised, ends=graph.ends | {"is_settled": ~is_pending})
