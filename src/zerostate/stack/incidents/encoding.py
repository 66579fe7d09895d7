"""The encoding of incidents, holds and transitions for the API."""

from typing import Final

from zerostate.stack.comparison.evidence import reason_json
from zerostate.stack.comparison.schemas import ExampleSpan
from zerostate.stack.incidents import schemas
from zerostate.stack.selection.incident_queries import affected_traces
from zerostate.stack.selection.request_queries import Scope
from zerostate.trace_analysis.incidents.detector.records import Change, Hold, Status
from zerostate.trace_analysis.incidents.episodes.charts import Chart
from zerostate.trace_analysis.incidents.episodes.episode import Example
from zerostate.trace_analysis.incidents.grouping.affected import OperationImpact
from zerostate.trace_analysis.incidents.lifecycle import stalls
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.lifecycle.rounds import IncidentRecord
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track
from zerostate.trace_analysis.incidents.wording.brief import Line, brief_of
from zerostate.trace_analysis.incidents.wording.narration import narrate
from zerostate.trace_analysis.incidents.wording.outcomes import outcome_of
from zerostate.trace_analysis.incidents.wording.titles import change_title, title_of
from zerostate.trace_analysis.reading.roles import is_health_check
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
"""The values of ``symptom`` whose ``effect`` is a failure."""


def incident_json(incident: Incident, chart: Chart, now_s: float) -> schemas.Incident:
    main, status = incident.main, incident.status(now_s)
    effect = Effect.FAILING if main.effect in _KINDS_OF_FAILURE else main.effect
    healthy = main.healthy_example
    requests, failed = (0, 0) if main.effect is Effect.LOGGING else incident.requests
    spans = Scope.of_service(chart.series.service, main.environment)
    body: schemas.Incident = {
        "id": incident.id,
        "title": title_of(incident, status),
        "summary": narrate(incident, status),
        "brief": _brief(incident, status),
        "environment": main.environment,
        "startTimeUnixNano": nanos(incident.start_s),
        "endTimeUnixNano": None if status is Status.ONGOING else nanos(incident.end_s),
        "status": status.value,
        "minor": incident.is_minor,
        "effect": effect.value,
        "symptom": main.track.symptom or main.effect.value,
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
        "outcome": outcome_of(incident),
        "estimated": incident.is_estimate,
        "operations": list(map(_operation, incident.operations[:MAX_OPERATIONS])),
        "path": [{"name": name, "operation": step} for name, step in main.path],
        "example": _example(main.example),
        "healthyExample": _example(healthy) if healthy else None,
        "serviceCondition": spans.condition,
        "series": {
            "signal": chart.series.signal.value,
            "resource": chart.series.subsystem,
            "service": chart.series.service,
            "operation": chart.series.operation,
            "unit": _UNITS[chart.effect],
            "startTimeUnixNano": nanos(chart.start_s),
            "stepNano": str(chart.step_s * NS_PER_S),
            "values": chart.values,
        },
    }
    if omitted := len(incident.operations) - len(body["operations"]):
        body["omittedOperations"] = omitted
    if incident.hold:
        hold = stalls.prolonged(incident.hold, incident, now_s)
        is_active = status is Status.ONGOING
        range_s = incident.start_s, None if is_active else incident.end_s
        track = main.track._replace(series=chart.series, effect=main.effect)
        body["hold"] = hold_json(hold, track, range_s, is_active, incident.id)
    return body


def add_traces(body: schemas.Incident, incident: Incident, now_s: float) -> None:
    """Add the queries for the requests of each operation to the result of `incident_json`."""
    end_s = incident.end_s if body["endTimeUnixNano"] else now_s
    for row, impact in zip(
        body["operations"], incident.operations[:MAX_OPERATIONS], strict=True
    ):
        row["traces"] = affected_traces(incident, impact, end_s)


def _brief(incident: Incident, status: Status) -> schemas.Brief:
    kinds = [each.kind for each in incident.reasons]

    def encode(line: Line) -> schemas.BriefLine:
        body: schemas.BriefLine = {"text": line.text}
        if line.reason:
            body["reason"] = kinds.index(line.reason.kind)
            if location := line.reason.value("thrown_at"):
                body["location"] = location
        return body

    brief = brief_of(incident, status)
    return {
        "what": list(map(encode, brief.what)),
        "who": list(map(encode, brief.who)),
        "where": list(map(encode, brief.where)),
        "why": list(map(encode, brief.why)),
        "advice": brief.advice,
    }


def _operation(impact: OperationImpact) -> schemas.AffectedOperation:
    row: schemas.AffectedOperation = {
        "service": impact.service,
        "operation": impact.operation,
        "entry": impact.is_entry,
        "affected": impact.affected,
        "failed": impact.failed,
        "requests": impact.total,
    }
    if is_health_check(impact.operation):
        row["healthCheck"] = True
    return row


def hold_json(
    hold: Hold,
    track: Track,
    range_s: tuple[float, float | None],
    is_active: bool,  # noqa: FBT001  # a field of the response
    incident_id: str | None = None,
) -> schemas.Hold:
    series = track.series
    return {
        "title": change_title(track),
        "rule": hold.rule,
        "reason": str(hold.reason),
        "environment": series.environment,
        "service": series.service or series.server,
        "operation": series.operation,
        "symptom": track.symptom or track.effect.value,
        "startTimeUnixNano": nanos(range_s[0]),
        "endTimeUnixNano": None if range_s[1] is None else nanos(range_s[1]),
        "untilUnixNano": nanos(hold.until_s),
        "active": is_active,
        "incident": incident_id,
    }


def held_change_json(change: Change, hold: Hold, now_s: float) -> schemas.Hold:
    """Encode a held change for the API. It is active until the change ends or the hold lapses."""
    end_s = None if change.is_open else change.progress.end_s
    is_active = change.is_open and now_s <= hold.until_s
    return hold_json(hold, change.track, (change.start_s, end_s), is_active)


def transitions_json(record: IncidentRecord) -> schemas.Transitions:
    return {
        "id": record.id,
        "aliases": list(record.aliases),
        "transitions": [
            {
                "sequence": each.sequence,
                "kind": each.kind.value,
                "timeUnixNano": nanos(each.at_s),
                "detail": each.detail,
            }
            for each in record.transitions
        ],
    }


def nanos(time_s: float) -> str:
    return str(round(time_s * 1_000) * NS_PER_MS)


def _example(example: Example) -> ExampleSpan:
    return {"traceId": example.trace_id, "spanId": example.span_id}
