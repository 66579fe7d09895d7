"""All digests that are made from the summariser's pass over new spans."""

from collections.abc import Sequence
from typing import Final, final

from zerostate.clock import Clock
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.feed import ChangeFeed, FeedState
from zerostate.stack.derived.sources import Sources
from zerostate.stack.derived.span_reader import Reading
from zerostate.stack.findings.stored import StoredFindings
from zerostate.stack.statements.stored import StoredStatements
from zerostate.trace_analysis.incidents.isolation import Problems


@final
class StoredDigests:
    """Each method applies that of `MinuteDigests` to every kind."""

    def __init__(
        self,
        database: Database,
        sources: Sources,
        feed: ChangeFeed,
        clock: Clock,
        problems: Problems,
    ) -> None:
        arguments = database, sources, feed, clock, problems
        self.findings: Final = StoredFindings(*arguments)
        self.statements: Final = StoredStatements(*arguments)

    @property
    def backlog(self) -> int:
        return max(self.statements.backlog, self.findings.backlog)

    def offer(self, batch: Sequence[int], reading: Reading, state: FeedState) -> None:
        self.statements.offer(batch, reading, state)
        self.findings.offer(batch, reading, state)

    async def drop_removed(self) -> None:
        await self.statements.drop_removed()
        await self.findings.drop_removed()

    async def advance(self) -> None:
        await self.statements.advance()
        await self.findings.advance()
