"""Exit codes, reports and cleanup of ``zerostate demo`` for each way it can terminate."""

import json
import os
import select
import signal
import time
import urllib.request

import pytest

from e2e.demo_process import TASKS, demo, span_named, stub_demo
from zerostate.cli.demo.processes import CLIENT_GRACE_S
from zerostate.cli.main import main

pytestmark = pytest.mark.e2e


@pytest.mark.slow
def test_killed_executor_is_reported_with_its_unfinished_spans(tmp_path):
    with demo(tmp_path, "--module", str(TASKS / "loop.wasm")) as running:
        running.wait_for("took task")
        wait_for_operation(running.ui(), "executor", "execution.wasm.instantiate")
        os.kill(running.pid_of("executor"), signal.SIGKILL)
        killed_at_s = time.monotonic()
        running.wait_for("trace complete")
        took_s = time.monotonic() - killed_at_s
        code, out = running.finish()

    # Covers the search for another executor and fetching the trace.
    assert took_s < 20
    assert code == 1
    lines = out.splitlines()
    [result] = [line for line in lines if "─ task.result " in line]
    assert "ERROR peer_lost" in result
    assert "missing parent" not in out
    steps = [line.partition("─ ")[2] for line in lines if "─ execution.wasm." in line]
    assert [(step.split()[0], "ABANDONED" in step) for step in steps] == [
        ("execution.wasm.compile", False),
        ("execution.wasm.instantiate", False),
        ("execution.wasm.execute", True),
    ]
    assert "`zerostate up` to view the task" in out
    assert "error: " in "".join(running.progress)
    assert running.processes_left() == []


def test_killed_requester_is_reported_with_task_id(tmp_path):
    with stub_demo(tmp_path, task="hangs") as running:
        running.wait_for("begun")
        os.kill(running.pid_of("requester"), signal.SIGKILL)
        code, out = running.finish()

    assert code == 1
    assert "error: requester disconnected" in "".join(running.progress)
    assert "\n  id             task-" in out
    assert "View it at" not in out
    assert running.processes_left() == []


def test_failed_task_exits_1_and_prints_trace_url(tmp_path):
    with stub_demo(tmp_path, task="fails") as running:
        code, out = running.finish()

    assert code == 1
    assert "error: it trapped" in "".join(running.progress)
    assert "\nTrace " in out
    assert "`zerostate up` to view the task at http://127.0.0.1:16686/task/" in out
    assert running.processes_left() == []


@pytest.mark.parametrize(
    ("options", "code", "message"),
    [
        (["--input", "missing.txt"], "input_file", "missing.txt: No such file"),
        (
            ["--module", str(TASKS / "trap.wat")],
            "invalid_module",
            "not a WebAssembly module",
        ),
        (["--peers", "99"], "config", "--peers: must be between 3 and 12, got 99"),
    ],
    ids=["input", "module", "peers"],
)
def test_invalid_options_are_rejected_before_startup(tmp_path, options, code, message):
    with demo(tmp_path, "--json", *options) as running:
        exit_code, out = running.finish()

    report = json.loads(out)
    assert exit_code == 2
    assert report["error"]["code"] == code
    assert message in report["error"]["message"]
    assert report["processes"] == []
    assert " is ready" not in "".join(running.progress)
    assert not (tmp_path / "zerostate").exists()


def test_demo_serves_trace_until_ctrl_c(tmp_path, capsys):
    with stub_demo(tmp_path, "--peers", "4") as running:
        url = running.wait_for("Still running at").split()[3]
        blank, title = (
            running.process.stdout.readline(),
            running.process.stdout.readline(),
        )
        trace_id = title.split()[1]
        show_code = main(["trace", "show", trace_id, "--url", url])
        running.signal(signal.SIGINT)
        code, out = running.finish()

    assert blank == "\n"
    assert show_code == code == 0
    assert f"View it at {url}/trace/{trace_id}" in capsys.readouterr().out
    processes = out.partition("\nProcesses\n")[2].splitlines()
    names = [
        "requester",
        "executor",
        "member",
        "member-2",
        "executor-2",
        "chain",
        "stack",
    ]
    assert [line.split()[0] for line in processes[:7]] == names
    assert running.processes_left() == []


def test_sigterm_before_result_stops_all_processes(tmp_path):
    with stub_demo(tmp_path, "--json") as running:
        running.wait_for(" is ready")
        running.signal(signal.SIGTERM)
        code, out = running.finish()

    assert code == 143
    assert json.loads(out)["error"]["code"] == "terminated"
    assert running.processes_left() == []


@pytest.mark.slow
def test_ctrl_c_before_result_reports_partial_trace(tmp_path):
    with stub_demo(tmp_path, "--json", task="hangs") as running:
        running.wait_for("begun")
        running.signal(signal.SIGINT)
        code, out = running.finish()

    assert code == 130
    report = json.loads(out)
    assert report["error"]["code"] == "interrupted"
    # The requester exports this span on shutdown, so the stack must stop after it.
    assert span_named(report, "task.run")["service"] == "requester"
    assert report["task"]["id"].startswith("task-")
    assert running.processes_left() == []


@pytest.mark.slow
def test_second_ctrl_c_kills_frozen_peer(tmp_path):
    with stub_demo(tmp_path) as running:
        running.wait_for("Still running at")
        os.kill(running.pid_of("member"), signal.SIGSTOP)
        running.signal(signal.SIGINT)
        running.wait_for("Stopping")
        before_s = time.monotonic()
        running.signal(signal.SIGINT)
        running.finish()
        took_s = time.monotonic() - before_s

    assert took_s < CLIENT_GRACE_S
    assert running.processes_left() == []


def test_demo_exits_when_stdout_is_closed(tmp_path):
    with stub_demo(tmp_path) as running:
        running.wait_for("Still running at")
        running.process.stdout.close()
        code, _ = running.finish()

    assert code == 143
    assert running.processes_left() == []


def test_sigkill_terminates_all_children(tmp_path):
    with stub_demo(tmp_path) as running:
        running.wait_for("Still running at")
        watched = [
            os.pidfd_open(running.pid_of(name))
            for name in ("stack", "chain", "executor")
        ]
        running.signal(signal.SIGKILL)
        running.process.wait()
        ended = [wait_readable(item) for item in watched]
        for item in watched:
            os.close(item)

    assert ended == [True] * 3


@pytest.mark.slow
def test_concurrent_demo_uses_other_ports_and_temporary_storage(
    tmp_path,
):
    with stub_demo(tmp_path) as first:
        url = first.wait_for("Still running at").split()[3]
        with stub_demo(tmp_path, "--json") as second:
            code, out = second.finish()
        # The first demo's directory, this time set explicitly.
        wanted = str(tmp_path / "zerostate")
        with stub_demo(tmp_path, "--json", "--data", wanted) as third:
            third_code, reason = third.finish()
        first.signal(signal.SIGINT)
        assert first.finish()[0] == 0

    assert code == 0, "".join(second.progress)
    assert json.loads(out)["urls"]["ui"] != url
    assert "storing traces in a temporary directory" in "".join(second.progress)
    assert third_code == 3
    assert json.loads(reason)["error"]["code"] == "store_locked"
    left = [item.processes_left() for item in (first, second, third)]
    assert left == [[], [], []]


def wait_for_operation(ui, service, name):
    """Poll until the stack has a span with that name; fail after 10 s."""
    url = f"{ui}/api/v3/operations?service={service}"
    deadline_s = time.monotonic() + 10
    while True:
        with urllib.request.urlopen(url, timeout=5) as response:
            if name in {item["name"] for item in json.load(response)["operations"]}:
                return
        assert time.monotonic() < deadline_s, f"no {name} from {service}"
        time.sleep(0.05)  # polls another process


def wait_readable(pidfd, timeout_ms=10_000):
    """A pidfd polls as readable once its process has ended."""
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    return bool(poll.poll(timeout_ms))
