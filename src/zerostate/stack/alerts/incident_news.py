"""Notifications of the stored transitions of incidents."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, final

from zerostate.errors import StoreUnavailableError, ZeroStateError
from zerostate.stack.alerts.annotations import (
    erased,
    error_annotations,
    reason_annotations,
)
from zerostate.stack.alerts.evaluation import Alerts
from zerostate.stack.alerts.explained_errors import explained_errors, names_of
from zerostate.stack.alerts.news import (
    Announcer,
    Check,
    close,
    identity,
    pending,
)
from zerostate.stack.alerts.no_data import NO_DATA, has_requests, no_data_alerts
from zerostate.stack.alerts.notifications import (
    INCIDENT,
    NAME_LABEL,
    Notification,
)
from zerostate.stack.alerts.states import Alert, State, on_condition_false
from zerostate.stack.error_groups.triage import ErrorTriage
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.incidents.schemas import Incident
from zerostate.stack.store import Reader
from zerostate.trace_analysis.incidents.lifecycle.rounds import (
    SETTLE_S,
    UPDATES,
    IncidentRecord,
    Kind,
)
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.wording.anonymity import without_identities
from zerostate.trace_analysis.labels.service_directory import ServiceDirectory
from zerostate.units import NS_PER_S

_UPDATE_LEADS: Final = {"worsened": "Much worse", "revised": "Revised cause"}

_DETAILS: Final = ("errors", "affected")
"""The annotations that need spans, and are therefore updated only for a notification."""

_ERRORS_TIMEOUT_S: Final = 5

_AFFECTED_TIMEOUT_S: Final = 10
"""Longer than the search for users, which returns a partial count at its own deadline."""

_OLD_SILENCE_S: Final = 3_600


@final
class IncidentNews:
    """The alerts of incidents. Each remembers the last transition that it has reported."""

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
        current = await self._current(before, check)
        after = await no_data_alerts(before, check, self._finder, self._announcer)
        for key in dict.fromkeys([*before, *current]):
            record, incident = current.get(key, (None, None))
            alert = before.get(key)
            if record and incident:
                if not alert or alert.state is not State.FIRING:
                    alert = await self._open(key, alert, (record, incident), check)
                if alert and alert.state is State.FIRING:
                    alert = await self._follow(key, alert, (record, incident), check)
            elif key.startswith(NO_DATA):
                continue
            elif alert and alert.state is State.FIRING:
                # Without a record, as after the loss of incidents.db, it may yet be found.
                is_lost = not (record or self._is_lagging) and (
                    check.now_ns - alert.seen_ns > SETTLE_S * NS_PER_S
                )
                if is_lost or (record and not record.is_open):
                    alert = close(alert, "withdrawn", check)
            if alert and (
                alert.state is State.FIRING or on_condition_false(alert, check.now_ns)
            ):
                after[key] = alert
        return after

    async def erase(self, before: Alerts, check: Check) -> Alerts:
        """Remove the text of tracked incidents. Open ones get it from the remaining spans."""
        is_firing = any(alert.state is State.FIRING for alert in before.values())
        current = await self._current(before, check) if is_firing else {}
        services = self._finder.evaluator.data.presence.services
        after: dict[str, Alert] = {}
        for key, tracked in before.items():
            if key.startswith(NO_DATA) and await has_requests(tracked, self._finder):
                after[key] = tracked
                continue
            text = erased(tracked.annotations)
            # The query of a link may name an environment.
            text |= {"link": text["link"].partition("?")[0]} if "link" in text else {}
            alert = replace(tracked, annotations=text)
            if alert.state is State.FIRING:
                _, incident = current.get(key, (None, None))
                if incident and _has_labels(incident, alert, services):
                    new = self._alert(key, incident, check.now_ns)
                    after[key] = replace(alert, annotations=new.annotations)
                    continue
                alert = close(alert, "withdrawn", check)
            # The id remains, so that nothing is reported again.
            after[key] = replace(alert, labels=identity(alert.labels))
        return after

    async def _current(
        self, before: Alerts, check: Check
    ) -> dict[str, tuple[IncidentRecord, Incident | None]]:
        """Return the incidents that are tracked or recent, by the id under which they are."""
        evaluator = self._finder.evaluator
        # The first round loads the stored incidents.
        is_starting = not evaluator.health.rounds
        self._is_lagging = not await evaluator.is_ready(waits=is_starting)
        if problem := evaluator.health.problem:
            raise StoreUnavailableError(f"Incidents cannot be evaluated: {problem}.")
        results, keys = evaluator.results, dict[str, str]()
        # An earlier release may have reported an incident under another id.
        for key in sorted(before, key=lambda e: before[e].state is not State.FIRING):
            record = results.records.get(key) or self._finder.record(key)
            if record and (
                record.id not in keys
                or before[keys[record.id]].state is not State.FIRING
            ):
                keys[record.id] = key
        records = [
            each
            for each in results.records.values()
            if each.id in keys
            or each.is_open
            or each.end_s * NS_PER_S >= check.since_ns
        ]
        wanted = {each.id for each in records}
        found = [
            (without_identities(each), chart)
            for each, chart in results.incidents
            if each.id in wanted
        ]
        bodies = {each["id"]: each for each in self._finder.encode(found)}
        # A service that stopped long before the stack started may be gone for good.
        retired = {
            each.id
            for each, _ in found
            if each.main.effect is Effect.SILENT
            and (opened := results.records[each.id].last(Kind.OPENED))
            and each.due_s < min(evaluator.data.started_s, opened.at_s) - _OLD_SILENCE_S
        }
        return {
            keys.get(each.id, each.id): (each, bodies.get(each.id))
            for each in sorted(records, key=lambda each: (each.start_s, each.id))
            if each.id in keys or each.id not in retired
        }

    async def _open(
        self,
        key: str,
        tracked: Alert | None,
        current: tuple[IncidentRecord, Incident],
        check: Check,
    ) -> Alert | None:
        """Report an incident that has opened, unless its end has been reported already."""
        record, incident = current
        end_ns = int(incident["endTimeUnixNano"] or check.now_ns)
        is_resolved = tracked is not None and tracked.state is State.RESOLVED
        if not record.last(Kind.OPENED) or end_ns < check.since_ns:
            return tracked if is_resolved else None
        if tracked and is_resolved:
            is_ongoing = record.is_open and not incident["endTimeUnixNano"]
            has_reopened = _unreported(record, tracked, [Kind.OPENED])
            if not (is_ongoing or (has_reopened and end_ns > tracked.since_ns)):
                return tracked
        alert = _up_to(self._alert(key, incident, check.now_ns), record)
        if self._is_silenced(alert, incident) or not self._announcer.admit(
            alert.labels, check
        ):
            # It is reported later, unless it ends in the meantime.
            return None if record.is_open else replace(alert, state=State.RESOLVED)
        alert = replace(
            await self._with_details(alert, incident, check.now_ns),
            state=State.FIRING,
            fired_ns=min(check.now_ns, int(incident["startTimeUnixNano"])),
        )
        _announce(alert, "opened", check)
        return alert

    async def _follow(
        self,
        key: str,
        tracked: Alert,
        current: tuple[IncidentRecord, Incident],
        check: Check,
    ) -> Alert:
        """Report the transitions of an incident whose alert is firing."""
        (record, incident), now_ns = current, check.now_ns
        # The labels identify the alert at the receiver, even if the cause is revised.
        text = {**self._alert(key, incident, now_ns).annotations}
        text |= {k: v for k, v in tracked.annotations.items() if k in _DETAILS}
        alert = replace(tracked, seen_ns=now_ns, annotations=text)
        # An earlier release may have reported what now has a hold, and so never opens.
        is_over = (
            "hold" in incident and not record.is_open and incident["endTimeUnixNano"]
        )
        if record.state is Kind.CLOSED or is_over:
            alert = _up_to(await self._with_details(alert, incident, now_ns), record)
            end_ns = int(incident["endTimeUnixNano"] or 0)
            outcome = incident["status"] if is_over else record.transitions[-1].detail
            return close(alert, outcome, check, end_ns)
        is_muted = "acknowledgement" in incident or self._is_silenced(alert, incident)
        if is_muted or not (kind := _unreported(record, alert, UPDATES)):
            return alert
        alert = await self._with_details(alert, incident, now_ns)
        _announce(alert, "revised" if kind is Kind.REVISED else "worsened", check)
        return _up_to(alert, record)

    def _is_silenced(self, alert: Alert, incident: Incident) -> bool:
        """The page adds a silence under its own id, which may not be that of the alert."""
        return self._announcer.is_silenced(alert.labels) or self._announcer.is_silenced(
            {**alert.labels, "id": incident["id"]}
        )

    async def _with_details(
        self, alert: Alert, incident: Incident, now_ns: int
    ) -> Alert:
        counted = incident.copy()
        # An incident is reported even if its users cannot be counted.
        with suppress(ZeroStateError, TimeoutError):
            async with asyncio.timeout(_AFFECTED_TIMEOUT_S):
                await self._finder.add_affected([counted])
        # An earlier count may have been exact, and would now be too low.
        text = {k: v for k, v in alert.annotations.items() if k != "affected"}
        if "affected" in counted:
            text["affected"] = counted["affected"]["summary"]
        return await self._with_errors(
            replace(alert, annotations=text), incident, now_ns
        )

    async def _with_errors(
        self, alert: Alert, incident: Incident, now_ns: int
    ) -> Alert:
        # An incident is reported even if its errors cannot be searched.
        with suppress(ZeroStateError, TimeoutError):
            async with asyncio.timeout(_ERRORS_TIMEOUT_S):
                lines = await explained_errors(
                    incident,
                    self._finder.overlapping(incident),
                    self._reader,
                    self._errors,
                    now_ns,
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


def _unreported(
    record: IncidentRecord, alert: Alert, kinds: Sequence[Kind]
) -> Kind | None:
    """Return the first of the kinds that a transition since the last notification has."""
    sequence = int(alert.reported.get("sequence", 0))
    new = {each.kind for each in record.transitions if each.sequence > sequence}
    return next((each for each in kinds if each in new), None)


def _up_to(alert: Alert, record: IncidentRecord) -> Alert:
    sequence = max((each.sequence for each in record.transitions), default=0)
    return replace(alert, reported={"sequence": str(sequence)})


def _announce(alert: Alert, event: str, check: Check) -> None:
    text = {**alert.annotations, "event": event}
    if lead := _UPDATE_LEADS.get(event):
        text["summary"] = f"{lead}: {text['summary']}"
    check.queue.append(Notification("firing", alert.labels, text, alert.fired_ns))


def _has_labels(incident: Incident, alert: Alert, services: ServiceDirectory) -> bool:
    """Return whether the remaining spans still have all the names in an alert's labels."""
    texts = {
        alert.labels[name] for name in alert.labels.keys() - identity(alert.labels)
    }
    environment = incident["environment"]
    start_s = int(incident["startTimeUnixNano"]) / NS_PER_S
    names = (
        services.spellings(name, environment, start_s) for name in names_of(incident)
    )
    return texts <= {environment}.union(*names)
