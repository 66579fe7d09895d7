"""The encoding of an incident for the API."""

from typing import Final

from zerostate.stack.diagnosis import incident_schemas as schemas
from zerostate.trace_analysis.changes.incidents import Example, Incident, Status
from zerostate.trace_analysis.changes.symptoms import Effect
from zerostate.units import NS_PER_MS, NS_PER_S

_UNITS: Final = {
    Effect.SLOW: "seconds",
    Effect.FAILING: "failure_ratio",
    Effect.MORE_CALLS: "calls_per_request",
    Effect.SILENT: "requests_per_second",
}


def incident_json(incident_id: str, incident: Incident) -> schemas.Incident:
    chart, healthy = incident.chart, incident.healthy_example
    is_ongoing = incident.status is Status.ONGOING
    return {
        "id": incident_id,
        "summary": incident.summary,
        "environment": incident.key[0],
        "startTimeUnixNano": _nanos(incident.start_s),
        "endTimeUnixNano": None if is_ongoing else _nanos(incident.end_s),
        "status": incident.status.value,
        "effect": incident.effect.value,
        "causes": [
            {"name": name, "kind": kind, "evidence": evidence}
            for name, kind, evidence in incident.causes
        ],
        "mechanism": {"kind": incident.mechanism.value, "evidence": incident.evidence}
        if incident.mechanism
        else None,
        "affectedRequests": incident.requests,
        "failedRequests": incident.failed_requests,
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
            for each in incident.operations
        ],
        "path": [{"name": name, "operation": step} for name, step in incident.path],
        "example": _example(incident.example),
        "healthyExample": _example(healthy) if healthy else None,
        "series": {
            "signal": chart.series.signal.value,
            "resource": chart.series.resource,
            "service": chart.series.service,
            "operation": chart.series.operation,
            "unit": _UNITS[chart.effect],
            "startTimeUnixNano": _nanos(chart.start_s),
            "stepNano": str(chart.step_s * NS_PER_S),
            "values": chart.values,
        },
    }


def _nanos(time_s: float) -> str:
    return str(round(time_s * 1_000) * NS_PER_MS)


def _example(example: Example) -> schemas.ExampleSpan:
    return {"traceId": example.trace_id, "spanId": example.span_id}
