"""The figures of services, endpoints and calls, from the histograms of their requests."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple, final

from zerostate.stack.derived.request_counts import (
    UNKNOWN_CALLER,
    Histogram,
    Inference,
    Key,
    RequestCounts,
    View,
)
from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.requests.retries import with_retries
from zerostate.stack.store.aggregates.call_metrics import CallMetrics, Connection
from zerostate.stack.store.aggregates.span_metrics import (
    Durations,
    MetricsQuery,
    OperationMetrics,
)
from zerostate.stack.store.model.service_identity import Service
from zerostate.trace_analysis.queues.table import Table
from zerostate.trace_analysis.reading.requests import Outcome, Work
from zerostate.trace_analysis.reading.roles import is_health_check
from zerostate.trace_analysis.reading.service_names import qualified_name

_TO_PEERS: Final = (Connection.DATABASE, Connection.EXTERNAL)


@dataclass(frozen=True, slots=True, kw_only=True)
class RequestMetrics(OperationMetrics):
    """Requests with one outcome. `kind` and `status` are those of their spans."""

    outcome: Outcome
    version: str
    work: Work = Work.SERVED
    recorded_name: str = ""
    inferences: int = 0

    @property
    def is_hidden_failure(self) -> bool:
        """Whether they have failed although nothing in their own spans says so."""
        return (
            self.outcome is Outcome.FAILED
            and self.status != StatusCode.ERROR
            and Inference.IMPLIED_FAILURE not in Inference(self.inferences)
        )

    @property
    def has_borrowed_name(self) -> bool:
        """Whether no condition on their own spans tells them from other operations."""
        return Inference.BORROWED_NAME in Inference(self.inferences)

    @property
    def is_forwarded(self) -> bool:
        return Inference.FORWARDED in Inference(self.inferences)


class Outcomes(NamedTuple):
    """The sampling weight of the requests that did not succeed."""

    failed: float = 0
    rejected: float = 0
    is_estimate: bool = False


class Measured(NamedTuple):
    """The served requests of a service, or else its jobs, or else no rows."""

    work: Work
    rows: list[RequestMetrics]

    @property
    def jobs(self) -> list[str]:
        return (
            sorted({row.operation for row in self.rows})
            if self.work is Work.JOB
            else []
        )


def outcomes_of(rows: Iterable[OperationMetrics]) -> Outcomes:
    """Add up the outcomes of requests. Other spans have only their status."""
    weights = dict.fromkeys(Outcome, 0.0)
    for row in rows:
        if isinstance(row, RequestMetrics):
            weights[row.outcome] += row.durations.weight
        elif row.status == StatusCode.ERROR:
            weights[Outcome.FAILED] += row.durations.weight
    return Outcomes(
        weights[Outcome.FAILED],
        weights[Outcome.REJECTED],
    )


def key_in_view(query: MetricsQuery, view: View, key: Key) -> Key | None:
    """Return what a view distinguishes of a key, or None if it does not count such spans."""
    if not key.views & view:
        return None
    if key.views == View.CALL:
        return key if query.environment in (None, key.environment) else None
    if not query.selects(key.identity):
        return None
    is_named = (
        View.ENDPOINT in view or key.work is Work.JOB or is_health_check(key.name)
    )
    return key if is_named else key._replace(name="", recorded_name="")


@final
class RequestFigures:
    """The requests of one query and view. Its constructor blocks.

    Attributes:
        is_complete: Whether the traces of all past minutes have been read.
    """

    def __init__(
        self, counts: RequestCounts, attempts: Table, *, is_complete: bool
    ) -> None:
        """`attempts` is the result of `attempts_in`."""
        self.is_complete: Final = is_complete and not counts.missing_s
        self._rows = defaultdict[tuple[Service, Work], list[RequestMetrics]](list)
        self._calls = defaultdict[tuple[str, str, str], list[Histogram]](list)
        self._unserved = defaultdict[tuple[str, str, str], list[Histogram]](list)
        self._consumed = defaultdict[tuple[str, str, str], list[Histogram]](list)
        self._repeated = defaultdict[tuple[str, str, str], list[float]](
            lambda: [0] * len(Outcome)
        )
        for _, weight, code, _, outcome in attempts.rows.tolist():
            lane = attempts.lanes[code]
            self._repeated[lane.name, lane.service, lane.namespace][outcome] += weight
        histograms = list(map(Histogram.with_factors, counts.histograms()))
        for each in with_retries(_with_omitted_proxies(histograms), attempts):
            key = each.key
            if key.views == View.CALL and key.kind == SpanKind.CLIENT:
                self._unserved[key.service, key.namespace, key.name].append(each)
            elif key.views == View.CALL and key.kind == SpanKind.CONSUMER:
                self._consumed[key.name, key.service, key.namespace].append(each)
            elif key.views == View.CALL:
                self._calls[key.name, key.service, key.namespace].append(each)
            else:
                self._rows[key.identity, key.work].append(_metrics(each))

    @property
    def services(self) -> set[Service]:
        return {service for service, _ in self._rows}

    def measure(self, services: Iterable[Service]) -> Measured:
        """Return the requests of one service, which may have several environments.

        The jobs of a service that serves requests are omitted, and with them its start-up spans.
        """
        distinct = sorted(set(services))
        for work in (Work.SERVED, Work.JOB):
            if rows := [
                row for each in distinct for row in self._rows.get((each, work), ())
            ]:
                return Measured(work, rows)
        return Measured(Work.BACKGROUND, [])

    def separate(self, services: Iterable[Service], work: Work) -> list[RequestMetrics]:
        """Return the sessions or the retries of one service, which are not among its requests."""
        return [
            row
            for each in sorted(set(services))
            for row in self._rows.get((each, work), ())
        ]

    def served(self, service: Service) -> list[RequestMetrics]:
        return self._rows.get((service, Work.SERVED), [])

    def of_edge(self, edge: CallMetrics) -> tuple[Durations, Outcomes]:
        """Return the calls of an edge over the whole range, and their outcomes."""
        if edge.connection == Connection.CONSUME:
            return self._of_messages(edge)
        return edge.client_durations, self._of_calls(edge)

    def _of_messages(self, edge: CallMetrics) -> tuple[Durations, Outcomes]:
        """Count the messages that a service takes from a queue, instead of its consumer spans."""
        spans = edge.client_durations
        ends = edge.client, edge.server, edge.server_namespace
        counted, repeated = self._consumed.get(ends, []), self._repeated.get(ends)
        if not (counted or repeated):
            return spans, Outcomes(edge.failed)
        total, failed = spans.weight, edge.failed
        for _, key, durations, _ in counted:
            span_count = durations.weight / key.batch_size
            messages = durations.weight * (key.work is Work.SERVED)
            total += messages - span_count
            failed += messages * (key.outcome is Outcome.FAILED)
            failed -= span_count * key.has_error_status
        if repeated:
            total -= sum(repeated)
            failed -= repeated[Outcome.FAILED]
        total = max(total, 0)
        is_estimate = not self.is_complete or any(e.key.is_estimate for e in counted)
        scaled = replace(
            spans.scaled(total / spans.weight), is_estimate=spans.is_estimate
        )
        return scaled, Outcomes(min(max(failed, 0), total), is_estimate=is_estimate)

    def _of_calls(self, edge: CallMetrics) -> Outcomes:
        """Return the outcomes of the calls from one service to another.

        A call has the outcome of its request, or else that of its own span.
        """
        is_request = edge.connection == Connection.REQUEST
        counted = [
            each
            for peer in {*edge.peers, edge.server}
            for each in self._unserved.get(
                (edge.client, edge.client_namespace, peer), ()
            )
        ]
        if is_request:
            client = qualified_name(edge.client, edge.client_namespace)
            counted += self._calls.get((client, edge.server, edge.server_namespace), [])
        elif not counted or edge.connection not in _TO_PEERS:
            return Outcomes(edge.failed)
        failed = edge.failed
        rejected = 0.0
        for _, key, durations, _ in counted:
            failed += durations.weight * (
                (key.outcome is Outcome.FAILED) - key.has_error_status
            )
            rejected += durations.weight * (key.outcome is Outcome.REJECTED)
        total = edge.client_durations.weight
        failed = min(max(failed, 0), total)
        is_estimate = not self.is_complete or any(
            each.key.is_estimate for each in counted
        )
        is_estimate |= (
            UNKNOWN_CALLER,
            edge.server,
            edge.server_namespace,
        ) in self._calls
        return Outcomes(failed, min(rejected, total - failed), is_estimate)


def _with_omitted_proxies(histograms: Sequence[Histogram]) -> list[Histogram]:
    """Mark the requests of partial traces as forwarded, if most others of their service are.

    The weights of the proxy's sampled requests already include them.
    """
    balances = defaultdict[Service, float](float)
    for _, key, durations, _ in histograms:
        is_request = key.views != View.CALL and key.kind == SpanKind.SERVER
        if is_request and not (
            key.inferences & Inference.OMITTED_CALLER or is_health_check(key.name)
        ):
            sign = 1 if key.inferences & Inference.FORWARDED else -1
            balances[key.identity] += sign * durations.weight

    def marked(key: Key) -> Key:
        if key.inferences & Inference.OMITTED_CALLER and balances[key.identity] > 0:
            return key._replace(inferences=key.inferences | Inference.FORWARDED.value)
        return key

    return [each._replace(key=marked(each.key)) for each in histograms]


def _metrics(histogram: Histogram) -> RequestMetrics:
    key = histogram.key
    return RequestMetrics(
        minute=histogram.at_s // 60,
        service=key.service,
        namespace=key.namespace,
        environment=key.environment,
        version=key.version,
        operation=key.name,
        kind=key.kind,
        status=StatusCode.ERROR if key.has_error_status else StatusCode.UNSET,
        outcome=key.outcome,
        work=key.work,
        recorded_name=key.recorded_name,
        inferences=key.inferences,
        durations=histogram.durations,
        slowest=histogram.slowest,
    )
