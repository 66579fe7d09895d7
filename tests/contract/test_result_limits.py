"""Queries of the SQL backends stay within the memory for results."""

import pytest

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from zerostate.stack.store import SeriesQuery, TraceQuery
from zerostate.stack.store.context.result_memory import (
    ResultMemory,
    ResultTooLargeError,
)
from zerostate.stack.store.queries import series
from zerostate.stack.traceql import parse

BY_USER = "{ } | count_over_time() by (span.user)"


@pytest.fixture(scope="module")
def batches():
    """Return 5 traces of 100 spans. Only the user of each first span recurs."""
    spans = [
        span(
            trace,
            (number + trace * 20) % 100 + 1,
            start_ms=number,
            attributes=(("user", f"u{trace}-{number}" if number else "zoe"),),
        )
        for trace in range(1, 6)
        for number in range(100)
    ]
    return [batch(of_service("web", *spans))]


@pytest.fixture
def query(backend, query_shared_store, batches):
    name, _ = backend
    if name == "memory":
        pytest.skip("this store has all spans in memory anyway")

    def run(read):
        async def limited(reader):
            with ResultMemory(80_000).request():
                return await read(reader)

        return query_shared_store(batches, limited)

    return run


def _series(text):
    step_ns = 1000 * MS_NS
    query = SeriesQuery(
        metrics=parse(text).root,
        start_ns=T0_NS,
        end_ns=T0_NS + step_ns,
        step_ns=step_ns,
    )
    return lambda reader: reader.series(query)


def test_too_many_groups_are_an_error(query):
    with pytest.raises(ResultTooLargeError, match="fewer values"):
        query(_series(BY_USER))


def test_most_frequent_of_too_many_groups_are_found(query, monkeypatch):
    monkeypatch.setattr(series, "_MIN_CANDIDATES", 1)

    page = query(_series(f"{BY_USER} | topk(2)"))

    counts = {each.labels[0][1]: each.values for each in page.series}
    assert counts == {"zoe": (5,), "u1-1": (1,)}


def test_truncated_traces_keep_their_earliest_spans(query):
    page = query(lambda reader: reader.find_page(TraceQuery(truncated=True)))

    assert len(page.traces) == 5
    for trace in page.traces:
        starts_ms = sorted((row.span.start_ns - T0_NS) // MS_NS for row in trace.spans)
        assert 0 < trace.omitted_spans < 100
        assert starts_ms == list(range(100 - trace.omitted_spans))
