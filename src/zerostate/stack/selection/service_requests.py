"""The spans by which a service is measured."""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from enum import Enum, auto
from typing import Final, final

from zerostate._base.caches import LruCache
from zerostate._base.run_files import LONG_RUNNING
from zerostate.stack.otlp import Span, SpanKind
from zerostate.stack.store import OperationMetrics, Reader
from zerostate.stack.store.aggregates.call_metrics import RECEIVERS
from zerostate.stack.store.aggregates.span_metrics import OTHER_OPERATIONS, Exemplar

MAX_LOOKUPS: Final = 200
"""Maximum number of operations per request whose slowest span is loaded."""

_CACHE_BYTES: Final = 10**6

_POLLED_SYSTEMS: Final = frozenset({"db.system", "db.system.name", "messaging.system"})


class _Role(Enum):
    ROOT = auto()
    CHILD = auto()
    BACKGROUND = auto()
    """A call to a database or a broker, or the span of a worker's process."""


def requests_in(
    metrics: Iterable[OperationMetrics], root_operations: Iterable[str]
) -> list[OperationMetrics]:
    """Return a service's incoming calls, else its root operations, else all its spans."""
    rows, roots = list(metrics), set(root_operations)
    return (
        [row for row in rows if row.kind in RECEIVERS]
        or [row for row in rows if row.operation in roots]
        or rows
    )


@final
class RootOperations:
    """Finds the operations with which batch jobs, scripts and agents start their traces.

    Rollups do not record which spans are roots, so an operation is judged by its slowest
    span. Client spans are ignored: as roots, they are background work such as polling.
    """

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._roles = LruCache[Exemplar, _Role](_CACHE_BYTES)

    async def without_background(
        self, services: Mapping[str, list[OperationMetrics]]
    ) -> dict[str, list[OperationMetrics]]:
        """Omit the operations that would otherwise count as an idle worker's requests."""
        result, budget = dict(services), MAX_LOOKUPS
        for name, rows in services.items():
            if any(row.kind in RECEIVERS for row in rows):
                continue
            slowest = _slowest_spans(rows)
            if OTHER_OPERATIONS in slowest or len(slowest) > budget:
                continue
            budget -= len(slowest)
            roles = {key: await self._look_up(span) for key, span in slowest.items()}
            result[name] = [
                row for row in rows if roles[row.operation] is not _Role.BACKGROUND
            ]
        return result

    async def of(
        self, services: Mapping[str, list[OperationMetrics]]
    ) -> defaultdict[str, list[str]]:
        """Return the root operations of those `services` that receive no calls."""
        candidates = [
            (name, _slowest_spans(row for row in rows if row.kind != SpanKind.CLIENT))
            for name, rows in services.items()
            if not any(row.kind in RECEIVERS for row in rows)
        ]
        roots: defaultdict[str, list[str]] = defaultdict(list)
        budget = MAX_LOOKUPS
        for name, slowest in sorted(candidates, key=lambda each: len(each[1])):
            # With only some of its root operations, a service would be undercounted.
            if OTHER_OPERATIONS in slowest or (budget := budget - len(slowest)) < 0:
                continue
            for operation, span in sorted(slowest.items()):
                if await self._look_up(span) is _Role.ROOT:
                    roots[name].append(operation)
        return roots

    async def _look_up(self, span: Exemplar) -> _Role:
        role = self._roles.get(span)
        if role is None:
            rows = await self._reader.spans(span.trace_id, span.span_id)
            role = next((_role_of(row.span) for row in rows), _Role.CHILD)
            self._roles.put(span, role)
        return role


def _role_of(span: Span) -> _Role:
    keys = {key for key, _ in span.attributes}
    if LONG_RUNNING in keys or (
        span.kind == SpanKind.CLIENT and keys & _POLLED_SYSTEMS
    ):
        return _Role.BACKGROUND
    return _Role.CHILD if span.parent_span_id else _Role.ROOT


def _slowest_spans(rows: Iterable[OperationMetrics]) -> dict[str, Exemplar]:
    ordered = sorted(rows, key=lambda row: row.slowest)
    return {r.operation: r.slowest for r in ordered}
