"""SIGTERM and SIGHUP end a traced process exactly if they would end an untraced one."""

import os
import re

import pytest

from e2e.test_run_transparency import SPAN, needs_linux, run

pytestmark = [pytest.mark.e2e, needs_linux]

PRELUDE = f"""{SPAN}
import ctypes, faulthandler, os, signal, threading
libc = ctypes.CDLL(None)
signal.alarm(60)  # ends a process that has survived
os.register_at_fork(after_in_child=lambda: signal.alarm(60))

def signal_native_thread():
    # The thread runs `raise(SIGTERM)`, and never has a Python thread state.
    thread = ctypes.c_void_p()
    libc.pthread_create(ctypes.byref(thread), None, libc["raise"], ctypes.c_void_p(15))
    libc.pthread_join(thread, None)

def block_during(action):
    span("blocked")
    mutex, condition = (ctypes.create_string_buffer(128) for _ in range(2))
    def act():
        libc.pthread_mutex_lock(mutex)  # free once the main thread is in its wait
        action()
    libc.pthread_mutex_lock(mutex)
    threading.Thread(target=act).start()
    libc.pthread_cond_wait(condition, mutex)
"""

BLOCKED_PROGRAMS = {
    "native thread": "block_during(signal_native_thread)",
    "closed descriptors": """
os.closerange(100, 1000)
block_during(lambda: os.kill(os.getpid(), 15))
""",
    "rejected handler": """
def signal_then_set_handler():
    signal_native_thread()
    signal.signal(15, print)  # allowed only on the main thread
block_during(signal_then_set_handler)
""",
    "earlier faulthandler": """
signal.signal(15, print)
faulthandler.register(15)
signal.signal(15, signal.SIG_DFL)
block_during(lambda: os.kill(os.getpid(), 15))
""",
    "chaining faulthandler": """
faulthandler.register(15, chain=True)
faulthandler.register(signum=15, chain=True)
block_during(signal_native_thread)
""",
    "removed faulthandler": """
assert not faulthandler.unregister(15)
faulthandler.register(15)
assert faulthandler.unregister(15)
block_during(signal_native_thread)
""",
}


def run_program(directory, source):
    files = {"job.py": PRELUDE + source}
    return run(directory, files, PYTHONPATH=os.environ.get("PYTHONPATH", ""))


@pytest.mark.parametrize("name", BLOCKED_PROGRAMS)
def test_sigterm_ends_a_process_whose_main_thread_is_blocked(name, tmp_path):
    done = run_program(tmp_path, BLOCKED_PROGRAMS[name])

    assert done.returncode == -15
    assert re.search(r"blocked .*terminated by SIGTERM", done.stderr)


def test_sighup_ends_a_process_whose_main_thread_is_blocked(tmp_path):
    source = "signal.signal(1, signal.SIG_DFL)\n"
    done = run_program(
        tmp_path, source + "block_during(lambda: os.kill(os.getpid(), 1))"
    )

    assert done.returncode == -1
    assert re.search(r"blocked .*terminated by SIGHUP", done.stderr)


@pytest.mark.parametrize("number", [1, 15])
def test_signal_during_fork_ends_only_the_child(number, tmp_path):
    source = f"""
import functools, itertools, operator, sys
from zerostate.telemetry import TelemetryHandle
python = ctypes.pythonapi
signal.signal(1, signal.SIG_DFL)  # the tests may run under nohup
send = functools.partial(python["raise"], {number})
span("parent").end()
parent = os.getpid()

def report_child():
    if os.getpid() != parent:
        libc._exit(0)
    print(os.waitstatus_to_exitcode(os.wait()[1]))

# First, the signal arrives before Python resets its state. The steps of `os.fork` run
# inside iterators, because any bytecode between them could run a signal handler, or wait
# forever to pass the GIL to a thread that the child does not have.
in_child, in_parent = [send, python.PyOS_AfterFork_Child], [python.PyOS_AfterFork_Parent]
is_parent = map(bool, map(operator.call, [python.fork]))
steps = itertools.chain.from_iterable(map([in_child, in_parent].__getitem__, is_parent))
python.PyOS_BeforeFork()
list(map(operator.call, steps))
report_child()

# Then it arrives in the child's first hook, before those of the tracer have finished.
def send_in_child(*_):
    if os.getpid() != parent:
        sys.setprofile(None)
        # The child must not flush the spans that it has inherited.
        TelemetryHandle.shutdown = lambda *_: libc._exit(3)
        signal.raise_signal({number})

sys.setprofile(send_in_child)
os.fork()
sys.setprofile(None)
report_child()
"""
    done = run_program(tmp_path, source)

    assert (done.returncode, done.stdout) == (0, f"-{number}\n" * 2)
    assert "2 spans" in done.stderr
    assert "terminated" not in done.stderr


def test_change_of_the_handler_is_not_mistaken_for_sigterm(tmp_path):
    source = """
def check():  # a new child checks immediately
    os.fork() or libc._exit(0)
    print(os.wait()[1])
    signal.signal(15, signal.SIG_DFL)

faulthandler.unregister(15)
faulthandler.register(15, chain=True)
check()
libc.signal.restype = ctypes.c_void_p
libc.signal(15, ctypes.c_void_p(libc.signal(15, None)))
check()
signal.siginterrupt(15, False)
check()
signal.signal(15, lambda *_: None)
signal.raise_signal(15)
signal.signal(15, signal.SIG_DFL)
check()
"""
    done = run_program(tmp_path, source)

    assert (done.returncode, done.stdout) == (0, "0\n" * 4)


def test_change_of_the_handler_does_not_call_faulthandler(tmp_path):
    # It drops a signal that arrives inside its functions, which a test cannot time.
    source = """
import sys
modules = set()
sys.setprofile(lambda _, event, f: event == "c_call" and modules.add(f.__module__))
signal.signal(15, signal.signal(15, print))
sys.setprofile(None)
print("_signal" in modules, "faulthandler" in modules)
"""
    assert run_program(tmp_path, source).stdout == "True False\n"


def test_faulthandler_of_the_program_dumps_and_keeps_the_previous_action(tmp_path):
    source = """
def check(chain):
    faulthandler.register(15, all_threads=False, chain=chain)
    signal.raise_signal(15)
    os.fork() or libc._exit(0)  # a new child checks immediately
    print(os.wait()[1])
    faulthandler.unregister(15)

check(chain=False)
libc.signal(15, ctypes.c_void_p(signal.SIG_IGN))
check(chain=True)
signal.signal(15, lambda *_: print("handled"))
check(chain=True)
"""
    done = run_program(tmp_path, source)

    assert (done.returncode, done.stdout) == (0, "0\n0\nhandled\n0\n")
    assert done.stderr.count(" in check\n") == 3


def test_threads_of_the_tracer_leave_blocked_signals_pending(tmp_path):
    source = """
if os.fork():
    os.wait()
span("starts the threads").end()
numbers = [signal.SIGTERM, signal.SIGINT, signal.SIGALRM]
assert not signal.pthread_sigmask(signal.SIG_BLOCK, numbers)
for number in numbers:
    for task in os.listdir("/proc/self/task"):
        mask = open(f"/proc/self/task/{task}/status").read().split("SigBlk:")[1].split()[0]
        assert int(mask, 16) & 1 << (number - 1)
    os.kill(os.getpid(), number)
    print(signal.sigtimedwait([number], 0).si_signo)
"""
    done = run_program(tmp_path, source)

    assert (done.returncode, done.stdout) == (0, "15\n2\n14\n" * 2)


def test_greenlets_of_the_tracer_do_not_block_signals(tmp_path):
    source = """
from gevent import monkey; monkey.patch_all()
threading.Thread(name="zerostate-encode").start()
print(signal.pthread_sigmask(signal.SIG_BLOCK, []))
"""
    assert run_program(tmp_path, source).stdout == "set()\n"


def test_sigterm_stays_fatal_if_its_action_and_mask_change_during_the_flush(tmp_path):
    source = """
from zerostate.telemetry import TelemetryHandle
def shutdown(*_):
    libc.signal(15, ctypes.c_void_p(signal.SIG_IGN))
    signal.pthread_sigmask(signal.SIG_BLOCK, [15])
TelemetryHandle.shutdown = shutdown
signal.raise_signal(15)
"""
    assert run_program(tmp_path, source).returncode == -15


def test_watcher_ends_before_finalization(tmp_path):
    source = """
import atexit, sys
from zerostate.telemetry.runtime.native import OTHER_THREADS
(watcher,) = OTHER_THREADS
sys.setswitchinterval(60)  # a thread that is ending keeps the GIL
atexit._run_exitfuncs()
print(watcher in sys._current_frames())
"""
    assert run_program(tmp_path, source).stdout == "False\n"


@pytest.mark.parametrize(("action", "code"), [("SIG_DFL", -15), ("SIG_IGN", 0)])
def test_sigterm_after_finalization_has_the_action_of_the_program(
    action, code, tmp_path
):
    source = f"""
signal.signal(15, signal.{action})
libc["__cxa_atexit"](libc["raise"], ctypes.c_void_p(15), None)
"""
    assert run_program(tmp_path, source).returncode == code
