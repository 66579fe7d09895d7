"""The notification that all requests of an environment have stopped, which is no incident."""

import asyncio
from dataclasses import replace
from typing import Final

from zerostate.stack.alerts.evaluation import Alerts
from zerostate.stack.alerts.news import (
    RECENT_NS,
    Announcer,
    Check,
    close,
    pending,
)
from zerostate.stack.alerts.notifications import (
    INCIDENT,
    NAME_LABEL,
    Notification,
    in_environment,
    page_path,
)
from zerostate.stack.alerts.states import Alert, State
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.trace_analysis.incidents.lifecycle.incident import short_hash
from zerostate.trace_analysis.incidents.lifecycle.rounds import UNCONFIRMED_S
from zerostate.units import NS_PER_S

NO_DATA: Final = "no-data"
"""The start of the ids of these alerts."""

_SUMMARY: Final = (
    "No requests are being recorded{}, and earlier pauses do not explain that. Either the"
    " system or the export of its telemetry is down."
)


async def no_data_alerts(
    before: Alerts, check: Check, finder: IncidentListing, announcer: Announcer
) -> dict[str, Alert]:
    after, now_ns = {}, check.now_ns
    for key, tracked in before.items():
        if key.startswith(NO_DATA) and tracked.state is State.FIRING:
            stopped_s = tracked.fired_ns / NS_PER_S
            last_s = await asyncio.to_thread(
                finder.evaluator.data.presence.last_request_s,
                tracked.labels.get("environment", ""),
                *(stopped_s, now_ns / NS_PER_S),
            )
            if last_s > stopped_s + 1:
                close(tracked, "recovered", check)
            elif now_ns - tracked.since_ns > UNCONFIRMED_S * NS_PER_S:
                close(tracked, "no_data", check)
            else:
                after[key] = tracked
    for environment, (last_s, due_s) in (await finder.unusual_stops()).items():
        key = f"{NO_DATA}-{short_hash(environment, '')}" if environment else NO_DATA
        labels = {NAME_LABEL: INCIDENT, "id": key, "environment": environment}
        last_ns = int(last_s * NS_PER_S)
        path = page_path("/", last_ns - 3 * RECENT_NS, now_ns, environment=environment)
        text = announcer.annotations(_SUMMARY.format(in_environment(environment)), path)
        alert = pending(labels, text, now_ns, now_ns)
        is_new = key not in after and _has_become_due(
            last_ns, int(due_s * NS_PER_S), check
        )
        if is_new and announcer.admit(alert.labels, check):
            check.queue.append(Notification("firing", alert.labels, text, last_ns))
            after[key] = replace(alert, state=State.FIRING, fired_ns=last_ns)
    return after


def _has_become_due(last_ns: int, due_ns: int, check: Check) -> bool:
    """Count only the time since the last request in which the stack could have stored one."""
    if check.availability:
        due_ns += check.availability.missed_ns(last_ns, check.now_ns)
    return 0 <= check.now_ns - due_ns <= RECENT_NS


async def has_requests(alert: Alert, finder: IncidentListing) -> bool:
    """Return whether any requests remain of the environment that an alert names."""
    evaluator, environment = finder.evaluator, alert.labels.get("environment", "")
    now_s = evaluator.data.clock.wall_ns() / NS_PER_S
    last_request_s = evaluator.data.presence.last_request_s
    return bool(await asyncio.to_thread(last_request_s, environment, 0, now_s))
