"""The stored results from which error groups and findings are assembled."""

import hashlib
import json
from bisect import bisect_left
from collections.abc import Collection, Hashable, Mapping
from contextlib import suppress
from functools import cache
from importlib.metadata import version
from itertools import accumulate
from typing import Final, TypeVar, final

from zerostate.errors import ZeroStateError
from zerostate.stack.incidents.database import Database
from zerostate.stack.incidents.records import pack, unpack
from zerostate.stack.incidents.sources import Sources
from zerostate.stack.store.capabilities.stored_results import Result, StoredResults

MAX_STORED_BYTES: Final = 32 * 10**6
"""Enough for a day of an open overview. The oldest results are removed first."""

_MAX_RESULT_BYTES: Final = MAX_STORED_BYTES // 16
"""About 50,000 failed traces. A larger result would displace too many others."""

_ROW_BYTES: Final = 100

_Value = TypeVar("_Value")


@final
class ResultTable:
    """The table of results. Methods other than `open` block, and raise like `Database`."""

    def __init__(self, database: Database, sources: Sources) -> None:
        self.database: Final = database
        self.erasures = 0
        self._sources = sources

    async def open(self) -> StoredResults:
        """Return the results for an analysis that begins now."""
        erasures, samples = self.erasures, self._sources.samples
        counts = await samples.minute_counts()
        return _Results(self, erasures, counts, samples.unsealed_minutes)

    def erase(self) -> None:
        """Remove all results, including those of the analyses that are under way."""
        self.erasures += 1
        self.database.rows("delete from results")

    def expire(self, counts: Mapping[int, int]) -> bool:
        """Remove the results whose minutes have lost spans, and the oldest beyond the limit.

        Return whether spans were lost.
        """
        current = _Results(self, self.erasures, counts)
        with self.database.transaction():
            rows = self.database.rows(
                "select rowid, first_minute, end_minute, spans, length(content)"
                " from results order by rowid desc"
            )
            lost, surplus, size_bytes = [], [], 0
            for row, first_minute, end_minute, spans, content_bytes in rows:
                if current.span_count(range(first_minute, end_minute)) < spans:
                    lost.append(row)
                    continue
                size_bytes += content_bytes + _ROW_BYTES
                if size_bytes > MAX_STORED_BYTES:
                    surplus.append(row)
            self.database.write(
                "delete from results where rowid = ?", zip(lost + surplus)
            )
        return bool(lost)


@final
class _Results:
    def __init__(
        self,
        table: ResultTable,
        erasures: int,
        counts: Mapping[int, int],
        unsealed: Collection[int] = (),
    ) -> None:
        self._table, self._erasures, self._unsealed = table, erasures, unsealed
        self._minutes = sorted(counts)
        self._totals = [0, *accumulate(counts[each] for each in self._minutes)]

    @property
    def last_minute(self) -> int:
        return self._minutes[-1] if self._minutes else 0

    def span_count(self, minutes: range) -> int:
        first = bisect_left(self._minutes, minutes.start)
        end = bisect_left(self._minutes, minutes.stop)
        return self._totals[end] - self._totals[first]

    def is_sealed(self, minutes: range) -> bool:
        return not any(each in minutes for each in self._unsealed)

    def load(
        self, keys: Collection[Hashable], kind: type[_Value]
    ) -> dict[Hashable, _Value]:
        names, found = {_name(key): key for key in keys}, {}
        # The evaluator reports and repairs the failures of the database.
        with suppress(ZeroStateError):
            for name, content in self._table.database.rows(
                "select name, content from results"
                " where name in (select value from json_each(?))",
                json.dumps(list(names)),
            ):
                found[names[name]] = unpack(content, kind)
        return found

    def save(self, results: Mapping[Hashable, Result]) -> None:
        rows = [
            (_name(key), minutes.start, minutes.stop, count, content)
            for key, (value, minutes) in results.items()
            # Without spans to lose, a result would never expire.
            if (count := self.span_count(minutes))
            and len(content := pack(value)) <= _MAX_RESULT_BYTES
        ]
        if not rows:
            return
        database = self._table.database
        with suppress(ZeroStateError), database.transaction():
            if self._erasures == self._table.erasures:
                database.write("replace into results values (?, ?, ?, ?, ?)", rows)


def _name(key: Hashable) -> str:
    """Hash a key, which may hold text from spans. Another release may analyse differently."""
    return hashlib.sha256(repr((_release(), key)).encode()).hexdigest()[:32]


@cache
def _release() -> str:
    return version("zerostate")
