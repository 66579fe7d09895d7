"""A stack that receives SIGKILL at a chosen write to its incident database."""

import os
import signal
from itertools import count

from zerostate.stack.__main__ import main as stack_main
from zerostate.stack.derived.database import Database

FATAL_WRITE_VARIABLE = "FATAL_WRITE"


def main():
    write, numbers = Database.write, count(1)

    def write_and_die(database, statement, rows):
        rows = list(rows)
        write(database, statement, rows)
        if rows and next(numbers) == int(os.environ[FATAL_WRITE_VARIABLE]):
            os.kill(os.getpid(), signal.SIGKILL)

    Database.write = write_and_die
    return stack_main()
