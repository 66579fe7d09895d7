"""What a failed command says and which exit code it ends with."""

import sys
from dataclasses import dataclass
from typing import Final

from zerostate._base.control_characters import escape
from zerostate.cli.extras import MISSING_PACKAGE
from zerostate.errors import ProcessError, UnsupportedPlatformError, ZeroStateError

EXIT_OK: Final = 0
"""The command did what it was asked to do."""

EXIT_TASK: Final = 1
"""The task failed: it trapped, ran out of a limit, lost a peer …"""

EXIT_INPUT: Final = 2
"""Bad usage, or a file or id that the user named cannot be used."""

EXIT_ENVIRONMENT: Final = 3
"""The machine: a port in use, something missing, another operating system."""

EXIT_CONTRADICTED: Final = 4
"""What was to be verified is wrong."""

EXIT_UNDECIDED: Final = 5
"""What was to be verified can be neither confirmed nor contradicted here."""

EXIT_UNPAID: Final = 6
"""What was to be verified is right, but nothing proves that it was paid."""

EXIT_FORGED: Final = 7
"""Evidence that is none, or is not signed by whom it says."""

EXIT_CONFLICTING: Final = 8
"""Two pieces of evidence, both rightly signed, that cannot both be true."""

EXIT_INTERRUPTED: Final = 130
"""Ctrl-C before the command was done (128 + SIGINT, as shells count)."""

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
"""Exit code of each error code; whatever is not here is a failed task."""

_HINTS: Final = {
    "input_file": "check the path, its permissions and the size of the file",
    "trace_file": "zerostate trace import --help lists the formats",
    "invalid_module": "a task is a WebAssembly module that exports _start or the function "
    "named in its manifest; examples/tasks/ has examples with their sources",
    "trap": "the module crashed; what it printed and the trace may say why",
    "exit_code": "the module itself ended with this exit code; what it printed may say why. "
    "It can open files only with --file or --output-dir",
    "out_of_fuel": "the module used up its fuel; does it loop forever?",
    "deadline": "if the module was running, check for an endless loop; if it was still "
    "compiling, try a smaller module, another executor, or a larger compile_timeout_s",
    "peer_lost": "a peer's process ended during the task; submit the task again. The trace "
    "has what that peer had sent, and shows the rest as a missing parent",
    "process": "run again with -v to see the logs of the processes",
    "node_not_running": "start it with: zerostate node run --config FILE; --node takes "
    "its data directory, control socket or settings file",
    "guild_not_found": "zerostate guild list shows the guilds that the node knows",
    "guild_not_formed": "does zerostate node peers show a connected peer? If not, it may be "
    "banned (zerostate node unban), or bootstrap names none. If so, do its capabilities "
    "include what the guild requires? --wait gives peers more time to join",
    "guild_full": "create a guild of your own, or wait until a member leaves; zerostate "
    "guild show lists the members and when the guild ends",
    "no_executor": "the reasons are above. If an executor has no room, try again later; if "
    "it is too expensive, raise the price in the manifest, whose max_total must pay for all of "
    "limits.fuel; if none has the capability, "
    "connect to a peer that does",
    "unpaid_tasks": "this node owes the executor for earlier tasks, and cannot pay if it "
    "has lost their receipts: use another executor, or ask this one's operator, whose "
    "/health names the debtors under payments.unpaid",
    "peer_unreachable": "is that peer running at that address, and does a firewall block "
    "it? One that cannot listen is reached through a relay (docs/network.md: Relays)",
    "relay_refused": "the relay is full, or no longer holds a place for the peer; a peer "
    "can list several relays in its settings",
    "peer_denied": "check allow and deny in the node's settings; zerostate node peers "
    "lists the bans, and zerostate node unban lifts one",
    "task_not_found": "a node remembers the last thousand tasks submitted to it, even after "
    "a restart",
    "executor_busy": "--queue gives the task more time to wait for a free executor; more "
    "executors, or more workers in their settings, make the queue shorter",
    "task_ended": "zerostate task result ID shows what came of it",
    "task_interrupted": "submit the task again, or ask for this one later: if its executor "
    "has finished it and comes back, it is paid and its result is kept",
    "channel_not_found": "zerostate channel list shows the node's channels",
    "chain_unreachable": "is the blockchain's node running at that address (chain.url in "
    "the node's settings, or --chain)?",
    "insufficient_gas": "send some to the node's account; zerostate key show prints its "
    "address",
    "query": "is the stack running (zerostate up), and is this the address that it printed?",
    "trace_incomplete": "the task itself did not fail; the tree and the page show the spans "
    "that arrived. Is the disk with the data directory full?",
    "output": "the task is not to blame; name another path, or check permissions and free space",
    "trace_not_found": "is the id right, and is this the stack that received the trace? "
    "Its page lists what it has",
    "unsupported_platform": "the telemetry library works here: "
    "from zerostate import init_tracer",
    "internal": "this is a bug in zerostate; please report it with the output of -v",
}


@dataclass(frozen=True, slots=True)
class Failure:
    """Why a command did not end well."""

    code: str
    """One of `zerostate.errors.ERROR_CODES`, or ``interrupted``, ``terminated`` or
    ``missing_package``."""

    message: str
    """One line for people."""

    specific_hint: str | None = None
    """The error's own hint, which replaces the hint for its code."""

    @property
    def exit_code(self) -> int:
        """What the process ends with."""
        return EXIT_CODES.get(self.code, EXIT_TASK)

    @property
    def hint(self) -> str | None:
        """What the user can do about it, if that can be said."""
        return self.specific_hint or _HINTS.get(self.code)

    def as_json(self) -> dict[str, str]:
        """Return the failure as ``--json`` shows it."""
        hint = {"hint": self.specific_hint} if self.specific_hint else {}
        return {"code": self.code, "message": self.message, **hint}

    def lines(self) -> list[str]:
        """Return the one or two lines that standard error gets."""
        lines = [f"error: {one_line(self.message)}"]
        return [*lines, f"hint: {one_line(self.hint)}"] if self.hint else lines


class ReportedError(ProcessError):
    """A process of ours reported an error over its ready line or control socket.

    Attributes:
        reported: The error's code, message and hint, as that process gave them.
    """

    def __init__(self, code: str, message: str, hint: object = None) -> None:
        super().__init__(message)
        self.reported = Failure(code, message, hint if isinstance(hint, str) else None)


def failure_of(error: ZeroStateError) -> Failure:
    """Return what to say about `error`."""
    if isinstance(error, ReportedError):
        return error.reported
    return Failure(error.code, str(error) or type(error).__name__, error.hint)


def require_linux(platform: str = sys.platform) -> None:
    """Refuse to continue anywhere but on Linux.

    Raises:
        UnsupportedPlatformError: `platform` (as ``sys.platform``) is not Linux.
    """
    if platform != "linux":
        raise UnsupportedPlatformError(
            f"peers and tracing stack run on Linux only; this is {platform}"
        )


_MAX_LINE_CHARS: Final = 1000


def one_line(text: str) -> str:
    """Return `text` on one line, safe for a terminal and of bounded length.

    Control characters (a terminal obeys some of them) come out as escapes: messages,
    span names and attributes may have been written by strangers.
    """
    shown = escape(text[: _MAX_LINE_CHARS + 1])
    if len(shown) > _MAX_LINE_CHARS:
        return shown[: _MAX_LINE_CHARS - 1] + "…"
    return shown
