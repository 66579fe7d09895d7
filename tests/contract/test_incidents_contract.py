"""Every backend yields the incidents, deployments and causes of the reference implementation."""

import asyncio
from dataclasses import replace
from functools import cache
from math import inf

import pytest

from kit.stack.incidents import Clock
from kit.stack.memory_store import MemoryStore
from kit.stack.spans import T0_NS
from kit.stack.traffic import DATABASE, during, edited, traffic
from zerostate.stack.comparison.causes import find_causes
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.sources import Sources
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.selection.span_set import SpanSet
from zerostate.stack.store.capabilities import window_sample
from zerostate.stack.traceql import parse
from zerostate.stack.triage.store import TriageStore

_TRAFFIC = traffic(
    during(0, 300, is_linked=True),
    during(60, 100, query_fails=True),
    during(150, 230, version="2", own=300),
    during(270, 300, wait=8_000),
    rate=2,
)


async def _evaluated(reader):
    sources = Sources(
        samples=reader.samples,
        analysis=reader.analysis,
        triage=TriageStore(None),
    )
    finder = IncidentListing(
        Evaluator(DerivedData(sources, Clock(10_000))), None, reader
    )
    assert await finder.evaluator.catch_up(inf), finder.evaluator.health.problem
    return finder


async def _diagnose(reader):
    def spans(first_s, last_s):
        times = T0_NS + first_s * 10**9, T0_NS + last_s * 10**9
        return SpanSet(parse("{ kind = server }").root, times)

    finder = await _evaluated(reader)
    causes = await find_causes(reader, (None, None), (spans(60, 100), spans(0, 60)), {})
    return await finder.incidents((T0_NS, T0_NS + 400 * 10**9)), causes


@cache
def _reference(max_spans):
    async def run():
        store = MemoryStore()
        await store.write(_TRAFFIC)
        return await _diagnose(store.reader)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(window_sample, "STEP_SPANS", max_spans)
        return asyncio.run(run())


@pytest.mark.parametrize("max_spans", [5_000, 100], ids=["complete", "sampled"])
def test_diagnoses_equal_the_reference(
    backend, query_shared_store, monkeypatch, max_spans
):
    if backend[0] == "memory":
        pytest.skip("the memory store is the reference")
    monkeypatch.setattr(window_sample, "STEP_SPANS", max_spans)

    body, causes = query_shared_store([_TRAFFIC], _diagnose)

    assert (body, causes) == _reference(max_spans)
    names = [each["causes"][0]["name"] for each in body["incidents"]]
    assert names[-2:] == ["api", DATABASE]
    slow, failing = body["incidents"][-2:]
    assert slow["estimated"] == (max_spans == 100)
    # The sample keeps all failed traces.
    assert (failing["failedRequests"], failing["estimated"]) == (80, False)
    assert [(each["version"], each["rollback"]) for each in body["deployments"]] == [
        ("2", False),
        ("1", True),
    ]
    assert causes.causes[0]["name"] == DATABASE


def test_affected_users_are_counted_by_every_backend(query_shared_store):
    def identified(service, span):
        number = int.from_bytes(span.trace_id) // 40_503
        ids = ("user.id", 1 + number % 4), ("tenant.id", "zoë")
        own = ids if service == "api" else ()
        return replace(span, attributes=(*span.attributes, *own))

    async def count(reader):
        finder = await _evaluated(reader)
        body = await finder.incidents((T0_NS, T0_NS + 400 * 10**9))
        await finder.add_affected(body["incidents"])
        return body["incidents"][-1]["affected"]

    spans = edited(traffic(during(60, 100, query_fails=True)), identified)
    found = query_shared_store([spans], count)

    assert found["summary"] == "It affected 4 users and 1 tenant."
    users = [(each["id"], each["failed"]) for each in found["users"]["mostAffected"]]
    assert users == [(name, 20) for name in "1234"]
