"""Jaeger's Monitor API (service performance monitoring): latency, call and error rates."""

import datetime as dt
import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from typing import Final, TypeAlias, final

import numpy as np
from starlette.datastructures import QueryParams
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import BaseRoute, Route

from zerostate.clock import Clock
from zerostate.errors import InvalidQueryError
from zerostate.stack.api.jaeger.rolling_windows import Numbers, RollingHistograms
from zerostate.stack.api.params import (
    MAX_TIME_NS,
    get_param,
    parse_bool,
    parse_int,
    parse_kind,
)
from zerostate.stack.api.responses import (
    build_in_thread,
    json_response,
    v1_errors,
    v1_response,
)
from zerostate.stack.otlp import StatusCode
from zerostate.stack.store import MetricsQuery, OperationMetrics, Reader
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.model.coverage import Coverage
from zerostate.units import NS_PER_MS

MAX_POINTS: Final = 11_000
"""Maximum points per series, as in Prometheus."""

MAX_PERIODS: Final = 11_000
"""Maximum aggregation periods per query: about a week at one-minute resolution."""

_MINUTE_MS: Final = 60_000
_LOOKBACK_MS: Final = 3_600_000
_STEP_MS: Final = 5_000
_RATE_PER_MS: Final = 600_000
_KINDS: Final = ("SPAN_KIND_SERVER",)
_MAX_MS: Final = MAX_TIME_NS // NS_PER_MS

_Labels: TypeAlias = tuple[tuple[str, str], ...]
_Values: TypeAlias = Callable[[RollingHistograms, RollingHistograms, Numbers], Numbers]
"""A function of the calls, the errors and the covered seconds of each window."""


@dataclass(frozen=True, slots=True)
class _MonitorQuery:
    """Parameters common to all Monitor queries.

    Each point in `times_ms` aggregates the preceding `rate_per_ms`.
    """

    services: tuple[str, ...]
    by_operation: bool
    kinds: frozenset[int]
    times_ms: range
    rate_per_ms: int

    @classmethod
    def parse(cls, params: QueryParams, now_ms: int) -> "_MonitorQuery":

        def number(name: str, default: int, minimum: int = 1) -> int:
            param = get_param(params, name)
            return default if param is None else parse_int(*param, minimum, _MAX_MS)

        if not (services := params.getlist("service")):
            raise InvalidQueryError("parameter 'service' is required")
        grouped = get_param(params, "groupByOperation")
        end_ms, step_ms = number("endTs", now_ms, 0), number("step", _STEP_MS)
        lookback_ms = number("lookback", _LOOKBACK_MS)
        if lookback_ms // step_ms >= MAX_POINTS:
            raise InvalidQueryError(
                f"'lookback' and 'step' yield {lookback_ms // step_ms + 1} points; the "
                f"limit is {MAX_POINTS}: increase 'step' or reduce 'lookback'"
            )
        kinds = params.getlist("spanKind") or _KINDS
        return cls(
            services=tuple(dict.fromkeys(services)),
            by_operation=grouped is not None and parse_bool(*grouped),
            kinds=frozenset(parse_kind("spanKind", kind) for kind in kinds),
            times_ms=range(end_ms - lookback_ms, end_ms + 1, step_ms),
            rate_per_ms=number("ratePer", _RATE_PER_MS),
        )


@final
class MonitorApi:
    """Handlers for ``/api/metrics/*``, with errors in the v1 envelope."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        endpoints = {
            "latencies": self._latencies,
            "calls": self._calls,
            "errors": self._errors,
            "minstep": _min_step,
        }
        return [
            Route(f"/api/metrics/{name}", v1_errors(endpoint))
            for name, endpoint in endpoints.items()
        ]

    async def _latencies(self, request: Request) -> Response:
        param = get_param(request.query_params, "quantile")
        if param is None:
            raise InvalidQueryError("parameter 'quantile' is required")
        ratio = _ratio(*param)
        return await self._family(
            request,
            "latencies",
            f"{ratio:.2f}th quantile latency",
            lambda calls, _errors, _seconds: calls.quantiles_ms(ratio),
        )

    async def _calls(self, request: Request) -> Response:
        return await self._family(
            request,
            "call_rate",
            "calls/sec",
            lambda calls, _errors, seconds: calls.counts / seconds,
        )

    async def _errors(self, request: Request) -> Response:
        return await self._family(
            request,
            "error_rate",
            "error rate, computed as a fraction of errors/sec over calls/sec",
            lambda calls, errors, _seconds: errors.counts / np.maximum(calls.counts, 1),
        )

    async def _family(
        self, request: Request, name: str, help_text: str, values: _Values
    ) -> Response:
        now_ns = self._clock.wall_ns()
        query = _MonitorQuery.parse(request.query_params, now_ns // NS_PER_MS)
        starts_ns = await self._reader.start_range()
        coverage = Coverage.of(starts_ns, query.times_ms[-1] * NS_PER_MS, now_ns)
        periods = _Periods.of(query, coverage)
        rows = [
            row
            for service in query.services
            for row in await self._reader.operation_metrics(periods.query(service))
            if row.kind in query.kinds
        ]
        grouped = "service & operation" if query.by_operation else "service"
        is_estimate = any(row.durations.is_estimate for row in rows)
        note = "; estimated from sampled spans" if is_estimate else ""
        prefix = "service_operation" if query.by_operation else "service"
        family: dict[str, object] = {
            "name": f"{prefix}_{name}",
            "type": "GAUGE",
            "help": f"{help_text}, grouped by {grouped}{note}",
        }
        return await build_in_thread(
            partial(_family_response, family, query, periods, rows, values)
        )


@dataclass(frozen=True, slots=True)
class _Periods:
    """Equal aggregation periods, sized so that every window is a whole number of them.

    Attributes:
        minutes: Period length.
        first_minute: Start of the first period.
        starts: First period of each point's window.
        ends: End of each point's window (exclusive).
        seconds: Covered time of each point's window.
    """

    minutes: int
    first_minute: int
    starts: Numbers
    ends: Numbers
    seconds: Numbers

    @classmethod
    def of(cls, query: _MonitorQuery, coverage: Coverage) -> "_Periods":
        """Return the periods that cover the requested points.

        Raises:
            InvalidQueryError: More than `MAX_PERIODS` are needed.
        """
        times = query.times_ms
        window = max(1, query.rate_per_ms // _MINUTE_MS)
        step = times.step // _MINUTE_MS if times.step % _MINUTE_MS == 0 else 1
        length = math.gcd(window, step)
        # A window includes the minute of its point, which may be incomplete.
        last_minutes = np.array(times, np.int64) // _MINUTE_MS
        count = int(last_minutes[-1] - last_minutes[0] + window) // length
        if count > MAX_PERIODS:
            raise InvalidQueryError(
                f"'lookback' and 'ratePer' cover {count} periods of {length} min; the "
                f"limit is {MAX_PERIODS}: reduce 'lookback' or 'ratePer'"
            )
        first_minute = int(last_minutes[0]) - window + 1
        ends = (last_minutes + 1 - first_minute) // length
        seconds = [
            coverage.seconds((end - window) * MINUTE_NS, end * MINUTE_NS)
            for end in (last_minutes + 1).tolist()
        ]
        starts = ends - window // length
        return cls(length, first_minute, starts, ends, np.array(seconds))

    def query(self, service: str) -> MetricsQuery:
        return MetricsQuery(
            service=service,
            first_minute=self.first_minute,
            last_minute=self.first_minute + int(self.ends[-1]) * self.minutes - 1,
            step_minutes=self.minutes,
        )

    def windows(self, rows: Iterable[OperationMetrics]) -> RollingHistograms:
        return RollingHistograms(
            int(self.ends[-1]),
            self.starts,
            self.ends,
            (
                ((row.minute - self.first_minute) // self.minutes, row.durations)
                for row in rows
            ),
        )


def _family_response(
    family: dict[str, object],
    query: _MonitorQuery,
    periods: _Periods,
    rows: Iterable[OperationMetrics],
    values: _Values,
) -> Response:
    series: defaultdict[_Labels, list[OperationMetrics]] = defaultdict(list)
    for row in rows:
        operation = [("operation", row.operation)] if query.by_operation else []
        series[*operation, ("service_name", row.service)].append(row)
    metrics = []
    for labels, series_rows in sorted(series.items()):
        calls = periods.windows(series_rows)
        errors = periods.windows(
            row for row in series_rows if row.status == StatusCode.ERROR
        )
        points = _points(
            query.times_ms, calls.counts, values(calls, errors, periods.seconds)
        )
        metrics.append(
            {
                "labels": [{"name": name, "value": value} for name, value in labels],
                "metricPoints": list(points),
            }
        )
    return json_response(family | {"metrics": metrics})


def _points(
    times_ms: range, counts: Numbers, values: Numbers
) -> Iterator[dict[str, object]]:
    for at_ms, count, value in zip(
        times_ms, counts.tolist(), values.tolist(), strict=True
    ):
        if count:
            moment = dt.datetime.fromtimestamp(at_ms / 1e3, dt.UTC)
            text = moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
            yield {"gaugeValue": {"doubleValue": value}, "timestamp": text}


async def _min_step(_request: Request) -> Response:
    return v1_response(_MINUTE_MS)


def _ratio(name: str, text: str) -> float:
    try:
        ratio = float(text)
    except ValueError:
        ratio = math.nan
    if not 0 <= ratio <= 1:
        raise InvalidQueryError(
            f"parameter '{name}' must be a number from 0 to 1, got {text[:80]!r}"
        )
    return ratio
