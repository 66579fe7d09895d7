"""The demo scenario: submit a task, pay for it and fetch its trace."""

import asyncio
from collections.abc import Coroutine, Mapping
from dataclasses import dataclass
from typing import Final, TypeVar, final

from zerostate.cli.demo.network import Network, Peer
from zerostate.cli.demo.processes import ManagedProcess, concurrently
from zerostate.cli.progress import Progress
from zerostate.cli.query import QueryClient, open_query
from zerostate.cli.report import Report
from zerostate.errors import ProcessError, TraceIncompleteError, ZeroStateError
from zerostate.jobs.control import ControlError
from zerostate.jobs.reports import object_field
from zerostate.verification.traces import Trace

TASK_DEADLINE_S: Final = 60.0

QUEUE_TIMEOUT_S: Final = 5.0

SUBMIT_TIMEOUT_S: Final = TASK_DEADLINE_S + 30.0
"""Task deadline plus time for guild formation and payment."""

FLUSH_TIMEOUT_S: Final = 3.0

TRACE_TIMEOUT_S: Final = 10.0
"""Time to wait for the trace to become complete."""

BROKEN_TRACE_TIMEOUT_S: Final = 2.0
"""Shorter wait after a process has died, since its unexported spans will never arrive."""

T = TypeVar("T")

SETTLE_TIMEOUT_S: Final = 30.0
"""Timeout for a cooperative close, which skips the dispute window and takes about 1 s."""

CLAIM_TIMEOUT_S: Final = 10.0
"""Time for the executor to observe the settlement and claim its share."""

_POLL_INTERVAL_S: Final = 0.1


@final
class Scenario:
    """Runner that executes one task on a network and updates the report as results arrive."""

    def __init__(
        self,
        network: Network,
        report: Report,
        progress: Progress,
        *,
        trace_timeout_s: float = TRACE_TIMEOUT_S,
    ) -> None:
        self._network = network
        self._report = report
        self._progress = progress
        self._trace_timeout_s = trace_timeout_s
        self._settlements: tuple[str, ...] = ()

    async def run(
        self, submission: Mapping[str, object], *, settles: bool = False
    ) -> None:
        """Run the task, then fetch its trace even if the task failed.

        With `settles`, the payment channel is closed and settled before the trace is
        fetched. After cancellation the report holds partial results; see `salvage`.

        Raises:
            ZeroStateError: The task failed, or it succeeded but its trace is
                unavailable or incomplete (`TraceIncompleteError`).
        """
        failure: ZeroStateError | None = None
        try:
            await self._run_task(submission)
            if settles:
                await self._settle()
        except ZeroStateError as exc:
            if self._network.stack.exit_code is not None:
                # Without a stack there is no trace to fetch.
                raise
            failure = exc
            for name in self._network.ended():
                self._progress.step(f"{name} exited")
        try:
            await self._fetch_trace()
        except ZeroStateError as exc:
            # The task's failure takes precedence.
            if failure is None:
                raise
            self._progress.step(str(exc))
        if failure is not None:
            raise failure

    async def salvage(self) -> None:
        """Fetch the partial trace of an aborted task, after the peers have flushed and exited.

        Never raises `ZeroStateError`.
        """
        if self._report.trace_id and self._report.trace is None:
            try:
                await self._query(BROKEN_TRACE_TIMEOUT_S, [])
            except ZeroStateError as exc:
                self._progress.step(str(exc))

    async def _run_task(self, submission: Mapping[str, object]) -> None:
        try:
            self._record_result(await self._submit(submission))
        except ControlError as exc:
            self._record_result(exc.data)
            raise

    async def _submit(self, submission: Mapping[str, object]) -> Mapping[str, object]:
        self._progress.doing("running the task")
        requester = self._network.requester.control
        request = requester.call(
            "submit",
            # The demo's executors are never restarted, so waiting for one is futile.
            {"queue_s": QUEUE_TIMEOUT_S, **submission},
            timeout_s=SUBMIT_TIMEOUT_S,
            on_progress=self._record_progress,
        )
        return await _while_running(self._network.stack, request)

    def _record_progress(
        self, _stage: str, text: str, data: Mapping[str, object]
    ) -> None:
        self._progress.step(text)
        trace_id, task_id = data.get("trace_id"), data.get("task_id")
        if isinstance(trace_id, str):
            self._report.trace_id = trace_id
        if isinstance(task_id, str):
            self._report.task = {"id": task_id, "outcome": None, "output_sha256": None}

    def _record_result(self, result: Mapping[str, object]) -> None:
        """Copy the requester's result or error data into the report."""
        report = self._report
        trace_id = result.get("trace_id")
        report.trace_id = trace_id if isinstance(trace_id, str) else report.trace_id
        report.task = _without_archive_path(result.get("task")) or report.task
        report.receipt = object_field(result, "receipt")
        payment = object_field(result, "payment")
        if payment is not None:
            report.payment = {**payment, "settled": False, "settlement_tx": None}

    async def _settle(self) -> None:
        """Close the task's payment channel and wait until both parties have claimed."""
        payment = self._report.payment
        if payment is None:
            self._progress.step("nothing was paid, so there is nothing to settle")
            return
        self._progress.doing("settling the channel")
        channel_id = str(payment.get("channel_id"))
        settled = await _while_running(
            self._network.stack, settle(self._network, channel_id, self._progress)
        )
        self._settlements = settled.trace_ids
        self._report.payment = {
            **payment,
            "settled": True,
            "settlement_tx": settled.tx_hash,
        }

    async def _fetch_trace(self) -> None:
        self._progress.doing("fetching the trace")
        # The requester goes last, because the other peers return their spans to it.
        requester, *others = self._network.peers
        flushed = [
            *await concurrently(self._flush(peer) for peer in others),
            await self._flush(requester),
        ]
        ended = self._network.ended()
        reasons = [f"{name} exited" for name in ended]
        reasons += [reason for reason in flushed if reason is not None]
        await self._query(
            BROKEN_TRACE_TIMEOUT_S if ended else self._trace_timeout_s, reasons
        )

    async def _flush(self, peer: Peer) -> str | None:
        """Flush a peer's spans; return the reason if that fails."""
        service = peer.role.service
        params = {"timeout_s": FLUSH_TIMEOUT_S}
        try:
            response = await peer.control.call(
                "flush", params, timeout_s=FLUSH_TIMEOUT_S + 1
            )
        except ZeroStateError as exc:
            reason = f"{service} failed to flush: {exc}"
        else:
            if response.get("flushed") is not False:
                return None
            reason = f"{service} could not export all of its spans"
        self._progress.step(reason)
        return reason

    async def _query(self, timeout_s: float, reasons: list[str]) -> None:
        trace_id = self._report.trace_id
        if not trace_id:
            raise TraceIncompleteError("the requester returned no trace id")
        async with open_query(self._network.ui) as query:
            trace, is_complete = await query.wait_for_trace(
                trace_id, timeout_s=timeout_s
            )
            self._report.trace = trace
            gaps = [] if is_complete else [_describe_gap(trace_id, trace)]
            if trace is not None:
                self._report.urls = {
                    **self._report.urls,
                    "task": f"{self._network.ui}/task/{trace_id}",
                    "trace": f"{self._network.ui}/trace/{trace_id}",
                }
                gaps += await self._settlement_gaps(query, timeout_s)
                self._report.linked_traces = await query.linked_traces(trace_id)
            if trace is not None and not gaps:
                self._progress.step(f"trace complete ({len(trace.spans)} spans)")
                return
            reasons = [*gaps, *reasons, *await _losses(query)]
        raise TraceIncompleteError("; ".join(reasons))

    async def _settlement_gaps(self, query: QueryClient, timeout_s: float) -> list[str]:
        """Describe each incomplete settlement trace."""
        gaps = []
        for trace_id in self._settlements:
            trace, is_complete = await query.wait_for_trace(
                trace_id, timeout_s=timeout_s
            )
            if not is_complete:
                missing = _describe_gap(trace_id, trace)
                gaps.append(f"settlement: {missing}")
        return gaps


@dataclass(frozen=True, slots=True)
class SettlementResult:
    tx_hash: str

    trace_ids: tuple[str, ...]
    """Settlement traces, at most one per party that exports to the stack."""


async def settle(
    network: Network, channel_id: str, progress: Progress
) -> SettlementResult:
    """Close the channel from the requester and wait until both parties have claimed.

    Raises:
        ControlError: The requester reported an error.
        ProcessError: Settlement or the executor's claim did not complete in time.
    """
    params = {"channel_id": channel_id}
    closed = await network.requester.control.call(
        "channel_close", params, timeout_s=SETTLE_TIMEOUT_S
    )
    settlement = _settlement(closed)
    if settlement is None:
        raise ProcessError(f"the channel is {closed.get('phase')}, not settled")
    tx_hash = str(settlement.get("tx_hash"))
    progress.step(f"settled by {tx_hash} in block {settlement.get('block_number')}")
    claimed = await _wait_for_executor_claim(network, params)
    progress.step("requester and executor have claimed their shares")
    parties = (settlement, claimed) if network.shared_stack else (settlement,)
    traces = dict.fromkeys(str(party.get("trace_id")) for party in parties)
    return SettlementResult(tx_hash, tuple(trace for trace in traces if trace))


async def _while_running(
    stack: ManagedProcess, work: Coroutine[object, object, T]
) -> T:
    """Await `work`; cancel it and raise `ProcessError` if the stack exits first."""
    working = asyncio.create_task(work)
    ending = asyncio.create_task(stack.wait())
    try:
        await asyncio.wait({working, ending}, return_when=asyncio.FIRST_COMPLETED)
        if working.done():
            return working.result()
        raise ProcessError(
            f"the tracing stack exited during the task (exit code {ending.result()})"
        )
    finally:
        working.cancel()
        ending.cancel()
        await asyncio.gather(working, ending, return_exceptions=True)


async def _losses(query: QueryClient) -> list[str]:
    try:
        return await query.losses()
    except ZeroStateError:
        # The counters only add detail to another error.
        return []


def _describe_gap(trace_id: str, trace: Trace | None) -> str:
    if trace is None:
        return f"no span of trace {trace_id} has reached the stack"
    if not trace.roots():
        return (
            f"trace incomplete: root span missing ({len(trace.spans)} spans received)"
        )
    missing = len(trace.missing_parents())
    return (
        f"trace incomplete: {missing} parent spans missing "
        f"({len(trace.spans)} spans received)"
    )


def _without_archive_path(value: object) -> Mapping[str, object] | None:
    """Return the task without ``kept_in``, a directory that is deleted with the demo."""
    if not isinstance(value, dict):
        return None
    return {key: field for key, field in value.items() if key != "kept_in"}


async def _wait_for_executor_claim(
    network: Network, params: Mapping[str, object]
) -> Mapping[str, object]:
    executor = network.executor.control
    try:
        async with asyncio.timeout(CLAIM_TIMEOUT_S):
            while True:
                channel = await executor.call(
                    "channel_show", params, timeout_s=CLAIM_TIMEOUT_S
                )
                settlement = _settlement(channel)
                if settlement is not None:
                    return settlement
                await asyncio.sleep(_POLL_INTERVAL_S)
    except TimeoutError:
        raise ProcessError(
            f"the executor did not claim its share within {CLAIM_TIMEOUT_S:g} s"
        ) from None


def _settlement(channel: Mapping[str, object]) -> Mapping[str, object] | None:
    """Return a channel's settlement, or None if it is not settled."""
    settlement = channel.get("settlement")
    is_settled = channel.get("phase") == "settled" and isinstance(settlement, dict)
    return settlement if is_settled and isinstance(settlement, dict) else None
