"""Merging of the data points that masking or a processor made indistinguishable.

OTLP allows one value per series and time. Of several, Prometheus keeps one or rejects
the whole request.
"""

import asyncio
from copy import deepcopy
from dataclasses import replace
from typing import Final, final

from zerostate.stack.otlp.metric_points import MetricHeader, MetricPoint
from zerostate.stack.otlp.point_addition import add_point
from zerostate.stack.pipelines.consumer import Consumer
from zerostate.stack.pipelines.log_batch import MetricBatch
from zerostate.stack.pipelines.stats import ExporterStats

DUPLICATE: Final = "duplicate"
"""Drop reason for a point that cannot be added to another of its series and time."""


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
            self._account.count_lost(DUPLICATE, lost)


def merge_points(batch: MetricBatch) -> tuple[MetricBatch, int]:
    """Add up the points of each series and time; also return the number that was lost."""
    points = dict[object, MetricPoint]()
    headers = dict[object, MetricHeader]()
    totals, lost = set(), 0
    for point in batch.entries:
        header, message = point.header, point.message
        attributes = frozenset(pair.SerializeToString() for pair in message.attributes)
        key = (
            header.origin.identity,
            header.identity,
            attributes,
            message.time_unix_nano,
        )
        # An equal point in another `Metric` is a retry that was batched with its original.
        if headers.setdefault((key, message.SerializeToString()), header) is not header:
            continue
        if (first := points.setdefault(key, point)) is not point:
            if key not in totals:
                # Other exporters share the messages of the batch.
                points[key] = replace(first, message=deepcopy(first.message))
                totals.add(key)
            lost += not add_point(points[key].message, message, header.type)
    is_unchanged = len(points) == len(batch)
    return batch if is_unchanged else MetricBatch(list(points.values())), lost
