"""Exit codes, error messages and hints for failed commands."""

import sys
from dataclasses import dataclass
from typing import Final

from zerostate._base.control_characters import escape
from zerostate.cli.extras import MISSING_PACKAGE
from zerostate.errors import ProcessError, UnsupportedPlatformError, ZeroStateError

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

_HINTS: Final = {
    "input_file": "check the file's path, permissions and size",
    "trace_file": "run 'zerostate trace import --help' for the supported formats",
    "invalid_module": "a task is a WebAssembly module that exports _start or the function "
    "named in its manifest; see examples/tasks/",
    "trap": "the module crashed; check its output and the trace",
    "exit_code": "the module returned this exit code; check its output. File access "
    "requires --file or --output-dir",
    "out_of_fuel": "the module ran out of fuel; check for an infinite loop",
    "deadline": "if the module was running, check for an infinite loop; if it was still "
    "compiling, try a smaller module, another executor, or a larger compile_timeout_s",
    "peer_lost": "a peer exited during the task; resubmit the task. Its trace shows "
    "where it stopped",
    "process": "rerun with -v to see the process logs",
    "node_not_running": "start the node with 'zerostate node run'; --node "
    "takes its data directory, control socket or settings file",
    "guild_not_found": "run 'zerostate guild list' to see the node's guilds",
    "guild_not_formed": "run 'zerostate node peers' to check the connections. If a peer is "
    "missing, check the bootstrap setting and the bans (zerostate node unban); otherwise "
    "check that it has the required capabilities, or increase --wait",
    "guild_full": "create a new guild or wait until a member leaves; 'zerostate guild "
    "show' lists the members and the expiry time",
    "no_executor": "see the reasons above. If executors are at capacity, try again later; "
    "if they are too expensive, raise the manifest's price (max_total must cover all of "
    "limits.fuel); if none has the capability, connect to a peer that does",
    "unpaid_tasks": "this node owes the executor for earlier tasks, and cannot pay if it "
    "has lost their receipts; use another executor, or contact the operator (the "
    "executor's /health lists debtors under payments.unpaid)",
    "peer_unreachable": "check that the peer is running at that address and not blocked "
    "by a firewall; a peer that cannot listen needs a relay (docs/guides/network.md: Relays)",
    "relay_refused": "the relay is full or the peer's reservation has expired; a peer "
    "can list several relays in its settings",
    "peer_denied": "check group, allow and deny in the node's settings; 'zerostate node peers' "
    "lists bans, and 'zerostate node unban' lifts one",
    "task_not_found": "a node retains only its 1,000 most recent tasks, across restarts",
    "executor_busy": "increase --queue to wait longer for a free executor, or add "
    "executors or workers",
    "spot_check": "add an executor; see docs/guides/jobs.md: Spot checks",
    "spot_check_dispute": "add a third executor to decide, or use --spot-check-by local",
    "task_ended": "run 'zerostate task result ID' to see the outcome",
    "task_interrupted": "resubmit the task or check it again later: if its executor "
    "finished it and reconnects, the task is paid and its result is stored",
    "channel_not_found": "run 'zerostate channel list' to see the node's channels",
    "chain_unreachable": "check that the blockchain node is running at that address "
    "(chain.url in the node's settings, or --chain)",
    "insufficient_gas": "fund the node's account; 'zerostate key show' prints its address",
    "query": "check that the stack is running (zerostate up) and that the URL is the one "
    "it printed",
    "trace_incomplete": "the task succeeded, but some spans are missing from its trace; "
    "check that the data directory's disk is not full",
    "output": "only writing the output failed; choose another path, or check permissions "
    "and free space",
    "trace_not_found": "check the id and that this stack received the trace; "
    "'zerostate trace find' lists stored traces",
    "unsupported_platform": "the telemetry library does support this platform: "
    "from zerostate import init_tracer",
    "internal": "this is a bug in zerostate; please report it with the output of -v",
}


@dataclass(frozen=True, slots=True)
class Failure:
    code: str
    """One of `zerostate.errors.ERROR_CODES`, or ``interrupted``, ``terminated`` or
    ``missing_package``."""

    message: str

    specific_hint: str | None = None
    """The error's own hint, which replaces the hint for its code."""

    @property
    def exit_code(self) -> int:
        return EXIT_CODES.get(self.code, EXIT_TASK)

    @property
    def hint(self) -> str | None:
        return self.specific_hint or _HINTS.get(self.code)

    def as_json(self) -> dict[str, str]:
        hint = {"hint": self.specific_hint} if self.specific_hint else {}
        return {"code": self.code, "message": self.message, **hint}

    def lines(self) -> list[str]:
        lines = [f"error: {one_line(self.message)}"]
        return [*lines, f"hint: {one_line(self.hint)}"] if self.hint else lines


class ReportedError(ProcessError):
    """Error that another process reported through its ready line or control socket.

    Attributes:
        reported: The original code, message and hint.
    """

    def __init__(self, code: str, message: str, hint: object = None) -> None:
        super().__init__(message)
        self.reported = Failure(code, message, hint if isinstance(hint, str) else None)


def failure_of(error: ZeroStateError) -> Failure:
    if isinstance(error, ReportedError):
        return error.reported
    return Failure(error.code, str(error) or type(error).__name__, error.hint)


def require_linux(platform: str = sys.platform) -> None:
    if platform != "linux":
        raise UnsupportedPlatformError(
            f"peers and the tracing stack require Linux; this platform is {platform}"
        )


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
