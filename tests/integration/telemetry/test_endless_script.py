"""The root span of a script that never ends stops collecting children."""

import subprocess
import sys

PROGRAM = """
import os, threading
from opentelemetry import trace
from zerostate import TelemetryConfig, init_tracer
from zerostate.telemetry.program import root_span

root_span.SPAN_COUNT_INTERVAL_S = 0
root = root_span.RootSpan(init_tracer(TelemetryConfig(exports=False)).provider)
released = threading.Event()
root.enter("loop.py", released.set)
span = trace.get_current_span()
counts = [root_span.MAX_SCRIPT_SPANS + 1, root_span.MAX_SCRIPT_SPANS]
root.limit_spans(counts.pop)
released.wait()
assert not counts
assert trace.get_current_span() is trace.INVALID_SPAN and "TRACEPARENT" not in os.environ
assert span.is_recording() and span.attributes["zerostate.long_running"]
"""


def test_root_span_is_released_beyond_the_limit_and_stays_open():
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=60)
