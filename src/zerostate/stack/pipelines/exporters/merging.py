"""Merging of the data points that a processor made indistinguishable.

OTLP allows one value per series and time. Of several, Prometheus keeps one or rejects
the whole request.
"""

import asyncio
from collections import Counter
from dataclasses import replace
from typing import Any, Final, final

from zerostate.stack.otlp.metric_points import (
    NO_RECORDED_VALUE,
    MetricPoint,
    MetricType,
    number_of,
)
from zerostate.stack.pipelines.consumer import Consumer
from zerostate.stack.pipelines.log_batch import MetricBatch
from zerostate.stack.pipelines.stats import ExporterStats

DUPLICATE: Final = "duplicate"
"""Drop reason for a point that cannot be added to another of its series and time."""

_MAX_BUCKETS: Final = 4_096
"""Maximum index range of merged exponential buckets; wider ranges are downscaled."""


@final
class MergingExporter:
    """Passes one point per series and time of each batch to an exporter."""

    def __init__(self, exporter: Consumer[MetricBatch], account: ExporterStats) -> None:
        self._exporter = exporter
        self._account = account

    async def consume(self, batch: MetricBatch) -> None:
        merged, lost = await asyncio.to_thread(merge_points, batch)
        await self._exporter.consume(merged)
        if lost:
            self._account.dropped[DUPLICATE] += lost


def merge_points(batch: MetricBatch) -> tuple[MetricBatch, int]:
    """Add up the points of each series and time; also return the number that was lost."""
    points: dict[object, MetricPoint] = {}
    lost = 0
    for point in batch.entries:
        message = point.message
        attributes = frozenset(pair.SerializeToString() for pair in message.attributes)
        key = point.header.identity, attributes, message.time_unix_nano
        first = points.get(key)
        if first is None or first.message.flags & NO_RECORDED_VALUE:
            points[key] = point
        elif not message.flags & NO_RECORDED_VALUE:
            # Other exporters share the messages of the batch.
            total = type(message)()
            total.CopyFrom(first.message)
            if _add(total, message, point.header.type):
                points[key] = replace(first, message=total)
            else:
                lost += 1
    is_unchanged = len(points) == len(batch)
    return batch if is_unchanged else MetricBatch(list(points.values())), lost


def _add(total: Any, point: Any, kind: MetricType) -> bool:  # noqa: ANN401  # protobuf messages
    """Add `point` to `total`, and return whether their values can be added."""
    if kind == "sum":
        if total.HasField("as_int") and point.HasField("as_int"):
            if (exact := total.as_int + point.as_int).bit_length() < 64:  # noqa: PLR2004  # int64
                total.as_int = exact
            else:
                total.as_double = exact
        else:
            total.as_double = number_of(total) + number_of(point)
    elif kind == "gauge" or not _add_distribution(total, point, kind):
        return False
    if kind != "summary":
        total.exemplars.extend(point.exemplars)
    starts_ns = filter(None, (total.start_time_unix_nano, point.start_time_unix_nano))
    total.start_time_unix_nano = min(starts_ns, default=0)
    return True


def _add_distribution(total: Any, point: Any, kind: MetricType) -> bool:  # noqa: ANN401  # protobuf messages
    try:
        if kind == "summary":
            # The quantiles of the union are unknown.
            del total.quantile_values[:]
        elif kind == "exponential_histogram":
            _add_exponential(total, point)
        elif total.explicit_bounds == point.explicit_bounds:
            counts = zip(total.bucket_counts, point.bucket_counts, strict=True)
            total.bucket_counts[:] = [a + b for a, b in counts]
        else:
            return False
        counted = [each for each in (total, point) if each.count]
        total.count += point.count
    except ValueError:
        # The buckets are malformed, or a count overflows.
        return False
    if kind == "summary":
        total.sum += point.sum
        return True
    for field, combine in (("sum", sum), ("min", min), ("max", max)):
        if counted and all(each.HasField(field) for each in counted):
            setattr(total, field, combine(getattr(each, field) for each in counted))
        elif counted:
            total.ClearField(field)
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
        if all(max(c) - min(c) < _MAX_BUCKETS for c in sides.values() if c):
            break
        scale -= 1
    for sign, counts in sides.items():
        side = getattr(total, sign)
        side.offset = min(counts, default=0)
        indices = range(side.offset, max(counts, default=-1) + 1)
        side.bucket_counts[:] = [counts[index] for index in indices]
    total.scale = scale
    total.zero_count += point.zero_count
    total.zero_threshold = max(total.zero_threshold, point.zero_threshold)
