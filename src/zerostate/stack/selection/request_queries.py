"""TraceQL queries for the requests behind a figure."""

import re
from collections.abc import Collection, Iterable
from typing import Final, NamedTuple, Self

from zerostate.stack.otlp.model import kind_name
from zerostate.stack.selection import request_conditions
from zerostate.stack.selection.schemas import TraceQueries
from zerostate.stack.selection.trace_sample import quoted
from zerostate.stack.store.aggregates.call_metrics import RECEIVERS
from zerostate.stack.store.aggregates.span_metrics import OTHER_OPERATIONS
from zerostate.trace_analysis.reading import conditions as senders
from zerostate.trace_analysis.reading.query_text import any_of, escaped
from zerostate.trace_analysis.reading.roles import ID_IN_NAME, MAX_NAME_CHARS
from zerostate.trace_analysis.reading.service_names import (
    environment_condition,
    service_condition,
    spelling_condition,
)
from zerostate.trace_analysis.reading.tables.conventions import MIN_WAIT_NS, PROBE_NAMES

MARKED: Final = "status = error"
SERVED: Final = request_conditions.served()
_REJECTED: Final = request_conditions.rejected()
_RESPELLED_SERVED: Final = request_conditions.served(is_respelled=True)
_RESPELLED_REJECTED: Final = request_conditions.rejected(is_respelled=True)
_INNER_FAILURES: Final = request_conditions.inner_failures()

_MAX_NAMES: Final = 30
_MAX_RESPELLED_NAMES: Final = 3
"""These keep a query within the length limit of a URL."""

_TOO_MANY_NAMES: Final = "The query cannot list all operations, so it may find others."
_UNMARKED: Final = (
    "Some of these failures have no error status. The query may miss abandoned"
    " requests, and include handled failures."
)
_WITHDRAWN: Final = (
    "Some callers left early. The query judges that by the request's own duration,"
    " without the caller's span and other errors."
)


class Contents(NamedTuple):
    """What a figure counts. A query omits the long or costly terms that it does not need."""

    has_failures: bool = False
    has_rejections: bool = False
    has_unmarked_failures: bool = False
    """Whether some have failed although their own span has not."""
    has_implied_failures: bool = False
    has_withdrawals: bool = False
    is_respelled: bool = False

    @property
    def rejected(self) -> str:
        """The condition for the requests that were declined."""
        return _RESPELLED_REJECTED if self.is_respelled else _REJECTED


class Scope(NamedTuple):
    """The spans that a figure counts, whatever their outcome.

    Attributes:
        service: The condition for their service and environment.
        terms: The further conditions.
        may_be_carried: Whether the response may be on a server span above them, as for GraphQL.
        caveat: How the conditions differ from what is counted, if they do.
        is_respelled: Whether their stored names or kinds may not be the standard ones.
    """

    service: str
    terms: tuple[str, ...] = ()
    is_operation: bool = False
    may_be_carried: bool = False
    caveat: str = ""
    is_respelled: bool = False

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

    def served(self) -> Self:
        return self.where(_RESPELLED_SERVED if self.is_respelled else SERVED)

    def of_kind(self, kind: int | None) -> Self:
        return self.where(f"kind = {kind_name(kind)}") if kind else self

    def of_version(self, version: str) -> Self:
        return self.where(f"resource.service.version = {quoted(version)}")

    def of_span_name(self, name: str) -> Self:
        if name == OTHER_OPERATIONS:
            return self.where(caveat=_TOO_MANY_NAMES)
        return self.where(f"name = {quoted(name)}")

    def of_endpoint(self, operation: str, kind: int | None = None) -> Self:
        scope = self._of_operations([operation], otherwise="").of_kind(kind)
        return scope._replace(is_operation=True, may_be_carried=kind not in RECEIVERS)

    def of_jobs(self, operations: Collection[str]) -> Self:
        return self._of_operations(operations, otherwise='span:parentID = ""')

    def split_health_checks(self, operations: Collection[str]) -> tuple[Self, Self]:
        """Return the scope of the other requests, and that of the health checks."""
        pattern = quoted(f".*(?:{PROBE_NAMES}).*")
        checks = self._of_operations(operations, otherwise=f"name =~ {pattern}")
        return self.where(f"!({checks.terms[-1]})", caveat=checks.caveat), checks

    def _of_operations(self, operations: Collection[str], *, otherwise: str) -> Self:
        limit = _MAX_RESPELLED_NAMES if self.is_respelled else _MAX_NAMES
        if len(operations) > limit or OTHER_OPERATIONS in operations:
            return self.where(otherwise, caveat=_TOO_MANY_NAMES)
        return self.where(any_of(map(self.named, sorted(operations))))

    def named(self, operation: str) -> str:
        """Return the condition for the spans that name the requests of an operation."""
        literal = _operation_condition(operation)
        if not self.is_respelled:
            return literal
        if further := senders.keeps_name(operation):
            return f"({literal} && {further})"
        return any_of(filter(None, [literal, senders.renamed_to(operation)]))


def request_queries(scope: Scope, contents: Contents) -> TraceQueries:
    """Return the queries for all requests of a scope, and for each outcome that occurs."""
    queries = TraceQueries(all=scope.spans())
    if contents.has_failures:
        queries["failed"] = failed_query(scope, contents)
    if contents.has_rejections:
        queries["rejected"] = _rejected_query(scope, contents)
    return with_caveats(queries, contents, scope.caveat)


def with_caveats(
    queries: TraceQueries, contents: Contents, caveat: str
) -> TraceQueries:
    """Mark the queries that may not select what is counted. `caveat` applies to all."""
    inexact = dict.fromkeys(queries, caveat) if caveat else {}
    if contents.has_withdrawals:
        outcomes = (each for each in ("failed", "rejected") if each in queries)
        inexact |= dict.fromkeys(outcomes, f"{caveat} {_WITHDRAWN}".lstrip())
    if contents.has_failures and contents.has_unmarked_failures:
        inexact["failed"] = f"{caveat} {_UNMARKED}".lstrip()
    return queries | {"inexact": inexact} if inexact else queries


def failed_condition(contents: Contents) -> str:
    """Return the condition for the failed requests whose own span shows the failure."""
    failed = _has_error(contents)
    return f"({failed} && !{contents.rejected})" if contents.has_rejections else failed


def _has_error(contents: Contents) -> str:
    if contents.has_implied_failures:
        return any_of([MARKED, senders.failed_request()])
    return MARKED


def _inner_departures(scope: Scope) -> str:
    """Return a query for the spans that show that the request above them was withdrawn."""
    is_brief = f"duration < {MIN_WAIT_NS}ns"
    return span_filter(scope.service, MARKED, is_brief, senders.says_caller_left())


def failed_query(scope: Scope, contents: Contents) -> str:
    queries = [scope.spans(failed_condition(contents))]
    if contents.has_withdrawals:
        others = scope.spans(failed_condition(contents), f"!{senders.withdrawn()}")
        queries = [f"{_inner_departures(scope)} !<< {others}"]
    if contents.has_unmarked_failures:
        accepted = scope.spans(
            f"!{contents.rejected}" if contents.has_rejections else ""
        )
        queries.append(f"{_INNER_FAILURES} << {accepted}")
        if not scope.is_operation:
            # An aborted request may lack a span between its server span and its operation.
            queries.append(
                f"({span_filter(SERVED)} !>> {_INNER_FAILURES}) && {accepted}"
            )
        if scope.may_be_carried:
            carriers = span_filter(scope.service, SERVED, MARKED)
            queries.append(f"{carriers} >> {scope.spans()}")
    if scope.may_be_carried and contents.has_rejections:
        return (
            f"{span_filter(scope.service, contents.rejected)} !>> ({union_of(queries)})"
        )
    return union_of(queries)


def _rejected_query(scope: Scope, contents: Contents) -> str:
    # The rejection may be on an operation below the span that starts the request.
    terms = (each for each in scope.terms if each not in (SERVED, _RESPELLED_SERVED))
    queries = [span_filter(scope.service, *terms, contents.rejected)]
    if contents.has_withdrawals:
        queries.append(scope.spans(senders.withdrawn()))
        queries.append(f"{_inner_departures(scope)} << {scope.spans(MARKED)}")
    if scope.may_be_carried:
        queries.append(
            f"{span_filter(scope.service, contents.rejected)} >> {scope.spans()}"
        )
    return union_of(queries)


def _operation_condition(operation: str) -> str:
    """Invert `operation_name`."""
    literals = re.split(r"[/ ]\?", operation)
    is_truncated = len(operation) == MAX_NAME_CHARS
    if len(literals) == 1 and not is_truncated:
        return f"name = {quoted(operation)}"
    pattern = rf"(?:{ID_IN_NAME}|[/ ]\?)".join(map(escaped, literals))
    return f"name =~ {quoted(pattern + '.*' if is_truncated else pattern)}"


def span_filter(*conditions: str) -> str:
    return f"{{ {_all_of(conditions)} }}"


def union_of(queries: list[str]) -> str:
    return " || ".join(f"({each})" for each in queries) if queries[1:] else queries[0]


def _all_of(conditions: Iterable[str]) -> str:
    return " && ".join(filter(None, conditions))
