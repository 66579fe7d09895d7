"""The background task that keeps incidents, error groups and findings up to date."""

from time import monotonic
from typing import Final, final

from zerostate.errors import StoreUnavailableError
from zerostate.stack.incidents.error_history import ErrorHistory
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.server.periodic import PERIODIC
from zerostate.stack.store.context.result_memory import ResultMemory

INTERVAL_S: Final = 20
"""The longest time between rounds. Holds lapse and incidents close even without new data."""

POLL_INTERVAL_S: Final = 0.5

_EARLY_SHARE: Final = 0.01
"""New data starts a round early while rounds take less than this share of the time."""

_MAX_CREDIT_S: Final = 3.0
"""The time for early rounds that an idle stack saves up, as for an import in several files."""

_SHARED_INTERVAL_S: Final = 5
"""A shared database does not report new data, so it is polled at most this often."""


@final
class Scheduler:
    def __init__(self, evaluator: Evaluator, errors: ErrorHistory) -> None:
        self._evaluator, self._errors = evaluator, errors
        # It loads what a request would, so it has the same limits.
        self._memory = ResultMemory(pool=MEMORY.results)
        self._started_s = monotonic() - INTERVAL_S
        self._credit_s = _MAX_CREDIT_S
        self._version: object = None
        self._has_backlog = False

    async def run(self) -> None:
        """Run rounds until cancelled."""
        self._evaluator.is_scheduled = True
        try:
            await PERIODIC.repeat("incidents", self._run_due, INTERVAL_S)
        finally:
            self._evaluator.stop()
            self._errors.stop()

    async def _run_due(self) -> float:
        elapsed_s, version = monotonic() - self._started_s, self._evaluator.feed.version
        credit_s = min(self._credit_s + elapsed_s * _EARLY_SHARE, _MAX_CREDIT_S)
        has_news = (
            elapsed_s >= _SHARED_INTERVAL_S
            if version is None
            else version != self._version
        )
        if self._has_backlog or elapsed_s >= INTERVAL_S or (has_news and credit_s > 0):
            self._started_s, self._version = monotonic(), version
            await self.advance()
            credit_s -= monotonic() - self._started_s
            # The cost of a backlog delays no round beyond the next.
            self._credit_s = max(credit_s, -INTERVAL_S * _EARLY_SHARE)
        return 0 if self._has_backlog else POLL_INTERVAL_S

    async def advance(self) -> None:
        """Apply the feed's changes to each kind of result, or a slice of its backlog."""
        evaluator, errors = self._evaluator, self._errors
        await evaluator.advance()
        try:
            await errors.advance()
        except Exception:
            # Error groups that cannot be counted must not hold up the other results.
            await self._finish_round(error_backlog=0)
            raise
        await self._finish_round(errors.backlog)

    async def _finish_round(self, error_backlog: int) -> None:
        evaluator, digests = self._evaluator, self._evaluator.digests
        for listener in evaluator.listeners:
            listener.set()
        if problem := evaluator.health.problem:
            raise StoreUnavailableError(problem)
        self._has_backlog = bool(evaluator.health.backlog_spans or error_backlog)
        if self._has_backlog:
            # The counters of a long backlog would not fit in memory.
            with evaluator.reporting_damage():
                await digests.statements.advance(only_offered=True)
        else:
            with self._memory.request(), evaluator.reporting_damage():
                await digests.advance()
                await evaluator.feed.drop_empty(
                    min(evaluator.cursor, self._errors.cursor)
                )
            self._has_backlog = bool(digests.backlog) or evaluator.owes_upkeep
