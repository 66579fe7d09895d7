"""A current peer works with one of the latest release, and settles with older ones."""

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
from kit.processes.namespaces import wait_until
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


LATEST = "405fa10d8"
UPGRADE = "before 0.8.0; upgrade that peer"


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


@pytest.fixture
def configure_funded(commit, installation, tmp_path):
    """Run a chain that funds alice and bob; return a function that configures one of them."""
    # Only the fixture's genesis file and funded keys are used: the peers run on the real
    # clock, so they need a new chain and new channels.
    fixture = Released(ROOT / "tests/data/released" / commit, tmp_path / "fixture")
    fixture.clock = SystemClock()
    (fixture.directory / "chain/chain.db").unlink()
    locate = "import zerostate; print(zerostate.__file__)"
    imported = installation.run(installation.python, "-I", "-c", locate)
    assert imported.startswith(str(installation.source))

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
        (tmp_path / name).mkdir(mode=0o700, exist_ok=True)
        shutil.copy(fixture.directory / name / "payment.key", tmp_path / name)
        return *RUN, f"{name}.json", "--json"

    with fixture.running_chain(), Receiver() as collector:
        yield configure


@pytest.mark.parametrize("commit", [LATEST])
def test_released_and_current_peer_complete_paid_tasks_in_both_roles(
    installation, run_released, configure_funded, tmp_path
):
    def run_current(*arguments):
        code, output, errors = zerostate(*arguments, "--json", cwd=tmp_path)
        assert code == 0, errors
        return json.loads(output)

    (tmp_path / "input").write_text("one two three\n")

    with ExitStack() as servers:
        alice = servers.enter_context(
            installation.serve(*installation.cli, *configure_funded("alice"))
        )
        arguments = configure_funded("bob", bootstrap=alice["addresses"])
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

        (tmp_path / "shared").write_bytes(bytes(100_000))
        (tmp_path / "other").write_text("four\n")
        for payer, payee in (("alice", "bob"), ("bob", "alice")):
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


@pytest.mark.parametrize("commit", [LATEST])
@pytest.mark.parametrize("sampling_rate", [1.0, 1 - 1e-9])
def test_requester_has_complete_trace_if_one_peer_is_released(
    installation, tmp_path, sampling_rate
):
    def configure(name, **settings):
        config = {
            "service_name": name,
            "data_dir": name,
            "capabilities": ["wasm"],
            "ops_listen": "127.0.0.1:0",
            "otlp_endpoint": f"127.0.0.1:{receivers[name].port}",
            "export_delay_s": 0.1,
            "sampling_rate": sampling_rate,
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
            assert parents["execution.task"] == "task.run"
            assert "spans.rejected" not in http_get(ready["ops"], "/metrics")[1].text


@pytest.mark.parametrize(
    ("commit", "runs_tasks"),
    [
        ("f3e2e934", True),
        ("09cf0318", False),
        *(
            pytest.param(commit, commit != "14f290e9", marks=pytest.mark.slow)
            for commit in ("0173489f", "7c9f78f5", "c0f3b40e", "b74bf3b1", "14f290e9")
        ),
    ],
)
def test_upgraded_peer_names_an_old_one_and_settles_their_channel(
    installation, run_released, configure_funded, tmp_path, runs_tasks
):
    submit = "task", "submit", TASKS / "word_count.wasm", "--node", "alice"
    with installation.serve(*installation.cli, *configure_funded("bob")) as bob:
        arguments = configure_funded("alice", bootstrap=bob["addresses"])
        with installation.serve(*installation.cli, *arguments) as alice:
            poll_until_status(alice["ops"], "/readyz", 200)
            payment = run_released(*submit)["payment"]

        with running(*arguments, cwd=tmp_path) as process:
            poll_until_status(ready_line(process)["ops"], "/readyz", 200)
            code, _, errors = zerostate(*submit, cwd=tmp_path)
            assert (code == 0) == runs_tasks, errors
            assert runs_tasks or UPGRADE in errors
            wait_until(lambda: UPGRADE in process.stderr_tail())

            close = "channel", "close", payment["channel_id"], "--node", "alice"
            code, output, errors = zerostate(*close, "--json", cwd=tmp_path)

    assert code == 0, errors
    settlement = json.loads(output)["settlement"]
    assert settlement["cooperative"]
    assert settlement["net"] == payment["amount"] * (2 if runs_tasks else 1)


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
