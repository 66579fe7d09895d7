"""Process-level entry point that runs a node until it receives a signal."""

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
from zerostate.node.signals import Drain, cancel_on_signal
from zerostate.p2p.logs import quiet_libp2p_logs
from zerostate.telemetry.logs import configure_stdlib_logs
from zerostate.telemetry.sanitising import build_sanitiser
from zerostate.telemetry.spans import first_failure

GC_THRESHOLD: Final = 700
"""Garbage collection threshold of a running node: Python's default.

The CLI starts with a higher threshold, but a node's garbage may hold large task outputs.
"""

_PR_SET_PDEATHSIG: Final = 1
"""prctl(2) option that sets the signal delivered when the parent dies."""


def run_until_signalled(
    path: Path,
    on_ready: Callable[[NodeConfig, app.ReadyInfo], None],
    *,
    parent_pid: int,
    verbose: bool,
) -> None:
    """Run one peer until SIGTERM or SIGINT. Must be called in the main thread.

    Further signals are ignored, even after this returns. The caller should then exit;
    the process is killed `zerostate.node.signals.DRAIN_S` after the first signal in any
    case. With ``drain_timeout_s``, all this follows the drain; see `cancel_on_signal`.

    Args:
        path: Configuration file.
        on_ready: Called when the node is ready; must not block.
        parent_pid: See `die_with_parent`.
        verbose: Whether to enable libp2p logs.

    Raises:
        ConfigError: The settings are invalid. Lists all problems.
        ZeroStateError: The node failed to start or hit a fatal error.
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
    """Arrange for this process to receive SIGTERM when its parent exits (Linux only).

    Raises:
        SystemExit: `parent_pid`, the parent at startup, has already exited.
    """
    ctypes.CDLL(None, use_errno=True).prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)
    if os.getppid() != parent_pid:
        # The parent died before the prctl call, so no signal will arrive.
        raise SystemExit(1)


def ready_fields(config: NodeConfig, ready: app.ReadyInfo) -> dict[str, object]:
    return {
        "pid": os.getpid(),
        "peer_id": ready.peers.peer_id,
        "addresses": list(ready.peers.addresses),
        "control": str(config.control_socket),
        "ops": ready.ops_url,
    }


async def _run(
    config: NodeConfig, on_ready: Callable[[NodeConfig, app.ReadyInfo], None]
) -> None:
    async def report_ready(ready: app.ReadyInfo) -> None:
        # Objects created at startup are long-lived; exclude them from collections.
        gc.freeze()
        gc.set_threshold(GC_THRESHOLD)
        on_ready(config, ready)

    drain = Drain(config.drain_timeout_s) if config.drain_timeout_s else None
    with trio.CancelScope() as scope, cancel_on_signal(scope, drain):
        await app.run(config, report_ready, drain)
