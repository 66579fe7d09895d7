"""The scope of an analysis: a time range, an environment, and the rollups of their spans."""

from dataclasses import dataclass
from typing import Self

from zerostate.stack.store import MetricsQuery, OperationMetrics, Reader
from zerostate.stack.store.aggregates.span_metrics import minutes_of
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.store.evaluation.matching import all_of
from zerostate.stack.store.model.service_identity import Service, display_names
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import Expression
from zerostate.trace_analysis.reading.service_names import (
    environment_condition,
    selects,
    service_condition,
)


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
