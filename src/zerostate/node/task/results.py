"""What a peer's tasks came to: kept until its requester has taken it, and sent."""

import logging
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, final

import trio
from google.protobuf.message import DecodeError

from zerostate._base.files import write_over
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
    require_room,
)
from zerostate.node.storage.earnings import UNPAID_FOR_S, Earned, Earnings
from zerostate.node.task.transfer import split_result
from zerostate.p2p import PeerNode
from zerostate.payment import ExpectedPayment
from zerostate.units import NS_PER_S

MAX_BYTES: Final = 512 << 20
"""Most that all results take, in bytes; the oldest goes first."""

LOOK_S: Final = 5.0
"""Between two looks for requesters that are back, in seconds."""

FIRST_PAUSE_S: Final = 10.0
"""From a result that was not taken to the next attempt, in seconds; it doubles each time."""

MAX_PAUSE_S: Final = 600.0
"""Longest pause between two attempts, in seconds."""

WRITE_PAUSE_S: Final = 1.0
"""Between two attempts to write a result to a disk that is full, in seconds."""

RESULT_ATTEMPTS: Final = 3
"""How often a result is sent until it is taken: a peer that is overloaded or frozen for
a moment does not cost a finished task."""

RESULT_TIMEOUT_S: Final = 36.0
"""Longest that all attempts take together, in seconds, and that one waits for a requester
that went away."""


Send = Callable[[PeerId, pb.TaskResult], Awaitable[bool]]
"""Sends a result until its requester has taken it; returns whether it was wanted, and
gives nothing of it away if not."""

_logger: Final = logging.getLogger("zerostate.node")


@final
class Results:
    """A file for each result that was not taken yet. Made once for a node.

    A result is on the disk before what it earns, so that a crash leaves no earnings
    whose receipt is lost; `restore` finds those that it cut short.

    Args:
        directory: Made if missing, mode 0700.
        earnings: Where it is noted what the results earn.
        clock: Shows how old a result is.
        min_free_bytes: Room on the disk without which no task is taken.

    Raises:
        ConfigError: `directory` cannot be used.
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
        self._one_at_a_time: Final = trio.CapacityLimiter(1)
        self._sending: Final[set[TaskId]] = set()
        self._not_before_s: Final[dict[TaskId, tuple[float, float]]] = {}
        try:
            directory.mkdir(mode=DIRECTORY_MODE, parents=True, exist_ok=True)
            self._sizes: Final = _found(directory)
        except OSError as exc:
            raise ConfigError(f"data_dir: {directory}: {exc.strerror}") from exc

    def __len__(self) -> int:
        """Return how many results were not taken yet."""
        return len(self._sizes)

    def require_room(self) -> None:
        """Check that what one more task comes to could be kept.

        Raises:
            StoreUnavailableError: The disk is almost full.
        """
        require_room(self._directory, min_free_bytes=self._min_free_bytes)

    async def keep(self, result: pb.TaskResult) -> None:
        """Keep a result with a receipt, and accept its payment from now on.

        Waits as long as the disk refuses it: sent before, it would be paid for, and after
        a crash its payment refused, which holds up all others on the channel.
        """
        task_id = TaskId(result.task_id)
        data = result.SerializeToString()
        while self._sizes and sum(self._sizes.values()) + len(data) > MAX_BYTES:
            await self._remove(next(iter(self._sizes)))
        while True:
            try:
                await trio.to_thread.run_sync(
                    self._write, task_id, data, limiter=self._one_at_a_time
                )
                break
            except OSError as exc:
                _logger.warning("the result of %s is not kept yet: %s", task_id, exc)
                await trio.sleep(WRITE_PAUSE_S)
        self._sizes[task_id] = len(data)
        await self._earn(result)

    @contextmanager
    def sending(self, task_id: TaskId) -> Iterator[None]:
        """Leave a result alone in the block: somebody sends it."""
        self._sending.add(task_id)
        try:
            yield
        finally:
            self._sending.discard(task_id)

    async def end(self, task_id: TaskId, *, is_wanted: bool) -> None:
        """Forget a result: its requester has it, or does not want it and will not pay.

        One whose earnings are not on the disk stays: the next start notes them by it. So
        does one of which the disk does not take that it is unwanted: it is asked again.
        """
        if task_id not in self._sizes:
            return
        if not is_wanted:
            await self._earnings.write_off(task_id)
        if self._earnings.is_kept(task_id):
            await self._remove(task_id)

    async def restore(self) -> None:
        """Note again what kept results earn, where a crash or a full disk prevented it."""
        oldest_ns = self._clock.wall_ns() - round(UNPAID_FOR_S * NS_PER_S)
        for task_id in tuple(self._sizes):
            try:
                result = await self._read(task_id)
                if open_receipt(result.receipt).ended_unix_ns >= oldest_ns:
                    await self._earn(result)
                    continue
            except (EvidenceError, StoreUnavailableError, WireError) as exc:
                _logger.warning("the result of %s is given up: %s", task_id, exc)
            await self._remove(task_id)

    async def run(self, connected: Callable[[], frozenset[PeerId]], send: Send) -> None:
        """Send results to requesters that are back, until cancelled."""
        while True:
            await self.send_due(connected, send)
            await trio.sleep(LOOK_S)

    async def send_due(
        self, connected: Callable[[], frozenset[PeerId]], send: Send
    ) -> None:
        """Send each result once whose time has come and whose requester is back."""
        for task_id in tuple(self._sizes):
            at_s, _ = self._not_before_s.get(task_id, (0.0, 0.0))
            if task_id not in self._sending and trio.current_time() >= at_s:
                with self.sending(task_id):
                    await self._send_again(task_id, connected(), send)

    async def _send_again(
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
                _, pause_s = self._not_before_s.get(task_id, (0.0, FIRST_PAUSE_S))
                at_s = trio.current_time() + pause_s
                self._not_before_s[task_id] = at_s, min(2 * pause_s, MAX_PAUSE_S)
                _logger.info("%s is not taken yet: %s", task_id, exc)
                return
            # It has got the result, and has cancelled the task just now.
            await self.end(task_id, is_wanted=True)

    async def _earn(self, result: pb.TaskResult) -> None:
        receipt = open_receipt(result.receipt)
        payment = ExpectedPayment(receipt_sha256(result.receipt), receipt.price)
        earned = Earned(payment, receipt.requester, receipt.ended_unix_ns)
        await self._earnings.note(receipt.task_id, earned)

    async def _read(self, task_id: TaskId) -> pb.TaskResult:
        path = trio.Path(self._directory / task_id)
        try:
            return pb.TaskResult.FromString(await path.read_bytes())
        except OSError as exc:
            raise StoreUnavailableError(f"{path}: {exc.strerror}") from exc
        except DecodeError as exc:
            raise WireError(f"{path}: not a result") from exc

    async def _remove(self, task_id: TaskId) -> None:
        self._sizes.pop(task_id, None)
        self._not_before_s.pop(task_id, None)
        with suppress(OSError):  # the next start finds it again
            await trio.Path(self._directory / task_id).unlink()

    def _write(self, task_id: TaskId, data: bytes) -> None:
        write_over(self._directory / task_id, data)


def _found(directory: Path) -> OrderedDict[TaskId, int]:
    """Return the bytes of each result that is there, the oldest first."""
    found = []
    for path in directory.iterdir():
        # Drafts, and whatever else somebody has put there, are left alone.
        with suppress(ValueError):
            task_id, about = parse_task_id(path.name), path.stat()
            found.append((about.st_mtime_ns, task_id, about.st_size))
    return OrderedDict((task_id, size) for _, task_id, size in sorted(found))


async def bring(peers: PeerNode, requester: PeerId, result: pb.TaskResult) -> bool:
    """Send a result that is ready now, until it is taken; return whether it was wanted.

    If the requester goes away meanwhile, this continues as `bring_late`.

    Raises:
        P2PError: It is not taken now. A `RemoteError` with the code ``not_a_member`` says
            that the requester has got it, and refuses it all the same.
    """
    if not result.receipt:
        # Nothing was done that somebody would have to pay for.
        await _send(peers, requester, result)
        return True
    if requester in peers.connected() and await _send_while_here(
        peers, requester, result
    ):
        return True
    with trio.move_on_after(RESULT_TIMEOUT_S):
        await peers.wait_here(requester)
    return await bring_late(peers, requester, result)


async def bring_late(peers: PeerNode, requester: PeerId, result: pb.TaskResult) -> bool:
    """Send a result to a requester that went away; return whether it was wanted.

    It may have given the task to another executor. So it is asked first, with a piece of
    output that has no bytes: a requester that does not pay for the work gets nothing of it.

    Raises:
        P2PError: As `bring`.
    """
    question = pb.TaskResult(task_id=result.task_id, is_piece=True)
    try:
        await _send(peers, requester, question)
    except RemoteError as exc:
        if exc.remote_code != NotAMemberError.code:
            raise
        return False
    await _send(peers, requester, result)
    return True


async def _send_while_here(
    peers: PeerNode, requester: PeerId, result: pb.TaskResult
) -> bool:
    """Send a result; return whether it was taken before the requester went away."""
    is_taken = False
    failure: ZeroStateError | None = None
    async with trio.open_nursery() as nursery:

        async def stop_when_lost() -> None:
            await peers.wait_lost(requester)
            nursery.cancel_scope.cancel()

        nursery.start_soon(stop_when_lost)
        try:
            await _send(peers, requester, result)
            is_taken = True
        except ZeroStateError as exc:
            failure = exc
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure
    return is_taken


async def _send(peers: PeerNode, requester: PeerId, result: pb.TaskResult) -> None:
    for part in split_result(result):
        await peers.request(
            requester,
            "task_result",
            part.SerializeToString(),
            timeout_s=RESULT_TIMEOUT_S,
            attempts=RESULT_ATTEMPTS,
        )
