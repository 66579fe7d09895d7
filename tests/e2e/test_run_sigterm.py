"""SIGTERM ends a traced process, whichever thread receives it and whenever it arrives."""

import re

import pytest

from e2e.test_run_transparency import SPAN, needs_linux, run

pytestmark = [pytest.mark.e2e, needs_linux]

PRELUDE = f"""{SPAN}
import ctypes, faulthandler, os, signal, threading
libc = ctypes.CDLL(None)
signal.alarm(60)  # ends a process that has survived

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
}


@pytest.mark.parametrize("name", BLOCKED_PROGRAMS)
def test_sigterm_ends_a_process_whose_main_thread_is_blocked(name, tmp_path):
    done = run(tmp_path, {"job.py": PRELUDE + BLOCKED_PROGRAMS[name]})

    assert done.returncode == -15
    assert re.search(r"blocked .*terminated by SIGTERM", done.stderr)


def test_sigterm_during_fork_ends_only_the_child(tmp_path):
    source = """
import functools, operator
python = ctypes.pythonapi
send = functools.partial(python["raise"], 15)
span("parent").end()
# The steps of `os.fork`. Between those of one `map`, Python runs no signal handler.
for steps in ([send, python.PyOS_AfterFork_Child], [send]):
    python.PyOS_BeforeFork()
    if not python.fork():
        list(map(operator.call, steps))
        libc._exit(0)
    python.PyOS_AfterFork_Parent()
    print(os.waitstatus_to_exitcode(os.wait()[1]))
"""
    done = run(tmp_path, {"job.py": PRELUDE + source})

    assert (done.returncode, done.stdout) == (0, "-15\n-15\n")
    assert "2 spans" in done.stderr
    assert "SIGTERM" not in done.stderr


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
    done = run(tmp_path, {"job.py": PRELUDE + source})

    assert (done.returncode, done.stdout) == (0, "0\n" * 4)
