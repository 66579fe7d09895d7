"""The sentences of an incident's summary: what was affected, for how long, and how many requests."""

from collections.abc import Sequence
from functools import partial
from itertools import accumulate

from zerostate.trace_analysis.error_groups.fingerprint import message_key
from zerostate.trace_analysis.incidents.detector.records import Change, Reason, Status
from zerostate.trace_analysis.incidents.impact.losses import is_similar
from zerostate.trace_analysis.incidents.impact.sentences import (
    MAX_SUMMARY_CHARS,
    released_summary_of,
    summary_of,
)
from zerostate.trace_analysis.incidents.lifecycle.incident import (
    OF_THE_REQUESTS,
    Incident,
    extent_s,
)
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS, FAILURES, Effect
from zerostate.trace_analysis.incidents.search.suspect import Mechanism
from zerostate.trace_analysis.incidents.shared.facts import (
    Fact,
    Statement,
    Value,
    fact,
    shorten_error,
)
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    QUIET_S,
    STEP_S,
)
from zerostate.trace_analysis.incidents.wording.outcomes import only_rejects, outcome_of


def narrate(incident: Incident, status: Status) -> str:
    main = incident.main
    stated = [each for each in main.reasons if each.is_stated]
    circumstance = _with_exception(main.circumstance, stated)
    lead, then = lead_of(incident, status), None
    if incident.resumed_s:
        # The circumstance describes the stop, and is untrue of the time after it.
        lead, then = lead.revised("lead", then=None), lead.values.get("then")
    observation = f"{lead}{circumstance}{lately_of(incident)}{then or ''}"
    has_error = bool(message_key(main.error))
    if not main.is_period:
        ending = f"{_consequence(incident)}{sequel_of(incident)}"
        return released_summary_of(
            observation, ending, incident.reasons, has_error=has_error
        )
    ending = sequel_of(incident)
    is_explained = incident.reasons or main.mechanism or has_error or ending
    if main.operations and not is_explained:
        ending = f" {fact('no_reason')}"
    elif main.mechanism is Mechanism.STALLED_CALLER and not (
        incident.reasons or ending
    ):
        # The observation quotes only one part of the requests, which would seem to be at fault.
        ending = f" {main.evidence}"
    harm = f"{harmed} " if (harmed := harm_of(incident)) else ""
    return summary_of(harm, observation, ending, incident.reasons, has_error=has_error)


def harm_of(incident: Incident) -> Fact | None:
    """Return a statement of how many requests were slow or failed, out of all if that is known."""
    consequence = _consequence(incident)
    if not isinstance(consequence, Fact):
        return None
    verb = {"failed": "failed", "never_ended": "did not end"}.get(consequence.kind)
    values = {**_unit(incident), "state": verb, **consequence.values}
    first, *others = incident.counted
    is_counted = not (others or incident.outlasts_spans or incident.is_estimate)
    total = round(first.served) if is_counted else 0
    return fact("harm", **values, total=total, is_passive=not verb)


def _unit(incident: Incident) -> dict[str, Value]:
    """Return whether the first figure of an incident counts requests, jobs or both."""
    jobs, total = 0.0, 0.0
    for each in incident.counted:
        jobs += each.jobs[incident.requests[1] > 0]
        total += each.failed_requests if incident.requests[1] else each.requests
    if incident.main.is_backlog and not incident.requests[1]:
        return {}
    if jobs and jobs >= total:
        return {"noun": "job"}
    return {"noun": "request", "has_jobs": jobs > 0}


def _with_exception(statement: Statement, reasons: Sequence[Reason]) -> Statement:
    # Only the reason stores an exception, so that a deletion of logs can remove it.
    for each in reasons:
        if each.kind == "exception" and isinstance(statement, Fact):
            return statement.revised("failure", error=each.value("error"))
    return statement


def lead_of(incident: Incident, status: Status) -> Fact:
    """Return the opening of a summary: what is affected, its state, and for how long it has had that."""
    main, start_s, end_s, slow_s = incident.main, incident.start_s, incident.end_s, 0.0
    has_paused = False
    delays = [e for e in incident.changes if e.track.effect in DELAYS]
    if main.effect is Effect.SILENT and incident.episodes[0].effect is not main.effect:
        start_s = main.start_s
    elif main.effect in FAILURES:
        failures = [e for e in incident.changes if e.track.effect in FAILURES]
        first_s = min(filter(None, (e.failing_s for e in incident.episodes)), default=0)
        resumed_s = _resumed_s(failures) if delays else 0
        if status is Status.ONGOING:
            first_s = max(first_s, resumed_s)
        else:
            has_paused = bool(resumed_s)
        lead_s, lag_s = (
            (STEP_S, STEP_S) if main.is_period and delays else (QUIET_S, AFTERMATH_S)
        )
        if first_s - start_s > lead_s:
            start_s, slow_s = first_s, first_s - start_s
        last_s = max((each.progress.end_s for each in failures), default=end_s)
        if status is not Status.ONGOING and end_s - last_s > lag_s:
            end_s, slow_s = last_s, (incident.end_s - incident.start_s) * bool(delays)
    before_s, after_s = incident.failures_around_s
    if before_s or after_s:
        start_s, end_s = extent_s(delays)
        start_s, end_s = max(start_s, incident.start_s), min(end_s, incident.end_s)
    stage = partial(
        fact,
        count=main.subject.values.get("count", 1),
        is_ongoing=status is Status.ONGOING,
        is_minimum=status in (Status.ADOPTED, Status.NO_DATA),
        is_rejected=only_rejects(incident),
    )
    then = stage("then_failing", length_s=after_s) if after_s else None
    if resumed_s := incident.resumed_s:
        if end_s - resumed_s >= STEP_S or status is Status.ONGOING:
            then = stage("then_backlog", length_s=end_s - resumed_s)
        end_s = resumed_s
    lead = stage(
        "lead",
        subject=main.subject,
        state=main.state,
        length_s=end_s - start_s,
        slow_s=slow_s,
        is_amid=end_s < incident.end_s,
        before_s=before_s,
        then=then,
        is_intermittent=has_paused
        or sum(a < end_s and b > start_s for a, b in incident.periods_s) > 1,
    )
    return lead.revised("lead", is_ongoing=False, is_minimum=False) if then else lead


def _resumed_s(changes: Sequence[Change]) -> float:
    """Return when a fault last returned well after it had ended, or 0 if it never did."""
    ordered = sorted(changes, key=lambda each: each.start_s)
    ends_s = accumulate((each.progress.end_s for each in ordered), max)
    pairs = zip(ends_s, ordered[1:], strict=False)
    return max(
        (
            later.start_s
            for end_s, later in pairs
            if later.start_s > end_s + AFTERMATH_S
        ),
        default=0,
    )


def lately_of(incident: Incident) -> Statement:
    """Return a remark on a slowdown's recent latency, if it differs from that of the first minutes."""
    main = incident.main
    if not incident.outlasts_spans or main.effect is not Effect.SLOW:
        return ""
    if main.chart.series.signal is Signal.QUEUE:
        return "" if main.mechanism is Mechanism.STOPPED else fact("at_first")
    own = [each for each in incident.changes if each.track == main.track]
    if not own or main.track.series.signal is not main.chart.series.signal:
        return fact("at_first")
    recent_s = max(own, key=lambda each: each.progress.last_s).progress.recent_s
    return (
        "" if is_similar(recent_s, main.time_s) else fact("at_first", recent_s=recent_s)
    )


def sequel_of(incident: Incident) -> str:
    """Return a sentence about the last minutes of an incident that has ended."""
    if incident.is_open or not (latest := incident.development):
        return ""
    values = (each.text for each in latest.reasons if each.kind in OF_THE_REQUESTS)
    symptom = _with_exception(latest.causes[0].symptom, latest.reasons)
    text = next(values, "") or str(symptom)
    text = text[:1].lower() + text[1:] if text.startswith("The ") else text
    return f" {fact('later', symptom=shorten_error(text, MAX_SUMMARY_CHARS // 3))}"


def _consequence(incident: Incident) -> Statement:
    (requests, failed), effect = incident.requests, incident.main.effect
    counted = partial(fact, count=failed or requests, is_estimate=incident.is_estimate)
    if failed and effect is Effect.HANGING:
        return counted("never_ended")
    if failed and (outcome := outcome_of(incident)) != "rejected":
        rest = "slow" if effect in DELAYS else "others"
        others = {"delayed" if incident.main.is_backlog else rest: requests - failed}
        return counted("failed", or_rejected=outcome != "failed", **others)
    noun = str(_unit(incident).get("noun"))
    state = "slow" if effect in DELAYS else "affected"
    if effect is Effect.LOGGING:
        noun, state = "record", "logged"
    elif incident.main.is_backlog and not failed:
        noun, state = "message", "delayed"
    elif failed:
        state = "rejected"
    return counted("affected", noun=noun, state=state) if requests else "."
