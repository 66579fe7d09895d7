"""Responses of the MCP tools."""

import asyncio
import time
from contextlib import nullcontext
from dataclasses import replace
from functools import partial

import pytest

import kit.stack.spans as kit
from kit.stack.cli_client import stack_client
from kit.stack.recording import http
from kit.stack.spans import batch, of_service, span, trace_id
from kit.stack.traffic import during, edited, traffic
from zerostate.cli.mcp.responses import MAX_RESPONSE_CHARS, join_truncated
from zerostate.cli.mcp.server import TraceTools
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


def _call_tool(tool, *batches, **arguments):
    tools = TraceTools(partial(stack_client, *(batches or (_stored(),))))
    return asyncio.run(getattr(tools, tool)(**arguments)).splitlines()


@pytest.mark.parametrize("tool", ["list_services", "service_graph"])
def test_environment_selects_services(tool):
    groups = [
        of_service(
            f"shop-{name}",
            span(
                number,
                1,
                start_ms=_a_minute_ago_ms(),
                kind=SpanKind.CLIENT,
                attributes=(("db.system.name", "redis"),),
            ),
            resource=(("deployment.environment.name", name),),
        )
        for number, name in enumerate(["prod", "test"], 1)
    ]

    lines = _call_tool(tool, batch(*groups), environment="test")

    assert {line.split()[0] for line in lines if "shop-" in line} == {"shop-test"}


def test_list_services_includes_operations():
    _, _, *endpoints, _, _, _, other = _call_tool("list_services")

    bank, shop = (row.split()[:3] for row in endpoints)
    *charge, rate = other.split()[1:4]
    assert (bank, shop) == (["bank", "charge", "server"], ["shop", "GET", "/cart"])
    assert charge == ["charge", "client"]
    count, unit = rate.split("/")
    per_second = float(count) / {"min": 60, "h": 3600}[unit]
    assert per_second == pytest.approx(1 / 60, rel=0.5)


def test_find_traces_and_show_trace():
    _, row = _call_tool("find_traces", traceql="{ status = error }", since="5m")
    assert row.split()[3:] == [_ID, "100", "ms", "3", "1", "shop", "GET", "/cart"]
    assert _call_tool("find_traces", traceql='{ name = "x" }') == ["no traces found"]

    origin, title, root, *_ = _call_tool("show_trace", trace_id="ab")
    assert (
        origin
        == "Error origin (root span succeeded) in bank: charge" + f" (span {3:016x})"
    )
    assert title == f"Trace {_ID}, 3 spans"
    assert root.split() == ["GET", "/cart", "100", "ms", "20%", "shop", f"{1:016x}"]


def test_critical_path_is_sorted_by_share():
    _, *rows = _call_tool("critical_path", trace_id="ab")

    assert [row.split() for row in rows] == [
        ["60.0%", "60", "ms", "charge", "bank", f"{3:016x}"],
        ["20.0%", "100", "ms", "GET", "/cart", "shop", f"{1:016x}"],
        ["20.0%", "80", "ms", "charge", "shop", f"{2:016x}"],
    ]


def test_show_span_lists_attributes_and_events():
    assert _call_tool("show_span", trace_id="ab", name="charge") == [
        "charge, bank, 60 ms",
        f"  span {3:016x}, parent {2:016x}, SERVER, status ERROR",
        "  resource:",
        "    service.name = bank",
        "charge, shop, 80 ms",
        f"  span {2:016x}, parent {1:016x}, CLIENT, status UNSET",
        "  amount = 3",
        "  note = two\\nlines",
        "  event after 5 ms: retry",
        "    n = 1",
        "  resource:",
        "    service.name = shop",
    ]
    with pytest.raises(InvalidQueryError, match="no span named 'x'"):
        _call_tool("show_span", trace_id="ab", name="x")


def test_show_span_selects_by_id():
    lines = _call_tool("show_span", trace_id="ab", span_id=f"{3:016x}")

    assert [line for line in lines if line[0] != " "] == ["charge, bank, 60 ms"]


def test_find_traces_continues_from_page_token():
    two = batch(of_service("a", span(1, 1, "old"), span(2, 1, "new", start_ms=5)))
    _, first, hint = _call_tool("find_traces", two, limit=1)
    _, second = _call_tool("find_traces", two, page_token=hint.partition("=")[2])

    assert (first.split()[-1], second.split()[-1]) == ("new", "old")


def test_list_queries_has_lines_and_endpoints():
    ago_ms = _a_minute_ago_ms()
    facts = ("db.statement", "SELECT 1"), ("code.file.path", "a.py"), ("code.lineno", 7)
    query = span(1, 2, parent=1, start_ms=ago_ms, attributes=facts)
    stored = batch(of_service("shop", span(1, 1, "GET /", start_ms=ago_ms), query))

    text = "\n".join(_call_tool("list_queries", stored))

    assert "\nSELECT ?\n" in text
    assert "at a.py:7 (1 call)\n  from shop GET / (" in text
    assert _call_tool("list_queries", stored, service="bank") == ["no queries"]


def test_list_errors_and_findings():
    assert _call_tool("list_errors")[0] == "Error in bank (1 trace, handled)"
    assert _call_tool("list_errors", service="shop") == ["no errors"]
    assert _call_tool("list_findings") == ["no findings in a sample of 1 trace"]


def test_query_metrics_has_value_per_step():
    title, shop = _call_tool(
        "query_metrics",
        traceql='{ resource.service.name = "shop" } | count_over_time()',
        since="10m",
        step="2m",
    )

    assert title.startswith("One value every 120 s from ")
    name, *values = shop.split()
    assert (name, sum(map(int, values))) == ("__name__=count_over_time:", 2)
    assert _call_tool(
        "query_metrics", traceql='{ name = "x" } | max_over_time(duration)'
    ) == ["no data"]


def test_tools_accept_the_intrinsics_of_work():
    served = partial(span, start_ms=_a_minute_ago_ms(), kind=SpanKind.SERVER)
    spans = batch(
        of_service(
            "shop",
            served(1, 1, "GET /a", attributes=tuple(http(500).items())),
            served(2, 1, "GET /b", attributes=tuple(http(404).items()), error=True),
        )
    )
    failed = "{ work:outcome = failed }"

    _, row = _call_tool("find_traces", spans, traceql=failed)
    _, series = _call_tool(
        "query_metrics", spans, traceql=f"{failed} | count_over_time() by (work:name)"
    )

    assert trace_id(1).hex() in row
    label, _, values = series.rpartition(": ")
    assert ("GET /a" in label, sum(map(int, values.split()))) == (True, 1)


def test_service_graph_lists_edges():
    _, row = _call_tool("service_graph")

    assert row.split()[:3] == ["shop", "bank", "request"]
    assert "100.0%" in row
    assert _call_tool("service_graph", batch()) == ["no calls"]


def test_compare_spans_finds_distinguishing_attribute():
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
    first, _, reason, query, _, *rows = _call_tool(
        "compare_spans", many, selection="{ duration > 500ms }"
    )

    assert first.startswith("100.0% of the selected spans have span.coupon = true")
    assert reason.startswith("reason: The affected requests have coupon = ")
    assert query.startswith("  traces from ")
    assert rows[0].split()[1:] == ["span.coupon", "true", "100.0%", "0.0%"]


def test_long_response_is_truncated_with_notice():
    names = [f"operation {n:05}" for n in range(3_000)]
    many = batch(
        of_service("a", *(span(1, n + 1, name) for n, name in enumerate(names)))
    )
    lines = _call_tool("show_trace", many, trace_id="1")

    assert sum(len(line) + 1 for line in lines[:-1]) <= MAX_RESPONSE_CHARS
    assert lines[-1].startswith("… truncated: ")
    assert lines[-1].endswith(
        f" more lines; continue with offset={len(lines) - 1},"
        " or use critical_path to find the slowest spans"
    )
    [last] = _call_tool("show_trace", many, trace_id="1", offset=3_000)
    assert last.startswith("operation 02999")
    assert join_truncated(["a", "b"], "unused") == "a\nb"


def test_invalid_arguments_are_rejected():
    for tool, arguments in (
        ("show_trace", {"trace_id": "zz"}),
        ("find_traces", {"traceql": "{"}),
    ):
        with pytest.raises(InvalidQueryError):
            _call_tool(tool, **arguments)


def test_list_incidents_has_a_reason_whose_query_find_traces_runs():
    shift_ns = (_a_minute_ago_ms() // 60_000 - 20) * 60_000 * kit.MS_NS
    spans = edited(
        traffic(during(100, 140, version="bad-2", own=400), length_s=200, rate=1),
        lambda _, each: replace(
            each, start_ns=each.start_ns + shift_ns, end_ns=each.end_ns + shift_ns
        ),
    )

    async def run():
        async with stack_client(spans) as client:
            tools = TraceTools(partial(nullcontext, client))
            text = await tools.list_incidents()
            reason, query = text.partition("\n  reason: ")[2].splitlines()[:2]
            traceql = query.partition(" UTC: ")[2]
            return reason, await tools.find_traces(traceql, limit=100)

    reason, found = asyncio.run(run())

    assert "bad-2 (40 of 40 slow requests, and 0 of " in reason
    assert found.count(" web ") == 40
