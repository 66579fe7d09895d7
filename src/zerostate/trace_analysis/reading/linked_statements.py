"""The calls that execute the statement of the span to which they link, as in PHP's PDO.

`columns.linked_statements` applies the same rule to columns.
"""

from collections.abc import Sequence
from dataclasses import replace

from zerostate.trace_analysis.reading.calls import (
    StatementText,
    call_of,
    statement_text,
)
from zerostate.trace_analysis.reading.requests import AnalysedSpan
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables.conventions import first_text


def with_linked_statements(
    spans: Sequence[AnalysedSpan],
) -> tuple[Sequence[AnalysedSpan], set[int]]:
    """Return the spans with a statement on each execution, and the indexes of those that only prepared one."""
    if not any(each.links for each in spans):
        return spans, set()
    indexes = {span.timed.span_id: index for index, span in enumerate(spans)}
    completed = list(spans)
    preparations = set()
    for index, span in enumerate(spans):
        if not span.links or _text_of(span) is not StatementText.MISSING:
            continue
        for linked in (indexes[each] for each in span.links if each in indexes):
            source = _text_of(spans[linked])
            if source in (StatementText.RECORDED, StatementText.PREPARED):
                text = first_text(spans[linked].attributes, *keys.STATEMENT)
                attributes = {**span.attributes, keys.STATEMENT[0]: text}
                completed[index] = replace(span, attributes=attributes)
                if source is StatementText.PREPARED:
                    preparations.add(linked)
                break
    return completed, preparations


def _text_of(span: AnalysedSpan) -> StatementText:
    call = call_of(span.name, span.attributes, is_client=span.timed.is_client)
    return statement_text(call, span.name, span.attributes)
