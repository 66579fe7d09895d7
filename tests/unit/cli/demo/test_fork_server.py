"""Cleanup of cancelled children by the fork server."""

import os
from contextlib import ExitStack

from zerostate.cli.demo.fork_server import run_fork_server

PROGRAM = """
import fcntl, os, signal, sys

open(os.environ["GATE"]).close()

def main():
    with open(sys.argv[1], "a") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print("taken", flush=True)
        else:
            print("free", flush=True)
            signal.pause()
"""


def test_child_cancelled_during_preload_is_killed_before_next_fork(
    tmp_path, monkeypatch
):
    (tmp_path / "lock_holder.py").write_text(PROGRAM)
    monkeypatch.syspath_prepend(tmp_path)
    gate = tmp_path / "gate"
    os.mkfifo(gate)
    reader, writer = os.pipe()
    with (
        os.fdopen(reader) as stdout,
        ExitStack() as sockets,
        run_fork_server(["lock_holder"], {**os.environ, "GATE": str(gate)}) as server,
    ):

        def fork(lock, output):
            arguments = [str(tmp_path / lock)]
            return server.fork("lock_holder", arguments, stdout=output, stderr=2)

        fork("lock", 2).close()
        sockets.enter_context(fork("lock", writer))
        os.close(writer)
        # These forks give the first two children time to contend for the lock.
        for number in range(30):
            sockets.enter_context(fork(f"lock-{number}", 2))
        gate.open("w").close()
        assert stdout.readline() == "free\n"
