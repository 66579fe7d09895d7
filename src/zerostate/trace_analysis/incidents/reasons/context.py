"""The data in which the reasons for a fault are sought: requests, logs and metrics."""

import json
import re
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final, NamedTuple, TypeAlias

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import EvidenceQuery, Reason
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.confinement import Confinement
from zerostate.trace_analysis.incidents.measure.saturation import ComparedRanges, Meters
from zerostate.trace_analysis.incidents.measure.summaries import OTHER_OPERATIONS
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import FAILURES, Effect
from zerostate.trace_analysis.incidents.reasons.samples import (
    RequestSample,
    longest_sample,
    sample_of,
)
from zerostate.trace_analysis.incidents.search.suspect import SuspectedCause
from zerostate.trace_analysis.incidents.shared.decisions import Unmet
from zerostate.trace_analysis.incidents.shared.facts import Fact, fact
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    QUIET_S,
    STEP_S,
)
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.trace_analysis.reading.service_names import (
    environment_condition,
    qualified_name,
    service_condition,
)
from zerostate.trace_analysis.reading.tables.conventions import SDK_LOGGERS

_MAX_OPERATIONS: Final = 20
"""Keeps the query of a reason within the length limit of a URL."""

_MAX_ORIGINS: Final = 50
_MAX_ALTERNATIVES: Final = 10
"""More conditions would make the URL of a query too long."""

_UNTIMED: Final = (*FAILURES, Effect.SILENT)

Reasons: TypeAlias = Generator[Reason, None, Unmet | None]
"""The result of a source of evidence: what it proves, or else why it proves nothing."""


class SpanDetail(NamedTuple):
    """A span with its attributes. `key` and `parent` are results of `span_keys`."""

    key: int
    parent: int
    name: str
    origin: Origin
    failed: bool
    attributes: Mapping[str, object]
    resource: Mapping[str, object]
    events: Sequence[tuple[str, Mapping[str, object]]]
    logged_flags: Sequence[Mapping[str, object]] = ()
    is_request: bool = False
    is_implied_failure: bool = False


class LogPattern(NamedTuple):
    """The log records of a service that have one message template and type of exception.

    Attributes:
        example: The message of the first record of the fault, or else of an earlier one.
        words: Search terms that match the records.
        times_s: The times of the records of the fault, from shortly before its start.
        traces: The last 64 bits of the trace id of each record of the fault, or 0.
        rates: The records per second, during the fault and before.
        usual: The number of earlier records.
        exception: The type, the message and the stack trace of the example, if it has any.
        is_event: Whether they are Kubernetes events.
        scope: The name of the example's logger.
        is_partial: Whether there were too many records to read all of the fault's, and all
            earlier ones.
        parameters: The conditions of the search, besides `words`, that the fault's records meet.
    """

    service: str
    template: str
    example: str
    words: Sequence[str]
    is_warning: bool
    times_s: Sequence[float]
    traces: Sequence[int]
    rates: tuple[float, float]
    usual: int
    evidence: float
    exception: tuple[str, ...] = ()
    is_event: bool = False
    scope: str = ""
    is_partial: tuple[bool, bool] = (False, False)
    parameters: tuple[tuple[str, str], ...] = ()

    @property
    def key(self) -> tuple[str, ...]:
        return self.template, *self.exception[:1]


@dataclass(frozen=True, kw_only=True)
class ReasonContext:
    """The affected requests of one fault, with the spans, logs and metrics that may show its reasons.

    Attributes:
        blame: The symptom that stands for the others, with its cause.
        spans: The spans of each trace, by the last 64 bits of its id.
    """

    timeline: Timeline
    suspect: SuspectedCause
    symptoms: Sequence[Symptom]
    ranges: ComparedRanges
    meters: Meters
    spans: Mapping[int, Sequence[SpanDetail]] = field(default_factory=dict)
    logs: Sequence[LogPattern] = ()
    failed_traces: Array | None = None
    """The ``trace_low`` of the user requests that an incident counts as failed."""
    backlog: Sequence[Symptom] = ()
    """The messages that waited, as the fault itself or as its consequence."""

    @property
    def main(self) -> Symptom:
        return self.suspect.symptom

    @property
    def service(self) -> str:
        """The blamed service, or else the one that waited for the blamed dependency."""
        server = self.suspect.server
        return server if server in self.timeline.services else self.main.series.service

    @property
    def is_failure(self) -> bool:
        return self.main.effect in FAILURES

    @cached_property
    def distinct(self) -> list[Symptom]:
        """The affected requests without duplicates: the largest set for each operation and callee."""
        by_size = sorted(self.symptoms, key=lambda each: len(each.rows))
        return list({(each.code, each.effect): each for each in by_size}.values())

    @cached_property
    def alike(self) -> list[Symptom]:
        """The affected requests of the fault's main kind: either all the failed or all the slow ones."""
        return [
            each
            for each in self.symptoms
            if (each.effect in FAILURES) is self.is_failure
            and each.effect is not Effect.SILENT
        ]

    @cached_property
    def sample(self) -> RequestSample:
        return sample_of(self.timeline, self.alike)

    @cached_property
    def longest(self) -> RequestSample:
        """The longest requests of a service that was busy, and earlier ones."""
        return longest_sample(self.timeline, self.service, self.ranges)

    @cached_property
    def served_by(self) -> Array:
        """The code of the blamed service's process for each affected request, or -1 if unknown.

        If all are unknown, the codes are those of its requests around the fault, preferably in
        processes that stopped.
        """
        server, parts = self.suspect.server, [np.empty(0, int)]
        for each in self.symptoms:
            is_callee = each.series.service != server == each.series.server
            is_callee &= each.series.signal is Signal.TRANSIT
            is_callee |= each.series.signal is Signal.QUEUE
            parts.append(each.rows["callee" if is_callee else "origin"])
        codes = np.concatenate(parts)
        if codes.max(initial=-1) < 0:
            # Calls without a response do not show which process they were sent to.
            start_s, end_s = self.ranges.during_s
            rows = self.timeline.served({server}, start_s - AFTERMATH_S, end_s)
            lead_s, lag_s = np.minimum((STEP_S, QUIET_S), (end_s - start_s) / 3)
            times_s = rows["start_s"]
            is_during = (times_s > start_s + lead_s) & (times_s < end_s - lag_s)
            has_stopped = ~np.isin(rows["origin"], rows["origin"][is_during])
            return np.asarray(rows["origin"][has_stopped | ~has_stopped.any()])
        return codes

    @cached_property
    def origins(self) -> list[Origin]:
        """The processes whose logs may explain the fault, the most affected first."""
        codes = np.append(
            self.served_by, self.main.rows["origin"] if self.is_failure else []
        )
        counts = np.bincount(codes[codes >= 0].astype(int))
        order = np.argsort(-counts, kind="stable")[: np.count_nonzero(counts)]
        found = [self.timeline.origins[code] for code in order.tolist()]
        return sorted(found, key=lambda each: each.service != self.suspect.server)[
            :_MAX_ORIGINS
        ]

    def with_telemetry(
        self, spans: Mapping[int, Sequence[SpanDetail]], logs: Sequence[LogPattern]
    ) -> "ReasonContext":
        logs = [e for e in logs if not re.match(SDK_LOGGERS, e.scope)]
        return replace(self, spans=spans, logs=logs)

    def traces(self) -> list[bytes]:
        """Return the ids of the traces to read, the most important first."""
        rows = np.concatenate([self.sample.rows, self.longest.rows])
        rows = rows[np.argsort(rows["trace_low"], kind="stable")]
        pairs = rows[["trace_high", "trace_low"]].tolist()
        return list(
            dict.fromkeys(high.to_bytes(8) + low.to_bytes(8) for high, low in pairs)
        )

    def spans_of(self, rows: Array) -> Iterator[Sequence[SpanDetail]]:
        """Yield the trace of each row, which is empty if it was not read."""
        return (self.spans.get(low, ()) for low in rows["trace_low"].tolist())

    def is_read(self, sample: RequestSample) -> Array:
        return np.array([bool(each) for each in self.spans_of(sample.rows)], bool)

    def is_sampled(self, is_counted: Array) -> bool:
        """Return whether the requests that `is_counted` selects represent more than were actually read."""
        rows, requests = self.sample
        is_partial = (rows["weight"] > 1) | (requests.weights > 1)
        is_partial |= ~self.is_read(self.sample)
        return bool(is_partial[is_counted].any())

    @property
    def _is_handled(self) -> bool:
        """Whether a retry or a fallback saved some of the sampled requests from the failure."""
        if self.failed_traces is None or not self.is_failure:
            return False
        return not np.isin(self.sample.affected["trace_low"], self.failed_traces).all()

    @cached_property
    def _are_jobs(self) -> bool:
        """Whether all sampled affected requests consume messages."""
        timeline = self.timeline
        jobs = timeline.rows["request"][timeline.of_signal(Signal.RECEIPT)]
        requests = self.sample.affected["request"]
        return bool(len(requests) and np.isin(requests, jobs).all())

    def counts(
        self, found: Confinement, conditions: Sequence[str], *, is_sample: bool = True
    ) -> Fact:
        """Return the evidence for the TraceQL `conditions`.

        For two sets of the same time it has their ``condition``, by which it is counted again.
        """
        is_of_sets = self.ranges.before_s == self.ranges.during_s
        recount = {"condition": " && ".join(conditions)} if is_of_sets else {}
        requests = self.sample.requests
        is_other = ~requests.is_affected & (
            requests.is_earlier == found.is_against_past
        )
        is_past = self.ranges.before_s[1] <= self.ranges.during_s[0]
        is_rejected = self.main.effect is Effect.REJECTING and not self._is_handled
        return fact(
            "contrast",
            **found.counts,
            **recount,
            are_jobs=self._are_jobs,
            is_failure=self.is_failure and not is_rejected,
            is_rejected=is_rejected,
            is_handled=self._is_handled,
            is_sampled=is_sample and self.is_sampled(requests.is_affected),
            are_others_sampled=is_sample and self.is_sampled(is_other),
            is_against_past=found.is_against_past and is_past,
        )

    def of_failed(self, hits: int, size: int, noun: str = "") -> Fact:
        is_sampled = self.is_sampled(self.sample.requests.is_affected)
        return fact(
            "of_failed",
            hits=hits,
            size=size,
            noun=noun or ("jobs" if self._are_jobs else "requests"),
            is_handled=self._is_handled,
            is_rejected=self.main.effect is Effect.REJECTING,
            is_sampled=is_sampled,
        )

    def query(self, *conditions: str) -> EvidenceQuery:
        """Return the search for the affected traces that have a span with the conditions."""
        own = any_of(dict.fromkeys(map(self._condition, [self.main, *self.alike])))
        filters = [own, " && ".join(conditions)] if conditions else [own]
        return EvidenceQuery("traces", " && ".join(f"{{ {each} }}" for each in filters))

    def log_query(self, change: LogPattern) -> EvidenceQuery:
        # Logs are searched by plain name.
        names = {each.service: each.name for each in self.origins}
        service = "" if change.is_event else names.get(change.service, change.service)
        return EvidenceQuery(
            "logs", " ".join(change.words), service, parameters=change.parameters
        )

    def _condition(self, symptom: Symptom) -> str:
        service = of_service(self.timeline.origins[symptom.rows["origin"][0]])
        if symptom.effect is Effect.FAILING:
            traces = self.spans_of(self.sample.affected)
            if any(each.is_implied_failure for spans in traces for each in spans):
                return f"{service} && span:outcome = failed"
            return f"{service} && status = error"
        if symptom.series.signal is Signal.QUEUE or symptom.effect in _UNTIMED:
            return service
        times_s = (
            each.rows["request_time_s"].min()
            for each in (symptom, *self.alike)
            if each.series.service == symptom.series.service
        )
        # Times have only 7 digits, and may have been rounded up.
        is_slow = f"duration >= {int(float(min(times_s)) * 999.999)}ms"
        return " && ".join([service, *self._operations(symptom), is_slow])

    def _operations(self, symptom: Symptom) -> list[str]:
        """Return the condition for the affected operations of a service, if they are few.

        Another operation may always have been as slow.
        """
        names = {
            each.series.operation
            for each in (symptom, *self.alike)
            if each.series.service == symptom.series.service
        }
        if len(names) > _MAX_OPERATIONS or names & {"", OTHER_OPERATIONS}:
            return []
        return [any_of(f"work:name = {literal(name)}" for name in sorted(names))]


def literal(value: object) -> str:
    """Return a string, a number or a boolean in TraceQL."""
    return json.dumps(value, ensure_ascii=False)


def pattern_of(template: str, suffix: str = "") -> str:
    """Return a TraceQL pattern for a name or a path in which ``?`` may stand for an id."""
    return literal("[^/]+".join(map(re.escape, template.split("?"))) + suffix)


def any_of(conditions: Iterable[str]) -> str:
    distinct = list(dict.fromkeys(conditions))[:_MAX_ALTERNATIVES]
    return f"({' || '.join(distinct)})" if len(distinct) > 1 else distinct[0]


def of_service(origin: Origin) -> str:
    is_qualified = origin.service == qualified_name(origin.name, origin.namespace)
    namespace = origin.namespace if origin.namespace or is_qualified else None
    conditions = (
        service_condition(origin.name, namespace),
        environment_condition(origin.environment),
    )
    return " && ".join(filter(None, conditions))
