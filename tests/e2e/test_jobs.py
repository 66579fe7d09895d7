"""``zerostate task map`` and `zerostate.client` against running nodes."""

import concurrent.futures
import json
import secrets
import shutil
import signal
import time

import pytest

from architecture.markdown import blocks
from architecture.repository import ROOT
from kit.node.job_network import (
    WORD_COUNT,
    attribute,
    open_job_network,
    outputs,
    write_inputs,
)
from kit.node.task_world import TASKS
from kit.processes.nodes import WAIT_S, running, zerostate
from zerostate.client import Client
from zerostate.errors import InputFileError, ManifestError, PriceError, TaskFailedError
from zerostate.stack.otlp import StatusCode
from zerostate.testing import SpanRecorder

pytestmark = pytest.mark.e2e

ENDLESS = {"limits": {"fuel": 10**13, "wall_s": 300}}


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    with open_job_network(tmp_path_factory.mktemp("jobs")) as network:
        yield network


def poll_until(holds):
    deadline_s = time.monotonic() + WAIT_S
    while not holds():
        assert time.monotonic() < deadline_s
        time.sleep(0.02)  # another process cannot use a fake clock


def job_outcome(network, summary):
    (job,) = (s for s in network.spans(summary["trace_id"]) if s.name == "job.run")
    return job.status.code, attribute(job, "error.type")


def executing(network):
    lists = (network.call(name, "task_list") for name in network.executors)
    return sum(len(listed["executing"]) for listed in lists)


def test_map_is_one_trace_with_one_guild_and_one_upload_per_executor(network, tmp_path):
    expected, paid = write_inputs(tmp_path, 12), network.paid()
    (tmp_path / "shared").write_bytes(bytes(200_000))

    code, summary = network.map(tmp_path, "--file", "shared")

    assert (code, outputs(tmp_path)) == (0, expected)
    assert len(summary["executors"]) == len(network.channels()) == 2
    assert network.paid() - paid == summary["cost"] > 0
    spans = network.spans(summary["trace_id"])
    names = [span.name for span in spans]
    assert names.count("guild.create") <= 1
    assert names.count("execution.task") == 12
    (job,) = (span for span in spans if not span.parent_span_id)
    assert (job.name, attribute(job, "job.cost")) == ("job.run", summary["cost"])
    assert job.status.code != StatusCode.ERROR
    tasks = [span for span in spans if span.parent_span_id == job.span_id]
    assert sorted(attribute(span, "task.label") for span in tasks) == list(expected)
    assert sum(attribute(span, "task.price") for span in tasks) == summary["cost"]
    transfers = [span for span in spans if span.name == "task.transfer.input"]
    assert sum(attribute(s, "task.transfer.size") > 200_000 for s in transfers) == 2


def test_map_stops_at_its_budget_and_resumes_without_paying_twice(network, tmp_path):
    expected, paid = write_inputs(tmp_path, 5), network.paid()
    (tmp_path / "terms.json").write_text('{"price": {"base": 10, "max_total": 10}}')
    terms = ("--manifest", "terms.json")

    code, first = network.map(tmp_path, *terms, "--budget", "39")
    assert (code, first["completed"], first["cost"]) == (1, 3, 30)
    assert "budget exhausted: 9 of 39 remain" in first["error"]["message"]
    assert job_outcome(network, first) == (StatusCode.ERROR, first["error"]["code"])

    # Simulate a crash that lost the last journal entry, and a deleted output.
    journal = tmp_path / "out" / ".zerostate-job"
    journal.write_bytes(journal.read_bytes()[:-20])
    (tmp_path / "out" / "001.txt").unlink()
    code, second = network.map(tmp_path, *terms)
    assert (code, outputs(tmp_path)) == (0, expected)
    assert second["trace_id"] == first["trace_id"]
    assert network.paid() - paid == second["cost"] == 50

    (tmp_path / "in" / "002.txt").write_text("changed\n")
    _, third = network.map(tmp_path, *terms)
    assert (third["completed_earlier"], third["cost"]) == (4, 60)
    assert outputs(tmp_path)["002.txt"] == "1 1 8\n"

    code, other = network.map(tmp_path, "--", "argument")
    assert (code, other["error"]["code"]) == (2, "config")


def test_map_fits_a_budget_far_below_the_maximum_price(network, tmp_path):
    expected, paid = write_inputs(tmp_path, 3), network.paid()
    # This input needs more than a third of the budget.
    (tmp_path / "in" / "001.txt").write_text("word\n" * 60_000)
    expected["001.txt"] = "60000 60000 300000\n"
    (tmp_path / "terms.json").write_text('{"price": {"base": 0}}')
    _, unlimited = network.map(tmp_path, "--manifest", "terms.json")
    shutil.rmtree(tmp_path / "out")
    budget = unlimited["cost"] + 10

    code, summary = network.map(
        tmp_path, "--manifest", "terms.json", "--budget", str(budget)
    )

    assert (code, outputs(tmp_path), summary["retries"]) == (0, expected, 1)
    assert network.paid() - paid == 2 * summary["cost"] == 2 * unlimited["cost"]


def test_map_reports_failed_inputs_without_retrying_them(network, tmp_path):
    write_inputs(tmp_path, 2)
    code, summary = network.map(tmp_path, module=TASKS / "exit_code.wasm")
    assert (code, summary["retries"], outputs(tmp_path)) == (1, 0, {})
    assert [failed["error"]["code"] for failed in summary["failed"]] == [
        "exit_code"
    ] * 2
    assert job_outcome(network, summary) == (StatusCode.ERROR, "task_failed")


def test_client_tasks_continue_the_current_trace(network):
    tracer = SpanRecorder().provider.get_tracer("test")
    with Client(network.node) as client, tracer.start_as_current_span("app") as app:
        future = client.submit(WORD_COUNT, b"a b\n")
        results = list(client.map(WORD_COUNT, [b"a\n", b"b c d\n"]))
    assert future.result().output == b"1 2 4\n"
    assert [result.output for result in results] == [b"1 1 2\n", b"1 3 6\n"]
    assert client.cost == sum(result.price for result in (future.result(), *results))
    context = app.get_span_context()
    spans = network.spans(f"{context.trace_id:032x}")
    children = [
        s.name for s in spans if int.from_bytes(s.parent_span_id) == context.span_id
    ]
    assert sorted(children) == ["job.run", "task.call"]
    with pytest.raises(RuntimeError, match="after shutdown"):
        client.submit(WORD_COUNT)


@pytest.mark.parametrize("command", ["submit", "map"])
def test_command_continues_the_callers_trace(network, tmp_path, command):
    trace_id = secrets.token_hex(16)
    parent = f"00-{trace_id}-{'1' * 16}-01"
    write_inputs(tmp_path, 1)
    words = network.map_command(tmp_path)
    if command == "submit":
        words = ("task", "submit", WORD_COUNT, "--node", network.node, "--json")
    assert (
        json.loads(zerostate(*words, cwd=tmp_path, TRACEPARENT=parent)[1])["trace_id"]
        == trace_id
    )


def test_client_reports_failures(network):
    with Client(network.node) as client:
        with pytest.raises(InputFileError):
            client.submit("missing.wasm")
        with pytest.raises(TaskFailedError) as raised:
            client.submit(TASKS / "trap.wasm").result()
        assert raised.value.reason == "trap"
    with Client(network.node, budget=1) as client:
        assert isinstance(client.submit(WORD_COUNT).exception(), PriceError)


def test_call_that_succeeds_after_a_retry_is_one_successful_trace(network):
    words, terms = b"word\n" * 60_000, {"price": {"base": 0}}
    with Client(network.node) as client:
        price = client.submit(WORD_COUNT, words, manifest=terms).result().price
    # The first attempt gets only a share of the budget, and runs out of fuel.
    with Client(network.node, budget=price + 10) as client:
        result = client.submit(WORD_COUNT, words, manifest=terms).result()

    spans = network.spans(result.trace_id)
    (call,) = (span for span in spans if not span.parent_span_id)
    assert (call.name, call.status.code) == ("task.call", StatusCode.UNSET)
    attempts = {
        attribute(span, "task.attempt"): span
        for span in spans
        if span.parent_span_id == call.span_id
    }
    assert attribute(attempts[1], "error.type") == "out_of_fuel"
    assert attribute(attempts[len(attempts)], "task.id") == result.task_id


def test_client_map_returns_each_error_beside_the_results(network):
    inputs = [b"a\n", "missing.txt", b"word\n" * 60_000, b"b c\n"]
    options = {"manifest": {"limits": {"fuel": 10**6}}, "return_exceptions": True}
    with Client(network.node) as client:
        first, missing, large, last = client.map(WORD_COUNT, inputs, **options)

    assert (first.output, last.output) == (b"1 1 2\n", b"1 2 4\n")
    assert (missing.reason, large.reason) == ("input_file", "out_of_fuel")


def test_client_does_not_split_names_at_equals_signs(network, tmp_path):
    (tmp_path / "data").touch()
    with Client(network.node) as client:
        with pytest.raises(ManifestError, match="env"):
            client.submit(WORD_COUNT, env={"A=B": "x"})
        future = client.submit(WORD_COUNT, b"a\n", files={"a=b": tmp_path / "data"})
    assert future.result().output == b"1 1 2\n"


def test_client_cancels_running_and_queued_tasks_free_of_charge(network):
    paid = network.paid()
    with Client(network.node) as client:
        futures = [
            client.submit(TASKS / "loop.wasm", manifest=ENDLESS) for _ in range(5)
        ]
        poll_until(lambda: executing(network) == 3)
        # Waiting behind the endless tasks keeps the guild alive.
        survivor = client.submit(WORD_COUNT, b"a\n")
        poll_until(lambda: "executors are busy" in (survivor.waiting or ""))
        assert client.cancel(*futures)
        assert not concurrent.futures.wait(futures, timeout=0).not_done
        assert survivor.result(WAIT_S).output == b"1 1 2\n"
        assert not survivor.cancel()
        assert survivor.waiting is None
    assert network.paid() - paid == survivor.result().price


@pytest.mark.parametrize(
    "page",
    ["reference/api.md", pytest.param("network/jobs.md", marks=pytest.mark.slow)],
)
def test_documented_client_example_works(network, page, monkeypatch, capsys):
    guide = ROOT / "docs" / page
    (example,) = (block for block in blocks(guide) if "zerostate.client" in block.text)
    monkeypatch.chdir(ROOT)
    monkeypatch.setenv("ZEROSTATE_NODE", str(network.node))
    exec(example.text, {})  # our own documentation
    assert capsys.readouterr().out.startswith("1 3 14\n")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("number", "code"), [(signal.SIGINT, 130), (signal.SIGTERM, 143)]
)
def test_interrupted_map_cancels_its_tasks(network, tmp_path, number, code):
    write_inputs(tmp_path, 20)
    (tmp_path / "terms.json").write_text(json.dumps(ENDLESS))
    terms = ("--manifest", "terms.json")
    command = network.map_command(tmp_path, *terms, module=TASKS / "loop.wasm")
    with running(*command, cwd=tmp_path) as job:
        poll_until(lambda: executing(network) == 3)
        job.send_signal(number)
        assert job.wait(WAIT_S) == code
    assert network.call("alice", "stats")["tasks.under_way"] == 0
    poll_until(lambda: executing(network) == 0)


@pytest.mark.slow
@pytest.mark.parametrize("victims", ["alice", "alice map", "carol"])
def test_map_pays_each_input_once_despite_killed_processes(tmp_path_factory, victims):
    directory = tmp_path_factory.mktemp("kill")
    expected = write_inputs(directory, 60)
    (directory / "terms.json").write_text('{"price": {"base": 10, "max_total": 10}}')
    with open_job_network(directory) as network:
        command = network.map_command(directory, "--manifest", "terms.json")
        with running(*command, cwd=directory) as job:
            poll_until(lambda: len(outputs(directory)) >= 15)
            for name in victims.split():
                process = job if name == "map" else network.processes[name]
                process.kill()
                process.wait(WAIT_S)
            if "alice" in victims:
                network.start_requester()
            if "map" in victims:
                code, summary = network.map(directory, "--manifest", "terms.json")
            else:
                summary, code = json.loads(job.communicate(120)[0]), job.returncode
        assert (code, outputs(directory), summary["cost"]) == (0, expected, 600)
        assert len(list(network.node.glob("tasks/*/receipt"))) == 60
        if "carol" not in victims:  # otherwise the last payment may remain owed
            poll_until(lambda: not list(network.node.glob("tasks/*/debt")))
            payees = (network.channels(name) for name in network.executors)
            assert sum(c["paid"] for listed in payees for c in listed) == 600


def test_next_run_repeats_only_the_outputs_of_a_suspect(network, tmp_path):
    expected = write_inputs(tmp_path, 4)
    _, first = network.map(tmp_path, "--spot-check", "0")
    suspect, count = first["executors"].popitem()
    with (tmp_path / "out" / ".zerostate-job").open("a") as journal:
        print(json.dumps({"suspect": suspect}), file=journal)

    code, redone = network.map(tmp_path, "--redo-suspect")

    assert (code, redone["completed_earlier"]) == (0, 4 - count)
    assert (len(redone["redone"]), redone["suspect_outputs"]) == (count, [])
    assert redone["cost"] > first["cost"]
    assert outputs(tmp_path) == expected
