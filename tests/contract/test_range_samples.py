"""Comparisons and self time of ranges that are too large to be read, on both SQL backends."""

import asyncio
from math import inf

import numpy as np
import pytest

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from zerostate.cli.stack.comparison import table
from zerostate.clock import SystemClock
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.comparison import compare
from zerostate.stack.comparison.self_time import sample_self_times_ns
from zerostate.stack.selection.span_set import SpanSet
from zerostate.stack.store import DurableStore
from zerostate.stack.store.clickhouse import table as clickhouse_table
from zerostate.stack.store.clickhouse.store import ClickHouseStore
from zerostate.stack.store.queries import range_sample
from zerostate.stack.store.segments.read import snapshot
from zerostate.stack.traceql import parse

_SLICES, _SLICE_SPANS = 24, 100
_SPANS = _SLICES * _SLICE_SPANS
_TIMES = T0_NS, T0_NS + _SPANS * 1000 * MS_NS
_FAILED = 3, 777, 1_501, 1_502, 2_222


def _span(number):
    attributes = {
        "host": "bad" if number in _FAILED else "good",
        "pod": f"pod-{number // _SLICE_SPANS}",
        "parity": "odd" if number % 2 else "even",
    }
    return span(
        number + 1,
        1,
        start_ms=number * 1000,
        duration_ms=1 if number < _SPANS / 2 else 3,
        attributes=tuple(attributes.items()),
        error=number in _FAILED,
    )


@pytest.fixture(params=["embedded", "clickhouse"])
def stored(request, tmp_path, monkeypatch):
    monkeypatch.setattr(snapshot, "_MIN_SLICE_SPANS", _SLICE_SPANS)
    monkeypatch.setattr(clickhouse_table, "_SLICE_SPANS", _SLICE_SPANS)
    monkeypatch.setattr(compare, "SAMPLE_SPANS", 220)
    if request.param == "embedded":
        store = DurableStore.open(tmp_path, StoreBounds())
    else:
        address = request.getfixturevalue("clickhouse_addresses")()
        store = ClickHouseStore.open(address, inf, create_views=False)
    with asyncio.Runner() as runner:
        for first in range(0, _SPANS, _SLICE_SPANS):
            spans = map(_span, range(first, first + _SLICE_SPANS))
            runner.run(store.write(batch(of_service("shop", *spans))))
            if request.param == "embedded":
                runner.run(store._spans.flush())
        yield runner.run, store.reader
        runner.run(store.aclose())


def _compare(stored, selection, times=_TIMES, base="{}"):
    run, reader = stored
    comparer = compare.Comparer(reader, SystemClock(), None)
    return run(comparer.compare(parse(base).root, parse(selection).root, times))


def test_sample_keeps_a_rare_selection_and_is_reported(stored):
    result = _compare(stored, "{ status = error }")

    size = result["baseline"]["sampledSpans"]
    assert result["selection"] == {"spans": len(_FAILED)}
    assert result["baseline"]["spans"] == _SPANS - len(_FAILED)
    assert 220 <= size < 260
    assert result["attributes"][0]["attribute"] == "span.host"
    assert f"a sample of 5 and {size} spans" in "".join(table(result, ("A", "B")))


def test_values_that_change_over_time_do_not_distinguish_samples(stored):
    result = _compare(stored, '{ span.parity = "odd" }')

    assert [each["attribute"] for each in result["attributes"]] == ["span.parity"]


def test_small_range_is_compared_exactly(stored):
    times = T0_NS, T0_NS + 400_000 * MS_NS

    result = _compare(stored, '{ span.parity = "odd" }', times, "{} | count() > 0")

    assert result["selection"] == result["baseline"] == {"spans": 200}
    assert "estimated" not in result


def test_self_time_represents_the_whole_range(stored):
    run, reader = stored

    sample = run(sample_self_times_ns(reader, SpanSet(compare.ALL_SPANS, _TIMES)))

    assert len(sample) == 30
    assert 12 <= sample.count(MS_NS) <= 18


def test_slices_with_many_selected_spans_do_not_dominate_the_baseline():
    baseline, selected = [100] * 100, [50] * 5 + [0] * 95

    estimates = range_sample._choose_slices(
        np.array([baseline, selected]), range_sample.SAMPLED_SLICES
    )

    assert estimates[0, :5].sum() == pytest.approx(500, rel=0.25)
