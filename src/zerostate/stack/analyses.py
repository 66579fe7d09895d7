"""The assembly of all kinds of derived data on one change feed and one scheduler."""

import asyncio
from typing import Final, final

from zerostate.stack.derived.consumer import with_repair
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.readings import Readings
from zerostate.stack.derived.scheduler import Scheduler
from zerostate.stack.error_groups.triage import ErrorTriage
from zerostate.stack.findings.stored import StoredFindings
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.queues.stored import StoredQueues
from zerostate.stack.requests.stored import StoredRequests
from zerostate.stack.statements.stored import StoredStatements
from zerostate.stack.store import Reader


@final
class Analyses:
    """The requests, incidents, error groups, statements, queues and findings of a store."""

    def __init__(self, reader: Reader, data: DerivedData) -> None:
        self.data: Final = data
        self.evaluator: Final = Evaluator(data)
        self.incidents: Final = IncidentListing(
            self.evaluator, data.sources.triage, reader
        )
        self.errors: Final = ErrorTriage(reader, self.evaluator)
        readings = Readings(data)
        self.evaluator.offers.extend([readings.share, self.errors.search.listing.offer])
        self.statements: Final = StoredStatements(self.evaluator, readings)
        self.findings: Final = StoredFindings(self.evaluator, readings)
        self.queues: Final = StoredQueues(self.evaluator, readings)
        self.requests: Final = StoredRequests(
            reader, self.evaluator, readings, self.queues.repeated
        )
        self.scheduler: Final = Scheduler(
            data,
            urgent=[self.evaluator, self.errors.history],
            deferred=[self.requests, self.statements, self.queues, self.findings],
        )

    async def erase_deleted(self, *, erases_history: bool) -> None:
        """Remove everything that was derived from deleted telemetry, also from the file.

        With `erases_history`, also remove what cannot be searched because its telemetry has
        expired.

        Raises:
            ZeroStateError: A query or a write failed.
        """

        async def erase() -> None:
            await self.scheduler.erase_deleted()
            if erases_history:
                await self.evaluator.erase_history()
                await self.errors.history.erase_history()
            await asyncio.to_thread(self.data.database.rebuild)

        # The rebuild reads every page, so it can find damage that no round would.
        await with_repair(erase, self.evaluator)
