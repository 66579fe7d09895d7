"""Worker sandbox restrictions and the confinement report."""

import os
import platform
import select
import signal
import socket
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from kit.execution.parents import parent_of
from zerostate.execution import seccomp
from zerostate.execution.confinement_report import confinement_report
from zerostate.execution.fork_server import ForkServer

FILTERED = pytest.mark.skipif(
    platform.machine() != seccomp.ARCHITECTURE, reason="no filter for this machine"
)


@pytest.fixture
def runner(own_runner):
    return own_runner


@FILTERED
def test_report_shows_all_restrictions_in_force():
    measures = confinement_report()

    assert [measure for measure in measures if not measure.is_in_force] == []
    assert {measure.name for measure in measures} == {
        "system call filter",
        "cannot open a file",
        "cannot create a socket",
        "cannot start a process",
        "cannot run a program",
        "cannot signal another process",
        "limit on open files",
        "limit on memory",
        "limit on file size",
        "limit on CPU time",
        "limit on core file",
        "empty environment",
    }


SPIN = """
import sys
from zerostate.execution.confinement import allow_cpu_s, confine
confine(int(sys.argv[1]))
allow_cpu_s(0.1)
while True:
    pass
"""


def test_kernel_kills_process_over_cpu_limit():
    ended = subprocess.run(
        [sys.executable, "-I", "-c", SPIN, str(os.getpid())],
        env={},
        timeout=30,
        check=False,
    )

    assert ended.returncode == -signal.SIGXCPU


@FILTERED
@pytest.mark.parametrize("role", ["run", "compile"])
def test_both_worker_roles_have_seccomp_filter(role):
    source, to_worker = os.pipe()
    from_worker, sink = os.pipe()
    with (
        closing(ForkServer()) as server,
        server.fork(role, (source, sink, 2)) as control,
    ):
        os.close(source)
        os.close(sink)
        pid = int(control.recv(64))
        os.read(from_worker, 8)
        proc = Path(f"/proc/{pid}")
        status = proc.joinpath("status").read_text()
        files = {fd.name for fd in proc.joinpath("fd").iterdir()}
        server_threads = list(Path(f"/proc/{parent_of(pid)}/task").iterdir())
        os.close(to_worker)
        pidfd = os.pidfd_open(pid)
        select.select([pidfd], [], [], 30)
        os.close(pidfd)
        os.close(from_worker)
        control.shutdown(socket.SHUT_WR)
        exit_code, cpu_ns = map(int, control.recv(64).split())

    assert "Seccomp:\t2\n" in status
    assert "NoNewPrivs:\t1\n" in status
    assert exit_code == 0
    assert cpu_ns > 0
    # The standard streams and one duplicate; nothing is inherited from the fork server.
    assert files == {"0", "1", "2", "3"}
    # Forking a multithreaded process is unsafe.
    assert len(server_threads) == 1


PROBE_SCRIPT = """
import errno, os, sys, threading
from zerostate.execution.confinement import confine
from zerostate.execution import seccomp
import ctypes, resource, socket
confine(int(sys.argv[1]))
libc = ctypes.CDLL(None, use_errno=True)
assert seccomp.install() == ""

def call(number, *arguments):
    ctypes.set_errno(0)
    result = libc.syscall(number, *arguments)
    return errno.errorcode.get(ctypes.get_errno()) if result < 0 else "done"

SHARED = {shared}
for name, number in SHARED.items():
    print(name, call(number, 0, 0, 0, 0, 0, 0))
print("limits of another process", call(302, 1, 7, 0, 0))
print("own limits", call(302, 0, 7, 0, 0))
thread = threading.Thread(target=lambda: print("thread", "done"))
thread.start()
thread.join()
print("memory", "done" if len(bytearray(50_000_000)) else "")
"""
FORBIDDEN = {
    "open": 2,
    "stat": 4,
    "socket": 41,
    "connect": 42,
    "fork": 57,
    "vfork": 58,
    "execve": 59,
    "kill": 62,
    "rename": 82,
    "unlink": 87,
    "ptrace": 101,
    "mount": 165,
    "openat": 257,
    "unshare": 272,
    "perf_event_open": 298,
    "process_vm_readv": 310,
    "memfd_create": 319,
    "bpf": 321,
    "execveat": 322,
    "io_uring_setup": 425,
    "pidfd_open": 434,
    "openat2": 437,
}


@FILTERED
def test_forbidden_syscalls_fail_with_eperm_without_killing_process():
    script = PROBE_SCRIPT.replace("{shared}", repr(FORBIDDEN))

    process = subprocess.run(
        [sys.executable, "-I", "-c", script, str(os.getpid())],
        capture_output=True,
        text=True,
        env={},
        check=False,
    )

    results = dict(line.rsplit(" ", 1) for line in process.stdout.splitlines())
    assert results == {
        **dict.fromkeys(FORBIDDEN, "EPERM"),
        "limits of another process": "EPERM",
        "own limits": "done",
        "thread": "done",
        "memory": "done",
    }, process.stderr


def test_filter_reports_unsupported_architecture(monkeypatch):
    monkeypatch.setattr(platform, "machine", lambda: "riscv64")

    assert seccomp.install() == "no filter for riscv64, only for x86_64"


async def test_runner_reports_seccomp_status(runner):
    expected = "" if platform.machine() == seccomp.ARCHITECTURE else "no filter"

    assert runner.unfiltered.startswith(expected)
    assert bool(runner.unfiltered) == bool(expected)
