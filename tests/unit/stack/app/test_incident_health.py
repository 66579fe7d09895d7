"""The warning about an evaluator that has stopped succeeding."""

import asyncio

from kit.stack.memory_store import MemoryStore
from zerostate.stack.app.incident_health import health_fields, health_warnings
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.sources import Sources
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.triage.store import TriageStore
from zerostate.testing import FakeClock


def test_health_warns_after_two_minutes_without_a_success_until_the_next():
    clock, reader = FakeClock(), MemoryStore().reader
    evaluator = Evaluator(
        DerivedData(
            Sources(
                samples=reader.samples,
                analysis=reader.analysis,
                triage=TriageStore(None),
            ),
            clock,
        )
    )

    clock.advance(119)
    assert health_warnings(evaluator) == {}
    clock.advance(2)
    assert "not caught up for 121 s" in health_warnings(evaluator)["incidents"]
    assert asyncio.run(evaluator.catch_up())
    assert health_warnings(evaluator) == {}
    assert health_fields(evaluator)["incidentEvaluator"]["rounds"] == 1
