"""What became of spans, under the names of the OpenTelemetry Collector's own metrics."""

import os
import time
from collections import Counter
from collections.abc import Iterator
from typing import Final, final

from zerostate.stack.api.prometheus.exposition import Labels, unsuffixed
from zerostate.stack.collector import Ledger
from zerostate.stack.collector.ledger import Source
from zerostate.stack.pipelines import Pipelines
from zerostate.stack.pipelines.stats import QUEUE_FULL
from zerostate.stack.server.memory_use import used_bytes

_USUAL_SOURCES: Final[frozenset[Source]] = frozenset(
    {("otlp", "grpc"), ("otlp", "http")}
)
"""They have counts from the start, so that rates are right from the first span on."""

_Metric = tuple[str, str, str, list[tuple[Labels, float]]]
"""Type, name without ``otelcol_``, what it is, values."""


@final
class FlowMetrics:
    """Writes them as the Collector does by default: without ``_total`` and units."""

    def __init__(self, ledger: Ledger, pipelines: Pipelines) -> None:
        """Tell what is in the books."""
        self._ledger = ledger
        self._pipelines = pipelines
        self._started_s = time.monotonic()

    def lines(self, *, is_open: bool) -> Iterator[str]:
        """Yield the lines, for OpenMetrics if `is_open`."""
        for kind, name, about, rows in (
            *self._receivers(),
            *self._processors(),
            *self._exporters(),
            *self._process(),
        ):
            yield from unsuffixed(kind, f"otelcol_{name}", about, rows, is_open=is_open)

    def _receivers(self) -> Iterator[_Metric]:
        for name, spans, about in (
            ("accepted", self._ledger.accepted_spans, "Spans that were taken."),
            ("refused", self._ledger.refused_spans, "Spans to be sent again."),
        ):
            rows: list[tuple[Labels, float]] = [
                ({"receiver": one[0], "transport": one[1]}, spans[one])
                for one in sorted(_USUAL_SOURCES | spans.keys())
            ]
            yield "counter", f"receiver_{name}_spans", about, rows

    def _processors(self) -> Iterator[_Metric]:
        incoming, outgoing = Counter[str](), Counter[str]()
        for name, before, after in self._pipelines.processors:
            incoming[name] += before.span_count
            outgoing[name] += after.span_count
        for kind, counts, about in (
            ("incoming", incoming, "Spans that a processor was handed."),
            ("outgoing", outgoing, "Spans that a processor handed on."),
        ):
            rows: list[tuple[Labels, float]] = [
                ({"processor": name, "otel_signal": "traces"}, count)
                for name, count in counts.items()
            ]
            yield "counter", f"processor_{kind}_items", about, rows

    def _exporters(self) -> Iterator[_Metric]:
        exporters = self._pipelines.exporters.values()
        for name, about, counts in (
            ("sent", "Spans that arrived.", [one.sent for one in exporters]),
            (
                "send_failed",
                "Spans that could not be sent.",
                [
                    one.refused + one.dropped.total() - one.dropped[QUEUE_FULL]
                    for one in exporters
                ],
            ),
            (
                "enqueue_failed",
                "Spans for which the queue had no room.",
                [one.dropped[QUEUE_FULL] for one in exporters],
            ),
        ):
            rows: list[tuple[Labels, float]] = [
                ({"exporter": one.id}, count)
                for one, count in zip(exporters, counts, strict=True)
            ]
            yield "counter", f"exporter_{name}_spans", about, rows
        about = "Log records that are stored."
        rows = [({"exporter": "zerostate"}, self._ledger.stored_logs)]
        yield "counter", "exporter_sent_log_records", about, rows
        for name, about, sizes in (
            ("size", "What waits to be sent.", [one.queue_size for one in exporters]),
            (
                "capacity",
                "What may wait at most.",
                [one.queue_capacity for one in exporters],
            ),
        ):
            rows = [
                ({"exporter": one.id, "data_type": "traces"}, size)
                for one, size in zip(exporters, sizes, strict=True)
                if size is not None
            ]
            yield "gauge", f"exporter_queue_{name}", about, rows

    def _process(self) -> Iterator[_Metric]:
        used = os.times()
        for kind, name, about, value in (
            ("counter", "cpu_seconds", "CPU time.", used.user + used.system),
            (
                "gauge",
                "memory_rss",
                "Bytes in memory.",
                used_bytes(),
            ),
            (
                "counter",
                "uptime",
                "Seconds since the start.",
                time.monotonic() - self._started_s,
            ),
        ):
            yield kind, f"process_{name}", about, [({}, value)]
