"""Tests of trace titles."""

from dataclasses import replace

import pytest

from zerostate.trace_analysis.labels.trace_title import Title, title_of
from zerostate.trace_analysis.reading.requests import AnalysedSpan
from zerostate.trace_analysis.reading.timed_spans import TimedSpan

ROOT = TimedSpan("root", None, 5, 20, "host")


def root(name="GET", path="/books/7", *, is_failed=False, **attributes):
    values = {"http.request.method": "GET", "url.path": path} | attributes
    return AnalysedSpan(
        ROOT, "proxy", name, values, is_server=True, is_failed=is_failed
    )


def server(route, start_ns=1, **attributes):
    values = {"http.route": route} | attributes
    timed = TimedSpan(route, "call", start_ns, 20, "host")
    return AnalysedSpan(timed, "api", "handler", values, is_server=True)


@pytest.mark.parametrize(
    ("spans", "name", "service"),
    [
        ([root(), server("/books/{id}")], "GET /books/{id}", "api"),
        (
            [root("ingress", "/v1/books/7"), server("/books/:id")],
            "GET /books/:id",
            "api",
        ),
        ([root(), server("/auth"), server("/books/<id>", 2)], "GET /books/<id>", "api"),
        ([root("GET /**"), server("/books/{id}")], "GET /books/{id}", "api"),
        ([root("/"), server("/books/{id}")], "GET /books/{id}", "api"),
        (
            [root(), server(r"^books/(\d+)$", **{"url.path": "/books/7"})],
            r"GET ^books/(\d+)$",
            "api",
        ),
        ([root("GET /books/:n"), server("/books/{id}")], "GET /books/:n", ""),
        ([root(), server("/stock/{id}"), server("/{id}")], "GET /books/7", ""),
        (
            [root("HTTP GET", "", **{"url.full": "http://u:p@h/a?token=1"})],
            "GET /a",
            "",
        ),
        ([root("Books#show", **{"http.route": "/books/:id"})], "GET /books/:id", ""),
        ([root("checkout")], "checkout", ""),
        ([AnalysedSpan(ROOT, "cron", "sync", {}), server("/a")], "sync", ""),
    ],
)
def test_title_is_route_that_serves_root_path(spans, name, service):
    assert title_of(spans) == Title(name, service, "", failed=False)


@pytest.mark.parametrize(
    ("span", "status", "failed"),
    [
        (root(**{"http.status_code": 404}), "404", False),
        (root(**{"http.response.status_code": "502"}), "502", True),
        (root(**{"rpc.grpc.status_code": 0}), "OK", False),
        (
            root(
                is_failed=True, **{"rpc.grpc.status_code": 14, "http.status_code": 200}
            ),
            "UNAVAILABLE",
            True,
        ),
    ],
)
def test_title_has_outcome_of_root_span(span, status, failed):
    failed_call = replace(server("/other"), is_failed=True)
    assert title_of([span, failed_call])[2:4] == (status, failed)


def test_trace_without_root_is_named_after_its_first_entry_span():
    entry = replace(root("GET /books"), timed=replace(ROOT, parent_id="gateway"))

    assert title_of([server("/other", 9), entry]) == Title(
        "GET /books", "proxy", "", failed=False
    )
    assert title_of([]) is None


@pytest.mark.parametrize(
    ("span", "purpose"),
    [
        (root(), "request"),
        (root(path="/healthz"), "health_check"),
        (AnalysedSpan(ROOT, "cron", "sync", {}), "background"),
        (AnalysedSpan(ROOT, "alice", "task.run", {}), "request"),
        (
            AnalysedSpan(ROOT, "bob", "p2p.message.guild_update", {}, is_server=True),
            "background",
        ),
    ],
)
def test_title_has_the_purpose_of_the_trace(span, purpose):
    assert title_of([span]).purpose == purpose
