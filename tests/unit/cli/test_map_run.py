"""``task map`` against a fake node: naming, resumption and files that change."""

import asyncio
import hashlib
import json
import tempfile
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from kit.node.task_world import TASKS
from zerostate.cli.task import map_run
from zerostate.errors import ConfigError, InputFileError
from zerostate.execution.bundle import pack
from zerostate.execution.python import guest
from zerostate.jobs import scripts
from zerostate.jobs.control import ControlError
from zerostate.jobs.options import TaskOptions


class FakeNode:
    """Outputs the shared file and the input; the input "write" also writes a file.

    An input that starts with "!" fails with the rest as its standard error.
    """

    def __init__(self):
        self.submitted = []
        self.on_submit = lambda: None
        self.failures = []
        self.manifests = []
        self.suspects = []
        self.avoided = {}
        self.spot_check = None
        self.evidence = {}
        self.modules = []
        self.is_paid = False
        self.executor = "12D3"

    async def call(self, method, params, *, timeout_s, on_progress=None):
        if method == "job_run":
            self._ended = asyncio.Event()
            on_progress("job.started", "", {"trace_url": "http://ui/zs/trace/ab"})
            await self._ended.wait()
        elif method == "job_end":
            self._ended.set()
        elif method == "job_submit":
            self.modules.append(params["module_path"])
            return self._submit(params, on_progress)
        return {
            "has_receipt": False,
            "is_paid": self.is_paid,
            "peer_names": {"12D3": "bob"},
            "suspects": self.suspects,
        }

    def _submit(self, params, on_progress):
        self.submitted.append(params["label"])
        self.manifests.append(params["manifest"])
        self.avoided[params["label"]] = params.get("failed_on") or []
        self.on_submit()
        on_progress("task.submitted", "", {"is_new": True})
        on_progress("task.accepted", "", {})
        if self.failures:
            code, receipt = self.failures.pop()
            report = {"task": {"executor": "bob"}, "receipt": receipt}
            raise ControlError(code, "failed", report)
        stdin = Path(params["input_path"]).read_bytes()
        if stdin.startswith(b"!"):
            task = {"executor": "bob", "stderr_preview": stdin[1:].decode()}
            report = {"task": task, "receipt": {"price": 0}}
            raise ControlError("exit_code", "exit code 1", report)
        files = {"file": b""} if stdin == b"write" else {}
        stdout = Path(params["files"]["shared"]).read_bytes() + stdin
        kept_in = tempfile.mkdtemp(dir=".")
        Path(kept_in, "output").write_bytes(pack(stdout, files))
        return {
            "spot_check": self.spot_check,
            **self.evidence,
            "task": {
                "executor": self.executor,
                "kept_in": kept_in,
                "files": dict.fromkeys(files, 0),
            },
        }


@pytest.fixture
def node(tmp_path, monkeypatch):
    node = FakeNode()
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(map_run, "connect", lambda _path: node)
    write("shared", "")
    return node


def write(name, text):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(text)


def run(*names, as_json=True, module=TASKS / "word_count.wasm", **keywords):
    options = TaskOptions(
        module=module,
        input=None,
        manifest=None,
        files={"shared": Path("shared")},
    )
    paths = [Path(name) for name in names]
    return map_run.run_map(
        options,
        paths,
        Path("out"),
        node=None,
        retries=2,
        budget=None,
        as_json=as_json,
        **keywords,
    )


def outputs():
    paths = (path for path in Path("out").rglob("[!.]*") if path.is_file())
    return {str(path.relative_to("out")): path.read_text() for path in paths}


def test_subset_of_the_inputs_keeps_its_names_even_after_a_move(node):
    write("in/2023/a", "old")
    write("in/2024/a", "new")
    run("in")
    assert run("in/2024/a") == 0
    Path("in").rename("moved")
    assert run("moved") == run("moved/2023") == 0
    assert node.submitted == sorted(outputs()) == ["2023/a", "2024/a"]


@pytest.mark.parametrize("other", ["in/2024", "in"])
def test_inputs_outside_the_earlier_root_are_rejected(node, other):
    write("in/2023/a", "old")
    write("in/2024/a", "new")
    run("in/2023")
    with pytest.raises(ConfigError, match="new directory"):
        run(other)
    assert (outputs(), node.submitted) == ({"a": "old"}, ["a"])


@pytest.mark.usefixtures("node")
def test_output_directory_is_not_an_input():
    write("a", "text")
    run("a")
    with pytest.raises(InputFileError, match="output directory"):
        run("out")


@pytest.mark.parametrize("name", ["in/a.files", "in/a.files/b"])
def test_inputs_with_colliding_outputs_are_rejected(node, name):
    write("in/a", "write")
    write(name, "text")
    with pytest.raises(ConfigError, match="collide"):
        run("in")
    assert not node.submitted


@pytest.mark.parametrize("fails", [False, True])
def test_files_of_an_earlier_version_of_the_input_are_removed(node, fails):
    write("a", "write")
    run("a")
    assert "a.files/file" in outputs()
    write("a", "text")
    node.failures = [("trap", {"verified": True})] * fails
    run("a")
    assert outputs() == ({} if fails else {"a": "text"})


def test_shared_file_that_is_edited_during_the_job_does_not_affect_it(node):
    write("a", "text")
    node.on_submit = lambda: write("shared", "edited ")
    run("a")
    assert outputs() == {"a": "text"}


def test_input_that_changed_before_the_node_read_it_is_processed_again(node, capsys):
    write("a", "text")
    node.on_submit = lambda: write("a", "edited")
    run("a")
    assert "warning: a changed while it was being processed" in capsys.readouterr().err
    write("a", "text")
    node.on_submit = lambda: None
    run("a")
    assert outputs() == {"a": "text"}


@pytest.mark.parametrize("code", ["exit_code", "invalid_module"])
@pytest.mark.parametrize(("receipt", "retries"), [(None, 1), ({"verified": True}, 0)])
@pytest.mark.threat("stopped-job")
def test_failure_of_the_module_is_final_only_with_a_receipt(
    node, capsys, code, receipt, retries
):
    write("a", "text")
    node.failures = [(code, receipt)]
    run("a")
    summary = json.loads(capsys.readouterr().out)
    assert summary["retries"] == summary["completed"] == retries


def test_failures_are_grouped_by_their_error_line(node, capsys):
    for number in range(4):
        write(f"in/a{number}", f"!row {number}\nKeyError: 'k{number}'\n    at main")
    write("in/b", "!::group::load\nModuleNotFoundError: No module named 'numpy'")
    write("in/c", "fine")

    assert run("in", as_json=False) == 1

    lines = capsys.readouterr().out.splitlines()
    assert lines[:8] == [
        "failed: a0, a1, a2 and 1 more",
        "  a0: exit code 1",
        "  | row 0",
        "  | KeyError: 'k0'",
        "  |     at main",
        "failed: b",
        "  b: exit code 1",
        "  | ModuleNotFoundError: No module named 'numpy'",
    ]
    assert "numpy needs C extensions" in lines[8]
    assert lines[10].split() == ["1", "bob", "(12D3)"]


@pytest.mark.parametrize(
    ("third", "keep_going", "stops"),
    [("!Error 3", False, True), ("!Error 3", True, False), ("!panic", False, False)],
)
def test_job_stops_if_its_first_inputs_fail_alike(
    node, capsys, third, keep_going, stops
):
    for number in range(120):
        write(f"in/{number:03}", third if number == 2 else f"!Error {number}")

    assert run("in", keep_going=keep_going) == 1

    assert ("error" in json.loads(capsys.readouterr().out)) == stops
    assert (len(node.submitted) < 120) == stops


def test_changed_program_is_accepted_only_without_outputs(node):
    write("a", "!broken")
    run("a")
    write("shared", "fixed ")
    write("a", "text")
    assert run("a") == run("a") == 0
    assert (outputs(), node.submitted) == ({"a": "fixed text"}, ["a", "a"])
    write("shared", "")
    with pytest.raises(ConfigError, match="different module"):
        run("a")


def test_program_receives_the_name_of_its_input(node):
    write("in/2024/é.csv", "text")
    run("in")
    assert node.manifests[0]["env"] == {"ZEROSTATE_INPUT": "2024/é.csv"}


def test_warning_of_the_node_is_printed_once(node, capsys):
    submit = node._submit
    node._submit = lambda *arguments: {**submit(*arguments), "warning": "low balance"}
    write("in/a", "a")
    write("in/b", "b")

    assert run("in") == 0
    assert capsys.readouterr().err.count("warning: low balance") == 1


def test_summary_names_an_executor_whose_failures_were_not_reproduced(node, capsys):
    node.evidence = {"unreproduced": [{"executor": "12D3", "reason": "a\x1b trap"}]}
    write("in/a", "a")
    write("in/b", "b")

    assert run("in", as_json=False) == 0

    assert (
        "warning: other runs did not reproduce 2 results of bob (12D3)\n"
        "  last: a\\x1b trap\n"
    ) in capsys.readouterr().out


def test_summary_links_to_the_page_of_the_job(node, capsys):
    write("a", "")
    run("a", as_json=False)

    last = capsys.readouterr().out.splitlines()[-1]
    assert last.startswith("View it at http://ui/zs/trace/ab?job=job-")


def test_summary_time_includes_the_preparation(node, monkeypatch, capfd):
    clock = SimpleNamespace(monotonic=lambda: 0)

    def connect_slowly(_path):
        clock.monotonic = lambda: 42
        return node

    monkeypatch.setattr(map_run, "time", clock)
    monkeypatch.setattr(map_run, "connect", connect_slowly)
    write("a", "a")

    run("a", as_json=False)

    assert "; 42.0 s, " in capfd.readouterr().out


def test_progress_says_why_tasks_wait(node, monkeypatch):
    lines, shown, call = [], asyncio.Event(), node.call
    is_waiting = False

    def show(_done, text):
        lines.append(text)
        if is_waiting:
            shown.set()

    async def call_after_waiting(method, params, *, on_progress=None, **options):
        nonlocal is_waiting
        if method == "job_submit":
            on_progress("task.submitted", "", {"is_new": True})
            on_progress("task.submitted", "", {"waiting": "a full\x1b disk"})
            is_waiting = True
            await shown.wait()
        return await call(method, params, on_progress=on_progress, **options)

    node.call = call_after_waiting
    monkeypatch.setattr(map_run, "_progress_display", lambda _: nullcontext((show, 0)))
    write("in/a", "text")

    assert run("in") == 0
    assert "0 running, 0 failed, cost 0; waiting: a full\\x1b disk" in lines


def test_requeued_task_does_not_count_as_running(node, monkeypatch):
    lines, shown, call = [], asyncio.Event(), node.call

    def show(_done, text):
        lines.append(text)
        if "waiting" in text:
            shown.set()

    async def call_after_loss(method, params, *, on_progress=None, **options):
        if method == "job_submit":
            on_progress("task.submitted", "", {"is_new": False})
            on_progress("task.accepted", "", {})
            on_progress("task.queued", "", {"waiting": "busy"})
            await shown.wait()
        return await call(method, params, on_progress=on_progress, **options)

    node.call = call_after_loss
    monkeypatch.setattr(map_run, "_progress_display", lambda _: nullcontext((show, 0)))
    write("in/a", "text")

    assert run("in") == 0
    assert "0 running, 0 failed, cost 0; waiting: busy" in lines


def test_only_redone_inputs_are_placed_like_retries(node):
    write("in/a", "unchecked")
    run("in")
    node.suspects = ["12D3"]
    node.executor = "honest"
    write("in/b", "new")

    run("in")

    assert node.avoided == {"a": ["12D3"], "b": []}


def catch_at_third_task(node):
    def on_submit():
        if len(node.submitted) == 3:
            node.suspects, node.executor = ["12D3"], "honest"

    for name in "abc":
        write(f"in/{name}", name)
    node.on_submit = on_submit


def test_outputs_of_a_caught_executor_are_redone_in_the_same_run(node, capsys):
    catch_at_third_task(node)

    assert run("in") == 0

    summary = json.loads(capsys.readouterr().out)
    assert (node.submitted, summary["redone"]) == (list("abcab"), ["a", "b"])
    assert (summary["completed"], summary["executors"]) == (3, {"honest": 3})
    assert (summary["suspect_outputs"], sorted(outputs())) == ([], list("abc"))


def test_suspect_output_that_cannot_be_replaced_is_deleted(node, capsys):
    write("in/a", "a")
    node.on_submit = lambda: node.suspects.append("12D3")

    assert run("in") != 0

    summary = json.loads(capsys.readouterr().out)
    assert (summary["completed"], summary["suspect_outputs"]) == (0, ["a"])
    assert (outputs(), node.submitted) == ({}, ["a", "a"])


def test_files_of_a_suspect_output_are_deleted_too(node):
    write("in/a", "write")
    node.on_submit = lambda: node.suspects.append("12D3")

    assert run("in") != 0
    assert outputs() == {}


def test_outputs_of_an_executor_that_is_trusted_again_are_paid_once(node):
    write("in/a", "a")
    node.suspects = ["12D3"]
    node.on_submit = node.suspects.clear

    assert (run("in"), run("in")) == (0, 0)
    assert (node.submitted, outputs()) == (["a"], {"a": "a"})


def test_output_saved_after_its_executor_was_caught_is_redone(node):
    def on_submit():
        is_late = node.submitted == ["a", "b"]
        mismatches = [{"executor": "12D3", "reason": "output_sha256"}]
        check = {"verdict": "confirmed", "mismatches": mismatches, "checks": []}
        node.executor, node.spot_check = ("12D3", None) if is_late else ("carol", check)

    write("in/a", "a")
    write("in/b", "b")
    node.on_submit = on_submit

    assert run("in") == 0
    assert node.submitted == ["a", "b", "b"]


def test_deleted_suspect_output_is_redone_after_the_node_forgets(node):
    write("in/a", "a")
    node.on_submit = lambda: node.suspects.append("12D3")
    run("in")
    node.suspects, node.on_submit = [], lambda: None

    assert run("in") == 0
    assert node.avoided == {"a": ["12D3"]}


def test_summary_says_that_nothing_was_checked_and_why(node, capsys):
    write("in/a", "a")
    node.evidence = {"unchecked": "too large"}

    run("in", as_json=False)

    printed = capsys.readouterr().out
    assert "spot checks: none\n" in printed
    assert "no result of bob (12D3) was checked: too large" in printed


def test_confirmed_output_of_a_suspect_is_not_redone_again(node):
    write("in/a", "unchecked")
    run("in")
    node.suspects = ["12D3"]
    node.spot_check = {"verdict": "confirmed", "mismatches": [], "checks": []}

    run("in")
    run("in")

    assert node.submitted == ["a", "a"]


def test_failed_job_does_not_advise_unchanged_rerun(node, capsys):
    write("in/a", "!no rows")

    run("in")

    assert "note: fix the cause" in capsys.readouterr().err


def test_summary_counts_the_failed_inputs(node, capsys):
    write("in/a", "!no rows")
    write("in/b", "text")

    run("in", as_json=False)

    assert "1 of 2 outputs in out (1 failed)" in capsys.readouterr().out


def test_printed_cost_excludes_a_payment_until_it_is_confirmed(node, capsys):
    write("a", "text")
    node.evidence = {"receipt": {"verified": True, "price": 7}, "payment": None}
    for _ in ("first run", "resumed"):
        run("a", as_json=False)
        assert "total cost 0, and 7 more is owed" in capsys.readouterr().out

    node.is_paid = True
    run("a", as_json=False)

    assert "total cost 7\n" in capsys.readouterr().out

    node.is_paid = False  # The journal has the confirmation.
    run("a", as_json=False)
    assert "total cost 7\n" in capsys.readouterr().out


@pytest.mark.parametrize("first", ["python.wasm", "cache/image"])
def test_script_job_resumes_on_the_module_of_an_earlier_release(
    node, monkeypatch, tmp_path, caplog, first
):
    monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path))
    home, wasm = scripts.interpreter_path().parent, "\0asm\x01\0\0\0"
    write(home / "python.wasm", wasm)
    write(home / "cache/image", f"{wasm}image")
    write(home / "cache/rebuilt", f"{wasm}rebuilt")
    write(home / "cache/adapted", f"{wasm}sitecustomize.pyc _unavailable.pyc")
    write(home / "cache/unadapted", wasm + Path(guest.__file__).read_text())
    digest = hashlib.sha256(wasm.encode()).hexdigest()
    monkeypatch.setattr(scripts, "INTERPRETER_SHA256", digest)

    def run_on(name, source="pass"):
        write("main.py", source)
        monkeypatch.setattr(
            scripts, "_with_image", lambda task, *_: replace(task, module=home / name)
        )
        run("in", module=Path("main.py"))

    write("in/a", "1")
    run_on(first)
    write("in/b", "2")
    run_on("cache/adapted")
    run_on("cache/unadapted")

    assert outputs() == {"a": "1", "b": "2"}
    assert node.modules == [str(home / first)] * 2
    assert caplog.text.count("ignores any change of the requirements") == 2
    for changed in (("cache/adapted", "edited"), ("cache/rebuilt",)):
        with pytest.raises(ConfigError, match="different module"):
            run_on(*changed)


@pytest.mark.parametrize("is_stalled", [False, True])
def test_balance_that_becomes_low_is_warned_of_once(
    node, monkeypatch, capsys, is_stalled
):
    call, readings, was_read_twice = node.call, [], asyncio.Event()

    async def with_low_balance(method, params, **keywords):
        if method == "job_submit" and node.submitted and is_stalled:
            await asyncio.wait_for(was_read_twice.wait(), 10)
            assert "low balance" in capsys.readouterr().err
        response = await call(method, params, **keywords)
        if method != "info" or not node.submitted:
            return response
        readings.append(f"low balance: {len(readings)} wei")
        if readings[1:]:
            was_read_twice.set()
        return {**response, "warnings": readings[-1:]}

    node.call = with_low_balance
    monkeypatch.setattr(map_run, "WARNING_INTERVAL_S", 0 if is_stalled else 3600)
    write("in/a", "a")
    write("in/b", "b")

    assert run("in") == 0
    assert capsys.readouterr().err.count("low balance") == (0 if is_stalled else 1)


def test_retry_names_the_attempt_that_it_replaces(node):
    submit, attempts = node._submit, []

    def record(params, on_progress):
        attempts.append(params)
        return submit(params, on_progress)

    node._submit, node.failures = record, [("worker_lost", None)]
    write("a", "a")

    assert run("a") == 0
    assert [each.get("replaces") for each in attempts] == [None, attempts[0]["task_id"]]
