"""Notifications that need no rules: incidents, and new or returning error groups.

Both are tracked as the alerts of a pseudo-rule, so their state and their
notifications are committed together.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final, final

from zerostate.errors import StoreUnavailableError
from zerostate.stack.alerts.annotations import erased, reason_annotations
from zerostate.stack.alerts.evaluation import (
    NAME_LABEL,
    Alerts,
    Notification,
    resolved_notification,
)
from zerostate.stack.alerts.states import Alert, State, on_condition_false
from zerostate.stack.diagnosis.error_triage import ErrorTriage
from zerostate.stack.diagnosis.incident_schemas import Incident
from zerostate.stack.diagnosis.schemas import ErrorGroup
from zerostate.stack.diagnosis.trace_sample import Window
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.store import Reader
from zerostate.trace_analysis.changes.incidents import digest
from zerostate.trace_analysis.changes.thresholds import DAY_S, RECURRENCE_S
from zerostate.units import NS_PER_S

INCIDENT: Final = "ZeroStateIncident"
ERROR_GROUP: Final = "ZeroStateErrorGroup"
LIMIT: Final = "ZeroStateNotificationLimit"

EVENTS: Final = (ERROR_GROUP, LIMIT)
"""The names of the notifications that are never followed by a resolution."""

RECENT_NS: Final = 600 * NS_PER_S
"""An incident that ended earlier than this is history, such as an imported recording."""

SETTLE_NS: Final = 60 * NS_PER_S
"""How long an incident must be over or undetected, because late spans may extend it."""

MAX_PER_PERIOD: Final = 10
"""Maximum number of incidents, and of error groups, reported per `PERIOD_NS`."""

PERIOD_NS: Final = 600 * NS_PER_S

_MIN_FURTHER_REQUESTS: Final = 10

_MARGIN_NS: Final = 10 * NS_PER_S
"""The uncertainty of an incident's start and end: one step of the detection."""

_MAX_SUMMARY_CHARACTERS: Final = 500

_OUTCOMES: Final = {
    "recovered": "Recovered",
    "became_baseline": "Not recovered, but now treated as normal",
    "no_data": "No more data, so recovery is unconfirmed",
    "withdrawn": "No longer detected as a separate incident",
}

_NO_DATA: Final = "no-data"
_NO_DATA_SUMMARY: Final = (
    "No requests are being recorded{}, after hours of steady traffic. Either the system or"
    " the export of its telemetry is down."
)

_UNCONFIRMED_NS: Final = DAY_S * NS_PER_S
"""An outage whose data has stopped is reported as ended only after this time."""

_OLD_SILENCE_NS: Final = 3_600 * NS_PER_S


@final
class News:
    """Turns incidents and error groups into notifications that link to `page_url`."""

    def __init__(
        self,
        reader: Reader,
        finder: IncidentListing,
        errors: ErrorTriage,
        page_url: str,
        is_silenced: Callable[[Mapping[str, str]], bool],
    ) -> None:
        self._reader = reader
        self._finder = finder
        self._errors = errors
        self._page_url = page_url
        self._is_silenced = is_silenced
        self._reported_ns = {name: deque[int]() for name in (INCIDENT, ERROR_GROUP)}
        self._limited_ns: dict[str, int] = {}
        self._is_lagging = False

    async def incidents(
        self, before: Alerts, now_ns: int
    ) -> tuple[Alerts, list[Notification]]:
        """Return the tracked incidents by their first id, and the notifications to send."""
        current = await self._current(before, now_ns)
        queue: list[Notification] = []
        after = await self._no_data(before, now_ns, queue)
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
                after[key] = _close(alert, "withdrawn", now_ns, queue)
            elif alert.state is State.FIRING or on_condition_false(alert, now_ns):
                after[key] = alert
        causes = {
            a.labels.get("cause") for a in before.values() if a.state is State.FIRING
        }
        for key, incident in current.items():
            # The first signs of a further symptom usually merge into the open incident.
            is_minor = incident["affectedRequests"] < _MIN_FURTHER_REQUESTS
            is_covered = is_minor and incident["causes"][0]["name"] in causes
            if key in before or not (is_covered or self._is_old_silence(incident)):
                after[key] = self._advance(
                    key, before.get(key), incident, now_ns, queue
                )
        return after, queue

    def _is_old_silence(self, incident: Incident) -> bool:
        """Return whether a service stopped long before the stack started, perhaps for good."""
        started_ns = self._finder.evaluator.started_s * NS_PER_S
        age_ns = started_ns - int(incident["startTimeUnixNano"])
        return incident["effect"] == "silent" and age_ns > _OLD_SILENCE_NS

    async def _no_data(
        self, before: Alerts, now_ns: int, queue: list[Notification]
    ) -> dict[str, Alert]:
        """Report that all requests of an environment have stopped, which no incident does."""
        after = {}
        for key, tracked in before.items():
            if key.startswith(_NO_DATA) and tracked.state is State.FIRING:
                environment = tracked.labels.get("environment", "")
                presence, times_s = (
                    self._finder.evaluator.presence,
                    (tracked.fired_ns / NS_PER_S, now_ns / NS_PER_S),
                )
                if (
                    await asyncio.to_thread(
                        presence.last_request_s, environment, *times_s
                    )
                    > times_s[0] + 1
                ):
                    _close(tracked, "recovered", now_ns, queue)
                elif now_ns - tracked.fired_ns > _UNCONFIRMED_NS:
                    _close(tracked, "no_data", now_ns, queue)
                else:
                    after[key] = tracked
        for environment, last_s in (await self._finder.unusual_stops()).items():
            key = f"{_NO_DATA}-{digest(environment, '')}" if environment else _NO_DATA
            labels = {NAME_LABEL: INCIDENT, "id": key, "environment": environment}
            last_ns, where = (
                int(last_s * NS_PER_S),
                f" in {environment}" if environment else "",
            )
            alert = _pending(
                labels,
                self._annotations(_NO_DATA_SUMMARY.format(where), "/"),
                now_ns,
                now_ns,
            )
            is_new = key not in after and now_ns - last_ns <= RECENT_NS
            if is_new and self._admit(alert.labels, now_ns, queue):
                queue.append(
                    Notification("firing", alert.labels, alert.annotations, last_ns)
                )
                after[key] = replace(alert, state=State.FIRING, fired_ns=last_ns)
        return after

    async def error_groups(
        self, before: Alerts, now_ns: int, *, with_incidents: bool
    ) -> tuple[Alerts, list[Notification]]:
        """Return the groups that are held back, and the notifications about the others.

        An occurrence is pending until an incident could have been detected. If one covers
        it, the group waits as resolved, and is judged again when it recurs.
        """
        times_ns = now_ns - 2 * RECENT_NS, now_ns
        incidents, recent = [], {}
        if before and with_incidents:
            incidents = (await self._finder.incidents(times_ns))["incidents"]
            grouping = await self._errors.groups(
                await Window.load(self._reader, times_ns)
            )
            recent = {group["id"]: group for group in grouping.body["groups"]}
        # This marks them as reported, so nothing that can fail may follow.
        news = [
            (kind, group)
            for kind, group in await self._errors.news()
            if kind != "new" or group["impact"] not in ("handled", "background")
        ]
        after: dict[str, Alert] = {}
        queue: list[Notification] = []
        for key, alert in before.items():
            group = recent.get(key)
            if group and group["status"] in ("ignored", "resolved"):
                continue
            if alert.state is State.RESOLVED:
                if (
                    group
                    and (last_ns := int(group["lastSeenUnixNano"])) > alert.seen_ns
                ):
                    kind = alert.annotations["kind"]
                    after[key] = self._error(kind, group, last_ns, now_ns)
                elif on_condition_false(alert, now_ns):
                    after[key] = alert
            elif any(_covers(each, alert) for each in incidents):
                after[key] = replace(alert, state=State.RESOLVED)
            elif self._admit(alert.labels, now_ns, queue):
                queue.append(
                    Notification("firing", alert.labels, alert.annotations, now_ns)
                )
        for kind, group in news:
            at_ns = group["firstSeenUnixNano" if kind == "new" else "lastSeenUnixNano"]
            after[group["id"]] = self._error(kind, group, int(at_ns), now_ns)
        return after, queue

    async def erase(
        self, before: Alerts, now_ns: int
    ) -> tuple[Alerts, list[Notification]]:
        """Remove the text of tracked items. Open incidents get it from the remaining spans."""
        is_firing = any(alert.state is State.FIRING for alert in before.values())
        current = await self._current(before, now_ns) if is_firing else {}
        after: dict[str, Alert] = {}
        queue: list[Notification] = []
        for key, tracked in before.items():
            if key.startswith(_NO_DATA):
                after[key] = tracked
                continue
            alert = replace(tracked, annotations=erased(tracked.annotations))
            if alert.state is State.FIRING:
                if key in current and _names(current[key]) >= _text_of(alert.labels):
                    text = self._alert(key, current[key], now_ns).annotations
                    after[key] = replace(alert, annotations=text)
                    continue
                alert = _close(alert, "withdrawn", now_ns, queue)
            # The id remains, so that nothing is reported again.
            after[key] = replace(alert, labels=_identity(alert.labels))
        return after, queue

    async def _current(self, before: Alerts, now_ns: int) -> dict[str, Incident]:
        """Return the recent incidents, oldest first, by the id under which they are tracked."""
        body = await self._finder.incidents((now_ns - RECENT_NS, now_ns))
        if body.get("state") == "failed":
            raise StoreUnavailableError(body["notice"])
        # Results that have not caught up cannot show that anything has ended.
        self._is_lagging = body.get("state") == "lagging"
        found = {each["id"]: each for each in reversed(body["incidents"])}
        for key in sorted(before.keys() - found.keys()):
            alert = before[key]
            if alert.state is State.FIRING or now_ns - alert.since_ns < RECENT_NS:
                # An id changes when later spans revise the cause or the start.
                same = await self._finder.incident(key)
                if same and (same["id"] == key or same["id"] not in before):
                    found.pop(same["id"], None)
                    found[key] = same
                elif not same and not body["complete"] and not key.startswith(_NO_DATA):
                    raise StoreUnavailableError(body["notice"])
        return found

    def _advance(
        self,
        key: str,
        tracked: Alert | None,
        incident: Incident,
        now_ns: int,
        queue: list[Notification],
    ) -> Alert:
        alert = self._alert(key, incident, now_ns)
        end_ns = int(incident["endTimeUnixNano"] or 0)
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
        if tracked.state is State.PENDING and end_ns and now_ns - end_ns > RECENT_NS:
            return replace(alert, state=State.RESOLVED)
        if tracked.state is State.FIRING:
            # The labels identify the alert at the receiver, even if the cause is revised.
            alert = replace(tracked, seen_ns=now_ns, annotations=alert.annotations)
        elif self._admit(alert.labels, now_ns, queue):
            start_ns = min(now_ns, int(incident["startTimeUnixNano"]))
            alert = replace(alert, state=State.FIRING, fired_ns=start_ns)
            queue.append(
                Notification("firing", alert.labels, alert.annotations, start_ns)
            )
        else:
            return replace(alert, state=State.RESOLVED) if is_over else alert
        if not is_over:
            return alert
        return _close(alert, incident["status"], now_ns, queue, end_ns)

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
        text = self._annotations(incident["summary"], f"/incidents/{key}")
        text |= reason_annotations(incident.get("reasons", []))
        return _pending(labels, text, now_ns, now_ns)

    def _error(self, kind: str, group: ErrorGroup, at_ns: int, now_ns: int) -> Alert:
        labels = {
            NAME_LABEL: ERROR_GROUP,
            "id": group["id"],
            "service": group["service"],
        }
        summary = f"{'New' if kind == 'new' else 'Returning'} error: {group['title']}"
        if group["message"] not in summary:
            summary += f": {group['message']}"
        text = self._annotations(summary, f"/errors?group={group['id']}")
        return _pending(labels, text | {"kind": kind}, at_ns, now_ns)

    def _annotations(self, summary: str, path: str) -> dict[str, str]:
        if len(summary) > _MAX_SUMMARY_CHARACTERS:
            summary = f"{summary[: _MAX_SUMMARY_CHARACTERS - 1]}…"
        return {"summary": summary, "link": self._page_url + path}

    def _admit(
        self, labels: Mapping[str, str], now_ns: int, queue: list[Notification]
    ) -> bool:
        """Return whether to report an item. Beyond the limit, say so once per period."""
        if self._is_silenced(labels):
            return False
        name = labels[NAME_LABEL]
        times_ns = self._reported_ns[name]
        while times_ns and times_ns[0] <= now_ns - PERIOD_NS:
            times_ns.popleft()
        if len(times_ns) < MAX_PER_PERIOD:
            times_ns.append(now_ns)
            return True
        if self._limited_ns.get(name, 0) <= now_ns - PERIOD_NS:
            self._limited_ns[name] = now_ns
            kind, path = (
                ("incidents", "/") if name == INCIDENT else ("error groups", "/errors")
            )
            summary = (
                f"More than {MAX_PER_PERIOD} {kind} within {PERIOD_NS // NS_PER_S // 60} "
                "minutes. The others are not reported individually."
            )
            text = self._annotations(summary, path)
            queue.append(
                Notification("firing", {NAME_LABEL: LIMIT, "id": name}, text, now_ns)
            )
        return False


def _settling_ns(incident: Incident) -> int:
    """Return how long after its last abnormal request the end of an incident is reported."""
    if incident["status"] == "no_data" and incident["effect"] in ("failing", "silent"):
        return _UNCONFIRMED_NS
    is_intermittent = (
        incident["status"] == "recovered" and len(incident.get("episodes", ())) > 1
    )
    return RECURRENCE_S * NS_PER_S + SETTLE_NS if is_intermittent else SETTLE_NS


def is_news(notification: Notification) -> bool:
    return notification.labels.get(NAME_LABEL) in (INCIDENT, *EVENTS)


def without_text(notification: Notification, *, keep_labels: bool) -> Notification:
    """Return a notification with its link, but without text from telemetry."""
    labels = notification.labels if keep_labels else _identity(notification.labels)
    return replace(
        notification, labels=labels, annotations=erased(notification.annotations)
    )


def _pending(
    labels: dict[str, str], annotations: dict[str, str], seen_ns: int, now_ns: int
) -> Alert:
    return Alert(
        state=State.PENDING,
        since_ns=now_ns,
        seen_ns=seen_ns,
        value=0,
        labels={name: text for name, text in labels.items() if text},
        annotations=annotations,
    )


def _covers(incident: Incident, error: Alert) -> bool:
    """Return whether an error occurred while an incident failed requests in its service."""
    start_ns, end = int(incident["startTimeUnixNano"]), incident["endTimeUnixNano"]
    return (
        incident["failedRequests"] > 0
        and error.labels.get("service") in _names(incident)
        and start_ns - _MARGIN_NS
        <= error.seen_ns
        <= int(end or error.seen_ns) + _MARGIN_NS
    )


def _close(
    alert: Alert, outcome: str, now_ns: int, queue: list[Notification], end_ns: int = 0
) -> Alert:
    summary = f"{_OUTCOMES[outcome]}: {alert.annotations['summary']}"
    alert = replace(
        alert,
        state=State.RESOLVED,
        since_ns=now_ns,
        annotations={**alert.annotations, "summary": summary, "outcome": outcome},
    )
    queue.append(resolved_notification(alert, max(alert.fired_ns, end_ns or now_ns)))
    return alert


def _identity(labels: Mapping[str, str]) -> dict[str, str]:
    return {name: labels[name] for name in (NAME_LABEL, "id") if name in labels}


def _text_of(labels: Mapping[str, str]) -> set[str]:
    return {labels[name] for name in labels.keys() - _identity(labels)}


def _names(incident: Incident) -> set[str]:
    return {
        incident["environment"],
        incident["series"]["service"],
        *(each["name"] for each in incident["causes"]),
        *(each["name"] for each in incident["path"]),
        *(each["service"] for each in incident["operations"]),
    }
