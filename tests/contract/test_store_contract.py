"""Contract tests for span stores, as specified in `store/contract.py`."""

import asyncio
from dataclasses import replace

import pytest

from kit.stack.message_spans import chain
from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span, span_id, trace_id
from zerostate.stack.api.native.trace.messages import traced_messages
from zerostate.stack.otlp import Event, Link, SpanKind, ValueMap
from zerostate.stack.store import Dependency, TagCondition, TraceQuery
from zerostate.stack.store.model.records import Operation, TraceLink

_OPTED_OUT = {
    "clickhouse": {
        "test_span_round_trips": "attributes are stored as strings",
        "test_typed_tag_matches_only_its_type[text-42-False]": (
            "attributes are stored as strings"
        ),
    }
}
"""Expected failures by backend, with the reason."""


@pytest.fixture
def query_backend(request, backend, query_store):
    """Return `query_store`, marking the test as xfail if the backend opts out of it."""
    name, _ = backend
    variant = request.node.callspec.params["backend"]
    test = request.node.name.replace(f"{variant}-", "").replace(f"[{variant}]", "")
    if reason := _OPTED_OUT.get(name, {}).get(test):
        request.applymarker(pytest.mark.xfail(reason=reason, strict=True))
    return query_store


def _ids(traces):
    return [int.from_bytes(trace.trace_id, "big") for trace in traces]


def _find(query_backend, batches, **query):
    return _ids(
        query_backend(batches, lambda reader: reader.find_traces(TraceQuery(**query)))
    )


def test_empty_store_returns_empty_results(query_backend):
    async def everything(reader):
        return [
            await reader.services(),
            await reader.operations("a"),
            await reader.trace(trace_id(1)),
            await reader.trace_ids("0", 9),
            await reader.find_traces(TraceQuery()),
            await reader.links(trace_id(1)),
            await reader.dependencies(0, 2**64 - 1),
        ]

    assert query_backend([], everything) == [(), (), None, (), (), (), ()]


def test_span_round_trips(query_backend):
    original = span(
        1,
        2,
        "work",
        parent=9,
        attributes=(("b", b"\x00"), ("m", ValueMap((("k", (1, 2.5)),)))),
        events=(Event(T0_NS, "happened", (("x", True),)),),
        links=((7, 8),),
        error=True,
    )
    trace = query_backend(
        [batch(of_service("a", original, resource=(("host", "h"),)))],
        lambda reader: reader.trace(trace_id(1)),
    )

    [stored] = trace.spans
    assert stored.span == original
    assert stored.origin.service_name == "a"
    assert stored.origin.resource.attributes == (("service.name", "a"), ("host", "h"))
    assert stored.origin.scope.name == "tests"


def test_trace_ids_match_prefix(query_backend):
    # Trace 7 is split across both batches.
    batches = [
        batch(of_service("a", span(0x1F << 120, 1), span(7, 2))),
        batch(of_service("a", span(0x10 << 120, 3), span(7, 4))),
    ]
    expected = {
        ("1", 9): (0x10 << 120, 0x1F << 120),
        ("1", 1): (0x10 << 120,),
        ("10", 9): (0x10 << 120,),
        ("0", 9): (7,),
        (f"{7:032x}", 9): (7,),
        ("2", 9): (),
    }

    async def run_queries(reader):
        return {args: tuple(await reader.trace_ids(*args)) for args in expected}

    assert query_backend(batches, run_queries) == {
        args: tuple(map(trace_id, numbers)) for args, numbers in expected.items()
    }


def test_empty_batch_is_accepted(query_backend):
    assert (
        query_backend([batch(), batch(of_service("a"))], lambda r: r.services()) == ()
    )


def test_services_and_operations_are_sorted_and_unique(query_backend):
    batches = [
        batch(of_service("b", span(1, 1, "y"), span(1, 2, "x", kind=SpanKind.SERVER))),
        batch(of_service("a", span(2, 3, "z")), of_service("b", span(2, 4, "y"))),
    ]

    async def run_queries(reader):
        return (
            await reader.services(),
            await reader.operations("b"),
            await reader.operations("b", SpanKind.SERVER),
            await reader.operations("nobody"),
        )

    assert query_backend(batches, run_queries) == (
        ("a", "b"),
        (Operation("x", 2), Operation("y", 1)),
        (Operation("x", 2),),
        (),
    )


def test_duplicate_batch_is_deduplicated(query_backend):
    request = batch(of_service("a", span(1, 1), span(1, 2, parent=1)))
    trace = query_backend([request, request], lambda reader: reader.trace(trace_id(1)))

    assert [s.span.span_id for s in trace.spans] == [span_id(1), span_id(2)]


def test_spans_that_differ_in_kind_or_start_are_not_duplicates(query_backend):
    shared_id = span(1, 1, kind=SpanKind.CLIENT)
    batches = [
        batch(of_service("a", shared_id)),
        batch(of_service("b", replace(shared_id, kind=int(SpanKind.SERVER)))),
        batch(of_service("c", replace(shared_id, start_ns=T0_NS + 1000))),
    ]
    trace = query_backend(batches, lambda reader: reader.trace(trace_id(1)))

    assert len(trace.spans) == 3


def test_trace_merges_batches_in_start_order(query_backend):
    batches = [
        batch(of_service("a", span(1, 3, start_ms=3))),
        batch(of_service("b", span(1, 1, start_ms=1))),
        batch(of_service("a", span(1, 2, start_ms=2))),
    ]
    trace = query_backend(batches, lambda reader: reader.trace(trace_id(1)))

    assert [s.span.span_id for s in trace.spans] == [span_id(n) for n in (1, 2, 3)]


def test_trace_with_missing_parent_is_returned(query_backend):
    trace = query_backend(
        [batch(of_service("a", span(1, 2, parent=99)))],
        lambda reader: reader.trace(trace_id(1)),
    )

    assert [s.span.parent_span_id for s in trace.spans] == [span_id(99)]


def test_find_traces_returns_newest_first_up_to_limit(query_backend):
    batches = [batch(of_service("a", span(n, n, start_ms=n % 5))) for n in range(1, 6)]

    assert _find(query_backend, batches) == [4, 3, 2, 1, 5]
    assert _find(query_backend, batches, limit=2) == [4, 3]


def test_trace_pagination_has_no_gaps_or_overlaps(query_backend):
    batches = [batch(of_service("a", span(n, n, start_ms=n % 3))) for n in range(1, 9)]

    async def run_queries(reader):
        pages, after = [], None
        while page := (await reader.find_page(TraceQuery(limit=3, after=after))).traces:
            pages.append(_ids(page))
            after = (page[-1].spans[0].span.start_ns, page[-1].trace_id)
        return pages

    assert query_backend(batches, run_queries) == [[2, 5, 8], [1, 4, 7], [3, 6]]


def test_span_pagination_has_no_gaps_or_overlaps(query_backend):
    spans = [span(n % 2 + 1, n, start_ms=n % 3) for n in range(1, 9)]
    batches = [batch(of_service("a", item)) for item in spans]
    batches.append(batch(of_service("b", span(1, 9, start_ms=5))))

    async def run_queries(reader):
        pages, after = [], None
        query = TraceQuery(service="a", limit=3)
        while page := (await reader.find_spans(replace(query, after=after))).spans:
            pages.append([int.from_bytes(row.span.span_id, "big") for row in page])
            after = (page[-1].span.start_ns, page[-1].span.span_id)
        return pages

    assert query_backend(batches, run_queries) == [[2, 5, 8], [1, 4, 7], [3, 6]]


def test_traces_are_ordered_by_earliest_span(query_backend):
    batches = [
        batch(of_service("a", span(1, 1, start_ms=1), span(1, 2, start_ms=9))),
        batch(of_service("a", span(2, 3, start_ms=5))),
    ]

    assert _find(query_backend, batches) == [2, 1]


def test_service_and_operation_must_match_same_span(query_backend):
    batches = [
        batch(of_service("a", span(1, 1, "x")), of_service("b", span(1, 2, "y"))),
        batch(of_service("a", span(2, 3, "y"))),
    ]

    assert _find(query_backend, batches, service="a") == [1, 2]
    assert _find(query_backend, batches, service="a", operation="y") == [2]
    assert _find(query_backend, batches, operation="y") == [1, 2]
    assert _find(query_backend, batches, service="c") == []


def test_find_traces_returns_complete_traces(query_backend):
    batches = [batch(of_service("a", span(1, 1)), of_service("b", span(1, 2)))]
    [trace] = query_backend(batches, lambda r: r.find_traces(TraceQuery(service="b")))

    assert len(trace.spans) == 2


def test_duration_range_is_inclusive(query_backend):
    batches = [
        batch(of_service("a", span(n, n, duration_ms=n, start_ms=-n)))
        for n in range(1, 5)
    ]

    assert _find(
        query_backend, batches, duration_min_ns=2 * MS_NS, duration_max_ns=3 * MS_NS
    ) == [2, 3]


def test_time_range_is_inclusive(query_backend):
    batches = [batch(of_service("a", span(n, n, start_ms=n))) for n in range(1, 5)]

    assert _find(
        query_backend,
        batches,
        start_min_ns=T0_NS + 2 * MS_NS,
        start_max_ns=T0_NS + 3 * MS_NS,
    ) == [3, 2]


def test_time_range_applies_to_matching_span(query_backend):
    batches = [
        batch(
            of_service("a", span(1, 1, start_ms=0)),
            of_service("b", span(1, 2, start_ms=9)),
        )
    ]
    late = T0_NS + 5 * MS_NS

    assert _find(query_backend, batches, service="b", start_min_ns=late) == [1]
    assert _find(query_backend, batches, service="a", start_min_ns=late) == []


_TYPED = (
    ("text", "42"),
    ("int", 42),
    ("double", 2.5),
    ("yes", True),
    ("list", ("a", 1)),
    ("bytes", b"\x00\xff"),
)


def test_string_tag_matches_every_typed_interpretation(query_backend):
    event = Event(T0_NS, "e", (("in.event", "seen"),))
    link = Link(trace_id(2), span_id(2), attributes=(("in.link", "seen"),))
    tagged = span(1, 1, attributes=_TYPED, events=(event,))
    batches = [batch(of_service("a", replace(tagged, links=(link,))))]
    matches = {
        ("text", "42"): True,
        ("int", "42"): True,
        ("int", "42.0"): True,
        ("int", "43"): False,
        ("double", "2.5"): True,
        ("yes", "true"): True,
        ("yes", "1"): False,
        ("list", '["a",1]'): True,
        ("bytes", "AP8="): True,
        ("service.name", "a"): True,
        ("span.kind", "internal"): True,
        ("otel.scope.name", "tests"): True,
        ("in.event", "seen"): True,
        ("in.link", "seen"): True,
        ("absent", ""): False,
    }

    async def run_queries(reader):
        return {
            tag: _ids(
                await reader.find_traces(
                    TraceQuery(tags=(TagCondition.from_text(*tag),))
                )
            )
            for tag in matches
        }

    assert query_backend(batches, run_queries) == {
        tag: [1] if is_match else [] for tag, is_match in matches.items()
    }


@pytest.mark.parametrize(
    ("key", "value", "is_match"),
    [("int", 42, True), ("text", 42, False), ("yes", True, True), ("yes", 1, False)],
)
def test_typed_tag_matches_only_its_type(query_backend, key, value, is_match):
    batches = [batch(of_service("a", span(1, 1, attributes=_TYPED)))]
    tags = (TagCondition.from_value(key, value),)

    assert _find(query_backend, batches, tags=tags) == ([1] if is_match else [])


def test_error_pseudo_tag_matches_status(query_backend):
    batches = [
        batch(of_service("a", span(1, 1, error=True, start_ms=1))),
        batch(of_service("a", span(2, 2))),
    ]

    assert _find(
        query_backend, batches, tags=(TagCondition.from_text("error", "true"),)
    ) == [1]
    assert _find(
        query_backend, batches, tags=(TagCondition.from_text("error", "false"),)
    ) == [2]


def test_all_tags_must_match_same_span(query_backend):
    tags = (TagCondition.from_text("x", "1"), TagCondition.from_text("y", "2"))
    together = span(1, 1, attributes=(("x", "1"), ("y", "2")))
    apart = [span(2, 2, attributes=(("x", "1"),)), span(2, 3, attributes=(("y", "2"),))]
    batches = [batch(of_service("a", together, *apart))]

    assert _find(query_backend, batches, tags=tags) == [1]


def test_messages_are_followed_across_links_in_both_directions(query_backend):
    async def follow(reader):
        return await traced_messages(reader, await reader.trace(trace_id(2)))

    found = query_backend([batch(*chain(1))], follow)

    assert [message["queue"] for message in found["messages"]] == ["orders", "emails"]
    assert (found["endToEndNs"], found["truncated"]) == (5_500_000_000, False)


def test_links_are_bidirectional_and_deduplicated(query_backend):
    linking = batch(of_service("a", span(1, 1, links=((2, 5), (1, 3)))))

    async def run_queries(reader):
        return await reader.links(trace_id(1)), await reader.links(trace_id(2))

    assert query_backend([linking, linking], run_queries) == (
        (TraceLink("out", trace_id(2), span_id(5), span_id(1)),),
        (TraceLink("in", trace_id(1), span_id(1), span_id(5)),),
    )


def test_dependencies_count_calls_between_services(query_backend):
    request = batch(
        of_service("a", span(1, 1), span(1, 2, parent=1)),
        of_service("b", span(1, 3, parent=2, start_ms=5), span(1, 4, parent=2)),
        of_service("c", span(1, 5, parent=99)),
    )

    async def run_queries(reader):
        return (
            await reader.dependencies(0, 2**64 - 1),
            await reader.dependencies(T0_NS + MS_NS, 2**64 - 1),
        )

    assert query_backend([request, request], run_queries) == (
        (Dependency("a", "a", 1), Dependency("a", "b", 2)),
        (Dependency("a", "b", 1),),
    )


def test_dependencies_resolve_shared_span_ids(query_backend):
    client = span(1, 2, parent=1, kind=SpanKind.CLIENT)
    server = span(1, 2, parent=1, kind=SpanKind.SERVER)
    batches = [
        batch(of_service("page", span(1, 1)), of_service("front", client)),
        batch(of_service("back", server, span(1, 3, parent=2))),
    ]

    assert query_backend(batches, lambda reader: reader.dependencies(0, 2**64 - 1)) == (
        Dependency("back", "back", 1),
        Dependency("front", "back", 1),
        Dependency("page", "front", 1),
    )


def test_concurrent_writes_are_all_stored(backend, tmp_path):
    _, open_store = backend
    batches = [batch(of_service("a", span(n, n))) for n in range(1, 41)]

    async def run():
        async with open_store(tmp_path / "data") as (writer, reader):
            await asyncio.gather(*map(writer.write, batches))
            return await reader.find_traces(TraceQuery(limit=100))

    assert sorted(_ids(asyncio.run(run()))) == list(range(1, 41))
