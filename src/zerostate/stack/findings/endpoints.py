"""The endpoints whose durations are compared, and the spans that stand for their requests."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from functools import cache
from typing import Final, TypeAlias

from zerostate.stack.otlp import StatusCode
from zerostate.stack.otlp.model import kind_name
from zerostate.stack.selection.window import Window
from zerostate.stack.store import Durations, OperationMetrics
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.reading.named_spans import may_name, recorded_as
from zerostate.trace_analysis.reading.roles import operation_name

_MIN_REQUEST_RATIO: Final = 0.9
"""Queries select spans by name, so this share of them must be requests of the endpoint."""

Operation: TypeAlias = tuple[Service, str, int]
"""The service, the name with folded ids, and the kind of the span that names a request."""

RequestFilter: TypeAlias = Callable[[Service], Sequence[OperationMetrics]]
"""A function from a service to the spans that name its served requests."""


def endpoint_durations(
    rows: Iterable[OperationMetrics], served: RequestFilter
) -> dict[Operation, Durations]:
    """Return the durations of each endpoint's spans without an error status. Blocks."""
    fold = cache(operation_name)
    span_weights = defaultdict[Operation, float](float)
    for row in rows:
        if row.status != StatusCode.ERROR:
            span_weights[row.identity, fold(row.operation), row.kind] += (
                row.durations.weight
            )
    parts = defaultdict[Operation, list[Durations]](list)
    for service in sorted({service for service, _, _ in span_weights}):
        for row in served(service):
            if row.status != StatusCode.ERROR:
                parts[service, row.operation, row.kind].append(row.durations)
    endpoints = {operation: Durations.union(own) for operation, own in parts.items()}
    return {
        operation: durations
        for operation, durations in endpoints.items()
        if durations.weight >= span_weights[operation] * _MIN_REQUEST_RATIO
    }


def endpoint_condition(window: Window, operation: Operation) -> str:
    """Return the TraceQL condition for an endpoint's spans without an error status."""
    service, name, kind = operation
    is_recorded = any(
        row.identity == service and operation_name(row.operation) == name
        for row in window.rows
    )
    has_name = recorded_as(name) if is_recorded else may_name(name)
    return (
        f"{window.of_service(service)} && {has_name}"
        f" && kind = {kind_name(kind)} && status != error"
    )
