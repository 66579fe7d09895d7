"""Mergeable tables for the periods of a time range, which are stored until their spans change."""

from collections.abc import Callable, Hashable, Iterator

import pyarrow as pa

from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.store.capabilities.stored_results import Result, periods


def period_tables(
    spans: SpanRange, name: Hashable, compute: Callable[[SpanRange], pa.Table]
) -> Iterator[pa.Table]:
    """Yield the tables of disjoint ranges that cover `spans`, newest first.

    The oldest may also have earlier spans. `compute` returns the table of exactly its range.
    """
    if (results := spans.results) is None:
        yield compute(spans)
        return
    # Exporters are still delivering the spans of the last minute.
    end_minute = min(spans.last_ns // MINUTE_NS, results.last_minute) - 1
    closed = list(periods(range(spans.first_ns // MINUTE_NS, end_minute)))
    yield compute(
        spans._replace(first_ns=closed[-1].stop * MINUTE_NS) if closed else spans
    )
    for minutes in reversed(closed):
        key, count = (name, spans.condition, minutes), results.span_count(minutes)
        stored = results.load([key], tuple[int, bytes]).get(key)
        if stored and stored[0] == count:
            yield pa.ipc.open_stream(stored[1]).read_all()
            continue
        first_ns, end_ns = minutes.start * MINUTE_NS, minutes.stop * MINUTE_NS
        table = compute(spans._replace(first_ns=first_ns, last_ns=end_ns - 1))
        if results.is_sealed(minutes):
            results.save({key: Result((count, _encoded(table)), minutes)})
        yield table


def _encoded(table: pa.Table) -> bytes:
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, table.schema) as writer:
        writer.write_table(table.combine_chunks())
    return bytes(sink.getvalue())
