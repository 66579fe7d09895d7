"""The views of traces that were not sampled, and have only failed or slow work."""

import asyncio
from contextlib import nullcontext

import pytest

from kit.stack.cli_client import asked
from kit.stack.partial_traces import KEPT, PARTIAL
from kit.stack.recording import MYSQL, Recording, http
from kit.stack.temp_store import query_client
from kit.stack.views import view_of, views_of
from zerostate.cli.trace import show
from zerostate.stack.api.native.trace import outlines
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.reading.partial_traces import is_partial

_CLIENT, _INTERNAL = SpanKind.CLIENT, SpanKind.INTERNAL


@pytest.mark.parametrize(
    ("trace_state", "expected"),
    [
        (PARTIAL, True),
        ("zerostate=partial , ot=th:8", True),
        ("", False),
        ("ot=th:0,other_zerostate=partial", False),
        ("zerostate=partially", False),
    ],
)
def test_is_partial_matches_only_the_whole_member(trace_state, expected):
    assert is_partial(trace_state) is expected


def _with_omitted_middle(spans, at_s, trace_state):
    """Record a call that times out, and work of its callee whose parent is not exported."""
    top = spans.add("web GET /", at_s, 2, error="timeout", trace_state=trace_state)
    call = spans.add(
        "web GET",
        at_s + 0.1,
        1.5,
        parent=top,
        kind=_CLIENT,
        facts={
            "http.request.method": "GET",
            "peer.service": "api",
            "url.full": "http://api/item",
        },
        error="timeout",
    )
    served = spans.add("api GET /item", at_s + 0.2, parent=call, is_exported=False)
    spans.add("api resize", at_s + 0.3, 1, parent=served, kind=_INTERNAL)
    return top.trace_id.hex()


@pytest.mark.parametrize("trace_state", [KEPT, PARTIAL])
def test_trace_show_explains_a_missing_parent(trace_state, monkeypatch, capsys):
    spans = Recording()
    trace_id = _with_omitted_middle(spans, 10, trace_state)

    def command(query):
        monkeypatch.setattr(show, "open_query", lambda _: nullcontext(query))
        return show.show_trace(trace_id, url="")

    asked(command, spans.batch())

    text = capsys.readouterr().out
    for note in ("This trace was not sampled", ": not sampled"):
        assert (note in text) == (trace_state == PARTIAL)
    for warning in ("missing parent", "may have crashed during"):
        assert (warning in text) == (trace_state == KEPT)


@pytest.mark.parametrize("trace_state", [KEPT, PARTIAL])
def test_missing_parents_of_partial_traces_are_no_finding_or_gap(trace_state):
    spans = Recording()
    for at_s in range(10, 60, 10):
        trace_id = _with_omitted_middle(spans, at_s, trace_state)
        spans.add("api GET /item", at_s + 5)

    async def read():
        async with views_of(spans) as get:
            paths = "findings", "gaps", f"traces/{trace_id}/outline"
            return [await get(each) for each in paths]

    findings, gaps, outline = asyncio.run(read())

    is_lost = trace_state == KEPT
    assert outline.get("isPartial", False) != is_lost
    assert ("incomplete_trace" in [e["kind"] for e in findings["findings"]]) == is_lost
    assert ("parents" in [each["kind"] for each in gaps["gaps"]]) == is_lost


@pytest.mark.parametrize("trace_state", [KEPT, PARTIAL])
def test_outline_of_a_large_trace_says_whether_it_is_partial(trace_state, monkeypatch):
    monkeypatch.setattr(outlines, "MAX_SUMMARISED_SPANS", 1)
    spans = Recording()
    trace_id = _with_omitted_middle(spans, 10, trace_state)

    outline = view_of(spans, f"traces/{trace_id}/outline")

    assert outline["summariesOmitted"]
    assert outline.get("isPartial", False) == (trace_state == PARTIAL)


@pytest.mark.parametrize("trace_state", [KEPT, PARTIAL])
def test_search_marks_a_partial_trace_that_has_no_orphans(trace_state):
    spans = Recording()
    spans.add("web GET /", 10, error="broken", trace_state=trace_state)
    params = {
        "query.startTimeMin": "2000-01-01T00:00:00Z",
        "query.startTimeMax": "2100-01-01T00:00:00Z",
    }

    response = query_client(spans.batch()).get("/api/v3/trace-summaries", params=params)

    [summary] = response.json()["summaries"]
    assert summary.get("isPartial", False) == (trace_state == PARTIAL)


def test_finding_of_kept_requests_is_not_extrapolated_to_sampled_ones():
    spans = Recording()
    for at_s in range(20):
        spans.query("api GET /item", at_s * 10, weight=8)
        spans.query("api GET /item", at_s * 10 + 5, 2, facts=MYSQL, trace_state=PARTIAL)

    [finding] = view_of(spans, "findings")["findings"]

    assert finding["count"] == 20


def _proxied(spans, at_s, *, is_sampled, status=200):
    """Record a request that only the backend keeps, unless it is sampled."""
    outer = {"facts": http(200), "is_exported": is_sampled}
    top = spans.add("proxy GET", at_s, 0.1, weight=8, **outer)
    call = spans.add("proxy GET", at_s + 0.01, 0.08, parent=top, kind=_CLIENT, **outer)
    spans.add(
        "api GET /item",
        at_s + 0.02,
        parent=call,
        facts=http(status),
        trace_state=KEPT if is_sampled else PARTIAL,
    )


def test_request_without_its_proxy_counts_as_forwarded():
    spans = Recording()
    for at_s in range(16):
        _proxied(spans, at_s, is_sampled=at_s % 8 == 0)

    rows = {e["service"]: e for e in view_of(spans, "services")["services"]}

    assert rows["proxy"]["calls"] == rows["api"]["forwarded"]["calls"] == 16


def test_rejected_call_has_the_weight_of_its_sampled_caller():
    spans = Recording()
    for at_s in range(16):
        _proxied(spans, at_s, is_sampled=at_s % 8 == 0, status=403)

    [edge] = view_of(spans, "service-graph")["calls"]

    assert (edge["calls"], edge["rejected"]) == (16, 16)
