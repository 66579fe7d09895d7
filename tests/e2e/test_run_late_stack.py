"""``zerostate run`` exports to a stack that starts after the program."""

import json

import pytest

from e2e.test_run_transparency import SPAN, run
from kit.export.receiver import Receiver, Reply

pytestmark = pytest.mark.e2e

JOB = f"""{SPAN}
import logging
span("early span").end()
logging.getLogger("job").error("early record")
"""

SEARCH_NOW = """
from zerostate.telemetry.export import awaited
awaited.SEARCH_INTERVAL_S = 0
"""


def run_before_stack(tmp_path, source, about=None):
    """Run a program whose stack fails the launcher's request, and answers the next one."""
    with Receiver() as otlp:
        body = json.dumps({"otlpHttp": f"http://0.0.0.0:{otlp.port}"}).encode()
        with Receiver(Reply(502), *[about or Reply(body=body)] * 100) as ui:
            url = f"http://127.0.0.1:{ui.port}"
            done = run(tmp_path, {"job.py": source}, "--url", url, "job.py")
    assert done.returncode == 0, done.stderr
    return done.stderr, {
        path: b"".join(each.payload for each in otlp.requests if each.path == path)
        for path in {each.path for each in otlp.requests}
    }


def test_script_exports_everything_to_a_late_stack_and_prints_its_trace(tmp_path):
    printed, exported = run_before_stack(tmp_path, JOB + SEARCH_NOW)

    # As a span's name, because a stack sample may also quote it in a source line.
    assert exported["/v1/traces"].count(b"\x2a\x0aearly span") == 1
    assert exported["/v1/logs"].count(b"early record") == 1
    assert printed.count("exporting to the stack") == 1
    assert "─ early span" in printed
    assert "zerostate: trace: http://127.0.0.1:" in printed


def test_script_prints_only_its_trace_if_no_stack_starts(tmp_path):
    printed, exported = run_before_stack(tmp_path, JOB + SEARCH_NOW, Reply(502))

    assert exported == {}
    assert "─ early span" in printed
    assert printed.count("zerostate:") == 1


def test_late_stack_that_needs_a_token_is_reported_once(tmp_path):
    printed, exported = run_before_stack(tmp_path, JOB + SEARCH_NOW, Reply(401))

    assert exported == {}
    assert printed.count("requires a read token") == 1


def test_server_stops_collecting_trees_once_it_exports(tmp_path):
    source = f"""{SPAN}{SEARCH_NOW}
from zerostate.telemetry.settings.destinations import AWAITED
import socket
with socket.create_server(("127.0.0.1", 0)) as listener:
    with socket.create_connection(listener.getsockname()):
        listener.accept()[0].close()
assert AWAITED[0].search()
span("late span").end()
"""
    printed, exported = run_before_stack(tmp_path, source)

    assert b"late span" in exported["/v1/traces"]
    assert "late span" not in printed
    assert "no spans were recorded" not in printed
