"""How long the spans of a service took over time: charts and heat maps of one question."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Final, final

from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError
from zerostate.stack.api.native.operations import (
    read_query,
    slowest_of,
    sums_of,
    time_fields,
)
from zerostate.stack.api.params import first, parse_kind
from zerostate.stack.api.responses import answer, build_aside, v3_errors
from zerostate.stack.store import MetricsQuery, OperationMetrics, Reader
from zerostate.stack.store.call_metrics import RECEIVERS
from zerostate.stack.store.span_metrics import (
    BUCKETS_AN_OCTAVE,
    MINUTE_NS,
    bucket_begin_ns,
)
from zerostate.units import NS_PER_US

ROWS_AN_OCTAVE: Final = 4
"""Rows of a heat map between a duration and twice that."""

_BUCKETS_A_ROW: Final = BUCKETS_AN_OCTAVE // ROWS_AN_OCTAVE


@final
class DurationsApi:
    """``/api/zs/durations``."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        """Return the route, with its errors in the v3 envelope."""
        return [Route("/api/zs/durations", v3_errors(self._durations))]

    async def _durations(self, request: Request) -> Response:
        params = request.query_params
        query = read_query(params, self._clock.wall_ns())
        if query.service is None:
            raise InvalidQueryError("parameter 'service' is required")
        found = await self._reader.operation_metrics(query)
        meant = _meant(found, params)
        return await build_aside(partial(_answer_durations, query, meant))


def calls_to(found: Iterable[OperationMetrics]) -> list[OperationMetrics]:
    """Return the calls that a service received; all of its spans if it received none.

    Programs that nobody calls, such as a nightly job, have no better measure.
    """
    some = list(found)
    return [one for one in some if one.kind in RECEIVERS] or some


def _meant(
    found: Iterable[OperationMetrics], params: QueryParams
) -> list[OperationMetrics]:
    operation, kind = params.get("operation"), first(params, "kind")
    if operation is None and kind is None:
        return calls_to(found)
    number = None if kind is None else parse_kind(*kind)
    return [
        one
        for one in found
        if operation in (None, one.operation) and number in (None, one.kind)
    ]


def _answer_durations(
    query: MetricsQuery, found: Sequence[OperationMetrics]
) -> Response:
    points: defaultdict[int, list[OperationMetrics]] = defaultdict(list)
    for one in found:
        points[one.minute].append(one)
    minutes = query.last_minute - query.first_minute + 1
    rows = {minute: _rows(some) for minute, some in sorted(points.items())}
    numbers = {row for counts in rows.values() for row in counts}
    every = range(min(numbers), max(numbers) + 1) if numbers else range(0)
    return answer(
        {
            **time_fields(query),
            **sums_of(found, minutes),
            "receivesCalls": any(one.kind in RECEIVERS for one in found),
            "slowest": slowest_of(found) if found else None,
            "bounds": [
                bucket_begin_ns(row * _BUCKETS_A_ROW) / NS_PER_US
                for row in (*every, every.stop)
                if numbers
            ],
            "points": [
                {
                    "start": minute * MINUTE_NS // NS_PER_US,
                    **sums_of(points[minute], query.step_minutes or minutes),
                    "counts": [counts[row] for row in every],
                }
                for minute, counts in rows.items()
            ],
        }
    )


def _rows(found: Iterable[OperationMetrics]) -> Counter[int]:
    """Return how many spans are in each row of a heat map."""
    counts: Counter[int] = Counter()
    for one in found:
        durations = one.durations
        for bucket, count in zip(durations.buckets, durations.counts, strict=True):
            counts[bucket // _BUCKETS_A_ROW] += count
    return counts
