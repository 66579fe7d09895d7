"""Scenarios that make a release write the data of a private group, a job and a crash."""

import re
import signal
import socket
import subprocess
from contextlib import AbstractContextManager, ExitStack
from typing import Any

from released_install import Installation, wait_until


def run_group(release: Installation, otlp_endpoint: str) -> dict[str, Any]:
    """Run a job on a group of two, and return the facts that tests expect in its data."""
    _init(release, "owner", otlp_endpoint)
    with _serve(release, "owner"):
        _join(release, "owner", "member", otlp_endpoint)
        with _serve(release, "member"):
            job = _run_job(release)
            roster = release.zerostate("node", "members", "--node", "owner")
    members = {each["name"]: each["peer_id"] for each in roster["members"]}
    return {"group": {"members": members, "job": job}}


def kill_requester(release: Installation, unreachable: str) -> dict[str, Any]:
    """Kill a node whose span journal holds a finished task and an unfinished job.

    Its exports to `unreachable` fail, so it retains the spans. Requires the inputs of
    `run_group`.
    """
    module = release.source / "examples/tasks/word_count.wasm"
    journal = release.cwd / "killed" / "spans.journal"
    options = ("--node", "killed", "--queue", "60")
    _init(release, "killed", unreachable)
    # The job's command must outlive the node, which would otherwise end the job.
    with ExitStack() as commands, _serve(release, "killed", signal.SIGKILL):
        _join(release, "killed", "executor", unreachable)
        with _serve(release, "executor"):
            report = release.zerostate(
                "task", "submit", module, "--input", "job/inputs/a.txt", *options
            )
        arguments = ("task", "map", module, "job/inputs", "--output-dir", "unfinished")
        job = commands.enter_context(
            subprocess.Popen(
                (*release.cli, *arguments, *options),
                cwd=release.cwd,
                env=release.environ,
            )
        )
        commands.callback(job.kill)
        wait_until(lambda: b"job.run" in journal.read_bytes())
    return {"journalled_trace": report["trace_id"]}


def _init(release: Installation, name: str, otlp_endpoint: str) -> None:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = str(free.getsockname()[1])
    release.zerostate(
        *("node", "init", "--no-payment", "--announce", "127.0.0.1", "--port", port),
        *("--node", name, "--name", name, "--workers", "0"),
        *("--otlp-endpoint", otlp_endpoint),
    )


def _join(release: Installation, owner: str, name: str, otlp_endpoint: str) -> None:
    invite = release.zerostate("node", "invite", "--node", owner)["invite"]
    release.zerostate(
        *("node", "join", invite, "--node", name, "--name", name, "--workers", "1"),
        *("--otlp-endpoint", otlp_endpoint),
    )


def _serve(
    release: Installation, name: str, stop: signal.Signals = signal.SIGTERM
) -> AbstractContextManager[dict[str, Any]]:
    config = release.cwd / name / "node.toml"
    config.write_text(re.sub(r"/0\.0\.0\.0/", "/127.0.0.1/", config.read_text()))
    return release.serve(
        *release.cli, "node", "run", "--node", name, "--json", stop=stop
    )


def _run_job(release: Installation) -> dict[str, Any]:
    inputs = release.cwd / "job" / "inputs"
    inputs.mkdir(parents=True)
    (inputs / "a.txt").write_text("one\n")
    (inputs / "b.txt").write_text("one two\n")
    module = release.source / "examples/tasks/word_count.wasm"
    return release.zerostate(
        *("task", "map", module, "job/inputs", "--output-dir", "job/outputs"),
        *("--node", "owner", "--queue", "60"),
    )
