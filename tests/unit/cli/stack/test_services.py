"""``zerostate services``."""

import sys
import time
from contextlib import nullcontext
from dataclasses import replace

import pytest

import kit.stack.spans as kit
from kit.stack import request_outcomes
from kit.stack.cli_client import asked
from kit.stack.spans import batch, of_service, span
from zerostate.cli.stack import services
from zerostate.cli.stack.queries import fetch_queries, query_lines
from zerostate.cli.stack.services import (
    MAX_SHOWN,
    Listing,
    Operation,
    fetch_listing,
    lines_of,
    listing_lines,
    operations,
)
from zerostate.errors import TraceNotFoundError
from zerostate.stack.otlp import Resource, SpanKind

_AGO_MS = (time.time_ns() - kit.T0_NS) // kit.MS_NS - 120_000
_OLD_MS = _AGO_MS - 86_400_000
_STORED = batch(
    of_service(
        "shop",
        *(
            span(n, 1, "page", start_ms=_AGO_MS, duration_ms=100, kind=SpanKind.SERVER)
            for n in range(1, 4)
        ),
        span(4, 1, "page", start_ms=_AGO_MS, kind=SpanKind.SERVER, error=True),
        span(5, 1, "closed", start_ms=_OLD_MS),
    ),
    of_service("bank", span(1, 2, "charge", start_ms=_AGO_MS)),
)


def _operations(service="", since_s=3_600):
    return asked(lambda query: operations(query, service, since_s=since_s), _STORED)


def test_operations_include_metrics_and_idle_operations():
    bank, page, closed = _operations()

    assert (bank.service, bank.name, bank.kind) == ("bank", "charge", "internal")
    assert (page.name, page.kind, page.calls) == ("page", "server", 4)
    assert page.error_ratio == 0.25
    assert 99_000 <= page.p95_us <= 101_000
    assert closed == Operation(service="shop", name="closed", kind="internal")


def test_operations_are_filtered_by_service():
    assert {operation.service for operation in _operations("shop")} == {"shop"}
    assert _operations("nobody") == []


def test_table_qualifies_names_marks_estimates_and_filters_environments():
    def api(number, namespace, environment):
        sampled = replace(span(number, 1, "x", start_ms=_AGO_MS), trace_state="ot=th:8")
        attributes = (
            ("service.name", "api"),
            ("service.namespace", namespace),
            ("deployment.environment.name", environment),
        )
        return replace(of_service("api", sampled), resource=Resource(attributes))

    def table(environment):
        stored = batch(api(1, "shop", "prod"), api(2, "ads", "test"))
        rows = asked(
            lambda query: operations(query, since_s=3_600, environment=environment),
            stored,
        )
        return [line.split() for line in lines_of(rows)][1:]

    assert [(row[0], row[3][0]) for row in table("")] == [
        ("ads/api", "~"),
        ("shop/api", "~"),
    ]
    assert [row[0] for row in table("test")] == ["api"]


def test_table_groups_and_truncates_operations():
    many = [
        Operation(service="a", name=f"op {n}", kind="server", calls=1)
        for n in range(MAX_SHOWN + 5)
    ]
    busy = Operation(
        service="b",
        name="x",
        kind="client",
        calls=7,
        calls_per_second=1.25,
        error_ratio=0.5,
        p50_us=1500,
        p95_us=2_000_000,
    )
    lines = list(lines_of([*many, busy]))

    assert lines[1].split()[:4] == ["a", "op", "0", "server"]
    assert lines[2].split()[:3] == ["op", "1", "server"]
    assert lines[-2].strip() == "… 5 more"
    assert lines[-1].split() == [
        "b",
        "x",
        "client",
        "1.25/s",
        "50.0%",
        *["1.5", "ms", "2", "s"],
    ]
    assert len(list(lines_of(many))) == len(many) + 1


def test_truncated_table_keeps_jobs_before_more_frequent_calls():
    polls = [
        Operation(service="a", name=f"poll {n}", kind="client", calls=9)
        for n in range(MAX_SHOWN)
    ]
    jobs = [
        Operation(service=name, name="job", kind="consumer", calls=1) for name in "ab"
    ]

    assert list(lines_of([*polls, *jobs]))[1].split()[:2] == ["a", "job"]


def test_listing_leads_with_endpoints_and_separates_rejections_and_background():
    stored = batch(*request_outcomes.traces(_AGO_MS))

    listing = asked(lambda query: fetch_listing(query, since_s=3_600), stored)

    endpoints, background, others = "\n".join(listing_lines(listing)).split("\n\n")
    items = next(each for each in listing.endpoints if each.name == "GET /items/?")
    assert (items.calls, items.rejected, items.error_ratio) == (4, 2, 0.25)
    assert "mutation Pay" in endpoints
    assert "REJECTED" in endpoints
    assert "outcome-poller" in background
    assert "POST /graphql" in others
    assert "GET /items" not in others


def test_listing_only_counts_other_operations_unless_there_is_nothing_else():
    page = Operation(service="a", name="page", kind="server", calls=1)
    query = Operation(service="a", name="SELECT", kind="client")

    *table, note = listing_lines(Listing([page, query], [page]), with_others=False)

    assert "SELECT" not in "".join(table)
    assert note == "Not shown: 1 other operation; use --all."
    assert "SELECT" in "".join(listing_lines(Listing([query], []), with_others=False))


@pytest.mark.parametrize(
    ("per_second", "text"),
    [(1_200, "1.2k/s"), (0.5, "30/min"), (0.000766, "2.76/h"), (1 / 43_200, "2/day")],
)
def test_rate_has_a_unit_that_suits_it(per_second, text):
    row = Operation(
        service="a", name="x", kind="server", calls=1, calls_per_second=per_second
    )

    assert list(lines_of([row]))[1].split()[3] == text


def test_listing_of_stack_without_endpoints_has_only_operations():
    class OlderStack:
        def __init__(self, query):
            self._query = query

        async def request(self, path, params=None):
            if path == "/api/zs/endpoints":
                raise TraceNotFoundError(path)
            return await self._query.request(path, params)

    listing = asked(
        lambda query: fetch_listing(OlderStack(query), since_s=3_600), _STORED
    )

    assert len(listing.operations) == 3
    assert list(listing_lines(listing)) == list(lines_of(listing.operations))


def test_queries_of_background_work_have_no_calls_per_request():
    stored = batch(*request_outcomes.traces(_AGO_MS))

    text = "\n".join(query_lines(asked(lambda query: fetch_queries(query, {}), stored)))

    assert "outside requests (1 ms, 1 call)" in text
    assert "per request" not in text


def test_health_checks_have_their_own_table():
    rows = [
        Operation(service="shop", name=name, kind="server", calls=1)
        for name in ("GET /healthz", "GET /items")
    ]

    requests, checks = "\n".join(listing_lines(Listing(rows, rows))).split(
        "Health checks:"
    )

    assert "/items" in requests
    assert "/healthz" not in requests
    assert "/healthz" in checks


@pytest.fixture
def printed(monkeypatch, capsys):
    """Return a function that prints two requests with a query each, and returns the output."""
    shared = {"start_ms": _AGO_MS, "duration_ms": 100}
    query_span = {
        "parent": 1,
        "kind": SpanKind.CLIENT,
        "attributes": (("db.system", "mysql"),),
    }
    spans = [
        each
        for trace in (1, 2)
        for each in (
            span(trace, 1, "page", kind=SpanKind.SERVER, **shared),
            span(trace, 2, "SELECT", **query_span, **shared),
        )
    ]

    def run(show, *, is_terminal):
        def command(query):
            monkeypatch.setattr(services, "open_query", lambda _: nullcontext(query))
            return show("", url="", since="1h", as_json=False)

        monkeypatch.setenv("NO_COLOR", "1")
        monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
        asked(command, batch(of_service("shop", *spans)))
        return capsys.readouterr().out

    return run


@pytest.mark.parametrize("show", [services.show_services, services.show_calls])
def test_rates_have_units_only_on_a_terminal(printed, show):
    piped, shown = (printed(show, is_terminal=each).split() for each in (False, True))

    at = piped.index("CALLS/S")
    assert piped[at : at + 4] == ["CALLS/S", "ERRORS", "P50", "P95"]
    assert 0 < float(piped[at + 7]) < 1
    assert shown[at] == "RATE"
    assert shown[at + 7].endswith(("/min", "/h"))


def test_other_operations_are_omitted_only_on_a_terminal(printed):
    piped = printed(services.show_services, is_terminal=False)

    assert "SELECT" in piped.partition("Other operations (spans, not requests):")[2]
    assert "Not shown" not in piped
    assert "SELECT" not in printed(services.show_services, is_terminal=True)
