"""Executor-side supervision of a running task: abort it once it can no longer be paid."""

import logging
from typing import Final

import trio

from zerostate.errors import (
    GuildEndedError,
    GuildNotFoundError,
    NotAMemberError,
    P2PError,
    RemoteError,
    ZeroStateError,
)
from zerostate.execution.runner import TaskExecution, TaskOrder
from zerostate.guild import GuildService
from zerostate.ids import GuildId
from zerostate.node import messages_pb2 as pb
from zerostate.node.task.context import ExecutorContext
from zerostate.node.task.transfer import (
    DISCONNECT_GRACE_S,
    PROBE_INTERVAL_S,
    keep_dialling,
)
from zerostate.node.tracing import untraced
from zerostate.semconv import spans

COMPILE_POLL_S: Final = 0.25
"""Interval at which a task is checked for compilation; a shorter one is not reported."""

_OUTAGE_REASONS: Final = frozenset({"creator_lost", "evicted"})
"""Ends of a guild that a disconnect causes, and that do not cancel its tasks."""

_logger: Final = logging.getLogger("zerostate.node")


async def execute_supervised(
    parts: ExecutorContext, order: TaskOrder
) -> TaskExecution | None:
    """Execute a task; return None if its requester disconnected and gave it up.

    Raises:
        GuildEndedError: The guild ended while the requester was connected.
        ExecutionError: See `TaskRunner.execute`.
    """
    execution: TaskExecution | None = None
    failure: ZeroStateError | None = None
    async with trio.open_nursery() as nursery:

        async def supervise() -> None:
            nonlocal failure
            reason = await _wait_for_interruption(parts, order)
            if reason in _OUTAGE_REASONS:
                await _wait_until_unwanted(parts, order)
            else:
                failure = GuildEndedError(reason)
            nursery.cancel_scope.cancel()

        nursery.start_soon(supervise)
        nursery.start_soon(_report_compilation, parts, order)
        try:
            with parts.guilds.at_work_for(order.guild_id):
                execution = await parts.runner.execute(order)
        except ZeroStateError as exc:
            failure = exc
        nursery.cancel_scope.cancel()
    if execution is None and failure is not None:
        raise failure
    return execution


async def _report_compilation(parts: ExecutorContext, order: TaskOrder) -> None:
    """Probe the requester when compilation starts and ends, which suspends its deadline."""
    reported = False
    while True:
        await trio.sleep(COMPILE_POLL_S)
        is_compiling = _is_compiling(parts, order)
        if not (is_compiling or reported):
            return
        if is_compiling != reported:
            try:
                with untraced():
                    await _probe(parts, order)
                reported = is_compiling
            except P2PError as exc:
                _logger.info("probe for %s failed: %s", order.task_id, exc)
                await trio.sleep(PROBE_INTERVAL_S)


def _is_compiling(parts: ExecutorContext, order: TaskOrder) -> bool:
    return parts.runner.current_span(order.task_id) == spans.EXECUTION_COMPILE.name


async def _probe(parts: ExecutorContext, order: TaskOrder) -> None:
    probe = pb.TaskResult(
        task_id=order.task_id, is_piece=True, is_compiling=_is_compiling(parts, order)
    )
    await parts.peers.request(
        order.requester,
        "task_result",
        probe.SerializeToString(),
        timeout_s=PROBE_INTERVAL_S,
    )


async def _wait_for_interruption(parts: ExecutorContext, order: TaskOrder) -> str:
    """Return the guild's end reason, or ``creator_lost`` once the requester disconnects."""
    reason = "creator_lost"
    async with trio.open_nursery() as nursery:

        async def watch_requester() -> None:
            await parts.peers.wait_lost(order.requester)
            nursery.cancel_scope.cancel()

        nursery.start_soon(watch_requester)
        reason = await _end_reason(parts.guilds, order.guild_id)
        nursery.cancel_scope.cancel()
    return reason


async def _end_reason(guilds: GuildService, guild_id: GuildId) -> str:
    try:
        view = guilds.show(guild_id)
        while view.state == "open":
            view = await guilds.wait_changed(guild_id, version=view.version)
    except GuildNotFoundError:
        return "forgotten"
    return view.end_reason or "unknown"


async def _wait_until_unwanted(parts: ExecutorContext, order: TaskOrder) -> None:
    """Probe the requester until it rejects the task or is silent for the grace period.

    The guild may not survive a disconnect, so it no longer signals cancellation. The
    probe is an empty output chunk, on which every version resumes waiting for the result.
    """
    peers, requester = parts.peers, order.requester
    with trio.move_on_after(DISCONNECT_GRACE_S) as grace, untraced():
        while True:
            await keep_dialling(peers, requester)
            try:
                await _probe(parts, order)
                grace.deadline = trio.current_time() + DISCONNECT_GRACE_S
            except P2PError as exc:
                _logger.info("probe for %s failed: %s", order.task_id, exc)
                if (
                    isinstance(exc, RemoteError)
                    and exc.remote_code == NotAMemberError.code
                ):
                    return
            with trio.move_on_after(PROBE_INTERVAL_S):
                await peers.wait_lost(requester)
