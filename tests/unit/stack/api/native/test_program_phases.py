"""The phases that programs mark, on the pages of a task and of a job."""

from dataclasses import replace

from kit.stack.spans import MS_NS, T0_NS, span
from unit.stack.api.native.test_jobs import JOB, fields, job_run, task
from unit.stack.api.native.test_running_tasks import Stack, of_peer
from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import Event

COLUMNS = ("name", "depth", "count", "durationNano", "fuel", "price")


def execution(number, stderr="::group::parse\n::endgroup::\n", *, delay_ms=0):
    def phase(offset, name, parent, price):
        attributes = (
            (attr.PROGRAM_REPORTED, True),
            (attr.PROGRAM_FUEL, 100 * price),
            (attr.PROGRAM_PRICE, price),
        )
        times = {"start_ms": delay_ms + offset, "duration_ms": price}
        return span(
            1, first + offset, name, parent=parent, attributes=attributes, **times
        )

    first, ids = 1000 * number + delay_ms, ((attr.TASK_ID, f"task-{number}"),)
    events = (Event(T0_NS, attr.EVENT_STDERR, ((attr.STDERR, stderr),)),)
    return of_peer(
        "bob",
        span(1, first, "execution.task", parent=number, attributes=ids),
        span(
            1,
            first + 1,
            "execution.wasm.execute",
            parent=first,
            events=events,
            start_ms=delay_ms,
        ),
        phase(2, "parse", first + 1, 2),
        phase(3, "read", first + 2, 1),
        phase(4, "read", first + 1, 4),
    )


def test_job_totals_the_phases_of_its_tasks_and_prices_those_that_were_charged():
    stack = Stack()
    paid = (*task(10, "a", "bob-id"), *task(11, "b", "bob-id"))
    others = (
        *task(12, "c", "bob-id", error=True),
        *task(13, "d", "bob-id", job="job-2"),
    )
    stack.export(of_peer("alice", *paid, *others), *map(execution, range(10, 14)))

    job = stack.client.get(JOB).json()

    assert fields(job["programPhases"], *COLUMNS) == [
        ("parse", 0, 3, 6 * MS_NS, "600", "4"),
        ("read", 1, 3, 3 * MS_NS, "300", "2"),
        ("read", 0, 3, 12 * MS_NS, "1200", "8"),
    ]
    assert (job["tasksCost"], job["costOutsidePhases"]) == ("14", "2")


def test_task_has_phases_instead_of_their_marks():
    stack = Stack()
    tasks = of_peer("alice", *task(10, "a", "bob-id"), *task(11, "b", "bob-id"))
    stack.export(tasks, execution(10), execution(11, "::group::a\nrow 7\n::endgroup::"))

    silent, talkative = (stack.task(task=f"task-{n}").json() for n in (10, 11))

    phases = fields(silent["programPhases"], "name", "price")
    assert phases == [("parse", "2"), ("read", "1"), ("read", "4")]
    assert (silent["warnings"], fields(talkative["warnings"], "text")) == (
        [],
        [("row 7",)],
    )


def test_executors_counts_add_up_to_those_of_a_resumed_job():
    def failed(number, attempt):
        run, result = task(number, "a", "bob", error=True, attempt=attempt)
        signed = (*result.attributes, (attr.RECEIPT_SHA256, "ab"))
        return run, replace(result, attributes=signed)

    stack = Stack()
    repeated = (*task(12, "b", "bob"), *task(13, "b", "bob", attempt=2))
    run = job_run(inputs=2, completed=1, failed=1)
    stack.export(of_peer("alice", run, *failed(10, 1), *failed(11, 2), *repeated))

    executors = stack.client.get(JOB).json()["executors"]

    assert fields(executors, "completed", "failedInputs", "failed") == [(1, 1, 0)]


def test_task_that_an_executor_ran_twice_is_priced_once():
    stack = Stack()
    paid = of_peer("alice", *task(10, "a", "bob-id"))
    stack.export(paid, execution(10), execution(10, delay_ms=100))

    for page in (stack.client.get(JOB), stack.task(task="task-10")):
        phases = fields(page.json()["programPhases"], "count", "price")
        assert phases == [(2, "2"), (2, "1"), (2, "4")]


def test_cost_outside_phases_excludes_spot_checks():
    run, result = task(10, "a", "bob-id")
    run = replace(run, attributes=(*run.attributes, (attr.RERUN_COST, 5)))
    stack = Stack()
    stack.export(of_peer("alice", run, result), execution(10))

    job = stack.client.get(JOB).json()

    assert (job["checksCost"], job["costOutsidePhases"]) == ("5", "1")
