"""The error groups of tasks: by the program's error, and without cancelled tasks."""

import pytest

from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from unit.stack.error_groups.test_triage import exception, with_stack
from zerostate.semconv import attributes as attr
from zerostate.stack.api.native.task_network.jobs import spanset
from zerostate.stack.error_groups.origin import ErrorDiagnoser
from zerostate.stack.otlp import Event
from zerostate.stack.store import TraceQuery

__all__ = ["with_stack"]

SYNTAX = "::group::parse\nSyntaxError: unexpected token in line 3\n    at main (a.js:3)"
TYPE = "TypeError: cannot read property 'total' of null"


def failed_task(
    trace, stderr, executor="bob", *, program="sum", code="exit_code", start_ms=0
):
    error = (attr.ERROR_TYPE, code)
    failed = {"error": True, "events": exception("ExitCodeError", "exit code 1")}
    failed["start_ms"] = start_ms
    run = (error, (attr.MANIFEST_NAME, program))
    result = (error, (attr.STDERR, stderr))
    requester = of_service(
        "alice",
        span(trace, 1, "task.run", attributes=run, **failed),
        span(trace, 2, "task.result", parent=1, attributes=result, **failed),
    )
    failed["events"] += (Event(T0_NS, attr.EVENT_STDERR, ((attr.STDERR, stderr),)),)
    name = "execution.wasm.execute"
    execution = span(trace, 3, name, parent=1, attributes=(error,), **failed)
    return (requester, of_service(executor, execution)) if executor else (requester,)


def cancelled_task(trace):
    rejection = {"error": True, "events": exception("NotAMemberError")}
    return of_service(
        "alice",
        span(trace, 11, "task.run", attributes=((attr.CANCELLED, True),)),
        span(trace, 12, "guild.send_message", parent=11),
        span(trace, 13, "p2p.message.task_accept", parent=12, **rejection),
    )


async def groups_of(stack, *resources):
    await stack.store.write(batch(*resources))
    stack.clock.advance(2)
    return await stack.groups()


def test_program_errors_are_grouped_by_error_and_program(with_stack):
    async def scenario(stack):
        groups = await groups_of(
            stack,
            *failed_task(1, SYNTAX),
            *failed_task(2, SYNTAX.replace("3", "17"), "carol"),
            *failed_task(3, SYNTAX, executor=None),
            *failed_task(4, TYPE),
            *failed_task(5, TYPE, program="sort"),
        )

        assert {(g["title"], g["service"], g["count"]) for g in groups} == {
            ("SyntaxError in sum", "alice", 3),
            ("TypeError in sum", "alice", 1),
            ("TypeError in sort", "alice", 1),
        }
        query = TraceQuery(traceql=spanset(groups[0]["traceql"]), limit=10)
        found = await stack.store.reader.find_spans(query)
        assert {int.from_bytes(row.span.trace_id) for row in found.spans} == {1, 2, 3}

    with_stack(scenario)


def test_executors_own_spans_are_grouped_by_error(with_stack):
    async def scenario(stack):
        texts = enumerate((SYNTAX, TYPE), 1)

        groups = await groups_of(stack, *(failed_task(*each)[1] for each in texts))

        assert {g["title"].split()[0] for g in groups} == {"SyntaxError", "TypeError"}

    with_stack(scenario)


def test_exceeded_limit_is_one_group_whatever_the_program_printed(with_stack):
    async def scenario(stack):
        first = failed_task(1, "reading", code="out_of_fuel")
        second = failed_task(2, "sorting", "carol", code="out_of_fuel")

        assert [g["count"] for g in await groups_of(stack, *first, *second)] == [2]

    with_stack(scenario)


def test_decision_does_not_move_to_another_error_of_the_program(with_stack):
    async def scenario(stack):
        await groups_of(stack, *failed_task(1, SYNTAX))
        await stack.decide("SyntaxError", "ignored")
        await stack.store.write(batch(*failed_task(2, TYPE, start_ms=600_000)))
        stack.clock.advance(601)

        assert await stack.statuses(since="2m") == {"TypeError": "open"}

    with_stack(scenario)


def test_burst_of_one_program_error_does_not_hide_another(with_stack):
    async def scenario(stack):
        burst = [part for n in range(1, 151) for part in failed_task(n, SYNTAX)]

        groups = await groups_of(stack, *burst, *failed_task(151, TYPE))

        assert [g["count"] for g in groups] == [150, 1]

    with_stack(scenario)


@pytest.mark.parametrize("count", [1, 150])
def test_cancelled_tasks_create_no_group(with_stack, count):
    async def scenario(stack):
        assert await groups_of(stack, *map(cancelled_task, range(1, count + 1))) == []
        assert (await stack.http.get("/api/zs/errors")).json()["complete"]
        assert (
            await ErrorDiagnoser(None, stack.store.reader).diagnose(trace_id(1)) is None
        )

    with_stack(scenario)


def test_cancelled_task_does_not_hide_a_failure_in_its_job(with_stack):
    async def scenario(stack):
        groups = await groups_of(stack, cancelled_task(1), *failed_task(1, TYPE))

        assert [g["title"] for g in groups] == ["TypeError in sum"]

    with_stack(scenario)


def test_failed_retry_of_a_payment_does_not_fail_a_completed_job(with_stack):
    failed = {"error": True, "events": exception("PeerUnreachableError")}
    job = of_service(
        "alice",
        span(1, 1, "job.run", duration_ms=900),
        span(1, 2, "task.run", parent=1, duration_ms=100),
        span(1, 3, "payment.flow", parent=2, start_ms=500, **failed),
    )

    async def scenario(stack):
        (group,) = await groups_of(stack, job)
        assert group["impact"] == "handled"

    with_stack(scenario)
