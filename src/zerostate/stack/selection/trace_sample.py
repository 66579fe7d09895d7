"""Bounded samples of complete traces, and the scope of analyses based on them."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Self

from zerostate.stack.selection.fitting import fitting_sample
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store import MetricsQuery, OperationMetrics, Reader, Trace
from zerostate.stack.store.aggregates.span_metrics import minutes_of
from zerostate.stack.store.capabilities.analysis import Analysis, SpanRange, TraceSize
from zerostate.stack.store.evaluation.matching import all_of
from zerostate.stack.store.model.service_identity import Service, display_names
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import Expression
from zerostate.trace_analysis.reading.service_names import (
    environment_condition,
    selects,
    service_condition,
)

MAX_READ_SPANS: Final = 20_000
"""Maximum number of spans that one sample loads: about a second of CPU time."""

_BATCH_SPANS: Final = 4_000
"""The spans that `in_batches` lets a caller hold in memory at a time."""


@dataclass(frozen=True, slots=True)
class Window:
    """The spans that an analysis covers, with their rollups.

    Attributes:
        start_ns: The start of the range, or of the stored data if that is later.
        requested_start_ns: The start of the range. Log records may precede all spans.
    """

    start_ns: int
    end_ns: int
    environment: str
    rows: tuple[OperationMetrics, ...]
    names: dict[Service, str]
    requested_start_ns: int = 0

    @classmethod
    async def load(
        cls,
        reader: Reader,
        times: tuple[int, int],
        environment: str = "",
    ) -> Self:
        start_ns, end_ns = times
        first_ns, _ = await reader.start_range() or (0, 0)
        rows = await reader.operation_metrics(
            _metrics_query(start_ns, end_ns, environment)
        )
        return cls(
            min(max(start_ns, first_ns), end_ns - 1),
            end_ns,
            environment,
            rows,
            display_names(row.identity for row in rows),
            start_ns,
        )

    @property
    def query(self) -> MetricsQuery:
        """The query of `rows`."""
        return _metrics_query(self.requested_start_ns, self.end_ns, self.environment)

    def named(self, service: str) -> dict[Service, str]:
        """Return the `names` that a plain or qualified name selects; all if it is empty."""
        return {
            each: name
            for each, name in self.names.items()
            if selects(service, each.name, each.namespace)
        }

    def name_of(self, service: Service) -> str:
        return next(
            (name for each, name in self.names.items() if each[:2] == service[:2]),
            service.name,
        )

    def of_service(self, service: Service) -> str:
        """Return the condition for the spans of a service in the environment."""
        is_ambiguous = self.name_of(service) != service.name
        terms = (
            service_condition(
                service.name, service.namespace if is_ambiguous else None
            ),
            environment_condition(self.environment),
        )
        return " && ".join(filter(None, terms))

    def spans(self, *conditions: Expression | None) -> SpanRange:
        condition = all_of(
            *conditions, condition_of(environment_condition(self.environment))
        )
        return SpanRange(condition, self.start_ns, self.end_ns - 1)


def _metrics_query(start_ns: int, end_ns: int, environment: str) -> MetricsQuery:
    minutes = minutes_of(start_ns, end_ns)
    return MetricsQuery(
        environment=environment or None,
        first_minute=minutes.start,
        last_minute=minutes.stop - 1,
    )


def within_budget(
    trace_ids: Iterable[bytes], sizes: Mapping[bytes, TraceSize], max_spans: int
) -> dict[bytes, TraceSize]:
    """Return the first stored traces that fit into `max_spans`, skipping larger ones."""
    chosen = {}
    for key in trace_ids:
        if key in sizes and sizes[key].span_count <= max_spans:
            chosen[key] = sizes[key]
            max_spans -= sizes[key].span_count
    return chosen


def in_batches(sizes: Mapping[bytes, TraceSize]) -> Iterator[list[bytes]]:
    """Yield the traces in their order, with few spans at a time or as a single trace."""
    batch: list[bytes] = []
    span_count = 0
    for key, size in sizes.items():
        if batch and span_count + size.span_count > MEMORY.scaled(_BATCH_SPANS):
            yield batch
            batch, span_count = [], 0
        batch.append(key)
        span_count += size.span_count
    if batch:
        yield batch


async def sample_traces(analysis: Analysis, trace_ids: Sequence[bytes]) -> list[Trace]:
    """Load as many of the traces as `MAX_READ_SPANS` and memory allow, in their order."""
    chosen = within_budget(trace_ids, await analysis.sizes(trace_ids), MAX_READ_SPANS)
    traces = await fitting_sample(analysis, list(chosen))
    return [traces[key] for key in chosen if key in traces]
