"""Validation, normalisation and the cardinality limit, applied before points are stored."""

from collections import Counter
from dataclasses import dataclass, field
from itertools import chain, pairwise
from math import isfinite
from threading import Lock
from typing import Any, Final, Literal, TypeAlias, final

from zerostate.clock import Clock
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.metric_points import (
    MetricHeader,
    decode_points,
    encode_points,
)
from zerostate.stack.otlp.point_addition import MAX_BUCKETS, SCALES, add_point
from zerostate.stack.otlp.protobuf_decode import value_of
from zerostate.stack.store.metrics.series import SeriesPoint, with_series
from zerostate.units import NS_PER_S

MAX_SERIES_PER_METRIC: Final = 10_000
"""Active series of one metric of a service: five instances at the SDKs' own limit."""

MAX_SERIES: Final = 500_000
"""Active series in total. Tracking them takes about 60 MB."""

SERIES_IDLE_NS: Final = 900 * NS_PER_S
"""A series becomes inactive after one to two such periods without a data point."""

_MAX_TIME_NS: Final = 2**32 * NS_PER_S
"""The year 2106, where ClickHouse's ``DateTime`` ends."""

_MAX_EXPONENT: Final = 1100
"""Exceeds the binary exponent of every double."""

Rejection: TypeAlias = Literal["invalid", "summary", "cardinality"]

_MetricKey: TypeAlias = tuple[str, str]
"""A service name and a metric name."""


@dataclass(slots=True)
class Admitted:
    """The storable part of a request.

    Attributes:
        points: The points in `body`.
        merged: Points that were added to another point of the same series and time.
        message: The reason for the first rejection, for the client.
    """

    body: bytes = b""
    points: list[SeriesPoint] = field(default_factory=list)
    merged: int = 0
    rejected: Counter[Rejection] = field(default_factory=Counter)
    message: str = ""


@final
class Admission:
    """The filter in front of a metric backend. Thread-safe.

    It runs before the write-ahead log, so that a replay stores the same points.
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._lock = Lock()
        self._active: dict[_MetricKey, dict[int, int]] = {}
        """The period in which each series of a metric was last seen."""
        self._limited: dict[_MetricKey, int] = {}
        self._period = 0
        self.active_series = 0

    def is_limited(self, service: str, name: str) -> bool:
        """Return whether the cardinality limit recently rejected points of a metric."""
        return self._limited.get((service, name), -2) >= self._current_period() - 1

    def admit(self, body: bytes) -> Admitted:
        """Select the points of a request that can be stored.

        Raises:
            OtlpDecodeError: `body` is malformed.
        """
        result = Admitted()
        points: dict[tuple[MetricHeader, int, int], SeriesPoint] = {}
        decoded = list(with_series(decode_points(body)))
        with self._lock:
            self._expire()
            header, key = None, ("", "")
            for each in decoded:
                point, series = each.point, each.series_id
                if point.header is not header:
                    header = point.header
                    key = each.source.service.name, header.message.name
                if rejection := _validate(each) or self._activate(key, series):
                    result.rejected[rejection[0]] += 1
                    result.message = (
                        result.message or f"metric {key[1][:200]!r} {rejection[1]}"
                    )
                    continue
                first = points.setdefault(
                    (header, series, point.message.time_unix_nano), each
                )
                if first is not each:
                    # Queries could not distinguish the two from duplicates.
                    add_point(first.point.message, point.message, header.type)
                    result.merged += 1
        result.points = list(points.values())
        result.body = encode_points([each.point for each in result.points])
        return result

    def _current_period(self) -> int:
        return self._clock.monotonic_ns() // SERIES_IDLE_NS

    def _activate(self, key: _MetricKey, series: int) -> tuple[Rejection, str] | None:
        active = self._active.get(key, {})
        if series not in active:
            if len(active) >= MAX_SERIES_PER_METRIC:
                limit = f"{MAX_SERIES_PER_METRIC:,} active series per metric"
            elif self.active_series >= MAX_SERIES:
                limit = f"{MAX_SERIES:,} active series in total"
            else:
                limit = ""
            if limit:
                if active:
                    self._limited[key] = self._period
                return "cardinality", (
                    f"exceeds the limit of {limit}; remove attributes with many values"
                )
            self._active[key] = active
            self.active_series += 1
        active[series] = self._period
        return None

    def _expire(self) -> None:
        period = self._current_period()
        if period == self._period:
            return
        self._period = period
        recent = (
            (key, {series: last for series, last in seen.items() if last >= period - 1})
            for key, seen in self._active.items()
        )
        self._active = {key: seen for key, seen in recent if seen}
        self._limited = {
            key: last for key, last in self._limited.items() if last >= period - 1
        }
        self.active_series = sum(map(len, self._active.values()))


def _validate(each: SeriesPoint) -> tuple[Rejection, str] | None:
    header, message = each.point.header, each.point.message
    if header.type == "summary":
        return "summary", "is a summary, which is not stored; export a histogram"
    if not header.message.name:
        problem = "has no name"
    elif not 0 < message.time_unix_nano < _MAX_TIME_NS:
        problem = "has a data point without a timestamp, or with one after 2106"
    elif message.start_time_unix_nano >= _MAX_TIME_NS:
        problem = "has a start time after 2106"
    elif header.type in {"gauge", "sum"}:
        has_value = message.flags or message.WhichOneof("value")
        problem = "" if has_value else "has a data point without a value"
    else:
        check = _check_explicit if header.type == "histogram" else _check_exponential
        problem = check(message)
    if not problem and (each.attributes_text is None or message.exemplars):
        problem = _check_attributes(message)
    return ("invalid", problem) if problem else None


def _check_attributes(message: Any) -> str:  # noqa: ANN401  # a protobuf message
    # A backend decodes them for a whole group commit, which an error would fail.
    filtered = (exemplar.filtered_attributes for exemplar in message.exemplars)
    try:
        for attribute in chain(message.attributes, *filtered):
            value_of(attribute.value)
    except OtlpDecodeError as error:
        return f"has an {error}"
    return ""


def _check_explicit(message: Any) -> str:  # noqa: ANN401  # a protobuf message
    bounds, bucket_count = list(message.explicit_bounds), len(message.bucket_counts)
    if bucket_count > MAX_BUCKETS:
        return f"has more than {MAX_BUCKETS:,} buckets"
    if (bounds or bucket_count) and bucket_count != len(bounds) + 1:
        return f"has {bucket_count} buckets for {len(bounds)} bounds"
    # The first and the last bound may be infinite.
    is_ordered = all(low < high for low, high in pairwise(bounds))
    if not is_ordered or (len(bounds) == 1 and not isfinite(bounds[0])):
        return "has bucket bounds that are not finite and increasing"
    return ""


def _check_exponential(message: Any) -> str:  # noqa: ANN401  # a protobuf message
    if message.scale not in SCALES:
        return f"has scale {message.scale}; expected {SCALES[0]} to {SCALES[-1]}"
    for side in (message.positive, message.negative):
        if len(side.bucket_counts) > MAX_BUCKETS:
            return f"has more than {MAX_BUCKETS:,} buckets"
        if abs(side.offset) > _MAX_EXPONENT * 2.0**message.scale + 1:
            return f"has bucket offset {side.offset}, which exceeds a double"
    return ""
