"""A node as the work of its process: until a signal ends it."""

import ctypes
import gc
import os
import signal
from collections.abc import Callable
from pathlib import Path
from typing import Final

import trio

from zerostate.errors import ZeroStateError
from zerostate.node import app
from zerostate.node.config import NodeConfig
from zerostate.node.signals import cancel_on_signal
from zerostate.p2p.logs import quiet_libp2p_logs
from zerostate.telemetry.logs import configure_stdlib_logs
from zerostate.telemetry.sanitising import build_sanitiser
from zerostate.telemetry.spans import first_failure

GC_THRESHOLD: Final = 700
"""New objects between two garbage collections of a running node: Python's own default.
Commands start with a higher one, but a node's garbage may hold the output of tasks."""

_PR_SET_PDEATHSIG: Final = 1
"""prctl(2): the signal to get when the parent dies."""


def run_until_signalled(
    path: Path,
    on_ready: Callable[[NodeConfig, app.Ready], None],
    *,
    parent_pid: int,
    verbose: bool,
) -> None:
    """Run one peer until SIGTERM or SIGINT; must be called in the main thread.

    Log lines have the `service_name` of its settings. Further signals change nothing,
    not even after the return: the process is then to end by itself, and is gone in any
    case `zerostate.node.signals.DRAIN_S` after the first.

    Args:
        path: The file with its settings.
        on_ready: Called once it can be used; must be quick.
        parent_pid: See `die_with_parent`.
        verbose: Whether the network library logs, too.

    Raises:
        ConfigError: The settings cannot be used; carries every problem.
        ZeroStateError: It cannot start, or cannot continue.
    """
    config = NodeConfig.load(path)
    configure_stdlib_logs(service=config.service_name, sanitise=build_sanitiser())
    if not verbose:
        quiet_libp2p_logs()
    if config.die_with_parent:
        die_with_parent(parent_pid)
    try:
        trio.run(_run, config, on_ready)
    except BaseExceptionGroup as group:
        failure = first_failure(group)
        if isinstance(failure, ZeroStateError):
            raise failure from None
        raise


def die_with_parent(parent_pid: int) -> None:
    """End this process, by SIGTERM, when the one that started it ends (Linux).

    Args:
        parent_pid: The parent as it was at this process's start.

    Raises:
        SystemExit: The parent has ended already.
    """
    ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
    if os.getppid() != parent_pid:
        # The parent died before the line above; nobody would notify us any more.
        raise SystemExit(1)


def ready_facts(config: NodeConfig, ready: app.Ready) -> dict[str, object]:
    """Return what others need to know of a node that can be used, as JSON."""
    return {
        "pid": os.getpid(),
        "peer_id": ready.peers.peer_id,
        "addresses": list(ready.peers.addresses),
        "control": str(config.control_socket),
        "ops": ready.ops_url,
    }


async def _run(
    config: NodeConfig, on_ready: Callable[[NodeConfig, app.Ready], None]
) -> None:
    async def report_ready(ready: app.Ready) -> None:
        # What was loaded stays, and need not be looked through again and again.
        gc.freeze()
        gc.set_threshold(GC_THRESHOLD)
        on_ready(config, ready)

    with trio.CancelScope() as scope, cancel_on_signal(scope):
        await app.run(config, report_ready)
