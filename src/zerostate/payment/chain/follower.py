"""Contract event follower that survives restarts and reorgs."""

import logging
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, Protocol, final

import trio

from zerostate.errors import ChainError, ChainUnreachableError, ReorganisedError
from zerostate.payment.chain.model import NEWEST, BlockRef, Chain, ChainEvent

STEP_BLOCKS: Final = 256
"""Blocks to rewind when a reorg drops every checkpoint; deeper than any real reorg."""

PAGE_BLOCKS: Final = 1_000
"""Block range of one event search request; equal to the page size."""

MAX_PAGES: Final = 4
"""Maximum pages per call, so that catching up does not starve channel maintenance.

With a provider that serves only a few blocks per request, a day's events take hours.
"""

SEARCHED_BLOCKS: Final = 500_000
"""Event search depth: ten weeks on Ethereum, longer than any challenge window."""

MAX_REWINDS: Final = 12
"""Maximum rewinds per call; load-balanced nodes may never agree on the chain head."""

EventHandler = Callable[[Sequence[ChainEvent]], Awaitable[bool]]
"""Event handler; returns False if the events must be delivered again."""

_log: Final = logging.getLogger(__name__)


class CheckpointStore(Protocol):
    """Persistent checkpoints: the blocks up to which events have been handled."""

    async def newest(self) -> BlockRef | None:
        """Return the latest checkpoint, if any."""

    async def advance(self, block: BlockRef) -> None:
        """Add `block` as the latest checkpoint."""

    async def rewind(self, blocks: int, /) -> None:
        """Discard up to `blocks` of the latest checkpoints."""


@final
class EventFollower:
    """In-order, at-least-once reader of the contract's events.

    Events are replayed after a crash or reorg, so treat an event only as a hint of
    which channel to inspect.

    Attributes:
        reorganisations: Number of reorgs that dropped blocks already read.
        losses: Number of reorgs that dropped every checkpoint, and so may have changed
            earlier events too.
        block: The latest block read.
        caught_up_ns: Monotonic time at which the follower last caught up with the chain
            head, or None.
    """

    def __init__(
        self,
        position: CheckpointStore,
        monotonic_ns: Callable[[], int] = time.monotonic_ns,
    ) -> None:
        self.caught_up_ns: int | None = None
        self._monotonic_ns: Final = monotonic_ns
        self.reorganisations = self.losses = 0
        self.block: BlockRef | None = None
        self._position: Final = position
        self._starting: Final = trio.Lock()
        self._ahead: BlockRef | None = None
        """The latest block read, while some earlier events are still unhandled."""

        self._is_rewinding = False

    async def start(self, chain: Chain) -> bool:
        """Save the chain head as the first checkpoint; return False if one already exists.

        Call this before funding the first channel; earlier events are irrelevant.
        """
        async with self._starting:
            if await self._position.newest() is not None:
                return False
            await self._position.advance((await chain.head()).block)
            return True

    async def follow(self, chain: Chain, handle: EventHandler) -> bool:
        """Read new events, at most `MAX_PAGES` pages of them.

        Args:
            handle: Called with each page's events. If it returns False, they are
                replayed after the chain head is reached.

        Returns:
            Whether the chain head was reached. If not, call again immediately.

        Raises:
            ChainError: An RPC request failed; the next call resumes.
            StoreError: The position could not be saved.
        """
        await self.start(chain)
        rewinds = pages = 0
        while pages < MAX_PAGES:
            since = self._ahead or await self._position.newest()
            try:
                page = await chain.events(since, depth=NEWEST)
            except ReorganisedError:
                if rewinds == MAX_REWINDS or since is None:
                    raise
                await self._rewind(chain, since, 2**rewinds)
                rewinds += 1
                continue
            self._is_rewinding = False
            self.block = page.until
            if page.until == since:
                self._ahead = None
                self.caught_up_ns = self._monotonic_ns()
                return True
            is_handled = await handle(page.events)
            if self._ahead is None and is_handled:
                await self._position.advance(page.until)
            else:
                self._ahead = page.until
            pages += 1
        return False

    async def _rewind(self, chain: Chain, since: BlockRef, blocks: int) -> None:
        if not self._is_rewinding:
            self._is_rewinding = True
            self.reorganisations += 1
            _log.warning("chain reorg dropped %s", since)
        if self._ahead is not None:
            self._ahead = None  # the stored checkpoint may still be canonical
            return
        await self._position.rewind(blocks)
        if await self._position.newest() is None:
            earlier = await chain.block(max(0, since.number - STEP_BLOCKS))
            earlier = earlier or await chain.block(0)
            if earlier is None:
                raise ChainError("RPC node did not return the genesis block")
            await self._position.advance(earlier)
            self.losses += 1


async def find_event(chain: Chain, matches: Callable[[ChainEvent], bool]) -> ChainEvent:
    """Return the latest matching event, searching backwards from the chain head.

    Raises:
        ChainError: No event matches in the last `SEARCHED_BLOCKS` blocks.
    """
    newest = (await chain.head()).block.number
    until, oldest = newest, max(0, newest - SEARCHED_BLOCKS)
    while until > oldest:
        first = max(0, until - PAGE_BLOCKS)
        since = await chain.block(first)
        if since is None:
            raise ChainUnreachableError(f"RPC node did not return block {first}")
        latest = None
        while since.number < until:
            page = await chain.events(since, depth=NEWEST)
            for event in page.events:
                latest = event if matches(event) else latest
            if page.until == since:
                break
            since = page.until
        if latest is not None:
            return latest
        until = first
    raise ChainError(f"no matching event in the last {newest - oldest} blocks")
