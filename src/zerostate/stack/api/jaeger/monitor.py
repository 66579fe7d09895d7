"""What the "Monitor" page of Jaeger asks: how often, how fast and how well."""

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
from zerostate.stack.analysis.rolling_windows import Numbers, Windows
from zerostate.stack.api.params import (
    MAX_TIME_NS,
    first,
    parse_bool,
    parse_int,
    parse_kind,
)
from zerostate.stack.api.responses import (
    answer,
    build_aside,
    legacy_answer,
    legacy_errors,
)
from zerostate.stack.otlp import StatusCode
from zerostate.stack.store import MetricsQuery, OperationMetrics, Reader
from zerostate.units import NS_PER_MS

MAX_POINTS: Final = 11_000
"""Points of one series: as many as Prometheus returns."""

MAX_PERIODS: Final = 11_000
"""Periods that are looked at for these, a minute each or longer: a week of minutes."""

_MINUTE_MS: Final = 60_000
_LOOKBACK_MS: Final = 3_600_000
_STEP_MS: Final = 5_000
_RATE_PER_MS: Final = 600_000
_KINDS: Final = ("SPAN_KIND_SERVER",)
_MAX_MS: Final = MAX_TIME_NS // NS_PER_MS

_Labels: TypeAlias = tuple[tuple[str, str], ...]
_Values: TypeAlias = Callable[[Windows, Windows], Numbers]


@dataclass(frozen=True, slots=True)
class _Asked:
    """The parameters that all of Jaeger's questions about metrics have.

    Attributes:
        services: Of which services.
        by_operation: Whether each operation is a series.
        kinds: The kinds of spans that count.
        times_ms: The points in time.
        rate_per_ms: How long before each of them counts.
    """

    services: tuple[str, ...]
    by_operation: bool
    kinds: frozenset[int]
    times_ms: range
    rate_per_ms: int

    @classmethod
    def read(cls, params: QueryParams, now_ms: int) -> "_Asked":
        """Return what `params` ask for.

        Raises:
            InvalidQueryError: One is missing or malformed, or they ask for too much.
        """

        def number(name: str, default: int, least: int = 1) -> int:
            given = first(params, name)
            return default if given is None else parse_int(*given, least, _MAX_MS)

        if not (services := params.getlist("service")):
            raise InvalidQueryError("parameter 'service' is required")
        grouped = first(params, "groupByOperation")
        end_ms, step_ms = number("endTs", now_ms, 0), number("step", _STEP_MS)
        lookback_ms = number("lookback", _LOOKBACK_MS)
        if lookback_ms // step_ms >= MAX_POINTS:
            raise InvalidQueryError(
                f"'lookback' and 'step' ask for {lookback_ms // step_ms + 1} points; at "
                f"most {MAX_POINTS} are possible"
            )
        kinds = params.getlist("spanKind") or _KINDS
        return cls(
            services=tuple(dict.fromkeys(services)),
            by_operation=grouped is not None and parse_bool(*grouped),
            kinds=frozenset(parse_kind("spanKind", one) for one in kinds),
            times_ms=range(end_ms - lookback_ms, end_ms + 1, step_ms),
            rate_per_ms=number("ratePer", _RATE_PER_MS),
        )


@final
class MonitorApi:
    """``/api/metrics/latencies`` and its sisters."""

    def __init__(self, reader: Reader, clock: Clock) -> None:
        self._reader = reader
        self._clock = clock

    def routes(self) -> list[BaseRoute]:
        """Return the routes, each with its errors in the legacy envelope."""
        endpoints = {
            "latencies": self._latencies,
            "calls": self._calls,
            "errors": self._errors,
            "minstep": _min_step,
        }
        return [
            Route(f"/api/metrics/{name}", legacy_errors(endpoint))
            for name, endpoint in endpoints.items()
        ]

    async def _latencies(self, request: Request) -> Response:
        given = first(request.query_params, "quantile")
        if given is None:
            raise InvalidQueryError("parameter 'quantile' is required")
        ratio = _ratio(*given)
        return await self._family(
            request,
            "latencies",
            f"{ratio:.2f}th quantile latency",
            lambda calls, _: calls.quantiles_ms(ratio),
        )

    async def _calls(self, request: Request) -> Response:
        rate_per_ms = self._asked(request).rate_per_ms
        return await self._family(
            request,
            "call_rate",
            "calls/sec",
            lambda calls, _: calls.counts * 1e3 / rate_per_ms,
        )

    async def _errors(self, request: Request) -> Response:
        return await self._family(
            request,
            "error_rate",
            "error rate, computed as a fraction of errors/sec over calls/sec",
            lambda calls, errors: errors.counts / np.maximum(calls.counts, 1),
        )

    def _asked(self, request: Request) -> _Asked:
        now_ms = self._clock.wall_ns() // NS_PER_MS
        return _Asked.read(request.query_params, now_ms)

    async def _family(
        self, request: Request, name: str, help_text: str, values: _Values
    ) -> Response:
        asked = self._asked(request)
        periods = _Periods.of(asked)
        found = [
            one
            for service in asked.services
            for one in await self._reader.operation_metrics(periods.query(service))
            if one.kind in asked.kinds
        ]
        grouped = "service & operation" if asked.by_operation else "service"
        family: dict[str, object] = {
            "name": f"service_{'operation_' * asked.by_operation}{name}",
            "type": "GAUGE",
            "help": f"{help_text}, grouped by {grouped}",
        }
        return await build_aside(
            partial(_answer_family, family, asked, periods, found, values)
        )


@dataclass(frozen=True, slots=True)
class _Periods:
    """Times so short that each window consists of whole ones.

    Attributes:
        minutes: Length of each.
        first_minute: Where they begin.
        begins: The first period of each point's window.
        ends: The first one after it.
    """

    minutes: int
    first_minute: int
    begins: Numbers
    ends: Numbers

    @classmethod
    def of(cls, asked: _Asked) -> "_Periods":
        """Return periods for the points that are asked for.

        Raises:
            InvalidQueryError: There would be too many.
        """
        times = asked.times_ms
        window = max(1, asked.rate_per_ms // _MINUTE_MS)
        step = times.step // _MINUTE_MS if times.step % _MINUTE_MS == 0 else 1
        length = math.gcd(window, step)
        # A window ends with the minute of its point, which may not be over.
        last_minutes = np.array(times, np.int64) // _MINUTE_MS
        count = int(last_minutes[-1] - last_minutes[0] + window) // length
        if count > MAX_PERIODS:
            raise InvalidQueryError(
                f"'lookback' and 'ratePer' are about {count} periods of {length} min; at "
                f"most {MAX_PERIODS} are possible"
            )
        first_minute = int(last_minutes[0]) - window + 1
        ends = (last_minutes + 1 - first_minute) // length
        return cls(length, first_minute, ends - window // length, ends)

    def query(self, service: str) -> MetricsQuery:
        """Return the query for all periods."""
        return MetricsQuery(
            service=service,
            first_minute=self.first_minute,
            last_minute=self.first_minute + int(self.ends[-1]) * self.minutes - 1,
            step_minutes=self.minutes,
        )

    def windows(self, found: Iterable[OperationMetrics]) -> Windows:
        """Return what there was in each window."""
        return Windows(
            int(self.ends[-1]),
            self.begins,
            self.ends,
            (
                ((one.minute - self.first_minute) // self.minutes, one.durations)
                for one in found
            ),
        )


def _answer_family(
    family: dict[str, object],
    asked: _Asked,
    periods: _Periods,
    found: Iterable[OperationMetrics],
    values: _Values,
) -> Response:
    series: defaultdict[_Labels, list[OperationMetrics]] = defaultdict(list)
    for one in found:
        operation = (("operation", one.operation),) * asked.by_operation
        series[*operation, ("service_name", one.service)].append(one)
    metrics = []
    for labels, some in sorted(series.items()):
        calls = periods.windows(some)
        errors = periods.windows(one for one in some if one.status == StatusCode.ERROR)
        points = _points(asked.times_ms, calls.counts, values(calls, errors))
        metrics.append(
            {
                "labels": [{"name": name, "value": value} for name, value in labels],
                "metricPoints": list(points),
            }
        )
    return answer(family | {"metrics": metrics})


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
    return legacy_answer(_MINUTE_MS)


def _ratio(name: str, text: str) -> float:
    try:
        ratio = float(text)
    except ValueError:
        ratio = math.nan
    if not 0 <= ratio <= 1:
        raise InvalidQueryError(
            f"parameter '{name}' must be a number from 0 to 1, is {text[:80]!r}"
        )
    return ratio
