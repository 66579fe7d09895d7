"""Follows the events of the channel contract across restarts and reorganisations."""

import logging
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Final, Protocol, final

import trio

from zerostate.errors import ChainError, ChainUnreachableError, ReorganisedError
from zerostate.payment.chain.model import NEWEST, BlockRef, Chain, ChainEvent

STEP_BLOCKS: Final = 256
"""How far to go back when the chain has dropped all blocks that are remembered. No chain
in use drops that many."""

PAGE_BLOCKS: Final = 1_000
"""Blocks that are searched for an event with one request: as many as a page has."""

MAX_PAGES: Final = 4
"""Pages that are read in one call. A node that returns the events of a few blocks only
takes hours for a day's, and channels need attention in the meantime."""

SEARCHED_BLOCKS: Final = 500_000
"""How far back an event is searched: ten weeks of Ethereum, longer than any window."""

MAX_REWINDS: Final = 12
"""Steps back in one call. Several nodes behind one address can disagree about the newest
block forever."""

HandlesEvents = Callable[[Sequence[ChainEvent]], Awaitable[bool]]
"""Handles events, and returns whether they may be forgotten."""

_log: Final = logging.getLogger(__name__)


class Position(Protocol):
    """The blocks up to which events were handled, on disk."""

    async def newest(self) -> BlockRef | None:
        """Return the newest of them, if any."""

    async def advance(self, block: BlockRef) -> None:
        """Add `block`, which becomes the newest."""

    async def rewind(self, blocks: int, /) -> None:
        """Forget the newest of them, `blocks` at most."""


@final
class Follower:
    """Reads the contract's events in order, each at least once.

    After a crash or a reorganisation, events are read again. So an event only says which
    channel to look at.

    Attributes:
        reorganisations: How often the chain dropped blocks whose events were read.
        losses: How often it dropped all of them that are remembered. Events before them
            may have changed as well.
        block: The newest block whose events were read.
        looked_ns: When that was the newest block of the chain, by `monotonic_ns`; None
            if never.
    """

    def __init__(
        self,
        position: Position,
        monotonic_ns: Callable[[], int] = time.monotonic_ns,
    ) -> None:
        self.looked_ns: int | None = None
        self._monotonic_ns: Final = monotonic_ns
        self.reorganisations = self.losses = 0
        self.block: BlockRef | None = None
        self._position: Final = position
        self._starting: Final = trio.Lock()
        self._ahead: BlockRef | None = None
        """The newest block read, if some events before it are still to be handled."""

        self._is_rewinding = False

    async def start(self, chain: Chain) -> bool:
        """Start at the newest block, unless this was done before.

        To be called before the first channel is funded: earlier events do not matter.

        Returns:
            Whether it started now.
        """
        async with self._starting:
            if await self._position.newest() is not None:
                return False
            await self._position.advance((await chain.head()).block)
            return True

    async def follow(self, chain: Chain, handle: HandlesEvents) -> bool:
        """Read new events, at most `MAX_PAGES` pages of them.

        Args:
            chain: Where to read.
            handle: Called with the events of each page. If it returns False, they are
                read again once the newest block has been reached.

        Returns:
            Whether the newest block has been reached. If not, call again immediately.

        Raises:
            ChainError: The node failed; the next call continues.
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
                self.looked_ns = self._monotonic_ns()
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
            _log.warning("the chain was reorganised: %s was dropped", since)
        if self._ahead is not None:
            self._ahead = None  # what is on disk may still be in the chain
            return
        await self._position.rewind(blocks)
        if await self._position.newest() is None:
            earlier = await chain.block(max(0, since.number - STEP_BLOCKS))
            earlier = earlier or await chain.block(0)
            if earlier is None:
                raise ChainError("the node has no block 0")
            await self._position.advance(earlier)
            self.losses += 1


async def find_event(chain: Chain, matches: Callable[[ChainEvent], bool]) -> ChainEvent:
    """Return the newest event that `matches`, searching back from the newest block.

    Raises:
        ChainError: There is none in the last `SEARCHED_BLOCKS` blocks.
    """
    newest = (await chain.head()).block.number
    until, least = newest, max(0, newest - SEARCHED_BLOCKS)
    while until > least:
        first = max(0, until - PAGE_BLOCKS)
        since = await chain.block(first)
        if since is None:
            raise ChainUnreachableError(f"the node has no block {first} now")
        found = None
        while since.number < until:
            page = await chain.events(since, depth=NEWEST)
            for event in page.events:
                found = event if matches(event) else found
            if page.until == since:
                break
            since = page.until
        if found is not None:
            return found
        until = first
    raise ChainError(f"no such event in the last {newest - least} blocks")
