"""The choice of the pipelines whose spans feed the ``spanmetrics`` connector."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from zerostate.stack.pipelines.components import (
    SPAN_METRICS,
    STORE,
    Component,
    NoSettings,
    Pipeline,
)


def with_span_metrics(
    pipelines: Sequence[Pipeline], connectors: Mapping[str, str], warnings: list[str]
) -> tuple[Pipeline, ...]:
    """Attach ``spanmetrics`` to unsampled pipelines, and drop those left without exporters.

    `connectors` has the connector of each pipeline that exports to one.
    """
    is_sampled = any(is_storing(pipe) and _samples(pipe) for pipe in pipelines)
    result = []
    for pipe in pipelines:
        connector = connectors.get(pipe.id)
        if connector and is_sampled and pipe.receivers and not _samples(pipe):
            # One instance serves all pipelines, as /metrics has one set of series.
            first = next(iter(connectors.values()))
            totals = Component(first, SPAN_METRICS, NoSettings())
            result.append(replace(pipe, exporters=(*pipe.exporters, totals)))
        elif pipe.exporters:
            result.append(pipe)
        elif pipe.processors:
            warnings.append(
                f"pipeline {pipe.id}: its processors have no effect, because metrics "
                "are computed from the stored spans"
            )
    return tuple(result)


def is_storing(pipeline: Pipeline) -> bool:
    return any(exporter.kind is STORE for exporter in pipeline.exporters)


def _samples(pipeline: Pipeline) -> bool:
    kinds = {processor.id.partition("/")[0] for processor in pipeline.processors}
    return not kinds.isdisjoint({"probabilistic_sampler", "tail_sampling"})
