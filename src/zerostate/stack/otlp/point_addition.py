"""Addition of data points that have the same series and time."""

from collections import Counter
from itertools import zip_longest
from typing import Any, Final

from zerostate.stack.otlp.metric_points import NO_RECORDED_VALUE, MetricType, number_of

MAX_BUCKETS: Final = 4096
"""Buckets per data point. The SDKs use 16 explicit or 160 exponential ones by default."""

SCALES: Final = range(-10, 21)
"""The valid scales of an exponential histogram."""

_MAX_COUNT: Final = 2**64 - 1
_INT64: Final = range(-(2**63), 2**63)


def add_point(total: Any, point: Any, kind: MetricType) -> bool:  # noqa: ANN401  # protobuf messages
    """Add `point` to `total` in place, and return whether their values can be added."""
    # A staleness marker has no value, and must not hide that of the other point.
    if point.flags & NO_RECORDED_VALUE:
        return True
    if total.flags & NO_RECORDED_VALUE:
        total.CopyFrom(point)
        return True
    if kind != "summary":
        total.exemplars.extend(point.exemplars)
    if kind == "sum":
        exact = total.as_int + point.as_int
        if total.HasField("as_int") and point.HasField("as_int") and exact in _INT64:
            total.as_int = exact
        else:
            total.as_double = number_of(total) + number_of(point)
    elif not _add_distribution(total, point, kind):
        return False
    starts_ns = filter(None, (total.start_time_unix_nano, point.start_time_unix_nano))
    total.start_time_unix_nano = min(starts_ns, default=0)
    return True


def _add_distribution(total: Any, point: Any, kind: MetricType) -> bool:  # noqa: ANN401  # protobuf messages
    if kind == "summary":
        # The quantiles of the union are unknown.
        del total.quantile_values[:]
        total.sum += point.sum
    elif kind == "histogram" and total.explicit_bounds == point.explicit_bounds:
        pairs = zip_longest(total.bucket_counts, point.bucket_counts, fillvalue=0)
        total.bucket_counts[:] = [min(a + b, _MAX_COUNT) for a, b in pairs]
    elif kind == "exponential_histogram" and min(total.scale, point.scale) in SCALES:
        _add_exponential(total, point)
    else:
        return False
    if kind != "summary" and (counted := [p for p in (total, point) if p.count]):
        for field, combine in (("sum", sum), ("min", min), ("max", max)):
            if all(each.HasField(field) for each in counted):
                setattr(total, field, combine(getattr(each, field) for each in counted))
            else:
                total.ClearField(field)
    total.count = min(total.count + point.count, _MAX_COUNT)
    return True


def _add_exponential(total: Any, point: Any) -> None:  # noqa: ANN401  # protobuf messages
    def buckets_at(scale: int, sign: str) -> Counter[int]:
        counts = Counter[int]()
        for each in (total, point):
            side = getattr(each, sign)
            for index, count in enumerate(side.bucket_counts, side.offset):
                counts[index >> (each.scale - scale)] += count
        return +counts

    scale = min(total.scale, point.scale)
    while True:
        sides = {sign: buckets_at(scale, sign) for sign in ("positive", "negative")}
        if all(max(c) - min(c) < MAX_BUCKETS for c in sides.values() if c):
            break
        scale -= 1
    for sign, counts in sides.items():
        side = getattr(total, sign)
        side.offset = min(counts, default=0)
        indices = range(side.offset, max(counts, default=-1) + 1)
        side.bucket_counts[:] = [min(counts[index], _MAX_COUNT) for index in indices]
    total.scale = scale
    total.zero_count = min(total.zero_count + point.zero_count, _MAX_COUNT)
    total.zero_threshold = max(total.zero_threshold, point.zero_threshold)
