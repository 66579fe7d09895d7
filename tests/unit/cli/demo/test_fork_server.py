"""What a nursery forks, and what it must not leave running."""

import os
from contextlib import ExitStack

from zerostate.cli.demo.fork_server import nursery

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


def test_what_was_given_up_while_it_loaded_is_gone_before_the_next_starts(
    tmp_path, monkeypatch
):
    (tmp_path / "lock_holder.py").write_text(PROGRAM)
    monkeypatch.syspath_prepend(tmp_path)
    gate = tmp_path / "gate"
    os.mkfifo(gate)
    reader, writer = os.pipe()
    with (
        os.fdopen(reader) as said,
        ExitStack() as lines,
        nursery(["lock_holder"], {**os.environ, "GATE": str(gate)}) as forking,
    ):

        def fork(lock, output):
            arguments = [str(tmp_path / lock)]
            return forking.fork("lock_holder", arguments, stdout=output, stderr=2)

        fork("lock", 2).close()
        lines.enter_context(fork("lock", writer))
        os.close(writer)
        # While these are forked, the others have time to meet.
        for number in range(30):
            lines.enter_context(fork(f"lock-{number}", 2))
        gate.open("w").close()
        assert said.readline() == "free\n"
