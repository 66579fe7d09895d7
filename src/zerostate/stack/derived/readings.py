"""The one source of the minutes that digests analyse, whether a round or a view needs them."""

import asyncio
from collections.abc import Collection, Iterable, Sequence
from typing import ClassVar, Final, Protocol, final

from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.feed import FeedState
from zerostate.stack.derived.span_reader import Reading, SpanReader, batches
from zerostate.stack.store.context.repeatable_reads import repeatable_reads


class Recipient(Protocol):
    """A kind of digest. `needs_charges` is false if the cheaper counters suffice for it."""

    needs_charges: ClassVar[bool]

    def unread(self, minutes: Iterable[int], state: FeedState) -> list[int]:
        """Return the minutes that have changed since it last received them."""

    def offer(self, batch: Sequence[int], reading: Reading, state: FeedState) -> None:
        """Take what is needed from a reading that began after the poll of `state`. Blocks."""


@final
class Readings:
    """Each changed minute is read once, and offered to all digests that lack it.

    Attributes:
        reader: Views may use it for the parts of a digest, which are never stored.
    """

    def __init__(self, data: DerivedData) -> None:
        self.recipients: Final[list[Recipient]] = []
        self.reader: Final = SpanReader(
            data.sources.samples, data.problems, rates=data.sources.rates
        )
        self._lock = asyncio.Lock()

    def share(self, batch: Sequence[int], reading: Reading, state: FeedState) -> None:
        """Pass on the minutes that have been read for their summaries. Blocks."""
        for each in self.recipients:
            each.offer(batch, reading, state)

    async def supply(
        self, digest: Recipient, minutes: Collection[int], state: FeedState
    ) -> None:
        """Bring the minutes of a digest up to `state`. Callers take turns after each batch."""
        for batch in batches(digest.unread(minutes, state), state.counts):
            async with self._lock:
                # The previous caller may have read the same minutes.
                if digest.unread(batch, state):
                    await self._read(batch, state, with_charges=digest.needs_charges)

    async def _read(
        self, batch: Sequence[int], state: FeedState, *, with_charges: bool
    ) -> None:
        read = self.reader.read if with_charges else self.reader.count
        # The scope of a view may have begun before the poll, and lack spans of `state`.
        with repeatable_reads():
            reading = await read(batch, state.counts)
        for each in self.recipients:
            is_sufficient = with_charges or not each.needs_charges
            if is_sufficient and (minutes := each.unread(batch, state)):
                await asyncio.to_thread(each.offer, minutes, reading, state)
