"""Series of a store on disk: when the time is over, and when there is too much."""

import pytest

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from kit.stack.stores import FOUR_A_SEGMENT, with_store, write
from zerostate.errors import StoreUnavailableError
from zerostate.stack.store import SeriesQuery
from zerostate.stack.store.queries import backend
from zerostate.stack.traceql import parse


def asked(query, **more):
    return SeriesQuery(
        metrics=parse(query).root,
        start_ns=T0_NS,
        end_ns=T0_NS + 1000 * MS_NS,
        step_ns=100 * MS_NS,
        **more,
    )


@pytest.mark.parametrize(
    "query",
    ["{ } | rate()", "{ } >> { } | rate()", "{ } | compare({ status = error })"],
)
def test_a_query_without_time_left_says_so_and_harms_nothing(tmp_path, query):
    async def work(store):
        await write(1, 2)(store)
        page = await store.reader.series(asked(query, timeout_s=0))
        assert page.is_partial
        assert page.series == ()
        await write(3)(store)
        [series] = (await store.reader.series(asked("{ } | count_over_time()"))).series
        assert sum(series.values) == 3

    with_store(tmp_path, work)


def test_whole_traces_beyond_what_memory_holds_are_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(backend, "MOST_OF_TRACES", 2)

    async def work(store):
        await write(1, 2, 3)(store)
        with pytest.raises(StoreUnavailableError, match="more than 2 spans: ask for a"):
            await store.reader.series(asked("{ } | count() = 1 | rate()"))

    with_store(tmp_path, work)


def test_spans_keep_their_values_wherever_their_traces_are(tmp_path):
    """Some segments are on disk, the last spans in memory, and traces in several."""
    places = [(trace, number) for number in range(1, 8) for trace in range(1, 4)]

    async def work(store):
        for trace, number in places:
            value = (("place", trace * 10 + number),)
            one = span(trace, number, parent=number - 1, start_ms=1, attributes=value)
            await store.write(batch(of_service("a", one)))
        assert store.counters.segment_bytes
        query = asked("{ } >> { span.place != 13 } | count_over_time() by (span.place)")
        page = await store.reader.series(query)
        found = {dict(one.labels)["span.place"]: sum(one.values) for one in page.series}
        # Those at the top are below none.
        assert found == {
            trace * 10 + number: 1
            for trace, number in places
            if number > 1 and (trace, number) != (1, 3)
        }

    with_store(tmp_path, work, FOUR_A_SEGMENT)


def test_a_comparison_knows_every_attribute_of_its_spans_however_many_there_are(
    tmp_path,
):
    """Also those with capitals, of a rare kind, or of the first letter `$`."""
    names = ["User.Id", "$price", 'a "quoted" one', *(f"key{n}" for n in range(30))]
    own = tuple((name, number % 3) for number, name in enumerate(names))
    others = (("other", "x"), ("key1", 7))

    async def work(store):
        one = span(1, 1, "asked", attributes=own)
        await store.write(
            batch(of_service("a", one, span(1, 2, "not asked", attributes=others)))
        )
        query = asked('{ name = "asked" } | compare({ status = error })')
        page = await store.reader.series(query)
        found = {name for series in page.series for name, _ in series.labels[1:]}
        assert {f"span.{name}" for name in names} <= found
        assert "span.other" not in found

    with_store(tmp_path, work)


@pytest.mark.parametrize("others", [0, 40], ids=["in a column", "among the rest"])
def test_an_attribute_that_few_segments_have_is_compared_in_all_of_them(
    tmp_path, others
):
    common = tuple((f"common{number}", number) for number in range(others))

    async def work(store):
        for number in range(1, 21):
            rare = (("Rare.key", "x"),) if number in (2, 11, 20) else ()
            one = span(number, number, error=number == 11, attributes=common + rare)
            await store.write(batch(of_service("a", one)))
        page = await store.reader.series(asked("{ } | compare({ status = error })"))
        return {
            series.labels[0][1]: sum(series.values)
            for series in page.series
            if ("span.Rare.key", "x") in series.labels
        }

    assert with_store(tmp_path, work, FOUR_A_SEGMENT) == {"baseline": 2, "selection": 1}
