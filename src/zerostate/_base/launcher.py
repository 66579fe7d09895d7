"""Runs a server as the work of its process: a stack, a node or a blockchain.

The program that started the process reads lines of JSON on its standard output:
``{"event": "ready", "pid", ...}`` once the server can be used, and ``{"event": "failed",
"error": {"code", "message"}}`` if it cannot start or continue. The code shows what that
program can do about it, such as choosing another port. The error may also have a ``hint``.
"""

import json
import os
import sys
from collections.abc import Callable, Mapping

from zerostate._base.control_characters import escape_default_logs
from zerostate.errors import ZeroStateError


def launch(
    serve: Callable[[], None],
    *,
    log: Callable[[ZeroStateError], object],
    reports_failure: bool = True,
    failed_exit_code: int = 1,
) -> int:
    """Run a server until it ends, and return the exit code.

    Args:
        serve: Calls `report_ready`, and returns after the signal to end.
        log: Writes an error of ours for people, to standard error.
        reports_failure: Whether standard output gets the line about a failure.
        failed_exit_code: The exit code after such an error.
    """
    escape_default_logs()
    try:
        serve()
    except ZeroStateError as error:
        log(error)
        if reports_failure:
            fields = {"code": error.code, "message": str(error)}
            hint = {"hint": error.hint} if error.hint else {}
            _write("failed", {"error": fields | hint})
        return failed_exit_code
    return 0


def report_ready(facts: Mapping[str, object]) -> None:
    """Report that the server can be used; `facts` say where."""
    _write("ready", {"pid": os.getpid(), **facts})


def _write(event: str, fields: Mapping[str, object]) -> None:
    sys.stdout.write(json.dumps({"event": event, **fields}) + "\n")
    sys.stdout.flush()
