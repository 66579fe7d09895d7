"""Executor-side outbox: persists task results and retries until they are acknowledged."""

import errno
import itertools
import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Final, final

import trio
from google.protobuf.message import DecodeError

from zerostate._base.backoff import Backoff
from zerostate._base.files import replace_atomically
from zerostate.clock import Clock
from zerostate.errors import (
    ConfigError,
    EvidenceError,
    NotAMemberError,
    RemoteError,
    StoreUnavailableError,
    WireError,
    ZeroStateError,
)
from zerostate.evidence.receipt import open_receipt, receipt_sha256
from zerostate.ids import PeerId, TaskId, parse_task_id
from zerostate.node import messages_pb2 as pb
from zerostate.node.storage.disk import (
    DIRECTORY_MODE,
    MIN_FREE_BYTES,
    require_free_space,
)
from zerostate.node.storage.earnings import UNPAID_FOR_S, Earnings, LedgerEntry
from zerostate.node.task.transfer import split_result
from zerostate.node.tracing import untraced
from zerostate.p2p import PeerNode
from zerostate.payment import ExpectedPayment
from zerostate.units import NS_PER_S

MAX_BYTES: Final = 512 << 20
"""Maximum total size of stored results; the oldest is evicted first."""

POLL_INTERVAL_S: Final = 5.0
"""Interval for checking whether requesters have reconnected."""

INITIAL_BACKOFF_S: Final = 10.0
"""Initial backoff after a failed delivery; it doubles with each attempt."""

MAX_BACKOFF_S: Final = 600.0

WRITE_DELAY_S: Final = 1.0
"""Delay between attempts to write a result to a full disk."""

WRITE_ATTEMPTS: Final = 3
"""Attempts to write a result to a disk that fails for any other reason."""

RESULT_ATTEMPTS: Final = 3
"""Attempts per delivery, so that a briefly overloaded requester does not lose a result."""

RESULT_TIMEOUT_S: Final = 36.0
"""Total timeout for all delivery attempts, and for a disconnected requester to reconnect."""

ANNOUNCE_AFTER_S: Final = 2.0
"""Run time from which a result is announced first, because the task may have a backup."""


Send = Callable[[PeerId, pb.TaskResult], Awaitable[bool]]
"""Delivers a result. Returns False, having sent no output, if the requester declines it."""

_logger: Final = logging.getLogger("zerostate.node")


@final
class ResultOutbox:
    """Store of undelivered results, one file each.

    A result is persisted before its earnings, so a crash cannot leave earnings without
    a receipt. `restore` completes interrupted entries.

    Args:
        directory: Created with mode 0700 if missing.
        earnings: Ledger in which the results' prices are recorded.
        clock: Used to expire old results.
        min_free_bytes: Free disk space required to accept a task.

    Raises:
        ConfigError: `directory` is not accessible.
    """

    def __init__(
        self,
        directory: Path,
        earnings: Earnings,
        clock: Clock,
        *,
        min_free_bytes: int = MIN_FREE_BYTES,
    ) -> None:
        self._min_free_bytes: Final = min_free_bytes
        self._directory: Final = directory
        self._earnings: Final = earnings
        self._clock: Final = clock
        self._io_limiter: Final = trio.CapacityLimiter(1)
        self._sending: Final[set[TaskId]] = set()
        self._not_before_s: Final[dict[TaskId, tuple[float, int]]] = {}
        try:
            directory.mkdir(mode=DIRECTORY_MODE, parents=True, exist_ok=True)
            self._sizes: Final = _scan(directory)
        except OSError as exc:
            raise ConfigError(f"data_dir: {directory}: {exc.strerror}") from exc

    def __len__(self) -> int:
        return len(self._sizes)

    def __contains__(self, task_id: TaskId) -> bool:
        return task_id in self._sizes

    def require_free_space(self) -> None:
        """Raise `StoreUnavailableError` if the disk is too full for another result."""
        require_free_space(self._directory, min_free_bytes=self._min_free_bytes)

    async def save(self, result: pb.TaskResult) -> None:
        """Persist a result that has a receipt, and start accepting payment for it.

        Waits while the disk is full. If the result were sent first, a crash would make
        this peer reject its payment, which blocks all later payments on the channel.

        Raises:
            StoreUnavailableError: The disk is broken; the result must not be sent.
        """
        task_id = TaskId(result.task_id)
        data = result.SerializeToString()
        while self._sizes and sum(self._sizes.values()) + len(data) > MAX_BYTES:
            await self._remove(next(iter(self._sizes)))
        for attempt in itertools.count(1):
            try:
                await trio.to_thread.run_sync(
                    self._write, task_id, data, limiter=self._io_limiter
                )
                break
            except OSError as exc:
                if attempt == 1:
                    _logger.warning(
                        "failed to store the result of %s: %s", task_id, exc
                    )
                is_full = exc.errno in {errno.ENOSPC, errno.EDQUOT, errno.EFBIG}
                if attempt >= WRITE_ATTEMPTS and not is_full:
                    raise StoreUnavailableError(
                        f"the executor cannot store the result: {exc.strerror}"
                    ) from exc
                await trio.sleep(WRITE_DELAY_S)
        self._sizes[task_id] = len(data)
        await self._record_earnings(result)

    @contextmanager
    def sending(self, task_id: TaskId) -> Iterator[None]:
        """Exclude a result from background retries while the caller is sending it."""
        self._sending.add(task_id)
        try:
            yield
        finally:
            self._sending.discard(task_id)

    async def end(self, task_id: TaskId, *, is_wanted: bool) -> None:
        """Delete a result that its requester has acknowledged or declined.

        The file is retained if its earnings are not persisted, so that `restore` can
        recover them. It is also retained, and offered again, if the write-off cannot be
        persisted.
        """
        if task_id not in self._sizes:
            return
        if not is_wanted:
            await self._earnings.write_off(task_id)
        if self._earnings.is_persisted(task_id):
            await self._remove(task_id)

    async def restore(self) -> None:
        """Recover earnings lost to a crash or a full disk, and delete expired results."""
        oldest_ns = self._clock.wall_ns() - round(UNPAID_FOR_S * NS_PER_S)
        for task_id in tuple(self._sizes):
            try:
                result = await self._read(task_id)
                if open_receipt(result.receipt).ended_unix_ns >= oldest_ns:
                    await self._record_earnings(result)
                    continue
            except (EvidenceError, StoreUnavailableError, WireError) as exc:
                _logger.warning("discarding the result of %s: %s", task_id, exc)
            await self._remove(task_id)

    async def run(self, connected: Callable[[], frozenset[PeerId]], send: Send) -> None:
        """Deliver results to reconnected requesters until cancelled."""
        while True:
            await self.send_due(connected, send)
            await trio.sleep(POLL_INTERVAL_S)

    async def send_due(
        self, connected: Callable[[], frozenset[PeerId]], send: Send
    ) -> None:
        """Make one delivery attempt for each due result whose requester is connected."""
        for task_id in tuple(self._sizes):
            at_s, _ = self._not_before_s.get(task_id, (0.0, 0))
            if task_id not in self._sending and trio.current_time() >= at_s:
                with self.sending(task_id):
                    await self._resend(task_id, connected(), send)

    async def _resend(
        self, task_id: TaskId, connected: frozenset[PeerId], send: Send
    ) -> None:
        try:
            result = await self._read(task_id)
            requester = open_receipt(result.receipt).requester
            if requester not in connected:
                return
            is_wanted = await send(requester, result)
            await self.end(task_id, is_wanted=is_wanted)
        except ZeroStateError as exc:
            if getattr(exc, "remote_code", None) != NotAMemberError.code:
                _, failures = self._not_before_s.get(task_id, (0.0, 0))
                delay_s = Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S).delay_s(failures)
                self._not_before_s[task_id] = (
                    trio.current_time() + delay_s,
                    failures + 1,
                )
                _logger.info(
                    "failed to deliver the result of %s, will retry: %s", task_id, exc
                )
                return
            # The requester received the output, but cancelled the task at the same
            # time.
            await self.end(task_id, is_wanted=True)

    async def _record_earnings(self, result: pb.TaskResult) -> None:
        receipt = open_receipt(result.receipt)
        payment = ExpectedPayment(receipt_sha256(result.receipt), receipt.price)
        earned = LedgerEntry(payment, receipt.requester, receipt.ended_unix_ns)
        await self._earnings.record(receipt.task_id, earned)

    async def _read(self, task_id: TaskId) -> pb.TaskResult:
        path = trio.Path(self._directory / task_id)
        try:
            return pb.TaskResult.FromString(await path.read_bytes())
        except OSError as exc:
            raise StoreUnavailableError(f"{path}: {exc.strerror}") from exc
        except DecodeError as exc:
            raise WireError(f"{path}: invalid result file") from exc

    async def _remove(self, task_id: TaskId) -> None:
        self._sizes.pop(task_id, None)
        self._not_before_s.pop(task_id, None)
        with suppress(OSError):  # the next startup picks it up again
            await trio.Path(self._directory / task_id).unlink()

    def _write(self, task_id: TaskId, data: bytes) -> None:
        replace_atomically(self._directory / task_id, data)


def _scan(directory: Path) -> OrderedDict[TaskId, int]:
    """Return the size of each stored result, oldest first."""
    entries = []
    for path in directory.iterdir():
        # Ignore temporary and unrelated files.
        with suppress(ValueError):
            task_id, file_stat = parse_task_id(path.name), path.stat()
            entries.append((file_stat.st_mtime_ns, task_id, file_stat.st_size))
    return OrderedDict((task_id, size) for _, task_id, size in sorted(entries))


async def deliver_result(
    peers: PeerNode,
    requester: PeerId,
    result: pb.TaskResult,
    *,
    announces: bool = False,
) -> bool:
    """Deliver a new result; return whether the requester accepted it.

    With `announces`, the requester can decline it unseen, and then owes nothing.
    Falls back to `deliver_late_result` if the requester disconnects.

    Raises:
        P2PError: Delivery failed. A `RemoteError` with code ``not_a_member`` means that
            the requester received the result but rejected it.
    """
    if not result.receipt:
        # There is no receipt, so no payment is at stake.
        await _send(peers, requester, result)
        return True
    if requester in peers.connected():
        is_wanted = await _send_while_connected(
            peers, requester, result, announces=announces
        )
        if is_wanted is not None:
            return is_wanted
    with trio.move_on_after(RESULT_TIMEOUT_S):
        await peers.wait_here(requester)
    return await deliver_late_result(peers, requester, result)


async def deliver_late_result(
    peers: PeerNode, requester: PeerId, result: pb.TaskResult
) -> bool:
    """Deliver a result to a requester that has reconnected; return whether it was accepted.

    The task may have been reassigned. An empty chunk is sent first as a probe, so that
    a requester that will not pay receives no output.

    Raises:
        P2PError: See `deliver_result`.
    """
    if is_wanted := await _announce(peers, requester, result):
        await _send(peers, requester, result)
    return is_wanted


async def _announce(peers: PeerNode, requester: PeerId, result: pb.TaskResult) -> bool:
    """Send a probe with the outcome; return whether the requester wants the result."""
    probe = pb.TaskResult(task_id=result.task_id, outcome=result.outcome, is_piece=True)
    try:
        with untraced():  # being overtaken is not an error
            await _send(peers, requester, probe)
    except RemoteError as exc:
        if exc.remote_code != NotAMemberError.code:
            raise
        return False
    return True


async def _send_while_connected(
    peers: PeerNode, requester: PeerId, result: pb.TaskResult, *, announces: bool
) -> bool | None:
    """Send a result; return whether it was wanted, or None if the requester disconnected."""
    is_delivered = None
    failure: ZeroStateError | None = None
    async with trio.open_nursery() as nursery:

        async def stop_when_lost() -> None:
            await peers.wait_lost(requester)
            nursery.cancel_scope.cancel()

        nursery.start_soon(stop_when_lost)
        try:
            is_wanted = not announces or await _announce(peers, requester, result)
            if is_wanted:
                await _send(peers, requester, result)
            is_delivered = is_wanted
        except ZeroStateError as exc:
            failure = exc
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure
    return is_delivered


async def _send(peers: PeerNode, requester: PeerId, result: pb.TaskResult) -> None:
    try:
        for part in split_result(result):
            with untraced() if part.is_piece and part.output else nullcontext():
                await peers.request(
                    requester,
                    "task_result",
                    part.SerializeToString(),
                    timeout_s=RESULT_TIMEOUT_S,
                    attempts=RESULT_ATTEMPTS,
                )
    except RemoteError as exc:
        if result.receipt and exc.remote_code == NotAMemberError.code:
            _logger.warning(
                "%s rejected the result of %s, and will not pay for it: %s",
                requester,
                result.task_id,
                exc,
            )
        raise
