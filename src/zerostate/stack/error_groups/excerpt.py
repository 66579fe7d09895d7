"""The part of a huge trace on which its error origin depends."""

from collections.abc import Collection
from itertools import compress
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.otlp import StatusCode
from zerostate.stack.store.context.omissions import report_omission
from zerostate.stack.store.model.outlines import SpanLabels, SpanOutline, outlines_in
from zerostate.stack.store.queries.span_ids import MIXER, Ids, Mask, Numbers, span_ids

MAX_SPANS: Final = 100_000
"""Size of a trace that is diagnosed in full, at about 1 KB per span."""


def excerpt(
    table: pa.Table, labels: SpanLabels, logged: Collection[bytes]
) -> list[SpanOutline]:
    """Return the rows of an outline table that a diagnosis needs, with their `labels`.

    Spans that failed, have the label "true" or are in `logged` count as evidence.
    """
    ids, rows = span_ids(table["span_id"]), np.arange(len(table))
    labelled = np.frombuffer(labels.span_ids, np.uint64)
    if len(table) > MAX_SPANS:
        is_true = np.array([value == "true" for value in labels.values], bool)
        is_logged = pc.is_in(table["stored_id"], pa.array(list(logged), pa.binary()))
        rows = _needed(table, ids, np.isin(ids, labelled[is_true]) | is_logged)
    is_kept = np.isin(labelled, ids[rows])
    kept = compress(zip(labelled.data, labels.values, strict=True), is_kept)
    return outlines_in(table.take(rows), map(dict(kept).get, ids[rows].tolist()))


def _needed(table: pa.Table, ids: Ids, is_evidence: Mask) -> Numbers:
    is_failed = table["status"].to_numpy() == StatusCode.ERROR
    is_evidence |= is_failed
    parent_ids, order = span_ids(table["parent_id"]), np.argsort(ids)
    parents = order.take(ids.searchsorted(parent_ids, sorter=order), mode="clip")
    parents[ids[parents] != parent_ids] = -1
    # The last span of each resource represents it: below each failed span as a callee,
    # below each missing one as an orphan, and elsewhere for its name.
    parent_ids[~is_failed[parents] & (parents >= 0)] = 1
    resources = table["resource"].combine_chunks().dictionary_encode().indices
    groups = parent_ids + np.array(resources, np.uint64) * MIXER
    is_kept = is_evidence.copy()
    is_kept[::-1][np.unique(groups[::-1], return_index=True)[1]] = True
    if len(rows := np.flatnonzero(is_kept)) > MAX_SPANS:
        report_omission("origin", "only the trace's last failures were examined")
        is_kept[rows[np.argsort(is_evidence[rows], kind="stable")[:-MAX_SPANS]]] = False
    for row in (pending := np.flatnonzero(is_kept).tolist()):
        if (parent := parents[row]) >= 0 and not is_kept[parent]:
            is_kept[parent] = True
            pending.append(parent)
    return np.flatnonzero(is_kept)
