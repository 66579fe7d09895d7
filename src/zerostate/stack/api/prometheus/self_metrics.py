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
from zerostate.stack.pipelines.stats import QUEUE_FULL, ExporterAccount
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
        incoming, outgoing = Counter[tuple[str, str]](), Counter[tuple[str, str]]()
        for signal, processors in (
            ("traces", self._pipelines.processors),
            ("logs", self._pipelines.log_processors),
        ):
            for name, before, after in processors:
                incoming[name, signal] += before.span_count
                outgoing[name, signal] += after.span_count
        for kind, counts, about in (
            ("incoming", incoming, "Items passed to a processor."),
            ("outgoing", outgoing, "Items emitted by a processor."),
        ):
            rows: list[tuple[Labels, float]] = [
                ({"processor": name, "otel_signal": signal}, count)
                for (name, signal), count in counts.items()
            ]
            yield "counter", f"processor_{kind}_items", about, rows

    def _exporters(self) -> Iterator[_Metric]:
        of_spans = list(self._pipelines.exporters.values())
        of_logs = list(self._pipelines.log_exporters.values())
        yield from _exported("spans", of_spans)
        if of_logs:
            yield from _exported("log_records", of_logs)
        else:
            stored: list[tuple[Labels, float]] = [
                ({"exporter": "zerostate"}, self._ledger.stored_logs)
            ]
            yield (
                "counter",
                "exporter_sent_log_records",
                "Log records that arrived.",
                stored,
            )
        exporters = of_spans + of_logs
        for name, about, sizes in (
            ("size", "What waits to be sent.", [one.queue_size for one in exporters]),
            (
                "capacity",
                "What may wait at most.",
                [one.queue_capacity for one in exporters],
            ),
        ):
            rows: list[tuple[Labels, float]] = [
                ({"exporter": one.id, "data_type": one.signal}, size)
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


def _exported(items: str, exporters: list[ExporterAccount]) -> Iterator[_Metric]:
    noun = items.replace("_", " ").capitalize()
    for name, about, counts in (
        ("sent", "that arrived", [exporter.sent for exporter in exporters]),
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
            "for which the queue had no room",
            [exporter.dropped[QUEUE_FULL] for exporter in exporters],
        ),
    ):
        rows: list[tuple[Labels, float]] = [
            ({"exporter": exporter.id}, count)
            for exporter, count in zip(exporters, counts, strict=True)
        ]
        yield "counter", f"exporter_{name}_{items}", f"{noun} {about}.", rows
