"""Tracing with gevent monkey-patching applied after `init_tracer`."""

import os
import subprocess
import sys

import pytest

from kit.export.receiver import Receiver
from kit.systems import needs_fork

# Mimics `gunicorn -k gevent --preload`: load the application, fork a worker, then call
# `patch_all` in the worker.
PROGRAM = """
import os, signal, sys
from opentelemetry import trace
from zerostate import TelemetryConfig, init_tracer

telemetry = init_tracer(TelemetryConfig(service_name="shop"))
tracer = telemetry.get_tracer("shop")
if "exports first" in sys.argv:
    tracer.start_span("early").end()
    assert telemetry.force_flush(10)
worker = os.fork()
if worker:
    sys.exit(os.waitstatus_to_exitcode(os.waitpid(worker, 0)[1]))

signal.alarm(50)  # a worker that hangs would outlive the test
from gevent import monkey
monkey.patch_all()
import gevent

served = []
def serve(number):
    with tracer.start_as_current_span("request"):
        gevent.sleep(0)
    served.append(number)
gevent.joinall([gevent.spawn(serve, number) for number in range(3)])
assert sorted(served) == [0, 1, 2]
# Times out if the waiting encoder blocks all greenlets.
assert telemetry.force_flush(4)
with tracer.start_as_current_span("request") as request:
    assert gevent.spawn(trace.get_current_span).get() is request
assert telemetry.shutdown(4)
assert telemetry.stats().destinations["otlp"].exported == 4
"""


@pytest.mark.parametrize("before", ["exports first", "only starts"])
@needs_fork
def test_worker_patched_after_init_tracer_serves_and_exports(before):
    with Receiver() as receiver:
        done = subprocess.run(
            [sys.executable, "-c", PROGRAM, before],
            env={
                **os.environ,
                "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{receiver.port}",
            },
            capture_output=True,
            text=True,
            check=False,
            timeout=60,
        )

    assert done.returncode == 0, done.stderr
