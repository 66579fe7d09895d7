"""Helpers that run ``zerostate`` commands as subprocesses and poll a node's HTTP endpoints."""

import json
import os
import signal
import ssl
import subprocess
import sys
import time
from contextlib import contextmanager
from functools import cache

import httpx
import pytest

from kit.processes.forked import ForkedProcess
from zerostate.cli import entry_point

RUN = ("node", "run", "--config")
WAIT_S = 30.0
TASK_WAIT_S = 60.0
"""Timeout of a command, which may wait for a task."""


def zerostate(*words, cwd, **environment):
    """Run a command to completion; return its exit code, stdout and stderr."""
    clean = {"PATH": os.defpath, **environment}
    with ForkedProcess(entry_point, *words, cwd=cwd, env=clean) as process:
        output, errors = process.communicate(TASK_WAIT_S)
        return process.returncode, output, errors


@contextmanager
def running(*words, cwd=None, main=entry_point):
    """Run a command in the background and kill it on exit.

    Its stderr is copied to ours, so that it appears in failure reports.
    """
    with ForkedProcess(main, *words, cwd=cwd) as process:
        try:
            yield process
        finally:
            process.kill()
            sys.stderr.write(process.communicate(WAIT_S)[1])


@contextmanager
def running_program(*command, cwd=None):
    """Like `running`, but for an executable started without the fork server."""
    process = subprocess.Popen(
        command,
        cwd=cwd,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    try:
        yield process
    finally:
        process.kill()
        sys.stderr.write(process.communicate(timeout=WAIT_S)[1])


def ready_line(process):
    """Return a node's readiness message, or fail with its stderr."""
    line = process.stdout.readline()
    if not line:
        pytest.fail(process.communicate(timeout=WAIT_S)[1])
    return json.loads(line)


@cache
def _ssl_context():
    """Return a cached SSL context; creating one takes longer than a request."""
    return ssl.create_default_context()


def http_get(url, path):
    response = httpx.get(url + path, trust_env=False, timeout=10, verify=_ssl_context())
    return response.status_code, response


def poll_until_status(url, path, status):
    """Poll until the response has `status`, and return it."""
    deadline = time.monotonic() + WAIT_S
    while time.monotonic() < deadline:
        actual, response = http_get(url, path)
        if actual == status:
            return response
        time.sleep(0.05)  # another process cannot use a fake clock
    return pytest.fail(f"{path} never returned {status}: {response.text}")


def poll_peers_until(url, holds):
    """Poll /health until ``holds(peers)`` is true; return the peers."""
    deadline = time.monotonic() + WAIT_S
    while time.monotonic() < deadline:
        peers = http_get(url, "/health")[1].json()["peers"]
        if peers and holds(peers):
            return peers
        time.sleep(0.05)  # another process cannot use a fake clock
    return pytest.fail(f"condition still false after {WAIT_S} s: {peers}")


def end(process, number=signal.SIGTERM):
    process.send_signal(number)
    output, errors = process.communicate(timeout=WAIT_S)
    return process.returncode, output, errors
