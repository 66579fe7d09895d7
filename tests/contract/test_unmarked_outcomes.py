"""Error groups and comparisons use the outcomes of requests, whatever the status of their spans."""

from contextlib import closing
from unittest.mock import patch

import pytest
from starlette.applications import Starlette

from kit.stack.incidents import Clock, analyses_of
from kit.stack.recording import Recording, http
from kit.stack.response_schemas import checked_client
from kit.stack.spans import T0_NS
from zerostate.stack.api.routes import query_routes
from zerostate.stack.comparison import operation_changes
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.context.result_memory import TooManySpansError
from zerostate.stack.store.queries.span_samples import SqlSamples

pytestmark = pytest.mark.parametrize(
    "with_store", ["durable", "clickhouse"], indirect=True
)

_RANGE = {"start": T0_NS, "end": T0_NS + 120 * 10**9}
_BASELINE = {"baselineStart": T0_NS - 120 * 10**9, "baselineEnd": T0_NS}


def _traffic():
    """Return four requests of each kind: slow, abandoned, failed with HTTP 200, and rejected."""
    spans = Recording().serve("api POST /graphql", [-60])
    fields = {"kind": SpanKind.INTERNAL, "facts": {"graphql.operation.type": "query"}}
    for at_s in range(4):
        for time_s, error in ((1.9, None), (5, None), (1, "no such column")):
            server = spans.add("api POST /graphql", at_s, 2, facts=http(200))
            spans.add(
                "api query Cart", at_s, time_s, parent=server, error=error, **fields
            )
        spans.add("api POST /graphql", at_s, facts=http(404), error="Http404")
    return spans.batch()


def _get(with_store, name, traffic=_traffic, **params):
    async def scenario(store):
        await store.write(traffic())
        analyses = analyses_of(store, Clock(600))
        with closing(analyses.data):
            await analyses.scheduler.advance()
            routes = query_routes(store.reader, analyses.data.clock, analyses=analyses)
            client = checked_client(Starlette(routes=routes))
            response = await client.get(f"/api/zs/{name}", params=_RANGE | params)
            assert response.status_code == 200, response.text
            return response.json()

    return with_store(scenario)


def test_abandoned_requests_have_an_error_group(with_store):
    groups = _get(with_store, "errors")["groups"]

    assert sorted((e["message"], e["impact"], e["count"]) for e in groups) == [
        ("abandoned by the caller", "request", 4),
        ("no such column", "request", 4),
    ]


@pytest.mark.parametrize(
    "query", ["{ kind = server }", "{ kind = server } | count() > 0"]
)
def test_comparison_counts_outcomes(with_store, query):
    body = _get(with_store, "compare", q=query, **_BASELINE)

    [row] = (each["selection"] for each in body["operations"])
    assert (row["calls"], row["errors"], row["rejected"]) == (16, 8, 4)
    assert not body.get("estimated")


def test_comparison_counts_the_failure_of_a_request_for_its_operation(with_store):
    def traffic():
        spans = Recording()
        for at_s, error in ((-60, None), (0, None), (1, "no such column")):
            server = spans.add("api POST /graphql", at_s, facts=http(200))
            fields = {"kind": SpanKind.INTERNAL, "parent": server}
            facts = {"graphql.operation.type": "query"}
            fields["parent"] = spans.add("api query Cart", at_s, facts=facts, **fields)
            facts = {"graphql.field.path": "cart"}
            spans.add("api resolve", at_s, facts=facts, error=error, **fields)
        return spans.batch()

    body = _get(
        with_store, "compare", traffic, q='{ name = "query Cart" }', **_BASELINE
    )

    [row] = (each["selection"] for each in body["operations"])
    assert (row["calls"], row["errors"]) == (2, 1)


def test_comparison_counts_callers_who_left_at_once_as_rejected(with_store):
    def traffic():
        spans = Recording().serve("api GET /", [-60, 0])
        for time_s in (0.01, 0.02, 20):
            spans.add("api GET /", 1, time_s, facts=http(499), error="")
        spans.add("api GET /", 2, facts=http(404), error="Http404")
        return spans.batch()

    body = _get(with_store, "compare", traffic, q="{ kind = server }", **_BASELINE)

    [row] = (each["selection"] for each in body["operations"])
    assert (row["calls"], row["errors"], row["rejected"]) == (5, 1, 3)


def test_comparison_is_an_estimate_if_traces_are_too_large_to_classify(with_store):
    with patch.object(SqlSamples, "of_traces", side_effect=TooManySpansError("limit")):
        body = _get(with_store, "compare", q="{ kind = server }", **_BASELINE)

    assert body["estimated"]
    assert body["operations"][0]["selection"]["calls"] == 16


def test_comparison_of_many_unmarked_failures_is_an_estimate(with_store, monkeypatch):
    monkeypatch.setattr(operation_changes, "_MAX_CLASSIFIED_TRACES", 6)

    body = _get(with_store, "compare", q="{ kind = server }", **_BASELINE)

    assert body["estimated"]
    assert 4 <= body["operations"][0]["selection"]["errors"] <= 12
