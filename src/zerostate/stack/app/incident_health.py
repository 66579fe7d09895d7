"""The state of the incident evaluator, as ``/healthz`` and ``/metrics`` report it."""

from collections.abc import Iterator
from typing import Final

from prometheus_client import Metric

from zerostate.stack.api.prometheus.exposition import counter, unsuffixed
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.trace_analysis.incidents.detector.records import Status
from zerostate.trace_analysis.incidents.shared.facts import listed
from zerostate.units import NS_PER_S

MAX_LAG_S: Final = 120
"""Six rounds without a success are not just a burst of spans."""

_PREFIX: Final = "zerostate_incident_evaluator"


def health_warnings(evaluator: Evaluator) -> dict[str, str]:
    health = evaluator.health
    if health.problem:
        return {"incidents": f"incidents cannot be evaluated: {health.problem}"}
    if (
        lag_s := evaluator.data.clock.wall_ns() / NS_PER_S - health.success_s
    ) > MAX_LAG_S:
        return {
            "incidents": f"the evaluation of incidents has not caught up for {lag_s:,.0f} s,"
            " so incidents may be missing"
        }
    if problems := evaluator.results.problems:
        return {
            "incidents": f"an internal error stopped {listed(problems)}, so incidents may be"
            " missing or incomplete; the log has the details"
        }
    if problem := evaluator.data.log_problem:
        return {
            "incidents": f"log records cannot be read ({problem}), so logged errors and"
            " reasons may be missing from incidents"
        }
    if damaged := evaluator.data.database.damaged_files():
        return {
            "incidents": "the history of incidents and errors was damaged, and may be"
            f" incomplete; the original is kept as {damaged[-1].name} in the data"
            " directory. Restore a backup or accept the loss, and then remove that file"
        }
    return {}


def health_fields(evaluator: Evaluator) -> dict[str, object]:
    health = evaluator.health
    return {
        "ongoingIncidents": _count_ongoing(evaluator),
        "incidentEvaluator": {
            "lastSuccessUnixNano": str(round(health.success_s * NS_PER_S)),
            "rounds": health.rounds,
            "failures": health.failures,
            "busySeconds": health.busy_s,
            "backlogSpans": health.backlog_spans,
        },
    }


def evaluator_families(evaluator: Evaluator) -> Iterator[Metric]:
    health = evaluator.health
    for name, help_text, value in (
        ("rounds", "Rounds of incident evaluation.", health.rounds),
        ("failures", "Rounds of incident evaluation that failed.", health.failures),
        ("busy_seconds", "Time spent in rounds of incident evaluation.", health.busy_s),
    ):
        yield counter(f"{_PREFIX}_{name}", help_text, [({}, value)])
    for name, help_text, value in (
        (
            f"{_PREFIX}_last_success_timestamp_seconds",
            "Start of the last round that evaluated all data, or else of the stack.",
            health.success_s,
        ),
        (f"{_PREFIX}_backlog_spans", "Spans to be evaluated.", health.backlog_spans),
        (
            "zerostate_ongoing_incidents",
            "Ongoing incidents.",
            _count_ongoing(evaluator),
        ),
    ):
        yield from unsuffixed("gauge", name, help_text, [({}, value)])


def _count_ongoing(evaluator: Evaluator) -> int:
    now_s = evaluator.as_of_s()
    statuses = [incident.status(now_s) for incident, _ in evaluator.results.incidents]
    return statuses.count(Status.ONGOING)
