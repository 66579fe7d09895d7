from dataclasses import fields

from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.model.outlines import SpanOutline, outline_table
from zerostate.stack.store.model.timed_columns import timed_spans_in
from zerostate.trace_analysis.reading.timed_spans import TimedSpan


def test_view_has_every_attribute_of_timed_span():
    root, child = b"\x01" * 8, b"\x02" * 8
    outlines = [
        SpanOutline(key, key, parent, kind, 2**64 - 9, 5, status, "s", name, host, text)
        for key, parent, kind, status, name, host, text in (
            (root, b"", SpanKind.CLIENT, 0, "a", "host", "first"),
            (child, root, SpanKind.CLIENT, 2, "b", "host", "second"),
            (child, root, SpanKind.CONSUMER, 0, "a", "", "second"),
        )
    ]
    names = {field.name for field in fields(TimedSpan)} | {"is_root", "duration_ns"}

    view = timed_spans_in(outline_table(outlines))

    assert [span.clock for span in view] == [0, 0, 1]
    for index, outline in enumerate(outlines):
        for name in names - {"clock"}:
            assert getattr(view[index], name) == getattr(outline.timed, name), name
    assert not timed_spans_in(outline_table([]))
