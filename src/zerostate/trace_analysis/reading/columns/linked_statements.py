"""The rule of `reading.linked_statements` for the spans of many traces."""

import numpy as np

from zerostate.trace_analysis.reading.calls import StatementText
from zerostate.trace_analysis.reading.columns.arrays import reshaped
from zerostate.trace_analysis.reading.columns.spans import Spans, find
from zerostate.trace_analysis.reading.shape import Shape


def with_linked_statements(spans: Spans) -> Spans:
    """Give each execution its statement. A span that only prepared one is no query."""
    used = {each.statement_text for each in spans.shapes}
    if not len(spans.links) or StatementText.MISSING not in used:
        return spans
    rows = spans.rows
    at, linked = (find(rows["key"], keys) for keys in spans.links.T)
    texts = spans.column("statement_text", object)
    is_prepared = texts == StatementText.PREPARED
    is_execution = (
        (np.minimum(at, linked) >= 0)
        # Whether another trace was read depends on the time range.
        & (rows["trace_low"][at] == rows["trace_low"][linked])
        & (texts[at] == StatementText.MISSING)
        & (is_prepared[linked] | (texts[linked] == StatementText.RECORDED))
    )
    at, firsts = np.unique(at[is_execution], return_index=True)
    linked = linked[is_execution][firsts]
    spans = reshaped(spans, at, linked, _executing)
    prepared = linked[is_prepared[linked]]
    return reshaped(
        spans, prepared, prepared, lambda own, _: own._replace(is_query=False)
    )


def _executing(call: Shape, source: Shape) -> Shape:
    return call._replace(
        text=source.text,
        statement=source.statement,
        tables=source.tables,
        is_blocking=source.is_blocking,
    )
