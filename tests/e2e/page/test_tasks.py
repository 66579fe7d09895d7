"""Browser tests of the task views."""

import re
from dataclasses import replace
from functools import partial
from pathlib import Path

import httpx
import pytest
import trio
from playwright.sync_api import Browser, Page, Route, expect

from kit.page.access import accessible
from kit.page.spans import LONG_NAME, MARKUP_NAME, RIGHT_TO_LEFT, send
from kit.processes.stack import StackProcess
from kit.stack.peers import close, peer
from kit.stack.recorded_task import TaskRecording, record_task_trace
from kit.stack.spans import T0_NS, of_service, span, trace_id
from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import Event

pytestmark = [pytest.mark.browser, pytest.mark.e2e]

HOSTILE = 0xBAD1


@pytest.fixture(scope="module")
def paid(stack: StackProcess, tmp_path_factory: pytest.TempPathFactory) -> str:
    """Store a successful, paid and unchecked task and return its trace ID."""
    record = partial(record_task_trace, spot_check_ratio=0)
    return stored(stack, trio.run(record, tmp_path_factory.mktemp("paid"))[0])


@pytest.fixture(scope="module")
def forged(stack: StackProcess, tmp_path_factory: pytest.TempPathFactory) -> str:
    """Store a task whose spans report more fuel than its receipt; return its trace ID."""
    recording, _ = trio.run(record_task_trace, tmp_path_factory.mktemp("forged"))
    claimed = recording.claiming(
        "execution.resources.measure", wasm__fuel__used=999_999
    )
    return stored(stack, claimed)


@pytest.fixture(scope="module")
def hostile(stack: StackProcess) -> str:
    """Store a task with malicious strings and return its trace ID."""
    peer = ((attr.PEER_ID, LONG_NAME),)
    manifest = (
        (attr.MANIFEST_NAME, MARKUP_NAME),
        (attr.FUEL_USED, RIGHT_TO_LEFT),
        (attr.MODULE_SHA256, "<b>" + "z" * 200_000),
    )
    send(
        stack,
        of_service(
            RIGHT_TO_LEFT,
            span(HOSTILE, 1, "task.run", duration_ms=40, error=True),
            span(HOSTILE, 2, "guild.create", parent=1, attributes=manifest),
            span(HOSTILE, 3, "execution.manifest.validate", attributes=manifest),
            span(HOSTILE, 4, "execution.resources.measure", attributes=manifest),
            resource=peer,
        ),
    )
    return trace_id(HOSTILE).hex()


def stored(stack: StackProcess, recording: TaskRecording) -> str:
    url = f"{stack.ready['otlp_http']}/v1/traces"
    headers = {"Content-Type": "application/x-protobuf"}
    response = httpx.post(url, content=recording.payload(), headers=headers)
    assert response.status_code == httpx.codes.OK, response.text
    return recording.trace_id


def test_task_list_shows_verdicts(page: Page, ui: str, paid: str, forged: str) -> None:
    page.goto(f"{ui}/tasks")
    expect(page.locator(f"[data-trace='{forged}']")).to_contain_text("Contradicted")
    page.get_by_role("searchbox").fill(paid[:16])
    expect(page.locator(f"[data-trace='{forged}']")).to_be_hidden()
    accessible(page)
    page.locator(f"[data-trace='{paid}']").get_by_role("link").click()
    expect(page).to_have_url(f"{ui}/task/{paid}")


def test_paid_task_fields_are_confirmed(page: Page, ui: str, paid: str) -> None:
    page.goto(f"{ui}/task/{paid}")
    verdict = page.get_by_test_id("verdict")
    expect(verdict).to_contain_text("Signatures and amounts agree.")
    expect(verdict).to_contain_text("The result was not re-executed")
    price = verdict.locator("[data-figure=price]")
    expect(page.locator(".card").first).to_contain_text("Timeline")
    expect(page.get_by_test_id("output")).to_contain_text(
        re.compile("zerostate task result task-[0-9a-f]{32} --output -")
    )
    expect(price).to_be_hidden()
    verdict.locator("summary").first.press("Enter")
    expect(price.get_by_role("cell")).to_have_text(["1,026"] * 3 + ["Confirmed"])
    accessible(page)
    with page.expect_response(re.compile("/critical-path")) as path:
        page.get_by_role("link", name="Payment", exact=True).click()
    assert path.value.ok
    expect(page).to_have_url(re.compile(f"/trace/{paid}[?]span="))


def test_phases_and_the_rest_add_up_to_the_price(
    page: Page, ui: str, paid: str
) -> None:
    def add_phases(route: Route) -> None:
        phase = {"count": 1, "durationNano": 1000, "fuel": "1"}
        phases = [
            phase | {"name": name, "depth": depth, "price": price}
            for name, depth, price in (("a", 0, "20"), ("b", 1, "9"), ("c", 0, "2"))
        ]
        route.fulfill(json=route.fetch().json() | {"programPhases": phases})

    page.route(re.compile(f"/api/zs/tasks/{paid}"), add_phases)
    page.goto(f"{ui}/task/{paid}")
    expect(page.get_by_test_id("phases")).to_contain_text(
        "The price of 1,026 is 22 for these phases, plus 1,004 for the base price"
    )


@pytest.mark.slow
def test_contradicted_field_is_flagged_on_phone(
    phone: Page, ui: str, forged: str
) -> None:
    phone.goto(ui)
    task = phone.get_by_role("listitem").filter(
        has=phone.locator(f"a[href='/task/{forged}']")
    )
    expect(task).to_contain_text("Contradicted")
    task.get_by_role("link").click()
    fuel = phone.locator("[data-figure=fuel_used]")
    expect(fuel).to_be_visible()
    expect(phone.locator(".card").first).to_contain_text("Contradicted")
    expect(fuel).to_contain_text("999,999 units")
    expect(fuel).to_contain_text("Contradicted")
    accessible(phone)


@pytest.mark.slow
def test_untrusted_task_strings_render_as_text(
    page: Page, phone: Page, ui: str, hostile: str
) -> None:
    for each in (page, phone):
        each.goto(f"{ui}/task/{hostile}")
        expect(each.get_by_role("heading", level=1)).to_contain_text(MARKUP_NAME)
        accessible(each)


def test_empty_task_list_suggests_demo(page: Page, ui: str) -> None:
    page.goto(f"{ui}/tasks?start=2020-01-01T00:00:00Z&end=2020-01-02T00:00:00Z")
    expect(page.get_by_test_id("notice-empty")).to_contain_text("zerostate demo")


def test_job_page_shows_executors_and_stragglers(
    page: Page, phone: Page, ui: str, stack: StackProcess
) -> None:
    trace, job = 0x10B, (attr.JOB_ID, "job-1")
    named = (job, (attr.JOB_NAME, "sum.wasm"), (attr.JOB_INPUTS, 4))
    spans = [span(trace, 1, "job.run", duration_ms=5000, attributes=named)]
    refuted = (attr.TASK_UNREPRODUCED, "mallory")
    for number, run_ms in enumerate((100, 100, 100, 4000), 10):
        task = (attr.TASK_ID, f"task-{number}")
        label = (attr.TASK_LABEL, f"{MARKUP_NAME} {number}")
        for offset, name, attributes in (
            (0, "task.run", (task, job, label, (attr.TASK_PRICE, 1000), refuted)),
            (10, "task.result", (task, (attr.PEER_ID, "bob"))),
        ):
            fields = {"parent": 1, "duration_ms": run_ms, "attributes": attributes}
            spans.append(span(trace, number + offset, name, **fields))
    marked = ((attr.PROGRAM_REPORTED, True), (attr.PROGRAM_FUEL, 7000))
    spans += (
        span(trace, 30, "execution.task", parent=13, attributes=(task,)),
        span(trace, 31, "execution.wasm.execute", parent=30),
        span(trace, 32, MARKUP_NAME, parent=31, attributes=marked),
    )
    send(stack, of_service("alice", *spans))

    for each in (page, phone):
        each.goto(f"{ui}/job/{trace_id(trace).hex()}")
        expect(each.get_by_test_id("verdict")).to_contain_text("4 no evidence")
        expect(each.get_by_test_id("phases")).to_contain_text(MARKUP_NAME)
        expect(each.get_by_test_id("phases")).to_contain_text("7,000")
        expect(each.get_by_test_id("totals")).to_contain_text("4 of 4 completed")
        expect(each.get_by_test_id("executors")).to_contain_text("4,000")
        expect(each.get_by_test_id("stragglers")).to_contain_text(f"{MARKUP_NAME} 13")
        expect(each.get_by_test_id("unreproduced")).to_contain_text("mallory")
        expect(each.get_by_test_id("unreproduced")).to_contain_text("4 results")
        accessible(each)
    page.get_by_label("State").select_option("straggler")
    expect(page.get_by_test_id("tasks")).to_contain_text("1 of 4 tasks")


def test_job_and_task_pages_lead_with_standard_error(
    page: Page, ui: str, stack: StackProcess
) -> None:
    trace, job = 0x10C, (attr.JOB_ID, "job-2")
    spans = [span(trace, 1, "job.run", duration_ms=5000, attributes=(job,))]
    for number in (10, 11):
        task = (attr.TASK_ID, f"task-{number:032}")
        stderr = (attr.STDERR, f"Traceback:\n    run()\nError: {MARKUP_NAME} {number}")
        for offset, parent, name, attributes in (
            (0, 1, "task.run", (task, job, (attr.TASK_LABEL, f"{number}.csv"))),
            (10, number, "task.result", (task, (attr.PEER_ID, "bob"), stderr)),
        ):
            fields = {"parent": parent, "error": True, "attributes": attributes}
            spans.append(span(trace, number + offset, name, **fields))
    send(stack, of_service("alice", *spans))

    page.goto(f"{ui}/trace/{trace_id(trace).hex()}?job=job-2")  # as commands print it
    failures = page.get_by_test_id("failures")
    expect(failures).to_contain_text("2 tasks, 1 cause")
    expect(failures).to_contain_text(f"Error: {MARKUP_NAME}")
    assert "\n    run()\n" in failures.locator("pre").inner_text()
    expect(page.get_by_test_id("verdict")).to_be_visible()
    expect(page.locator(".card").first).to_contain_text("Failures")
    accessible(page)
    failures.get_by_role("link", name="11.csv").click()
    expect(page.get_by_test_id("failure")).to_be_visible()
    expect(page.locator("section.card").first).to_contain_text(f"{MARKUP_NAME} 11")


@pytest.mark.parametrize(("view", "trace"), [("job", 0x10D1), ("task", 0x10D2)])
def test_page_opened_before_its_spans_arrive_refreshes(
    browser: Browser, ui: str, stack: StackProcess, view: str, trace: int
) -> None:
    job, task = (attr.JOB_ID, f"job-{trace}"), (attr.TASK_ID, f"task-{trace:032}")
    spans = [
        span(trace, 1, "job.run", attributes=(job,)),
        span(trace, 2, "task.run", parent=1, attributes=(job, task)),
    ]
    # Unmonitored page: the browser logs the 404 response to its console.
    with browser.new_page() as page:
        page.goto(f"{ui}/{view}/{trace_id(trace).hex()}")
        expect(page.get_by_test_id("notice-empty")).to_contain_text("not found")
        send(stack, of_service("alice", *spans))
        expect(page.get_by_role("link", name="View trace")).to_be_visible()


def test_standard_error_is_output_and_invalid_task_id_is_not_a_command(
    page: Page, ui: str, stack: StackProcess
) -> None:
    trace = 0x10E1
    written = Event(T0_NS, attr.EVENT_STDERR, ((attr.STDERR, "read 9 rows"),))
    run = span(trace, 1, "task.run", attributes=((attr.TASK_ID, "task-1; echo"),))
    execute = span(trace, 2, "execution.wasm.execute", parent=1)
    send(stack, of_service("alice", run, replace(execute, events=(written,))))

    page.goto(f"{ui}/task/{trace_id(trace).hex()}")
    expect(page.get_by_test_id("output")).to_contain_text("read 9 rows")
    expect(page.get_by_test_id("output")).not_to_contain_text("zerostate")
    expect(page.get_by_role("main")).not_to_contain_text("Warning")
    expect(page.get_by_role("heading", level=2)).to_have_text(["Timeline", "Output"])


def test_lost_executor_is_named_and_marked_until_it_returns(
    page: Page, tmp_path: Path
) -> None:
    trace, job = 0x10E2, (attr.JOB_ID, "job-3")
    spans = [span(trace, 1, "job.run", duration_ms=5000, attributes=(job,))]
    executions = (("laptop", True), ("server", True), ("server", False))
    for number, (name, is_lost) in enumerate(executions, 10):
        task = (attr.TASK_ID, f"task-{number:032}")
        result = (task, (attr.PEER_ID, f"id-{name}"), (attr.PEER_NAME, name))
        if is_lost:
            result += ((attr.ERROR_TYPE, "peer_lost"),)
            spans.append(close(0x10E00 + number, name, start_ms=100 * number + 40))
        fields = {"start_ms": 100 * number, "duration_ms": 50, "error": is_lost}
        spans += (
            span(trace, number, "task.run", parent=1, attributes=(task, job), **fields),
            span(
                trace,
                number + 10,
                "task.result",
                parent=number,
                attributes=result,
                **fields,
            ),
        )
    # A dedicated stack, because the Network view's tests count all connections.
    with StackProcess(tmp_path) as stack:
        send(stack, peer("alice", *spans))

        page.goto(f"{stack.ready['ui']}/job/{trace_id(trace).hex()}")
        expect(page.get_by_test_id("executors").get_by_role("rowheader")).to_have_text(
            ["laptop id-laptop Disconnected", "server id-server"]
        )
        page.get_by_test_id("tasks").get_by_role("link").first.press("Enter")
        expect(page.get_by_test_id("timeline")).to_contain_text("Execution on laptop")
        expect(page.get_by_test_id("timeline")).to_contain_text("Disconnected")
        accessible(page)
        page.goto("about:blank")
