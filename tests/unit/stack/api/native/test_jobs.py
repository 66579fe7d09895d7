"""Jobs in ``/api/zs/jobs``."""

from dataclasses import replace

import pytest

from kit.stack.peers import close
from kit.stack.spans import MS_NS, span, span_id, trace_id
from unit.stack.api.native.test_running_tasks import Stack, of_peer
from zerostate.errors import SpotCheckError
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.api.native.task_network import jobs

JOB = f"/api/zs/jobs/{trace_id(1).hex()}"


def job_run(number=1, job="job-1", start_ms=0, **counts):
    attributes = {attr.JOB_ID: job, attr.JOB_NAME: "sum.wasm"}
    attributes |= {f"job.{name}": count for name, count in counts.items()}
    attributes = tuple(attributes.items())
    return span(
        1, number, "job.run", attributes=attributes, start_ms=start_ms, duration_ms=9000
    )


def task(number, label, executor, *, run_ms=100, attempt=1, error=False, job="job-1"):
    """Return the spans of a task that waits for 2 s, and costs 7 unless it fails."""
    task_id = (attr.TASK_ID, f"task-{number}")
    attributes = (
        task_id,
        (attr.JOB_ID, job),
        (attr.TASK_LABEL, label),
        (attr.TASK_ATTEMPT, attempt),
        (attr.ERROR_TYPE, "peer_lost") if error else (attr.TASK_PRICE, 7),
    )
    common = {"error": error, "duration_ms": 2000 + run_ms, "start_ms": number}
    run = span(1, number, "task.run", parent=1, attributes=attributes, **common)
    common |= {"duration_ms": run_ms, "start_ms": number + 2000, "parent": number}
    attributes = (task_id, (attr.PEER_ID, executor))
    return run, span(1, number + 100, "task.result", attributes=attributes, **common)


def fields(entries, *names):
    return [tuple(entry[name] for name in names) for entry in entries]


@pytest.fixture
def stack():
    return Stack()


def test_running_job_has_totals_executors_and_stragglers(stack):
    finished = [
        *task(10, "a", "bob"),
        *task(11, "b", "bob", run_ms=900),
        *task(12, "c", "bob", error=True),
        *task(13, "c", "carl", attempt=2),
        *task(14, "d", "carl", error=True),
    ]
    stack.export(of_peer("alice", *finished))
    queued = task(16, "f", "bob")[0]
    slow = task(15, "e", "carl", run_ms=5000)
    stack.beat(of_peer("alice", job_run(inputs=9), *slow, queued))

    job = stack.client.get(JOB).json()

    names = ("state", "inputs", "completed", "failed", "retried", "running", "queued")
    assert fields([job], *names) == [("running", 9, 3, 1, 1, 1, 1)]
    assert (job["medianNano"], job["stragglerNano"]) == (100 * MS_NS, 1100 * MS_NS)
    names = ("peerId", "completed", "failed", "running", "stragglers")
    assert fields(job["executors"], *names) == [
        ("bob", 2, 1, 0, 0),
        ("carl", 1, 1, 1, 1),
    ]
    assert job["executors"][0]["cost"] == "14"
    assert [t["label"] for t in job["tasks"] if t["isStraggler"]] == ["e"]
    assert job["tasks"][0]["waitNano"] == 2000 * MS_NS


def test_resumed_job_has_the_state_and_totals_of_its_last_run(stack):
    stack.beat(of_peer("alice", job_run(inputs=2)))
    stack.clock.advance(60)
    assert stack.client.get(JOB).json()["state"] == "unfinished"
    last = job_run(2, start_ms=50_000, inputs=2, completed=2, failed=0, cost=14)
    stack.export(of_peer("alice", last, *task(10, "a", "bob")))

    job = stack.client.get(JOB).json()
    listed = stack.client.get("/api/zs/jobs").json()["jobs"]

    summaries = fields([job, *listed], "state", "runs", "completed", "cost")
    assert summaries == [("completed", 2, 2, "14")] * 2
    assert job["tasksCost"] == "7"


def test_failures_are_grouped_by_their_error_line(stack):
    texts = ("ZeroDivisionError", "::group::a\nno b in row 1", "no c in row 22")
    for number, (label, text) in enumerate(zip("abc", texts, strict=True), 10):
        run, result = task(number, label, "bob", error=True)
        attributes = (*result.attributes, (attr.STDERR, text))
        stack.export(of_peer("alice", run, replace(result, attributes=attributes)))
    stack.export(of_peer("alice", *task(20, "d", "bob")))

    job = stack.client.get(JOB).json()

    assert fields(job["failures"], "stderr") == [("no b in row 1",), (texts[0],)]
    assert [entry["failureGroup"] for entry in job["tasks"]] == [1, 0, 0, None]


def test_unnamed_inputs_count_separately_without_a_job_span(stack):
    first = [*task(10, "", "bob"), *task(11, "", "bob", error=True)]
    stack.export(of_peer("alice", *first, *task(12, "", "bob", attempt=2)))

    job = stack.client.get(JOB).json()

    assert fields([job], "completed", "failed", "retried", "cost") == [(2, 0, 1, "14")]


def test_task_whose_payment_failed_counts_as_completed(stack):
    run, result = task(10, "a", "bob")
    failed = task(10, "a", "bob", error=True)[0].status
    stack.export(of_peer("alice", replace(run, status=failed), result))

    job = stack.client.get(JOB).json()

    assert (job["completed"], job["tasks"][0]["state"]) == (1, "unpaid")


@pytest.mark.parametrize(("has_result", "state"), [(True, "done"), (False, "failed")])
def test_task_of_a_job_does_not_fail_with_its_payment(stack, has_result, state):
    run, result = task(10, "a", "bob")
    payment = span(1, 300, "payment.flow", parent=10, error=True)
    result = result if has_result else replace(result, status=payment.status)
    stack.export(of_peer("alice", replace(run, status=payment.status), result, payment))

    assert stack.task(task="task-10").json()["state"] == state


@pytest.mark.parametrize("name", ["flow", "transaction", "verify"])
def test_unpaid_task_is_completed_by_a_later_payment(stack, name):
    run, result = task(10, "a", "bob")
    failed = task(10, "a", "bob", error=True)[0].status
    flow = span(1, 50, f"payment.{name}", parent=10, attributes=result.attributes)
    stack.export(of_peer("alice", replace(run, status=failed), result, flow))

    job = stack.client.get(JOB).json()

    assert fields(job["tasks"], "state", "error") == [("completed", None)]


@pytest.mark.parametrize(("error", "failed"), [("exit_code", 0), ("worker_lost", 1)])
def test_signed_failure_counts_against_executor_only_if_its_own(stack, error, failed):
    run, result = task(10, "a", "bob", error=True)
    more = ((attr.ERROR_TYPE, error), (attr.RECEIPT_SHA256, "ab"))
    stack.export(
        of_peer("alice", run, replace(result, attributes=result.attributes + more))
    )

    job = stack.client.get(JOB).json()

    assert (job["failed"], job["executors"][0]["failed"]) == (1, failed)


def test_compilation_is_named_and_makes_no_straggler(stack):
    quick = [
        s for n in (7000, 7200, 7400) for s in task(n, str(n), "bob-id", run_ms=200)
    ]
    stack.export(
        of_peer("alice", job_run(), *task(10, "a", "bob-id", run_ms=6990), *quick)
    )
    compiling = span(1, 60, "execution.wasm.compile", start_ms=2010, duration_ms=6790)
    stack.export(of_peer("bob", compiling))

    job = stack.client.get(JOB).json()
    findings = stack.client.get(f"/api/zs/traces/{trace_id(1).hex()}/findings").json()

    assert fields(job["tasks"][:1], "runNano", "isStraggler") == [(200 * MS_NS, False)]
    assert (
        job["summary"]
        == findings["jobSummary"]
        == (
            "Job time: 71% compiling on bob; 21% in the queue, with no executor at work."
            " The median task waited 2 s in the queue."
        )
    )
    assert sum(phase["durationNano"] for phase in job["phases"]) == 9600 * MS_NS


def test_concurrent_executors_share_the_time(stack):
    slow, fast = (
        task(10, "a", "bob", run_ms=60_000),
        task(11, "b", "carl", run_ms=30_000),
    )
    stack.export(of_peer("alice", *slow, *fast))

    summary = stack.client.get(JOB).json()["summary"]

    assert summary.startswith("Job time: 97% executing on bob (73%), carl (24%).")


def test_job_is_read_in_pages(stack, monkeypatch):
    stack.export(
        of_peer("alice", *(s for n in range(10, 15) for s in task(n, str(n), "bob")))
    )
    whole = stack.client.get(JOB).json()
    monkeypatch.setattr(jobs, "PAGE_SPANS", 3)

    assert stack.client.get(JOB).json() == whole


def test_job_is_selected_by_id(stack):
    other = [job_run(2, "job-2", 1), *task(11, "b", "bob", job="job-2")]
    stack.export(of_peer("alice", job_run(), *task(10, "a", "bob"), *other))

    def labels(**params):
        return fields(stack.client.get(JOB, params=params).json()["tasks"], "label")

    assert (labels(), labels(job="job-2")) == ([("a",)], [("b",)])
    assert stack.client.get(JOB, params={"job": "job-3"}).status_code == 404


def test_truncated_job_is_marked(stack, monkeypatch):
    monkeypatch.setattr(jobs, "MAX_SPANS", 3)
    stack.export(of_peer("alice", *task(10, "a", "bob"), *task(11, "b", "bob")))

    assert stack.client.get(JOB).json()["partial"]


def test_task_list_can_exclude_jobs(stack):
    stack.export(of_peer("alice", *task(10, "a", "bob"), span(2, 1, "task.run")))
    stack.beat(of_peer("alice", job_run(), *task(11, "b", "bob")))

    listed = stack.tasks(excludeJobs="true")["tasks"]

    assert fields(listed, "traceId") == [(trace_id(2).hex(),)]
    assert len(stack.tasks()["tasks"]) == 3


def test_task_that_lost_its_executor_is_queued_and_waits_again(stack):
    run, result = task(10, "a", "carl", run_ms=6000)
    lost = task(10, "a", "bob", error=True)[1]
    stack.export(of_peer("alice", lost))
    stack.beat(of_peer("alice", job_run(inputs=1), run))
    assert fields([stack.client.get(JOB).json()], "running", "queued") == [(0, 1)]

    again = span(
        1, 111, "task.result", parent=10, attributes=result.attributes, start_ms=5110
    )
    stack.export(of_peer("alice", run, again))
    assert stack.client.get(JOB).json()["tasks"][0]["waitNano"] == 5000 * MS_NS


def test_only_inputs_that_the_client_gave_up_on_are_failed(stack):
    pending = task(10, "a", "bob", error=True)
    stack.export(
        of_peer("alice", *pending, *task(11, "b", "bob", attempt=3, error=True))
    )

    def outcome():
        job = stack.client.get(JOB).json()
        return job["failed"], [entry["state"] for entry in job["tasks"]]

    stack.beat(of_peer("alice", job_run(inputs=9, failed=1)))
    assert outcome() == (1, ["retried", "failed"])
    stack.export(of_peer("alice", job_run(inputs=9, completed=0, failed=1)))
    assert outcome() == (1, ["unfinished", "failed"])


def test_job_and_task_report_why_they_wait(stack):
    attributes = ((attr.TASK_ID, "task-10"), (attr.QUEUE_MESSAGE, "all are busy"))
    queue = span(1, 50, "task.queue", parent=10, attributes=attributes)
    accepted = task(11, "b", "bob-id")
    stack.beat(of_peer("alice", job_run(), task(10, "a", "")[0], queue, *accepted))
    stack.beat(of_peer("bob", span(1, 60, "execution.wasm.compile")))

    job = stack.client.get(JOB).json()
    queued = stack.client.get(JOB.replace("jobs", "tasks"), params={"task": "task-10"})

    assert job["waiting"] == ["all are busy", "bob is compiling the module"]
    assert queued.json()["progress"]["reason"] == "all are busy"


def test_failed_backups_change_neither_the_times_nor_the_executor_of_a_task(stack):
    attributes = ((attr.TASK_ID, "task-10"), (attr.PEER_ID, "carl"))
    common = {"attributes": attributes, "parent": 10, "duration_ms": 500, "error": True}
    backups = (span(1, n, "task.result", start_ms=n * 1000, **common) for n in (4, 6))
    stack.export(of_peer("alice", *backups))
    stack.beat(of_peer("alice", job_run(), *task(10, "a", "bob", run_ms=5000)))

    tasks = stack.client.get(JOB).json()["tasks"]

    assert fields(tasks, "state", "executor", "waitNano", "runNano") == [
        ("running", "bob", 2000 * MS_NS, 5000 * MS_NS)
    ]


def test_slow_transfer_is_not_attributed_to_the_backup(stack):
    run, slow = task(10, "a", "bob-id", run_ms=5000)
    attributes = ((attr.TASK_ID, "task-10"), (attr.PEER_ID, "carl-id"))
    backup = span(1, 5, "task.result", attributes=attributes, start_ms=6000)
    transfer = replace(slow, name=spans.TASK_TRANSFER_INPUT.name, span_id=span_id(6))
    stack.export(of_peer("alice", run, slow, backup))
    stack.export(of_peer("bob", transfer))

    phases = fields(stack.client.get(JOB).json()["phases"], "executor", "phase")

    assert [each for each in phases if each[0]] == [
        ("bob-id", "transferring"),
        ("carl-id", "executing"),
    ]


@pytest.mark.parametrize("is_exposed_here", [True, False])
def test_unchecked_outputs_of_an_exposed_executor_are_suspect(stack, is_exposed_here):
    verdict = ((attr.TASK_ID, "task-11"), (attr.RERUN_VERDICT, "confirmed"))
    rows = [
        *task(10, "unchecked", "bob"),
        *task(11, "confirmed", "bob"),
        span(1, 300, "task.rerun", parent=11, attributes=verdict, duration_ms=1),
        *task(12, "redone", "bob"),
        *task(13, "redone", "carl", attempt=2),
    ]
    if is_exposed_here:
        run, result = task(14, "rejected", "bob", error=True)
        attributes = (*result.attributes, (attr.ERROR_TYPE, SpotCheckError.code))
        rows += run, replace(result, attributes=attributes)
    else:
        rows.append(job_run(suspects="dora bob"))
    stack.export(of_peer("alice", *rows))

    job = stack.client.get(JOB).json()

    assert [t["label"] for t in job["tasks"] if t["isSuspect"]] == ["unchecked"]
    assert job["suspectOutputs"] == 1


def test_executor_is_disconnected_if_lost_by_the_requester_after_its_last_task(stack):
    tasks = (
        *task(10, "a", "id-bob"),
        *task(11, "b", "id-carl"),
        *task(12, "c", "id-dave"),
    )
    closes = close(2, "bob", start_ms=2050), close(3, "carl", start_ms=1000)
    stack.export(of_peer("alice", job_run(), *tasks, *closes))
    stack.export(of_peer("erin", close(4, "dave", start_ms=2050)))

    executors = stack.client.get(JOB).json()["executors"]

    assert [e["peerId"] for e in executors if e.get("isDisconnected")] == ["id-bob"]


def with_attributes(row, *attributes):
    return replace(row, attributes=(*row.attributes, *attributes))


def test_only_an_execution_after_a_lost_one_is_a_move(stack):
    run, lost = task(10, "moved", "bob", error=True)
    attributes = ((attr.TASK_ID, "task-10"), (attr.PEER_ID, "carl"))
    again = span(1, 300, "task.result", attributes=attributes, start_ms=3000)
    attributes = ((attr.TASK_ID, "task-11"), (attr.PEER_ID, "carl"))
    backup = span(1, 301, "task.result", attributes=attributes, start_ms=2050)
    lost = with_attributes(lost, (attr.ERROR_TYPE, "peer_lost"))
    stack.export(of_peer("alice", run, lost, again, *task(11, "b", "bob"), backup))

    job = stack.client.get(JOB).json()

    move = {"fromExecutor": "bob", "toExecutor": "carl", "reason": "peer_lost"}
    assert (job["moved"], fields(job["tasks"], "moves")) == (1, [([move],), ([],)])


@pytest.mark.parametrize("has_output", [True, False])
def test_list_and_page_exclude_a_price_from_the_paid_cost_until_it_is_paid(
    stack, has_output
):
    run, result = task(10, "a", "bob")
    failed = task(10, "a", "bob", error=True)[0].status
    result = result if has_output else replace(result, status=failed)
    rows = replace(run, status=failed), result, *task(11, "b", "bob")
    stack.export(of_peer("alice", job_run(cost=14), *rows))

    def costs():
        job = stack.client.get(JOB).json()
        listed = stack.client.get("/api/zs/jobs").json()["jobs"]
        entries = job, *listed, *job["executors"]
        return fields(entries, "cost", "paidCost", "unpaidCost")

    assert costs() == [("14", "7", "7")] * 3
    flow = span(1, 50, "payment.flow", parent=10, attributes=result.attributes)
    stack.export(of_peer("alice", flow))
    assert costs() == [("14", "14", "0")] * 3


def test_only_a_fuel_limit_from_the_budget_makes_a_task_over_budget(stack):
    for number, is_limited in ((10, True), (11, False)):
        run, result = task(number, str(number), "bob", error=True)
        attributes = (
            *run.attributes[:-1],
            (attr.ERROR_TYPE, "out_of_fuel"),
            (attr.TASK_IS_BUDGET_LIMITED, is_limited),
        )
        stack.export(of_peer("alice", replace(run, attributes=attributes), result))

    tasks = stack.client.get(JOB).json()["tasks"]

    assert fields(tasks, "state") == [("over_budget",), ("failed",)]
    for entry in tasks:
        found = stack.tasks(state=entry["state"])["tasks"]
        assert fields(found, "taskId") == [(entry["taskId"],)]


def test_only_the_requester_can_confirm_a_result(stack):
    stack.export(of_peer("alice", *task(10, "a", "bob"), *task(11, "b", "bob")))
    for number, name in ((10, "alice"), (11, "carl")):
        verdict = ((attr.TASK_ID, f"task-{number}"), (attr.RERUN_VERDICT, "confirmed"))
        rerun = span(1, number + 300, "task.rerun", attributes=verdict)
        stack.export(of_peer(name, rerun))

    job = stack.client.get(JOB).json()

    assert (job["checkedResults"], job["results"]) == (1, 2)


def test_task_without_its_root_span_stops_with_its_job(stack):
    stack.export(of_peer("alice", *task(10, "a", "bob"), task(11, "b", "bob")[1]))
    stack.beat(of_peer("alice", job_run()))
    assert stack.task(task="task-11").json()["state"] == "running"

    stack.clock.advance(16)

    assert stack.task(task="task-11").json()["state"] == "unfinished"
    assert fields(stack.tasks()["tasks"], "state") == [("unfinished",), ("done",)]


def test_interrupted_job_lasts_until_its_last_task(stack):
    stack.beat(of_peer("alice", job_run()))
    stack.export(of_peer("alice", *task(10, "a", "bob", run_ms=10_000)))
    stack.clock.advance(16)

    assert stack.client.get(JOB).json()["durationNano"] == str(12_010 * MS_NS)


def test_filter_finds_the_running_tasks_of_a_job(stack):
    stack.export(of_peer("alice", *task(10, "a", "bob")))
    stack.beat(of_peer("alice", job_run(), *task(11, "b", "bob")))

    found = stack.tasks(state="running")["tasks"]

    assert fields(found, "label", "sharesTrace") == [("b", True)]
    assert stack.tasks(state="running", excludeJobs="true")["tasks"] == []
    assert fields(stack.tasks(text="ALICE")["tasks"], "label") == [("b",), ("a",)]


def test_unknown_state_is_rejected(stack):
    response = stack.client.get("/api/zs/tasks", params={"state": "lost"})

    assert response.status_code == 400
    assert "must be one of running" in response.text
