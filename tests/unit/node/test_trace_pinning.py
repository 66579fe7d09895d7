"""`TaskTraces`: a task is pinned to the trace of its first request."""

from zerostate.ids import PeerId, new_task_id
from zerostate.node.channels import Counterparties
from zerostate.node.tracing import TaskTraces

ALICE, BOB = PeerId("alice"), PeerId("bob")
FIRST, OTHER = "1" * 32, "2" * 32
TASK = new_task_id()


def test_first_trace_id_is_pinned():
    traces = TaskTraces()

    assert traces.agrees(ALICE, TASK, OTHER)
    assert traces.pin(ALICE, TASK, FIRST)
    assert traces.pin(ALICE, TASK, FIRST)
    assert not traces.pin(ALICE, TASK, OTHER)
    assert not traces.agrees(ALICE, TASK, OTHER)
    assert traces.agrees(ALICE, TASK, FIRST)


def test_empty_trace_id_matches_without_pinning():
    traces = TaskTraces()

    assert traces.pin(ALICE, TASK, "")
    assert traces.pin(ALICE, TASK, FIRST)
    assert traces.pin(ALICE, TASK, "")


def test_pins_are_scoped_by_requester():
    traces = TaskTraces()
    traces.pin(BOB, TASK, OTHER)

    assert traces.pin(ALICE, TASK, FIRST)


def test_oldest_pin_is_evicted():
    traces = TaskTraces(limit=1)
    traces.pin(ALICE, TASK, FIRST)
    traces.pin(ALICE, new_task_id(), FIRST)

    assert traces.agrees(ALICE, TASK, OTHER)


def test_counterparties_contains_initial_and_added_peers():
    counterparts = Counterparties([ALICE])
    assert ALICE in counterparts
    assert BOB not in counterparts
    counterparts.add(BOB)
    assert BOB in counterparts
