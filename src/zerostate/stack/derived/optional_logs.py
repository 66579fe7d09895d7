"""The log records as derived data reads them, so that no log query can stop an evaluation."""

import logging
import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from time import monotonic
from typing import Final, TypeVar, cast, final

import pyarrow as pa

from zerostate.clock import Clock
from zerostate.errors import QueryDeadlineError, ZeroStateError
from zerostate.stack.store import LogPage, LogQuery, LogReader
from zerostate.stack.store.aggregates.exception_shapes import (
    SCHEMA,
    ExceptionLookup,
    ExceptionShapes,
)
from zerostate.stack.store.context.result_memory import ResultTooLargeError
from zerostate.stack.store.model.logs import LogVolume
from zerostate.units import NS_PER_S

_REPORTED_S: Final = 300
"""Some failed queries are repeated only every few minutes."""

_MIN_PAUSE_S: Final = 5
"""A query that fails sooner costs too little to pause the others."""

_TIMED_OUT: Final = "a query timed out"

_Result = TypeVar("_Result")

_log: Final = logging.getLogger(__name__)


@final
class OptionalLogs:
    """A `LogReader` that reports every failure as a timeout, which its callers survive.

    After a slow failure, all queries fail immediately for as long as it took. Logs therefore
    delay the evaluation of spans by at most half.
    """

    def __init__(self, logs: LogReader, clock: Clock) -> None:
        self._logs, self._clock = logs, clock
        self._failure = ""
        self._failed_s = self._resume_s = -math.inf

    @property
    def problem(self) -> str:
        """Why a query has recently failed, or an empty string."""
        is_recent = self._clock.wall_ns() / NS_PER_S < self._failed_s + _REPORTED_S
        return self._failure if is_recent else ""

    async def find(self, query: LogQuery) -> LogPage:
        with suppress(QueryDeadlineError):
            start_s = monotonic()
            page = await self._read(lambda: self._logs.find(query), query.limit)
            if page.is_partial:
                self._record(_TIMED_OUT, start_s)
            return page
        return LogPage((), is_partial=True)

    async def volume(self, query: LogQuery, step_ns: int) -> LogVolume:
        return await self._read(lambda: self._logs.volume(query, step_ns))

    async def services(self) -> tuple[str, ...]:
        return await self._read(self._logs.services)

    async def exception_shapes(self, query: LogQuery) -> pa.Table:
        logs = cast("object", self._logs)
        if not isinstance(logs, ExceptionShapes):
            return SCHEMA.empty_table()
        return await self._read(lambda: logs.exception_shapes(query))

    async def traces_with_exceptions(self, trace_ids: Sequence[bytes]) -> set[bytes]:
        logs = cast("object", self._logs)
        if not isinstance(logs, ExceptionLookup):
            return set(trace_ids)
        return await self._read(lambda: logs.traces_with_exceptions(trace_ids))

    async def _read(
        self, read: Callable[[], Awaitable[_Result]], limit: int = 1
    ) -> _Result:
        start_s = monotonic()
        if start_s < self._resume_s:
            raise QueryDeadlineError(f"cannot read log records: {self._failure}")
        try:
            return await read()
        except ZeroStateError as error:
            if isinstance(error, ResultTooLargeError) and limit > 1:
                # The caller asks for fewer records.
                raise
            self._record(str(error), start_s)
            raise QueryDeadlineError(f"cannot read log records: {error}") from error

    def _record(self, failure: str, start_s: float) -> None:
        if not self.problem:
            _log.warning("the evaluation cannot read log records: %s", failure)
        self._failure, self._failed_s = failure, self._clock.wall_ns() / NS_PER_S
        if (time_s := monotonic() - start_s) >= _MIN_PAUSE_S:
            self._resume_s = monotonic() + time_s
