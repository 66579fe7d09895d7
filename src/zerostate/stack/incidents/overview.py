"""The background analysis of the last hour, whose stored results the overview then finds."""

from contextlib import suppress
from dataclasses import replace
from typing import Final, final

from zerostate.errors import QueryDeadlineError, StoreUnavailableError
from zerostate.stack.diagnosis.error_groups import error_groups
from zerostate.stack.diagnosis.findings import FindingRanker
from zerostate.stack.diagnosis.trace_sample import Window
from zerostate.stack.incidents.error_triage import ErrorTriage
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.server.periodic import PERIODIC
from zerostate.stack.store import Reader
from zerostate.stack.store.context.omissions import collect_omissions
from zerostate.stack.store.context.result_memory import ResultMemory
from zerostate.units import NS_PER_S

INTERVAL_S: Final = 300
"""The length of the shortest period with stored results."""

_RANGE_NS: Final = 3_600 * NS_PER_S


@final
class OverviewAnalysis:
    def __init__(
        self, reader: Reader, evaluator: Evaluator, errors: ErrorTriage
    ) -> None:
        self._reader, self._evaluator, self._errors = reader, evaluator, errors
        self._ranker = FindingRanker(reader, evaluator.clock)
        # It loads what a viewer would, so it has the same limits.
        self._memory = ResultMemory(pool=MEMORY.results)

    async def run(self) -> None:
        """Analyse until cancelled."""
        await PERIODIC.repeat("overview", self.analyse, INTERVAL_S)

    async def analyse(self) -> None:
        now_ns = self._evaluator.clock.wall_ns()
        # A store that is too busy loses nothing: a viewer computes what is missing.
        # Only collected omissions keep a result that timed out from being stored.
        with (
            suppress(QueryDeadlineError, StoreUnavailableError),
            collect_omissions(),
            self._memory.request(),
        ):
            window = await Window.load(self._reader, (now_ns - _RANGE_NS, now_ns))
            window = replace(window, results=await self._evaluator.stored.open())
            await error_groups(self._errors.search, window)
            await self._ranker.findings(window)
