"""Tests for the causes of the difference between two sets of traces."""

from kit.stack.recording import Recording
from kit.stack.traffic import during, stored_spans, traffic
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.model.span_records import columns_of
from zerostate.trace_analysis.incidents.attribution import attribute


def _rows(*faults, **options):
    return stored_spans(traffic(*faults, **options))


def _set(*faults, seed=0):
    return columns_of(_rows(*faults, length_s=40, rate=1, seed=seed))


def test_attribution_ranks_a_regression_above_a_longer_stall():
    selection = _set(during(0, 40, own=200), during(10, 15, cache=20_000))

    names = [each.cause.name for each in attribute(selection, _set(seed=1))]

    assert names[0] == "api"


def test_attribution_of_equal_sets_is_empty():
    assert attribute(_set(), _set(seed=1)) == []


def test_attribution_finds_a_fault_that_only_logs_show():
    def logs(*texts):
        return [
            (row.span.trace_id, row.span.span_id, text.format(row.span.start_ns), False)
            for row in _rows(length_s=40, rate=1)
            for text in texts
            if row.span.name == "GET /books"
        ]

    records = logs("request {} started"), logs("request {} started", "saved book {}")

    [found] = attribute(_set(), _set(), records)

    assert found.cause[:2] == ("api", "service")
    assert found.cause.evidence == 'GET /books stopped logging "saved book"'


def test_attribution_ranks_hanging_payments_above_many_slightly_slower_polls():
    def spans_of(poll_s, payment_s):
        spans = Recording()
        for at in range(600):
            spans.add(
                "worker GET",
                at / 10,
                poll_s,
                kind=SpanKind.CLIENT,
                facts={"db.system": "redis", "db.statement": "GET k"},
            )
        for at in range(0, 60, 10):
            spans.query("web POST /pay", at, payment_s)
        return columns_of(stored_spans(spans.batch()))

    ranked = attribute(spans_of(0.005, 30), spans_of(0.001, 0.01))

    assert [each.cause.name for each in ranked] == ["mysql", "redis"]
