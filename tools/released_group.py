"""Scenario that makes a release write the data of a private group and of a job."""

import re
import socket
from contextlib import AbstractContextManager
from typing import Any

from released_install import Installation


def run_group(release: Installation, otlp_endpoint: str) -> dict[str, Any]:
    """Run a job on a group of two, and return the facts that tests expect in its data."""
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = str(free.getsockname()[1])
    common = ("--otlp-endpoint", otlp_endpoint)
    release.zerostate(
        *("node", "init", "--no-payment", "--announce", "127.0.0.1", "--port", port),
        *("--node", "owner", "--name", "owner", "--workers", "0", *common),
    )
    with _serve(release, "owner"):
        invite = release.zerostate("node", "invite", "--node", "owner")["invite"]
        release.zerostate(
            *("node", "join", invite),
            *("--node", "member", "--name", "member", "--workers", "1", *common),
        )
        with _serve(release, "member"):
            job = _run_job(release)
            roster = release.zerostate("node", "members", "--node", "owner")
    members = {each["name"]: each["peer_id"] for each in roster["members"]}
    return {"group": {"members": members, "job": job}}


def _serve(release: Installation, name: str) -> AbstractContextManager[dict[str, Any]]:
    config = release.cwd / name / "node.toml"
    config.write_text(re.sub(r"/0\.0\.0\.0/", "/127.0.0.1/", config.read_text()))
    return release.serve(*release.cli, "node", "run", "--node", name, "--json")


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
