"""A peer running released code and a current peer pay each other for tasks and jobs."""

import json
import os
import shutil
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData

from architecture.repository import ROOT
from kit.build_cache import built_once
from kit.export.receiver import Receiver
from kit.node.task_world import TASKS
from kit.processes import released_commands
from kit.processes.nodes import (
    RUN,
    http_get,
    poll_until_status,
    ready_line,
    running,
    zerostate,
)
from kit.processes.requirements import cannot_run
from kit.public_surface import import_tool
from kit.released import Released
from zerostate.clock import SystemClock

pytestmark = pytest.mark.e2e


@pytest.fixture(
    params=[
        "405fa10d8",
        "f3e2e934",
        "0173489f",
        "7c9f78f5",
        "c0f3b40e",
        "b74bf3b1",
        "09cf0318",
        pytest.param("14f290e9", marks=pytest.mark.slow),
    ]
)
def commit(request):
    return request.param


@pytest.fixture
def installation(commit, tmp_path):
    command = ["git", "cat-file", "-e", f"{commit}^{{commit}}"]
    if not shutil.which("git") or subprocess.call(command, cwd=ROOT) != 0:
        cannot_run("history", f"commit {commit} is not in this checkout's Git history")
    tool = import_tool("released_install")
    # Later runs find its bytecode compiled.
    prefix = built_once(
        f"release-{commit}",
        [Path(tool.__file__)],
        lambda prefix: tool.Installation(commit, prefix, tmp_path),
    )
    return tool.Installation(commit, prefix, tmp_path)


@pytest.fixture
def run_released(installation):
    """Return a function that runs a command of the release, and returns its JSON output."""

    def run(*arguments):
        print(
            json.dumps([*map(str, arguments), "--json"]), file=server.stdin, flush=True
        )
        code, output = json.loads(server.stdout.readline())
        assert code == 0, output
        return json.loads(output)

    with subprocess.Popen(
        [installation.python, "-P", released_commands.__file__],
        cwd=installation.cwd,
        env=installation.environ,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as server:
        # A peer that started now would compile the same modules to bytecode.
        assert server.stdout.readline() == "ready\n"
        yield run
        os.killpg(server.pid, signal.SIGKILL)


def test_released_and_current_peer_complete_paid_tasks_in_both_roles(
    commit, installation, run_released, tmp_path
):
    def run_current(*arguments):
        code, output, errors = zerostate(*arguments, "--json", cwd=tmp_path)
        assert code == 0, errors
        return json.loads(output)

    def configure(name, **settings):
        config = {
            "service_name": name,
            "data_dir": name,
            "chain": fixture.chain,
            "capabilities": ["wasm"],
            "channel_window_s": 600,
            "ops_listen": "127.0.0.1:0",
            "otlp_endpoint": f"127.0.0.1:{collector.port}",
        }
        installation.write_json(f"{name}.json", config | settings)
        (tmp_path / name).mkdir(mode=0o700)
        shutil.copy(fixture.directory / name / "payment.key", tmp_path / name)
        return *RUN, f"{name}.json", "--json"

    # Only the fixture's genesis file and funded keys are used: the peers run on the real
    # clock, so they need a new chain and new channels.
    fixture = Released(ROOT / "tests/data/released" / commit, tmp_path / "fixture")
    fixture.clock = SystemClock()
    (fixture.directory / "chain/chain.db").unlink()
    (tmp_path / "input").write_text("one two three\n")
    locate = "import zerostate; print(zerostate.__file__)"
    imported = installation.run(installation.python, "-I", "-c", locate)
    assert imported.startswith(str(installation.source))

    with fixture.running_chain(), Receiver() as collector, ExitStack() as servers:
        alice = servers.enter_context(
            installation.serve(*installation.cli, *configure("alice"))
        )
        arguments = configure("bob", bootstrap=alice["addresses"])
        bob = ready_line(servers.enter_context(running(*arguments, cwd=tmp_path)))
        poll_until_status(bob["ops"], "/readyz", 200)

        cli = {"alice": run_released, "bob": run_current}
        payments = {}
        for payer, payee in (("alice", "bob"), ("bob", "alice")):
            report = cli[payer](
                *("task", "submit", TASKS / "word_count.wasm", "--input", "input"),
                *("--node", payer),
            )
            payment = payments[payer] = report["payment"]
            task_dir = tmp_path / payer / "tasks" / report["task"]["id"]
            assert (task_dir / "output").read_text() == "1 3 14\n"
            verified = cli[payee]("task", "verify", task_dir / "receipt")
            assert verified["verdict"] == "confirmed"

            channel = cli[payee](
                "channel", "show", payment["channel_id"], "--node", payee
            )
            assert (channel["role"], channel["phase"]) == ("payee", "open")
            assert channel["paid"] == payment["amount"] > 0

        # An executor of 14f290e9 ignores shared ranges, and runs a job one task at a time.
        (tmp_path / "shared").write_bytes(bytes(100_000))
        (tmp_path / "other").write_text("four\n")
        for payer, payee in (("alice", "bob"), ("bob", "alice")):
            if (commit, payer) == ("14f290e9", "alice"):
                continue  # it has no jobs
            summary = cli[payer](
                *("task", "map", TASKS / "word_count.wasm", "input", "other"),
                *("--file", "shared", "--output-dir", f"{payer}-out", "--node", payer),
                *("--spot-check", "1"),
            )
            assert summary["spot_checks"] == {"confirmed": 2}
            assert (tmp_path / f"{payer}-out" / "other").read_text() == "1 1 5\n"
            payment = payments[payer]
            channel = cli[payee](
                "channel", "show", payment["channel_id"], "--node", payee
            )
            assert channel["paid"] == payment["amount"] + summary["cost"]
        if commit != "14f290e9":
            return

        # It cannot parse a longer wall time limit, so the requester passes it over.
        (tmp_path / "long.json").write_text('{"limits": {"wall_s": 601}}')
        code, _, errors = zerostate(
            *("task", "submit", TASKS / "word_count.wasm", "--manifest", "long.json"),
            *("--node", "bob"),
            cwd=tmp_path,
        )
        assert code != 0
        assert "earlier release, whose limit is 600" in errors


@pytest.mark.parametrize(
    ("commit", "parent"),
    [("f3e2e934", "task.run"), ("0173489f", "guild.receive_message")],
)
def test_requester_has_complete_trace_if_one_peer_is_released(
    installation, tmp_path, parent
):
    def configure(name, **settings):
        config = {
            "service_name": name,
            "data_dir": name,
            "capabilities": ["wasm"],
            "ops_listen": "127.0.0.1:0",
            "otlp_endpoint": f"127.0.0.1:{receivers[name].port}",
            "export_delay_s": 0.1,
        }
        installation.write_json(f"{name}.json", config | settings)
        return *RUN, f"{name}.json", "--json"

    with ExitStack() as servers:
        receivers = {name: servers.enter_context(Receiver()) for name in ("old", "new")}
        old = servers.enter_context(
            installation.serve(*installation.cli, *configure("old"))
        )
        arguments = configure("new", bootstrap=old["addresses"])
        new = ready_line(servers.enter_context(running(*arguments, cwd=tmp_path)))
        poll_until_status(new["ops"], "/readyz", 200)

        for name, ready in ("old", old), ("new", new):
            report = installation.zerostate(
                "task", "submit", TASKS / "word_count.wasm", "--node", name
            )
            parents = _wait_for_complete_trace(receivers[name], report["trace_id"])
            assert parents["execution.task"] == parent
            assert "spans.rejected" not in http_get(ready["ops"], "/metrics")[1].text


def _wait_for_complete_trace(receiver, trace_id):
    """Return the name of each span's parent, by the span's name."""
    required = {"task.run", "execution.wasm.execute", "payment.channel.update"}
    while True:
        requests = list(receiver.requests)
        payload = b"".join(r.payload for r in requests if r.path == "/v1/traces")
        spans = [
            span
            for group in TracesData.FromString(payload).resource_spans
            for scope in group.scope_spans
            for span in scope.spans
            if span.trace_id.hex() == trace_id
        ]
        names = {b"": ""} | {span.span_id: span.name for span in spans}
        if required <= set(names.values()) and all(
            s.parent_span_id in names for s in spans
        ):
            return {span.name: names[span.parent_span_id] for span in spans}
        assert receiver.wait_for_requests(len(requests) + 1), sorted(names.values())
