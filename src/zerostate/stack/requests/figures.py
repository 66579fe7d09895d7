"""The metrics of requests, from those of spans and the counters of what the spans mean.

Span metrics are exact and immediate at any size, but know only the name, kind and status of
each span. The counters come from whole traces, and show which spans are requests and how
those ended.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, cached_property
from typing import Final, NamedTuple, TypeAlias, final

from zerostate.stack.otlp import StatusCode
from zerostate.stack.requests.overruns import without_overruns
from zerostate.stack.store.aggregates.call_metrics import (
    RECEIVERS,
    CallMetrics,
    Connection,
)
from zerostate.stack.store.aggregates.span_metrics import (
    MINUTE_NS,
    OTHER_OPERATIONS,
    Durations,
    MetricsQuery,
    OperationMetrics,
)
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.incidents.measure.request_counts import (
    Key,
    RequestCounts,
    SpanClass,
    View,
)
from zerostate.trace_analysis.requests.model import Outcome, Work
from zerostate.trace_analysis.requests.roles import operation_name
from zerostate.trace_analysis.service_names import qualified_name

_MIN_COUNTED_RATIO: Final = 0.5
"""If the counters cover this share of a class of spans, they also represent the others."""

_MIN_WEIGHT: Final = 0.5
"""A smaller remainder is a rounding error, and no request."""

_Counted: TypeAlias = list[tuple[Key, float]]


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestMetrics(OperationMetrics):
    """Requests whose spans do not show their outcome, or their kind of work."""

    work: Work
    failed: float
    rejected: float


class Outcomes(NamedTuple):
    """The sampling weight of the requests that did not succeed."""

    failed: float = 0
    rejected: float = 0
    is_estimate: bool = False


class Measured(NamedTuple):
    """The served requests of a service, or else its jobs, or else no rows."""

    work: Work
    rows: list[OperationMetrics]

    @property
    def jobs(self) -> list[str]:
        return (
            sorted({row.operation for row in self.rows})
            if self.work is Work.JOB
            else []
        )


def outcomes_of(rows: Iterable[OperationMetrics]) -> Outcomes:
    failed = rejected = 0.0
    for row in rows:
        if isinstance(row, RequestMetrics):
            failed += row.failed
            rejected += row.rejected
        elif row.status == StatusCode.ERROR:
            failed += row.durations.weight
    return Outcomes(failed, rejected)


def open_part(query: MetricsQuery, open_minute: int) -> MetricsQuery | None:
    """Return the query for the open minutes of the step that also has settled ones."""
    if not query.first_minute < open_minute <= query.last_minute:
        return None
    last = query.last_minute
    if query.step_minutes:
        last = min(last, query.step_of(open_minute - 1) + query.step_minutes - 1)
    if last < open_minute:
        return None
    starts_ns = query.starts_ns
    if starts_ns is not None:
        starts_ns = range(
            open_minute * MINUTE_NS, min(starts_ns.stop, (last + 1) * MINUTE_NS)
        )
    return MetricsQuery(
        service=query.service,
        first_minute=open_minute,
        last_minute=last,
        starts_ns=starts_ns,
    )


@final
class RequestFigures:
    """The counters of one query. Its methods block.

    Attributes:
        is_complete: Whether all minutes are counted. The others are judged by their spans.
    """

    def __init__(
        self,
        counts: RequestCounts,
        query: MetricsQuery,
        open_minute: int,
        *,
        is_complete: bool,
        open_spans: Sequence[OperationMetrics] = (),
    ) -> None:
        """`open_spans` are the result of `open_part`."""
        self._open_spans = open_spans
        self._counts = counts
        self._query = query
        self._step_minutes = (
            query.step_minutes or query.last_minute + 1 - query.first_minute
        )
        self._open_minute = open_minute if is_complete else 0
        self._views: dict[View, Mapping[Service, list[tuple[int, Key, float]]]] = {}
        self._late: dict[View, Mapping[SpanClass, float]] = {}
        self._fold = cache(operation_name)
        self.is_complete: Final = is_complete

    def irregular_services(self) -> set[str]:
        """Return the services whose served requests are not just their server and consumer spans."""
        return {
            key.spans.service
            for key in self._counts.keys
            if key.view is View.SERVICE
            and (key.work is Work.SERVED) != (key.spans.kind in RECEIVERS)
        }

    def measure(self, spans: Sequence[OperationMetrics], view: View) -> Measured:
        """Return the requests among the spans of one service.

        The jobs of a service that serves requests are omitted, and with them its start-up spans.
        """
        by_work = defaultdict[Work, list[OperationMetrics]](list)
        for work, row in self._classified(spans, view):
            by_work[work].append(row)
        for work in (Work.SERVED, Work.JOB):
            if by_work[work]:
                return Measured(work, by_work[work])
        return Measured(Work.BACKGROUND, [])

    def endpoints(self, spans: Sequence[OperationMetrics]) -> list[OperationMetrics]:
        """Return the requests or jobs of one service under the names of their operations."""
        rows = self.measure(spans, View.ENDPOINT).rows
        named = ((row, self._fold(row.operation)) for row in rows)
        return [
            row if row.operation == name else replace(row, operation=name)
            for row, name in named
        ]

    def served(self, spans: Sequence[OperationMetrics]) -> list[OperationMetrics]:
        """Return the spans of one service that name its served requests."""
        work, rows = self.measure(spans, View.ENDPOINT)
        return rows if work is Work.SERVED else []

    def of_call(self, edge: CallMetrics) -> Outcomes:
        """Return the outcomes of the calls from one service to another, over the whole range."""
        if edge.connection != Connection.REQUEST:
            return Outcomes(edge.failed)
        client = qualified_name(edge.client, edge.client_namespace)
        counted = self._calls.get((client, edge.server, edge.server_namespace), [])
        failed = edge.failed
        rejected = 0.0
        for key, weight in counted:
            failed += weight * (
                (key.outcome is Outcome.FAILED) - key.spans.has_error_status
            )
            rejected += weight * (key.outcome is Outcome.REJECTED)
        total = edge.client_durations.weight
        failed = min(max(failed, 0), total)
        return Outcomes(failed, min(rejected, total - failed), _is_estimate(counted))

    @cached_property
    def _calls(self) -> Mapping[tuple[str, str, str], _Counted]:
        calls = defaultdict[tuple[str, str, str], _Counted](list)
        for service, counted in self._by_service(View.CALL).items():
            if self._query.environment in (None, service.environment):
                for _, key, weight in counted:
                    calls[key.spans.name, service.name, service.namespace].append(
                        (key, weight)
                    )
        return calls

    def _by_service(self, view: View) -> Mapping[Service, list[tuple[int, Key, float]]]:
        """Return the first minute of the step, the key and the weight of each counter."""
        if view not in self._views:
            keys = self._counts.keys
            # Failures that have an error status are counted only as the complement of others.
            classes = {
                key.spans for key in keys if key.view is view and _is_unusual(key)
            }
            services = {each.service for each in classes if each.has_error_status}
            counts = self._counts.with_keys(
                [
                    e.view is view
                    and (e.spans in classes or e.spans.service in services)
                    for e in keys
                ]
            )
            counts = counts.in_steps(
                self._query.first_minute * 60, self._step_minutes * 60
            )
            identities = [
                Service(e.spans.service, e.spans.namespace, e.spans.environment)
                for e in counts.keys
            ]
            by_service = defaultdict(list)
            for at_s, weight, code in counts.rows.tolist():
                by_service[identities[code]].append(
                    (at_s // 60, counts.keys[code], weight)
                )
            self._views[view] = by_service
        return self._views[view]

    def _classified(
        self, spans: Sequence[OperationMetrics], view: View
    ) -> Iterator[tuple[Work, OperationMetrics]]:
        by_service = self._by_service(view)
        steps = defaultdict[SpanClass, dict[int, list[OperationMetrics]]](dict)
        for row in spans:
            if by_service and row.identity in by_service:
                steps[self._class_of(row)].setdefault(row.minute, []).append(row)
            elif row.kind in RECEIVERS:
                yield Work.SERVED, row
        counters = _matched(by_service, steps)
        late = self._late_weights(view) if counters else {}
        for own, rows_by_minute in steps.items():
            if own in counters:
                for row in self._corrected(
                    own, rows_by_minute, counters[own], late.get(own, 0)
                ):
                    yield row.work, row
            elif own.kind in RECEIVERS:
                yield from (
                    (Work.SERVED, row)
                    for rows in rows_by_minute.values()
                    for row in rows
                )

    def _class_of(self, row: OperationMetrics) -> SpanClass:
        is_error = row.status == StatusCode.ERROR
        return SpanClass(*row.identity, self._fold(row.operation), row.kind, is_error)

    def _late_weights(self, view: View) -> Mapping[SpanClass, float]:
        """Return the weight of the spans in the `open_part` that the counters lack."""
        if view in self._late:
            return self._late[view]
        late = self._late[view] = defaultdict[SpanClass, float](float)
        if part := open_part(self._query, self._open_minute):
            for row in self._open_spans:
                late[self._class_of(row)] += row.durations.weight
            counts = self._counts.during(
                range(part.first_minute * 60, part.last_minute * 60 + 60)
            )
            for _, weight, code in counts.rows.tolist():
                if counts.keys[code].view is view:
                    late[counts.keys[code].spans] -= weight
        return late

    def _corrected(
        self,
        own: SpanClass,
        steps: Mapping[int, list[OperationMetrics]],
        counters: Mapping[int, _Counted],
        late_weight: float,
    ) -> Iterator[RequestMetrics]:
        """Yield the requests among one class of spans in each step."""
        everything = [each for counted in counters.values() for each in counted]
        kinds = {own.usual_work, *(key.work for key, _ in everything)}
        work = Work.SERVED if Work.SERVED in kinds else Work.JOB
        usual_share = observed_share = float(own.usual_work is work)
        total = sum(row.durations.weight for rows in steps.values() for row in rows)
        counted_weight = sum(weight for _, weight in everything)
        if counted_weight >= _MIN_COUNTED_RATIO * total:
            observed_share = (
                sum(w for key, w in everything if key.work is work) / counted_weight
            )
        is_sampled = any(key.is_sampled for key, _ in everything)
        # A sample may have missed the unusual outcomes of any step.
        is_estimate = _is_estimate(everything)
        for minute, rows in steps.items():
            end = min(minute + self._step_minutes, self._query.last_minute + 1)
            counted = counters.get(minute, [])
            durations, slowest = without_overruns(
                Durations.union(row.durations for row in rows),
                max(row.slowest for row in rows),
                counted,
            )
            # Where the counters are exact, the spans that they omit are what their kind suggests.
            share = usual_share
            if is_sampled or minute >= self._open_minute:
                share = observed_share
            elif end > self._open_minute and late_weight > 0:
                uncounted = durations.weight - sum(weight for _, weight in counted)
                late_ratio = late_weight / max(uncounted, late_weight)
                share += (observed_share - usual_share) * late_ratio
            weights = _weights(own, durations.weight, counted, work, share)
            if (weight := sum(weights.values())) < _MIN_WEIGHT:
                continue
            if weight < durations.weight - _MIN_WEIGHT:
                durations = _scaled(durations, weight / durations.weight)
            elif is_estimate:
                durations = replace(durations, is_estimate=True)
            yield RequestMetrics(
                minute=minute,
                service=own.service,
                namespace=own.namespace,
                environment=own.environment,
                operation=own.name,
                kind=own.kind,
                status=rows[0].status,
                durations=durations,
                slowest=slowest,
                work=work,
                failed=weights[Outcome.FAILED],
                rejected=weights[Outcome.REJECTED],
            )


def _is_unusual(key: Key) -> bool:
    return (
        key.work is not key.spans.usual_work
        or key.outcome is not key.spans.usual_outcome
        or key.span_ns > 0
        or key.may_hide_failure
    )


def _is_estimate(counted: _Counted) -> bool:
    return any(
        key.may_hide_failure
        or (key.is_sampled and key.outcome is not key.spans.usual_outcome)
        for key, _ in counted
    )


def _matched(
    by_service: Mapping[Service, list[tuple[int, Key, float]]],
    steps: Mapping[SpanClass, Mapping[int, object]],
) -> Mapping[SpanClass, Mapping[int, _Counted]]:
    """Assign counters to the classes of the span metrics, which may have merged their names."""

    @cache
    def candidates(own: SpanClass) -> list[SpanClass]:
        named = (own._replace(name=each) for each in (own.name, OTHER_OPERATIONS, ""))
        return [each for each in named if each in steps]

    counters = defaultdict[SpanClass, dict[int, _Counted]](dict)
    for service in {
        Service(each.service, each.namespace, each.environment) for each in steps
    }:
        for minute, key, weight in by_service[service]:
            if own := next(
                (e for e in candidates(key.spans) if minute in steps[e]), None
            ):
                counters[own].setdefault(minute, []).append((key, weight))
    return counters


def _weights(
    own: SpanClass, total: float, counted: _Counted, work: Work, uncounted_share: float
) -> dict[Outcome, float]:
    """Divide the weight of some spans by outcome, without those that are no such work."""
    exact = sum(weight for key, weight in counted if not key.is_sampled)
    sampled = sum(weight for key, weight in counted if key.is_sampled)
    exact_factor = total / exact if exact > total else 1.0
    remainder = max(total - exact, 0)
    sampled_factor = 1.0
    # All requests with an error status are counted, so any difference is due to the sample.
    if sampled and (own.has_error_status or sampled > remainder):
        sampled_factor = remainder / sampled
    weights = dict.fromkeys(Outcome, 0.0)
    uncounted = max(remainder - sampled * sampled_factor, 0)
    weights[own.usual_outcome] = uncounted * uncounted_share
    for key, weight in counted:
        if key.work is work:
            factor = sampled_factor if key.is_sampled else exact_factor
            weights[key.outcome] += weight * factor
    return weights


def _scaled(durations: Durations, ratio: float) -> Durations:
    """Estimate the durations of a part of some spans."""
    counts = tuple(count * ratio for count in durations.counts)
    return Durations(
        round(durations.total_ns * ratio), durations.buckets, counts, is_estimate=True
    )
