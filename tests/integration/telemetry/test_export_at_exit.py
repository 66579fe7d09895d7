"""The last spans are exported although the exit restricts threads or skips `atexit`."""

import os
import subprocess
import sys

import pytest

from kit.export.receiver import Receiver

PRELUDE = """
import os, sys, threading
from zerostate import TelemetryConfig, init_tracer
def record():
    global telemetry
    telemetry = init_tracer(TelemetryConfig(service_name="job"))
    telemetry.get_tracer("job").start_span("last span").end()
def deny_thread(*_):  # as Python 3.12 does at exit
    raise RuntimeError("no new threads")
"""

PROGRAMS = {
    "no export threads": f"""{PRELUDE}
from zerostate.telemetry.runtime import native
native._start_thread = threading.Thread.start = deny_thread
record()
""",
    "no resolver thread": f"""
from gevent import monkey, threadpool; monkey.patch_all()
{PRELUDE}
threadpool.start_new_thread = deny_thread
record()
""",
    "celery worker": f"""{PRELUDE}
from types import SimpleNamespace
receivers = []
shutdown = SimpleNamespace(connect=lambda f, weak=True: weak or receivers.append(f))
sys.modules["celery.signals"] = SimpleNamespace(worker_process_shutdown=shutdown)
record()
for receiver in receivers:
    receiver(sender=None, pid=os.getpid(), exitcode=0)
os._exit(0)
""",
}


@pytest.mark.parametrize("name", PROGRAMS)
def test_exit_exports_the_last_span(name):
    with Receiver() as receiver:
        url = f"http://127.0.0.1:{receiver.port}"
        environ = {**os.environ, "OTEL_EXPORTER_OTLP_ENDPOINT": url}
        subprocess.run([sys.executable, "-c", PROGRAMS[name]], env=environ, check=True)

    payloads = [r.payload for r in receiver.requests if r.path == "/v1/traces"]
    assert b"".join(payloads).count(b"last span") == 1
