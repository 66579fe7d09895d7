"""Vectorised detection of the database spans that do not count as calls."""

import numpy as np
import pyarrow as pa

from zerostate.stack.store.model.json_text import scope_from_text
from zerostate.stack.store.segments.rollups.rollup import Numbers
from zerostate.stack.store.segments.rollups.span_columns import encoded, unique_inverse
from zerostate.trace_analysis.reading.calls import is_driver_step


def are_connections(table: pa.Table, rows: Numbers) -> Numbers:
    """Return whether each of `rows` opens a connection or waits for one."""
    indices, names = encoded(table["operation"])
    used, inverse = unique_inverse(indices[rows])
    by_name = np.array([is_driver_step(names[n]) for n in used.tolist()], bool)
    mask: Numbers = by_name[inverse]
    return mask


def duplicate_rows(
    table: pa.Table, rows: Numbers, parents: Numbers, peers: Numbers
) -> Numbers:
    """Return those of `rows` that repeat a sibling; see `calls.duplicate_calls`.

    `parents` and `peers` identify the parent and the callee of each of `rows`.
    """
    indices, texts = encoded(table["scope"])
    used, scopes = unique_inverse(indices[rows])
    # Usually each database is called through a single instrumentation.
    pairs = unique_inverse(peers.astype(np.int64) * len(used) + scopes)[0]
    if len(pairs) == len(np.unique(pairs // max(len(used), 1))):
        return rows[:0]
    names = [scope_from_text(texts[n])[0].name for n in used.tolist()]
    scopes = np.unique(np.array(names, object), return_inverse=True)[1][scopes]
    starts = table["start_ns"].to_numpy()[rows].astype(np.int64)
    ends = starts + np.maximum(table["duration_ns"].to_numpy()[rows], 0)
    order = np.lexsort((scopes, -ends, starts, peers, parents))
    parents, peers, scopes = parents[order], peers[order], scopes[order]
    is_first = np.ones(len(order), bool)
    is_first[1:] = (parents[1:] != parents[:-1]) | (peers[1:] != peers[:-1])
    # Ranks increase from group to group, and within a group with the end time. Their
    # running maximum is therefore the enclosing sibling that ends last.
    by_reach = np.lexsort((-np.arange(len(order)), ends[order], is_first.cumsum()))
    ranks = np.empty(len(order), np.intp)
    ranks[by_reach] = np.arange(len(order))
    outermost = by_reach[np.maximum.accumulate(ranks)]
    duplicates: Numbers = rows[order[scopes != scopes[outermost]]]
    return duplicates
