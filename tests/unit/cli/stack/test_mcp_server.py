"""What AI assistants are answered."""

import asyncio
import time
from functools import partial

import pytest

import kit.stack.spans as kit
from kit.stack.asked import stack_of
from kit.stack.spans import batch, of_service, span, trace_id
from zerostate.cli.stack.mcp_server import MAX_RESPONSE_CHARS, TraceTools, bounded
from zerostate.errors import InvalidQueryError
from zerostate.stack.otlp import Event, SpanKind


def _a_minute_ago_ms():
    # Not a constant: a test may run long after its module was loaded.
    return (time.time_ns() - kit.T0_NS) // kit.MS_NS - 60_000


def _stored():
    ago_ms = _a_minute_ago_ms()
    return batch(
        of_service(
            "shop",
            span(0xAB, 1, "GET /cart", start_ms=ago_ms, duration_ms=100),
            span(
                0xAB,
                2,
                "charge",
                parent=1,
                start_ms=ago_ms + 10,
                duration_ms=80,
                kind=SpanKind.CLIENT,
                attributes=(("amount", 3), ("note", "two\nlines")),
                events=(
                    Event(kit.T0_NS + (ago_ms + 15) * kit.MS_NS, "retry", (("n", 1),)),
                ),
            ),
        ),
        of_service(
            "bank",
            span(
                0xAB,
                3,
                "charge",
                parent=2,
                start_ms=ago_ms + 20,
                duration_ms=60,
                kind=SpanKind.SERVER,
                error=True,
            ),
        ),
    )


_ID = trace_id(0xAB).hex()


def _answer(tool, *batches, **arguments):
    assistant = TraceTools(partial(stack_of, *(batches or (_stored(),))))
    return asyncio.run(getattr(assistant, tool)(**arguments)).splitlines()


def test_services_come_with_their_operations():
    _, *rows = _answer("list_services")

    assert [row.split()[:3] for row in rows] == [
        ["bank", "charge", "server"],
        ["shop", "GET", "/cart"],
        ["charge", "client", "0.000273"],
    ]


def test_traces_are_found_and_shown():
    _, found = _answer("find_traces", traceql="{ status = error }", since="5m")
    assert found.split()[2:] == [_ID, "100", "ms", "3", "1", "shop", "GET", "/cart"]
    assert _answer("find_traces", traceql='{ name = "x" }') == ["no trace found"]

    title, root, *_ = _answer("show_trace", trace_id="ab")
    assert title == f"Trace {_ID}, 3 spans"
    assert root.split() == ["GET", "/cart", "100", "ms", "20%", "shop"]


def test_the_critical_path_begins_with_what_took_longest():
    _, *rows = _answer("critical_path", trace_id="ab")

    assert [row.split() for row in rows] == [
        ["60.0%", "60", "ms", "charge", "bank"],
        ["20.0%", "100", "ms", "GET", "/cart", "shop"],
        ["20.0%", "80", "ms", "charge", "shop"],
    ]


def test_spans_are_shown_with_attributes_and_events_each_on_a_line():
    assert _answer("show_span", trace_id="ab", name="charge") == [
        "charge, shop, 80 ms",
        "  amount = 3",
        "  note = two\\nlines",
        "  event after 5 ms: retry",
        "    n = 1",
        "charge, bank, 60 ms",
    ]
    with pytest.raises(InvalidQueryError, match="no span with the name 'x'"):
        _answer("show_span", trace_id="ab", name="x")


def test_metrics_have_a_value_for_each_step():
    title, shop = _answer(
        "query_metrics",
        traceql='{ resource.service.name = "shop" } | count_over_time()',
        since="10m",
        step="2m",
    )

    assert title.startswith("A value every 120 s from ")
    name, *values = shop.split()
    assert (name, sum(map(int, values))) == ("__name__=count_over_time:", 2)
    assert _answer(
        "query_metrics", traceql='{ name = "x" } | max_over_time(duration)'
    ) == ["no data"]


def test_the_service_graph_has_the_calls_between_services():
    _, row = _answer("service_graph")

    assert row.split()[:3] == ["shop", "bank", "request"]
    assert "100.0%" in row
    assert _answer("service_graph", batch()) == ["no calls"]


def test_a_comparison_shows_what_slow_spans_have_in_common():
    ago_ms = _a_minute_ago_ms()
    many = batch(
        of_service(
            "shop",
            *(
                span(
                    n + 1,
                    1,
                    "page",
                    start_ms=ago_ms,
                    duration_ms=900 if n % 2 else 10,
                    attributes=(("coupon", bool(n % 2)),),
                )
                for n in range(60)
            ),
        )
    )
    first, _, *rows = _answer("compare_spans", many, selection="{ duration > 500ms }")

    assert first == "30 spans, compared with 30 others"
    assert rows[0].split()[1:] == ["span.coupon", "true", "100.0%", "0.0%"]


def test_a_long_answer_is_cut_and_says_so():
    names = [f"operation {n:05}" for n in range(3_000)]
    many = batch(
        of_service("a", *(span(1, n + 1, name) for n, name in enumerate(names)))
    )
    answer = _answer("show_trace", many, trace_id="1")

    assert sum(len(line) + 1 for line in answer[:-1]) <= MAX_RESPONSE_CHARS
    assert answer[-1].startswith("… cut: ")
    assert answer[-1].endswith(" more lines; critical_path shows what took the time")
    assert bounded(["a", "b"], "never said") == "a\nb"


def test_what_cannot_be_read_is_named():
    for tool, arguments in (
        ("show_trace", {"trace_id": "zz"}),
        ("find_traces", {"traceql": "{"}),
    ):
        with pytest.raises(InvalidQueryError):
            _answer(tool, **arguments)
