"""Exit codes and error messages for failed commands."""

from typing import Final

from zerostate._base.control_characters import escape
from zerostate._base.failures import Failure
from zerostate.cli.extras import MISSING_PACKAGE

EXIT_OK: Final = 0

EXIT_TASK: Final = 1
"""The task failed, for example by trapping, exceeding a limit or losing a peer."""

EXIT_INPUT: Final = 2
"""Usage error, or an invalid file or id."""

EXIT_ENVIRONMENT: Final = 3
"""Environment error, such as a port in use, a missing package or an unsupported OS."""

EXIT_CONTRADICTED: Final = 4
"""Verification found a contradiction."""

EXIT_UNDECIDED: Final = 5
"""Verification was inconclusive."""

EXIT_UNPAID: Final = 6
"""The evidence is valid but does not prove payment."""

EXIT_FORGED: Final = 7
"""The evidence is malformed or has an invalid signature."""

EXIT_CONFLICTING: Final = 8
"""Two validly signed pieces of evidence contradict each other."""

EXIT_INTERRUPTED: Final = 130
"""Ctrl-C (128 + SIGINT)."""

EXIT_TERMINATED: Final = 143
"""SIGTERM (128 + SIGTERM)."""

EXIT_CODES: Final = {
    "input_file": EXIT_INPUT,
    "trace_file": EXIT_INPUT,
    "invalid_module": EXIT_INPUT,
    "manifest": EXIT_INPUT,
    "config": EXIT_INPUT,
    "invalid_query": EXIT_INPUT,
    "query_syntax": EXIT_INPUT,
    "trace_not_found": EXIT_INPUT,
    "guild_not_found": EXIT_INPUT,
    "task_not_found": EXIT_INPUT,
    "task_ended": EXIT_INPUT,
    "channel_not_found": EXIT_INPUT,
    "unsupported_platform": EXIT_ENVIRONMENT,
    MISSING_PACKAGE: EXIT_ENVIRONMENT,
    "port_in_use": EXIT_ENVIRONMENT,
    "process": EXIT_ENVIRONMENT,
    "node_not_running": EXIT_ENVIRONMENT,
    "query": EXIT_ENVIRONMENT,
    "trace_incomplete": EXIT_ENVIRONMENT,
    "output": EXIT_ENVIRONMENT,
    "chain": EXIT_ENVIRONMENT,
    "chain_unreachable": EXIT_ENVIRONMENT,
    "store": EXIT_ENVIRONMENT,
    "store_locked": EXIT_ENVIRONMENT,
    "store_unavailable": EXIT_ENVIRONMENT,
    "store_corrupt": EXIT_ENVIRONMENT,
    "interrupted": EXIT_INTERRUPTED,
    "terminated": EXIT_TERMINATED,
}
"""Exit codes by error code. Other errors exit with `EXIT_TASK`."""


def exit_code_of(failure: Failure) -> int:
    return EXIT_CODES.get(failure.code, EXIT_TASK)


def failure_lines(failure: Failure) -> list[str]:
    lines = [f"error: {one_line(failure.message)}"]
    return [*lines, f"hint: {one_line(failure.hint)}"] if failure.hint else lines


_MAX_LINE_CHARS: Final = 1000


def one_line(text: str) -> str:
    """Escape control characters in `text` and truncate it, for display on one line.

    Messages, span names and attributes are untrusted and may contain terminal escape
    sequences.
    """
    escaped = escape(text[: _MAX_LINE_CHARS + 1])
    if len(escaped) > _MAX_LINE_CHARS:
        return escaped[: _MAX_LINE_CHARS - 1] + "…"
    return escaped
