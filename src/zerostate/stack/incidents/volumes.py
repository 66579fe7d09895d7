"""The numbers of log records and data points in the windows that explain changes."""

import asyncio
from typing import Final, final

from zerostate.stack.comparison.evidence import EvidenceReader
from zerostate.stack.derived.sources import Journals
from zerostate.stack.store.capabilities.journal import Events
from zerostate.units import NS_PER_S

_MAX_WINDOWS: Final = 256
"""Far more windows than await telemetry together. Each takes about 300 bytes."""


@final
class Volumes:
    """A cache of the numbers of log records and data points in time ranges.

    Once it is used, the stores' journals queue invalidation events for it, so discard it when it is
    idle.
    """

    def __init__(self, evidence: EvidenceReader, journals: Journals | None) -> None:
        self._evidence = evidence
        self._journals = journals
        self._counts: dict[tuple[int, int], tuple[int, int]] = {}

    async def count(self, window_s: tuple[int, int]) -> tuple[int, int]:
        """Return the numbers of log records and data points in a range, as `EvidenceReader.volume` does."""
        if self._journals is None:
            return await self._evidence.volume(*window_s)
        await asyncio.to_thread(self._drop_changed, self._journals)
        if window_s not in self._counts:
            if len(self._counts) >= _MAX_WINDOWS:
                self._counts.clear()
            self._counts[window_s] = await self._evidence.volume(*window_s)
        return self._counts[window_s]

    def _drop_changed(self, journals: Journals) -> None:
        for journal in (journals.logs, journals.metrics):
            events = journal.take(self)
            for window_s in list(self._counts):
                if events is None or _may_change(events, *window_s):
                    del self._counts[window_s]


def _may_change(events: Events, first_s: int, last_s: int) -> bool:
    if events.deleted or events.expired:
        return True
    return any(
        minute >= first_s // 60 and earliest_ns <= last_s * NS_PER_S
        for minute, earliest_ns in events.arrived.items()
    )
