"""The counts of ranked findings describe the whole time range."""

import pytest

from kit.stack.spans import T0_NS, batch, of_service, span
from kit.stack.temp_store import query_client
from zerostate.stack.findings import ranking
from zerostate.stack.otlp import SpanKind

_SLOW = {"kind": SpanKind.CLIENT, "attributes": (("db.statement", "SELECT 1"),)}


@pytest.fixture(scope="module")
def client():
    """Return a client for a request per second. The first 300 of 1,200 have a slow query."""
    spans = [
        span(n, 1, "GET /", start_ms=n * 1000, duration_ms=700, kind=SpanKind.SERVER)
        for n in range(1, 1201)
    ]
    spans += [
        span(n, 2, parent=1, start_ms=n * 1000, duration_ms=600, **_SLOW)
        for n in range(1, 301)
    ]
    return query_client(batch(of_service("web", *spans)))


def _finding(client, first_s, last_s):
    times = {"start": T0_NS + first_s * 10**9, "end": T0_NS + last_s * 10**9 + 10**8}
    [finding] = client.get("/api/zs/findings", params=times).json()["findings"]
    return finding["count"], finding["precision"]


def test_count_of_an_old_problem_is_estimated_from_the_whole_range(client):
    assert _finding(client, 0, 1200) == (pytest.approx(300, rel=0.1), "estimated")


def test_count_is_exact_if_every_trace_is_analysed(client):
    assert _finding(client, 251, 400) == (50, "exact")


@pytest.mark.parametrize(("max_spans", "is_complete"), [(2, False), (3, True)])
def test_ranking_is_incomplete_if_a_trace_is_too_large(
    monkeypatch, max_spans, is_complete
):
    monkeypatch.setattr(ranking, "MAX_READ_SPANS", max_spans)
    root = span(1, 1, "export", duration_ms=700)
    queries = [span(1, n, parent=1, duration_ms=600, **_SLOW) for n in (2, 3)]
    client = query_client(batch(of_service("job", root, *queries)))

    times = {"start": T0_NS, "end": T0_NS + 10**9}
    body = client.get("/api/zs/findings", params=times).json()

    assert (body["complete"], bool(body["findings"])) == (is_complete, is_complete)
