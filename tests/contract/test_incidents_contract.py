"""Every backend yields the incidents, deployments and causes of the reference implementation."""

import asyncio

import pytest

from kit.stack.spans import T0_NS
from kit.stack.traffic import DATABASE, during, traffic
from zerostate.clock import SystemClock
from zerostate.stack.diagnosis import minute_charges
from zerostate.stack.diagnosis.causes import SpanSet, find_causes
from zerostate.stack.diagnosis.incidents import IncidentFinder
from zerostate.stack.store.memory import MemoryStore
from zerostate.stack.traceql import parse

_TRAFFIC = traffic(
    during(0, 300, is_linked=True),
    during(60, 100, query_fails=True),
    during(150, 230, version="2", own=300),
    during(270, 300, wait=8_000),
    rate=1,
)


async def _diagnose(reader):
    def spans(first_s, last_s):
        times = T0_NS + first_s * 10**9, T0_NS + last_s * 10**9
        return SpanSet(parse("{ kind = server }").root, times)

    finder = IncidentFinder(reader, SystemClock())
    causes = await find_causes(reader, None, (spans(60, 100), spans(0, 60)), {})
    return await finder.incidents((T0_NS, T0_NS + 400 * 10**9)), causes


async def _reference():
    store = MemoryStore()
    await store.write(_TRAFFIC)
    return await _diagnose(store.reader)


@pytest.mark.parametrize("max_spans", [1_000, 400], ids=["complete", "sampled"])
def test_diagnoses_equal_the_reference(query_shared_store, monkeypatch, max_spans):
    monkeypatch.setattr(minute_charges, "MAX_MINUTE_SPANS", max_spans)

    body, causes = query_shared_store([_TRAFFIC], _diagnose)

    assert (body, causes) == asyncio.run(_reference())
    names = [each["causes"][0]["name"] for each in body["incidents"]]
    assert names[-2:] == ["api", DATABASE]
    assert body["incidents"][-1]["estimated"] == (max_spans == 400)
    assert [(each["version"], each["rollback"]) for each in body["deployments"]] == [
        ("2", False),
        ("1", True),
    ]
    assert causes.causes[0]["name"] == DATABASE
