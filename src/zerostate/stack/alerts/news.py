"""What the notifications without rules share: their text, their limit and their erasure.

Incidents and error groups are tracked like the alerts of a rule, so a transition and its
notification are committed together.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Container, Mapping
from dataclasses import dataclass, field, replace
from typing import Final, Protocol, final

from zerostate.stack.alerts.annotations import erased
from zerostate.stack.alerts.evaluation import Alerts, resolved_notification
from zerostate.stack.alerts.notifications import (
    INCIDENT,
    LIMIT,
    NAME_LABEL,
    Notification,
    in_environment,
    page_path,
)
from zerostate.stack.alerts.states import Alert, State
from zerostate.stack.server.availability import Availability
from zerostate.trace_analysis.reading.example_data import EXAMPLE_ENVIRONMENT
from zerostate.units import NS_PER_S

RECENT_NS: Final = 600 * NS_PER_S
"""Anything that ended earlier than this is history, such as an imported recording."""

MAX_PER_PERIOD: Final = 10
"""Maximum number of an environment's incidents, and of its errors, reported per `PERIOD_NS`."""

PERIOD_NS: Final = 600 * NS_PER_S

_MAX_SUMMARY_CHARACTERS: Final = 500

_OUTCOMES: Final = {
    "recovered": "Recovered",
    "became_baseline": "Not recovered, but now treated as normal",
    "no_data": "No more data, so recovery is unconfirmed",
    "withdrawn": "No longer detected as a separate incident",
}


@dataclass(frozen=True, slots=True)
class Check:
    """One check of a topic. It covers the time from `since_ns` on, and fills `queue`."""

    since_ns: int
    now_ns: int
    topics: tuple[str, ...] = ()
    availability: Availability | None = None
    queue: list[Notification] = field(default_factory=list)


class Topic(Protocol):
    async def check(self, before: Alerts, check: Check) -> Alerts:
        """Return the tracked items after a check."""

    async def erase(self, before: Alerts, check: Check) -> Alerts:
        """Return the tracked items without the text that a deletion may have removed."""


@final
class Announcer:
    """Words and admits notifications, which link to `page_url`."""

    def __init__(
        self, page_url: str, is_silenced: Callable[[Mapping[str, str]], bool]
    ) -> None:
        self.is_silenced: Final = is_silenced
        self._page_url = page_url
        self._reported_ns = defaultdict[tuple[str, str], deque[int]](deque)
        self._limited_ns: dict[tuple[str, str], int] = {}

    def annotations(self, summary: str, path: str) -> dict[str, str]:
        if len(summary) > _MAX_SUMMARY_CHARACTERS:
            summary = f"{summary[: _MAX_SUMMARY_CHARACTERS - 1]}…"
        return {"summary": summary, "link": self._page_url + path}

    def admit(self, labels: Mapping[str, str], check: Check) -> bool:
        """Return whether to report an item. Beyond the limit, say so once per period."""
        if self.is_silenced(labels) or labels.get("environment") == EXAMPLE_ENVIRONMENT:
            return False
        key = name, environment = labels[NAME_LABEL], labels.get("environment", "")
        now_ns, times_ns = check.now_ns, self._reported_ns[key]
        while times_ns and times_ns[0] <= now_ns - PERIOD_NS:
            times_ns.popleft()
        if len(times_ns) < MAX_PER_PERIOD:
            times_ns.append(now_ns)
            return True
        if self._limited_ns.get(key, 0) <= now_ns - PERIOD_NS:
            self._limited_ns[key] = now_ns
            kind = "incidents" if name == INCIDENT else "error groups"
            summary = (
                f"More than {MAX_PER_PERIOD} {kind}{in_environment(environment)} within "
                f"{PERIOD_NS // NS_PER_S // 60} minutes. The others are reported later "
                "if they continue."
            )
            path = page_path(
                "/" if name == INCIDENT else "/errors",
                *(now_ns - 2 * PERIOD_NS, now_ns + PERIOD_NS),
                environment=environment,
            )
            own = {NAME_LABEL: LIMIT, "id": name, "environment": environment}
            text = self.annotations(summary, path)
            check.queue.append(Notification("firing", _present(own), text, now_ns))
        return False


def pending(
    labels: Mapping[str, str], annotations: Mapping[str, str], seen_ns: int, now_ns: int
) -> Alert:
    return Alert(
        state=State.PENDING,
        since_ns=now_ns,
        seen_ns=seen_ns,
        value=0,
        labels=_present(labels),
        annotations=annotations,
    )


def close(alert: Alert, outcome: str, check: Check, end_ns: int = 0) -> Alert:
    """Resolve the alert of an incident, and queue the notification of that."""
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


def without_text(
    notification: Notification, routed: Container[str], *, keep_labels: bool
) -> Notification:
    """Return a notification with its link, but without text from telemetry.

    An environment in `routed` remains, because it selects the destinations.
    """
    labels = dict(notification.labels) if keep_labels else identity(notification.labels)
    if (name := notification.labels.get("environment")) and name in routed:
        labels["environment"] = name
    return replace(
        notification, labels=labels, annotations=erased(notification.annotations)
    )


def identity(labels: Mapping[str, str]) -> dict[str, str]:
    return {name: labels[name] for name in (NAME_LABEL, "id") if name in labels}


def _present(labels: Mapping[str, str]) -> dict[str, str]:
    """Omit empty labels, which Alertmanager treats as absent."""
    return {name: text for name, text in labels.items() if text}
