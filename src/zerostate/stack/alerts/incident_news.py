"""Notifications when an incident opens, changes materially, and ends."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from typing import Final, final

from zerostate.errors import StoreUnavailableError, ZeroStateError
from zerostate.stack.alerts.annotations import (
    erased,
    error_annotations,
    reason_annotations,
)
from zerostate.stack.alerts.evaluation import Alerts, resolved_notification
from zerostate.stack.alerts.explained_errors import explained_errors, names_of
from zerostate.stack.alerts.incident_updates import STABLE_NS, change_of, reported_facts
from zerostate.stack.alerts.news import (
    RECENT_NS,
    Announcer,
    Check,
    identity,
    in_environment,
    pending,
)
from zerostate.stack.alerts.notifications import (
    INCIDENT,
    NAME_LABEL,
    UPDATES,
    Notification,
    page_path,
)
from zerostate.stack.alerts.states import Alert, State, on_condition_false
from zerostate.stack.diagnosis.incident_schemas import Incident
from zerostate.stack.incidents.error_triage import ErrorTriage
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.store import Reader
from zerostate.trace_analysis.changes.incidents import digest
from zerostate.trace_analysis.changes.thresholds import DAY_S, RECURRENCE_S
from zerostate.units import NS_PER_S

SETTLE_NS: Final = 60 * NS_PER_S
"""How long an incident must be over or undetected, because late spans may extend it."""

_MIN_FURTHER_REQUESTS: Final = 10

_OUTCOMES: Final = {
    "recovered": "Recovered",
    "became_baseline": "Not recovered, but now treated as normal",
    "no_data": "No more data, so recovery is unconfirmed",
    "withdrawn": "No longer detected as a separate incident",
}

_UPDATE_LEADS: Final = {"worsened": "Much worse", "revised": "Revised cause"}

_NO_DATA: Final = "no-data"
_NO_DATA_SUMMARY: Final = (
    "No requests are being recorded{}, after hours of steady traffic. Either the system or"
    " the export of its telemetry is down."
)

_UNCONFIRMED_NS: Final = DAY_S * NS_PER_S
"""An outage whose data has stopped is reported as ended only after this time."""

_ERRORS_TIMEOUT_S: Final = 5

_OLD_SILENCE_NS: Final = 3_600 * NS_PER_S


@final
class IncidentNews:
    """Tracks incidents by the id under which they were first found."""

    def __init__(
        self,
        reader: Reader,
        errors: ErrorTriage,
        finder: IncidentListing,
        announcer: Announcer,
    ) -> None:
        self._reader, self._errors, self._finder = reader, errors, finder
        self._announcer = announcer
        self._is_lagging = False

    async def check(self, before: Alerts, check: Check) -> Alerts:
        current, now_ns = await self._current(before, check), check.now_ns
        after = await self._no_data(before, check)
        for key, alert in before.items():
            if (
                key.startswith(_NO_DATA)
                or key in current
                or alert.state is State.PENDING
            ):
                continue
            if (
                alert.state is State.FIRING
                and now_ns - alert.seen_ns > SETTLE_NS
                and not self._is_lagging
            ):
                after[key] = _close(alert, "withdrawn", check)
            elif alert.state is State.FIRING or on_condition_false(alert, now_ns):
                after[key] = alert
        causes = {
            (alert.labels.get("environment", ""), alert.labels.get("cause"))
            for alert in before.values()
            if alert.state is State.FIRING
        }
        for key, incident in current.items():
            # The first signs of a further symptom usually merge into the open incident.
            is_minor = incident["affectedRequests"] < _MIN_FURTHER_REQUESTS
            cause = incident["environment"], incident["causes"][0]["name"]
            is_covered = is_minor and cause in causes
            if key in before or not (is_covered or self._is_old_silence(incident)):
                after[key] = await self._advance(key, before.get(key), incident, check)
        return after

    async def erase(self, before: Alerts, check: Check) -> Alerts:
        """Remove the text of tracked incidents. Open ones get it from the remaining spans."""
        is_firing = any(alert.state is State.FIRING for alert in before.values())
        current = await self._current(before, check) if is_firing else {}
        after: dict[str, Alert] = {}
        for key, tracked in before.items():
            if key.startswith(_NO_DATA):
                after[key] = tracked
                continue
            alert = replace(tracked, annotations=erased(tracked.annotations))
            if alert.state is State.FIRING:
                if key in current and _has_labels(current[key], alert):
                    text = self._alert(key, current[key], check.now_ns).annotations
                    after[key] = replace(alert, annotations=text)
                    continue
                alert = _close(alert, "withdrawn", check)
            # The id remains, so that nothing is reported again.
            after[key] = replace(alert, labels=identity(alert.labels))
        return after

    def _is_old_silence(self, incident: Incident) -> bool:
        """Return whether a service stopped long before the stack started, perhaps for good."""
        started_ns = self._finder.evaluator.started_s * NS_PER_S
        age_ns = started_ns - int(incident["startTimeUnixNano"])
        return incident["effect"] == "silent" and age_ns > _OLD_SILENCE_NS

    async def _no_data(self, before: Alerts, check: Check) -> dict[str, Alert]:
        """Report that all requests of an environment have stopped, which no incident does."""
        after, now_ns = {}, check.now_ns
        for key, tracked in before.items():
            if key.startswith(_NO_DATA) and tracked.state is State.FIRING:
                stopped_s = tracked.fired_ns / NS_PER_S
                last_s = await asyncio.to_thread(
                    self._finder.evaluator.presence.last_request_s,
                    tracked.labels.get("environment", ""),
                    *(stopped_s, now_ns / NS_PER_S),
                )
                if last_s > stopped_s + 1:
                    _close(tracked, "recovered", check)
                elif now_ns - tracked.fired_ns > _UNCONFIRMED_NS:
                    _close(tracked, "no_data", check)
                else:
                    after[key] = tracked
        for environment, last_s in (await self._finder.unusual_stops()).items():
            key = f"{_NO_DATA}-{digest(environment, '')}" if environment else _NO_DATA
            labels = {NAME_LABEL: INCIDENT, "id": key, "environment": environment}
            last_ns = int(last_s * NS_PER_S)
            path = page_path(
                "/", last_ns - 3 * RECENT_NS, now_ns, environment=environment
            )
            summary = _NO_DATA_SUMMARY.format(in_environment(environment))
            text = self._announcer.annotations(summary, path)
            alert = pending(labels, text, now_ns, now_ns)
            is_new = key not in after and now_ns - last_ns <= RECENT_NS
            if is_new and self._announcer.admit(alert.labels, check):
                check.queue.append(Notification("firing", alert.labels, text, last_ns))
                after[key] = replace(alert, state=State.FIRING, fired_ns=last_ns)
        return after

    async def _current(self, before: Alerts, check: Check) -> dict[str, Incident]:
        """Return the recent incidents, oldest first, by the id under which they are tracked."""
        body = await self._finder.incidents((check.since_ns, check.now_ns))
        if body.get("state") == "failed":
            raise StoreUnavailableError(body["notice"])
        # Results that have not caught up cannot show that anything has ended.
        self._is_lagging = body.get("state") == "lagging"
        found = {each["id"]: each for each in reversed(body["incidents"])}
        missing, claimed = sorted(before.keys() - found.keys()), set[str]()
        # Of the ids that lead to one incident, an open one continues.
        for key in sorted(missing, key=lambda e: before[e].state is not State.FIRING):
            alert = before[key]
            if alert.state is State.FIRING or alert.since_ns > check.since_ns:
                # An id changes when later spans revise the cause or the start.
                same = await self._finder.incident(key)
                if same and same["id"] in claimed:
                    continue
                if same and (same["id"] == key or same["id"] not in before):
                    claimed.add(same["id"])
                    found.pop(same["id"], None)
                    found[key] = same
                elif not same and self._is_lagging and not key.startswith(_NO_DATA):
                    raise StoreUnavailableError(body["notice"])
        return found

    async def _advance(
        self, key: str, tracked: Alert | None, incident: Incident, check: Check
    ) -> Alert:
        now_ns, end_ns = check.now_ns, int(incident["endTimeUnixNano"] or 0)
        alert = self._alert(key, incident, now_ns)
        is_over = (
            bool(end_ns)
            and now_ns - end_ns >= _settling_ns(incident)
            and not self._is_lagging
        )
        if tracked is None:
            # A second check must confirm it: the newest traces are still incomplete.
            return alert
        if tracked.state is State.RESOLVED and end_ns:
            return tracked
        if tracked.state is State.PENDING and 0 < end_ns < check.since_ns:
            return replace(alert, state=State.RESOLVED)
        # The page adds a silence under the present id, which may have been revised.
        is_silenced = self._announcer.is_silenced(
            {**alert.labels, "id": incident["id"]}
        )
        if tracked.state is State.FIRING:
            # The labels identify the alert at the receiver, even if the cause is revised.
            kept = {k: v for k, v in tracked.annotations.items() if k == "errors"}
            text = {**alert.annotations, **kept}
            alert = replace(tracked, seen_ns=now_ns, annotations=text)
            if not end_ns and not is_silenced and "acknowledgement" not in incident:
                alert = await self._update(alert, incident, check)
        elif not is_silenced and self._announcer.admit(alert.labels, check):
            alert = replace(
                await self._with_errors(alert, incident, now_ns),
                state=State.FIRING,
                fired_ns=min(now_ns, int(incident["startTimeUnixNano"])),
                reported=reported_facts(incident),
            )
            _announce(alert, "opened", check)
        else:
            return replace(alert, state=State.RESOLVED) if is_over else alert
        if not is_over:
            return alert
        alert = await self._with_errors(alert, incident, now_ns)
        return _close(alert, incident["status"], check, end_ns)

    async def _update(self, alert: Alert, incident: Incident, check: Check) -> Alert:
        """Report a change once it has lasted. `Alert.since_ns` is when there was last none."""
        facts = reported_facts(incident)
        reported = facts | dict(alert.reported)
        if facts["measure"] != reported["measure"] or not float(reported["level"]):
            reported |= {name: facts[name] for name in ("measure", "level")}
        alert = replace(alert, reported=reported)
        if not (event := change_of(incident, reported)):
            return replace(alert, since_ns=check.now_ns)
        wait_ns = SETTLE_NS // 2 if event == "worsened" else STABLE_NS
        if check.now_ns - alert.since_ns < wait_ns:
            return alert
        sent = {name: "sent" for name in UPDATES if name == event or name in reported}
        alert = await self._with_errors(alert, incident, check.now_ns)
        _announce(alert, event, check)
        return replace(alert, since_ns=check.now_ns, reported=facts | sent)

    async def _with_errors(
        self, alert: Alert, incident: Incident, now_ns: int
    ) -> Alert:
        # An incident is reported even if its errors cannot be searched.
        with suppress(ZeroStateError, TimeoutError):
            async with asyncio.timeout(_ERRORS_TIMEOUT_S):
                lines = await explained_errors(
                    incident, self._reader, self._errors, now_ns
                )
            text = {**alert.annotations, **error_annotations(lines)}
            return replace(alert, annotations=text)
        return alert

    def _alert(self, key: str, incident: Incident, now_ns: int) -> Alert:
        cause = incident["causes"][0]
        is_service = cause["kind"] == "service"
        labels = {
            NAME_LABEL: INCIDENT,
            "id": key,
            "cause": cause["name"],
            "service": cause["name"] if is_service else incident["series"]["service"],
            "environment": incident["environment"],
        }
        text = self._announcer.annotations(incident["summary"], f"/incidents/{key}")
        text["title"] = incident["title"]
        text |= reason_annotations(incident.get("reasons", []))
        return pending(labels, text, now_ns, now_ns)


def _settling_ns(incident: Incident) -> int:
    """Return how long after its last abnormal request the end of an incident is reported."""
    if incident["status"] == "no_data" and incident["effect"] in ("failing", "silent"):
        return _UNCONFIRMED_NS
    is_intermittent = (
        incident["status"] == "recovered" and len(incident.get("episodes", ())) > 1
    )
    return RECURRENCE_S * NS_PER_S + SETTLE_NS if is_intermittent else SETTLE_NS


def _announce(alert: Alert, event: str, check: Check) -> None:
    text = {**alert.annotations, "event": event}
    if lead := _UPDATE_LEADS.get(event):
        text["summary"] = f"{lead}: {text['summary']}"
    check.queue.append(Notification("firing", alert.labels, text, alert.fired_ns))


def _close(alert: Alert, outcome: str, check: Check, end_ns: int = 0) -> Alert:
    summary = f"{_OUTCOMES[outcome]}: {alert.annotations['summary']}"
    text = {"summary": summary, "outcome": outcome, "event": "closed"}
    alert = replace(
        alert,
        state=State.RESOLVED,
        since_ns=check.now_ns,
        annotations={**alert.annotations, **text},
    )
    end_ns = max(alert.fired_ns, end_ns or check.now_ns)
    check.queue.append(resolved_notification(alert, end_ns))
    return alert


def _has_labels(incident: Incident, alert: Alert) -> bool:
    """Return whether the remaining spans still have all the names in an alert's labels."""
    texts = {
        alert.labels[name] for name in alert.labels.keys() - identity(alert.labels)
    }
    return texts <= {incident["environment"], *names_of(incident)}
