"""The stored comparisons of all logs and metrics around incidents, each made on its first view."""

import asyncio
from collections.abc import Collection
from contextlib import suppress
from typing import Final, NamedTuple, final

from zerostate.errors import ZeroStateError
from zerostate.stack.comparison.evidence import EvidenceReader
from zerostate.stack.comparison.log_changes import Periods
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.records import decode_record
from zerostate.stack.derived.schemas import ConcurrentChanges
from zerostate.stack.incidents.concurrent_changes import concurrent_changes
from zerostate.stack.incidents.schemas import Incident
from zerostate.units import NS_PER_S

_KIND: Final = "surveys"

_MAX_GROWTH: Final = 1.1
"""While telemetry arrives for an incident, a survey serves until it has grown by this factor."""


class _Survey(NamedTuple):
    """The cached logs and metrics that changed with an incident, with the data to detect staleness."""

    axis: tuple[str, str]
    volume: tuple[int, int]
    changes: ConcurrentChanges


@final
class Surveys:
    def __init__(self, database: Database, reader: EvidenceReader) -> None:
        self._database, self._reader = database, reader
        self._generation = 0

    async def get(
        self, incident: Incident, periods: Periods, places: Collection[str]
    ) -> ConcurrentChanges:
        generation, series = self._generation, incident["series"]
        axis = series["startTimeUnixNano"], series["stepNano"]
        volume = await self._reader.volume(
            periods.before[0] / NS_PER_S, periods.during[1] / NS_PER_S
        )
        old = await asyncio.to_thread(self._load, incident["id"])
        if (
            old
            and old.axis == axis
            and all(
                now <= then * _MAX_GROWTH
                for now, then in zip(volume, old.volume, strict=True)
            )
        ):
            for metric in old.changes["metrics"]:
                count = len(series["values"])
                metric["values"] = [*metric["values"], *[None] * count][:count]
            return old.changes
        stores = self._reader.logs, self._reader.metrics
        changes = await concurrent_changes(incident, periods, places, stores)
        if changes["complete"]:
            survey = _Survey(axis, volume, changes)
            await asyncio.to_thread(self._save, incident["id"], survey, generation)
        return changes

    def keep(self, ids: Collection[str]) -> None:
        """Delete the cached log and metric comparisons of all incidents except `ids`. Blocks."""
        with self._database.transaction():
            # A survey that is under way may have read what is now being deleted.
            self._generation += 0 if ids else 1
            rows = self._database.rows("select key from facts where kind = ?", _KIND)
            removed = {key for (key,) in rows}.difference(ids)
            self._database.update_records(_KIND, dict.fromkeys(removed), {})

    def _load(self, key: str) -> _Survey | None:
        with suppress(ZeroStateError):
            statement = "select content from facts where kind = ? and key = ?"
            for (content,) in self._database.rows(statement, _KIND, key):
                return decode_record(_KIND, content, _Survey)
        return None

    def _save(self, key: str, survey: _Survey, generation: int) -> None:
        with suppress(ZeroStateError), self._database.transaction():
            if generation == self._generation:
                self._database.update_records(_KIND, {}, {key: survey})
