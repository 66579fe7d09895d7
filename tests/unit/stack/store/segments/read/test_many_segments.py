"""Counts and samples of a store with many small segments."""

import numpy as np

from kit.stack.recording import Recording, http
from kit.stack.spans import T0_NS
from kit.stack.stores import one, with_store
from zerostate.stack.store import TraceQuery
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities import window_sample
from zerostate.stack.store.segments.read import converted_rows, span_conversion
from zerostate.stack.traceql import parse


async def _seal(store, number):
    await store.write(one(number))
    await store._spans.flush()


def test_minute_counts_do_not_chase_later_seals(tmp_path, monkeypatch):
    async def work(store):
        counts, later = store.reader.samples._counts, [2, 3]
        run = counts._run

        async def run_and_seal(query):
            await run(query)
            if later:
                await _seal(store, later.pop())

        await _seal(store, 1)
        monkeypatch.setattr(counts, "_run", run_and_seal)
        await counts.current()
        assert later == [2]
        later.clear()
        assert await counts.current() == {T0_NS // MINUTE_NS: 2}

    with_store(tmp_path, work)


def test_weights_stay_with_their_spans_if_some_segments_are_cached(
    tmp_path, monkeypatch
):
    selected = converted_rows._selected

    def convert_oldest(stored, segment, indices, **_):
        table = selected(stored, segment, indices, is_cached=False)
        if segment is stored.segments[0]:
            return span_conversion.convert_table(table, [segment])
        return table

    async def work(store):
        for number in (1, 2, 3):
            await _seal(store, number)
        return await store.reader.samples.of_window(T0_NS, T0_NS + MINUTE_NS - 1)

    monkeypatch.setattr(converted_rows, "_selected", convert_oldest)
    # The newest segment is read first.
    monkeypatch.setattr(
        window_sample, "sample_factors", lambda *_: np.float32([3, 2, 1])
    )
    rows = with_store(tmp_path, work).rows

    assert rows["weight"][rows["start_s"].argsort()].tolist() == [1, 2, 3]


def test_search_by_outcome_finds_the_newest_in_overlapping_segments(tmp_path):
    failed = {"facts": http(500)}
    text = '{ resource.service.name = "api" && work:outcome = failed }'
    query = TraceQuery(traceql=parse(text).root, limit=2)
    # The segments with the newest spans have only old matches.
    segments = [
        ((80, 81, 82, 83), ()),
        *(((10 + n,), (90 + n,)) for n in range(4)),
        ((40, 41, 42), (100,)),
    ]

    async def work(store):
        spans = Recording()
        for own_s, others_s in segments:
            spans.serve("api GET /a", own_s, **failed)
            spans.serve("web GET /b", others_s, **failed)
            await store.write(spans.batch())
            await store._spans.flush()
            spans._groups.clear()
        page = await store.reader.find_spans(query)
        traces = await store.reader.find_traces(query)
        return [e.span.start_ns for e in page.spans], [e.start_ns for e in traces]

    newest_ns = [T0_NS + at_s * 10**9 for at_s in (83, 82)]
    assert with_store(tmp_path, work) == (newest_ns, newest_ns)
