"""`init_tracer` exports on a fatal signal, and the program ends as it would without it."""

import os
import signal
import subprocess
import sys

import pytest

from kit.export.receiver import Receiver

pytestmark = pytest.mark.skipif(os.name == "nt", reason="Windows has no fatal signals")

TIMEOUT_S = 30

PRELUDE = """
import _signal, logging, os, signal, sys, threading
from signal import signal as imported
from zerostate import TelemetryConfig, init_tracer
from zerostate.telemetry import BatchConfig
def record():
    global telemetry
    telemetry = init_tracer(TelemetryConfig(batch=BatchConfig(delay_s=60)))
    telemetry.send_logs()
    telemetry.get_tracer("job").start_span("last span").end()
    logging.getLogger("job").error("last record")
def terminate():
    signal.raise_signal(signal.SIGTERM)
def leave(*_):
    sys.exit(7)
def in_thread(work):
    thread = threading.Thread(target=work)
    thread.start()
    thread.join()
"""

KILLED = -signal.SIGTERM

ENDINGS = {
    "default action": ("record(); terminate()", KILLED),
    # Under nohup, the program would inherit an ignored signal.
    "hangup": (
        "signal.signal(1, signal.SIG_DFL); record(); signal.raise_signal(1)",
        -1,
    ),
    "earlier handler": ("signal.signal(15, leave); record(); terminate()", 7),
    "later handler": ("record(); signal.signal(15, leave); terminate()", 7),
    "ignored": ("signal.signal(15, signal.SIG_IGN); record(); terminate()", 0),
    "raised again": (
        "old = signal.signal(15, leave); record(); signal.signal(15, old); terminate()",
        KILLED,
    ),
    "raised again after a start in another thread": (
        "in_thread(record); signal.signal(15, signal.SIG_DFL); terminate()",
        KILLED,
    ),
    "chained handler, set with a function that was imported earlier": (
        "record(); old = imported(15, lambda *a: callable(old) and old(*a)); terminate()",
        0,
    ),
    "raised again with a function that was imported earlier": (
        "record(); imported(15, signal.SIG_DFL); terminate()",
        KILLED,
    ),
    "second start": ("init_tracer().shutdown(); record(); terminate()", KILLED),
    "process 1": (
        "os.getpid = lambda: 1; record(); assert not callable(_signal.getsignal(15))",
        0,
    ),
    "during the shutdown": (
        "record(); telemetry._ledger.lost_or_spooled = terminate; telemetry.shutdown()",
        KILLED,
    ),
}


def run(program: str) -> tuple[int, bytes]:
    with Receiver() as receiver:
        url = f"http://127.0.0.1:{receiver.port}"
        ended = subprocess.run(
            [sys.executable, "-c", PRELUDE + program],
            env={**os.environ, "OTEL_EXPORTER_OTLP_ENDPOINT": url},
            timeout=TIMEOUT_S,
            check=False,
        )
    return ended.returncode, b"".join(each.payload for each in receiver.requests)


@pytest.mark.parametrize("name", ENDINGS)
def test_telemetry_is_exported_and_exit_status_is_unchanged(name):
    program, expected = ENDINGS[name]

    status, exported = run(program)

    assert status == expected
    assert exported.count(b"last span") == exported.count(b"last record") == 1


def test_forked_child_exports_only_its_own_spans():
    status, exported = run("""
record()
if not (pid := os.fork()):
    telemetry.get_tracer("job").start_span("child span").end()
    terminate()
assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == -15
""")

    assert status == 0
    assert exported.count(b"last span") == exported.count(b"child span") == 1


def test_meter_provider_of_the_program_is_flushed():
    status, _ = run("""
from opentelemetry import metrics
class Provider(metrics.NoOpMeterProvider):
    def force_flush(self):
        os._exit(9)
metrics.set_meter_provider(Provider())
record()
terminate()
""")

    assert status == 9


def test_signal_that_interrupts_the_holder_of_a_lock_ends_the_process():
    status, _ = run("""
from zerostate.telemetry.export import final_flush
final_flush.TIMEOUT_S = 0.05
record()
with telemetry._ledger.lock:
    terminate()
""")

    assert status == KILLED


def test_signal_ends_the_process_if_the_callback_hangs():
    status, _ = run("""
from zerostate.telemetry.runtime.termination import before_termination
before_termination(lambda *_: threading.Event().wait(), 0.05)
terminate()
""")

    assert status == KILLED


def test_shutdown_restores_the_default_action():
    status, _ = run("""
record()
assert callable(_signal.getsignal(15)) and signal.getsignal(15) is signal.SIG_DFL
telemetry.shutdown()
assert not callable(_signal.getsignal(15))
signal.signal(15, signal.SIG_DFL)
assert not callable(_signal.getsignal(15))
terminate()
""")

    assert status == KILLED


@pytest.mark.skipif(sys.platform != "linux", reason="reads the kernel's action")
@pytest.mark.parametrize(
    "steps", ["register(); record()", "record(); register(); telemetry.shutdown()"]
)
def test_native_handler_is_left_in_place(steps):
    status, _ = run(f"""
import faulthandler
register = lambda: faulthandler.register(15, all_threads=False)
{steps}
terminate()
""")

    assert status == 0
