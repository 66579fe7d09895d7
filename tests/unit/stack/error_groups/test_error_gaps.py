"""The error history names no first version where it may have missed an occurrence."""

import asyncio
from dataclasses import replace
from math import inf

import pytest

from kit.stack.incidents import watched
from kit.stack.logs import exception_record, log_request
from kit.stack.spans import T0_NS, batch, of_service, span
from zerostate.errors import QueryDeadlineError
from zerostate.stack.derived.database import Database
from zerostate.stack.error_groups import history as error_history
from zerostate.stack.error_groups import logged_errors
from zerostate.stack.error_groups import search as error_search
from zerostate.stack.error_groups.table import (
    SLOT_NS,
    ErrorTable,
    Occurrences,
    Slot,
)
from zerostate.stack.selection import fitting
from zerostate.stack.selection.window import Window
from zerostate.stack.store.queries import outlines


def _failed(number, name, slot, span_number=1):
    each, shift_ns = span(number, span_number, name, error=True), slot * SLOT_NS
    return replace(
        each, start_ns=each.start_ns + shift_ns, end_ns=each.end_ns + shift_ns
    )


def _run(scenario, *resources):
    async def run():
        async with watched(batch(*resources)) as stack:
            await stack.store._spans.flush()
            errors = stack.analyses.errors
            return await scenario(stack, errors)

    return asyncio.run(run())


async def _incomplete(stack, errors):
    """Return the operations of the groups whose history is incomplete."""
    times_ns = T0_NS - SLOT_NS, T0_NS + 200 * SLOT_NS
    grouping = await errors.groups(await Window.load(stack.store.reader, times_ns))
    groups = grouping.body["groups"]
    for each in groups:
        assert await errors.history_of(each["id"]) == each["history"]
    assert not [e for e in await errors.appearances(0) if "gap" in e.group_id]
    return {each["operation"] for each in groups if not each["history"]["complete"]}


def test_skipped_trace_concerns_the_next_day_of_the_failing_services(monkeypatch):
    monkeypatch.setattr(outlines, "MAX_OUTLINES", 5)
    monkeypatch.setattr(fitting, "_TRACES_BYTES", 1)
    production = (("deployment.environment.name", "production"),)
    staging = (("deployment.environment.name", "staging"),)

    incomplete = _run(
        _incomplete,
        of_service(
            "api",
            _failed(1, "before", -1),
            *(_failed(2, "skipped", 0, number) for number in range(1, 8)),
            _failed(3, "after", 1),
            _failed(4, "days later", 150),
            resource=staging,
        ),
        of_service("api", _failed(5, "elsewhere", 1), resource=production),
        of_service("mail", span(6, 1), _failed(7, "send", 1), resource=staging),
    )

    assert incomplete == {"after"}


def test_shapes_beyond_the_sample_are_no_gap(monkeypatch):
    monkeypatch.setattr(error_search, "MAX_DIAGNOSED_TRACES", 1)
    monkeypatch.setattr(error_history, "_PAST_EFFORT", 1)
    spans = of_service("api", _failed(1, "first", 0), _failed(2, "second", 0))

    assert _run(_incomplete, spans) == set()


def test_truncated_logs_concern_all_services(monkeypatch):
    monkeypatch.setattr(logged_errors, "MAX_RECORDS", 3)
    records = (exception_record("Flood", "full", T0_NS + n) for n in range(4))

    async def scenario(stack, errors):
        await stack.store.logs.write_protobuf(log_request(*records))
        return await _incomplete(stack, errors)

    assert "send" in _run(scenario, of_service("mail", _failed(1, "send", 1)))


def test_gap_of_a_timeout_is_searched_again_with_a_delay(monkeypatch):
    async def time_out(_self, _query):
        raise QueryDeadlineError("timed out")

    async def scenario(stack, errors):
        trace_id = _failed(1, "get", 0).trace_id
        record = exception_record("OSError", "full", T0_NS, trace_id=trace_id)
        await stack.store.logs.write_protobuf(log_request(record))
        with monkeypatch.context() as patch:
            patch.setattr(type(stack.store.logs), "exception_shapes", time_out)
            await errors.history.catch_up(inf)
        states = []
        for delay_s in (60, 7_200):
            stack.clock.now_s += delay_s
            await errors.history.advance()
            states.append(await _incomplete(stack, errors))
        return states

    assert _run(scenario, of_service("api", _failed(1, "get", 0))) == [{"get"}, set()]


@pytest.mark.parametrize(
    ("service", "is_kept"), [("api", True), ("", True), ("deleted", False)]
)
def test_deletion_keeps_expired_gaps_unless_only_they_have_a_name(service, is_kept):
    database = Database(None)
    table = ErrorTable(database)
    table.store(
        {1: Slot(is_expired=True), 9: Slot(spans=5)},
        [
            (1, Occurrences.gap(1, service)),
            (9, Occurrences("group", "", "api", "2", 9 * SLOT_NS, 9 * SLOT_NS)),
        ],
    )

    table.erase_unsearchable()

    assert table.slots_with_gaps() == ({1} if is_kept else set())
    database.close()
