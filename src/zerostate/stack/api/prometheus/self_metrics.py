"""Self-monitoring metrics, named like the OpenTelemetry Collector's internal metrics."""

import os
import time
from collections import Counter
from collections.abc import Iterator
from typing import Final, final

from prometheus_client import Metric

from zerostate._base.platform.memory import used_bytes
from zerostate.stack.api.prometheus.exposition import Labels, unsuffixed
from zerostate.stack.collector import Ledger
from zerostate.stack.collector.ledger import Source
from zerostate.stack.pipelines import Pipelines
from zerostate.stack.pipelines.stats import QUEUE_FULL, ExporterStats
from zerostate.stack.store.metrics.store import MetricStore

_DEFAULT_SOURCES: Final[frozenset[Source]] = frozenset(
    {("otlp", "grpc"), ("otlp", "http")}
)
"""Exported as 0 from startup, so that ``rate()`` includes the first spans."""

_Metric = tuple[str, str, str, list[tuple[Labels, float]]]
"""Type, name without ``otelcol_``, help text and samples."""


@final
class SelfMetrics:
    """Self-monitoring metrics, named without ``_total`` or unit suffixes like the Collector's."""

    def __init__(self, ledger: Ledger, pipelines: Pipelines) -> None:
        self._ledger = ledger
        self._pipelines = pipelines
        self._started_s = time.monotonic()

    def families(self) -> Iterator[Metric]:
        for kind, name, help_text, rows in (
            *self._receivers(),
            *self._processors(),
            *self._exporters(),
            *self._process(),
        ):
            yield from unsuffixed(kind, f"otelcol_{name}", help_text, rows)

    def _receivers(self) -> Iterator[_Metric]:
        for name, spans, help_text in (
            (
                "accepted",
                self._ledger.accepted_spans,
                "Spans accepted by the receiver.",
            ),
            (
                "refused",
                self._ledger.refused_spans,
                "Spans refused with a retryable error.",
            ),
        ):
            rows: list[tuple[Labels, float]] = [
                ({"receiver": source[0], "transport": source[1]}, spans[source])
                for source in sorted(_DEFAULT_SOURCES | spans.keys())
            ]
            yield "counter", f"receiver_{name}_spans", help_text, rows

    def _processors(self) -> Iterator[_Metric]:
        incoming, outgoing = Counter[tuple[str, str]](), Counter[tuple[str, str]]()
        for signal, processors in (
            ("traces", self._pipelines.processors),
            ("logs", self._pipelines.log_processors),
            ("metrics", self._pipelines.metric_processors),
        ):
            for name, before, after in processors:
                incoming[name, signal] += before.span_count
                outgoing[name, signal] += after.span_count
        for kind, counts, help_text in (
            ("incoming", incoming, "Items passed to a processor."),
            ("outgoing", outgoing, "Items emitted by a processor."),
        ):
            rows: list[tuple[Labels, float]] = [
                ({"processor": name, "otel_signal": signal}, count)
                for (name, signal), count in counts.items()
            ]
            yield "counter", f"processor_{kind}_items", help_text, rows

    def _exporters(self) -> Iterator[_Metric]:
        span_exporters = list(self._pipelines.exporters.values())
        log_exporters = list(self._pipelines.log_exporters.values())
        yield from _exported("spans", span_exporters)
        if log_exporters:
            yield from _exported("log_records", log_exporters)
        else:
            stored: list[tuple[Labels, float]] = [
                ({"exporter": "zerostate"}, self._ledger.stored_logs)
            ]
            yield (
                "counter",
                "exporter_sent_log_records",
                "Log records successfully sent.",
                stored,
            )
        metric_exporters = list(self._pipelines.metric_exporters.values())
        if metric_exporters:
            yield from _exported("metric_points", metric_exporters)
        exporters = span_exporters + log_exporters + metric_exporters
        for name, help_text, sizes in (
            (
                "size",
                "Current size of the sending queue.",
                [exporter.queue_size for exporter in exporters],
            ),
            (
                "capacity",
                "Capacity of the sending queue.",
                [exporter.queue_capacity for exporter in exporters],
            ),
        ):
            rows: list[tuple[Labels, float]] = [
                ({"exporter": exporter.id, "data_type": exporter.signal}, size)
                for exporter, size in zip(exporters, sizes, strict=True)
                if size is not None
            ]
            yield "gauge", f"exporter_queue_{name}", help_text, rows

    def _process(self) -> Iterator[_Metric]:
        used = os.times()
        for kind, name, help_text, value in (
            ("counter", "cpu_seconds", "CPU time.", used.user + used.system),
            ("gauge", "memory_rss", "Resident memory in bytes.", used_bytes()),
            (
                "counter",
                "uptime",
                "Uptime in seconds.",
                time.monotonic() - self._started_s,
            ),
        ):
            yield kind, f"process_{name}", help_text, [({}, value)]


def metric_store_families(store: MetricStore) -> Iterator[Metric]:
    yield from unsuffixed(
        "gauge",
        "zerostate_metric_active_series",
        "OTLP metric series that count towards the cardinality limit.",
        [({}, store.admission.active_series)],
    )
    yield from unsuffixed(
        "counter",
        "zerostate_metric_rejected_points",
        "OTLP metric data points that the store rejected.",
        [
            ({"reason": reason}, count)
            for reason, count in store.rejected_points.items()
        ],
    )


def _exported(items: str, exporters: list[ExporterStats]) -> Iterator[_Metric]:
    noun = items.replace("_", " ").capitalize()
    for name, help_text, counts in (
        ("sent", "successfully sent", [exporter.sent for exporter in exporters]),
        (
            "send_failed",
            "that could not be sent",
            [
                exporter.refused
                + exporter.dropped.total()
                - exporter.dropped[QUEUE_FULL]
                for exporter in exporters
            ],
        ),
        (
            "enqueue_failed",
            "dropped because the sending queue was full",
            [exporter.dropped[QUEUE_FULL] for exporter in exporters],
        ),
    ):
        rows: list[tuple[Labels, float]] = [
            ({"exporter": exporter.id}, count)
            for exporter, count in zip(exporters, counts, strict=True)
        ]
        yield "counter", f"exporter_{name}_{items}", f"{noun} {help_text}.", rows
