"""The entry point wrapper for server processes: stack, node and blockchain.

The parent process reads JSON lines from standard output: ``{"event": "ready", "pid",
...}`` once the server accepts requests, and ``{"event": "failed", "error": {"code",
"message"}}`` if it cannot start or continue. The code lets the parent react, for
example by choosing another port. The error may also have a ``hint``.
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
    """Run a server until it exits, and return the exit code.

    Args:
        serve: Calls `report_ready`, and returns on shutdown.
        log: Writes a human-readable error to standard error.
        reports_failure: Whether to write the ``failed`` event to standard output.
        failed_exit_code: The exit code after a `ZeroStateError`.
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
    """Write the ``ready`` event, with `facts` such as the listening addresses."""
    _write("ready", {"pid": os.getpid(), **facts})


def _write(event: str, fields: Mapping[str, object]) -> None:
    sys.stdout.write(json.dumps({"event": event, **fields}) + "\n")
    sys.stdout.flush()
