"""The pages of tasks, jobs and the network, against the commands of real peers."""

import json
import re
import signal
import time
from contextlib import contextmanager

import pytest
from playwright.sync_api import expect

from kit.node.job_network import WORD_COUNT, open_job_network, write_inputs
from kit.node.printing_modules import writing_stderr
from kit.node.task_world import TASKS
from kit.page.access import accessible
from kit.processes.nodes import TASK_WAIT_S, end, running, zerostate
from kit.processes.silent_endings import (
    impatient_stack,
    node_before_its_first_heartbeat,
    node_that_dies_when_paid,
)
from kit.processes.stack import StackProcess
from zerostate.client import Client

pytestmark = [pytest.mark.browser, pytest.mark.e2e, pytest.mark.timeout(300)]

TRAP = TASKS / "trap.wasm"
NOTHING = "\N{EN DASH}"


@contextmanager
def open_group(directory, *, stack_options=(), **settings):
    """Yield a stack, and peers that export to it."""
    (directory / "peers").mkdir()
    with StackProcess(directory / "stack", **dict(stack_options)) as stack:
        settings["otlp_endpoint"] = stack.ready["otlp_http"]
        with open_job_network(directory / "peers", **settings) as network:
            yield stack, network


@pytest.fixture(scope="module")
def lasting(tmp_path_factory):
    """Start a group for the tests that kill no peer."""
    with open_group(tmp_path_factory.mktemp("group")) as group:
        yield group


@pytest.fixture
def doomed(tmp_path, page):
    with open_group(tmp_path) as group:
        yield group
        page.goto("about:blank")


def poll_until(holds):
    deadline_s = time.monotonic() + TASK_WAIT_S
    while not holds():
        assert time.monotonic() < deadline_s
        time.sleep(0.02)  # another process cannot use a fake clock


def text_command(network, directory, *words, **options):
    command = network.map_command(directory, *words, **options)
    return [word for word in command if word != "--json"]


def open_job(page, group, summary):
    """Open the page of the job whose printed summary ends with its trace id."""
    stack, network = group
    network.exported()
    page.goto(f"{stack.ready['ui']}/job/{summary.split()[-1]}")


def open_task(page, group, directory, module, **manifest):
    """Submit a task, open its page and return the command's report."""
    stack, network = group
    (directory / "terms.json").write_text(json.dumps(manifest))
    words = ("--input", "terms.json", "--manifest", "terms.json", "--json")
    command = ("task", "submit", module, "--node", network.node, *words)
    report = json.loads(zerostate(*command, cwd=directory)[1])
    network.exported()
    page.goto(f"{stack.ready['ui']}/task/{report['trace_id']}")
    return report


def executing(network, name):
    tasks = network.call(name, "task_list")["executing"]
    return [task for task in tasks if task["phase"] == "executing"]


def test_moved_input_has_both_executors(page, doomed, tmp_path):
    _, network = doomed
    write_inputs(tmp_path, 2)
    module = tmp_path / "spin.wasm"
    module.write_bytes(writing_stderr(10**9))
    # Outside a private group, a node learns an executor's name from its first task.
    (tmp_path / "first").mkdir()
    write_inputs(tmp_path / "first", 12)
    network.map(tmp_path / "first")
    network.call("alice", "info", wait_for_names=True)
    with running(*text_command(network, tmp_path, module=module), cwd=tmp_path) as job:
        poll_until(lambda: executing(network, "carol"))
        network.processes["carol"].kill()
        summary, _ = job.communicate(TASK_WAIT_S)

    line = re.search(
        r"^moved from carol \(\w+\) to bob \(\w+\): (.*)", summary, re.MULTILINE
    )
    assert line, summary
    labels = line[1].split(", ")
    assert f"({len(labels)} moved)" in summary
    open_job(page, doomed, summary)
    expect(page.get_by_test_id("totals")).to_contain_text(f"{len(labels)} moved")
    moves = page.get_by_test_id("moves")
    expect(moves).to_contain_text(re.compile(r"From carol \S+ to bob"))
    assert sorted(moves.get_by_role("link").all_inner_texts()) == labels
    page.get_by_label("State").select_option("retried")
    rows = page.get_by_test_id("tasks").locator("tbody tr")
    expect(rows).to_have_text([re.compile(r"bob \S+ moved from carol")] * len(labels))
    accessible(page)


def test_owed_payment_is_apart_from_the_cost_and_names_its_input(
    page, doomed, tmp_path
):
    stack, network = doomed
    end(network.processes["carol"])
    network.restart("carol", node_that_dies_when_paid)
    network.call("alice", "connect", address=network.executors["carol"]["addresses"][0])
    write_inputs(tmp_path, 12)

    _, summary, _ = zerostate(*text_command(network, tmp_path), cwd=tmp_path)

    amounts = re.search(r"total cost ([\d,]+), and ([\d,]+) more is owed", summary)
    paid, owed = amounts.groups()
    unpaid = int(re.search(r"(\d+)  carol", summary)[1])
    open_job(page, doomed, summary)
    totals = page.get_by_test_id("totals")
    expect(totals).to_contain_text(f"Cost: {paid}, and {owed} more is owed")
    card = page.get_by_test_id("unpaid")
    expect(card).to_contain_text(f"{owed} is owed to carol")
    expect(card.get_by_role("link")).to_have_text([re.compile(r"\d+.txt")] * unpaid)
    expect(page.get_by_test_id("verdict")).to_contain_text(f"{unpaid} of 12 tasks ha")
    accessible(page)
    page.goto(f"{stack.ready['ui']}/tasks")
    expect(page.get_by_label("Jobs")).to_contain_text(f"{paid} + {owed} owed")
    page.goto(f"{stack.ready['ui']}/network")
    expect(page.get_by_test_id("payments")).to_contain_text(paid)
    expect(page.get_by_test_id("payments")).not_to_contain_text("carol")


def test_filter_finds_the_failed_tasks_of_the_range_and_of_jobs(page, doomed, tmp_path):
    stack, network = doomed
    open_task(page, doomed, tmp_path, TRAP)
    write_inputs(tmp_path, 2)
    network.map(tmp_path, module=TRAP)
    with Client(network.node) as client:
        for future in [client.submit(WORD_COUNT, b"a") for _ in range(102)]:
            future.result()
    network.exported()

    page.goto(f"{stack.ready['ui']}/tasks")
    count = page.get_by_role("search", name="Filter tasks").get_by_role("status")
    expect(count).to_contain_text("100 tasks outside jobs on this page")
    page.get_by_label("Any state").select_option("failed")
    expect(count).to_have_text("3 matching tasks in this time range")
    page.get_by_label("Filter by program").fill("002.TXT")
    expect(count).to_have_text("1 matching task in this time range")
    accessible(page)
    page.get_by_role("region", name="Tasks").get_by_role("link").click()
    expect(page.get_by_role("main")).to_contain_text("002.txt in this job")

    page.goto(f"{stack.ready['ui']}/tasks")
    page.get_by_label("Any state").select_option("paid")
    expect(count).to_contain_text("100 matching tasks on this page")
    page.get_by_role("link", name="Search older tasks").click()
    expect(count).to_contain_text("2 matching tasks on this page")
    expect(page.get_by_label("Any state")).to_have_value("paid")


def test_killed_peers_are_not_heard_from(page, tmp_path):
    often = {
        "health_interval_s": 0.5,
        "background_sampling_rate": 1,
        "export_delay_s": 0.2,
    }
    with open_group(
        tmp_path, stack_options={"main": impatient_stack}, **often
    ) as group:
        stack, network = group

        def states():
            connections = stack.get("/api/zs/network")["connections"]
            return [each["isOpen"] for each in connections]

        poll_until(lambda: states().count(True) >= 2)
        # Stopped first, so that no peer outlives another and reports its loss.
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for process in network.processes.values():
                process.send_signal(number)
        poll_until(lambda: not any(states()))

        page.goto(f"{stack.ready['ui']}/network")
        expect(page.get_by_test_id("silent")).to_contain_text(
            re.compile(r"Not heard from.*alice \S+ since \d{4}-")
        )
        connections = page.get_by_role("region", name="Connections")
        expect(connections).to_contain_text("Not heard from since")
        expect(connections).not_to_contain_text("Open")
        expect(page.get_by_role("link", name=", not heard from")).to_have_count(3)
        accessible(page)
        page.goto("about:blank")


def test_job_of_a_requester_that_is_killed_at_once_is_interrupted(
    page, doomed, tmp_path
):
    stack, network = doomed
    end(network.processes["alice"])
    network.start_requester(node_before_its_first_heartbeat)
    write_inputs(tmp_path, 200)

    def jobs():
        return stack.get("/api/zs/jobs")["jobs"]

    with running(*text_command(network, tmp_path), cwd=tmp_path):
        poll_until(lambda: jobs() and any((tmp_path / "out").glob("*.txt")))
        network.call("alice", "flush")
        network.processes["alice"].kill()
    network.processes["alice"].wait(TASK_WAIT_S)
    network.exported()

    page.goto(f"{stack.ready['ui']}/tasks")
    expect(page.get_by_label("Jobs")).to_contain_text("Interrupted")
    page.get_by_label("Any state").select_option("running")
    expect(page.get_by_role("main")).to_contain_text("0 matching tasks in this time")
    listed = stack.get("/api/zs/tasks")["tasks"]
    assert "running" not in {task["state"] for task in listed}
    page.get_by_label("Jobs").get_by_role("link").click()
    expect(page.get_by_role("heading", level=1)).to_contain_text("Interrupted")
    expect(page.get_by_test_id("stop")).to_contain_text("Repeat the job to resume it")


def test_exhausted_budget_is_not_a_failure(page, lasting, tmp_path):
    stack, network = lasting
    for name in write_inputs(tmp_path, 6):
        (tmp_path / "in" / name).write_text("word\n" * 20_000)
    command = text_command(network, tmp_path, "--budget", "9000")

    _, summary, errors = zerostate(*command, cwd=tmp_path)

    assert "error: budget exhausted" in errors
    open_job(page, lasting, summary)
    expect(page.get_by_role("heading", level=1)).to_contain_text("Budget exhausted")
    retried = re.search(r"\d+ retried", summary)[0]
    expect(page.get_by_test_id("totals")).to_contain_text(f"· {retried} ·")
    expect(page.get_by_test_id("tasks").locator("tbody")).to_contain_text("Over budget")
    expect(page.get_by_role("main")).not_to_contain_text("out_of_fuel")
    accessible(page)
    page.goto(f"{stack.ready['ui']}/tasks?state=failed&q={summary.split()[-1]}")
    expect(page.get_by_label("Jobs")).to_contain_text("Budget exhausted")
    expect(page.get_by_role("main")).to_contain_text("0 matching tasks in this time")


def test_long_line_of_standard_error_is_shown_completely(page, lasting, tmp_path):
    line = f"panic: {'row 7, ' * 35}the end."
    module = tmp_path / "long.wasm"
    module.write_bytes(writing_stderr(f"{line}\n", ending="unreachable"))

    open_task(page, lasting, tmp_path, module)

    stderr = page.get_by_test_id("failure").locator("pre")
    expect(stderr).to_have_text(line)
    assert len(line) == 260
    assert stderr.evaluate("pre => pre.scrollWidth <= pre.clientWidth")


def test_price_is_the_base_price_plus_the_fuel(page, lasting, tmp_path):
    receipt = open_task(page, lasting, tmp_path, WORD_COUNT)["receipt"]

    fuel, price = receipt["fuel_used"], receipt["price"]
    expect(page.get_by_test_id("price").get_by_role("row")).to_have_text(
        [
            "Base price 1,000",
            f"Fuel {fuel:,} units at 1,000,000 per billion{price - 1000:,}",
            f"Price {price:,}",
        ]
    )
    accessible(page)


@pytest.mark.parametrize(
    ("rate", "amounts", "note"),
    [
        (
            "metered",
            ["10", "2,000", "\N{MINUS SIGN}510", "1,500"],
            "bills the whole fuel limit",
        ),
        ("base", ["10", "10"], "price.on_failure.trap to base."),
    ],
)
def test_price_of_a_charged_trap_names_its_terms(
    page, lasting, tmp_path, *, rate, amounts, note
):
    terms = {"base": 10, "max_total": 1500, "on_failure": {"trap": rate}}

    open_task(page, lasting, tmp_path, TRAP, price=terms, limits={"fuel": 2_000_000})

    expect(page.get_by_test_id("price").get_by_role("cell")).to_have_text(amounts)
    expect(page.get_by_test_id("price")).to_contain_text(note)


@pytest.mark.parametrize(("share", "checked"), [("0", 0), ("100%", 4)])
def test_job_states_how_many_results_were_checked(
    page, lasting, tmp_path, share, checked
):
    write_inputs(tmp_path, 4)

    _, summary = lasting[1].map(tmp_path, "--spot-check", share)

    open_job(page, lasting, summary["trace_id"])
    expect(page.get_by_test_id("checked")).to_contain_text(f"{checked} of 4 results")


def test_network_shows_the_amounts_of_the_channels(page, lasting, tmp_path):
    stack, network = lasting
    write_inputs(tmp_path, 12)
    network.map(tmp_path)
    network.exported()

    page.goto(f"{stack.ready['ui']}/network")

    def cells(name):
        rows = page.get_by_test_id("payments").get_by_role("row")
        return rows.filter(has_text=name).get_by_role("cell")

    expect(cells("alice")).to_have_text([f"{network.paid():,}", NOTHING])
    for name in network.executors:
        earned = sum(channel["paid"] for channel in network.channels(name))
        expect(cells(name)).to_have_text([NOTHING, f"{earned:,}"])
    accessible(page)
