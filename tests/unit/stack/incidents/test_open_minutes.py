"""Minutes that new spans extend have the summaries of a full read."""

import asyncio
from math import inf
from random import Random

import pytest

from kit.stack.incidents import watched
from kit.stack.recording import MYSQL, Recording
from zerostate.stack.derived import span_reader
from zerostate.stack.incidents.archive import SummaryArchive
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.incidents.shared.thresholds import STEP_S


def _cells(spans, times_s):
    """Return the stored cells, after a round at each of the times."""

    async def run():
        async with watched() as stack:
            for first_s, now_s in zip([0, *times_s], times_s, strict=False):
                await stack.store.write(spans.batch(first_s, now_s))
                await stack.body(now_s)
            archive = SummaryArchive(stack.listing.evaluator.data.database)
            return archive.summary(STEP_S, 0, inf)

    summary = asyncio.run(run())
    fields = [name for name in summary.cells.dtype.names if name != "series"]
    return sorted(
        repr((summary.series[each["series"]], each[fields].item()))
        for each in summary.cells
    )


@pytest.mark.parametrize("batch_spans", [1, 10_000], ids=["busy", "quiet"])
def test_extended_minutes_equal_a_full_read(monkeypatch, batch_spans):
    monkeypatch.setattr(span_reader, "_MAX_BATCH_SPANS", batch_spans)
    spans, random = Recording(), Random(1)
    for at_s in range(0, 130, 2):
        time_s = random.choice([0.5] * 8 + [4, 25])
        error = random.choice([None, None, "refused"])
        top = spans.add("web GET", at_s, time_s, error=error)
        fields = {"kind": SpanKind.CLIENT, "facts": MYSQL, "error": error}
        # Some calls end after their request.
        call_s = random.choice([0.1, 0.1, 6])
        spans.add("web call", at_s + time_s * 0.7, call_s, parent=top, **fields)

    assert _cells(spans, range(11, 177, 11)) == _cells(spans, [176])


def test_long_request_adopts_its_calls_in_a_minute_that_is_being_extended(monkeypatch):
    monkeypatch.setattr(span_reader, "_MAX_BATCH_SPANS", 1)
    spans = Recording().serve("web GET", range(0, 120, 2))
    top = spans.add("web POST", 50, 60)
    spans.add("web call", 62, parent=top, kind=SpanKind.CLIENT, facts=MYSQL)
    spans.add("api GET", 63, parent=top)

    assert _cells(spans, [90, 105, 120]) == _cells(spans, [120])


def test_open_minute_is_not_read_from_its_start(monkeypatch):
    read, offsets_s = span_reader.SpanReader._spans, []

    def record(reader, first_s, end_s):
        offsets_s.append(first_s % 60)
        return read(reader, first_s, end_s)

    monkeypatch.setattr(span_reader.SpanReader, "_spans", record)

    _cells(Recording().serve("web GET", range(60)), [45, 59])

    assert offsets_s == [0, 30]
