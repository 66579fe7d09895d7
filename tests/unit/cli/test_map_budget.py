"""The budget of ``task map`` against a fake node, with tasks that a killed run left behind."""

import asyncio
import json
import signal
import tempfile
from pathlib import Path

import pytest

from kit.node.task_world import TASKS
from zerostate.cli.task import map_run
from zerostate.errors import ProcessError
from zerostate.jobs.control import ControlError
from zerostate.jobs.job_directory import JOURNAL_NAME
from zerostate.jobs.options import TaskOptions

PRICE = 100


class PayingNode:
    """Pays `PRICE` once per task id, whether or not the client receives the response."""

    def __init__(self):
        self.reports = {}
        self.info = {}
        self.check_prices = []
        self.is_response_lost = False
        self.interrupts = []
        """The methods whose next response is lost to Ctrl-C, in order."""

    @property
    def paid(self):
        return len(self.reports) * (PRICE + sum(self.check_prices))

    async def call(self, method, params, *, timeout_s, on_progress=None):
        if self.interrupts[:1] == [method]:
            del self.interrupts[0]
            if method == "job_submit":
                self._submit(params, on_progress)
            signal.raise_signal(signal.SIGINT)
            await asyncio.Event().wait()
        if method == "info":
            return self.info
        if method == "job_run":
            self._ended = asyncio.Event()
            on_progress("job.started", "", {})
            await self._ended.wait()
        elif method == "job_end":
            self._ended.set()
        elif method == "job_submit":
            return self._submit(params, on_progress)
        elif method == "task_cancel":
            raise ControlError("task_ended", "already completed", {})
        elif method == "task_result":
            return self.reports[params["task_id"]]
        return {}

    def _submit(self, params, on_progress):
        task_id = params["task_id"]
        on_progress("task.submitted", "", {"is_new": task_id not in self.reports})
        kept_in = tempfile.mkdtemp(dir=".")
        Path(kept_in, "output").write_text("output")
        self.reports[task_id] = {
            "task": {"kept_in": kept_in},
            "receipt": {"verified": True, "price": PRICE},
        }
        if self.check_prices:
            check = {"task_id": "task-1", "executor": "carol"}
            self.reports[task_id]["spot_check"] = {
                "verdict": "confirmed",
                "mismatches": [],
                "checks": [check | {"price": price} for price in self.check_prices],
            }
        if self.is_response_lost:
            raise ProcessError("no response")
        return self.reports[task_id]


@pytest.fixture
def node(tmp_path, monkeypatch):
    node = PayingNode()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(map_run, "connect", lambda _path: node)
    price = {"base": PRICE, "per_gigafuel": 0, "max_total": PRICE}
    Path("manifest.json").write_text(json.dumps({"price": price}))
    for name in "abc":
        Path(name).write_text(name)
    return node


@pytest.fixture
def run(capsys):
    def run(names, budget, *, as_json=True):
        options = TaskOptions(
            module=TASKS / "word_count.wasm", input=None, manifest=Path("manifest.json")
        )
        paths = [Path(name) for name in names]
        map_run.run_map(
            options,
            paths,
            Path("out"),
            node=None,
            retries=0,
            budget=budget,
            as_json=as_json,
        )
        printed = capsys.readouterr().out
        return json.loads(printed) if as_json else printed

    return run


@pytest.mark.parametrize(
    ("text", "names", "completed"),
    [("changed", "ab", 1), ("a", "bc", 1), ("a", "bca", 2)],
    ids=["changed", "deselected", "continued last"],
)
def test_task_of_a_killed_run_counts_against_the_budget(
    node, run, text, names, completed
):
    node.is_response_lost = True
    run("a", 2 * PRICE)
    node.is_response_lost = False
    Path("a").write_text(text)

    for _ in range(2):
        summary = run(names, 2 * PRICE)
        assert node.paid == summary["cost"] == 2 * PRICE
        assert summary["completed"] == completed


@pytest.mark.parametrize("later", [[], ["task_result"]], ids=["twice", "three times"])
def test_cost_includes_a_payment_whose_response_is_lost_to_ctrl_c(node, run, later):
    node.interrupts = ["job_submit", "task_cancel", *later]
    summary = run("a", None)

    assert (summary["error"]["code"], node.interrupts) == ("interrupted", [])
    assert (summary["cost"], summary["unsettled_tasks"]) == (node.paid, 0) == (PRICE, 0)

    summary = run("a", None)

    assert (summary["completed"], summary["cost"], node.paid) == (1, PRICE, PRICE)


def test_summary_counts_the_tasks_whose_price_is_unknown(node, run):
    node.is_response_lost = True
    summary = run("a", None)

    assert (summary["cost"], summary["unsettled_tasks"]) == (0, 1)


def test_budget_covers_checks_that_the_node_runs_on_other_executors(node, run):
    node.info, node.check_prices = {"spot_check_by": "executor"}, [PRICE, PRICE]
    summary = run("abc", 8 * PRICE)

    assert node.paid == summary["cost"] == 6 * PRICE
    assert (summary["completed"], summary["spot_check_cost"]) == (2, 4 * PRICE)


def test_summary_of_a_resumed_job_limits_its_checks_to_this_run(node, run):
    node.info, node.check_prices = {"spot_check_by": "executor"}, [PRICE]
    first, second = run("a", None, as_json=False), run("ab", None, as_json=False)

    assert "spot checks: 1 confirmed; 100 of the cost" in first
    assert "spot checks in this run: 1 confirmed; 100 of the cost" in second


def test_journal_without_reservations_is_resumed(node, run):
    run("ab", 3 * PRICE)
    journal = Path("out", JOURNAL_NAME)
    lines = journal.read_text().splitlines(keepends=True)
    journal.write_text("".join(line for line in lines if '"reserved"' not in line))

    summary = run("abc", 3 * PRICE)

    assert node.paid == summary["cost"] == 3 * PRICE
    assert summary["completed"] == 3
