"""`Client.map` streams its inputs, and shares its journal with ``task map``."""

import asyncio
import itertools
import json
import logging
import threading
from concurrent.futures import CancelledError
from pathlib import Path

import pytest

from kit.node.task_world import TASKS
from zerostate import client as client_module
from zerostate.cli.task import map_run
from zerostate.client import Client
from zerostate.errors import (
    ConfigError,
    PriceError,
    ProcessError,
    SpotCheckError,
    TaskFailedError,
)
from zerostate.jobs import read_ahead
from zerostate.jobs.control import ControlError
from zerostate.jobs.options import TaskOptions
from zerostate.semconv import spans
from zerostate.semconv.task_phases import PHASES

MODULE = TASKS / "word_count.wasm"
TRACE_ID = "ab" * 16
PRICE = 100
AHEAD = 4


def _input_of(params):
    return Path(params["input_path"]).read_bytes()


class UpperCaseNode:
    """Completes each task at once, and pays once per task id."""

    def __init__(self):
        self.reports, self.totals = {}, []
        self.extra, self.call_errors = {}, []
        self.running = set()
        self.is_response_lost = False
        self.suspects = []

    async def call(self, method, params, *, timeout_s, on_progress=None):
        if method == "job_run":
            self._ended = asyncio.Event()
            headers = {"traceparent": f"00-{TRACE_ID}-{'1' * 16}-01"}
            on_progress("job.started", "", {"trace_headers": headers})
            await self._ended.wait()
        elif method == "job_end":
            self.totals.append(params)
            self._ended.set()
        elif method == "info":
            return {"suspects": self.suspects}
        elif method == "call_end":
            self.call_errors.append(params["error"])
        elif method == "job_submit":
            if _input_of(params) == b"endless":
                self.running.add(params["task_id"])
                on_progress("task.accepted", "", {"is_new": True})
                await asyncio.Event().wait()
            return self._submit(params, on_progress)
        elif method == "task_cancel" and params["task_id"] in self.running:
            self.running.remove(params["task_id"])
        elif method == "task_cancel":
            raise ControlError("task_ended", "already completed", {})
        elif method == "task_result":
            return self.reports.get(params["task_id"], {})
        return {}

    def _submit(self, params, on_progress):
        task_id = params["task_id"]
        on_progress("task.submitted", "", {"is_new": task_id not in self.reports})
        Path(task_id).mkdir(exist_ok=True)
        Path(task_id, "output").write_bytes(_input_of(params).upper())
        self.reports[task_id] = {
            "task": {"kept_in": task_id, "executor": "bob"},
            "trace_id": TRACE_ID,
            "receipt": {"verified": True, "price": PRICE},
            **self.extra,
        }
        if self.is_response_lost:
            raise ProcessError("no response")
        return self.reports[task_id]


@pytest.fixture(autouse=True)
def node(tmp_path, monkeypatch):
    node = UpperCaseNode()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(read_ahead, "MAX_INPUTS", AHEAD)
    monkeypatch.setattr(read_ahead, "MAX_FIRST_INPUTS", 1)
    for module in (map_run, client_module):
        monkeypatch.setattr(module, "connect", lambda _path: node)
    for name in "abc":
        Path(name).write_text(name)
    return node


def _inputs(count):
    return (b"x%d" % number for number in range(count))


def _outputs(results):
    return [each.output for each in results]


def _run(inputs, **options):
    with Client() as client:
        return list(client.map(MODULE, inputs, output_dir="out", **options))


@pytest.mark.parametrize(("max_bytes", "ahead"), [(1_000, AHEAD), (4, 2)])
def test_generator_is_read_ahead_of_the_results_in_the_callers_thread(
    node, monkeypatch, max_bytes, ahead
):
    monkeypatch.setattr(read_ahead, "MAX_BYTES", max_bytes)
    readers = []

    def inputs():
        for each in _inputs(10):
            readers.append(threading.current_thread())
            yield each

    with Client() as client:
        for number, result in enumerate(client.map(MODULE, inputs())):
            assert result.output == b"X%d" % number
            assert len(readers) == min(number + ahead, 10)

    assert set(readers) == {threading.current_thread()}
    [totals] = node.totals
    assert (totals["inputs"], totals["completed"], totals["cost"]) == (
        10,
        10,
        10 * PRICE,
    )


def test_list_may_change_after_the_call():
    inputs = list(_inputs(10))
    with Client() as client:
        results = client.map(MODULE, inputs)
        inputs.clear()
        assert len(list(results)) == 10


@pytest.mark.parametrize("waits", [True, False])
def test_shutdown_runs_the_unread_inputs(waits):
    client = Client()
    results = client.map(MODULE, _inputs(10))
    client.shutdown(waits)
    client.shutdown()

    assert client.cost == 10 * PRICE
    assert _outputs(results) == [each.upper() for each in _inputs(10)]


def test_leaving_the_loop_stops_an_endless_job(node):
    with Client() as client:
        for _ in client.map(MODULE, itertools.repeat(b"x")):
            break
    assert len(node.reports) <= AHEAD


def test_cancelled_job_does_not_look_complete():
    with Client() as client:
        results = client.map(MODULE, _inputs(10))
        client.cancel()
        with pytest.raises(CancelledError):
            list(results)


def _failing(count):
    yield from _inputs(count)
    raise KeyError("broken")


def test_early_error_of_the_inputs_starts_no_task(node):
    with Client() as client, pytest.raises(KeyError):
        client.map(MODULE, _failing(1))
    assert not node.reports


def test_late_error_of_the_inputs_follows_the_earlier_results():
    with Client() as client:
        results = client.map(MODULE, _failing(6))
        assert len(list(itertools.islice(results, 6))) == 6
        with pytest.raises(KeyError):
            next(results)


def test_shutdown_raises_an_error_of_unread_inputs():
    with pytest.raises(KeyError), Client() as client:
        client.map(MODULE, _failing(6))
    client.shutdown()


@pytest.mark.parametrize(
    "extra", [{}, {"spot_check": {"verdict": "confirmed", "mismatches": []}}]
)
def test_resumed_job_runs_only_new_and_changed_inputs(node, extra):
    node.extra = extra
    with Client() as client:
        first = list(client.map(MODULE, [b"a", b"b"], output_dir="out"))
        second = list(client.map(MODULE, [b"a", b"x", b"c"], output_dir="out"))

    assert second[0] == first[0]
    assert _outputs(second) == [b"A", b"X", b"C"]
    assert Path("out/1").read_bytes() == b"X"
    assert client.cost == node.totals[-1]["cost"] == 4 * PRICE
    assert node.totals[-1]["completed"] == 3


def test_client_and_command_resume_each_other(node, capsys):
    _run(["a"])
    options = TaskOptions(module=MODULE, input=None, manifest=None)
    paths = [Path("a"), Path("b")]
    map_run.run_map(
        options, paths, Path("out"), node=None, retries=0, budget=None, as_json=True
    )

    assert json.loads(capsys.readouterr().out)["completed_earlier"] == 1
    assert _outputs(_run(iter("cab"))) == [b"C", b"A", b"B"]
    assert len(node.reports) == 3


def test_task_of_a_killed_run_is_paid_once(node):
    node.is_response_lost = True
    with pytest.raises(ProcessError):
        _run([b"a"])
    node.is_response_lost = False

    with Client() as client:
        assert _outputs(client.map(MODULE, [b"a"], output_dir="out")) == [b"A"]
    assert (len(node.reports), client.cost) == (1, PRICE)


@pytest.mark.parametrize(
    ("inputs", "options", "error"),
    [
        (["a", b"b"], {}, TypeError),
        ([b"b", "a"], {}, TypeError),
        (["a", "./a"], {}, ValueError),
        (["a"], {"args": ["other"]}, ConfigError),
    ],
)
def test_rejected_run_leaves_the_directory_usable(node, inputs, options, error):
    _run(["a"])
    with pytest.raises(error):
        _run(inputs, **options)

    assert _outputs(_run(["a"])) == [b"A"]
    assert len(node.reports) == 1


@pytest.mark.parametrize(("max_inputs", "max_bytes"), [(10, 100), (100, 20)])
def test_small_generator_is_read_during_the_call(monkeypatch, max_inputs, max_bytes):
    monkeypatch.setattr(read_ahead, "MAX_FIRST_INPUTS", max_inputs)
    monkeypatch.setattr(read_ahead, "MAX_FIRST_BYTES", max_bytes)
    Path("lines").write_text("x\n" * 10)
    with Client() as client:
        with Path("lines").open("rb") as lines:
            results = client.map(MODULE, lines)
        assert len(list(results)) == 10


def test_closing_the_results_cancels_running_tasks(node):
    with Client() as client:
        results = client.map(MODULE, [b"a", b"endless"])
        next(results)
        results.close()
        assert not node.running


@pytest.mark.parametrize(
    ("budget", "timeout", "error"), [(0, None, PriceError), (None, 0, TimeoutError)]
)
def test_shutdown_reads_no_further_inputs_of_a_failed_job(budget, timeout, error):
    inputs = _inputs(50)
    with Client(budget=budget) as client:
        results = client.map(MODULE, inputs, timeout=timeout)

    assert len(list(inputs)) >= 50 - AHEAD
    with pytest.raises(error):
        next(results)


def test_cost_includes_a_killed_runs_task_that_is_no_longer_needed(node):
    node.is_response_lost = True
    with pytest.raises(ProcessError):
        _run([b"a"])
    node.is_response_lost = False

    _run([b"changed"])

    assert node.totals[-1]["cost"] == 2 * PRICE


def test_compilation_is_logged(node, monkeypatch, caplog):
    submit = node._submit

    def compile_first(params, on_progress):
        on_progress("task.progress", PHASES[spans.EXECUTION_COMPILE.name], {})
        return submit(params, on_progress)

    monkeypatch.setattr(node, "_submit", compile_first)

    with caplog.at_level(logging.INFO, "zerostate.client"):
        _run([b"x"])

    assert caplog.text.count("compiling the module") == 1


def test_cancelled_job_keeps_its_known_number_of_inputs(node):
    with Client() as client:
        results = client.map(MODULE, list(_inputs(20)), output_dir="out")
        next(results)
        results.close()

    [totals] = node.totals
    assert totals.get("inputs", 20) == 20


def _fail_with(node, monkeypatch, code, bad_input):
    submit = node._submit

    def fail_one(params, on_progress):
        if _input_of(params) == bad_input:
            raise ControlError(code, "it failed", {})
        return submit(params, on_progress)

    monkeypatch.setattr(node, "_submit", fail_one)


@pytest.mark.parametrize("output_dir", [None, "out"])
@pytest.mark.parametrize("is_read_after_shutdown", [False, True])
def test_returned_error_does_not_stop_the_job(
    node, monkeypatch, output_dir, is_read_after_shutdown
):
    _fail_with(node, monkeypatch, "trap", b"x1")
    with Client() as client:
        results = client.map(
            MODULE, _inputs(10), output_dir=output_dir, return_exceptions=True
        )
        if is_read_after_shutdown:
            client.shutdown()
        first, error, *others = results

    assert error.reason == "trap"
    assert _outputs([first, *others]) == [b"X%d" % n for n in range(10) if n != 1]
    assert (node.totals[0]["completed"], node.totals[0]["failed"]) == (9, 1)


@pytest.mark.parametrize("output_dir", [None, "out"])
def test_failure_of_the_whole_job_is_raised_despite_return_exceptions(
    node, monkeypatch, output_dir
):
    _fail_with(node, monkeypatch, "invalid_module", b"x0")
    with Client() as client, pytest.raises(TaskFailedError):
        list(
            client.map(
                MODULE, _inputs(10), output_dir=output_dir, return_exceptions=True
            )
        )


def test_inputs_beyond_the_budget_are_returned_as_errors():
    terms = {"price": {"base": PRICE, "max_total": PRICE}}
    with Client(budget=PRICE) as client:
        paid, unpaid = client.map(
            MODULE, [b"a", b"b"], manifest=terms, return_exceptions=True
        )

    assert paid.output == b"A"
    assert isinstance(unpaid, PriceError)


def test_call_reports_its_final_outcome_to_the_node(node, monkeypatch):
    _fail_with(node, monkeypatch, "trap", b"bad")
    with Client() as client:
        client.submit(MODULE, b"bad").exception()
        client.submit(MODULE, b"good").result()

    assert node.call_errors == ["trap", ""]


def test_results_of_an_executor_that_is_caught_later_raise_and_are_repeated(node):
    submit = node._submit

    def catch_bob_at_the_last_input(params, on_progress):
        report = submit(params, on_progress)
        if len(node.reports) >= 3:
            report["task"]["executor"] = "carol"
            mismatch = {"executor": "bob", "reason": "output_sha256"}
            report["spot_check"] = {"verdict": "confirmed", "mismatches": [mismatch]}
        return report

    node._submit = catch_bob_at_the_last_input
    with pytest.raises(SpotCheckError, match=r"bob failed .* 2 of these results"):
        _run([b"a", b"b", b"c"])
    assert [path.name for path in Path("out").glob("[!.]*")] == ["2"]

    assert [each.executor for each in _run([b"a", b"b", b"c"])] == ["carol"] * 3
    assert len(node.reports) == 5


@pytest.mark.parametrize("output_dir", [None, "out"])
def test_results_of_an_executor_that_another_job_catches_raise(node, output_dir):
    submit = node._submit

    def catch_bob_elsewhere(params, on_progress):
        node.suspects = ["bob"]
        return submit(params, on_progress)

    node._submit = catch_bob_elsewhere
    with Client() as client, pytest.raises(SpotCheckError, match="bob failed"):
        list(client.map(MODULE, [b"a"], output_dir=output_dir))

    assert client.suspects == {"bob"}
    assert not list(Path().glob("out/[!.]*"))


@pytest.mark.parametrize("output_dir", [None, "out"])
def test_executor_that_is_trusted_again_does_not_fail_later_jobs(node, output_dir):
    mismatch = {"executor": "bob", "reason": "output_sha256"}
    node.extra = {"spot_check": {"verdict": "confirmed", "mismatches": [mismatch]}}
    with Client() as client:
        client.submit(MODULE, b"a").result()
        node.extra = {}

        assert _outputs(client.map(MODULE, [b"b"], output_dir=output_dir)) == [b"B"]
