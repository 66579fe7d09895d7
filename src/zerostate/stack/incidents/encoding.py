"""The encoding of an incident for the API."""

from typing import Final

from zerostate.stack.diagnosis import incident_schemas as schemas
from zerostate.stack.diagnosis.evidence import reason_json
from zerostate.trace_analysis.changes.detector.records import Status
from zerostate.trace_analysis.changes.episodes import Chart, Example
from zerostate.trace_analysis.changes.incidents import Incident
from zerostate.trace_analysis.changes.titles import title_of
from zerostate.trace_analysis.changes.tracks import Effect
from zerostate.units import NS_PER_MS, NS_PER_S

MAX_OPERATIONS: Final = 20

_UNITS: Final = {
    Effect.SLOW: "seconds",
    Effect.FAILING: "failure_ratio",
    Effect.REJECTING: "failure_ratio",
    Effect.MORE_CALLS: "calls_per_request",
    Effect.SILENT: "requests_per_second",
    Effect.HANGING: "requests_per_second",
    Effect.LOGGING: "requests_per_second",
}

_KINDS_OF_FAILURE: Final = (Effect.REJECTING, Effect.HANGING, Effect.LOGGING)
"""Clients know only the effects of release 0.3.0, so these are reported as its failures."""


def incident_json(incident: Incident, chart: Chart, now_s: float) -> schemas.Incident:
    main, status = incident.main, incident.status(now_s)
    effect = Effect.FAILING if main.effect in _KINDS_OF_FAILURE else main.effect
    healthy = main.healthy_example
    requests, failed = (0, 0) if main.effect is Effect.LOGGING else incident.requests
    return {
        "id": incident.id,
        "title": title_of(incident, status),
        "summary": incident.summary(status),
        "environment": main.environment,
        "startTimeUnixNano": nanos(incident.start_s),
        "endTimeUnixNano": None if status is Status.ONGOING else nanos(incident.end_s),
        "status": status.value,
        "effect": effect.value,
        "symptom": main.effect.value,
        "episodes": [
            {"startTimeUnixNano": nanos(start_s), "endTimeUnixNano": nanos(end_s)}
            for start_s, end_s in incident.periods_s
        ],
        "causes": [
            {"name": name, "kind": kind, "evidence": str(symptom)}
            for name, kind, symptom in incident.causes
        ],
        "mechanism": {"kind": main.mechanism.value, "evidence": str(main.evidence)}
        if main.mechanism
        else None,
        "reasons": [reason_json(each) for each in incident.reasons],
        "affectedRequests": requests,
        "failedRequests": failed,
        "estimated": incident.is_estimate,
        "operations": [
            {
                "service": each.service,
                "operation": each.operation,
                "entry": each.is_entry,
                "affected": each.affected,
                "failed": each.failed,
                "requests": each.total,
            }
            for each in incident.operations[:MAX_OPERATIONS]
        ],
        "path": [{"name": name, "operation": step} for name, step in main.path],
        "example": _example(main.example),
        "healthyExample": _example(healthy) if healthy else None,
        "series": {
            "signal": chart.series.signal.value,
            "resource": chart.series.resource,
            "service": chart.series.service,
            "operation": chart.series.operation,
            "unit": _UNITS[chart.effect],
            "startTimeUnixNano": nanos(chart.start_s),
            "stepNano": str(chart.step_s * NS_PER_S),
            "values": chart.values,
        },
    }


def nanos(time_s: float) -> str:
    return str(round(time_s * 1_000) * NS_PER_MS)


def _example(example: Example) -> schemas.ExampleSpan:
    return {"traceId": example.trace_id, "spanId": example.span_id}
