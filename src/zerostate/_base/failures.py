"""Failures as processes report them to each other, and the remedy for each error code."""

from dataclasses import dataclass
from typing import Final

from zerostate.errors import ProcessError, ZeroStateError

_HINTS: Final = {
    "input_file": "check the file's path, permissions and size",
    "trace_file": "run 'zerostate trace import --help' for the supported formats",
    "invalid_module": "a task is a WebAssembly module that exports _start or the function "
    "named in its manifest; see examples/tasks/",
    "trap": "the module crashed; check its output",
    "exit_code": "the module returned this exit code; check its output. File access "
    "requires input files or an output directory ('zerostate task submit --file', "
    "'zerostate task submit --output-dir')",
    "out_of_fuel": "the module ran out of fuel; check for an infinite loop",
    "deadline": "if the module was running, check for an infinite loop; if it was still "
    "compiling, try a smaller module, another executor, or a larger compile_timeout_s",
    "peer_lost": "a peer exited during the task; resubmit the task",
    "process": "rerun with -v to see the process logs",
    "node_not_running": "start the node with 'zerostate node run'; --node "
    "takes its data directory, control socket or settings file",
    "guild_not_found": "run 'zerostate guild list' to see the node's guilds",
    "guild_not_formed": "run 'zerostate node peers' to check the connections. If a peer is "
    "missing, check the bootstrap setting and the bans (zerostate node unban); otherwise "
    "check that it has the required capabilities, or wait longer "
    "('zerostate task submit --queue', 'zerostate guild create --wait')",
    "guild_full": "create a new guild or wait until a member leaves; 'zerostate guild "
    "show' lists the members and the expiry time",
    "no_executor": "see the reasons above. If executors are at capacity, try again later; "
    "if they are too expensive, raise the manifest's price (max_total must cover all of "
    "limits.fuel); if none has the capability, connect to a peer that does",
    "unpaid_tasks": "this node owes the executor for earlier tasks, and cannot pay if it "
    "has lost their receipts; use another executor, or contact the operator (the "
    "executor's /health lists debtors under payments.unpaid)",
    "peer_unreachable": "check that the peer is running at that address and not blocked "
    "by a firewall; a peer that cannot listen needs a relay (see 'Run peers' in the manual)",
    "relay_refused": "the relay is full or the peer's reservation has expired; a peer "
    "can list several relays in its settings",
    "peer_denied": "check group, allow and deny in the node's settings; 'zerostate node peers' "
    "lists bans, and 'zerostate node unban' lifts one",
    "not_reproduced": "add an executor; see 'Verification' in the manual",
    "task_not_found": "a node deletes tasks beyond its evidence_max_age_s or evidence_max_bytes",
    "executor_busy": "wait longer for a free executor ('zerostate task submit --queue'), "
    "or add executors or workers",
    "spot_check": "add an executor; see 'Verification' in the manual",
    "spot_check_dispute": "add a third executor to decide, or check on this node "
    "('zerostate task submit --spot-check-by local')",
    "task_ended": "run 'zerostate task result ID' to see the outcome",
    "task_interrupted": "resubmit the task or check it again later: if its executor "
    "finished it and reconnects, the task is paid and its result is stored",
    "channel_not_found": "run 'zerostate channel list' to see the node's channels",
    "chain_unreachable": "check that the blockchain node is running at that address "
    "(chain.url in the node's settings, or 'zerostate trace verify --chain')",
    "insufficient_gas": "fund the node's account; 'zerostate key show' prints its address",
    "query": "check that the stack is running (zerostate up) and that the URL is the one "
    "it printed",
    "trace_incomplete": "the task succeeded, but some spans are missing from its trace; "
    "check that the data directory's disk is not full",
    "output": "only writing the output failed; choose another path, or check permissions "
    "and free space",
    "trace_not_found": "check the id and that this stack received the trace; "
    "'zerostate trace find' lists stored traces",
    "unsupported_platform": "the tracing library, 'zerostate run' and 'zerostate up' "
    "do support this system",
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
    def hint(self) -> str | None:
        return self.specific_hint or _HINTS.get(self.code)

    def as_json(self) -> dict[str, str]:
        hint = {"hint": self.specific_hint} if self.specific_hint else {}
        return {"code": self.code, "message": self.message, **hint}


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
