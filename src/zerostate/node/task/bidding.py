"""Requester side of the auction: broadcast a task offer, collect bids and rank them."""

import json
import logging
from collections import Counter, OrderedDict
from collections.abc import Callable, Collection, Iterable
from dataclasses import asdict, dataclass, field
from textwrap import shorten
from typing import Final, final

import trio

from zerostate.errors import (
    ExecutorBusyError,
    NoExecutorError,
    NotAMemberError,
    P2PError,
    StoreUnavailableError,
    UnpaidTasksError,
    WireError,
    ZeroStateError,
)
from zerostate.execution.manifest import MAX_AMOUNT, Manifest
from zerostate.execution.signed_manifest import seal_manifest
from zerostate.guild import Member, Membership
from zerostate.ids import PeerId, TaskId
from zerostate.node import messages_pb2 as pb
from zerostate.node.submission import TaskFiles
from zerostate.node.task.bids import (
    Bid,
    BidRanking,
    BidTerms,
    choose,
    standing_bid,
)
from zerostate.node.task.context import RequesterContext
from zerostate.node.task.report import known_code
from zerostate.node.task.transfer import parse
from zerostate.p2p import Message, Published
from zerostate.units import NS_PER_MS

BID_WINDOW_S: Final = 1.5
"""How long to wait for further bids after the first."""

FIRST_BID_TIMEOUT_S: Final = 4.0
"""Timeout for the first bid. It matches the timeout for an executor to accept a task."""

RESEND_S: Final = 1.0
"""Delay before resending the offer directly to candidates that have not responded.

Gossip is best effort, and normally yields a bid within milliseconds.
"""

MAX_OFFERS: Final = 256
"""Number of offers retained for late bids; the oldest is evicted first."""

MAX_REASON_CHARS: Final = 300
"""Maximum length of an executor's message when quoted in an error."""

_logger: Final = logging.getLogger("zerostate.node")


@final
@dataclass(slots=True)
class _Offer:
    candidates: dict[PeerId, Member]
    bids: dict[PeerId, Bid] = field(default_factory=dict)
    refusals: dict[PeerId, str] = field(default_factory=dict)
    """Error code of each executor that declined."""

    is_closed: bool = False
    changed: trio.Event = field(default_factory=trio.Event)
    """Event that is set, then replaced, whenever a response arrives."""

    def waits_for(self, executor: PeerId) -> bool:
        return executor not in self.bids and executor not in self.refusals

    @property
    def is_complete(self) -> bool:
        return not any(map(self.waits_for, self.candidates))

    def wake(self) -> None:
        self.changed.set()
        self.changed = trio.Event()

    def record_refusal(self, executor: PeerId, code: str) -> None:
        if self.waits_for(executor):
            self.refusals[executor] = code
            self.wake()


@final
class Auction:
    def __init__(
        self,
        parts: RequesterContext,
        *,
        has_room: Callable[[TaskId], None],
        limit: int = MAX_OFFERS,
    ) -> None:
        """`has_room` is called when an executor that declined a task has a free worker."""
        self._parts = parts
        self._limit = limit
        self._has_room = has_room
        self._offers: OrderedDict[TaskId, _Offer] = OrderedDict()
        parts.peers.handle("task_bid", self._on_bid, continues=parts.continues)

    async def choose(
        self,
        guild: Membership,
        candidates: tuple[Member, ...],
        files: TaskFiles,
        *,
        task_id: TaskId,
        refused: Collection[tuple[Member, ZeroStateError]] = (),
        polls_sole_candidate: bool = False,
    ) -> BidRanking:
        """Return the acceptable bids, best first. There is always at least one.

        A sole candidate is not contacted: the price with which it joined the guild is
        its bid. Otherwise the offer is broadcast, and bidding closes `BID_WINDOW_S`
        after the first bid.

        Args:
            guild: The task's guild.
            candidates: Members that offer all required capabilities.
            files: The task's contents.
            task_id: The task's id.
            refused: Rejections from earlier guilds, to include in error messages.
            polls_sole_candidate: Send the offer even to a sole candidate.

        Raises:
            NoExecutorError: There is no candidate or no acceptable bid.
            ExecutorBusyError: There is no acceptable bid, but some candidates are only
                busy.
            UnpaidTasksError: There is no acceptable bid, but some candidates await payment.
            ManifestError: The manifest exceeds the size limit.
            GuildError: The guild has ended.
            P2PError: The offer could not be published.
        """
        refusals: dict[PeerId, str] = {}
        bids = _standing_bids(candidates, files.manifest)
        if len(candidates) > 1 or (candidates and polls_sole_candidate):
            offer = await self._offer(guild, candidates, files, task_id)
            bids, refusals = offer.bids, offer.refusals
        now_ns = self._parts.clock.monotonic_ns()
        choice = choose(
            bids.values(),
            self._parts.history.reliability,
            files.manifest,
            now_ns=now_ns,
        )
        if not choice.ranked:
            all_candidates = (*(member for member, _ in refused), *candidates)
            # A rejection carries no price, so use the price with which the member
            # joined.
            prices = _standing_bids(all_candidates, files.manifest) | bids
            earlier = {
                member.peer_id: _reason(reason, prices[member.peer_id], files.manifest)
                for member, reason in refused
            }
            reasons = {**earlier, **refusals, **choice.faults}
            too_high = [
                prices[peer_id]
                for peer_id, reason in reasons.items()
                if reason == "price"
            ]
            raise _error_type_for(reasons.values())(
                _no_executor_message(guild, all_candidates, files, reasons)
                + _lowest_price(too_high, files.manifest)
            )
        return choice

    async def _offer(
        self,
        guild: Membership,
        candidates: tuple[Member, ...],
        files: TaskFiles,
        task_id: TaskId,
    ) -> _Offer:
        offer = _Offer({member.peer_id: member for member in candidates})
        self._offers[task_id] = offer
        if len(self._offers) > self._limit:
            self._offers.popitem(last=False)
        body = pb.TaskOffer(
            task_id=task_id,
            guild_id=guild.guild_id,
            manifest=seal_manifest(self._parts.identity, files.manifest),
            input_sha256=files.input_sha256,
            module_bytes=len(files.module),
            input_bytes=len(files.input),
            asks_again=True,
        )
        try:
            published = await self._parts.guilds.broadcast(
                guild.guild_id, "task_offer", body.SerializeToString()
            )
            await self._gather(offer, published)
        finally:
            offer.is_closed = True
        return offer

    async def _gather(self, offer: _Offer, published: Published) -> None:
        """Wait until all candidates have responded or the bidding window closes."""
        async with trio.open_nursery() as nursery:
            for executor in offer.candidates:
                nursery.start_soon(self._resend_offer, offer, published, executor)
            with trio.move_on_after(FIRST_BID_TIMEOUT_S):
                while not offer.bids and not offer.is_complete:
                    await offer.changed.wait()
            with trio.move_on_after(BID_WINDOW_S):
                while offer.bids and not offer.is_complete:
                    await offer.changed.wait()
            nursery.cancel_scope.cancel()

    async def _resend_offer(
        self, offer: _Offer, published: Published, executor: PeerId
    ) -> None:
        """Resend the offer directly to a candidate that has not responded within `RESEND_S`."""
        await trio.sleep(RESEND_S)
        if not offer.waits_for(executor):
            return
        _logger.info("%s has not bid; resending the offer directly", executor)
        try:
            await self._parts.peers.deliver_direct(published, executor)
        except P2PError as exc:
            offer.record_refusal(executor, exc.code)

    async def _on_bid(self, message: Message) -> bytes:
        body = _parse_bid(message)
        if not body.task_id and self._parts.checks:
            self._parts.checks.on_leave(message.author)
            return pb.Ack().SerializeToString()
        if body.has_room:
            self._has_room(TaskId(body.task_id))
            return pb.Ack().SerializeToString()
        offer = self._offers.get(TaskId(body.task_id))
        member = None if offer is None else offer.candidates.get(message.author)
        if offer is None or member is None:
            raise NotAMemberError(
                f"{message.author} was not offered {body.task_id[:80]!r}"
            )
        is_duplicate = not offer.waits_for(message.author)
        if not offer.is_closed and not is_duplicate:
            if body.refusal:
                offer.record_refusal(message.author, known_code(body.refusal))
            else:
                expires_ns = (
                    self._parts.clock.monotonic_ns() + body.valid_ms * NS_PER_MS
                )
                offer.bids[message.author] = _bid(member, body, expires_ns)
                offer.wake()
        return pb.Ack(duplicate=is_duplicate).SerializeToString()


def _parse_bid(message: Message) -> pb.TaskBid:
    body = parse(pb.TaskBid, message.body)
    if not body.price_base <= body.price_max_total <= MAX_AMOUNT:
        raise WireError(
            "invalid bid: expected price_base <= price_max_total <= 2**63 - 1"
        )
    return body


def _bid(member: Member, body: pb.TaskBid, expires_ns: int) -> Bid:
    return Bid(
        executor=member.peer_id,
        terms=BidTerms(body.price_base, body.price_per_gigafuel, body.price_max_total),
        capabilities=member.capabilities,
        tasks_ahead=body.tasks_ahead,
        expires_ns=expires_ns,
    )


def _standing_bids(members: Iterable[Member], manifest: Manifest) -> dict[PeerId, Bid]:
    return {member.peer_id: standing_bid(member, manifest) for member in members}


def _reason(refusal: ZeroStateError, standing: Bid, manifest: Manifest) -> str:
    """Summarise why an executor in an earlier guild declined the task."""
    if not standing.terms.is_within(manifest.price):
        return "price"
    if isinstance(refusal, NoExecutorError):
        return "declined"
    return f'"{shorten(str(refusal), MAX_REASON_CHARS, placeholder=" …")}"'


def _error_type_for(reasons: Collection[str]) -> type[ZeroStateError]:
    """Return the most easily recoverable error type among the rejection `reasons`."""
    kinds = (ExecutorBusyError, UnpaidTasksError)
    return next((kind for kind in kinds if kind.code in reasons), NoExecutorError)


def _no_executor_message(
    guild: Membership,
    candidates: tuple[Member, ...],
    files: TaskFiles,
    reasons: dict[PeerId, str],
) -> str:
    if not candidates:
        needed = ", ".join(files.manifest.capabilities)
        return f"no member of {guild.guild_id} offers {needed}; add a peer that does"
    counts = Counter(reasons.values())
    counts["reports a full disk"] = counts.pop(StoreUnavailableError.code, 0)
    counts["no response"] = len(candidates) - len(reasons)
    if len(candidates) == 1:
        ((reason, _),) = counts.most_common(1)
        return f"the only executor declined the task: {reason}"
    summary = ", ".join(
        f"{reason} ({count})" for reason, count in sorted(counts.items()) if count
    )
    return f"none of {len(candidates)} executors accepted the task's terms: {summary}"


def _lowest_price(bids: list[Bid], manifest: Manifest) -> str:
    """Return an error message suffix with the manifest price that the cheapest bid requires."""
    lowest = min(
        (bid.terms for bid in bids if not bid.terms.is_within(manifest.price)),
        key=lambda terms: terms.cost(manifest.limits.fuel),
        default=None,
    )
    if lowest is None:
        return ""
    return f"; the cheapest requires {json.dumps({'price': asdict(lowest)})}"
