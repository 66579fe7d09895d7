"""TraceQL queries for the requests behind a figure."""

from collections.abc import Iterable
from typing import Final, NamedTuple, Self

from zerostate.stack.otlp.model import kind_name
from zerostate.stack.selection.schemas import TraceQueries
from zerostate.stack.store.aggregates.span_metrics import OTHER_OPERATIONS
from zerostate.trace_analysis.reading.query_text import any_of, quoted
from zerostate.trace_analysis.reading.service_names import (
    environment_condition,
    service_condition,
    spelling_condition,
)
from zerostate.trace_analysis.reading.work import WorkKind, WorkOutcome

MARKED: Final = "status = error"
FAILED: Final = f"work:outcome = {WorkOutcome.FAILED}"
REJECTED: Final = f"work:outcome = {WorkOutcome.REJECTED}"
FAILED_SPAN: Final = f"span:outcome = {WorkOutcome.FAILED}"
REJECTED_SPAN: Final = f"span:outcome = {WorkOutcome.REJECTED}"
INNER_FAILURES: Final = (
    f"({{ {FAILED} }} >> {{ {FAILED_SPAN} && kind != client && work:kind = nil }})"
)
"""The failed spans inside failed work, such as GraphQL operations, but not its calls."""

_TOO_MANY_NAMES: Final = "The query cannot list all operations, so it may find others."


class Scope(NamedTuple):
    """The spans that a figure counts, whatever their outcome.

    Attributes:
        service: The condition for their service and environment.
        terms: The further conditions.
        caveat: How the conditions differ from what is counted, if they do.
        is_work: Whether they are the spans at which work starts. Others have only their status.
    """

    service: str
    terms: tuple[str, ...] = ()
    caveat: str = ""
    is_work: bool = False

    @classmethod
    def of_service(cls, name: str, environment: str | None = None) -> Self:
        named = (
            spelling_condition(name) if "/" in name else service_condition(name, None)
        )
        return cls(_all_of([named, environment_condition(environment or "")]))

    @property
    def condition(self) -> str:
        return _all_of([self.service, *self.terms])

    def spans(self, *terms: str) -> str:
        return span_filter(self.condition, *terms)

    def where(self, *terms: str, caveat: str = "") -> Self:
        return self._replace(terms=(*self.terms, *terms), caveat=caveat or self.caveat)

    def of_work(self, *kinds: WorkKind) -> Self:
        return self.where(is_work_of(*kinds))._replace(is_work=True)

    def of_operation(self, name: str) -> Self:
        if name == OTHER_OPERATIONS:
            return self.where(caveat=_TOO_MANY_NAMES)
        return self.where(f"work:name = {quoted(name)}")._replace(is_work=True)

    def of_kind(self, kind: int | None) -> Self:
        return self.where(f"kind = {kind_name(kind)}") if kind else self

    def of_version(self, version: str) -> Self:
        return self.where(f"resource.service.version = {quoted(version)}")

    def of_span_name(self, name: str) -> Self:
        if name == OTHER_OPERATIONS:
            return self.where(caveat=_TOO_MANY_NAMES)
        return self.where(f"name = {quoted(name)}")


def is_work_of(*kinds: WorkKind) -> str:
    return any_of(f"work:kind = {each}" for each in kinds)


def request_queries(
    scope: Scope, *, has_failures: bool, has_rejections: bool
) -> TraceQueries:
    """Return the queries for all requests of a scope, and for each outcome that occurs."""
    queries = TraceQueries(all=scope.spans())
    if has_failures:
        queries["failed"] = scope.spans(FAILED if scope.is_work else MARKED)
    if has_rejections:
        queries["rejected"] = scope.spans(REJECTED)
    return with_caveat(queries, scope.caveat)


def with_caveat(queries: TraceQueries, caveat: str) -> TraceQueries:
    """Mark queries as not selecting exactly what is counted, if there is a reason."""
    return queries | {"inexact": dict.fromkeys(queries, caveat)} if caveat else queries


def span_filter(*conditions: str) -> str:
    return f"{{ {_all_of(conditions)} }}"


def union_of(queries: list[str]) -> str:
    return " || ".join(f"({each})" for each in queries) if queries[1:] else queries[0]


def _all_of(conditions: Iterable[str]) -> str:
    return " && ".join(filter(None, conditions))
