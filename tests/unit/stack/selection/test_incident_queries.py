"""Tests of the traces and errors of two incidents that overlap on one route."""

import asyncio
from random import Random

import pytest

from kit.stack.incidents import watched
from kit.stack.recording import Recording
from kit.stack.simulated_clients import Fault, Simulation
from kit.stack.temp_store import query_client
from zerostate.cli.stack.incidents import incident_lines
from zerostate.stack.alerts.explained_errors import explained_errors
from zerostate.stack.otlp import SpanKind
from zerostate.stack.selection import incident_queries
from zerostate.trace_analysis.incidents.grouping import affected

_FAULTS_S = {"mysql": range(300, 420, 2), "redis": range(361, 481, 2)}


@pytest.fixture(scope="module")
def recording():
    """Return the spans, and the traces that failed because of each database."""
    spans = Recording()
    failed = {name: [] for name in _FAULTS_S}
    for at_s in range(600):
        name = "redis" if at_s % 2 else "mysql"
        error = f"{name} is broken" if at_s in _FAULTS_S[name] else None
        entry = spans.add("web GET /", at_s, 0.02, error=error and "")
        spans.add(
            f"web {name}",
            at_s,
            parent=entry,
            kind=SpanKind.CLIENT,
            facts={"db.system": name},
            error=error,
        )
        if error:
            failed[name].append(int.from_bytes(entry.trace_id))
    return spans.batch(), failed


async def _linked(spans):
    async with watched(spans) as stack:
        return [
            await stack.listing.incident(each["id"], with_traces=True)
            for each in await stack.incidents(620)
        ]


@pytest.mark.parametrize("max_traces", [200, 10, 0])
def test_queries_find_all_own_traces_and_mark_any_others(
    recording, monkeypatch, max_traces
):
    spans, failed = recording
    for module in (affected, incident_queries):
        monkeypatch.setattr(module, "MAX_TRACES", max_traces)
    client = query_client(spans)

    for incident, own in zip(asyncio.run(_linked(spans)), failed.values(), strict=True):
        [queries] = (each["traces"] for each in incident["operations"])
        params = {
            "start": queries["startUnixSeconds"],
            "end": queries["endUnixSeconds"],
            "limit": 200,
            "q": queries["failed"],
        }
        traces = client.get("/tempo/api/search", params=params).json()["traces"]
        found = {int(each["traceID"], 16) for each in traces}

        assert found == set(own) if max_traces >= len(own) else found > set(own)
        assert ("inexact" in queries) == (found != set(own))


def test_requests_beyond_the_spans_that_were_read_are_selected_by_symptom(recording):
    async def scenario():
        async with watched(recording[0]) as stack:
            await stack.incidents(620)
            return stack.listing.evaluator.results.incidents[0][0]

    incident = asyncio.run(scenario())
    [read] = incident.operations
    extrapolated = read._replace(affected=2 * read.affected, failed=2 * read.failed)

    by_id, by_symptom = (
        incident_queries.affected_traces(incident, each, incident.end_s)["failed"]
        for each in (read, extrapolated)
    )

    assert "trace:id" in by_id
    assert "trace:id" not in by_symptom


def test_each_incident_reports_only_its_own_requests_and_errors(recording):
    async def scenario():
        async with watched(recording[0]) as stack:
            text = "\n".join(incident_lines(await stack.body(620)))
            assert text.count("user requests affected, 60 failed") == 2
            await stack.analyses.scheduler.advance()
            for each, name in zip(await stack.incidents(), _FAULTS_S, strict=True):
                [line] = await explained_errors(
                    each,
                    stack.listing.overlapping(each),
                    stack.store.reader,
                    stack.analyses.errors,
                    stack.clock.wall_ns(),
                )
                assert f"{name} is broken" in line

    asyncio.run(scenario())


def test_comparison_selects_no_retry_that_succeeded():
    spans = Simulation(
        Random(1), {"orders": Fault("errors", 300, 380, 0.7)}
    ).spans.batch()
    [incident] = asyncio.run(_linked(spans))
    [row] = (each for each in incident["operations"] if not each["entry"])
    queries = row["traces"]
    params = {
        "q": f"{{ {queries['condition']} }}",
        "selection": f"{{ {queries['selection']} }}",
        "start": queries["startUnixSeconds"],
        "end": queries["endUnixSeconds"],
    }

    body = query_client(spans).get("/api/zs/compare", params=params).json()

    assert body["selection"]["spans"] == row["failed"]
    assert body["attributes"][0]["restatesSelection"]
